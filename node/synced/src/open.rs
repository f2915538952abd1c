//! An open folder: its disk, its files in the mesh, and its records.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, PoisonError, RwLock};

use data_encoding::HEXLOWER;
use futures::{StreamExt, stream};
use meshwork_base::locked::Locked;
use meshwork_base::platform::{Beneath, OpenWriters, disk_time, is_absent};
use meshwork_crdt::{CausalContext, Dot, ReplicaId};
use meshwork_folder::{
    Content, FolderAge, FolderPath, FolderRecord, FolderRecords, IgnoreRules, Subfolders, VersionId,
};
use meshwork_node::internals::files::FileEntry;
use meshwork_node::internals::mesh::{derive_key, file_contents};
use meshwork_node::internals::transfer::Contents;
use meshwork_node::{FileError, Mesh, Options, RequestError};
use meshwork_store::content::PinnedContent;
use meshwork_sync::{Key, Prefix, ReadError};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::chosen::ChosenFiles;
use super::content::is_of;
use super::control::{self, SyncMarker, is_control};
use super::journal::RecordFile;
use super::last_check::LastCheck;
use super::past::PastVersions;
use super::patterns::{ScannedPatterns, is_kept};
use super::problem::{FolderFailure, SyncFailure};
use super::scan::{FolderFiles, FolderScan};
use super::state::{FolderState, ScannedPart};
use super::trash::TrashSpace;
use crate::probe::ProbedDisk;

/// The parts of an open folder, which its tasks share.
#[derive(Debug)]
pub(super) struct OpenFolder {
    pub(super) mesh: Mesh,
    /// The files in the mesh. The name is empty, or ends with a slash.
    pub(super) target: Prefix,
    pub(super) folder: Arc<Beneath>,
    pub(super) disk: ProbedDisk,
    pub(super) state: Locked<FolderState>,
    pub(super) records: RecordFile,
    pub(super) last_check: LastCheck,
    pub(super) ignore: RwLock<Arc<IgnoreRules>>,
    /// Locked for this process. Its time shows that of the disk.
    pub(super) lock: File,
    /// Contents that this node has read, and that no file in the mesh refers to yet. Those without a
    /// pin have no copy in the store.
    pub(super) pinned: Locked<BTreeMap<Content, Option<PinnedContent>>>,
    /// Notified after each write to the mesh.
    pub(super) written: Notify,
    /// The number of the last file on its way into the folder.
    pub(super) staged: AtomicU64,
    /// Whether some changes are not planned or carried out yet.
    pub(super) is_working: AtomicBool,
    pub(super) writers: Locked<OpenWriters>,
    /// Held while the marker is changed.
    pub(super) marker_turn: Locked<()>,
    pub(super) trash: TrashSpace,
    /// Held for writing during a scan, which must not see a directory that a step has emptied or just created.
    pub(super) directories_turn: RwLock<()>,
    pub(super) runtime: Handle,
    /// Cancelled when the folder is paused or the node stops.
    pub(super) stop: CancellationToken,
}

/// The place of a folder on the disk and in the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FolderPlace {
    pub(super) path: PathBuf,
    pub(super) target: Prefix,
    pub(super) subfolders: Subfolders,
}

/// The number of requests to the mesh that a batch of steps makes at the same time.
const REQUESTS_AT_ONCE: usize = 16;

impl OpenFolder {
    /// Opens a folder, and restores its records. This blocks.
    pub(super) fn open(
        mesh: Mesh,
        place: FolderPlace,
        stop: CancellationToken,
    ) -> Result<Self, FolderFailure> {
        let FolderPlace {
            path,
            target,
            subfolders,
        } = place;
        let folder = open_beneath(&path)?;
        let mut marker = SyncMarker::read(&folder)?.ok_or(FolderFailure::NoMarker)?;
        check_marker(&marker, &mesh, &target)?;
        let lock = control::lock(&folder)?;
        clean(&folder);
        let disk = ProbedDisk::probe(&folder)?;

        let own = mesh.replica();
        let data_folder = super::data_folder(&mesh)?;
        let last_check = LastCheck::of(&data_folder, &own.to_string(), &folder);
        last_check.drop_restored_records(&folder, &mut marker)?;

        let (records, restored) = RecordFile::open(&folder, &disk.rules)?;
        let mut past = PastVersions::open(&data_folder, &own.to_string(), &marker.target)?;
        past.age = match marker.replica == own.to_string() {
            true => marker.age,
            false => FolderAge::Joining,
        };
        let mut state = FolderState::new(restored, past, own.to_bytes(), subfolders.clone());
        state
            .change_times
            .advance(disk_time(&lock)?.min(marker.checked_ns.unwrap_or(i64::MAX)));

        let opened = Self {
            // Each read shows at least the versions that earlier ones have shown.
            mesh: mesh.with_new_session(),
            target,
            folder: Arc::new(folder),
            disk,
            state: Locked::new(state),
            records,
            last_check,
            ignore: RwLock::new(Arc::new(IgnoreRules::default().with_subfolders(subfolders))),
            lock,
            pinned: Locked::default(),
            written: Notify::new(),
            staged: AtomicU64::default(),
            is_working: AtomicBool::new(true),
            writers: Locked::default(),
            marker_turn: Locked::default(),
            trash: TrashSpace::default(),
            directories_turn: RwLock::default(),
            runtime: Handle::current(),
            stop,
        };
        let mut patterns = ScannedPatterns::new(opened.files(), opened.ignore_rules());
        patterns.read(None)?;
        opened.set_ignore_rules(patterns.rules);
        opened.settle_sent()?;
        Ok(opened)
    }

    /// Whether the folder is mounted and has its marker. Otherwise, nothing in it may be believed
    /// or changed.
    pub(super) fn check(&self) -> Result<(), FolderFailure> {
        match SyncMarker::is_there(&self.folder) {
            true => Ok(()),
            false => Err(FolderFailure::NoMarker),
        }
    }

    /// Looks at the files in a part of the folder. Programs have written to the `closed` files.
    ///
    /// Returns whether the ignore patterns have changed. The scan has then covered the whole folder.
    pub(super) fn scan(
        &self,
        part: ScannedPart,
        closed: BTreeSet<FolderPath>,
    ) -> Result<bool, FolderFailure> {
        self.check()?;
        let _turn = self.directories_turn.write();
        self.state.lock().begin_scan();
        let mut scan = FolderScan {
            files: self.files(),
            patterns: ScannedPatterns::new(self.files(), self.ignore_rules()),
            path_bytes_max: Key::NAME_BYTES_MAX - self.target.name.len(),
            clock: &self.lock,
            fresh_from_ns: disk_time(&self.lock)?.saturating_sub(self.disk.tick_ns),
            stop: &self.stop,
        };
        let is_whole = part.deep.contains(&None);
        let mut found = scan.run(part, closed.clone())?;
        if !is_whole && scan.patterns.rules != self.ignore_rules() {
            found = scan.run(ScannedPart::all(), closed)?;
        }
        // If the disk was unmounted meanwhile, the files only seem to be absent.
        self.check()?;
        if self.records.is_replaced(&self.folder, &self.disk)? {
            self.last_check.note_restore()?;
            return Err(FolderFailure::Replaced);
        }

        // The list has a file before it leaves the trash, and thus all that the scan has found.
        let chosen = ChosenFiles::read(&self.folder);
        let has_new_rules = self.set_ignore_rules(scan.patterns.rules);
        let mut state = self.state.lock();
        state.past.chosen = chosen;
        state.end_scan(found, &self.disk.rules);
        Ok(has_new_rules)
    }

    pub(super) fn files(&self) -> FolderFiles<'_> {
        FolderFiles {
            folder: &self.folder,
            disk: &self.disk,
            state: &self.state,
        }
    }

    pub(super) fn ignore_rules(&self) -> Arc<IgnoreRules> {
        let rules = self.ignore.read().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(&rules)
    }

    /// Takes over the rules that a scan has read. Returns whether they have changed.
    fn set_ignore_rules(&self, new: Arc<IgnoreRules>) -> bool {
        let mut rules = self.ignore.write().unwrap_or_else(PoisonError::into_inner);
        let has_changed = *rules != new;
        *rules = new;
        has_changed
    }

    /// Changes the marker of the folder.
    pub(super) fn update_marker(
        &self,
        change: impl FnOnce(&mut SyncMarker),
    ) -> Result<(), FolderFailure> {
        let _turn = self.marker_turn.lock();
        let mut marker = SyncMarker::read(&self.folder)?.ok_or(FolderFailure::NoMarker)?;
        change(&mut marker);
        self.go_on()?;
        Ok(marker.write(&self.folder)?)
    }

    /// Stores the age of the folder for the next run. A full disk does not stop this one.
    pub(super) fn store_age(&self, age: FolderAge) {
        let path = self.folder.path().display();
        if age == FolderAge::Restored {
            tracing::warn!(%path, "a folder was restored from a backup: newer files return, and outdated ones go to its trash");
        }
        if let Err(error) = self.update_marker(|marker| marker.age = age) {
            tracing::debug!(%path, %error, "the age of a folder was not stored");
        }
    }

    /// Returns the file in the mesh with this name.
    pub(super) fn entry(&self, name: &FolderPath) -> Result<FileEntry, SyncFailure> {
        let key = match name.marked_directory() {
            // WebDAV marks directories in the same way.
            Some(directory) => [&self.target.name, directory.as_bytes(), b"/"].concat(),
            None => [self.target.name.as_slice(), name.as_bytes()].concat(),
        };
        let key = Key::new(&self.target.namespace, &key).map_err(FileError::from)?;
        Ok(FileEntry::new(self.mesh.clone(), key, Options::default()))
    }

    /// Returns the name that a key in the mesh has in the folder. Some keys have none, because it
    /// would be no valid path, or is ignored.
    pub(super) fn name_of(&self, key: &Key) -> Option<FolderPath> {
        let name = key.name().strip_prefix(self.target.name.as_slice())?;
        if let Some(directory) = name.strip_suffix(b"/") {
            let directory = FolderPath::new(directory)
                .ok()
                .filter(|it| !is_control(it))?;
            return (!self.ignore_rules().ignores_folder(&directory)).then(|| directory.marker());
        }
        let name = FolderPath::new(name).ok()?;
        let is_synced =
            !is_control(&name) && !is_kept(&name) && !self.ignore_rules().ignores(&name);
        is_synced.then_some(name)
    }

    pub(super) fn contents(&self) -> Result<Contents, SyncFailure> {
        let contents = file_contents(&self.mesh).cloned();
        Ok(contents.ok_or(FileError::Simulated)?)
    }

    /// Runs a request on this thread, unless the folder is paused or the node stops.
    pub(super) fn wait<T, E: Into<SyncFailure>>(
        &self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, SyncFailure> {
        self.runtime.block_on(self.unless_stopped(request))
    }

    /// Runs several requests at the same time, and returns their results in their order. They may
    /// also wait for the disk, because this thread belongs to their batch.
    pub(super) fn wait_all<T>(
        &self,
        requests: impl Iterator<Item = impl Future<Output = Result<T, SyncFailure>>>,
    ) -> Vec<Result<T, SyncFailure>> {
        let requests = stream::iter(requests).map(|request| self.unless_stopped(request));
        let results = requests.buffered(REQUESTS_AT_ONCE).collect();
        self.runtime.block_on(results)
    }

    async fn unless_stopped<T, E: Into<SyncFailure>>(
        &self,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, SyncFailure> {
        let result = self.stop.run_until_cancelled(request).await;
        result.ok_or(SyncFailure::Interrupted)?.map_err(Into::into)
    }

    /// Records changes durably, and applies them.
    pub(super) fn append(&self, records: Vec<FolderRecord>) -> io::Result<()> {
        self.records.append(records, |records| {
            let mut state = self.state.lock();
            for record in records {
                state.apply(record, &self.disk.rules);
            }

            let changed = std::mem::take(&mut state.changed_contents);
            if let Ok(contents) = self.contents() {
                changed.into_iter().for_each(|id| contents.review(id));
            }
        })
    }

    /// Returns the dots of all writes to a file that this node knows.
    pub(super) async fn writes_to(&self, name: &FolderPath) -> Result<CausalContext, SyncFailure> {
        match self.entry(name)?.versions().await {
            Ok((_, seen)) => Ok(seen),
            // Without a network, a new name is unknown. The folder shows no other values.
            Err(
                FileError::NotAFile
                | FileError::LaterRelease
                | FileError::Read(RequestError::Refused(ReadError::NotHere)),
            ) => Ok(CausalContext::new()),
            Err(error) => Err(error.into()),
        }
    }

    /// Finds out which of the writes that an earlier run has begun have reached the mesh.
    fn settle_sent(&self) -> Result<(), FolderFailure> {
        let records = {
            let state = self.state.lock();
            FolderRecords {
                sending: state.records.sending.clone(),
                ..FolderRecords::default()
            }
        };
        let own = self.mesh.replica();
        let settled = records.settle(|name, after| {
            let number = self.wait(self.writes_to(name))?.max_of(own);
            // Another client of this node may have written the file instead.
            let (versions, _) = self.wait(self.entry(name)?.versions()).unwrap_or_default();
            let is_sent = |file| {
                records
                    .sending
                    .values()
                    .any(|it| is_of(file, &it.file.content))
            };
            if versions
                .iter()
                .any(|(dot, file)| *dot == Dot::new(own, number) && !is_sent(file))
            {
                return Ok(None);
            }
            let version = VersionId {
                writer: own.to_bytes(),
                number,
            };
            Ok::<_, SyncFailure>((number > after).then_some(version))
        });
        Ok(self.append(settled?)?)
    }

    /// Takes over the records of another store, because the folder was moved to this node, or the
    /// store was restored from a backup.
    pub(super) fn take_over_records(&self) -> Result<(), FolderFailure> {
        let Some(marker) = SyncMarker::read(&self.folder)? else {
            return Err(FolderFailure::NoMarker);
        };
        let own = self.mesh.replica().to_string();
        if marker.replica == own {
            return Ok(());
        }
        self.update_marker(|marker| (marker.replica, marker.age) = (own, FolderAge::Joining))
    }
}

/// Opens a folder on the disk.
pub(super) fn open_beneath(path: &Path) -> Result<Beneath, FolderFailure> {
    match Beneath::open(path) {
        Ok(folder) => Ok(folder),
        Err(error) if is_absent(&error) => Err(FolderFailure::Missing(path.to_path_buf())),
        Err(error) => Err(error.into()),
    }
}

/// Checks that a marker belongs to these files of this mesh.
pub(super) fn check_marker(
    marker: &SyncMarker,
    mesh: &Mesh,
    target: &Prefix,
) -> Result<(), FolderFailure> {
    if marker.mesh != id_of(mesh) {
        return Err(FolderFailure::OtherMesh);
    }
    match marker.target == text_of(target) {
        true => Ok(()),
        false => Err(FolderFailure::OtherTarget {
            target: marker.target.clone(),
        }),
    }
}

/// Returns the files in the mesh as users write them, such as `photos/album/`.
pub(super) fn text_of(target: &Prefix) -> String {
    let name = String::from_utf8_lossy(&target.name);
    format!("{}/{name}", target.namespace)
}

/// Returns a text that is the same on all members of a mesh, and different in other meshes.
pub(super) fn id_of(mesh: &Mesh) -> String {
    let id = derive_key(mesh, "meshwork 2026-12-23 synced folder");
    let (begin, _) = id.split_at(8);
    HEXLOWER.encode(begin)
}

pub(super) fn dot_of(id: &VersionId) -> Dot {
    Dot::new(ReplicaId::from_bytes(id.writer), id.number)
}

pub(super) fn id_of_dot(dot: Dot) -> VersionId {
    VersionId {
        writer: dot.replica.to_bytes(),
        number: dot.counter,
    }
}

/// Removes the files that an earlier run was about to put into the folder.
fn clean(folder: &Beneath) {
    let names = folder
        .folder(Some(&control::staging()))
        .and_then(|staging| staging.names());
    for name in names.unwrap_or_default() {
        let name = String::from_utf8_lossy(&name);
        if !name.starts_with(super::lending::PARTIAL)
            && let Err(error) = folder.remove_file(&control::probe(&name))
        {
            tracing::debug!(%name, %error, "an unfinished file was not removed");
        }
    }
}
