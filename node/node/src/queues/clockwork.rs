//! Pushes jobs at scheduled times, once for all workers of a queue.

use std::fmt::Debug;

use meshwork_base::wall_clock::Date;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::handle::QueueError;
use super::records::{JobRecord, clock_key, schedule_key};
use super::worker::JobWorker;
use crate::strong::records::{absent, change_if, decode, encode, put, unchanged};
use crate::strong::{Owner, Revision, Transaction};

/// The times of a schedule.
pub(super) trait Times: Debug + Send + Sync {
    /// Returns a name that is equal only for equal times.
    fn name(&self) -> String;

    /// Returns the first time after another one, in milliseconds since 1970.
    fn next_after(&self, after_ms: u64) -> Option<u64>;

    /// Returns the latest time after `last_ms` and up to now, if there is one.
    fn come(&self, last_ms: u64, now_ms: u64) -> Option<Occurrence>;
}

/// A scheduled time that has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Occurrence {
    /// The time, in milliseconds since 1970.
    pub(super) at_ms: u64,
    /// Number of earlier times without a job, because no worker was running or the previous job
    /// took too long.
    pub(super) missed: u32,
}

/// The group of scheduled jobs, which makes them run one after the other.
const GROUP: &str = "clock";

/// The state of the schedule that a worker follows.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ScheduleState {
    /// The time since which the queue has this schedule, in milliseconds since 1970. No earlier
    /// time counts as missed.
    since_ms: Option<u64>,
    /// The revision of the clock record that this worker wrote last, and the clock of its machine
    /// at that time.
    wrote: Option<(Revision, u64)>,
}

/// The record of a queue's schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ScheduleRecord {
    name: String,
    since_ms: u64,
}

/// If a machine's clock was set back by more than this, its earlier time was wrong.
const SET_BACK_MS: u64 = 60_000;

impl JobWorker {
    /// Pushes the due job, unless another worker has done so or the previous job is not finished.
    /// Returns the next scheduled time.
    pub(super) async fn push_due(
        &mut self,
        times: &dyn Times,
        now_ms: u64,
    ) -> Result<Option<u64>, QueueError> {
        let since_ms = self.schedule_since(times, now_ms).await?;
        let queue = &self.taker.queue;
        let clock = clock_key(queue.name())?;
        let [found] = queue.strong.read([&clock]).await?;
        let since = found.as_ref().map_or(Revision(0), |found| found.revision);
        let last_ms = found.and_then(|found| decode::<u64>(&found.value));
        let last_ms = last_ms.filter(|_| !self.schedule.was_ahead(since, now_ms));
        let Some(last_ms) = last_ms else {
            // Scheduled times count from this first check on.
            let then = vec![put(&clock, encode(&now_ms), Owner::Nobody)];
            let conditions = vec![unchanged(clock, since)];
            self.change_clock(change_if(conditions, then), now_ms)
                .await?;
            return Ok(times.next_after(now_ms));
        };
        let last_ms = last_ms.max(since_ms.min(now_ms));
        let Some(occurrence) = times.come(last_ms, now_ms) else {
            return Ok(times.next_after(last_ms));
        };
        let record = JobRecord {
            // Scheduled jobs all have this number. Their key is therefore always the same, and
            // shows whether the previous job is finished.
            number: 0,
            priority: 0,
            group: Some(GROUP.to_owned()),
            pushed_ms: now_ms,
            due_ms: 0,
            attempts: 0,
            problem: String::new(),
            payload: occurrence.payload(),
        };
        let waiting = record.waiting_key(queue.name())?;
        let conditions = vec![unchanged(clock.clone(), since), absent(waiting.clone())];
        let then = vec![
            put(&clock, encode(&occurrence.at_ms), Owner::Nobody),
            put(&waiting, encode(&record), Owner::Nobody),
        ];
        self.change_clock(change_if(conditions, then), now_ms)
            .await?;
        Ok(times.next_after(occurrence.at_ms))
    }

    async fn change_clock(&mut self, change: Transaction, now_ms: u64) -> Result<(), QueueError> {
        let changed = self.taker.change(change).await?;
        if let Some(revision) = changed {
            self.schedule.wrote = Some((revision, now_ms));
        }
        Ok(())
    }

    /// Returns the time since which the queue has this schedule. A worker reads it only once, so
    /// that machines with the previous schedule continue to follow that one.
    async fn schedule_since(&mut self, times: &dyn Times, now_ms: u64) -> Result<u64, QueueError> {
        if let Some(since_ms) = self.schedule.since_ms {
            return Ok(since_ms);
        }
        let queue = &self.taker.queue;
        let key = schedule_key(queue.name())?;
        let [found] = queue.strong.read([&key]).await?;
        let revision = found.as_ref().map_or(Revision(0), |found| found.revision);
        let record = found.and_then(|found| decode::<ScheduleRecord>(&found.value));
        let name = times.name();
        let since_ms = match record {
            Some(record) if record.name == name => record.since_ms,
            record => {
                // A queue of an older release has no such record. Its schedule is assumed to be
                // this one.
                let since_ms = record.map_or(0, |_changed| now_ms);
                let record = ScheduleRecord { name, since_ms };
                let conditions = vec![unchanged(key.clone(), revision)];
                let then = vec![put(&key, encode(&record), Owner::Nobody)];
                self.taker.change(change_if(conditions, then)).await?;
                since_ms
            }
        };
        self.schedule.since_ms = Some(since_ms);
        Ok(since_ms)
    }
}

impl ScheduleState {
    /// Whether this worker wrote the clock record while the clock of its machine was ahead. The
    /// recorded time has then not come yet.
    fn was_ahead(&self, revision: Revision, now_ms: u64) -> bool {
        let wrote = self.wrote.filter(|(wrote, _)| *wrote == revision);
        wrote.is_some_and(|(_, at_ms)| at_ms > now_ms.saturating_add(SET_BACK_MS))
    }
}

impl Occurrence {
    /// Returns the payload of the scheduled job.
    fn payload(self) -> Vec<u8> {
        let at = Date(self.at_ms / 1_000).to_string();
        json!({ "at": at, "missed": self.missed })
            .to_string()
            .into()
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(schedules, crate::strong::records::VERSION, [ScheduleRecord]);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_says_its_time() {
        let come = Occurrence {
            at_ms: 1_797_541_445_000,
            missed: 2,
        };
        assert_eq!(
            String::from_utf8(come.payload()).unwrap(),
            r#"{"at":"2026-12-17 21:04:05 UTC","missed":2}"#
        );
    }
}
