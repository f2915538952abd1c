//! One pass over all contents in the store of a node.

use std::ops::RangeInclusive;
use std::time::Duration;

use meshwork_store::content::ContentId;
use tokio::time::Instant;

/// The position of the present sweep, and the time of the next one.
#[derive(Debug)]
pub(super) struct CareSweep {
    /// The first bytes of the contents that are listed next.
    pages: RangeInclusive<u8>,
    pub(super) listed: Vec<ContentId>,
    is_listing: bool,
    /// Whether the next sweep has not begun yet.
    is_over: bool,
    /// Whether any sweep has listed all contents.
    pub(super) has_ended_once: bool,
    /// Whether members have changed, so that there is no pause between contents.
    pub(super) is_urgent: bool,
    /// Whether members have changed since the sweep began.
    again: bool,
    next_at: Instant,
}

/// The time between two sweeps, and the pause after each content of one.
pub(super) const SWEEP_EVERY: Duration = Duration::from_hours(1);
pub(super) const SWEEP_PAUSE: Duration = Duration::from_millis(100);

impl CareSweep {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            pages: 0..=u8::MAX,
            listed: Vec::new(),
            is_listing: false,
            is_over: true,
            has_ended_once: false,
            is_urgent: false,
            again: false,
            next_at: now + SWEEP_EVERY,
        }
    }

    /// Passes over all contents without a pause, also over those that the present sweep has seen.
    pub(super) const fn hurry(&mut self, now: Instant) {
        self.next_at = now;
        self.is_urgent = true;
        self.again = !self.is_over;
    }

    pub(super) fn due_at(&self) -> Option<Instant> {
        (!self.is_listing).then_some(self.next_at)
    }

    pub(super) fn handle_listed(&mut self, listed: Vec<ContentId>) {
        self.is_listing = false;
        self.listed = listed;
    }

    pub(super) fn next_listed(&mut self, now: Instant) -> Option<ContentId> {
        if self.next_at > now {
            return None;
        }
        let next = self.listed.pop();
        if next.is_some() && !self.is_urgent {
            self.next_at = now + SWEEP_PAUSE;
        }
        next
    }

    /// Returns the first byte of the contents to list, if it is time.
    pub(super) fn next_page(&mut self, now: Instant) -> Option<u8> {
        if self.is_listing || self.next_at > now || !self.listed.is_empty() {
            return None;
        }
        if self.is_over {
            self.is_over = false;
            self.pages = 0..=u8::MAX;
        }

        let page = self.pages.next();
        self.is_listing = page.is_some();
        if page.is_none() {
            self.is_over = true;
            self.has_ended_once = true;
            self.is_urgent = std::mem::take(&mut self.again);
            if !self.is_urgent {
                self.next_at = now + SWEEP_EVERY;
            }
        }
        page
    }
}
