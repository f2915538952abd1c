//! A job that is held by a worker.

use std::time::Duration;

use meshwork_base::retry::pause_after;
use meshwork_base::wall_clock;
use meshwork_sync::Key;

use super::handle::QueueError;
use super::records::{JobRecord, failed_key};
use super::taking::JobTaker;
use crate::strong::records::{change_if, encode, put, unchanged};
use crate::strong::{KeyOp, Owner, Revision, Token, Transaction};

/// A job that belongs to a worker until the worker reports the result.
///
/// If the job is dropped without a report, or the report is lost, another worker receives it.
#[derive(Debug)]
pub struct Job {
    pub(super) taker: JobTaker,
    pub(super) key: Key,
    pub(super) busy: Key,
    pub(super) record: JobRecord,
    pub(super) token: Revision,
    pub(super) has_ended: bool,
}

/// The consequence of a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobOutcome {
    /// The job will be retried after this time.
    TriedAgain(Duration),
    /// The job has failed too often, and was set aside with the reason.
    GivenUp,
}

/// Maximum number of characters that are stored of a failure reason.
const PROBLEM_CHARS_MAX: usize = 1_000;

impl Job {
    /// Returns the number of the job in the queue.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.record.number
    }

    /// Returns the name of the queue.
    #[must_use]
    pub fn queue(&self) -> &str {
        self.taker.queue.name()
    }

    /// Returns the payload.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        &self.record.payload
    }

    /// Returns the number of this attempt, starting from 1.
    ///
    /// An earlier attempt may have done the job without reporting it.
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.record.attempts
    }

    /// Returns the fencing token, which is greater than that of every earlier worker of the job.
    ///
    /// A protected resource should refuse tokens lower than the highest that it has seen.
    #[must_use]
    pub const fn fencing_token(&self) -> Token {
        Token(self.token.0)
    }

    /// Whether the worker has lost the job, or may have lost it.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.taker.lease.is_lost()
    }

    /// Waits until the worker has lost the job, or may have lost it, because its node could not
    /// renew the lease.
    pub async fn lost(&self) {
        self.taker.lease.lost().await;
    }

    /// Reports that the job is done, which deletes it from the queue.
    ///
    /// # Errors
    /// [`QueueError::Lost`] if another worker has the job or will receive it. The job is then done
    /// again.
    pub async fn done(mut self) -> Result<(), QueueError> {
        self.end(vec![]).await
    }

    /// Reports that the attempt failed, with the reason.
    ///
    /// The job is retried later, unless it has failed too often.
    ///
    /// # Errors
    /// The same as for [`done`](Self::done).
    pub async fn failed(self, problem: &str) -> Result<JobOutcome, QueueError> {
        self.failed_at(problem, wall_clock::now_ms()).await
    }

    #[doc(hidden)]
    pub async fn failed_at(mut self, problem: &str, now_ms: u64) -> Result<JobOutcome, QueueError> {
        let name = &self.taker.queue.name;
        self.record.problem = problem.chars().take(PROBLEM_CHARS_MAX).collect();
        if self.record.attempts >= self.taker.attempts_max {
            let failed = failed_key(name, self.record.number)?;
            let aside = put(&failed, encode(&self.record), Owner::Nobody);
            self.end(vec![aside]).await?;
            return Ok(JobOutcome::GivenUp);
        }
        let pause = pause_after(self.record.attempts);
        let pause_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
        self.record.due_ms = now_ms.saturating_add(pause_ms);
        // A job with a group keeps its place, so that no later job of the group overtakes it.
        let key = match self.record.group {
            Some(_) => self.key.clone(),
            None => self.record.later_key(name)?,
        };
        let again = put(&key, encode(&self.record), Owner::Nobody);
        self.end(vec![again]).await?;
        Ok(JobOutcome::TriedAgain(pause))
    }

    /// Returns the job to the queue without counting this attempt, because no work on it has begun.
    #[doc(hidden)]
    pub async fn give_back(mut self) -> Result<(), QueueError> {
        self.record.attempts = self.record.attempts.saturating_sub(1);
        let mut release = self.release();
        let before = put(&self.key, encode(&self.record), Owner::Nobody);
        release.then.push(before);
        self.taker.change(release).await?;
        self.has_ended = true;
        Ok(())
    }

    /// Deletes the job from the queue together with further changes, if it still belongs to this
    /// worker.
    async fn end(&mut self, more: Vec<KeyOp>) -> Result<(), QueueError> {
        let mut removal = self.removal();
        removal.then.extend(more);
        let ended = match self.taker.change(removal).await {
            Ok(Some(_)) => Ok(()),
            Ok(None) | Err(QueueError::Lost) => Err(QueueError::Lost),
            Err(error) => return Err(error),
        };
        self.has_ended = true;
        ended
    }

    /// Returns the change that deletes the job, on condition that it still belongs to this worker.
    pub(super) fn removal(&self) -> Transaction {
        let mut removal = self.release();
        let key = self.key.clone();
        removal.then.push(KeyOp::Delete { key });
        removal
    }

    /// Returns the change that frees the job for other workers, on condition that it still belongs
    /// to this worker.
    fn release(&self) -> Transaction {
        let busy = self.busy.clone();
        let is_mine = vec![unchanged(busy.clone(), self.token)];
        change_if(is_mine, vec![KeyOp::Delete { key: busy }])
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if !self.has_ended && !self.taker.lease.transact_later(self.release()) {
            tracing::debug!(
                job = self.number(),
                "the job could not be released now: it becomes free when its worker ends"
            );
        }
    }
}
