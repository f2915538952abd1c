//! Hides expired keys, and reports them as changed. The replica keeps their values until a member
//! deletes them, so they return when a wrong clock is corrected.

use std::collections::BTreeSet;

use meshwork_crdt::Object;
use meshwork_sync::Key;

use crate::link::LeafCore;

/// The progress of the search for passed deadlines, in times of day.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeadlineScan {
    scanned_ms: u64,
    latest_ms: u64,
    /// No deadline lies between the last scan and this time.
    next_ms: u64,
    has_deadlines: bool,
}

/// A scan visits all keys, so the next one waits a millisecond for this many.
const KEYS_PER_PAUSE_MS: u64 = 100;
/// A timer notices neither that the clock was set nor that the device has slept.
const WAIT_MS_MAX: u64 = 1_000;

impl LeafCore {
    /// Returns the time of day of the last member, or of the device until the first contact.
    pub fn day_ms(&self, now_ms: u64, wall_ms: u64) -> u64 {
        self.offset_ms.map_or(wall_ms, |it| it.wrapping_add(now_ms))
    }

    /// Returns an object unless it has expired.
    pub fn unexpired(&self, key: &Key, now_ms: u64, wall_ms: u64) -> Option<&Object> {
        let day_ms = self.day_ms(now_ms, wall_ms);
        self.replica.get(key).filter(|it| is_unexpired(it, day_ms))
    }

    /// Marks a key as changed if the clock has crossed its deadline, in either direction.
    pub fn handle_day(&mut self, day_ms: u64) {
        let due_ms = self.scan_due_ms();
        let scan = &mut self.deadlines;
        let before_ms = core::mem::replace(&mut scan.latest_ms, day_ms);
        if (before_ms..due_ms).contains(&day_ms) {
            return;
        }
        let crossed = scan.scanned_ms.min(day_ms).saturating_add(1)..=before_ms.max(day_ms);
        (scan.scanned_ms, scan.next_ms, scan.has_deadlines) = (day_ms, u64::MAX, false);
        for (key, entry) in &self.replica.entries {
            let object = entry.shown();
            if scan.note(object).is_some_and(|at| crossed.contains(&at))
                && object.expires_ms().is_some()
            {
                self.replica.changed.insert(key.clone());
            }
        }
    }

    /// Returns the keys that may show another value than at the last call, and notes their deadlines.
    pub fn take_changed(&mut self) -> BTreeSet<Key> {
        let changed = self.replica.take_changed();
        for object in changed.iter().filter_map(|it| self.replica.get(it)) {
            self.deadlines.note(object);
        }
        changed
    }

    /// Returns the time from the last call of [`Self::handle_day`] to the next one.
    pub fn deadline_wait_ms(&self) -> Option<u64> {
        let scan = &self.deadlines;
        let wait_ms = self.scan_due_ms().saturating_sub(scan.latest_ms);
        scan.has_deadlines.then_some(wait_ms.min(WAIT_MS_MAX))
    }

    fn scan_due_ms(&self) -> u64 {
        let scan = &self.deadlines;
        let pause_ms = self.replica.keys_len() as u64 / KEYS_PER_PAUSE_MS;
        scan.next_ms.max(scan.scanned_ms.saturating_add(pause_ms))
    }
}

impl DeadlineScan {
    /// Plans a scan for the deadline of an object, and returns that deadline.
    fn note(&mut self, object: &Object) -> Option<u64> {
        let at_ms = object.as_expiry()?.latest_ms()?;
        self.has_deadlines = true;
        if at_ms > self.latest_ms {
            self.next_ms = self.next_ms.min(at_ms);
        }
        Some(at_ms)
    }
}

pub fn is_unexpired(object: &Object, day_ms: u64) -> bool {
    object.expires_ms().is_none_or(|at| at > day_ms)
}
