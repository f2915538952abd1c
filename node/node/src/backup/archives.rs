//! The lag of continuous backups. It grows between reports, so a dead follower shows, too.

use std::collections::BTreeMap;
use std::time::Instant;

use meshwork_base::locked::Locked;

use meshwork_base::wall_clock::now_ms;
use serde::{Deserialize, Serialize};

use super::last_saved::LastSaved;
use crate::mesh::Mesh;

/// The state of a continuous backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct ArchiveStatus {
    /// The directory or bucket.
    pub archive: String,
    /// The archive may lack the writes of this last period.
    pub lag_ms: u64,
    /// The reason why the archive is late or incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// A property of the storage that costs space, or keeps deleted data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl std::fmt::Display for ArchiveStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "archive {} is {} s behind",
            self.archive,
            self.lag_ms / 1_000
        )?;
        self.problem
            .iter()
            .chain(&self.warning)
            .try_for_each(|problem| write!(f, ": {problem}"))
    }
}

/// The report of a continuous backup to its node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct ArchiveProgress {
    /// The directory or bucket.
    pub archive: String,
    /// The archive may lack the writes of this last period. Absent before the first snapshot.
    pub lag_ms: Option<u64>,
    /// The reason why the backup fails or is incomplete.
    pub problem: Option<String>,
    /// A property of the storage that costs space, or keeps deleted data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The last report about each archive since the node started.
#[derive(Debug, Default)]
pub struct ArchiveReports(Locked<BTreeMap<String, ArchiveReport>>);

#[derive(Debug)]
struct ArchiveReport {
    progress: ArchiveProgress,
    lag_ms: u64,
    received: Instant,
}

pub fn archive_statuses(mesh: &Mesh) -> Vec<ArchiveStatus> {
    mesh.shared::<ArchiveReports>()
        .0
        .lock()
        .values()
        .map(ArchiveReport::status)
        .collect()
}

impl ArchiveReport {
    fn status(&self) -> ArchiveStatus {
        let silent_ms = self
            .received
            .elapsed()
            .as_millis()
            .try_into()
            .unwrap_or(u64::MAX);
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
            warning: self.progress.warning.clone(),
        }
    }
}

/// Records the report of a follower. Returns `None` if the node has stopped.
pub async fn report_archive(mesh: &Mesh, progress: ArchiveProgress) -> Option<()> {
    let lag_ms = progress.lag_ms.filter(|_| progress.problem.is_none());
    record(&mesh.shared(), progress);
    let known = mesh.call(|node, _| LastSaved::of(node.meta())).await?;
    // An archive with a problem may lack parts, even if its lag is short.
    let at_ms = lag_ms
        .map(|it| now_ms().saturating_sub(it))
        .or(known.map(|it| it.at_ms));
    let is_followed = archive_statuses(mesh).iter().any(|it| it.problem.is_none());
    match at_ms {
        Some(at_ms) => LastSaved { at_ms, is_followed }.publish(mesh).await,
        None => Some(()),
    }
}

fn record(reports: &std::sync::Arc<ArchiveReports>, mut progress: ArchiveProgress) {
    for text in progress.problem.iter_mut().chain(&mut progress.warning) {
        *text = text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
    }
    let mut reports = reports.0.lock();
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
}

const LATE_MS: u64 = 30_000;
const ARCHIVES_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 4 << 10;
