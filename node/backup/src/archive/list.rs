//! The times that an archive can restore, by the names of its objects. This needs no secret key.

use std::collections::BTreeMap;
use std::path::Path;

use super::catalog::{LogPlace, SnapshotCoverage, SnapshotName};
use super::objects::Archive;
use super::storage::{LOGS, OWNER};
use crate::error::{BackupError, FailureKind};

/// A single backup, or the work of a follower without a break.
#[derive(Debug, serde::Serialize)]
#[non_exhaustive]
pub struct SavedSpan {
    /// The first digits of the id of the writing node. Backups of release 0.2.0 have none.
    pub follower: Option<String>,
    /// The first time that can be restored, in milliseconds since 1970.
    pub from_ms: u64,
    /// The time of the last saved change, or of the last snapshot.
    pub until_ms: u64,
    /// The number of snapshots.
    pub snapshots: usize,
    /// The number of snapshots that lack a part.
    pub incomplete: usize,
    /// The number of log segments.
    pub segments: u64,
    /// The periods with log segments that are lost.
    pub gaps: Vec<(u64, u64)>,
}

/// Lists an archive, the oldest first. `folder` is a data folder with the credentials of a bucket.
pub fn list_archive(name: &str, folder: Option<&Path>) -> Result<Vec<SavedSpan>, BackupError> {
    let archive = Archive::readable(name, folder)?;
    if archive.names(OWNER)?.is_empty() {
        return Err(
            BackupError::new(FailureKind::NotFound, format!("{name} is not an archive"))
                .hint("check the path, and whether its disk is mounted"),
        );
    }
    let begin = |at: LogPlace, from_ms| {
        let follower = at.follower().map(|it| format!("{it:05x}"));
        let span = SavedSpan {
            follower,
            from_ms,
            until_ms: from_ms,
            snapshots: 0,
            incomplete: 0,
            segments: 0,
            gaps: Vec::new(),
        };
        (span, at.number, from_ms)
    };
    let mut runs = BTreeMap::new();
    for snapshot in SnapshotName::list(&archive)? {
        let (span, ..) = runs
            .entry(snapshot.log.run)
            .or_insert_with(|| begin(snapshot.log, snapshot.ended_ms));
        span.snapshots += 1;
        span.incomplete += usize::from(snapshot.coverage != SnapshotCoverage::Complete);
        span.until_ms = span.until_ms.max(snapshot.ended_ms);
    }
    for (place, at_ms) in archive
        .names(LOGS)?
        .iter()
        .filter_map(|it| LogPlace::of_segment(it))
    {
        let (span, next, last_ms) = runs.entry(place.run).or_insert_with(|| begin(place, at_ms));
        if place.number >= *next {
            span.gaps
                .extend((place.number > *next).then_some((*last_ms, at_ms)));
            (*next, *last_ms) = (place.number.saturating_add(1), at_ms);
            (span.segments, span.until_ms) = (span.segments + 1, span.until_ms.max(at_ms));
        }
    }
    let mut spans = Vec::from_iter(runs.into_values().map(|it| it.0));
    spans.sort_by_key(|it| it.from_ms);
    Ok(spans)
}
