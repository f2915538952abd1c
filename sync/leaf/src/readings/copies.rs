//! The readings of a store that is, or may be, a [copy](crate::copies).

use meshwork_sync::Key;

use super::{Durability, Readings, RunPositions, SegmentStore, run_of};
use crate::identity::LeafId;
use crate::replay::renamed;

impl<S: SegmentStore> Readings<S> {
    /// Keeps the chosen logs from sending, and releases the others.
    pub(crate) fn pause(&mut self, is_chosen: impl Fn(&Key) -> bool) {
        for (log, link) in &mut self.logs {
            link.is_paused = is_chosen(&log.progress.stream);
        }
    }

    /// Whether a chosen log is still sending readings of earlier runs.
    pub(crate) fn sends_inherited(&self, is_chosen: impl Fn(&Key) -> bool) -> bool {
        let mut open = self
            .logs
            .iter()
            .filter(|it| !it.1.is_refused && !it.1.is_unreadable);
        self.is_connected
            && open.any(|(log, _)| log.held < log.inherited && is_chosen(&log.progress.stream))
    }

    /// Begins another run, because a copy of this program has used the same numbers.
    pub(crate) fn leave_run(&mut self, seed: [u8; 16]) {
        self.seed = seed;
        for (log, _) in &mut self.logs {
            log.leave_run(run_of(&seed, log.place));
            log.save(&mut self.store, Durability::Flushed);
        }
    }

    /// Moves the logs of a clone to its new id, without the readings that the original has delivered.
    pub(crate) fn leave_original(&mut self, delivered: &RunPositions, from: LeafId, to: LeafId) {
        for (log, _) in &mut self.logs {
            while log.progress.confirmed < log.inherited
                && let Ok((batch, _)) = log.batch(&mut self.store, log.progress.confirmed)
                && let Some(end) = delivered.end_in(&batch)
            {
                log.confirm(&mut self.store, end);
            }
            if let Some(stream) = renamed(&log.progress.stream, from, to) {
                log.progress.stream = stream;
                log.save(&mut self.store, Durability::Flushed);
            }
        }
    }
}
