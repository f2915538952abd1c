//! Pushes many jobs at once.

use std::collections::BTreeMap;
use std::mem::take;
use std::ops::Range;

use meshwork_base::wall_clock;
use tokio::task::yield_now;

use super::handle::{JobQueue, NewJob, QueueError};
use super::packing::RULES;
use super::packs::TRANSACTION_BYTES;
use super::records::{JobRecord, QueuePart};
use crate::strong::Owner;
use crate::strong::records::{encode, put};

/// Maximum number of packs that are written at the same time, and recorded in one transaction.
const PACKS_AT_ONCE: usize = 32;
/// Maximum number of single jobs in one transaction.
const JOBS_AT_ONCE: usize = 120;
/// The jobs that are in memory at the same time fill the packs that are written together.
const ROUND_JOBS: usize = PACKS_AT_ONCE * RULES.pushed_together;
const ROUND_BYTES: usize = PACKS_AT_ONCE * TRANSACTION_BYTES;
/// The number of jobs after which other tasks get their turn. The heartbeats of the strong group
/// may run on the same thread.
const JOBS_PER_TURN: usize = 1_024;

impl JobQueue {
    /// Adds many jobs in their order, and returns their numbers.
    ///
    /// This is much faster than a [`push`](Self::push) for each job.
    ///
    /// After an error, some of the first jobs may have been added.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn push_all<J: Into<NewJob>>(
        &self,
        jobs: impl IntoIterator<Item = J>,
    ) -> Result<Range<u64>, QueueError> {
        let jobs: Vec<NewJob> = jobs.into_iter().map(Into::into).collect();
        self.push_all_at(jobs.iter().cloned(), wall_clock::now_ms())
            .await
    }

    /// Checks all jobs in a first pass, and writes them in a second one, so that only one round of
    /// them is in memory.
    #[doc(hidden)]
    pub async fn push_all_at(
        &self,
        jobs: impl Iterator<Item = NewJob> + Clone,
        now_ms: u64,
    ) -> Result<Range<u64>, QueueError> {
        let mut count = 0_usize;
        for job in jobs.clone() {
            self.record(job, now_ms)?;
            count += 1;
            if count.is_multiple_of(JOBS_PER_TURN) {
                yield_now().await;
            }
        }
        if count == 0 {
            return Ok(0..0);
        }

        let drawn = u32::try_from(count).unwrap_or(u32::MAX);
        let numbers = self.draw(drawn, now_ms).await?;
        let run_max = *self.rules.run.end();
        let in_packs = count > run_max && self.may_pack(now_ms).await;

        let (mut round, mut bytes) = (Vec::new(), 0);
        for (job, number) in jobs.zip(numbers.clone()) {
            let record = self.record(job, now_ms)?;
            bytes += record.bytes();
            round.push(JobRecord { number, ..record });
            if round.len().is_multiple_of(JOBS_PER_TURN) {
                yield_now().await;
            }
            if round.len() < ROUND_JOBS && bytes < ROUND_BYTES && number + 1 < numbers.end {
                continue;
            }

            let records = take(&mut round);
            bytes = 0;
            if in_packs {
                self.push_packs(records, now_ms).await?;
            } else {
                for jobs in cut(&records, JOBS_AT_ONCE.min(2 * run_max)) {
                    self.push_records(jobs, now_ms).await?;
                }
            }
        }
        Ok(numbers)
    }

    pub(super) async fn push_records(
        &self,
        jobs: &[JobRecord],
        now_ms: u64,
    ) -> Result<(), QueueError> {
        let puts = jobs.iter().map(|job| {
            let key = job.key_in(part_of(job), &self.name)?;
            Ok(put(&key, encode(job), Owner::Nobody))
        });
        let puts = puts.collect::<Result<Vec<_>, QueueError>>()?;
        self.change(vec![], puts).await?;
        let later = jobs.iter().filter(|job| part_of(job) == QueuePart::Later);
        let later = later.count();
        for (part, count) in [
            (QueuePart::Later, later),
            (QueuePart::Wait, jobs.len() - later),
        ] {
            if count > 0 {
                self.came(part, count, now_ms).await;
            }
        }
        Ok(())
    }

    /// Writes jobs in packs. Each pack has jobs of one priority, or delayed jobs in the order of
    /// their times.
    async fn push_packs(&self, jobs: Vec<JobRecord>, now_ms: u64) -> Result<(), QueueError> {
        let mut places: BTreeMap<Option<u8>, Vec<JobRecord>> = BTreeMap::new();
        for job in jobs {
            let priority = (part_of(&job) == QueuePart::Wait).then_some(job.priority);
            places.entry(priority).or_default().push(job);
        }
        if let Some(later) = places.get_mut(&None) {
            later.sort_by_key(|job| job.due_ms);
        }
        let packs = places.values();
        let packs: Vec<&[JobRecord]> = packs
            .flat_map(|jobs| cut(jobs, self.rules.pushed_together))
            .collect();
        for packs in packs.chunks(PACKS_AT_ONCE) {
            let written = self.write_packs(packs, now_ms).await?;
            let (mut conditions, mut then) = (Vec::new(), Vec::new());
            for (pack, jobs) in written.iter().zip(packs) {
                let Some(first) = jobs.first() else {
                    continue;
                };
                let place = first.key_in(part_of(first), &self.name)?;
                conditions.push(pack.stands());
                then.push(pack.unmark());
                then.push(put(&place, pack.record(jobs).encode(), Owner::Nobody));
            }
            if self.change(conditions, then).await?.is_none() {
                self.abandon(&written).await?;
                return Err(QueueError::TooSlow);
            }
        }
        Ok(())
    }
}

/// Returns the part of the queue in which a new job waits.
const fn part_of(job: &JobRecord) -> QueuePart {
    match job.due_ms {
        0 => QueuePart::Wait,
        _ => QueuePart::Later,
    }
}

/// Splits a list into parts of at most `jobs_max` jobs that each fit into one transaction.
fn cut(jobs: &[JobRecord], jobs_max: usize) -> Vec<&[JobRecord]> {
    let (mut parts, mut begin, mut bytes) = (Vec::new(), 0, 0);
    for (at, job) in jobs.iter().enumerate() {
        let more = job.bytes();
        if at > begin && (at - begin >= jobs_max || bytes + more > TRANSACTION_BYTES) {
            parts.extend(jobs.get(begin..at));
            (begin, bytes) = (at, 0);
        }
        bytes += more;
    }
    parts.extend(jobs.get(begin..).filter(|rest| !rest.is_empty()));
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_bounded_and_make_the_whole() {
        let job = |number: u64, bytes: usize| JobRecord {
            payload: vec![0; bytes],
            ..JobRecord::numbered(number)
        };
        let jobs: Vec<JobRecord> = (0..7).map(|number| job(number, 9)).collect();
        let lengths = |jobs: &[JobRecord], max| {
            let parts = cut(jobs, max);
            assert_eq!(parts.concat(), jobs);
            parts.iter().map(|part| part.len()).collect::<Vec<_>>()
        };
        assert_eq!(lengths(&jobs, 3), [3, 3, 1]);
        assert_eq!(lengths(&jobs, 7), [7]);
        let large: Vec<JobRecord> = (0..4).map(|n| job(n, TRANSACTION_BYTES / 2 - 99)).collect();
        assert_eq!(lengths(&large, 9), [2, 2]);
        assert!(cut(&[], 3).is_empty());
    }
}
