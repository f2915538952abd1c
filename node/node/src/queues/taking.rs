//! Takes jobs, each in a command of its own or in the command that ends the previous job.

use std::sync::Arc;

use meshwork_membership::planted::{Bug, planted};
use meshwork_sync::Key;

use super::handle::{JobQueue, QueueError};
use super::handout::FreeJob;
use super::held::Job;
use super::records::{JobHolder, failed_key};
use super::shared::SharedQueue;
use crate::strong::records::{absent, change_if, encode, is_expired, put, transact, unchanged};
use crate::strong::{KeyOp, Lease, Owner, Revision, Transaction};

/// The lease and the settings under which a worker takes jobs.
#[derive(Clone, Debug)]
pub(super) struct JobTaker {
    pub(super) queue: JobQueue,
    pub(super) lease: Lease,
    pub(super) attempts_max: u32,
}

/// A job that was handed out. If this is dropped without a result, the job becomes part of the next
/// search.
struct HandedJob {
    queue: Arc<SharedQueue>,
    key: Key,
    since: Revision,
    fate: JobFate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JobFate {
    Unknown,
    /// The job was not changed: another worker was faster, or the job must follow another one of
    /// its group.
    Left,
    Taken,
}

impl JobTaker {
    /// Takes a job, or sets it aside if it has failed too often. Returns `None` in the latter case
    /// and if another worker was faster.
    pub(super) async fn begin(
        &self,
        free: FreeJob,
        now_ms: u64,
    ) -> Result<Option<Job>, QueueError> {
        let handed = HandedJob::new(&self.queue, &free);
        let job = match free.record.attempts >= self.attempts_max {
            true => self.give_up(free).await.map(|()| None)?,
            false => self.take(free, now_ms, Transaction::default()).await?,
        };
        // After a sleep of the machine, the answer may be older than the end of the lease.
        if self.lease.is_lost() {
            return Err(QueueError::Lost);
        }
        Ok(handed.ended(job))
    }

    /// Takes a job together with another change. Returns `None` if another worker was faster, or a
    /// condition of the other change does not hold.
    async fn take(
        &self,
        free: FreeJob,
        now_ms: u64,
        mut with: Transaction,
    ) -> Result<Option<Job>, QueueError> {
        let FreeJob {
            key,
            since,
            mut record,
        } = free;
        let busy = record.busy_key(&self.queue.name)?;
        record.attempts += 1;
        let holder = JobHolder {
            number: record.number,
            who: self.queue.strong.mesh.id().to_string(),
            since_ms: now_ms,
        };
        // Planted bug: the worker assumes that the job is still free.
        if !planted(Bug::JobTakenUnasked) {
            let is_free = [unchanged(key.clone(), since), absent(busy.clone())];
            with.conditions.extend(is_free);
        }
        with.then.extend([
            put(&key, encode(&record), Owner::Nobody),
            put(&busy, encode(&holder), Owner::Session),
        ]);
        let taken = self.change(with).await?;
        Ok(taken.map(|token| Job {
            taker: self.clone(),
            key,
            busy,
            record,
            token,
            has_ended: false,
        }))
    }

    /// Sets a job aside after all its workers have disappeared without a result.
    async fn give_up(&self, free: FreeJob) -> Result<(), QueueError> {
        let FreeJob {
            key,
            since,
            mut record,
        } = free;
        let name = &self.queue.name;
        let conditions = vec![
            unchanged(key.clone(), since),
            absent(record.busy_key(name)?),
        ];
        record.problem = "its worker ended, or was cut off, before the job was done".to_owned();
        let failed = failed_key(name, record.number)?;
        let then = vec![
            KeyOp::Delete { key },
            put(&failed, encode(&record), Owner::Nobody),
        ];
        self.change(change_if(conditions, then)).await.map(drop)
    }

    /// Changes keys if all conditions hold. Returns the revision, or `None` if a condition does not
    /// hold.
    pub(super) async fn change(&self, change: Transaction) -> Result<Option<Revision>, QueueError> {
        match transact(&self.lease, change).await {
            Err(error) if is_expired(&error) => Err(QueueError::Lost),
            changed => Ok(changed?),
        }
    }
}

impl Job {
    /// Reports that the job is done. If another job is known to be free, the same command takes it.
    #[doc(hidden)]
    pub async fn done_for_next(mut self, now_ms: u64) -> Result<Option<Self>, QueueError> {
        let taker = self.taker.clone();
        let ready = taker.queue.shared.ready(now_ms);
        if let Some(free) = ready {
            let handed = HandedJob::new(&taker.queue, &free);
            let taken = match free.record.attempts >= taker.attempts_max {
                true => None,
                false => match taker.take(free, now_ms, self.removal()).await {
                    Err(error) => {
                        // It is unknown whether this worker has taken the next job. Giving up the
                        // lease frees the job.
                        taker.lease.forsake();
                        return Err(error);
                    }
                    taken => taken?,
                },
            };
            if let Some(next) = handed.ended(taken) {
                self.has_ended = true;
                return Ok(Some(next).filter(|next| !next.is_lost()));
            }
        }
        self.done().await.map(|()| None)
    }
}

impl HandedJob {
    fn new(queue: &JobQueue, free: &FreeJob) -> Self {
        Self {
            queue: Arc::clone(&queue.shared),
            key: free.key.clone(),
            since: free.since,
            fate: JobFate::Unknown,
        }
    }

    /// Records the result of taking the job.
    fn ended(mut self, taken: Option<Job>) -> Option<Job> {
        self.fate = match taken {
            Some(_) => JobFate::Taken,
            None => JobFate::Left,
        };
        taken
    }
}

impl Drop for HandedJob {
    fn drop(&mut self) {
        let mut handout = self.queue.handout();
        let was_passed_over = match self.fate {
            JobFate::Taken => false,
            JobFate::Left | JobFate::Unknown => handout.give_back(&self.key, self.since),
        };
        if was_passed_over || self.fate == JobFate::Unknown {
            handout.expire();
            self.queue.again.notify_one();
        }
    }
}
