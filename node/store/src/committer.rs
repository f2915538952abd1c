//! The interface to the storage thread, which combines batches while the disk is busy, makes them
//! durable with one flush, and reports them in order.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};

use meshwork_base::internals::tasks::with_node_span;
use meshwork_cipher::Cipher;
use meshwork_sync::{Batch, Change};

use super::engine::{Engine, EngineLoad};
use super::free_space::FreeSpace;
use super::group::batch_bytes;
use super::storage_thread::{CommitLimits, OnOutcome, QueuedBatch, Reserve, StoreShared, Worker};

/// The entry to the store for writes.
///
/// A single thread behind it performs all of them.
///
/// [`submit`](Self::submit) never blocks. The outcome of every accepted batch is reported once, in
/// the order of submission, by calling the function that was given to
/// [`OpenStore::open`](super::OpenStore::open). This happens on the storage thread. If the function
/// blocks, the thread waits, the queue fills, and `submit` returns [`SubmitBatch::Busy`]. A driver
/// passes a function that sends into a bounded channel, for instance with
/// `tokio::sync::mpsc::Sender::blocking_send`, and continues to receive until
/// [`close`](Self::close) has returned.
///
/// **After a failure, nothing is stored until the driver has handled it.** Later batches may depend
/// on the failed one, so all batches that were submitted before
/// [`resume_after`](Self::resume_after) fail with [`StoreFailure::Skipped`].
///
/// If the committer is dropped without `close`, the thread stores all submitted batches, closes the
/// engine, and ends.
#[derive(Debug)]
pub struct Committer {
    engine: Arc<dyn Engine>,
    queue: SyncSender<QueuedBatch>,
    pub(super) shared: Arc<StoreShared>,
    queue_bytes_max: u64,
    reserve_bytes: u64,
    thread: JoinHandle<Result<(), String>>,
}

/// The outcome of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The batch is durable and visible to reads.
    Stored {
        /// The id of the batch.
        id: u64,
    },
    /// The batch was not made durable, and must not be acknowledged to anyone. Reads do not see it,
    /// except with `sled`, where they may. It may or may not exist after a restart, like a write
    /// during a power failure.
    StoreFailed {
        /// The id of the batch.
        id: u64,
        /// The reason.
        reason: StoreFailure,
    },
}

/// The reason why a batch was not stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreFailure {
    /// The disk is full or nearly full. Report this to the writer, and call
    /// [`Committer::resume_after`]. The free space is checked again for each batch.
    #[error("the disk is full: {bytes_free} bytes free, {bytes_needed} needed")]
    Full {
        /// Free space on the file system, in bytes.
        bytes_free: u64,
        /// Required free space for this batch, including the reserve, in bytes.
        bytes_needed: u64,
    },
    /// There is free space again after a full disk, but the engine failed to open. After
    /// [`Committer::resume_after`], this is tried again with each batch. Reads fail meanwhile.
    #[error("the store did not open again after a full disk: {reason}")]
    NotRecovered {
        /// The error of the engine.
        reason: String,
    },
    /// An earlier batch failed. If the batch is still valid, submit it again after
    /// [`Committer::resume_after`].
    #[error("the earlier batch {failed} failed")]
    Skipped {
        /// The id of the failed batch.
        failed: u64,
    },
    /// The disk or the engine failed, and the store accepts no more writes from this process. Stop
    /// the node. All acknowledged data are on the disk, as far as the disk is reliable.
    #[error("the store is read-only: {reason}")]
    ReadOnly {
        /// The first error of the engine.
        reason: String,
    },
}

/// A batch was not accepted.
///
/// Nothing has changed, and there will be no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitBatch {
    /// The queue is full (backpressure). An outcome of an earlier batch will follow. Submit this
    /// batch again after that.
    #[error("the storage queue is full")]
    Busy {
        /// The batch, for another attempt.
        batch: Arc<Batch>,
    },
    /// The storage thread has ended, because of a bug or a panic in the function that receives the
    /// outcomes. Stop the node.
    #[error("the storage thread has ended")]
    Stopped,
    /// A key is empty or longer than [`KEY_BYTES_MAX`], which is an error of the caller.
    #[error("a key of {bytes} bytes cannot be stored")]
    Key {
        /// The length of the key, in bytes.
        bytes: usize,
    },
    /// The batch exceeds [`BATCH_BYTES_MAX`], which is an error of the caller.
    #[error("a batch of {bytes} bytes cannot be stored")]
    TooLarge {
        /// The size of the batch, in bytes.
        bytes: u64,
    },
}

/// The store did not close cleanly.
///
/// All acknowledged data are durable nevertheless.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CloseStore {
    /// The engine failed while closing.
    #[error("the store did not close: {reason}")]
    Engine {
        /// The error of the engine.
        reason: String,
    },
    /// The storage thread panicked, because of a bug in it or in the function that receives the
    /// outcomes.
    #[error("the storage thread panicked")]
    Panicked,
}

/// Free space for some small writes, in bytes.
const SMALL_WRITES_BYTES: u64 = 1 << 20;

/// Maximum length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 1_100;

/// Maximum size of a batch with its keys, values and their overhead, in bytes. 1 GiB is far more
/// than a node collects.
pub const BATCH_BYTES_MAX: u64 = 1024 * 1024 * 1024;

impl Committer {
    pub(super) fn start(
        engine: Arc<dyn Engine>,
        free_space: Arc<dyn FreeSpace>,
        limits: CommitLimits,
        cipher: Option<Cipher>,
        on_outcome: OnOutcome,
    ) -> std::io::Result<Self> {
        let (queue, waiting) = sync_channel(limits.queue_batches);
        let worker = Worker::new(
            engine.clone(),
            free_space,
            limits,
            waiting,
            cipher,
            on_outcome,
        );
        let shared = worker.shared();
        let thread = thread::Builder::new()
            .name("meshwork-store".into())
            .spawn(with_node_span(move || worker.run()))?;
        Ok(Self {
            engine,
            queue,
            shared,
            queue_bytes_max: limits.queue_bytes,
            reserve_bytes: limits.reserve_bytes,
            thread,
        })
    }

    /// Queues a batch.
    ///
    /// Its [`Outcome`] contains the same `id`. Ids must be ascending, and lower than `u64::MAX`.
    ///
    /// This never blocks. An empty batch is reported after all earlier ones, and does not cause a
    /// flush.
    ///
    /// # Errors
    /// See [`SubmitBatch`].
    pub fn submit(&self, id: u64, batch: impl Into<Arc<Batch>>) -> Result<(), SubmitBatch> {
        self.queue(id, batch.into(), Reserve::Stays)
    }

    /// Queues a batch of changes that were accepted while there was enough free space. It may use
    /// most of the reserve.
    pub fn submit_admitted(&self, id: u64, batch: Arc<Batch>) -> Result<(), SubmitBatch> {
        self.queue(id, batch, Reserve::LeavesPart)
    }

    /// Queues a batch of the strong group. It may use a quarter of the reserve, for deletions.
    pub fn submit_strong(&self, id: u64, batch: Arc<Batch>) -> Result<(), SubmitBatch> {
        self.queue(id, batch, Reserve::LeavesMost)
    }

    /// Queues a small batch that a node needs in order to start. It may use the whole reserve.
    pub fn submit_first(&self, id: u64, batch: Batch) -> Result<(), SubmitBatch> {
        self.queue(id, Arc::new(batch), Reserve::MayBeUsed)
    }

    fn queue(&self, id: u64, batch: Arc<Batch>, reserve: Reserve) -> Result<(), SubmitBatch> {
        let bytes = check(&batch)?;
        let queued = self.shared.queued_bytes.fetch_add(bytes, Ordering::AcqRel);
        // A batch that is larger than the whole queue is accepted when it is the only one.
        if queued > 0 && queued.saturating_add(bytes) > self.queue_bytes_max {
            self.shared.release(bytes);
            return Err(SubmitBatch::Busy { batch });
        }
        let waiting = QueuedBatch {
            id,
            batch,
            bytes,
            reserve,
            resumed_after: self.shared.resumed_after.load(Ordering::Acquire),
        };
        self.queue.try_send(waiting).map_err(|error| {
            self.shared.release(bytes);
            match error {
                TrySendError::Full(waiting) => SubmitBatch::Busy {
                    batch: waiting.batch,
                },
                TrySendError::Disconnected(_) => SubmitBatch::Stopped,
            }
        })
    }

    /// Confirms that the failure of batch `failed` was handled, so that later batches do not depend
    /// on it.
    ///
    /// Call this for each [`StoreFailure::Full`] and [`StoreFailure::NotRecovered`]. It has no
    /// effect unless `failed` is the last batch that was not merely skipped.
    pub fn resume_after(&self, failed: u64) {
        self.shared.resumed_after.store(failed, Ordering::Release);
    }

    /// Returns the memory and disk usage of the engine.
    ///
    /// This never waits for the disk.
    #[must_use]
    pub fn load(&self) -> EngineLoad {
        self.engine.load()
    }

    /// Returns the free space that is required before writes are accepted again after a full disk,
    /// in bytes, or `None` while they are accepted.
    #[must_use]
    pub fn bytes_needed(&self) -> Option<u64> {
        Some(self.shared.bytes_needed.load(Ordering::Acquire)).filter(|bytes| *bytes > 0)
    }

    /// Returns the free space that the node currently requires for writes, in bytes.
    #[must_use]
    pub fn bytes_least(&self) -> u64 {
        let least = self.reserve_bytes.saturating_add(SMALL_WRITES_BYTES);
        self.bytes_needed().unwrap_or_default().max(least)
    }

    /// Stores and reports all submitted batches, closes the engine, and waits for the thread.
    ///
    /// This blocks for as long as the disk takes.
    ///
    /// Reads of the store fail from then on, and its folder can be opened again.
    ///
    /// # Errors
    /// See [`CloseStore`].
    pub fn close(self) -> Result<(), CloseStore> {
        let Self { queue, thread, .. } = self;
        drop(queue);
        match thread.join() {
            Ok(closed) => closed.map_err(|reason| CloseStore::Engine { reason }),
            Err(_panic) => Err(CloseStore::Panicked),
        }
    }
}

fn check(batch: &Batch) -> Result<u64, SubmitBatch> {
    for change in &batch.changes {
        let (Change::Put { key, .. } | Change::Delete { key, .. }) = change;
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(SubmitBatch::Key { bytes: key.len() });
        }
    }
    match batch_bytes(batch) {
        bytes if bytes > BATCH_BYTES_MAX => Err(SubmitBatch::TooLarge { bytes }),
        bytes => Ok(bytes),
    }
}
