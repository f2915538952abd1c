//! Ends the waiting calls of one handle, while the leaf keeps running.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::leaf::Leaf;
use crate::state::Shared;

/// Cancels the syncs and downloads of a handle from [`Leaf::cancellable`].
#[derive(Clone, Debug)]
pub struct Canceller {
    shared: Arc<Shared>,
    is_cancelled: Arc<AtomicBool>,
}

impl Leaf {
    /// Returns another handle of this leaf, whose syncs and downloads any thread can cancel.
    pub fn cancellable(&self) -> (Self, Canceller) {
        let canceller = Canceller {
            shared: Arc::clone(&self.shared),
            is_cancelled: Arc::default(),
        };

        let mut handle = self.clone();
        handle.canceller = Some(canceller.clone());
        (handle, canceller)
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        let canceller = self.canceller.as_ref();
        canceller.is_some_and(|it| it.is_cancelled.load(Ordering::Relaxed))
    }
}

impl Canceller {
    /// Makes the present and later syncs and downloads of the handle fail as after their timeout.
    /// A download through another handle continues a cancelled one.
    pub fn cancel(&self) {
        // With the lock, a caller cannot miss the flag between its check and its wait.
        let state = self.shared.lock();
        self.is_cancelled.store(true, Ordering::Relaxed);
        drop(state);

        self.shared.changed.notify_all();
    }
}
