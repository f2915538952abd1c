//! Copies the intact records of a damaged store into a new one.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use meshwork_base::platform::sync_folder;
use meshwork_sync::{Batch, Change};
use serde::Serialize;

use super::engine::{CommitGroup, Engine};
use super::existing::if_exists;
use super::fjall_journal::{LOST, record_loss};
use super::group::{Group, batch_bytes};
use super::open::{ENGINE_FOLDERS, open_engine_in};
use super::{EngineKind, OpenStoreError, StoreConfig, fjall_remains};
use meshwork_base::platform::rename;

/// The readable contents of a damaged store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Remains {
    /// Number of intact changes that were read. A key that was changed lately counts more than
    /// once.
    pub sound: u64,
    /// Number of values with a wrong checksum.
    pub damaged: u64,
    /// Parts of files that cannot be read, up to 100.
    pub unreadable: Vec<String>,
    /// The new location of the damaged store, after [`salvage_store`].
    pub set_aside: Option<PathBuf>,
}

impl Remains {
    /// Whether nothing is damaged.
    #[must_use]
    pub const fn is_whole(&self) -> bool {
        self.damaged == 0 && self.unreadable.is_empty()
    }

    /// Lists a part of a file as unreadable.
    pub(super) fn note(&mut self, path: &Path, reason: impl Display) {
        if self.unreadable.len() < PARTS_MAX {
            self.unreadable
                .push(format!("{}: {reason}", path.display()));
        }
    }
}

/// Receives each intact change.
pub(super) type AcceptChange<'a> = dyn FnMut(Change) -> io::Result<()> + 'a;

/// Reads the intact changes from the folder of an engine.
type ReadRemains = fn(&Path, &mut AcceptChange<'_>) -> io::Result<Remains>;

/// A store was not copied.
///
/// It has not changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SalvageStore {
    /// The folder contains no store of an engine that this build has.
    #[error("there is no store in {} that this build can read", folder.display())]
    None {
        /// The folder.
        folder: PathBuf,
    },
    /// The disk has no room for a second store.
    #[error(
        "the new store needs up to {bytes_needed} bytes next to the damaged one, and {bytes_free} are free"
    )]
    Full {
        /// Free space on the file system, in bytes.
        bytes_free: u64,
        /// Size of the damaged store, in bytes.
        bytes_needed: u64,
    },
    /// The operating system returned an error.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// The new store failed to accept the records.
    #[error("the new store failed: {reason}")]
    Fresh {
        /// The error of the engine.
        reason: String,
    },
}

/// Reads every record of the store in `folder` without changing anything.
///
/// The caller must have locked the data folder.
///
/// # Errors
/// See [`SalvageStore`].
pub fn check_store(folder: &Path) -> Result<Remains, SalvageStore> {
    let (damaged, _, read) = find_engine(folder)?;
    read(&damaged, &mut |_change| Ok(())).map_err(failed(&damaged))
}

/// Copies every intact record of the store in `folder` into a new one, which replaces the damaged
/// store.
///
/// The latter is moved aside and never deleted. The caller must have locked the data folder. After
/// an interruption, call this again.
///
/// The new store contains a note that records are lost. The next start therefore draws a new
/// replica id and fetches the missing data from other members.
///
/// # Errors
/// See [`SalvageStore`].
pub fn salvage_store(folder: &Path) -> Result<Remains, SalvageStore> {
    let (damaged, engine, read) = find_engine(folder)?;
    let bytes_needed = taken(&damaged).map_err(failed(&damaged))?;
    let bytes_free = meshwork_base::platform::available_space(folder).map_err(failed(folder))?;
    if bytes_free < bytes_needed {
        return Err(SalvageStore::Full {
            bytes_free,
            bytes_needed,
        });
    }
    let fresh = damaged.with_extension(FRESH);
    let discard = || if_exists(fs::remove_dir_all(&fresh)).map_err(failed(&fresh));
    discard()?;
    let copied = Filling::open(&fresh, engine).and_then(|mut filling| {
        let remains =
            read(&damaged, &mut |change| filling.take(change)).map_err(failed(&damaged))?;
        filling.close().map(|()| remains)
    });
    // An incomplete copy may have filled the disk.
    let remains = copied.inspect_err(|_| drop(discard()))?;
    record_loss(&fresh, &damaged, 0).map_err(failed(&fresh))?;
    let set_aside = free_name(&damaged);
    rename(&damaged, &set_aside).map_err(failed(&damaged))?;
    take_place(folder).map_err(failed(&fresh))?;
    Ok(Remains {
        set_aside: Some(set_aside),
        ..remains
    })
}

/// Moves a new store into place if a power failure has interrupted this after the damaged store was
/// moved aside.
pub(super) fn take_place(folder: &Path) -> io::Result<()> {
    for place in ENGINE_FOLDERS.map(|name| folder.join(name)) {
        let fresh = place.with_extension(FRESH);
        if !place.exists() && fresh.join(LOST).exists() {
            rename(fresh, place)?;
            sync_folder(folder)?;
        }
    }
    Ok(())
}

/// A new store that is being filled.
struct Filling {
    engine: Arc<dyn Engine>,
    batch: Batch,
    taken: u64,
}

impl Filling {
    fn open(folder: &Path, engine: EngineKind) -> Result<Self, SalvageStore> {
        let config = StoreConfig {
            engine,
            ..StoreConfig::default()
        };
        let engine = open_engine_in(folder.to_path_buf(), &config).map_err(|error| {
            // The advice to salvage a store that does not open would be circular here.
            let reason = if let OpenStoreError::Refused { reason, .. } = error {
                reason
            } else {
                error.to_string()
            };
            SalvageStore::Fresh { reason }
        })?;
        Ok(Self {
            engine,
            batch: Batch::default(),
            taken: 0,
        })
    }

    fn take(&mut self, change: Change) -> io::Result<()> {
        self.batch.changes.push(change);
        self.taken += 1;
        // Computing the size of a large batch is expensive, so this is done only from time to time.
        if self.taken.is_multiple_of(64) && batch_bytes(&self.batch) > GROUP_BYTES {
            return self.store().map_err(io::Error::other);
        }
        Ok(())
    }

    fn store(&mut self) -> Result<(), CommitGroup> {
        let group = Group::from(std::mem::take(&mut self.batch));
        if group.is_empty() {
            return Ok(());
        }
        self.engine.commit(&group)
    }

    fn close(mut self) -> Result<(), SalvageStore> {
        let stored = self.store().map_err(|error| error.to_string());
        stored
            .and_then(|()| self.engine.close())
            .map_err(|reason| SalvageStore::Fresh { reason })
    }
}

fn find_engine(folder: &Path) -> Result<(PathBuf, EngineKind, ReadRemains), SalvageStore> {
    take_place(folder).map_err(failed(folder))?;
    let engines: &[(EngineKind, ReadRemains)] = &[
        (EngineKind::Fjall, fjall_remains::read),
        #[cfg(feature = "sled")]
        (EngineKind::Sled, super::sled_remains::read),
    ];
    for &(engine, read) in engines {
        let found = engine.folder().map(|name| folder.join(name));
        if let Some(found) = found.filter(|it| it.is_dir()) {
            return Ok((found, engine, read));
        }
    }
    Err(SalvageStore::None {
        folder: folder.to_path_buf(),
    })
}

/// Returns the first unused name.
fn free_name(damaged: &Path) -> PathBuf {
    let names = (1_u32..).map(|number| damaged.with_extension(format!("damaged-{number}")));
    let mut free = names.filter(|path| !path.exists());
    free.next().expect("numbers do not end before names do")
}

/// Returns the size of all files below a folder, without holes where this is known, in bytes. An
/// unreadable file is an error, because counting it as empty could fill the disk.
fn taken(folder: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        bytes += if metadata.is_dir() {
            taken(&entry.path())?
        } else {
            meshwork_base::platform::allocated(&metadata)
        };
    }
    Ok(bytes)
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> SalvageStore {
    let path = path.to_path_buf();
    move |source| SalvageStore::Io { path, source }
}

/// The extension of the folder of a new store, until it replaces the damaged store.
const FRESH: &str = "fresh";
/// Maximum number of damaged parts that are listed.
const PARTS_MAX: usize = 100;
const GROUP_BYTES: u64 = 4 * 1024 * 1024;
