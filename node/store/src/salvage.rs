//! Copies the intact records of a damaged store into a new one.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use meshwork_base::platform::sync_folder;
use meshwork_sync::{Batch, Change};
use serde::Serialize;

use super::engine::{CommitGroup, Engine};
use super::fjall_engine::FjallEngine;
use super::fjall_journal::record_loss;
use super::group::{Group, batch_bytes};
use super::{StoreConfig, fjall_remains};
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
}

/// A store was not copied.
///
/// It has not changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SalvageStore {
    /// The folder contains no store of the engine `fjall`.
    #[error("there is no store of the engine fjall in {}", folder.display())]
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
    let damaged = engine_folder(folder)?;
    fjall_remains::read(&damaged, &mut |_change| Ok(())).map_err(failed(&damaged))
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
    let damaged = engine_folder(folder)?;
    let bytes_needed = taken(&damaged).map_err(failed(&damaged))?;
    let bytes_free = meshwork_base::platform::available_space(folder).map_err(failed(folder))?;
    if bytes_free < bytes_needed {
        return Err(SalvageStore::Full {
            bytes_free,
            bytes_needed,
        });
    }
    let fresh = folder.join(FRESH);
    if fresh.exists() {
        fs::remove_dir_all(&fresh).map_err(failed(&fresh))?;
    }
    fs::create_dir(&fresh).map_err(failed(&fresh))?;
    let mut filling = Filling::open(&fresh)?;
    let remains = fjall_remains::read(&damaged, &mut |change| filling.take(change))
        .map_err(failed(&damaged))?;
    filling.close()?;
    record_loss(&fresh, &damaged, 0).map_err(failed(&fresh))?;
    let set_aside = free_name(folder);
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
    let (fresh, place) = (folder.join(FRESH), folder.join(PLACE));
    if place.exists() || !fresh.join(super::fjall_journal::LOST).exists() {
        return Ok(());
    }
    rename(fresh, place)?;
    sync_folder(folder)
}

/// A new store that is being filled.
struct Filling {
    engine: Arc<dyn Engine>,
    batch: Batch,
    taken: u64,
}

impl Filling {
    fn open(folder: &Path) -> Result<Self, SalvageStore> {
        let engine = FjallEngine::open(folder, &StoreConfig::default())
            .map_err(|reason| SalvageStore::Fresh { reason })?;
        Ok(Self {
            engine: Arc::new(engine),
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

fn engine_folder(folder: &Path) -> Result<PathBuf, SalvageStore> {
    take_place(folder).map_err(failed(folder))?;
    let found = folder.join(PLACE);
    if found.is_dir() {
        return Ok(found);
    }
    Err(SalvageStore::None {
        folder: folder.to_path_buf(),
    })
}

/// Returns the first unused name.
fn free_name(folder: &Path) -> PathBuf {
    let names = (1_u32..).map(|number| folder.join(format!("fjall.damaged-{number}")));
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

const PLACE: &str = "fjall";
const FRESH: &str = "fjall.fresh";
const GROUP_BYTES: u64 = 4 * 1024 * 1024;
