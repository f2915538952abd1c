//! The lag of continuous backups. It grows between reports, so a dead follower shows, too.

use std::collections::BTreeMap;
use std::time::Instant;

use meshwork_base::locked::Locked;

use super::{Door, DoorFailure, Json, JsonResult, Parsed};
use crate::answers::node::{ArchiveProgress, ArchiveStatus};
use crate::answers::{Done, milliseconds};

/// The last report about each archive since the node started.
#[derive(Debug, Default)]
pub(super) struct ArchiveReports(Locked<BTreeMap<String, ArchiveReport>>);

#[derive(Debug)]
struct ArchiveReport {
    progress: ArchiveProgress,
    lag_ms: u64,
    received: Instant,
}

impl ArchiveReports {
    pub(super) fn statuses(&self) -> Vec<ArchiveStatus> {
        self.0.lock().values().map(ArchiveReport::status).collect()
    }
}

impl ArchiveReport {
    fn status(&self) -> ArchiveStatus {
        let silent_ms = milliseconds(self.received.elapsed());
        let lag_ms = self.lag_ms.saturating_add(silent_ms);
        let reason = match &self.progress.problem {
            Some(problem) => Some(problem.as_str()),
            None if silent_ms > LATE_MS => {
                Some("its follower has stopped, or waits for the storage")
            }
            None if self.progress.lag_ms.is_none() => {
                Some("its follower is writing the first snapshot")
            }
            None => (lag_ms > LATE_MS).then_some("its follower is scanning or uploading"),
        };
        ArchiveStatus {
            archive: self.progress.archive.clone(),
            lag_ms,
            problem: reason.map(str::to_owned),
        }
    }
}

pub(super) async fn report(
    door: Door,
    Parsed(mut progress): Parsed<ArchiveProgress>,
) -> JsonResult<Done> {
    if progress.archive.len() > TEXT_BYTES_MAX {
        return Err(DoorFailure::bad(
            "bad_name",
            "the name of the archive is too long",
        ));
    }
    if let Some(problem) = &mut progress.problem {
        *problem = problem[..problem.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
    }
    let mut reports = door.archives.0.lock();
    let earlier = reports
        .remove(&progress.archive)
        .map(|it| it.status().lag_ms);
    if reports.len() >= ARCHIVES_MAX {
        let oldest = reports.values().map(|it| it.received).min();
        reports.retain(|_, it| Some(it.received) != oldest);
    }
    let lag_ms = progress.lag_ms.or(earlier).unwrap_or(0);
    reports.insert(
        progress.archive.clone(),
        ArchiveReport {
            progress,
            lag_ms,
            received: Instant::now(),
        },
    );
    Ok(Json(Done {}))
}

const LATE_MS: u64 = 30_000;
const ARCHIVES_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 4 << 10;
