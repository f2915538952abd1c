//! Pruning: deletes the objects that no restore to a retained time needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use data_encoding::HEXLOWER;
use meshwork_base::wall_clock::now_ms;

use super::catalog::{ArchiveCatalog, LogPlace, PAGE, SnapshotCoverage, SnapshotName};
use super::lock::ArchiveLock;
use super::objects::{Archive, if_intact};
use super::retention;
use super::snapshot::{SegmentIndex, SnapshotManifest};
use super::storage::{CONTENTS, INDEXES, LOGS, SEGMENTS, USES};
use super::witness::prune_questions;
use crate::error::BackupError;
use crate::parallel;

/// Prunes the archive to its stored retention. Returns `false` if it has given way to another writer.
///
/// Objects go before those that they refer to, so an interruption leaves only garbage.
pub(super) fn prune(archive: &Archive) -> Result<bool, BackupError> {
    let Some(lock) = ArchiveLock::for_pruning(archive)? else {
        return Ok(false);
    };
    let Some(keep) = retention::stored(archive)? else {
        return Ok(true);
    };
    let now_ms = now_ms().min(lock.now_ms);
    let (catalog, since_ms) = read_catalog(archive, now_ms, keep)?;
    let (kept, first_logs) = retained(&catalog, now_ms, since_ms);
    let is_needed = |log: &LogPlace| {
        first_logs
            .get(&log.run)
            .is_some_and(|first| log.number >= *first)
    };
    let mut used = used_by(archive, &kept)?;
    let delete = |paths: Vec<String>| parallel::map(&paths, |path| archive.storage.delete(path));
    delete(
        catalog
            .snapshots
            .iter()
            .filter(|it| !kept.contains(it))
            .map(SnapshotName::path)
            .collect(),
    )?;
    let mut expired = Vec::new();
    for name in archive.names(USES)? {
        let (log, root) = name.split_once('.').unwrap_or_default();
        if LogPlace::parse(log).is_some_and(|log| !is_needed(&log)) {
            expired.push(format!("{USES}/{name}"));
        } else {
            used.insert(root.to_owned());
        }
    }
    // Writers can refer to the remaining objects again, so each deletion needs the lock.
    for folder in [SEGMENTS, INDEXES, CONTENTS] {
        let mut unused = archive.storage.list(folder)?;
        unused.retain(|it| {
            it.name
                .split('.')
                .next()
                .is_some_and(|hash| hash.len() == 64 && !used.contains(hash))
        });
        parallel::map(&unused, |it| {
            lock.check()?;
            archive.storage.delete(&format!("{folder}/{}", it.name))
        })?;
    }
    // The logs can be many, and writers need not wait for them.
    drop(lock);
    let mut runs = Vec::from_iter(
        catalog
            .logs
            .keys()
            .filter(|it| !is_needed(it))
            .map(|it| it.run),
    );
    runs.dedup();
    for run in runs {
        let mut after = Some(String::new());
        while let Some(last) = after {
            let mut page = archive
                .storage
                .list_after(LOGS, &format!("{run}-"), &last, PAGE)?;
            page.retain(|it| LogPlace::of_segment(it).is_some_and(|it| !is_needed(&it.0)));
            delete(page.iter().map(|it| format!("{LOGS}/{it}")).collect())?;
            after = page.get(PAGE - 1).cloned();
        }
    }
    delete(expired)?;
    prune_questions(archive, now_ms)?;
    Ok(true)
}

/// Returns the snapshots that pruning to this retention would delete, the oldest first.
pub(super) fn snapshots_beyond(
    archive: &Archive,
    keep: Duration,
) -> Result<Vec<SnapshotName>, BackupError> {
    let now_ms = now_ms();
    let (mut catalog, since_ms) = read_catalog(archive, now_ms, keep)?;
    let (kept, _) = retained(&catalog, now_ms, since_ms);

    catalog.snapshots.retain(|it| !kept.contains(it));
    Ok(catalog.snapshots)
}

/// Returns the catalog for both ends of the retained period, and the beginning of that period.
fn read_catalog(
    archive: &Archive,
    now_ms: u64,
    keep: Duration,
) -> Result<(ArchiveCatalog, u64), BackupError> {
    let since_ms = now_ms.saturating_sub(keep.as_millis().try_into().unwrap_or(u64::MAX));
    let oldest = ArchiveCatalog::read(archive, SnapshotName::list(archive)?, since_ms)?;
    let mut catalog = ArchiveCatalog::read(archive, oldest.snapshots, u64::MAX)?;

    catalog.logs.extend(oldest.logs);
    Ok((catalog, since_ms))
}

/// Returns the snapshots to keep, and the first log segment to keep of each run.
fn retained(
    catalog: &ArchiveCatalog,
    now_ms: u64,
    since_ms: u64,
) -> (BTreeSet<SnapshotName>, BTreeMap<u64, u64>) {
    let all = || catalog.snapshots.iter().copied();
    let mut kept: BTreeSet<_> = all().filter(|it| it.ended_ms >= since_ms).collect();
    kept.extend(all().next_back());
    kept.extend(
        [since_ms, u64::MAX]
            .into_iter()
            .filter_map(|at_ms| catalog.choose(at_ms, SnapshotCoverage::AllKeys)),
    );
    // A follower that was recently active may still continue its last snapshot.
    let active_ms = since_ms.min(now_ms.saturating_sub(FOLLOWER_SILENCE_MS));
    let logs = catalog
        .logs
        .iter()
        .filter(|(_, at_ms)| **at_ms >= active_ms)
        .map(|(log, _)| log.run);
    let scans = all()
        .filter(|it| it.log.number > 0 && it.ended_ms >= active_ms)
        .map(|it| it.log.run);
    let mut first_logs = BTreeMap::new();
    for run in logs.chain(scans).collect::<BTreeSet<u64>>() {
        let whole =
            || all().filter(|it| it.log.run == run && it.coverage > SnapshotCoverage::SomeKeys);
        kept.extend(whole().rfind(|it| it.ended_ms <= since_ms));
        first_logs.insert(run, 0);
    }
    first_logs.extend(kept.iter().rev().map(|it| (it.log.run, it.log.number)));
    // A follower with only partial snapshots continues the last whole one.
    if let Some(whole) = catalog.choose(u64::MAX, SnapshotCoverage::AllKeys) {
        first_logs.extend(
            catalog
                .later_runs(&whole, u64::MAX)
                .iter()
                .map(|it| (it.run, 0)),
        );
    }
    // This snapshot may be very old, so its log is not kept for it.
    kept.extend(all().rfind(|it| it.coverage == SnapshotCoverage::Complete));
    (kept, first_logs)
}

/// Returns the hashes of the segments and contents of snapshots.
fn used_by(
    archive: &Archive,
    snapshots: &BTreeSet<SnapshotName>,
) -> Result<BTreeSet<String>, BackupError> {
    let mut segments: BTreeMap<String, Vec<bool>> = BTreeMap::new();
    for snapshot in snapshots {
        let manifest: SnapshotManifest = archive.get_plain(&snapshot.path())?;
        for segment in manifest.states.into_iter().chain(manifest.chunks) {
            let live = segments
                .entry(segment.name)
                .or_insert_with(|| vec![false; segment.live.len()]);
            live.iter_mut()
                .zip(segment.live)
                .for_each(|(in_any, in_this)| *in_any |= in_this);
        }
    }
    let contents = parallel::map(&Vec::from_iter(&segments), |(name, live)| {
        let Some(index) =
            if_intact(archive.get_plain::<SegmentIndex>(&format!("{INDEXES}/{name}")))?
        else {
            // Without its index, the segment may refer to any content.
            let all = archive.names(CONTENTS)?;
            return Ok(all
                .iter()
                .filter_map(|it| it.split('.').next())
                .map(str::to_owned)
                .collect());
        };
        let used = index
            .contents
            .iter()
            .filter(|(place, _)| live.get(*place) == Some(&true));
        Ok(used
            .map(|(_, root)| HEXLOWER.encode(root))
            .collect::<Vec<_>>())
    })?;
    Ok(segments
        .into_keys()
        .chain(contents.into_iter().flatten())
        .collect())
}

/// Twice the longest time between the snapshots of a follower.
const FOLLOWER_SILENCE_MS: u64 = 48 * 3_600_000;
