//! Renews the marker of the data folder while the node writes.
//!
//! If an older state of the folder is restored later, the node recognizes it, even after a crash.

use std::sync::Arc;
use std::time::{Duration, Instant};

use meshwork_base::internals::tasks::spawn_blocking;
use meshwork_base::locked::Locked;
use meshwork_protocol::Node;
use meshwork_store::DataDir;
use meshwork_sync::Change;
use tokio::task::JoinHandle;

/// The data folder, and the time of its last marker.
#[derive(Debug)]
pub(super) struct FolderMarker {
    /// Marked by a thread that may block on the disk. The driver keeps the value for the lock on
    /// the folder.
    dir: Arc<Locked<DataDir>>,
    last: Instant,
    state: MarkState,
}

#[derive(Debug)]
enum MarkState {
    /// Nothing was written since the last marker.
    Idle,
    Written,
    /// The store must first write the next generation.
    Stores,
    Marks(JoinHandle<()>),
}

/// The greatest age of an older state that the node may mistake for the latest one after a crash.
/// Each marker costs four small syncs.
const EVERY: Duration = Duration::from_secs(60);

/// The id that the core returns after the records of a marker are durable. No invite has this id.
const KEPT: u64 = u64::MAX;

impl FolderMarker {
    pub(super) fn new(dir: DataDir, now: Instant) -> Self {
        Self {
            dir: Arc::new(Locked::new(dir)),
            last: now,
            state: MarkState::Idle,
        }
    }

    /// Records that data is being written, and begins a new marker if one is due.
    pub(super) fn written(&mut self, now: Instant, node: &mut Node) {
        if let MarkState::Marks(marking) = &self.state
            && marking.is_finished()
        {
            self.state = MarkState::Idle;
        }
        if matches!(self.state, MarkState::Idle) {
            self.state = MarkState::Written;
        }
        let due = now.saturating_duration_since(self.last) >= EVERY;
        if !due || !matches!(self.state, MarkState::Written) {
            return;
        }
        self.last = now;
        self.state = MarkState::Stores;
        let batch = self.dir.lock().next_generation();
        let mut left = batch.changes.len() as u64;
        for change in batch.changes {
            left -= 1;
            if let Change::Put { space, key, value } = change {
                let replication = node.replication_mut();
                replication.keep(KEPT - left, space, key, value);
            }
        }
    }

    /// Continues with the marker after its records are durable.
    pub(super) fn kept(&mut self, id: u64) {
        if id != KEPT || !matches!(self.state, MarkState::Stores) {
            return;
        }
        let dir = Arc::clone(&self.dir);
        let mark = move || {
            if let Err(error) = dir.lock().confirm() {
                tracing::warn!(%error, "writing the marker of the data folder failed");
            }
        };
        self.state = MarkState::Marks(spawn_blocking(mark));
    }

    /// Returns the folder after the last marker in progress is complete.
    pub(super) async fn end(self) -> Arc<Locked<DataDir>> {
        if let MarkState::Marks(marking) = self.state
            && let Err(error) = marking.await
        {
            tracing::warn!(%error, "writing the marker of the data folder was interrupted");
        }
        self.dir
    }
}
