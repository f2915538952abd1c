//! Opens a store, which consists of an engine, verified reads and the storage thread.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use meshwork_base::platform::{self, explained, sync_folder};
use meshwork_cipher::Cipher;
use meshwork_sync::{Space, Store};

use super::committer::{BATCH_BYTES_MAX, Committer, Outcome};
use super::engine::{Engine, EngineLoad};
use super::fjall_engine::FjallEngine;
use super::free_space::{Boundless, FreeSpace, Headroom, OfFolder};
use super::memory::Memory;
use super::records::Records;
use super::salvage;
#[cfg(feature = "sled")]
use super::sled_engine::SledEngine;
use super::storage_thread::{CommitLimits, OnOutcome};

/// The settings of a store.
///
/// ```
/// use meshwork_store::{EngineKind, StoreConfig};
///
/// let config = StoreConfig {
///     engine: EngineKind::Memory,
///     ..StoreConfig::default()
/// };
/// assert_eq!(config.memtable_bytes, 8 * 1024 * 1024);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// The engine that stores the records. The default is `Fjall`.
    pub engine: EngineKind,
    /// Size of the engine's block cache, in bytes; 16 MiB by default. It fills with use. A larger
    /// cache serves more reads from memory.
    pub cache_bytes: u64,
    /// Size of the records of each space that `fjall` collects in memory before it writes a table,
    /// in bytes; 8 MiB by default. It can be four times as much if writes are faster than the disk.
    /// A higher value means fewer and larger tables, and less merging. A lower value means less
    /// memory and a faster start. The default grows up to eightfold in a space with many records,
    /// on a machine with 4 GiB or more.
    pub memtable_bytes: u64,
    /// Free space that must remain on the file system, in bytes; 32 MiB by default. Writes that
    /// would leave less are refused, so that the engine itself never finds the disk full. The
    /// default is enough for the tables and journals that `fjall` may have to write after a commit.
    pub reserve_bytes: u64,
    /// Maximum number of batches that wait for the disk, at least 1; 1,024 by default. At the
    /// limit, `submit` returns `Busy`.
    pub queue_batches: usize,
    /// Maximum size of the batches that wait for the disk, in bytes; 16 MiB by default.
    pub queue_bytes: u64,
    /// Size at which a group is committed, in bytes; 4 MiB by default. A higher value means fewer
    /// but longer flushes.
    pub group_bytes: u64,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            engine: EngineKind::Fjall,
            cache_bytes: 16 * MIB,
            memtable_bytes: 8 * MIB,
            reserve_bytes: 32 * MIB,
            queue_batches: 1_024,
            queue_bytes: 16 * MIB,
            group_bytes: 4 * MIB,
        }
    }
}

/// The storage engines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EngineKind {
    /// `fjall` 3, the default. It has lost no data in simulated power failures.
    Fjall,
    /// `sled` 0.34.7 with an additional sync after each flush. It has known risks, see
    /// [`SledEngine`].
    #[cfg(feature = "sled")]
    Sled,
    /// An engine without durability, for tests and for nodes that only hold copies.
    Memory,
}

impl EngineKind {
    /// Returns the folder of the engine inside the folder of the store, if it has one.
    pub(super) const fn folder(self) -> Option<&'static str> {
        match self {
            Self::Fjall => Some("fjall"),
            #[cfg(feature = "sled")]
            Self::Sled => Some("sled"),
            Self::Memory => None,
        }
    }
}

/// Opens stores.
#[derive(Debug)]
pub struct OpenStore;

/// A store was not opened.
///
/// Nothing has changed, except that folders may have been created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenStoreError {
    /// The folder cannot be used.
    #[error("folder {} cannot be used: {source}", folder.display())]
    Folder {
        /// The folder.
        folder: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The folder contains the records of another engine. Open it with that engine, or choose an
    /// empty folder.
    #[error(
        "{} was written by another storage engine than the chosen one: set `store` in settings.toml to the engine \
         that this folder is named after",
        found.display()
    )]
    OtherEngine {
        /// The folder of the other engine.
        found: PathBuf,
    },
    /// The engine cannot open the store, because it is damaged or another process has locked it.
    #[error(
        "the store in {} does not open: {reason}. If no other process uses it, `meshwork store salvage` copies all readable records into a new \
         one. Or move it away, and start again: the node fetches its data from other members",
        folder.display()
    )]
    Refused {
        /// The folder.
        folder: PathBuf,
        /// The error of the engine.
        reason: String,
    },
    /// The system could not create the storage thread.
    #[error("the storage thread cannot be started: {source}")]
    NoThread {
        /// The error of the system.
        source: io::Error,
    },
}

impl OpenStore {
    /// Opens or creates the store in `folder`.
    ///
    /// This blocks while the engine reads its journal: tens of milliseconds, or up to seconds after
    /// a crash.
    ///
    /// `on_outcome` is called on the storage thread with the outcome of each batch, see
    /// [`Committer`].
    ///
    /// # Errors
    /// See [`OpenStoreError`].
    pub fn open(
        folder: &Path,
        config: StoreConfig,
        on_outcome: impl FnMut(Outcome) + Send + 'static,
    ) -> Result<(Arc<dyn Store + Send + Sync>, Committer), OpenStoreError> {
        Self::open_with(folder, &config, None, on_outcome)
    }

    /// Does the same as [`open`](Self::open), with the cipher of an encrypted data folder.
    pub fn open_with(
        folder: &Path,
        config: &StoreConfig,
        cipher: Option<Cipher>,
        on_outcome: impl FnMut(Outcome) + Send + 'static,
    ) -> Result<(Arc<dyn Store + Send + Sync>, Committer), OpenStoreError> {
        let free_space: Arc<dyn FreeSpace> = if config.engine == EngineKind::Memory {
            Arc::new(Boundless)
        } else {
            Arc::new(OfFolder::new(folder.to_path_buf()))
        };
        let engine = open_engine(folder, config)?;
        Self::over(engine, free_space, config, cipher, Box::new(on_outcome))
    }

    /// Creates a store over an existing engine, such as a [`Memory`] with faults.
    ///
    /// `config.engine` is ignored.
    ///
    /// # Errors
    /// [`OpenStoreError::NoThread`].
    pub fn over_engine(
        engine: Arc<dyn Engine>,
        config: StoreConfig,
        on_outcome: impl FnMut(Outcome) + Send + 'static,
    ) -> Result<(Arc<dyn Store + Send + Sync>, Committer), OpenStoreError> {
        Self::over(
            engine,
            Arc::new(Boundless),
            &config,
            None,
            Box::new(on_outcome),
        )
    }

    pub(super) fn over(
        engine: Arc<dyn Engine>,
        free_space: Arc<dyn FreeSpace>,
        config: &StoreConfig,
        cipher: Option<Cipher>,
        on_outcome: OnOutcome,
    ) -> Result<(Arc<dyn Store + Send + Sync>, Committer), OpenStoreError> {
        let limits = CommitLimits {
            queue_batches: config.queue_batches.max(1),
            queue_bytes: config.queue_bytes,
            group_bytes: config.group_bytes,
            reserve_bytes: config.reserve_bytes,
            load: load_max(config),
        };
        let mut headroom = Headroom::new(Arc::clone(&free_space), config.reserve_bytes);
        let committer = Committer::start(
            engine.clone(),
            free_space,
            limits,
            cipher.clone(),
            on_outcome,
        )
        .map_err(|source| OpenStoreError::NoThread { source })?;
        headroom.resumes_at = Arc::clone(&committer.shared.resumes_at);
        Ok((
            Arc::new(Records::within(engine, headroom).with_cipher(cipher)),
            committer,
        ))
    }
}

/// Opens the engine that `config` selects, without a storage thread.
pub(super) fn open_engine(
    folder: &Path,
    config: &StoreConfig,
) -> Result<Arc<dyn Engine>, OpenStoreError> {
    salvage::take_place(folder).map_err(|source| OpenStoreError::Folder {
        folder: folder.to_path_buf(),
        source,
    })?;
    let name = config.engine.folder();
    // This also applies to `Memory`. A node with existing records would otherwise start with an
    // empty store, and lose its new records when it stops.
    for other in ENGINE_FOLDERS.iter().filter(|other| name != Some(**other)) {
        let found = folder.join(other);
        if found.exists() {
            return Err(OpenStoreError::OtherEngine { found });
        }
    }
    let Some(name) = name else {
        return Ok(Arc::new(Memory::new(0)));
    };
    open_engine_in(folder.join(name), config)
}

/// Opens or creates an engine in a folder of its own.
pub(super) fn open_engine_in(
    folder: PathBuf,
    config: &StoreConfig,
) -> Result<Arc<dyn Engine>, OpenStoreError> {
    create_folder(&folder).map_err(|source| OpenStoreError::Folder {
        folder: folder.clone(),
        source: explained(&folder, source),
    })?;
    let opened: Result<Arc<dyn Engine>, String> = match config.engine {
        EngineKind::Fjall => {
            FjallEngine::open(&folder, config).map(|engine| Arc::new(engine) as Arc<dyn Engine>)
        }
        #[cfg(feature = "sled")]
        EngineKind::Sled => SledEngine::open(&folder, config.cache_bytes)
            .map(|engine| Arc::new(engine) as Arc<dyn Engine>),
        EngineKind::Memory => Ok(Arc::new(Memory::new(0))),
    };
    // The errors of engines name neither the file that was denied nor its owner.
    opened.map_err(|reason| match platform::within(&folder) {
        Some(source) => OpenStoreError::Folder { folder, source },
        None => OpenStoreError::Refused { folder, reason },
    })
}

/// Creates the folder of an engine and makes its directory entry durable, even if an earlier start
/// has created it and was interrupted.
fn create_folder(folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for above in folder.ancestors().skip(1).take(2) {
        sync_folder(above)?;
    }
    Ok(())
}

impl StoreConfig {
    /// The sizes at which a memtable is full, from the smallest space to the largest.
    pub(super) fn memtable_sizes(&self) -> RangeInclusive<u64> {
        let least = self.memtable_bytes;
        let memory = meshwork_base::platform::memory_bytes()
            .filter(|_| least == Self::default().memtable_bytes);
        least..=least * memory.map_or(1, |bytes| (bytes / (2_048 * MIB)).clamp(1, 8))
    }
}

/// Returns the maximum usage of an engine that keeps up with its writes. For each space, this is
/// the collected records, twice as many that are being written to tables, and one large batch.
fn load_max(config: &StoreConfig) -> EngineLoad {
    let gathered = config.memtable_sizes().end().saturating_mul(4);
    let spaces = gathered.saturating_mul(Space::ALL.len() as u64);
    EngineLoad {
        memory_bytes: config
            .cache_bytes
            .saturating_add(spaces)
            .saturating_add(BATCH_BYTES_MAX),
        journal_bytes: 512 * MIB,
        flush_age: Duration::from_secs(30),
    }
}

/// The folders of all engines, whether they are compiled in or not.
pub(super) const ENGINE_FOLDERS: [&str; 2] = ["fjall", "sled"];

const MIB: u64 = 1024 * 1024;
