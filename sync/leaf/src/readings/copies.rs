//! The readings of a store that is, or may be, a [copy](crate::copies).
//!
//! The *tag* of a reading is a hash of its run up to it. A position counts only for a store that has
//! the tagged reading. Any other store sends its readings again, and equal ones get equal ids.

use meshwork_sync::Key;
use meshwork_sync::internals::WriterVerdict;
use serde::{Deserialize, Serialize};

use super::batch::{POSITIONS_MAX, RunId};
use super::{Durability, ReadingBatch, Readings, RunPositions, SegmentStore};
use crate::identity::LeafId;
use crate::replay::renamed;

pub(super) type ReadingTag = [u8; 6];

/// Tags of a batch, or of all confirmed batches. The order of the fields is the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadingTags {
    /// The last reading of each run, by the second half of its id.
    ends: Vec<([u8; 4], ReadingTag)>,
    /// The latest readings with provisional times, to which a copy may give other ids.
    provisional: Vec<ReadingTag>,
}

const PROVISIONAL_MAX: usize = 64;

impl ReadingTags {
    pub(super) fn note_end(&mut self, [.., a, b, c, d]: RunId, tag: ReadingTag) {
        self.set_end(([a, b, c, d], tag));
    }

    fn set_end(&mut self, end: ([u8; 4], ReadingTag)) {
        self.ends.retain(|it| it.0 != end.0);
        self.ends.push(end);
        self.ends
            .drain(..self.ends.len().saturating_sub(POSITIONS_MAX));
    }

    pub(super) fn note_provisional(&mut self, tag: ReadingTag) {
        let tags = &mut self.provisional;
        tags.extend((!tags.contains(&tag)).then_some(tag));
        tags.drain(..tags.len().saturating_sub(PROVISIONAL_MAX));
    }

    /// Adds the tags of a later batch or record.
    pub fn join(&mut self, later: &Self) {
        later
            .ends
            .iter()
            .take(POSITIONS_MAX)
            .for_each(|it| self.set_end(*it));
        later
            .provisional
            .iter()
            .take(PROVISIONAL_MAX)
            .for_each(|it| self.note_provisional(*it));
    }

    /// Drops the ends of the runs in which a concurrent record is further.
    pub fn yield_to(&mut self, own: &RunPositions, other: &RunPositions) {
        for run in other.runs().filter(|it| own.of(*it) < other.of(*it)) {
            self.ends.retain(|it| !run.ends_with(&it.0));
        }
    }

    fn end_of(&self, run: RunId) -> Option<ReadingTag> {
        Some(self.ends.iter().find(|it| run.ends_with(&it.0))?.1)
    }

    /// Judges a log by one of its readings before the confirmed position of its run.
    pub(super) fn judge(&self, run: RunId, tag: Option<ReadingTag>) -> WriterVerdict {
        if tag.is_some_and(|it| self.provisional.contains(&it)) {
            return WriterVerdict::Retries;
        }
        self.judge_end(run, tag)
    }

    /// Judges a log by a batch, which may repeat readings before the confirmed positions.
    pub fn judge_batch(&self, positions: &RunPositions, batch: &ReadingBatch) -> WriterVerdict {
        let mut verdict = WriterVerdict::Continues;
        for run in batch.repeated_runs(positions) {
            let sent = batch.tags.as_ref().and_then(|it| it.end_of(run));
            verdict = self.judge_end(run, sent);
            if verdict == WriterVerdict::Forked(()) {
                break;
            }
        }
        verdict
    }

    fn judge_end(&self, run: RunId, sent: Option<ReadingTag>) -> WriterVerdict {
        match (self.end_of(run), sent) {
            (Some(confirmed), Some(sent)) if confirmed == sent => WriterVerdict::Retries,
            (Some(_), Some(_)) => WriterVerdict::Forked(()),
            // Release 0.2.0 has no tags, so callers treat this like a retry.
            (None, _) | (_, None) => WriterVerdict::Unknown(()),
        }
    }
}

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

    /// Drops the readings that the mesh has, and leaves the runs that a copy has continued.
    pub(crate) fn handle_delivered(&mut self, positions: &RunPositions, tags: &ReadingTags) {
        for (log, _) in &mut self.logs {
            log.skip_delivered(&mut self.store, positions, tags);
        }
    }

    /// Moves the logs of a clone to its new id.
    pub(crate) fn leave_original(&mut self, from: LeafId, to: LeafId) {
        for (log, _) in &mut self.logs {
            if let Some(stream) = renamed(&log.progress.stream, from, to) {
                log.progress.stream = stream;
                log.save(&mut self.store, Durability::Flushed);
            }
        }
    }
}
