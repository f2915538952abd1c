//! Searches for free jobs, once for all workers of a queue on a node.
//!
//! The worker that holds the [`Lookout`] searches, and waits for changes if there is no free job.
//! The other workers wait for it. A thousand idle workers therefore cause no more requests than a
//! single one. While there are jobs, the other workers continue with the results of the last
//! search.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use futures::join;
use meshwork_base::{splitmix, wall_timer};
use meshwork_sync::Key;
use tokio::sync::Notify;

use super::handle::{JobQueue, QueueError};
use super::handout::{FreeJob, LookReach};
use super::records::{JobEntry, JobHolder, JobRecord, QueuePart};
use crate::strong::records::{decode, put, unchanged};
use crate::strong::{Found, KeyOp, Owner, Revision, StrongEvent};

/// The state of the search for free jobs.
#[derive(Debug, Default)]
pub(super) struct Lookout {
    /// The revision up to which changes of the queue were taken into account.
    seen: Revision,
    /// The time at which a job may become free without any change of the queue.
    next_ms: Option<u64>,
    /// Nodes that recently worked on jobs of the queue, and the time when this was last seen.
    nodes: BTreeMap<String, u64>,
    /// Free jobs to which another node has the first claim, by number, with the time when they were
    /// first seen.
    left: BTreeMap<u64, u64>,
    cleared_ms: u64,
    /// The time of the last search for keys without a record, or of the first search for jobs.
    strays_ms: Option<u64>,
}

/// The state of one search through the first jobs.
struct JobSearch {
    now_ms: u64,
    busy: BTreeSet<Key>,
    /// The groups that already had a job in this search.
    groups: BTreeSet<String>,
    free: Vec<FreeJob>,
    /// Number of free jobs after which the search ends.
    enough: usize,
    reach: LookReach,
    next_ms: Option<u64>,
    jobs: usize,
    bytes: usize,
}

/// Number of jobs in a page, and number of free jobs that a search collects for each active node.
const PAGE: u32 = 256;
const FREE: usize = 64;
const FREE_MAX: usize = 256;
/// The search ends after this many jobs or bytes, even if all of these jobs are in progress or wait
/// for others.
const JOBS_MAX: usize = 16_384;
const BYTES_MAX: usize = 16 << 20;
/// Number of delayed jobs that one transaction can move to the waiting jobs, and maximum number of
/// such transactions in one search.
const DUE_AT_ONCE: u32 = 42;
const DUE_ROUNDS: usize = 8;
/// Maximum time between two searches, even without a change.
const LOOK_EVERY: Duration = Duration::from_secs(30);
/// Time until the next attempt to read a pack that was unreachable.
const READ_AGAIN_MS: u64 = 5_000;
/// A node that has held no job for this long no longer counts as active.
const AT_WORK_MS: u64 = 10_000;
/// Time after which every node may take a free job, because the node with the first claim is busy.
const CLAIM_MS: u64 = 400;
/// Interval between deletions of abandoned packs.
const CLEAR_EVERY_MS: u64 = 20_000;

impl Lookout {
    /// Waits until there may be a free job. Dropping the future loses nothing.
    pub(super) async fn wait(&self, queue: &JobQueue, again: &Notify) {
        let time = async {
            match self.next_ms {
                Some(next_ms) => wall_timer::reach(next_ms).await,
                None => pending().await,
            }
        };
        let changed = async {
            let part = format!("{}/", queue.name);
            let mut watch = queue.strong.watch_after(&part, self.seen);
            while let Some(StrongEvent::Changed { keys, .. }) = watch.next().await {
                if may_free(&keys, part.len()) {
                    break;
                }
            }
        };
        tokio::select! {
            _ = tokio::time::timeout(LOOK_EVERY, changed) => {}
            () = time => {}
            () = again.notified() => {}
        }
    }

    /// Searches for free jobs for the workers of this node.
    pub(super) async fn look(&mut self, queue: &JobQueue, now_ms: u64) -> Result<(), QueueError> {
        queue.shared.handout().begin_look();
        let first = |part, max| queue.list_at(part, None, max);
        let (later, busy, waiting) = join!(
            first(QueuePart::Later, DUE_AT_ONCE),
            first(QueuePart::Busy, u32::MAX),
            first(QueuePart::Wait, PAGE),
        );
        let ((since_later, later), (since_busy, busy), (since_waiting, waiting)) =
            (later?, busy?, waiting?);
        let seen = since_later.min(since_busy).min(since_waiting);
        let (next_due, came) = make_ready(queue, later, now_ms).await?;
        self.note_nodes(&busy, now_ms);
        let enough = (FREE * self.nodes.len().max(1)).min(FREE_MAX);
        let mut search = JobSearch::new(&busy, next_due, enough, now_ms);
        let page = match came {
            0 => waiting,
            _ => queue.list_some(QueuePart::Wait, None, PAGE).await?,
        };
        search.go_through(queue, page).await?;
        (self.seen, self.next_ms) = (seen, search.next_ms);
        // Slow workers rarely compete for the same job, so they take all jobs in order.
        let is_fast = queue.shared.handout().is_fast(now_ms);
        let (mine, others) = match is_fast {
            true => self.share(queue, search.free, now_ms),
            false => (search.free, Vec::new()),
        };
        let (free, reach) = match (mine.is_empty(), others.is_empty()) {
            (false, false) => (mine, LookReach::Some),
            (false, true) => (mine, search.reach),
            // A node without jobs of its own takes those of other nodes.
            (true, _) => (others, search.reach),
        };
        queue.shared.handout().fill(free, reach, now_ms);
        if now_ms.abs_diff(self.cleared_ms) >= CLEAR_EVERY_MS {
            self.cleared_ms = now_ms;
            if let Err(error) = self.clear(queue, now_ms).await {
                tracing::debug!(queue = queue.name, %error, "deleting old packs failed, and is tried again later");
            }
        }
        Ok(())
    }

    async fn clear(&mut self, queue: &JobQueue, now_ms: u64) -> Result<(), QueueError> {
        let since_ms = *self.strays_ms.get_or_insert(now_ms);
        if now_ms.abs_diff(since_ms) >= queue.rules.strays_ms {
            self.strays_ms = Some(now_ms);
            queue.mark_strays().await?;
        }
        queue.clear(now_ms).await.map(drop)
    }

    fn note_nodes(&mut self, busy: &[(Key, Found)], now_ms: u64) {
        for (_, found) in busy {
            if let Some(holder) = decode::<JobHolder>(&found.value) {
                self.nodes.insert(holder.who, now_ms);
            }
        }
        self.nodes
            .retain(|_, seen_ms| now_ms.abs_diff(*seen_ms) < AT_WORK_MS);
    }

    /// Splits the free jobs into those to which this node has the first claim, and those of other
    /// active nodes. Workers of different nodes therefore rarely compete for the same job.
    fn share(
        &mut self,
        queue: &JobQueue,
        free: Vec<FreeJob>,
        now_ms: u64,
    ) -> (Vec<FreeJob>, Vec<FreeJob>) {
        let me = queue.strong.mesh.id().to_string();
        let claim = |node: &String, number: u64| {
            let digits = node.get(..16).unwrap_or(node);
            splitmix::mix(u64::from_str_radix(digits, 16).unwrap_or_default() ^ number)
        };
        let before = std::mem::take(&mut self.left);
        let (mut mine, mut others) = (Vec::new(), Vec::new());
        for job in free {
            let number = job.record.number;
            let own = claim(&me, number);
            let mut nodes = self.nodes.keys().filter(|node| **node != me);
            if nodes.all(|node| claim(node, number) < own) {
                mine.push(job);
                continue;
            }
            let since_ms = before.get(&number).copied().unwrap_or(now_ms);
            self.left.insert(number, since_ms);
            match now_ms.abs_diff(since_ms) >= CLAIM_MS {
                true => mine.push(job),
                false => others.push(job),
            }
        }
        (mine, others)
    }
}

impl JobSearch {
    fn new(busy: &[(Key, Found)], next_ms: Option<u64>, enough: usize, now_ms: u64) -> Self {
        Self {
            now_ms,
            busy: busy.iter().map(|(key, _)| key.clone()).collect(),
            groups: BTreeSet::new(),
            free: Vec::new(),
            enough,
            reach: LookReach::All,
            next_ms,
            jobs: 0,
            bytes: 0,
        }
    }

    /// Searches for jobs that are not in progress and wait for no other job, starting with this
    /// page.
    async fn go_through(
        &mut self,
        queue: &JobQueue,
        mut page: Vec<(Key, Found)>,
    ) -> Result<(), QueueError> {
        let mut after = None;
        loop {
            let is_last = page.is_empty();
            let mut packed = None;
            for (key, found) in page {
                match JobEntry::decode(&found.value) {
                    Some(JobEntry::Job(record)) => {
                        self.bytes += found.value.len();
                        self.consider(queue, key.clone(), found.revision, record)?;
                    }
                    Some(JobEntry::Pack(pack)) => {
                        packed = Some((key, found.revision, pack));
                        break;
                    }
                    None => {}
                }
                after = Some(key);
            }
            if self.free.len() >= self.enough {
                self.reach = LookReach::Some;
                return Ok(());
            }
            let is_far = self.jobs >= JOBS_MAX || self.bytes >= BYTES_MAX;
            if is_far || (is_last && packed.is_none()) {
                return Ok(());
            }
            if let Some((key, since, pack)) = packed {
                match queue.unpack(QueuePart::Wait, key, since, pack).await {
                    Err(error @ QueueError::Read(_)) => {
                        tracing::warn!(queue = queue.name, %error, "jobs wait until they can be read");
                        self.expect_at(self.now_ms + READ_AGAIN_MS);
                        return Ok(());
                    }
                    unpacked => unpacked?,
                }
            }
            let next = queue.list_some(QueuePart::Wait, after.clone(), PAGE);
            page = next.await?;
        }
    }

    fn consider(
        &mut self,
        queue: &JobQueue,
        key: Key,
        since: Revision,
        record: JobRecord,
    ) -> Result<(), QueueError> {
        self.jobs += 1;
        let group = record.group.clone();
        let follows = group.is_some_and(|group| !self.groups.insert(group));
        if follows || self.busy.contains(&record.busy_key(&queue.name)?) {
            return Ok(());
        }
        if record.due_ms > self.now_ms {
            self.expect_at(record.due_ms);
            return Ok(());
        }
        if !queue.shared.handout().passes_over(&key, since) {
            self.free.push(FreeJob { key, since, record });
        }
        Ok(())
    }

    fn expect_at(&mut self, ms: u64) {
        self.next_ms = Some(self.next_ms.map_or(ms, |next_ms| next_ms.min(ms)));
    }
}

/// Moves delayed jobs whose time has come to the waiting ones. Returns the time of the next delayed
/// job, and the number of moved ones.
async fn make_ready(
    queue: &JobQueue,
    mut later: Vec<(Key, Found)>,
    now_ms: u64,
) -> Result<(Option<u64>, usize), QueueError> {
    let mut came = 0;
    for _ in 0..DUE_ROUNDS {
        let (mut conditions, mut then) = (Vec::new(), Vec::new());
        let (mut next, mut packed) = (None, None);
        for (key, found) in later {
            let (due_ms, entry) = match JobEntry::decode(&found.value) {
                Some(JobEntry::Job(job)) => (job.due_ms, JobEntry::Job(job)),
                Some(JobEntry::Pack(pack)) => (pack.due_ms, JobEntry::Pack(pack)),
                None => continue,
            };
            if due_ms > now_ms {
                next = Some(due_ms);
                break;
            }
            match entry {
                JobEntry::Job(job) => {
                    let ready = job.waiting_key(&queue.name)?;
                    then.push(put(&ready, found.value, Owner::Nobody));
                    then.push(KeyOp::Delete { key: key.clone() });
                    conditions.push(unchanged(key, found.revision));
                }
                JobEntry::Pack(pack) => {
                    packed = Some((key, found.revision, pack));
                    break;
                }
            }
        }
        let ready = conditions.len();
        if ready > 0 {
            // If another worker was faster, these jobs are ready as well.
            queue.change(conditions, then).await?;
            queue.came(QueuePart::Wait, ready, now_ms).await;
            came += ready;
        }
        match packed {
            Some((key, since, pack)) => {
                match queue.unpack(QueuePart::Later, key, since, pack).await {
                    Err(QueueError::Read(_)) => return Ok((Some(now_ms + READ_AGAIN_MS), came)),
                    unpacked => unpacked?,
                }
            }
            None if next.is_some() || ready == 0 => return Ok((next, came)),
            None => {}
        }
        later = queue.list_some(QueuePart::Later, None, DUE_AT_ONCE).await?;
    }
    // More delayed jobs are due. The next search moves them.
    Ok((Some(now_ms), came))
}

/// Whether a change may have freed a job. `keys` were changed in one transaction, and `begin` is
/// the length of the prefix that the keys of the queue share.
fn may_free(keys: &[Key], begin: usize) -> bool {
    let (mut waits, mut works) = (false, false);
    for key in keys {
        match key.name().get(begin..).unwrap_or_default() {
            [b'l', b'a', ..] | [b'b', b'u', b's', b'y', b'/', b'=', ..] => return true,
            [b'w', ..] => waits = true,
            [b'b', ..] => works = true,
            _ => {}
        }
    }
    // Both parts change when a worker takes or finishes a job, which frees no other job.
    waits != works
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queues::records::NAMESPACE;

    #[test]
    fn what_others_take_and_end_wakes_nobody() {
        let may_free = |names: &[&str]| {
            let key = |name: &&str| Key::new(NAMESPACE, format!("mail/{name}").as_bytes());
            let keys: Vec<Key> = names.iter().map(|name| key(name).unwrap()).collect();
            may_free(&keys, "mail/".len())
        };
        assert!(may_free(&["wait/51"]), "one was pushed");
        assert!(!may_free(&["wait/51", "busy/1"]), "taken or done");
        assert!(
            may_free(&["wait/51", "busy/=ann"]),
            "the next one of a group"
        );
        assert!(may_free(&["busy/1"]) && may_free(&["busy/1", "busy/2"]));
        assert!(may_free(&["busy/1", "wait/51", "later/9/1"]));
        assert!(!may_free(&["packs/1a"]) && !may_free(&["max", "failed/1"]));
    }
}
