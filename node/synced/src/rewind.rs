//! Lists the changes that return a folder to its state at an earlier time.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use meshwork_base::wall_clock::now_s;
use meshwork_folder::FolderPath;
use meshwork_node::internals::files::{FileRewind, RewindFinding, history_period, rewind_of};
use meshwork_node::{FileError, Options, RequestError};
use meshwork_sync::{HistoryPage, Key, ReadError};

use super::open::OpenFolder;
use super::patterns::has_patterns;
use super::problem::{FolderFailure, SyncFailure};

/// The number of files that are examined concurrently.
const EXAMINED_AT_ONCE: usize = 16;

/// The changes that return a folder to an earlier time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RewindPlan {
    /// The files that differ from their state at that time, or may do so.
    pub files: Vec<(Key, RewindFinding)>,
    /// The time from which the history has no gap, in milliseconds since 1970. It is `None` if a
    /// server cannot tell.
    pub complete_since_ms: Option<u64>,
}

impl OpenFolder {
    /// Returns the changes for the files at a path, or for all files. `at_ms` is in milliseconds
    /// since 1970.
    pub(super) async fn rewind(
        &self,
        path: Option<&FolderPath>,
        at_ms: u64,
    ) -> Result<RewindPlan, FolderFailure> {
        // Without the history of that time, each changed file would seem to be new.
        let period = history_period(&self.mesh, self.target.namespace.clone()).await;
        let period = period.ok_or(FolderFailure::Stopped)?;
        if Duration::from_secs(now_s().saturating_sub(at_ms / 1_000)) >= period {
            return Err(FolderFailure::BeforeHistory(period));
        }
        if !self.state.lock().is_mesh_complete {
            return Err(FolderFailure::NoHistory);
        }

        self.plan_rewind(path, at_ms).await.map_err(unanswered)
    }

    async fn plan_rewind(
        &self,
        path: Option<&FolderPath>,
        at_ms: u64,
    ) -> Result<RewindPlan, SyncFailure> {
        let is_meant = |name: &FolderPath| path.is_none_or(|path| self.is_at(name, path));
        let (deleted, listed_since_ms) = self.deleted_since(at_ms).await?;
        let (mut names, outside): (BTreeSet<_>, _) = deleted.into_iter().partition(is_meant);
        names.extend(
            self.state
                .lock()
                .mesh
                .keys()
                .filter(|it| is_meant(it))
                .cloned(),
        );
        let found = self.examine(names, at_ms).await?;

        let mut moved = BTreeSet::new();
        if found.iter().any(|it| it.1.change == FileRewind::Delete) {
            let outside = self.examine(outside, at_ms).await?.into_iter();
            let outside = outside.filter(|it| matches!(it.1.change, FileRewind::Restore(_)));
            moved.extend(outside.flat_map(|it| it.1.contents));
        }

        // The history may have lost states while the files were examined.
        let complete_since_ms =
            listed_since_ms.max(self.deleted_page(None).await?.complete_since_ms);
        let files = found.into_iter().map(|(key, finding)| {
            let is_moved = finding.contents.iter().any(|it| moved.contains(it));
            let change = if finding.is_inferred && complete_since_ms > at_ms {
                FileRewind::Unknown
            } else if finding.change == FileRewind::Delete && is_moved {
                FileRewind::MovedIn
            } else if self.replaces_patterns(&key, finding.change, path) {
                FileRewind::Patterns
            } else {
                finding.change
            };
            (key, RewindFinding { change, ..finding })
        });
        Ok(RewindPlan {
            files: files
                .filter(|it| it.1.change != FileRewind::Stays)
                .collect(),
            complete_since_ms: Some(complete_since_ms).filter(|it| *it < u64::MAX),
        })
    }

    /// Whether a change gives a file other ignore patterns, although the user has not named that file.
    fn replaces_patterns(&self, key: &Key, change: FileRewind, named: Option<&FolderPath>) -> bool {
        matches!(change, FileRewind::Replace(_) | FileRewind::Resolve)
            && self.name_of(key).is_some_and(|it| has_patterns(&it))
            && !named.is_some_and(has_patterns)
    }

    /// Returns the findings for the files that may have changed since a time.
    async fn examine(
        &self,
        names: BTreeSet<FolderPath>,
        at_ms: u64,
    ) -> Result<Vec<(Key, RewindFinding)>, SyncFailure> {
        let findings = stream::iter(names).map(|name| async move {
            let key = self.entry(&name)?.key().clone();
            let finding = rewind_of(&self.mesh, &key, at_ms).await?;
            let is_settled = finding.change == FileRewind::Stays && !finding.is_inferred;
            Ok((!is_settled).then_some((key, finding)))
        });

        let findings = findings.buffered(EXAMINED_AT_ONCE);
        let findings = findings.try_filter_map(|it| std::future::ready(Ok(it)));
        findings.try_collect().await
    }

    /// Whether a name is that of a path on this disk, or is below it.
    fn is_at(&self, name: &FolderPath, path: &FolderPath) -> bool {
        let rules = &self.disk.rules;
        let (slot, wanted) = (rules.slot(&rules.fit(name)), rules.slot(path));
        slot == wanted || slot.is_below(&wanted)
    }

    /// Returns the names that were deleted after a time, and the time from which the listing is complete.
    async fn deleted_since(&self, at_ms: u64) -> Result<(BTreeSet<FolderPath>, u64), SyncFailure> {
        let (mut names, mut complete_since_ms, mut after) = (BTreeSet::new(), 0, None);
        loop {
            let page = self.deleted_page(after).await?;
            complete_since_ms = page.complete_since_ms.max(complete_since_ms);

            let deleted = page.deleted.iter().filter(|it| it.at_ms > at_ms);
            let keys = deleted.filter_map(|it| Key::new(&self.target.namespace, &it.name).ok());
            names.extend(keys.filter_map(|key| self.name_of(&key)));

            after = page.after.map(|name| name.into_vec());
            if after.is_none() {
                return Ok((names, complete_since_ms));
            }
        }
    }

    async fn deleted_page(&self, after: Option<Vec<u8>>) -> Result<HistoryPage, FileError> {
        let (prefix, timeout) = (self.target.clone(), Options::default().timeout);
        Ok(self.mesh.deleted_keys(prefix, after, timeout).await?)
    }
}

fn unanswered(failure: SyncFailure) -> FolderFailure {
    let no_answer = FileError::Read(RequestError::Refused(ReadError::NotHere));
    match failure == no_answer.into() {
        true => FolderFailure::NoHistory,
        false => failure.into(),
    }
}
