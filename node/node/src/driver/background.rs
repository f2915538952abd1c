//! Work that a node does beside its driver, such as keeping SQL views up to date.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The background work of a node, which ends before the node counts as stopped.
#[derive(Debug, Default)]
pub struct BackgroundWork {
    /// Cancelled when the application has dropped its last handle.
    unused: CancellationToken,
    /// Each task holds a receiver.
    tasks: watch::Sender<()>,
}

/// A part of the background work. Dropping it ends the part.
#[derive(Debug)]
pub(crate) struct BackgroundTask {
    unused: CancellationToken,
    _task: watch::Receiver<()>,
}

impl BackgroundWork {
    /// Returns a guard for the handles of the application. When the last copy is dropped, the
    /// background work ends, and then the node.
    pub(crate) fn in_use(&self) -> Arc<DropGuard> {
        Arc::new(self.unused.clone().drop_guard())
    }

    pub(crate) fn begin(&self) -> BackgroundTask {
        BackgroundTask {
            unused: self.unused.clone(),
            _task: self.tasks.subscribe(),
        }
    }

    /// Waits until all parts have ended.
    pub(crate) async fn ended(&self) {
        self.tasks.closed().await;
    }
}

impl BackgroundTask {
    /// Waits until the application has dropped its last handle.
    pub(crate) async fn is_over(&self) {
        self.unused.cancelled().await;
    }
}
