//! Lists the changes that return a folder to its state at an earlier time.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use meshwork_base::wall_clock::now_s;
use meshwork_folder::FolderPath;
use meshwork_node::internals::files::{FileRewind, history_period, rewind_of};
use meshwork_node::{FileError, Options, RequestError};
use meshwork_sync::{Key, ReadError};

use super::open::OpenFolder;
use super::problem::{FolderFailure, SyncFailure};

/// The number of files that are examined concurrently.
const EXAMINED_AT_ONCE: usize = 16;

impl OpenFolder {
    /// Returns the changes for the files at a path, or for all files. `at_ms` is in milliseconds
    /// since 1970.
    pub(super) async fn rewind(
        &self,
        path: Option<&FolderPath>,
        at_ms: u64,
    ) -> Result<Vec<(Key, FileRewind)>, FolderFailure> {
        // Without the history of that time, each changed file would seem to be new.
        let period = history_period(&self.mesh, self.target.namespace.clone()).await;
        let period = period.ok_or(FolderFailure::Stopped)?;
        if Duration::from_secs(now_s().saturating_sub(at_ms / 1_000)) >= period {
            return Err(FolderFailure::BeforeHistory(period));
        }

        let mut names = self.deleted_since(at_ms).await.map_err(unanswered)?;
        {
            let state = self.state.lock();
            if !state.is_mesh_complete {
                return Err(FolderFailure::NoHistory);
            }
            names.extend(state.mesh.keys().cloned());
        }
        names.retain(|name| path.is_none_or(|path| self.is_at(name, path)));

        let changes = stream::iter(names).map(|name| async move {
            let key = self.entry(&name)?.key().clone();
            let change = rewind_of(&self.mesh, &key, at_ms).await?;
            Ok((key, change))
        });
        let changes = changes.buffered(EXAMINED_AT_ONCE);
        let changes = changes.try_filter(|it| std::future::ready(it.1 != FileRewind::Stays));
        changes.try_collect().await.map_err(unanswered)
    }

    /// Whether a name is that of a path on this disk, or is below it.
    fn is_at(&self, name: &FolderPath, path: &FolderPath) -> bool {
        let rules = &self.disk.rules;
        let (slot, wanted) = (rules.slot(&rules.fit(name)), rules.slot(path));
        slot == wanted || slot.is_below(&wanted)
    }

    async fn deleted_since(&self, at_ms: u64) -> Result<BTreeSet<FolderPath>, SyncFailure> {
        let (mut names, mut after) = (BTreeSet::new(), None);
        loop {
            let (prefix, timeout) = (self.target.clone(), Options::default().timeout);
            let page = self.mesh.deleted_keys(prefix, after, timeout).await;
            let page = page.map_err(FileError::from)?;

            let deleted = page.deleted.iter().filter(|it| it.at_ms > at_ms);
            let keys = deleted.filter_map(|it| Key::new(&self.target.namespace, &it.name).ok());
            names.extend(keys.filter_map(|key| self.name_of(&key)));

            after = page.after.map(|name| name.into_vec());
            if after.is_none() {
                return Ok(names);
            }
        }
    }
}

fn unanswered(failure: SyncFailure) -> FolderFailure {
    let no_answer = FileError::Read(RequestError::Refused(ReadError::NotHere));
    match failure == no_answer.into() {
        true => FolderFailure::NoHistory,
        false => failure.into(),
    }
}
