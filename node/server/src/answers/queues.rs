//! Queues and their jobs.

use meshwork_node::queues::RunningJob;
use serde::{Deserialize, Serialize};

use super::bytes::Bytes;

/// The names of all queues.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueueNames {
    /// The names.
    pub queues: Vec<String>,
}

/// The jobs of a queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct QueueAnswer {
    /// The number of jobs that can be done now, or after others of their group.
    pub waiting: u64,
    /// The number of delayed jobs.
    pub later: u64,
    /// The jobs in progress.
    pub running: Vec<RunningJob>,
    /// The jobs that were set aside after too many attempts.
    pub failed: Vec<JobSetAside>,
    /// The maximum number of waiting jobs, including delayed ones.
    pub max: u64,
    /// False if no job was ever pushed to this queue. Otherwise absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
}

/// A job that was set aside after too many attempts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobSetAside {
    /// The number of the job.
    pub job: u64,
    /// The number of attempts.
    pub attempts: u32,
    /// The reason why the last attempt failed.
    pub problem: String,
    /// The payload of the job.
    pub payload: Bytes<'static>,
}

/// The answer after a job was added.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobAdded {
    /// The number of the job.
    pub job: u64,
}

/// The answer after several jobs were added.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobsAdded {
    /// How many jobs were added.
    pub jobs: u64,
    /// The number of the first job. The others have the numbers after it.
    pub first: u64,
}

/// The event `job` in the stream of a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JobEvent<'a> {
    /// The number of the job.
    pub job: u64,
    /// The number of this attempt, from 1.
    pub attempt: u32,
    /// The fencing token.
    pub token: u64,
    /// The payload of the job.
    pub payload: Bytes<'a>,
}

/// The answer to the result of a job. Both fields are absent if the job is done.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JobEnd {
    /// The delay before the next attempt of a failed job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub again_after_ms: Option<u64>,
    /// True if the job was set aside after its last attempt.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub given_up: bool,
}
