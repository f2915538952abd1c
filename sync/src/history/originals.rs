//! Puts [late versions](super::late_versions) of files into their places in the history.

use meshwork_crdt::{Hlc, Limits, Object};

use crate::history::keeping::{History, id_of, is_past};
use crate::history::late_versions::{LateVersion, VersionOrder, order};
use crate::history::reading::{each_past, object_of};
use crate::history::state::{At, PastRecord};
use crate::history::thinning::Stagger;
use crate::io::Io;
use crate::key::Key;
use crate::policy::Policies;

/// Number of versions that one step examines. Each may read the latest states of its key.
const EXAMINED_AT_ONCE: usize = 64;

impl History {
    /// Notes a file that is about to be merged into `object`, in case its version is superseded.
    pub(crate) fn note_arrival(&mut self, key: &Key, delta: &Object, object: &Object, io: &mut Io) {
        // A quota admits only the states that a write has superseded.
        if order(object, delta) == VersionOrder::Later && !io.ledger.covers(key) {
            self.late_versions.add(key, delta, object, io);
            self.collect_history_soon(io);
        }
    }

    /// The batch that makes all late versions durable.
    pub(crate) const fn batch_of_late_versions(&self) -> u64 {
        self.late_versions.batch
    }

    /// Keeps the next late versions.
    pub(super) fn keep_late_versions(&mut self, io: &mut Io, policies: &Policies) {
        if self.late_versions.is_empty() || !io.journal.is_durable(self.late_versions.batch) {
            return;
        }

        for late in self.late_versions.take_next(EXAMINED_AT_ONCE, io) {
            let Ok(delta) = Object::decode(&late.delta, &Limits::LOCAL) else {
                continue;
            };

            // An outbox repeats its deltas after a restart, also when their history has ended.
            let written_ms = delta.hlc_max().map_or(0, Hlc::wall_ms);
            let kept_for = policies.history(late.key.namespace());
            let is_wanted = policies.keeps_history(&late.key)
                && !is_past(written_ms, kept_for, io.day_ms())
                && !self.pending.contains(&late.key.position());

            if is_wanted
                && let Some((at, past)) = self.place_of(&late, &delta, io)
                && io.check_room(2 * past.object.len()).is_ok()
            {
                self.record_separately(&late.key, at, past, io);
            }
        }
        self.late_versions.batch = io.journal.latest();
    }

    /// Returns the state with a late version, dated between its neighbours in the history. Returns
    /// `None` if the history has this version, or if it is not among the latest.
    fn place_of(&self, late: &LateVersion, delta: &Object, io: &Io) -> Option<(At, PastRecord)> {
        let (mut state, mut until_ms) = (Object::new(), io.day_ms());
        let (mut successors, mut is_new) = (0, true);
        let look = |at: At, past: Option<PastRecord>| {
            let bytes = past.and_then(|it| object_of(&at, it.object, io).ok());
            let Some(kept) = bytes.and_then(|it| Object::decode(&it, &Limits::LOCAL).ok()) else {
                return true;
            };
            match order(&kept, delta) {
                VersionOrder::Earlier => (state, until_ms) = (kept, at.until_ms + 1),
                VersionOrder::Same => is_new = false,
                VersionOrder::Later => {
                    (successors, until_ms) = (successors + 1, at.until_ms.saturating_sub(1));
                    is_new = successors < Stagger::FILE.latest;
                    return is_new;
                }
            }
            false
        };
        each_past(&late.key, &self.log, look, io).ok()?;
        is_new.then_some(())?;

        // The author has had the same state, so the histories of all replicas agree on its id.
        state.join(delta);
        let at = At {
            position: late.key.position(),
            until_ms,
            id: id_of(&state.digest()),
        };
        let mut past = PastRecord::of(&state);
        past.deleted = late.is_key_deleted && successors == 0;
        Some((at, past))
    }
}
