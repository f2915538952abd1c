//! Limits the number of waiting jobs in a queue, so that a queue without workers cannot use up the
//! storage.

use std::ops::Range;

use meshwork_sync::Key;

use super::handle::{JobQueue, QueueError};
use super::records::{JobEntry, NAMESPACE, QueuePart, max_key};
use crate::strong::records::{decode, encode, put};
use crate::strong::{KeyOp, Owner};

/// Maximum number of waiting jobs in a queue, unless [another limit](JobQueue::set_max) is set.
pub const QUEUE_JOBS_MAX: u64 = 1_000_000;

/// The limit and size of a queue, as a node last read them.
#[derive(Debug, Default)]
pub(super) struct QueueRoom {
    /// The maximum number of waiting jobs, and the time when it was read.
    max: Option<(u64, u64)>,
    counted: Option<CountedJobs>,
}

/// The number of all jobs in a queue at some time. Later jobs have higher numbers, so the queue can
/// have grown by at most as many jobs as numbers were drawn since.
#[derive(Clone, Copy, Debug)]
struct CountedJobs {
    jobs: u64,
    /// The last number that was drawn before the count.
    number: u64,
    at_ms: u64,
    /// The number of requests that the count took.
    pages: u64,
}

/// Time after which the limit is read again.
const READ_EVERY_MS: u64 = 5_000;
/// Time for which a full queue counts as full without another check.
const FULL_MS: u64 = 1_000;
/// After a count of more pages than this, the next count waits for `PAGE_MS` per additional page.
const PAGES: u64 = 4;
const PAGE_MS: u64 = 50;

impl CountedJobs {
    /// Returns the maximum number of jobs, including new ones with these numbers.
    const fn with(&self, numbers: &Range<u64>) -> u64 {
        let since = numbers.end.saturating_sub(1).saturating_sub(self.number);
        self.jobs.saturating_add(since)
    }

    /// Whether it is too early for another count.
    const fn is_fresh(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.at_ms) < PAGE_MS * self.pages.saturating_sub(PAGES)
    }
}

impl JobQueue {
    /// Sets the maximum number of waiting jobs, or [`QUEUE_JOBS_MAX`] with `None`.
    ///
    /// Further jobs are refused with [`QueueError::Full`], and existing ones stay. All nodes know
    /// the limit after a few seconds.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn set_max(&self, max: Option<u64>) -> Result<(), QueueError> {
        let key = max_key(&self.name)?;
        let then = match max {
            Some(max) => put(&key, encode(&max), Owner::Nobody),
            None => KeyOp::Delete { key },
        };
        self.change(vec![], vec![then]).await?;
        self.shared.room.lock().await.max = None;
        Ok(())
    }

    /// Returns the maximum number of waiting jobs.
    pub(super) async fn max(&self) -> Result<u64, QueueError> {
        let found = self.get(&max_key(&self.name)?).await?;
        let max = found.and_then(|found| decode::<u64>(&found.value));
        Ok(max.unwrap_or(QUEUE_JOBS_MAX))
    }

    /// Draws numbers for new jobs, if the queue has room for them.
    pub(super) async fn draw(&self, count: u32, now_ms: u64) -> Result<Range<u64>, QueueError> {
        if let Some(full) = self.is_known_full(now_ms).await {
            return Err(full);
        }
        let key = Key::new(NAMESPACE, self.name.as_bytes())?;
        let numbers = self.strong.mesh.sequence(&key).next(count).await?;
        self.check_room(&numbers, now_ms).await?;
        Ok(numbers)
    }

    /// Returns an error if the queue was full a moment ago. Repeated pushes to a full queue
    /// therefore cause no requests.
    async fn is_known_full(&self, now_ms: u64) -> Option<QueueError> {
        let room = self.shared.room.lock().await;
        let (counted, (max, _)) = room.counted.zip(room.max)?;
        let waiting = counted.jobs;
        let is_recent = now_ms.abs_diff(counted.at_ms) < FULL_MS || counted.is_fresh(now_ms);
        let is_full = waiting >= max && is_recent;
        is_full.then_some(QueueError::Full { waiting, max })
    }

    async fn check_room(&self, numbers: &Range<u64>, now_ms: u64) -> Result<(), QueueError> {
        let mut room = self.shared.room.lock().await;
        let known = room
            .max
            .filter(|(_, at_ms)| now_ms.abs_diff(*at_ms) < READ_EVERY_MS);
        let max = match known {
            Some((max, _)) => max,
            None => self.max().await?,
        };
        if known.is_none() {
            room.max = Some((max, now_ms));
        }
        let fits = |counted: &CountedJobs| counted.with(numbers) <= max;
        if room.counted.as_ref().is_some_and(fits) {
            return Ok(());
        }
        let counted = match room.counted.filter(|counted| counted.is_fresh(now_ms)) {
            Some(counted) => counted,
            None => {
                let (waiting, pages) = self.count(QueuePart::Wait).await?;
                let (later, more) = self.count(QueuePart::Later).await?;
                CountedJobs {
                    jobs: waiting + later,
                    number: numbers.start.saturating_sub(1),
                    at_ms: now_ms,
                    pages: pages + more,
                }
            }
        };
        room.counted = Some(counted);
        let count = numbers.end.saturating_sub(numbers.start);
        let waiting = counted.with(numbers).saturating_sub(count);
        let fits = fits(&counted).then_some(());
        fits.ok_or(QueueError::Full { waiting, max })
    }

    /// Returns the number of jobs in a part of the queue, and of the pages that contain them.
    pub(super) async fn count(&self, part: QueuePart) -> Result<(u64, u64), QueueError> {
        let (mut jobs, mut pages, mut after) = (0, 0, None);
        loop {
            let page = self.list(part, after).await?;
            let Some((last, _)) = page.last() else {
                return Ok((jobs, pages));
            };
            let entries = page.iter().map(|(_, found)| JobEntry::decode(&found.value));
            jobs += entries
                .map(|entry| entry.map_or(1, |entry| entry.jobs()))
                .sum::<u64>();
            pages += 1;
            after = Some(last.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_since_a_count_are_jobs_at_the_most() {
        let counted = CountedJobs {
            jobs: 10,
            number: 100,
            at_ms: 5_000,
            pages: PAGES + 10,
        };
        assert_eq!(counted.with(&(101..102)), 11);
        assert_eq!(counted.with(&(103..108)), 17);
        assert!(counted.is_fresh(5_499) && !counted.is_fresh(5_500));
    }
}
