//! Queues of jobs. A job is handed to one worker at a time, and to another one if its worker dies.
//!
//! The strong group stores the order of the jobs and their workers. Any node can therefore push
//! jobs, work on them and take over from another node, and no node has state of its own that could
//! be lost. There is no background task: nodes that push jobs or work on them also do all
//! maintenance.

mod bound;
mod bulk;
mod clearing;
mod clockwork;
mod handle;
mod handout;
mod held;
mod lookout;
mod names;
mod packing;
mod packs;
mod records;
pub(crate) mod restore;
#[cfg(feature = "schedules")]
mod schedule;
mod shared;
mod taking;
pub(crate) mod worker;

pub use bound::QUEUE_JOBS_MAX;
pub use handle::{FailedJob, JobQueue, NewJob, QueueError, QueueStatus, RunningJob};
pub use held::{Job, JobOutcome};
pub use records::PAYLOAD_BYTES_MAX;
#[cfg(feature = "schedules")]
pub use schedule::{ParseSchedule, Schedule};
pub use worker::JobWorker;
