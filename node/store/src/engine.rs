//! The interface to storage engines, and their errors.

use std::any::Any;
use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use meshwork_sync::{Record, Space};

use super::free_space::FreeSpace;
use super::group::Group;

/// The progress of an engine's maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Settled {
    /// Records in memory are being written to tables.
    Writes,
    /// [`Engine::merge`] would free much disk space.
    MayMerge,
    /// There is no more maintenance to do.
    Rests,
}

/// A storage engine with ordered records in a few spaces, which are changed by durable groups.
///
/// One thread calls [`commit`](Engine::commit), while any thread can read at the same time. An
/// engine does not handle the checksums of records: it receives values with a checksum, and
/// [`Records`](super::Records) verifies the values that it returns.
pub trait Engine: Debug + Send + Sync {
    /// Makes a group durable as a whole or not at all, and then visible to reads.
    ///
    /// This blocks until the disk has confirmed the write.
    ///
    /// # Errors
    /// See [`CommitGroup`]. After `Full`, call [`Engine::recover`] before the next commit. After
    /// `Fatal`, no more commits are possible.
    fn commit(&self, group: &Group) -> Result<(), CommitGroup>;

    /// Returns the value of `key`.
    ///
    /// # Errors
    /// See [`ReadEngine`].
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadEngine>;

    /// Returns up to `records_max` records with this prefix, after the key `after`, in the order of
    /// their keys.
    ///
    /// # Errors
    /// See [`ReadEngine`].
    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadEngine>;

    /// Enables writes again after [`CommitGroup::Full`], if necessary by opening the engine again.
    ///
    /// Reads wait meanwhile.
    ///
    /// # Errors
    /// The error of the engine. The caller tries again before the next commit.
    fn recover(&self) -> Result<(), String>;

    /// Returns `None` if a group can be committed now, or the time until the next check.
    ///
    /// This creates backpressure. If groups arrived faster than the engine can write its tables,
    /// the waiting data would fill memory and disk. Without this call, [`commit`](Engine::commit)
    /// itself waits.
    ///
    /// # Errors
    /// [`CommitGroup::Halted`] if waiting would be futile.
    fn wait_for(&self, _group: &Group) -> Result<Option<Duration>, CommitGroup> {
        Ok(None)
    }

    /// Checks whether the engine still accepts groups, as far as this is known without a commit.
    ///
    /// # Errors
    /// [`CommitGroup::Halted`].
    fn check(&self) -> Result<(), CommitGroup> {
        Ok(())
    }

    /// Frees the disk space of unfinished background work, and uses no more until
    /// [`Engine::recover`].
    ///
    /// Reads continue.
    ///
    /// # Errors
    /// The error of the engine. The caller tries again.
    fn rest(&self) -> Result<(), String> {
        Ok(())
    }

    /// Performs one step of maintenance, for a time with few writes.
    ///
    /// It writes records in memory to tables, which frees journals. After that, if the journal is
    /// long, the engine may be opened again, during which reads wait for some tenths of a second.
    ///
    /// # Errors
    /// [`CommitGroup::Halted`].
    fn settle(&self) -> Result<Settled, CommitGroup> {
        Ok(Settled::Rests)
    }

    /// Frees the disk space of deleted records, unless this needs more space than is free.
    ///
    /// This blocks for seconds, while other threads can read and write.
    ///
    /// # Errors
    /// The error of the engine. Nothing has changed.
    fn merge(&self, _bytes_free: u64) -> Result<(), String> {
        Ok(())
    }

    /// Returns the disk space that the engine has set aside for deletions, in bytes.
    ///
    /// With `Some`, the engine supports [`Engine::reclaim`], and accepts groups while it rests.
    fn spare_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns up to so many of the [spare bytes](Engine::spare_bytes) to the file system.
    fn release_spare(&self, _bytes: u64) {}

    /// Frees the space of journals and deleted records on a full disk, and then rests.
    ///
    /// Returns whether tables were merged. No group may be committed meanwhile.
    ///
    /// # Errors
    /// The error of the engine. No record has changed.
    fn reclaim(&self, _free_space: &dyn FreeSpace) -> Result<bool, String> {
        Ok(false)
    }

    /// Returns the memory and disk usage.
    ///
    /// This never waits for the disk.
    fn load(&self) -> EngineLoad {
        EngineLoad::default()
    }

    /// Flushes all data and closes the files.
    ///
    /// Later calls fail, and a second close has no effect.
    ///
    /// # Errors
    /// The error of the engine. All acknowledged data are durable nevertheless.
    fn close(&self) -> Result<(), String>;
}

/// The memory and disk usage of an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EngineLoad {
    /// Memory for the cache and for records that are not in a table yet, in bytes.
    pub memory_bytes: u64,
    /// Size of the journals on disk, in bytes. After a crash, the next start reads them.
    pub journal_bytes: u64,
    /// Time that the oldest records that are due for a table have waited, or zero if there are
    /// none.
    pub flush_age: Duration,
}

/// A group was not made durable.
///
/// It may or may not exist after a restart, as after any crash.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CommitGroup {
    /// The disk is full. Reads continue, and writes continue after [`Engine::recover`].
    #[error("the disk is full")]
    Full,
    /// The engine has stopped after an error in the background, and has written nothing of this
    /// group. It does not report the error. If the disk is nearly full, this was the cause, and the
    /// error is handled like `Full`. Otherwise it is handled like `Fatal`.
    #[error("the store stopped: {reason}")]
    Halted {
        /// The error of the engine.
        reason: String,
    },
    /// The engine or the disk failed, usually during a flush. A flush is never repeated, because
    /// the kernel may have dropped the pages and report success the second time (Rebello et al.,
    /// "Can applications recover from fsync failures?", ATC 2020).
    #[error("the store failed: {reason}")]
    Fatal {
        /// The error of the engine.
        reason: String,
    },
}

/// A read failed in the engine.
///
/// Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadEngine {
    /// A checksum in the files of the engine is wrong.
    #[error("a block is damaged: {reason}")]
    Damaged {
        /// The error of the engine.
        reason: String,
    },
    /// The disk failed, the engine panicked or was closed, or there was another error.
    #[error("{reason}")]
    Failed {
        /// The error of the engine.
        reason: String,
    },
}

impl CommitGroup {
    /// The engine was closed, or is closed because it could not be opened again.
    pub(super) fn closed() -> Self {
        Self::Halted {
            reason: "it is closed".into(),
        }
    }
}

impl ReadEngine {
    pub(super) fn closed() -> Self {
        Self::Failed {
            reason: "the store is closed".into(),
        }
    }
}

/// Runs code of an engine that may panic on damaged files, and converts a panic into an error.
///
/// Data from a disk must never make a node panic, but neither engine guarantees this. This requires
/// `panic = "unwind"`, the default.
pub(super) fn catch_panic<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(call)).map_err(|payload| {
        let text = panic_text(payload.as_ref());
        format!("the storage engine panicked: {text}")
    })
}

fn panic_text(payload: &(dyn Any + Send)) -> &str {
    payload
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| payload.downcast_ref::<&str>().copied())
        .unwrap_or("no text")
}
