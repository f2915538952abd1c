//! Reports to watchers of a key when it expires.
//!
//! An expired key is hidden at its deadline and deleted some minutes later (see
//! `expiry`). Its replicas, and nodes that mirror its namespace, report the
//! deadline as a change one second after it has passed, so that a watcher reads the key and finds
//! nothing. While there is no watcher, there is no timer.

use core::time::Duration;

use meshwork_crdt::Object;
use meshwork_membership::Time;

use crate::io::Io;
use crate::io::tasks::Task;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::message::Message;
use crate::output::Output;
use crate::placement::holdings::Holdings;
use crate::policy::Policies;
use crate::records::meta;

use crate::storage::expiries::{deadline_of, records_after};
use crate::store::Space;
use crate::watch::Watch;

/// The progress of these reports.
#[derive(Debug, Default)]
pub(super) struct DeadlineFeed {
    /// The record of the last deadline that was reported. `None` while there is no watcher.
    reached: Option<Vec<u8>>,
    timer: Option<Time>,
}

/// Number of deadlines reported at once, and the pause before the next ones.
const AT_ONCE: usize = 256;

const NEXT: Duration = Duration::from_millis(20);

/// The longest wait for a deadline, after which the time of day is read again, because it may have
/// been corrected.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// Correct clocks differ by less than this. After this margin, a watcher that reads the key from
/// another replica finds nothing there either.
const MARGIN_MS: u64 = 1_000;

/// The digest in the report of an expired key. No version has this digest.
pub(crate) const EXPIRED: [u8; 32] = [0xff; 32];

impl Watch {
    /// Reports the deadlines that have passed, and sets the timer for the next one.
    pub(crate) fn report_deadlines(&mut self, io: &mut Io) {
        if let Some(at) = self.deadlines.timer.take() {
            io.cancel_timer(at, Timer::Deadline);
        }
        let day_ms = io.day_ms().saturating_sub(MARGIN_MS);
        if day_ms == 0 || !self.feed.is_watched() {
            self.deadlines.reached = None;
            return;
        }
        let reached = self.deadlines.reached.take();
        let mut reached = reached.unwrap_or_else(|| records_after(day_ms));
        let found = io
            .store()
            .scan(Space::Meta, meta::DUE, Some(&reached), AT_ONCE);
        let due = match found {
            Ok(due) => due,
            Err(error) => return drop(io.store_broke(error)),
        };
        let mut wait = (due.len() == AT_ONCE).then_some(NEXT);
        for (record, _) in due {
            let Some((at_ms, position)) = deadline_of(&record) else {
                continue;
            };
            if at_ms > day_ms {
                wait = Some(Duration::from_millis(at_ms - day_ms).min(LOOK_EVERY));
                break;
            }
            reached = record;
            io.add_task(Task::Expired(position, at_ms));
        }
        self.deadlines.reached = Some(reached);
        if let Some(wait) = wait {
            self.report_deadlines_in(wait, io);
        }
    }

    /// Adapts the timer after a write to a watched key, because its deadline may come before the
    /// others.
    pub(crate) fn expect_deadline(&mut self, object: &Object, io: &mut Io) {
        let Some(at_ms) = object.expires_ms() else {
            return;
        };
        let left = (at_ms + MARGIN_MS).saturating_sub(io.day_ms());
        let left = Duration::from_millis(left);
        self.report_deadlines_in(left.min(LOOK_EVERY), io);
    }

    fn report_deadlines_in(&mut self, wait: Duration, io: &mut Io) {
        io.advance_timer(&mut self.deadlines.timer, wait, Timer::Deadline);
    }

    pub(crate) fn report_expired(
        &mut self,
        key: Key,
        io: &mut Io,
        policies: &Policies,
        holdings: &Holdings,
    ) {
        let replicas = holdings.replicas(&key.position()).to_vec();
        for peer in self.subscribed_readers(&key, policies) {
            // A replica has a timer of its own.
            if !replicas.contains(&peer) {
                io.send(peer, Message::Expired { key: key.clone() });
            }
        }
        self.note_change(&key, io);
        if self.feed.is_watched_here(&key) {
            let digest = EXPIRED;
            io.output(Output::Changed { key, digest });
        }
    }
}
