//! The retention, which an archive stores for all its writers.
//!
//! It is the name of an empty object, so that a full storage still takes it. If there are several,
//! the longest applies. A change writes the new object first, so neither a failure nor a race
//! leaves a shorter retention than any writer has asked for. Without an object, the retention is
//! unknown, and nothing is deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use humantime::format_duration;
use meshwork_base::locked::Locked;

use super::catalog::SnapshotName;
use super::objects::Archive;
use super::prune::{prune, snapshots_beyond};
use super::storage::OWNER;
use crate::error::BackupError;

/// The retention as one writer sees it.
#[derive(Default)]
pub(super) struct WriterRetention {
    /// The least retention that the writer was given.
    pub(super) wanted: Option<Duration>,
    warning: Locked<Option<String>>,
}

/// The plan to shorten the retention of an archive. Nothing has changed yet.
#[non_exhaustive]
pub struct ShorterRetention<'a> {
    /// The present retention. Releases before 0.5.0 have stored none.
    pub from: Option<Duration>,
    /// The new retention.
    pub to: Duration,
    /// The times of the snapshots that will be deleted, in milliseconds since 1970.
    pub lost_ms: Vec<u64>,
    archive: &'a Archive,
}

/// The retention of a new archive.
pub(super) const DEFAULT: Duration = Duration::from_hours(30 * 24);
/// Writers prune about daily, so an archive has states somewhat beyond its retention.
const PRUNING_DELAY: Duration = Duration::from_hours(48);
/// Earlier releases ignore the objects in [`OWNER`] that begin with a letter.
const PREFIX: &str = "keep-";

impl WriterRetention {
    /// Lengthens the retention of the archive to the wanted one. Returns the retention that applies.
    pub(super) fn settle(&self, archive: &Archive) -> Result<Option<Duration>, BackupError> {
        let before = stored(archive)?;
        let keep = match before {
            Some(_) => before.max(self.wanted),
            None => self.first(archive)?,
        };
        if let Some(keep) = keep.filter(|_| keep != before) {
            store(archive, keep)?;
            remove(archive, |it| it < keep)?;
        }

        *self.warning.lock() = self.difference(keep);
        Ok(keep)
    }

    /// Returns the reason why the archive keeps more than this writer expects, as of the last look.
    pub(super) fn warning(&self) -> Option<String> {
        self.warning.lock().clone()
    }

    /// Chooses the retention of an archive without one. An archive with snapshots takes the wanted
    /// retention only if it has evidently been pruned to that already.
    fn first(&self, archive: &Archive) -> Result<Option<Duration>, BackupError> {
        if SnapshotName::list(archive)?.is_empty() {
            return Ok(self.wanted.or(Some(DEFAULT)));
        }
        let Some(wanted) = self.wanted else {
            return Ok(None);
        };

        let reach = wanted.saturating_add(wanted.min(PRUNING_DELAY));
        let fits = snapshots_beyond(archive, reach)?.is_empty();
        Ok(fits.then_some(wanted))
    }

    fn difference(&self, keep: Option<Duration>) -> Option<String> {
        let wanted = format_duration(self.wanted.unwrap_or(DEFAULT));
        let command = format!("meshwork backup --to ARCHIVE --keep '{wanted}'");
        let Some(keep) = keep else {
            return Some(format!(
                "it has no stored retention, so no old state is deleted. To set one, run `{command}`"
            ));
        };

        let is_longer = self.wanted.is_some_and(|it| it < keep);
        is_longer.then(|| {
            let keep = format_duration(keep);
            format!("it keeps its states for {keep}. To shorten this, run `{command}`")
        })
    }
}

impl<'a> ShorterRetention<'a> {
    /// Returns `None` if the archive keeps its states for no longer than `to`.
    pub(super) fn plan(archive: &'a Archive, to: Duration) -> Result<Option<Self>, BackupError> {
        let from = stored(archive)?;
        if from.is_some_and(|it| it <= to) {
            return Ok(None);
        }

        let lost = snapshots_beyond(archive, to)?;
        Ok(Some(Self {
            from,
            to,
            lost_ms: lost.iter().map(|it| it.ended_ms).collect(),
            archive,
        }))
    }

    /// Stores the new retention, and deletes the states beyond it. While another writer saves, the
    /// deletion is left to the next backup.
    pub fn apply(self) -> Result<(), BackupError> {
        store(self.archive, self.to)?;
        remove(self.archive, |it| it != self.to)?;
        prune(self.archive).map(drop)
    }
}

impl std::fmt::Debug for ShorterRetention<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShorterRetention")
            .field("from", &self.from)
            .field("to", &self.to)
            .finish_non_exhaustive()
    }
}

pub(super) fn stored(archive: &Archive) -> Result<Option<Duration>, BackupError> {
    Ok(all_stored(archive)?.pop_last())
}

/// Rounds a retention to the unit of its stored form.
pub(super) fn in_milliseconds(keep: Duration) -> Duration {
    Duration::from_millis(keep.as_millis().try_into().unwrap_or(u64::MAX))
}

fn all_stored(archive: &Archive) -> Result<BTreeSet<Duration>, BackupError> {
    let objects = archive.storage.list(OWNER)?;
    let times_ms = objects
        .iter()
        .filter_map(|it| it.name.strip_prefix(PREFIX)?.parse().ok());
    Ok(times_ms.map(Duration::from_millis).collect())
}

fn store(archive: &Archive, keep: Duration) -> Result<(), BackupError> {
    archive.storage.put(&path(keep), &[])
}

fn remove(archive: &Archive, is_outdated: impl Fn(Duration) -> bool) -> Result<(), BackupError> {
    let outdated = all_stored(archive)?.into_iter();
    outdated
        .filter(|it| is_outdated(*it))
        .try_for_each(|it| archive.storage.delete(&path(it)))
}

fn path(keep: Duration) -> String {
    format!("{OWNER}/{PREFIX}{}", keep.as_millis())
}
