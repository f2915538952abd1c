//! The durable store: the engines, the storage thread in front of them, and the data folder around
//! them.
//!
//! Reads are direct calls of a [`Store`](meshwork_sync::Store). Writes pass through the
//! [`Committer`]. Its thread combines all batches that arrive while the disk is busy, makes them
//! durable with one flush, and then reports them in order.
//!
//! ```
//! use meshwork_store::{OpenStore, Outcome, StoreConfig};
//! use meshwork_sync::{Batch, Space};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! let (sender, answers) = std::sync::mpsc::sync_channel(16);
//! let on_outcome = move |outcome| sender.send(outcome).expect("the receiver outlives the store");
//! let (store, committer) = OpenStore::open(folder.path(), StoreConfig::default(), on_outcome)?;
//!
//! let mut batch = Batch::default();
//! batch.put(Space::Objects, b"likes", b"1");
//! committer.submit(7, batch)?;
//! assert_eq!(answers.recv()?, Outcome::Stored { id: 7 });
//! assert_eq!(store.get(Space::Objects, b"likes")?, Some(b"1".to_vec()));
//! committer.close()?;
//! # Ok(())
//! # }
//! ```
#![allow(missing_docs, clippy::missing_errors_doc, reason = "an inner layer")]

mod committer;
pub mod content;
mod data_dir;
pub mod encryption;
mod engine;
mod existing;
pub mod file_value;
mod fjall_batches;
mod fjall_brake;
mod fjall_creation;
mod fjall_engine;
mod fjall_freed;
mod fjall_journal;
mod fjall_lookup;
mod fjall_memtables;
mod fjall_prefill;
mod fjall_reclaim;
mod fjall_remains;
mod fjall_settling;
mod fjall_sums;
mod folder_format;
mod free_space;
mod group;
#[doc(hidden)]
pub mod internals;
mod load_watch;
mod marker;
mod memory;
mod open;
mod reclaim_pace;
mod records;
mod salvage;
mod seal;
#[cfg(feature = "sled")]
mod sled_engine;
#[cfg(feature = "sled")]
mod sled_log;
#[cfg(feature = "sled")]
mod sled_remains;
#[cfg(feature = "sled")]
mod sled_replay;
mod spare;
mod storage_thread;
#[cfg(test)]
pub(crate) mod tests;

pub use committer::{
    BATCH_BYTES_MAX, CloseStore, Committer, KEY_BYTES_MAX, Outcome, StoreFailure, SubmitBatch,
};
pub use data_dir::{DataDir, OpenDataDir, Opened, Origin};
pub use engine::{CommitGroup, Engine, EngineLoad, ReadEngine, Settled};
pub use fjall_engine::FjallEngine;
pub use free_space::{FreeSpace, Headroom};
pub use group::Group;
pub use marker::CopySign;
#[cfg(feature = "planted")]
pub use memory::slow_disks;
pub use memory::{Fault, Memory, Survives};
pub use meshwork_base::platform::{explained, write_atomically};
pub use open::{EngineKind, OpenStore, OpenStoreError, StoreConfig};
pub use records::Records;
pub use salvage::{Remains, SalvageStore, check_store, salvage_store};
#[cfg(feature = "sled")]
pub use sled_engine::SledEngine;
