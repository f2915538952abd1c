//! The free jobs that a node can hand to its workers without a request to the strong group.

use std::collections::{BTreeMap, VecDeque};

use meshwork_sync::Key;

use super::records::JobRecord;
use crate::strong::Revision;

/// The result of the last search, without the jobs that were handed out since.
#[derive(Debug, Default)]
pub(super) struct Handout {
    /// The free jobs, in the order in which they are handed out.
    free: VecDeque<FreeJob>,
    /// The jobs that were handed out, at the revision of that time. Until a worker has taken such a
    /// job, searches still find it. The value is the last search that skipped the job, or 0.
    handed: BTreeMap<(Key, Revision), u64>,
    /// The number of the last search.
    look: u64,
    looked_ms: u64,
    reach: LookReach,
    /// Number of jobs that were handed out since the last search.
    count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FreeJob {
    pub(super) key: Key,
    pub(super) since: Revision,
    pub(super) record: JobRecord,
}

/// The extent of a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LookReach {
    /// There was no search yet, or the queue has changed since.
    #[default]
    Nowhere,
    /// There are more jobs, or other nodes had the first claim to some.
    Some,
    /// There are no other free jobs until the queue changes.
    All,
}

/// If fewer free jobs remain, one worker searches for more while the others continue with these.
const FEW: usize = 24;
/// Time after which a new search is due, because a job with a higher priority may have arrived.
const FRESH_MS: u64 = 1_000;

/// Workers that take a job at least this often count as fast.
const FAST_MS: u64 = 100;

impl Handout {
    pub(super) fn next(&mut self) -> Option<FreeJob> {
        let job = self.free.pop_front()?;
        self.count += 1;
        self.handed.insert((job.key.clone(), job.since), 0);
        Some(job)
    }

    /// Whether a search is due before the next job is handed out, unless one is in progress.
    pub(super) fn wants_look(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.looked_ms) >= FRESH_MS
            || match self.reach {
                LookReach::Nowhere => true,
                LookReach::Some => self.free.len() < FEW,
                LookReach::All => false,
            }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.free.is_empty()
    }

    /// Whether the workers of this node have taken jobs so fast since the last search that they
    /// would often compete with workers of other nodes.
    pub(super) const fn is_fast(&self, now_ms: u64) -> bool {
        let elapsed_ms = now_ms.abs_diff(self.looked_ms);
        self.count > 1 && elapsed_ms < self.count.saturating_mul(FAST_MS)
    }

    pub(super) const fn begin_look(&mut self) {
        self.look += 1;
    }

    /// Whether a job that a search has found was already handed out, and has not changed since.
    pub(super) fn passes_over(&mut self, key: &Key, since: Revision) -> bool {
        let look = self.look;
        let seen = self.handed.get_mut(&(key.clone(), since));
        seen.map(|seen| *seen = look).is_some()
    }

    /// Stores the result of a search.
    pub(super) fn fill(&mut self, found: Vec<FreeJob>, reach: LookReach, now_ms: u64) {
        let mut free = VecDeque::from(found);
        free.retain(|job| !self.passes_over(&job.key, job.since));
        let look = self.look;
        self.handed.retain(|_, seen| *seen == look);
        (self.free, self.reach, self.looked_ms) = (free, reach, now_ms);
        self.count = 0;
    }

    /// Records that the queue may have changed.
    pub(super) const fn expire(&mut self) {
        self.reach = LookReach::Nowhere;
    }

    /// Handles a job that was handed out and not taken. Returns whether a new search is needed,
    /// because one has skipped the job.
    pub(super) fn give_back(&mut self, key: &Key, since: Revision) -> bool {
        let seen = self.handed.remove(&(key.clone(), since));
        seen.is_some_and(|seen| seen > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(number: u64) -> FreeJob {
        let record = JobRecord::numbered(number);
        FreeJob {
            key: record.waiting_key("mail").unwrap(),
            since: Revision(number),
            record,
        }
    }

    #[test]
    fn a_job_is_handed_out_once_while_it_is_as_it_was() {
        let mut handout = Handout::default();
        assert!(handout.wants_look(FRESH_MS) && !handout.is_fast(FRESH_MS));
        handout.fill(vec![job(1), job(2)], LookReach::All, FRESH_MS);
        assert!(!handout.wants_look(FRESH_MS));
        assert_eq!(handout.next(), Some(job(1)));
        // The job is not taken yet.
        handout.begin_look();
        handout.fill(vec![job(1), job(2)], LookReach::Some, FRESH_MS);
        assert!(handout.wants_look(FRESH_MS));
        assert_eq!((handout.next(), handout.next()), (Some(job(2)), None));
        assert!(handout.give_back(&job(1).key, job(1).since));
        assert!(!handout.give_back(&job(2).key, job(2).since));
        handout.begin_look();
        handout.fill(vec![job(1)], LookReach::All, FRESH_MS);
        assert_eq!((handout.next(), handout.next()), (Some(job(1)), None));
    }
}
