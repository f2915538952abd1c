//! Folders that stay in sync with the files under a prefix of the mesh. Applications reach them
//! through the HTTP API; this crate may change in any release.
//!
//! The planner is a crate of its own, `meshwork-folder`: it compares the files in the mesh, those
//! on the disk, and the versions on which both last agreed. This crate carries out its steps.
//!
//! ```text
//!               files in the mesh                       steps
//! follow ──────────────────────────▶ state ──▶ runner ──────────▶ host ──▶ disk and mesh
//! hints ──▶ runner ──▶ scan ────────▶  ▲                            │
//!               files on the disk      └──────── records ◀──────────┘
//! ```
//!
//! * The list of the folders is in the data folder. Each of them is managed by a task.
//! * In each synced folder, the hidden folder `.meshwork` has a marker, the records and
//!   the trash. Without the marker, nothing in the folder is changed, and nothing counts as
//!   deleted.
//! * Many steps with short files run in batches, which share a flush of the disk.
//! * All access to the folder goes through `Beneath`: no link is followed, and no path leads out.
//! * The loop runs in the node, so that it continues after a restart, and with the rights of the
//!   node's user.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "an inner layer")]

mod batch;
mod busy_files;
mod change_times;
mod checks;
mod chosen;
mod content;
mod control;
mod copies;
mod dates;
mod deletions;
mod delivery;
mod durability;
mod erasure;
mod follow;
mod hidden_moves;
mod hints;
mod host;
mod journal;
mod last_check;
mod lending;
mod links;
mod list;
mod lost_versions;
mod managed;
mod old_files;
mod open;
mod originals;
mod past;
mod patterns;
mod placeholder;
mod plan_room;
mod planning;
mod privacy;
mod probe;
mod problem;
mod queue;
mod quota;
mod repair;
mod requests;
mod rewind;
mod rewinding;
mod runner;
mod scan;
mod send;
mod stage;
mod state;
mod status;
mod subfolders;
mod trash;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use control::SyncMarker;
use futures::future::join_all;
use list::{FolderList, ListedFolder};
use managed::ManagedFolder;
use meshwork_base::internals::tasks::JoinSet;
use meshwork_base::locked::Locked;
use meshwork_base::platform::blocking;
use meshwork_base::platform::real_path;
use meshwork_folder::{FileForm, FolderPath};
use meshwork_node::internals::mesh::node_span;
use meshwork_node::internals::mesh::{compare_with_servers, data_files, file_contents};
use meshwork_node::{Mesh, RequestError};
use meshwork_store::encryption::DataFiles;
use meshwork_sync::{Key, Prefix};
use open::{OpenFolder, check_marker, id_of, open_beneath, text_of};
pub use problem::FolderFailure;
use requests::FolderRequest;
pub use rewind::RewindPlan;
pub use rewinding::RewindChanges;
pub use status::{DeletedFiles, FileProblem, FolderStatus, OldFiles, SyncState};
use tokio::sync::{Mutex, Notify, OnceCell};
use tokio_util::sync::CancellationToken;
pub use trash::{FolderTrash, TrashedFile};

/// The synced folders of a node.
#[derive(Debug, Default)]
pub struct SyncedFolders {
    folders: Locked<BTreeMap<PathBuf, Arc<ManagedFolder>>>,
    /// Set when the folders of the last run are known.
    restored: OnceCell<()>,
    /// Notified when a folder was added.
    added: Notify,
    /// Held while the list is changed.
    changing: Mutex<()>,
}

/// A folder to sync.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewFolder {
    pub path: PathBuf,
    /// The files in the mesh: a namespace, or a folder in it.
    pub target: String,
    pub on_demand: bool,
    pub quota_bytes: Option<u64>,
    /// If there are any, all other subfolders are left out on this machine.
    pub only: Vec<String>,
    /// The subfolders that are left out on this machine.
    pub without: Vec<String>,
}

/// A change that a user requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FolderChange {
    Pause,
    Resume,
    /// End the sync. The files stay.
    Stop,
    /// Delete files in the mesh, although they are a large part of the folder, or send old files.
    Confirm,
    /// Return to the files of the mesh instead.
    Undo,
    /// Get the content of placeholders.
    Fetch,
    /// Let files become placeholders.
    Free,
    /// Keep these versions of files, and delete the others.
    Resolve,
    /// Look for changes now.
    Scan,
}

/// Keeps the listed folders of a node in sync until the token is cancelled.
pub async fn sync_all(mesh: Mesh, stop: CancellationToken) {
    let mesh = mesh.without_session();
    let folders = SyncedFolders::of(&mesh);
    folders.restore(&mesh).await;
    let mut tasks = JoinSet::new();
    let mut running: Vec<Arc<ManagedFolder>> = Vec::new();
    loop {
        let known: Vec<Arc<ManagedFolder>> = folders.folders.lock().values().cloned().collect();
        running.retain(|folder| known.iter().any(|known| Arc::ptr_eq(known, folder)));
        for folder in known {
            if !running.iter().any(|known| Arc::ptr_eq(known, &folder)) {
                running.push(Arc::clone(&folder));
                node_span(&mesh).in_scope(|| tasks.spawn(folder.run(mesh.clone(), stop.clone())));
            }
        }
        tokio::select! {
            () = stop.cancelled() => break,
            () = folders.added.notified() => {}
            Some(ended) = tasks.join_next() => {
                if let Err(error) = ended {
                    tracing::error!(%error, "syncing a folder ended in a panic");
                }
            }
        }
    }
    while tasks.join_next().await.is_some() {}
}

impl SyncedFolders {
    pub fn of(mesh: &Mesh) -> Arc<Self> {
        mesh.shared()
    }

    /// Reads the list of the last run, once. A request may arrive before the folders are started.
    async fn restore(&self, mesh: &Mesh) {
        let restore = || async {
            match read_list(mesh).await {
                Ok(list) => {
                    withhold(mesh, &list);
                    let folders = list.into_iter().map(|(path, listed)| {
                        (path.clone(), Arc::new(ManagedFolder::new(path, listed)))
                    });
                    self.folders.lock().extend(folders);
                }
                Err(error) => {
                    tracing::error!(%error, "the synced folders of this node are unknown")
                }
            }
        };
        self.restored.get_or_init(restore).await;
    }

    /// Returns the folders on a disk or share that does not answer, with the length of the wait.
    pub async fn unanswered(&self) -> Vec<(PathBuf, Duration)> {
        let folders: Vec<Arc<ManagedFolder>> = self.folders.lock().values().cloned().collect();
        let probes = folders.iter().map(|folder| async {
            let waited = folder.probe_disk().await?;
            Some((folder.path.clone(), waited))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Describes all folders.
    pub async fn list(&self, mesh: &Mesh) -> Result<Vec<FolderStatus>, FolderFailure> {
        self.restore(mesh).await;
        let folders: Vec<Arc<ManagedFolder>> = self.folders.lock().values().cloned().collect();
        let statuses = join_all(folders.into_iter().map(find_status)).await;
        statuses.into_iter().filter_map(Result::transpose).collect()
    }

    /// Begins to sync a folder, or changes its options.
    pub async fn sync(&self, mesh: &Mesh, new: NewFolder) -> Result<FolderStatus, FolderFailure> {
        self.restore(mesh).await;
        let _turn = self.changing.lock().await;
        let target = target_of(&new.target)?;
        match follow::keep_mirror(mesh, &target).await {
            Ok(_) => {}
            Err(RequestError::Refused(error)) => return Err(error.into()),
            Err(RequestError::Stopped | RequestError::Group(_)) => {
                return Err(FolderFailure::Stopped);
            }
            Err(_) => unreachable!("the layers have the same version"),
        }
        let others: Vec<PathBuf> = self.folders.lock().keys().cloned().collect();
        let listed = ListedFolder {
            target: text_of(&target),
            on_demand: new.on_demand,
            quota_bytes: new.quota_bytes,
            only: new.only,
            without: new.without,
            ..ListedFolder::default()
        };
        listed.subfolders()?;
        let prepared = mesh.clone();
        let prepare = move || prepare(&prepared, &new.path, &target, &others);
        let path = off_runtime(prepare).await?;
        store(mesh, &path, Some(listed.clone())).await?;
        let known = self.folders.lock().get(&path).cloned();
        let folder = match known {
            Some(known) => {
                known.set(Some(listed));
                known
            }
            None => {
                let folder = Arc::new(ManagedFolder::new(path.clone(), listed));
                self.folders.lock().insert(path, Arc::clone(&folder));
                self.added.notify_one();
                folder
            }
        };
        compare_with_servers(mesh).await;
        folder.requests.add(FolderRequest::Retry);
        status_of(folder).await
    }

    /// Returns the changes that give the files at a path in a folder their state at a time. An
    /// empty path stands for all files.
    pub async fn rewind(
        &self,
        mesh: &Mesh,
        folder: &Path,
        file: &str,
        at_ms: u64,
    ) -> Result<RewindPlan, FolderFailure> {
        let open = self.opened(mesh, folder).await?;

        // A pause waits until no request uses the folder.
        let file = (!file.is_empty()).then(|| path_of(file)).transpose()?;
        let changes = open.rewind(file.as_ref(), at_ms);
        let changes = open.stop.run_until_cancelled(changes).await;
        changes.ok_or(FolderFailure::Closed)?
    }

    /// Carries out a rewind, and returns the files that were not changed, with the reasons.
    ///
    /// The rewind continues if the future is dropped.
    pub async fn apply_rewind(
        &self,
        mesh: &Mesh,
        folder: &Path,
        changes: RewindChanges,
    ) -> Result<Vec<(Key, String)>, FolderFailure> {
        let open = self.opened(mesh, folder).await?;
        off_runtime(move || open.apply_rewind(&changes)).await
    }

    async fn opened(&self, mesh: &Mesh, folder: &Path) -> Result<Arc<OpenFolder>, FolderFailure> {
        self.restore(mesh).await;
        let path = follow_links(folder).await?;
        let folder = self.folders.lock().get(&path).cloned();
        let open = folder.ok_or(FolderFailure::Unknown(path))?.open();
        open.ok_or(FolderFailure::Closed)
    }

    /// Changes a folder. `files` are paths in it, for changes that concern files.
    pub async fn change(
        &self,
        mesh: &Mesh,
        path: &Path,
        change: FolderChange,
        files: &[String],
    ) -> Result<FolderStatus, FolderFailure> {
        self.restore(mesh).await;
        let path = follow_links(path).await?;
        let _turn = self.changing.lock().await;
        let folder = self.folders.lock().get(&path).cloned();
        let Some(folder) = folder else {
            return match change == FolderChange::Stop {
                true => off_runtime(move || stop_unlisted(&path)).await,
                false => Err(FolderFailure::Unknown(path)),
            };
        };
        let mut status = status_of(Arc::clone(&folder)).await?;
        let listed = |paused, withheld| ListedFolder {
            target: status.target.clone(),
            on_demand: status.on_demand,
            quota_bytes: status.quota_bytes,
            only: status.only.clone(),
            without: status.without.clone(),
            paused,
            withheld,
        };
        let form = match change {
            FolderChange::Pause | FolderChange::Resume => {
                let listed = match change == FolderChange::Pause {
                    true => listed(true, folder.uploads().await),
                    false => listed(false, BTreeSet::new()),
                };
                store(mesh, &path, Some(listed.clone())).await?;
                folder.set(Some(listed));
                folder.requests.add(FolderRequest::Retry);
                return status_of(folder).await;
            }
            FolderChange::Stop => {
                self.stop(mesh, &folder).await?;
                status.state = SyncState::Paused;
                return Ok(status);
            }
            FolderChange::Confirm | FolderChange::Undo => {
                if folder.open().is_none() || status.state != SyncState::Asking {
                    return Err(FolderFailure::NoQuestion);
                }
                folder.requests.add(match change == FolderChange::Confirm {
                    true => FolderRequest::Confirm,
                    false => FolderRequest::Undo,
                });
                return Ok(status);
            }
            FolderChange::Scan => {
                compare_with_servers(mesh).await;
                folder.requests.add(FolderRequest::Retry);
                return Ok(status);
            }
            FolderChange::Resolve => return resolve(&folder, files).await.map(|()| status),
            FolderChange::Fetch => FileForm::Whole,
            FolderChange::Free => FileForm::Placeholder,
        };
        if !status.on_demand {
            return Err(FolderFailure::HasAllFiles);
        }
        for file in files {
            let file = (!file.is_empty()).then(|| path_of(file)).transpose()?;
            folder.requests.add(FolderRequest::Show(file, form));
        }
        Ok(status)
    }

    /// Ends the sync of a folder, whose files then count as copies no more.
    async fn stop(&self, mesh: &Mesh, folder: &ManagedFolder) -> Result<(), FolderFailure> {
        let open = folder.open();
        let mut lent = Vec::new();
        if let Some(open) = &open {
            open.keep_undelivered().await;
            lent = open.state.lock().lendable.take_contents();
        }

        let path = folder.path.clone();
        store(mesh, &path, None).await?;
        self.folders.lock().remove(&path);
        folder.set(None);
        off_runtime(move || forget(&path, open.as_deref())).await?;

        if let Some(contents) = file_contents(mesh) {
            lent.into_iter().for_each(|id| contents.review(id));
        }
        Ok(())
    }
}

fn path_of(file: &str) -> Result<FolderPath, FolderFailure> {
    FolderPath::new(file.as_bytes()).map_err(|_invalid| FolderFailure::NotAPath(file.into()))
}

async fn resolve(folder: &ManagedFolder, files: &[String]) -> Result<(), FolderFailure> {
    for file in files {
        let found = folder.open().zip(path_of(file).ok());
        let (open, path) = found.ok_or_else(|| FolderFailure::NoConflict(file.clone()))?;
        off_runtime(move || open.resolve(&path)).await?;
    }
    folder.requests.add(FolderRequest::Retry);
    Ok(())
}

/// Stores the entry of a folder in the list, or removes it.
async fn store(
    mesh: &Mesh,
    path: &Path,
    listed: Option<ListedFolder>,
) -> Result<(), FolderFailure> {
    let mut list = read_list(mesh).await?;
    match listed {
        Some(listed) => list.insert(path.to_path_buf(), listed),
        None => list.remove(path),
    };
    let data_folder = data_folder(mesh)?;
    let write = move || Ok(list::write(&data_folder, &list).map(|()| list)?);
    withhold(mesh, &off_runtime(write).await?);
    Ok(())
}

/// Stops the uploads of paused folders, and continues all others.
fn withhold(mesh: &Mesh, list: &FolderList) {
    if let Some(contents) = file_contents(mesh) {
        contents.withhold(list.values().flat_map(|it| it.withheld.clone()).collect());
    }
}

/// Checks that a folder can be synced, creates it if only its last part is missing, and writes its
/// marker. Returns its path without links.
fn prepare(
    mesh: &Mesh,
    path: &Path,
    target: &Prefix,
    others: &[PathBuf],
) -> Result<PathBuf, FolderFailure> {
    let path = absolute(path)?;
    let contains = |one: &Path, other: &Path| one.starts_with(other) || other.starts_with(one);
    if contains(&path, &real_path(&data_folder(mesh)?.folder)?) {
        return Err(FolderFailure::DataFolder(path));
    }
    let mut others = others.iter().filter(|other| **other != path);
    if let Some(other) = others.find(|other| contains(&path, other)) {
        return Err(FolderFailure::Nested(other.clone()));
    }
    let mut above = path.parent();
    while let Some(folder) = above {
        // The folder of another user may not be readable.
        if open_beneath(folder).is_ok_and(|folder| SyncMarker::is_there(&folder)) {
            return Err(FolderFailure::Nested(folder.to_path_buf()));
        }
        above = folder.parent();
    }
    if let Err(error) = std::fs::create_dir(&path)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(match error.kind() == io::ErrorKind::NotFound {
            true => FolderFailure::Missing(path),
            false => error.into(),
        });
    }
    let folder = open_beneath(&path)?;
    if let Some(marker) = SyncMarker::read(&folder)? {
        check_marker(&marker, mesh, target)?;
        return Ok(path);
    }
    // Records without a marker belong to an earlier sync.
    SyncMarker::remove(&folder)?;
    let replica = mesh.replica().to_string();
    SyncMarker::new(id_of(mesh), text_of(target), replica).write(&folder)?;
    Ok(path)
}

/// Ends the sync of a folder that is not in the list, for example of a copy of a synced one.
fn stop_unlisted(path: &Path) -> Result<FolderStatus, FolderFailure> {
    let unknown = || FolderFailure::Unknown(path.to_path_buf());
    let folder = open_beneath(path)?;
    let marker = SyncMarker::read(&folder)?.ok_or_else(unknown)?;
    // Another node of this machine may sync the folder.
    let _lock = control::lock(&folder)?;
    SyncMarker::remove(&folder)?;
    let listed = ListedFolder {
        target: marker.target,
        paused: true,
        ..ListedFolder::default()
    };
    Ok(FolderStatus::closed(
        path.display().to_string(),
        &listed,
        None,
    ))
}

/// Removes the marker and the records of a folder. Its disk may not be mounted.
fn forget(path: &Path, open: Option<&open::OpenFolder>) -> Result<(), FolderFailure> {
    // An update that has begun would bring the marker back.
    let _turn = open.map(|open| open.marker_turn.lock());
    match open_beneath(path) {
        Ok(folder) => {
            for place in lending::partial_files(&folder) {
                drop(folder.remove_file(&place));
            }
            Ok(SyncMarker::remove(&folder)?)
        }
        Err(FolderFailure::Missing(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Parses the files in the mesh: `photos`, `photos/` or `photos/album`.
fn target_of(text: &str) -> Result<Prefix, FolderFailure> {
    let text = text.trim_end_matches('/');
    Ok(Prefix::parse(&format!("{text}/"))?)
}

/// Returns a full path without links, also if its last part does not exist.
fn absolute(path: &Path) -> Result<PathBuf, FolderFailure> {
    let not_a_path = || FolderFailure::NotAPath(path.to_path_buf());
    if !path.is_absolute() || path.to_str().is_none() {
        return Err(not_a_path());
    }
    if let Ok(path) = real_path(path) {
        return Ok(path);
    }
    let parent = path.parent().ok_or_else(not_a_path)?;
    let name = path.file_name().ok_or_else(not_a_path)?;
    match real_path(parent) {
        Ok(parent) => Ok(parent.join(name)),
        // The disk may not be mounted.
        Err(_) => Ok(path.to_path_buf()),
    }
}

fn data_folder(mesh: &Mesh) -> Result<DataFiles, FolderFailure> {
    data_files(mesh).cloned().ok_or(FolderFailure::Stopped)
}

async fn read_list(mesh: &Mesh) -> Result<FolderList, FolderFailure> {
    let data_folder = data_folder(mesh)?;
    off_runtime(move || Ok(list::read(&data_folder)?)).await
}

async fn status_of(folder: Arc<ManagedFolder>) -> Result<FolderStatus, FolderFailure> {
    let path = folder.path.clone();
    let status = find_status(folder).await?;
    status.ok_or(FolderFailure::Unknown(path))
}

/// Describes a folder, unless it has left the list. A dead share delays no other folder.
async fn find_status(folder: Arc<ManagedFolder>) -> Result<Option<FolderStatus>, FolderFailure> {
    match folder.probe_disk().await {
        Some(waited) => Ok(folder.hanging_status(waited)),
        None => off_runtime(move || Ok(folder.status())).await,
    }
}

/// Follows the links in a path, off the runtime: a dead share would block a worker of the node.
async fn follow_links(path: &Path) -> Result<PathBuf, FolderFailure> {
    let path = path.to_owned();
    off_runtime(move || absolute(&path)).await
}

/// Runs work that waits for the disk.
async fn off_runtime<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, FolderFailure> + Send + 'static,
) -> Result<T, FolderFailure> {
    blocking(work).await?
}
