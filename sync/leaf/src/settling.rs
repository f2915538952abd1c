//! Reports which writes of a leaf are settled, so that members can collect their tombstones.
//!
//! A write is *settled* once a majority has it, or it was refused. The report is an upload of one
//! change without a delta, which members before 0.2.0 accept without any effect.

use core::ops::RangeInclusive;

use meshwork_sync::{Right, settled_register};

use crate::copies::UploadTags;
use crate::ledger::UNKNOWN_RUN;
use crate::message::{SentChange, Upload};
use crate::replica::Replica;

/// The reports on one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct SettledReports {
    /// The last counter that was reported.
    upto: u64,
    /// The earliest time of the next report.
    next_ms: u64,
    /// The time of a report for which no tombstone waits. The leaf may be gone when its keys are deleted.
    routine_ms: Option<u64>,
}

const PAUSE_MS: u64 = 10_000;
const ROUTINE_MS: u64 = 3_600_000;

impl SettledReports {
    /// Handles the confirmation of a change.
    pub(crate) fn note_saved(&mut self, now_ms: u64) {
        self.routine_ms.get_or_insert(now_ms + PAUSE_MS);
    }

    /// Plans the last report again, because the member has not recorded it.
    pub(crate) const fn repeat(&mut self) {
        self.upto = 0;
    }

    pub(crate) fn due_ms(&self, replica: &Replica) -> Option<u64> {
        replica.settled().filter(|it| *it.end() > self.upto)?;
        match replica.deleted_upto > self.upto {
            true => Some(self.next_ms),
            false => self.routine_ms,
        }
    }

    pub(crate) fn report(&mut self, replica: &Replica, now_ms: u64) -> Option<Upload> {
        let (first, last) = replica.settled()?.into_inner();
        (self.upto, self.next_ms) = (last, now_ms + PAUSE_MS);
        self.routine_ms = Some(now_ms + ROUTINE_MS);
        let change = SentChange {
            key: settled_register(replica.identity.id.replica(replica.writer))?,
            delta: Vec::new().into(),
            run: UNKNOWN_RUN,
            first,
            last,
            wall_ms: 0,
            is_held: true,
        };
        Some(replica.upload_of(replica.writer, change))
    }
}

impl Replica {
    /// Returns the latest run of settled counters of the present writer.
    fn settled(&self) -> Option<RangeInclusive<u64>> {
        let next = self.queue.values().next();
        let run = self.given_up + 1..=next.map_or(self.last, |it| it.first - 1);
        let is_own =
            self.doubted != Some(self.writer) && next.is_none_or(|it| it.writer == self.writer);
        let may_write = self.grants().iter().any(|it| it.right == Right::Write);
        (is_own && may_write && !run.is_empty()).then_some(run)
    }

    /// Returns the upload of a change that is not in the queue.
    pub(crate) fn upload_of(&self, writer: u64, change: SentChange) -> Upload {
        Upload {
            writer,
            is_doubted: false,
            waiting: self.waiting().count() as u64,
            changes: vec![change],
            tags: Some(UploadTags::default()),
        }
    }
}
