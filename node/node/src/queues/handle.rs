//! Queues, for embedding applications.

use std::sync::Arc;
use std::time::Duration;

use meshwork_base::wall_clock;
use meshwork_sync::{InvalidKey, Key, ReadError, WriteError};

use super::bound::QUEUE_JOBS_MAX;
use super::packing::{PackRules, RULES};
use super::records::{
    JobEntry, JobHolder, JobRecord, NAMESPACE, PAYLOAD_BYTES_MAX, PackRecord, QueuePart, failed_key,
};
use super::shared::SharedQueue;
use super::worker::JobWorker;
use crate::mesh::{Mesh, RequestError};
use crate::strong::records::{change_if, decode, encode, put};
use crate::strong::{
    Branch, Condition, Found, KeyOp, Owner, Revision, StrongFailure, StrongNamespace, unexpected,
};

/// A queue of jobs that wait until a worker does them.
///
/// Each job is handed to one worker at a time. If the worker dies, another one receives the job.
///
/// Queues need the strong group, because each job must be handed out only once.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let mail = mesh.queue("mail")?;
/// mail.push("to ann").await?;
/// let mut worker = mail.worker().await?;
/// loop {
///     let job = worker.next().await?;
///     match send(job.payload()) {
///         Ok(()) => job.done().await?,
///         Err(problem) => drop(job.failed(&problem).await?),
///     }
/// }
/// # fn send(_: &[u8]) -> Result<(), String> { Ok(()) }
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct JobQueue {
    /// The namespace of all queues.
    pub(super) strong: StrongNamespace,
    pub(super) name: String,
    pub(super) shared: Arc<SharedQueue>,
    pub(super) rules: &'static PackRules,
}

/// A job to push: its payload and its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewJob {
    payload: Vec<u8>,
    after: Duration,
    group: Option<String>,
    priority: u8,
}

/// The contents of a queue.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct QueueStatus {
    /// Number of jobs that can be done now, or after others of their group.
    pub waiting: u64,
    /// Number of delayed jobs.
    pub later: u64,
    /// The jobs in progress.
    pub running: Vec<RunningJob>,
    /// The jobs that were set aside after too many attempts.
    pub failed: Vec<FailedJob>,
    /// Maximum number of waiting jobs, including delayed ones. [`JobQueue::set_max`] changes it.
    pub max: u64,
}

impl Default for QueueStatus {
    fn default() -> Self {
        Self {
            waiting: 0,
            later: 0,
            running: Vec::new(),
            failed: Vec::new(),
            max: QUEUE_JOBS_MAX,
        }
    }
}

/// A job in progress.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct RunningJob {
    /// The number of the job.
    pub job: u64,
    /// The node of its worker.
    pub by: String,
    /// The start time, in milliseconds since 1970, by the clock of that node.
    pub since_ms: u64,
}

/// A job that was set aside after too many attempts.
///
/// It stays until it is [retried](JobQueue::retry) or [dropped](JobQueue::drop_failed).
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct FailedJob {
    /// The number of the job.
    pub job: u64,
    /// Number of attempts.
    pub attempts: u32,
    /// The reason why the last attempt failed.
    pub problem: String,
    /// The payload.
    #[serde(skip)]
    pub payload: Vec<u8>,
}

/// A request concerning a queue failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    /// The name of a queue or a group exceeds a limit.
    #[error(transparent)]
    Name(#[from] InvalidKey),
    /// The name of a queue is empty or contains a slash, which separates the parts of a queue.
    #[error("the name of a queue must not be empty, and must not contain a slash")]
    Slash,
    /// The payload is too large. Store the data under a key, and push the name of the key.
    #[error(
        "a job can have up to {PAYLOAD_BYTES_MAX} bytes, and this one has {bytes}: write the data to a key, and push the name of the key"
    )]
    TooLarge {
        /// The size of the payload.
        bytes: usize,
    },
    /// The worker was disconnected or paused for too long. Another worker has the job, or will
    /// receive it.
    #[error(
        "this worker has lost the job: it was cut off for too long, and another worker gets it"
    )]
    Lost,
    /// No failed job has this number.
    #[error("there is no failed job {job}")]
    NoJob {
        /// The requested number.
        job: u64,
    },
    /// The queue is full, and nothing was pushed. There is room again after some jobs are done.
    #[error(
        "the queue is full: {waiting} of {max} jobs are waiting. Push fewer, try again later, start more workers, or raise the limit \
         (`meshwork queue set QUEUE --max`)"
    )]
    Full {
        /// The number of waiting jobs.
        waiting: u64,
        /// The maximum number.
        max: u64,
    },
    /// Writing the packs took so long that other nodes considered them abandoned. None of the jobs
    /// in them were pushed, but earlier ones may have been.
    #[error("writing the jobs took too long: push fewer at once")]
    TooSlow,
    /// A pack could not be written to a quorum of its replicas.
    #[error("the jobs were not pushed: {0}")]
    Write(#[from] RequestError<WriteError>),
    /// No replica of a pack was reachable.
    #[error("jobs cannot be read now: {0}")]
    Read(#[from] RequestError<ReadError>),
    /// The strong group refused the request, or was unreachable.
    #[error(transparent)]
    Request(#[from] StrongFailure),
}

/// The default priority.
const PRIORITY: u8 = 5;
/// The lowest priority.
const PRIORITY_MAX: u8 = 9;

impl Mesh {
    /// Returns the queue with this name.
    ///
    /// The queue comes into existence with its first job.
    ///
    /// # Errors
    /// [`QueueError::Name`] and [`QueueError::Slash`].
    pub fn queue(&self, name: &str) -> Result<JobQueue, QueueError> {
        if name.is_empty() || name.contains('/') {
            return Err(QueueError::Slash);
        }
        failed_key(name, 0)?;
        Ok(JobQueue {
            strong: self.strong(NAMESPACE)?,
            name: name.to_owned(),
            shared: self.running.extensions.get(name),
            rules: &RULES,
        })
    }
}

impl NewJob {
    /// Creates a job with this payload.
    #[must_use]
    pub fn new(payload: impl Into<Vec<u8>>) -> Self {
        Self {
            payload: payload.into(),
            after: Duration::ZERO,
            group: None,
            priority: PRIORITY,
        }
    }

    /// Delays the job.
    ///
    /// The delay is measured by the clocks of the node that pushes it and of the node that hands it
    /// out.
    #[must_use]
    pub const fn after(mut self, time: Duration) -> Self {
        self.after = time;
        self
    }

    /// Adds the job to a group.
    ///
    /// Jobs of one group are done one after the other, in the order in which they were pushed.
    #[must_use]
    pub fn within(mut self, group: &str) -> Self {
        self.group = Some(group.to_owned());
        self
    }

    /// Sets the priority: 0 comes first, 9 last, and 5 is the default.
    #[must_use]
    pub const fn priority(mut self, priority: u8) -> Self {
        self.priority = if priority > PRIORITY_MAX {
            PRIORITY_MAX
        } else {
            priority
        };
        self
    }
}

impl<T: Into<Vec<u8>>> From<T> for NewJob {
    fn from(payload: T) -> Self {
        Self::new(payload)
    }
}

impl JobQueue {
    /// Returns the name of the queue.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Adds a job, and returns its number.
    ///
    /// The job is then durable on a majority of the voters.
    ///
    /// After [`StrongError::Unknown`](crate::strong::StrongError::Unknown), the job may have been
    /// added or not.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn push(&self, job: impl Into<NewJob>) -> Result<u64, QueueError> {
        self.push_at(job.into(), wall_clock::now_ms()).await
    }

    #[doc(hidden)]
    pub async fn push_at(&self, job: NewJob, now_ms: u64) -> Result<u64, QueueError> {
        let mut record = self.record(job, now_ms)?;
        record.number = self.draw(1, now_ms).await?.start;
        self.push_records(std::slice::from_ref(&record), now_ms)
            .await?;
        Ok(record.number)
    }

    /// Applies the pack rules of the simulator, under which a queue of a few jobs already counts as
    /// long.
    #[doc(hidden)]
    pub const fn soon_long(mut self) -> Self {
        self.rules = &super::packing::SMALL;
        self
    }

    /// Returns the record of a new job, without its number.
    pub(super) fn record(&self, job: NewJob, now_ms: u64) -> Result<JobRecord, QueueError> {
        let bytes = job.payload.len();
        if bytes > PAYLOAD_BYTES_MAX {
            return Err(QueueError::TooLarge { bytes });
        }
        let after_ms = u64::try_from(job.after.as_millis()).unwrap_or(u64::MAX);
        let record = JobRecord {
            number: 0,
            priority: job.priority,
            group: job.group,
            pushed_ms: now_ms,
            due_ms: match after_ms {
                0 => 0,
                after_ms => now_ms.saturating_add(after_ms),
            },
            attempts: 0,
            problem: String::new(),
            payload: job.payload,
        };
        record.busy_key(&self.name)?;
        Ok(record)
    }

    /// Starts a worker, which receives jobs until it is dropped.
    ///
    /// # Errors
    /// [`StrongFailure`].
    pub async fn worker(&self) -> Result<JobWorker, StrongFailure> {
        JobWorker::start(self.clone()).await
    }

    /// Returns the contents of the queue, with at most about a thousand failed jobs.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn status(&self) -> Result<QueueStatus, QueueError> {
        let mut status = QueueStatus {
            waiting: self.count(QueuePart::Wait).await?.0,
            later: self.count(QueuePart::Later).await?.0,
            max: self.max().await?,
            ..QueueStatus::default()
        };
        for (_, found) in self.list(QueuePart::Busy, None).await? {
            let Some(holder) = decode::<JobHolder>(&found.value) else {
                continue;
            };
            status.running.push(RunningJob {
                job: holder.number,
                by: holder.who,
                since_ms: holder.since_ms,
            });
        }
        let running = u64::try_from(status.running.len()).unwrap_or(u64::MAX);
        status.waiting = status.waiting.saturating_sub(running);
        for (_, found) in self.list(QueuePart::Failed, None).await? {
            status
                .failed
                .extend(JobEntry::decode(&found.value).map(FailedJob::from));
        }
        Ok(status)
    }

    /// Retries a job that was set aside, with all its attempts.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn retry(&self, job: u64) -> Result<(), QueueError> {
        let failed = failed_key(&self.name, job)?;
        let found = self.get(&failed).await?.ok_or(QueueError::NoJob { job })?;
        let entry = JobEntry::decode(&found.value);
        let (key, value) = match entry.ok_or(QueueError::NoJob { job })? {
            JobEntry::Job(mut record) => {
                (record.attempts, record.due_ms) = (0, 0);
                (record.waiting_key(&self.name)?, encode(&record))
            }
            JobEntry::Pack(mut pack) => {
                pack.problem.clear();
                (pack.waiting_key(&self.name)?, pack.encode())
            }
        };
        let again = put(&key, value, Owner::Nobody);
        self.take_failed(job, failed, vec![again]).await
    }

    /// Deletes a job that was set aside.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn drop_failed(&self, job: u64) -> Result<(), QueueError> {
        self.take_failed(job, failed_key(&self.name, job)?, vec![])
            .await
    }

    async fn take_failed(
        &self,
        job: u64,
        failed: Key,
        mut then: Vec<KeyOp>,
    ) -> Result<(), QueueError> {
        then.insert(0, KeyOp::Delete { key: failed });
        let (_, found) = self.change(vec![], then).await?.ok_or_else(unexpected)?;
        let was_there = found.first().is_some_and(Option::is_some);
        was_there.then_some(()).ok_or(QueueError::NoJob { job })
    }

    pub(super) async fn get(&self, key: &Key) -> Result<Option<Found>, QueueError> {
        let [found] = self.strong.read([key]).await?;
        Ok(found)
    }

    /// Returns the next keys of a part, as many as fit into one answer.
    pub(super) async fn list(
        &self,
        part: QueuePart,
        after: Option<Key>,
    ) -> Result<Vec<(Key, Found)>, QueueError> {
        self.list_some(part, after, u32::MAX).await
    }

    pub(super) async fn list_some(
        &self,
        part: QueuePart,
        after: Option<Key>,
        max: u32,
    ) -> Result<Vec<(Key, Found)>, QueueError> {
        Ok(self.list_at(part, after, max).await?.1)
    }

    /// Returns the next keys of a part, and the revision at which they were read.
    pub(super) async fn list_at(
        &self,
        part: QueuePart,
        after: Option<Key>,
        max: u32,
    ) -> Result<(Revision, Vec<(Key, Found)>), QueueError> {
        let prefix = part.of(&self.name);
        Ok(self.strong.page_at(&prefix, after, max).await?)
    }

    /// Changes keys in one transaction if all conditions hold. Returns its revision and the
    /// previous values, or `None` if a condition does not hold.
    pub(super) async fn change(
        &self,
        conditions: Vec<Condition>,
        then: Vec<KeyOp>,
    ) -> Result<Option<(Revision, Vec<Option<Found>>)>, QueueError> {
        let change = change_if(conditions, then);
        let (branch, revision, found) = self.strong.commit(None, change).await?;
        Ok((branch == Branch::Then).then_some((revision, found)))
    }
}

impl From<JobEntry> for FailedJob {
    fn from(entry: JobEntry) -> Self {
        match entry {
            JobEntry::Job(JobRecord {
                number,
                attempts,
                problem,
                payload,
                ..
            }) => Self {
                job: number,
                attempts,
                problem,
                payload,
            },
            JobEntry::Pack(PackRecord {
                number, problem, ..
            }) => Self {
                job: number,
                attempts: 0,
                problem,
                payload: Vec::new(),
            },
        }
    }
}
