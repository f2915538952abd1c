//! `/v1/queues`: queues, and the streams in which workers receive their jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::response::Response;
use meshwork_base::locked::Locked;
use meshwork_base::wall_clock;
use meshwork_node::internals::quotas::admit_jobs;
use meshwork_node::queues::{
    Job, JobOutcome, JobWorker, NewJob, QUEUE_JOBS_MAX, QueueError, QueueStatus,
};
use meshwork_sync::Key;
use serde::Deserialize;
use tokio::sync::oneshot;
use tokio::task::yield_now;

use super::events::{Events, KEEP_ALIVE, LINGER, event, hold_place, stream};
use super::{Door, DoorFailure, Json, JsonBody, JsonResult, Parameters, Parsed, Path, Whole};
use crate::answers::bytes::Bytes;
use crate::answers::queues::{
    JobAdded, JobEnd, JobEvent, JobSetAside, JobsAdded, QueueAnswer, QueueNames,
};
use crate::answers::{Done, milliseconds};
use crate::failure::FailureClass;

/// The jobs that clients of this API server are working on, by queue, number and token.
#[derive(Debug, Default)]
pub(super) struct JobsAtWork(Locked<BTreeMap<JobName, JobAtWork>>);

type JobName = (String, u64, u64);

/// A job that a worker has. Its stream learns through `ended` that the job has ended, or receives
/// the next job if the node took that one in the same step.
#[derive(Debug)]
struct JobAtWork {
    job: Job,
    takes_next: bool,
    ended: oneshot::Sender<Job>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct PushQuery {
    /// Delays the job by this time.
    #[serde(default)]
    after_ms: u64,
    /// Jobs of the same group are done one after the other, in the order in which they were pushed.
    group: Option<String>,
    /// 0 comes first.
    #[cfg_attr(test, schemars(range(max = 9), extend("default" = 5)))]
    priority: Option<u8>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct WorkQuery {
    /// The number of attempts before a job is set aside as failed.
    #[cfg_attr(test, schemars(range(min = 1), extend("default" = 10)))]
    attempts: Option<u32>,
    /// Also starts jobs at these times, each for one worker of the queue. The fields are minute,
    /// hour, day, month and day of the week, as in `0 3 * * *`.
    cron: Option<String>,
    /// The time zone of `cron`, such as `Europe/Berlin`.
    #[cfg_attr(test, schemars(extend("default" = "UTC")))]
    zone: Option<String>,
}

/// The limit of a queue.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct QueueBound {
    /// The maximum number of waiting jobs. `null` restores the default of a million.
    #[cfg_attr(test, schemars(with = "crate::forms::OrNull<u64>"))]
    max: Option<u64>,
}

/// The result of a job, as a worker reports it. Not needed for `retry`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct JobVerdict {
    /// The `token` of the event `job`.
    token: u64,
    /// Why the job failed.
    #[serde(default)]
    problem: String,
    /// With `done`: the worker ends, and its stream gets no further job.
    #[serde(default)]
    last: bool,
}

/// A job that a client is working on. It is registered until this value is dropped, and returns to
/// the queue if the client has not reported its result by then.
struct HandedOut {
    door: Door,
    name: JobName,
}

/// The lines of a body that are not empty, without their line ends.
#[derive(Clone)]
struct JobLines<'a>(&'a [u8]);

/// A job for each line. The jobs are built on demand, because each has a copy of its group.
#[derive(Clone)]
struct LineJobs<'a> {
    lines: JobLines<'a>,
    asked: &'a PushQuery,
}

/// The number of lines after which other tasks get their turn.
const LINES_PER_TURN: u64 = 4_096;

pub(super) async fn show(door: Door, Path(queue): Path<String>) -> JsonResult<QueueAnswer> {
    let queue = door.mesh.queue(&queue)?;
    let status = queue.status().await?;
    let is_unknown = status == QueueStatus::default() && !queue.exists().await?;
    let failed = status.failed.into_iter().map(|failed| JobSetAside {
        job: failed.job,
        attempts: failed.attempts,
        problem: failed.problem,
        payload: Bytes(failed.payload.into()),
    });
    Ok(Json(QueueAnswer {
        waiting: status.waiting,
        later: status.later,
        running: status.running,
        failed: failed.collect(),
        max: status.max,
        exists: is_unknown.then_some(false),
    }))
}

pub(super) async fn list(door: Door) -> JsonResult<QueueNames> {
    let queues = door.mesh.queues().await?;
    Ok(Json(QueueNames { queues }))
}

async fn admit(door: &Door, queue: &str, bytes: usize) -> Result<(), DoorFailure> {
    door.mesh.queue(queue)?;
    Ok(admit_jobs(&door.mesh, Key::new("queues", queue.as_bytes())?, bytes).await??)
}

pub(super) async fn push(
    door: Door,
    Path(queue): Path<String>,
    Parameters(asked): Parameters<PushQuery>,
    Whole(payload): Whole,
) -> JsonResult<JobAdded> {
    admit(&door, &queue, asked.bytes_of(&payload)).await?;
    let job = asked.job(payload);
    let job = door.mesh.queue(&queue)?.push(job).await?;
    Ok(Json(JobAdded { job }))
}

/// Adds a job for each line of the body.
pub(super) async fn push_lines(
    door: Door,
    Path(queue): Path<String>,
    Parameters(asked): Parameters<PushQuery>,
    Whole(lines): Whole,
) -> JsonResult<JobsAdded> {
    let mut bytes = 0;
    for (line, count) in JobLines(&lines).zip(1..) {
        if count > QUEUE_JOBS_MAX {
            let message = format!("a request can push at most {QUEUE_JOBS_MAX} jobs: send several");
            return Err(DoorFailure::too_large(message));
        }
        bytes = asked.bytes_of(line).saturating_add(bytes);
        if count % LINES_PER_TURN == 0 {
            yield_now().await;
        }
    }
    admit(&door, &queue, bytes).await?;

    let jobs = LineJobs {
        lines: JobLines(&lines),
        asked: &asked,
    };
    let queue = door.mesh.queue(&queue)?;
    let numbers = queue.push_all_at(jobs, wall_clock::now_ms()).await?;
    Ok(Json(JobsAdded {
        jobs: numbers.end - numbers.start,
        first: numbers.start,
    }))
}

pub(super) async fn set(
    door: Door,
    Path(queue): Path<String>,
    Parsed(QueueBound { max }): Parsed<QueueBound>,
) -> JsonResult<Done> {
    door.mesh.queue(&queue)?.set_max(max).await?;
    Ok(Json(Done {}))
}

impl<'a> Iterator for JobLines<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        while let [b'\n', rest @ ..] | [b'\r', b'\n', rest @ ..] = self.0 {
            self.0 = rest;
        }
        let end = self.0.iter().position(|byte| *byte == b'\n');
        let (line, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
        self.0 = rest;
        Some(line.strip_suffix(b"\r").unwrap_or(line)).filter(|line| !line.is_empty())
    }
}

impl Iterator for LineJobs<'_> {
    type Item = NewJob;

    fn next(&mut self) -> Option<NewJob> {
        Some(self.asked.job(self.lines.next()?.to_vec()))
    }
}

impl PushQuery {
    /// The size of a job in the strong group, with its record.
    fn bytes_of(&self, payload: &[u8]) -> usize {
        300 + payload.len() + self.group.as_ref().map_or(0, String::len)
    }

    fn job(&self, payload: Vec<u8>) -> NewJob {
        let mut job = NewJob::new(payload).after(Duration::from_millis(self.after_ms));
        if let Some(group) = &self.group {
            job = job.within(group);
        }
        match self.priority {
            Some(priority) => job.priority(priority),
            None => job,
        }
    }
}

pub(super) async fn work(
    door: Door,
    Path(queue): Path<String>,
    Parameters(asked): Parameters<WorkQuery>,
) -> Result<Response, DoorFailure> {
    let place = hold_place(&door)?;
    let mut worker = door.mesh.queue(&queue)?.worker().await?;
    if let Some(attempts) = asked.attempts {
        worker = worker.attempts(attempts);
    }
    if let Some(cron) = &asked.cron {
        worker = on_schedule(worker, cron, asked.zone.as_deref().unwrap_or("UTC"))?;
    }
    Ok(stream(KEEP_ALIVE / 4, |events| async move {
        let _place = place;
        if let Err(error) = hand_out(&door, worker, &events).await {
            events.fail(error).await;
        }
    }))
}

/// Hands out one job after the other, until the lease of the worker ends or the node stops.
async fn hand_out(door: &Door, mut worker: JobWorker, events: &Events) -> Result<(), QueueError> {
    let mut next = None;
    loop {
        let job = match next.take() {
            Some(job) => job,
            None => tokio::select! {
                () = door.stop.cancelled() => return Ok(()),
                job = worker.next() => job?,
            },
        };
        let token = job.fencing_token().0;
        let told = JobEvent {
            job: job.number(),
            attempt: job.attempt(),
            token,
            payload: Bytes(job.payload().into()),
        };
        let told = event("job", &told);
        let (ended, mut ends) = oneshot::channel();
        let name = (job.queue().to_owned(), job.number(), token);
        let at_work = JobAtWork {
            job,
            takes_next: worker.takes_next(),
            ended,
        };
        door.jobs.0.lock().insert(name.clone(), at_work);
        let _handed_out = HandedOut {
            door: door.clone(),
            name,
        };
        events.send(told).await;
        let stops = tokio::select! {
            ended = &mut ends => {
                next = ended.ok();
                continue;
            }
            () = worker.lost() => false,
            () = door.stop.cancelled() => true,
        };
        events.send(event("lost", &Done {})).await;
        if stops {
            drop(tokio::time::timeout(LINGER, ends).await);
        }
        return Ok(());
    }
}

#[cfg(feature = "schedules")]
fn on_schedule(worker: JobWorker, cron: &str, zone: &str) -> Result<JobWorker, DoorFailure> {
    let schedule = meshwork_node::queues::Schedule::parse(cron, zone);
    let schedule = schedule.map_err(|error| DoorFailure::bad("bad_schedule", error))?;
    Ok(worker.on_schedule(schedule))
}

#[cfg(not(feature = "schedules"))]
fn on_schedule(_: JobWorker, _: &str, _: &str) -> Result<JobWorker, DoorFailure> {
    let message = "this node was built without schedules";
    Err(DoorFailure::bad("bad_schedule", message))
}

/// Applies the result that a worker reports for its job, or retries a failed job.
pub(super) async fn settle(
    door: Door,
    Path((queue, job, word)): Path<(String, u64, String)>,
    body: JsonBody,
) -> JsonResult<JobEnd> {
    if word == "retry" {
        door.mesh.queue(&queue)?.retry(job).await?;
        return Ok(Json(JobEnd::default()));
    }
    if !matches!(word.as_str(), "done" | "failed") {
        let message = "the path must end in `done`, `failed` or `retry`";
        return Err(DoorFailure::missing("no_such_route", message));
    }
    let verdict: JobVerdict = body.parse()?;
    let name = (queue, job, verdict.token);
    let at_work = door.jobs.0.lock().remove(&name).ok_or(QueueError::Lost)?;
    let JobAtWork {
        job,
        takes_next,
        ended,
    } = at_work;
    if word == "done" {
        if !takes_next || verdict.last || door.stop.is_cancelled() {
            job.done().await?;
        } else if let Some(next) = job.done_for_next(wall_clock::now_ms()).await?
            && let Err(next) = ended.send(next)
        {
            // The worker has disconnected meanwhile. If this call fails, the job becomes available
            // when its lease ends.
            drop(next.give_back().await);
        }
        return Ok(Json(JobEnd::default()));
    }
    let again_after = match job.failed(&verdict.problem).await? {
        JobOutcome::TriedAgain(pause) => Some(pause),
        JobOutcome::GivenUp => None,
    };
    Ok(Json(JobEnd {
        again_after_ms: again_after.map(milliseconds),
        given_up: again_after.is_none(),
    }))
}

pub(super) async fn forget(
    door: Door,
    Path((queue, job)): Path<(String, u64)>,
) -> JsonResult<Done> {
    door.mesh.queue(&queue)?.drop_failed(job).await?;
    Ok(Json(Done {}))
}

impl Drop for HandedOut {
    fn drop(&mut self) {
        self.door.jobs.0.lock().remove(&self.name);
    }
}

impl From<QueueError> for DoorFailure {
    fn from(error: QueueError) -> Self {
        match error {
            QueueError::Name(error) => error.into(),
            QueueError::Slash => Self::bad("bad_queue", error),
            QueueError::TooLarge { .. } => Self::too_large(error),
            QueueError::Lost => Self::conflict("lost", error),
            QueueError::Full { .. } => Self::new(FailureClass::Busy, "queue_full", error),
            QueueError::TooSlow => Self::late("too_slow", error),
            QueueError::Write(error) => error.into(),
            QueueError::Read(error) => error.into(),
            QueueError::NoJob { .. } => Self::missing("no_such_job", error),
            QueueError::Request(error) => error.into(),
            _ => Self::internal(error),
        }
    }
}
