//! The data folder of a node. This module locks the folder, checks its format, and detects whether
//! it was copied or restored.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use meshwork_base::platform::{
    PID_FILE, close_to_others, create_private_folder, explained, owner_warning,
};
use meshwork_sync::{Batch, ReadStore, Space, Store};

use super::encryption::{EncryptionError, discard_store_copy};
use super::existing::if_exists;
use super::fjall_journal::LOST;
use super::folder_format::{FORMAT_FILE, FolderFormat};
use super::marker::{CopySign, MARKER, Marker, STORE, witnessed};
use super::open::ENGINE_FOLDERS;

/// A data folder that this process has locked until the value is dropped.
///
/// The folder contains `lock`, `format`, `marker` and `witness` (see [`Origin`]), and the folder
/// `store`. On Unix, only its owner may enter it.
///
/// A node starts as follows:
/// 1. [`DataDir::open`], then [`OpenStore::open`](super::OpenStore::open) on
///    [`store_folder`](Self::store_folder).
/// 2. [`Opened::origin`]. If it is `Copied`, draw a new replica id.
/// 3. Store [`next_generation`](Self::next_generation) before anything else, in one batch with the
///    replica id if that is new.
/// 4. After that batch is `Stored`, call [`confirm`](Self::confirm). Only then hand out dots.
///
/// Steps 3 and 4 can be repeated at any time, and **should be whenever more dots are reserved**,
/// before the first of them is used. A store is then also recognised as restored if it was reset by
/// less than one run of the process, or lost its latest records to damage.
#[derive(Debug)]
pub struct DataDir {
    folder: PathBuf,
    /// The generations in marker and witness. They only differ after a crash between the two
    /// writes.
    marked: [u64; 2],
    /// The generation for the next batch and marker.
    next: u64,
    _lock: FolderLock,
}

/// The lock on a data folder.
#[derive(Debug)]
pub(super) struct FolderLock(File);

impl Drop for FolderLock {
    /// Closing the file is not enough, because child processes may have inherited it.
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            tracing::debug!(%error, "the data folder stays locked until the file is closed");
        }
    }
}

/// A data folder that was opened.
#[derive(Debug)]
pub struct Opened {
    /// The folder.
    pub dir: DataDir,
    /// Whether the files seem to be copied or restored. [`Opened::origin`] also checks the store,
    /// and its result is decisive.
    pub copied: bool,
    sign: Option<CopySign>,
}

/// The origin of the records in a data folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// There are no records yet. Draw a replica id.
    New,
    /// The records are those of this folder when it was last closed or the process crashed. Keep
    /// the replica id in the store.
    Here,
    /// The records may come from another folder or an older state of this one. Draw a new replica
    /// id. Mistaking an original for a copy costs an id, and the opposite error costs data, so this
    /// is also the result in case of doubt.
    Copied(CopySign),
}

/// A data folder was not opened.
///
/// It was not changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenDataDir {
    /// Another process has locked the folder. Stop that process, or choose another folder.
    #[error(
        "data folder {} is in use{}",
        folder.display(),
        holder.map(|pid| format!(" by process {pid}")).unwrap_or_default()
    )]
    InUse {
        /// The folder.
        folder: PathBuf,
        /// The process that has locked it, if known.
        holder: Option<u32>,
    },
    /// The folder was written by another version of this program, or is not a data folder.
    #[error(
        "data folder {} has the format {found:?}, which this program does not read: use the release that wrote it",
        folder.display()
    )]
    Format {
        /// The folder.
        folder: PathBuf,
        /// The contents of its format file, at most 64 bytes.
        found: String,
    },
    /// The folder is partly encrypted.
    #[error(transparent)]
    Encryption(Box<EncryptionError>),
    /// The operating system returned an error.
    #[error("data folder {} cannot be used: {source}", folder.display())]
    Io {
        /// The folder.
        folder: PathBuf,
        /// The error.
        source: io::Error,
    },
}

impl DataDir {
    /// Opens a data folder.
    ///
    /// If the folder does not exist or is empty, it is initialised.
    ///
    /// # Errors
    /// See [`OpenDataDir`].
    pub fn open(folder: &Path) -> Result<Opened, OpenDataDir> {
        let (lock, format) = lock_folder(folder)?;
        if let Some(error) = EncryptionError::unfinished(folder, format) {
            return Err(OpenDataDir::Encryption(Box::new(error)));
        }
        let store = folder.join(STORE);
        create_private_folder(&store).map_err(failed(folder, &store))?;
        discard_store_copy(&store).map_err(failed(folder, &store))?;
        let in_marker = failed(folder, &folder.join(MARKER));
        let read = || {
            let marker = Marker::read(folder)?;
            let sign = match &marker {
                Some(marker) => marker.copy_sign(folder)?,
                None if folder.join(MARKER).exists() => Some(CopySign::NoMarker),
                None => None,
            };
            let marked = marker.map_or(0, |marker| marker.generation);
            Ok((marked, witnessed(folder)?, sign))
        };
        let (marked, witnessed, sign) = read().map_err(in_marker)?;
        let dir = Self {
            folder: folder.to_path_buf(),
            marked: [marked, witnessed.unwrap_or(0)],
            next: draw(marked).map_err(failed(folder, folder))?,
            _lock: lock,
        };
        Ok(Opened {
            dir,
            copied: sign.is_some(),
            sign,
        })
    }

    /// Returns the folder for the store.
    #[must_use]
    pub fn store_folder(&self) -> PathBuf {
        self.folder.join(STORE)
    }

    /// Returns the data folder itself.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the batch that must be stored before [`confirm`](Self::confirm) is called.
    #[must_use]
    pub fn next_generation(&self) -> Batch {
        let mut batch = Batch::default();
        batch.put(Space::Meta, GENERATION_KEY, self.next.to_le_bytes());
        let before = self.marked.map(u64::to_le_bytes).concat();
        batch.put(Space::Meta, BEFORE_KEY, before);
        batch
    }

    /// Writes a new marker after the batch of [`next_generation`](Self::next_generation) was
    /// stored.
    ///
    /// This blocks for two file syncs.
    ///
    /// The order matters: a crash between the two steps leaves the store one generation ahead,
    /// which is known to be harmless.
    ///
    /// # Errors
    /// Any error of the operating system. The folder may then seem restored at the next start,
    /// which costs a replica id. Do not hand out newly reserved dots.
    pub fn confirm(&mut self) -> io::Result<()> {
        Marker::write(&self.folder, self.next)
            .map_err(|error| explained(&self.folder.join(MARKER), error))?;
        self.marked = [self.next; 2];
        self.next = draw(self.next)?;
        for lost in self.lost_records() {
            if_exists(fs::remove_file(&lost)).map_err(|error| explained(&lost, error))?;
        }
        Ok(())
    }

    fn lost_records(&self) -> [PathBuf; 2] {
        ENGINE_FOLDERS.map(|engine| self.store_folder().join(engine).join(LOST))
    }
}

impl Opened {
    /// Compares the folder with its store.
    ///
    /// Call this before the first write.
    ///
    /// # Errors
    /// The store cannot be read. A damaged generation record is not an error, but results in
    /// `Copied`.
    pub fn origin(&mut self, store: &dyn Store) -> Result<Origin, ReadStore> {
        let stored = match store.get(Space::Meta, GENERATION_KEY) {
            Ok(value) => value.map(|bytes| generation(&bytes)),
            Err(ReadStore::Damaged { .. }) => Some(None),
            Err(error) => return Err(error),
        };
        let before = match store.get(Space::Meta, BEFORE_KEY) {
            Ok(value) => value.unwrap_or_default(),
            Err(ReadStore::Damaged { .. }) => Vec::new(),
            Err(error) => return Err(error),
        };
        let before: Vec<u64> = before.chunks(8).filter_map(generation).collect();
        let [marked, witnessed] = self.dir.marked;
        let lost = self.dir.lost_records().iter().any(|it| it.exists());
        let origin = match (self.sign, stored) {
            (Some(sign), _) => Origin::Copied(sign),
            (None, _) if lost => Origin::Copied(CopySign::LostRecords),
            (None, None) if marked == 0 => Origin::New,
            // No marker was confirmed yet, because the first start crashed, or the marker was
            // removed. The batch contains the replica id, so dots of it may have been used.
            (None, Some(_)) if marked == 0 => Origin::Copied(CopySign::NoMarker),
            (None, Some(Some(stored))) => {
                // A crash after the batch leaves marker and witness at an earlier generation.
                // Release 0.1.0 increments the generation by one.
                let follows =
                    |known| before.contains(&known) || stored.checked_sub(1) == Some(known);
                if stored != marked && !follows(marked) {
                    Origin::Copied(CopySign::OtherGeneration)
                } else if ![stored, marked].contains(&witnessed) && !follows(witnessed) {
                    Origin::Copied(CopySign::OtherWitness)
                } else {
                    Origin::Here
                }
            }
            (None, _) => Origin::Copied(CopySign::OtherGeneration),
        };
        // The next generation follows the greater one of the two.
        let greater = marked.max(stored.flatten().unwrap_or(0));
        self.dir.next = next_after(greater, self.dir.next);
        Ok(origin)
    }
}

fn generation(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_le_bytes)
}

/// Draws the generation after `before`. It consists of a counter, which shows users the order, and
/// of random bits, so that two states with the same predecessor have different generations.
fn draw(before: u64) -> io::Result<u64> {
    let bits = meshwork_base::admission::random::<4>().map_err(io::Error::other)?;
    Ok(next_after(before, u32::from_le_bytes(*bits).into()))
}

/// Increments the counter of `before`, and adds the random bits of `drawn`.
fn next_after(before: u64, drawn: u64) -> u64 {
    let count = (before >> NONCE_BITS)
        .saturating_add(1)
        .min(u64::MAX >> NONCE_BITS);
    count << NONCE_BITS | (drawn & (u64::MAX >> NONCE_BITS))
}

/// Converts an error about a file into an error about its data folder.
fn failed(folder: &Path, path: &Path) -> impl Fn(io::Error) -> OpenDataDir + use<> {
    let (folder, path) = (folder.to_path_buf(), path.to_path_buf());
    move |source| OpenDataDir::Io {
        folder: folder.clone(),
        source: explained(&path, source),
    }
}

/// Locks a data folder, and returns its format. An absent or empty folder becomes a plain one.
pub(super) fn lock_folder(folder: &Path) -> Result<(FolderLock, FolderFormat), OpenDataDir> {
    create_private_folder(folder).map_err(failed(folder, folder))?;
    let locked = (take_lock(folder)?, check_format(folder)?);
    if let Some(warning) = owner_warning(&folder.join(FORMAT_FILE)) {
        tracing::warn!("{warning}");
    }
    // Only now is the folder known to be a data folder. The root of a volume can belong to another
    // user, so its entries do not rely on its mode.
    let close = |path: &Path| if_exists(close_to_others(path, &folder.join(FORMAT_FILE)));
    let is_closed = close(folder).is_ok();
    for path in ONCE_OPEN.iter().map(|name| folder.join(name)) {
        if let (Err(error), false) = (close(&path), is_closed) {
            tracing::warn!(%error, path = %path.display(), "other users may be able to read this path");
        }
    }
    Ok(locked)
}

fn take_lock(folder: &Path) -> Result<FolderLock, OpenDataDir> {
    let path = folder.join("lock");
    let failed = failed(folder, &path);
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path)
        .map_err(&failed)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return Err(OpenDataDir::InUse {
                folder: folder.to_path_buf(),
                holder: read_pid(folder),
            });
        }
        Err(TryLockError::Error(source)) => return Err(failed(source)),
    }
    if let Err(error) = write_pid(folder) {
        // This happens on a full disk, for example.
        tracing::debug!(%error, "the process id could not be written to the lock file");
    }
    Ok(FolderLock(file))
}

fn read_pid(folder: &Path) -> Option<u32> {
    let mut text = String::new();
    let file = File::open(folder.join(PID_FILE)).ok()?;
    file.take(PID_BYTES_MAX).read_to_string(&mut text).ok()?;
    text.trim().parse().ok()
}

/// Writes the process id for users and for the error message of a second start. Nothing depends on
/// it.
fn write_pid(folder: &Path) -> io::Result<()> {
    let mut file = File::create(folder.join(PID_FILE))?;
    writeln!(file, "{}", std::process::id())
}

fn check_format(folder: &Path) -> Result<FolderFormat, OpenDataDir> {
    let path = folder.join(FORMAT_FILE);
    let failed = failed(folder, &path);
    let found = if_exists(fs::read(&path)).map_err(&failed)?;
    if found.is_none() && is_fresh(folder) {
        FolderFormat::Plain.write(folder).map_err(failed)?;
        return Ok(FolderFormat::Plain);
    }
    let found = found.unwrap_or_default();
    if let Some(format) = FolderFormat::parse(&found) {
        return Ok(format);
    }
    let found = found.get(..FORMAT_BYTES_SHOWN).unwrap_or(&found);
    Err(OpenDataDir::Format {
        folder: folder.to_path_buf(),
        found: String::from_utf8_lossy(found).into_owned(),
    })
}

/// Whether the folder only contains files of this start or of one that crashed at this point, and
/// files that operating systems create in the root of a volume.
fn is_fresh(folder: &Path) -> bool {
    fs::read_dir(folder).is_ok_and(|mut entries| {
        entries.all(|entry| {
            entry.is_ok_and(|entry| {
                let mut known = OWN_BEGINNING.iter().chain(OF_VOLUMES);
                known.any(|name| entry.file_name() == *name)
            })
        })
    })
}

/// The entries that an earlier release, a copy or a service manager may have left open to all users.
const ONCE_OPEN: &[&str] = &[
    STORE,
    "content",
    "views",
    "folder-versions",
    "lock",
    "service.log",
];

/// The files that a first start creates before it has written the format.
const OWN_BEGINNING: &[&str] = &["lock", PID_FILE, "format.new"];

/// Files that file systems and desktops create by themselves.
const OF_VOLUMES: &[&str] = &[
    "lost+found",
    ".snapshot",
    ".snapshots",
    ".zfs",
    "aquota.user",
    "aquota.group",
    ".DS_Store",
    ".Trashes",
    ".fseventsd",
    ".Spotlight-V100",
    "System Volume Information",
    "$RECYCLE.BIN",
];

const FORMAT_BYTES_SHOWN: usize = 64;
const PID_BYTES_MAX: u64 = 20;

/// The record in the store that is compared with the marker. No other record of this space begins
/// with the same byte.
const GENERATION_KEY: &[u8] = b"\xffgeneration";

/// The record with the generations of marker and witness at the time when the previous one was
/// written.
const BEFORE_KEY: &[u8] = b"\xffgeneration before";

/// Number of random bits in a generation. The remaining bits are the counter.
const NONCE_BITS: u32 = 32;
