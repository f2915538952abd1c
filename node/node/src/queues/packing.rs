//! Keeps long queues out of the memory of the strong group. Nodes that push jobs move those far
//! behind the head into packs.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU32, Ordering};

use meshwork_sync::Key;

use super::handle::{JobQueue, QueueError};
use super::packs::TRANSACTION_BYTES;
use super::records::{JobEntry, JobRecord, QueuePart};
use crate::strong::records::{put, unchanged};
use crate::strong::{Found, KeyOp, Owner, Revision};

/// The rules for moving jobs into packs.
#[derive(Debug)]
pub(crate) struct PackRules {
    /// The size of the head, a part of the queue that is never packed: a number of jobs, or fewer
    /// if these exceed `head_bytes`. A search for a job that is not blocked by its group goes no
    /// further, since it would unpack jobs again.
    pub(super) head_jobs: usize,
    pub(super) head_bytes: usize,
    /// The number of adjacent jobs in a pack.
    pub(super) run: RangeInclusive<usize>,
    /// Maximum number of jobs in a pack that were pushed at once.
    pub(super) pushed_together: usize,
    /// Number of jobs that one transaction restores, and number of such transactions in parallel.
    pub(super) back_at_once: usize,
    pub(super) parts_at_once: usize,
    /// Number of pushes on a node after which it checks the length of the queue again.
    pub(super) pushes: u32,
    /// Interval between searches for keys without a record.
    pub(super) strays_ms: u64,
}

/// The values follow from the size limit of transactions, which need a condition and a change for
/// each job, and two for the mark.
pub(super) const RULES: PackRules = PackRules {
    head_jobs: 20_000,
    head_bytes: 20 << 20,
    run: 32..=62,
    pushed_together: 2_000,
    back_at_once: 120,
    parts_at_once: 4,
    pushes: 256,
    strays_ms: 3_600_000,
};

/// Rules under which the short queues of a simulation already count as long.
pub(super) const SMALL: PackRules = PackRules {
    head_jobs: 3,
    head_bytes: 1 << 20,
    run: 2..=4,
    pushed_together: 5,
    back_at_once: 2,
    parts_at_once: 1,
    pushes: 3,
    strays_ms: 20_000,
};

/// The state of packing on a node.
#[derive(Debug, Default)]
pub(super) struct Packing {
    /// The position after which jobs are packed, and the time when it was determined.
    waiting: Option<(QueueTail, u64)>,
    later: Option<(QueueTail, u64)>,
    /// Whether all members support packs, and the time when this was checked.
    allowed: Option<(Allowed, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Allowed {
    Yes,
    No,
}

#[derive(Clone, Debug)]
struct QueueTail {
    /// The last job of the head. `None` if the queue is short.
    head: Option<Key>,
    /// The position up to which jobs were checked.
    upto: Option<Key>,
}

/// Number of pushes on this node since the last check.
#[derive(Debug, Default)]
pub(super) struct PushCount(AtomicU32);

/// Time for which the results of a check are used. Meanwhile, workers advance towards the packs.
const LASTS_MS: u64 = 10_000;
/// Number of keys in a page, and maximum number of pages in one check.
const PAGE: u32 = 1_000;
const PAGES_MAX: usize = 4;
/// Maximum number of packs that are written at the same time.
const PACKS_MAX: usize = 8;

/// A job with its key and revision.
pub(super) type PlacedJob = (Key, Revision, JobRecord);

impl Packing {
    const fn tail(&mut self, part: QueuePart) -> &mut Option<(QueueTail, u64)> {
        match part {
            QueuePart::Later => &mut self.later,
            QueuePart::Wait | QueuePart::Busy | QueuePart::Failed | QueuePart::Packs => {
                &mut self.waiting
            }
        }
    }
}

impl PushCount {
    /// Adds pushes, and returns `Some` if a check is due.
    fn add(&self, pushed: u32, every: u32) -> Option<()> {
        let before = self.0.fetch_add(pushed, Ordering::Relaxed);
        (before.saturating_add(pushed) >= every).then(|| self.0.store(0, Ordering::Relaxed))
    }
}

impl JobQueue {
    /// Counts jobs that were pushed singly, and checks from time to time whether the queue has
    /// become long.
    pub(super) async fn came(&self, part: QueuePart, count: usize, now_ms: u64) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        if self.shared.pushes.add(count, self.rules.pushes).is_none() {
            return;
        }
        if let Err(error) = self.pack_if_long(part, now_ms).await {
            tracing::debug!(queue = self.name, %error, "a long queue stays in memory for a while");
        }
    }

    /// Moves some jobs far behind the head into packs.
    async fn pack_if_long(&self, part: QueuePart, now_ms: u64) -> Result<(), QueueError> {
        let Ok(mut packing) = self.shared.packing.try_lock() else {
            return Ok(());
        };
        let known = packing.tail(part).take();
        let (mut end, at_ms) = match known {
            Some((end, at_ms)) if now_ms.abs_diff(at_ms) < LASTS_MS => (end, at_ms),
            // A long queue takes several checks. Each continues where the last one ended.
            known => {
                let upto = known.and_then(|(end, _)| end.upto);
                let head = self.head(part).await?;
                let upto = upto.max(head.clone());
                (QueueTail { head, upto }, now_ms)
            }
        };
        if end.head.is_some() && self.knows_packs(&mut packing, now_ms).await {
            self.pack_behind(part, &mut end, now_ms).await?;
        }
        *packing.tail(part) = Some((end, at_ms));
        Ok(())
    }

    /// Returns the last job of the head, if there are more jobs.
    async fn head(&self, part: QueuePart) -> Result<Option<Key>, QueueError> {
        let (mut jobs, mut bytes, mut after) = (0, 0, None);
        loop {
            let page = self.list_some(part, after, PAGE).await?;
            for (key, found) in &page {
                jobs += 1;
                bytes += found.value.len();
                if jobs >= self.rules.head_jobs || bytes >= self.rules.head_bytes {
                    return Ok(Some(key.clone()));
                }
            }
            match page.last() {
                Some((last, _)) => after = Some(last.clone()),
                None => return Ok(None),
            }
        }
    }

    async fn pack_behind(
        &self,
        part: QueuePart,
        end: &mut QueueTail,
        now_ms: u64,
    ) -> Result<(), QueueError> {
        for _ in 0..PAGES_MAX {
            let page = self.list_some(part, end.upto.clone(), PAGE).await?;
            let Some((last, _)) = page.last() else {
                // The end of the queue is reached. The next check starts behind the head again, for
                // jobs that have arrived meanwhile.
                end.upto.clone_from(&end.head);
                return Ok(());
            };
            let last = last.clone();
            let mut runs = runs(page, &self.rules.run);
            runs.truncate(PACKS_MAX);
            let Some((packed, _, _)) = runs.last().and_then(|run| run.last()) else {
                end.upto = Some(last);
                continue;
            };
            end.upto = Some(packed.clone());
            return self.pack(part, runs, now_ms).await;
        }
        Ok(())
    }

    async fn pack(
        &self,
        part: QueuePart,
        runs: Vec<Vec<PlacedJob>>,
        now_ms: u64,
    ) -> Result<(), QueueError> {
        let jobs = runs.iter().map(|run| {
            let jobs = run.iter().map(|(_, _, job)| job.clone());
            jobs.collect::<Vec<JobRecord>>()
        });
        let jobs: Vec<Vec<JobRecord>> = jobs.collect();
        let lists: Vec<&[JobRecord]> = jobs.iter().map(Vec::as_slice).collect();
        let written = self.write_packs(&lists, now_ms).await?;
        for ((pack, jobs), run) in written.into_iter().zip(&jobs).zip(runs) {
            let mut conditions = vec![pack.stands()];
            let mut then = vec![pack.unmark()];
            for (key, since, _) in run {
                conditions.push(unchanged(key.clone(), since));
                then.push(match then.len() {
                    1 => put(&key, pack.record(jobs).encode(), Owner::Nobody),
                    _ => KeyOp::Delete { key },
                });
            }
            if self.change(conditions, then).await?.is_none() {
                // A worker has taken one of the jobs, or another node has packed them.
                self.abandon(&[pack]).await?;
            }
        }
        tracing::debug!(queue = self.name, ?part, packs = jobs.len(), "packed");
        Ok(())
    }

    /// Whether jobs may be packed. They may not while a member is alive with workers that would
    /// skip packs.
    pub(super) async fn may_pack(&self, now_ms: u64) -> bool {
        let mut packing = self.shared.packing.lock().await;
        self.knows_packs(&mut packing, now_ms).await
    }

    async fn knows_packs(&self, packing: &mut Packing, now_ms: u64) -> bool {
        let known = packing
            .allowed
            .filter(|(_, at_ms)| now_ms.abs_diff(*at_ms) < LASTS_MS);
        if let Some((allowed, _)) = known {
            return allowed == Allowed::Yes;
        }
        let Some(status) = self.strong.mesh.status().await else {
            return false;
        };
        // Members of release 0.1.0 do not publish their release, and have no workers.
        let passes_over = |member: &meshwork_protocol::MemberStatus| {
            member.release.is_some() && !member.knows_packs && member.state == "alive"
        };
        let allowed = match status.members.iter().any(passes_over) {
            true => Allowed::No,
            false => Allowed::Yes,
        };
        packing.allowed = Some((allowed, now_ms));
        allowed == Allowed::Yes
    }
}

/// Groups adjacent jobs without attempts, as many as one transaction can change.
fn runs(page: Vec<(Key, Found)>, length: &RangeInclusive<usize>) -> Vec<Vec<PlacedJob>> {
    let mut runs: Vec<Vec<PlacedJob>> = vec![Vec::new()];
    let (mut bytes, mut last) = (0, None);
    for (key, found) in page {
        let value_bytes = found.value.len();
        let job = match JobEntry::decode(&found.value) {
            // Scheduled jobs have the number 0. They are not packed, because their position shows
            // whether the previous job is finished.
            Some(JobEntry::Job(job)) if job.attempts == 0 && job.number > 0 => Some(job),
            Some(JobEntry::Job(_) | JobEntry::Pack(_)) | None => None,
        };
        let priority = job.as_ref().map(|job| job.priority);
        let is_full = runs.last().is_none_or(|run| run.len() >= *length.end());
        if is_full || priority != last || bytes + value_bytes > TRANSACTION_BYTES {
            runs.push(Vec::new());
            bytes = 0;
        }
        last = priority;
        bytes += value_bytes;
        if let (Some(run), Some(job)) = (runs.last_mut(), job) {
            run.push((key, found.revision, job));
        }
    }
    runs.retain(|run| length.contains(&run.len()));
    runs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::strong::records::encode;

    fn job(number: u64, priority: u8, attempts: u32, bytes: usize) -> (Key, Found) {
        let job = JobRecord {
            priority,
            attempts,
            payload: vec![b'x'; bytes],
            ..JobRecord::numbered(number)
        };
        let found = Found {
            value: encode(&job),
            revision: Revision(number),
        };
        (job.waiting_key("mail").unwrap(), found)
    }

    fn numbers(page: Vec<(Key, Found)>) -> Vec<Vec<u64>> {
        let runs = runs(page, &(2..=4)).into_iter();
        let numbers = runs.map(|run| run.iter().map(|(_, _, job)| job.number).collect());
        numbers.collect()
    }

    #[test]
    fn neighbours_that_nobody_has_touched_are_packed() {
        let page = (1..=9).map(|number| job(number, 5, u32::from(number == 3), 9));
        assert_eq!(
            numbers(page.collect()),
            [vec![1, 2], vec![4, 5, 6, 7], vec![8, 9]]
        );
        let mixed = vec![
            job(1, 5, 0, 9),
            job(2, 5, 0, 9),
            job(3, 6, 0, 9),
            job(4, 6, 0, 9),
        ];
        assert_eq!(numbers(mixed), [[1, 2], [3, 4]]);
        let large = (1..=8).map(|number| job(number, 5, 0, TRANSACTION_BYTES / 3));
        assert_eq!(numbers(large.collect()), [[1, 2], [3, 4], [5, 6], [7, 8]]);
        assert!(numbers(vec![job(0, 0, 0, 9), job(1, 0, 0, 9)]).is_empty());
    }
}
