//! Limits the claims of manifests to writes that exist.
//!
//! Members check the version and the removed dots of an untrusted delta, but not its manifest. If an
//! update inherited a claim to have seen future writes, it would hide all concurrent ones.

use super::manifest::Manifest;
use super::read::RecordState;
use crate::object::live_dots;
use crate::{CausalContext, Dot, Object};

/// Continued sums and receipts have counters from here on, which prove no earlier dot.
const WRITES_END: u64 = 1 << 39;

impl Object {
    /// Returns the dots up to the last known one of each writer.
    pub(super) fn past_dots(&self) -> CausalContext {
        let mut past = CausalContext::new();
        for known in [self.version(), self.removed()] {
            for (replica, run) in known.runs().filter(|it| *it.1.start() < WRITES_END) {
                past.insert_run(replica, 1..=*run.end());
            }
        }
        past
    }
}

impl RecordState<'_> {
    /// Drops the unproven claims of other writers, before the update at `next` inherits them.
    pub(super) fn drop_unproven(&mut self, object: &Object, next: Dot) {
        let mut proven = object.past_dots();
        for (dot, ..) in object.registers().filter(|it| it.0.replica == next.replica) {
            if let Some(own) = object.manifest_of(dot).and_then(Manifest::open) {
                proven.join(&own.seen);
            }
        }
        // A value with an unclaimed write could never be replaced.
        for write in self.writes() {
            self.seen.insert(write.dot);
        }
        self.seen = self.seen.common(&proven);
        self.witnesses.retain(|it| it.write != next);
    }

    /// Replaces the last seen dot of each other writer again, as the proof for a replica behind a gap.
    pub(super) fn prove_seen(&self, object: &Object, next: Dot, replaces: &mut CausalContext) {
        let live = live_dots(object);
        for replica in self.seen.replicas().filter(|it| *it != next.replica) {
            let last = Dot::new(replica, self.seen.max_of(replica));
            let is_known = object.version().contains(last) || object.removed().contains(last);
            if is_known && last.counter < WRITES_END && !live.contains(last) {
                replaces.insert(last);
            }
        }
    }
}
