//! Follows the files in the mesh for a folder.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use futures::{FutureExt, StreamExt, stream};
use meshwork_base::internals::tasks::spawn_blocking;
use meshwork_folder::{Content, FileVersion, FolderAge, FolderPath};
use meshwork_node::internals::files::{FileEntry, is_file_cut_off};
use meshwork_node::internals::mesh::mirror_for;
use meshwork_node::{
    CursorEvent, CursorWatch, FileError, Mesh, Options, RequestError, Watch, WatchEvent, WatchStart,
};
use meshwork_sync::{KeepNamespace, Key, Level, Prefix, ReadError};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::open::{OpenFolder, id_of_dot};
use super::privacy::PrivateParts;
use super::problem::SyncFailure;

/// Keeps the tree of the files in the mesh up to date.
#[derive(Debug)]
pub(super) struct MeshFollower {
    folder: Arc<OpenFolder>,
    /// Notified after each change of the tree.
    news: Arc<Notify>,
    /// The names in the present snapshot. Others were deleted.
    listed: Option<BTreeSet<FolderPath>>,
    /// Whether the snapshot has ended.
    is_listed: bool,
    /// Names whose versions could not be read yet.
    unread: BTreeSet<FolderPath>,
}

/// The number of keys that are read for one change of the tree, and of those that are read at the
/// same time.
const KEYS_AT_ONCE: usize = 1_024;
const READS_AT_ONCE: usize = 32;
/// The pause after which a failed request is repeated.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The interval at which the progress of a mirror is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(500);

impl MeshFollower {
    pub(super) const fn new(folder: Arc<OpenFolder>, news: Arc<Notify>) -> Self {
        Self {
            folder,
            news,
            listed: None,
            is_listed: false,
            unread: BTreeSet::new(),
        }
    }

    /// Runs until the task is aborted.
    pub(super) async fn run(mut self) {
        let may_be_old = self.may_be_old_copy().await;
        self.mirror().await;
        // Only the history on the replicas tells deleted files from new ones.
        while may_be_old && self.reaches_replica().await == Some(false) {
            sleep(LOOK_EVERY).await;
        }
        loop {
            let (mesh, target) = (&self.folder.mesh, self.folder.target.clone());
            let watch = mesh.watch_from(target, WatchStart::All).await;
            match watch {
                Ok(mut watch) => self.follow(&mut watch).await,
                Err(error) => tracing::debug!(%error, "the files in the mesh cannot be followed"),
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Whether the folder joins with more than its control directory.
    async fn may_be_old_copy(&self) -> bool {
        let folder = Arc::clone(&self.folder);
        let is_joining = folder.state.lock().past.age == FolderAge::Joining;
        let has_files =
            move || std::fs::read_dir(folder.folder.path()).is_ok_and(|mut it| it.nth(1).is_some());
        is_joining && spawn_blocking(has_files).await.unwrap_or(true)
    }

    async fn reaches_replica(&self) -> Option<bool> {
        let Prefix { namespace, name } = &self.folder.target;
        let any = Key::new(namespace, &[name.as_slice(), b"."].concat()).ok()?;
        let entry = FileEntry::new(self.folder.mesh.clone(), any, Options::level(Level::One));
        Some(!matches!(entry.versions().await, Err(FileError::Read(_))))
    }

    /// Waits until this node has all keys of the folder. From then on, it knows which files
    /// exist, also without a network.
    async fn mirror(&self) {
        let (mesh, target) = (&self.folder.mesh, &self.folder.target);
        loop {
            match keep_mirror(mesh, target).await {
                // A node that has just joined may still learn of its limits.
                Ok(mirror) => {
                    while mirror_for(mesh, target).await == mirror {
                        if is_complete(mesh, &mirror).await == Some(true) {
                            return;
                        }
                        sleep(LOOK_EVERY).await;
                    }
                }
                Err(error) => {
                    tracing::debug!(namespace = target.namespace, %error, "a folder waits for its namespace");
                    sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    /// Follows a watch to its end.
    async fn follow(&mut self, watch: &mut CursorWatch) {
        let (mesh, target) = (self.folder.mesh.clone(), self.folder.target.clone());
        // The cursor for a mirrored prefix lapses with each new link, and snapshots have long pauses.
        // The changes of neighbours must not wait for them.
        let mut live = match mirror_for(&mesh, &target).await.name.is_empty() {
            true => None,
            false => mesh.watch(target).await,
        };
        let mut next = None;
        loop {
            let has_written = !self.folder.state.lock().written.is_empty();
            let has_rest = has_written || !self.unread.is_empty() || self.is_listed;
            let pause = match self.unread.is_empty() && has_written {
                true => LOOK_EVERY,
                false => RETRY_AFTER,
            };
            let event = match next.take() {
                Some(event) => Some(event),
                None => tokio::select! {
                    event = watch.next() => event,
                    Some(Some(event)) = OptionFuture::from(live.as_mut().map(Watch::next)) => {
                        self.read_if_cut_off(event).await;
                        continue;
                    }
                    () = self.folder.written.notified() => continue,
                    () = sleep(pause), if has_rest => {
                        let mut unread = std::mem::take(&mut self.unread);
                        unread.extend(self.folder.state.lock().written.keys().cloned());
                        self.read(unread).await;
                        self.complete().await;
                        continue;
                    }
                },
            };
            match event {
                None => return,
                Some(CursorEvent::Snapshot { .. }) => {
                    self.listed = Some(BTreeSet::new());
                    self.is_listed = false;
                }
                Some(CursorEvent::Changed { key, .. }) => {
                    let mut names: BTreeSet<FolderPath> =
                        self.folder.name_of(&key).into_iter().collect();
                    while names.len() < KEYS_AT_ONCE
                        && let Some(Some(event)) = watch.next().now_or_never()
                    {
                        let CursorEvent::Changed { key, .. } = event else {
                            next = Some(event);
                            break;
                        };
                        names.extend(self.folder.name_of(&key));
                    }
                    self.read(names).await;
                }
                Some(CursorEvent::UpToDate { missing, .. }) => {
                    self.is_listed = self.listed.is_some() && missing == 0;
                    if missing > 0 {
                        self.listed = None;
                    }
                    self.complete().await;
                }
                Some(_) => unreachable!("the layers have the same version"),
            }
        }
    }

    async fn read_if_cut_off(&mut self, event: WatchEvent) {
        if let WatchEvent::Changed(key) = event
            && let Some(name) = self.folder.name_of(&key)
            && is_file_cut_off(&self.folder.mesh, key).await
        {
            self.read([name].into()).await;
        }
    }

    /// Reads the versions of some files, and updates the tree.
    async fn read(&mut self, names: BTreeSet<FolderPath>) {
        if names.is_empty() {
            return;
        }
        if let Some(listed) = &mut self.listed {
            listed.extend(names.iter().cloned());
        }
        let folder = &self.folder;
        folder.state.lock().is_reading = true;
        let reads = stream::iter(names).map(|name| async move {
            let written = folder.state.lock().written.get(&name).copied();
            let read = read_versions(folder, &name).await;
            (name, written, read)
        });
        let mut reads = reads.buffer_unordered(READS_AT_ONCE);
        while let Some((name, written, read)) = reads.next().await {
            let mut state = folder.state.lock();
            match read {
                // A read that has begun before the last write of the folder is outdated. The version of the key
                // cannot show this, because it loses the dot of a deletion with the tombstone.
                Ok(_) if state.written.get(&name) != written.as_ref() => {}
                Ok((versions, private)) => {
                    self.unread.remove(&name);
                    state.note_private(&name, private);
                    state.note_versions(name, versions);
                }
                Err(error) => {
                    tracing::debug!(%name, %error, "a file in the mesh is read again later");
                    state.is_mesh_behind |= error.is_behind();
                    self.unread.insert(name);
                }
            }
        }
        let mut state = folder.state.lock();
        state.has_unread = !self.unread.is_empty();
        (state.is_reading, state.progress.is_at_rest) = (false, false);
        self.news.notify_one();
    }

    /// Ends a snapshot after all of its files were read: the others were deleted.
    async fn complete(&mut self) {
        if !self.is_listed || !self.unread.is_empty() {
            return;
        }
        if let Some(listed) = &self.listed {
            let mut state = self.folder.state.lock();
            let deleted = state
                .mesh
                .keys()
                .filter(|name| !listed.contains(*name) && !state.written.contains_key(*name));
            for name in deleted.cloned().collect::<Vec<_>>() {
                state.note_versions(name, Vec::new());
            }
        }
        let folder = Arc::clone(&self.folder);
        match spawn_blocking(move || folder.take_over_records()).await {
            Ok(Ok(())) => {
                self.listed = None;
                self.is_listed = false;
                self.folder.state.lock().is_mesh_complete = true;
                self.news.notify_one();
            }
            Ok(Err(error)) => tracing::debug!(%error, "the records of a folder are checked later"),
            Err(error) => tracing::error!(%error, "checking the records of a folder panicked"),
        }
    }
}

/// Mirrors the keys of a folder, and returns the prefix of the mirror.
pub(super) async fn keep_mirror(
    mesh: &Mesh,
    target: &Prefix,
) -> Result<Prefix, RequestError<KeepNamespace>> {
    let mirror = mirror_for(mesh, target).await;
    match mirror.name.is_empty() {
        true => mesh.keep(&mirror.namespace).await?,
        false => mesh.keep_prefix(mirror.clone()).await?,
    }
    Ok(mirror)
}

async fn is_complete(mesh: &Mesh, mirror: &Prefix) -> Option<bool> {
    if !mirror.name.is_empty() {
        return mesh.kept_prefixes().await?.remove(mirror);
    }
    let mut kept = mesh.kept().await?.into_iter();
    Some(kept.find(|it| it.name == mirror.namespace)?.missing == 0)
}

/// Reads the versions of a file, the latest first, and the parts that any of them marks as private.
async fn read_versions(
    folder: &OpenFolder,
    name: &FolderPath,
) -> Result<(Vec<FileVersion>, PrivateParts), SyncFailure> {
    let entry = folder.entry(name)?;
    let versions = match entry.versions().await {
        // The folder shows no other values.
        Err(FileError::NotAFile | FileError::LaterRelease) => Vec::new(),
        // A neighbour may have made the mirror drop a version that the session has seen.
        Err(FileError::Read(RequestError::Refused(ReadError::NotHere))) => {
            let (mesh, key) = (folder.mesh.without_session(), entry.key().clone());
            FileEntry::new(mesh, key, Options::default())
                .versions()
                .await?;
            return Err(FileError::Read(ReadError::Behind.into()).into());
        }
        read => read?.0,
    };
    let is_directory = name.marked_directory().is_some();
    let private = versions
        .iter()
        .map(|(_, file)| PrivateParts::of(entry.key(), file));
    let described = versions.iter().map(|(dot, file)| FileVersion {
        id: id_of_dot(*dot),
        content: match is_directory {
            true => Content::DIRECTORY,
            false => Content {
                hash: file.root,
                bytes: file.bytes,
            },
        },
        modified_ms: file.modified_ms,
        executable: file.executable && !is_directory && super::links::target_of(file).is_none(),
    });
    Ok((
        described.collect(),
        private.fold(PrivateParts::NONE, PrivateParts::with),
    ))
}
