//! Figures about the contents of a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meshwork_base::locked::Locked;
use meshwork_protocol::FilesStatus;

use super::safety::UnsafeContents;

/// The figures that a node publishes about its contents.
#[derive(Debug, Default)]
pub(crate) struct ContentFigures {
    totals: Locked<ContentTotals>,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    /// Each open stream that has sent groups holds a clone.
    pub(super) sending: Arc<()>,
    freed: AtomicU64,
    collected: AtomicU64,
}

/// The contents on a node when they were last counted, and the room for more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ContentTotals {
    pub(crate) contents: u64,
    /// The contents that placement selects this node for.
    pub(crate) kept_bytes: u64,
    /// All others.
    pub(crate) cached_bytes: u64,
    pub(crate) room_bytes: u64,
    /// The contents that too few members keep.
    pub(crate) short: u64,
    /// Those of them that only this node has.
    pub(crate) alone: u64,
    pub(crate) alone_bytes: u64,
    pub(crate) not_safe: UnsafeContents,
}

/// The reason why a node has deleted a content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeletedContent {
    /// No file refers to it.
    Unused,
    /// Other members keep it.
    Spare,
}

impl ContentFigures {
    pub(crate) fn set_totals(&self, totals: ContentTotals) {
        *self.totals.lock() = totals;
    }

    pub(crate) fn note_deleted(&self, reason: DeletedContent) {
        let count = match reason {
            DeletedContent::Unused => &self.collected,
            DeletedContent::Spare => &self.freed,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn unsafe_contents(&self) -> UnsafeContents {
        self.totals.lock().not_safe
    }

    pub(crate) fn is_sending(&self) -> bool {
        Arc::strong_count(&self.sending) > 1
    }

    pub(super) fn note_sent(&self, bytes: u64) {
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn note_received(&self, bytes: u64) {
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn status(&self) -> FilesStatus {
        let totals = *self.totals.lock();
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        FilesStatus {
            contents: totals.contents,
            kept_bytes: totals.kept_bytes,
            cached_bytes: totals.cached_bytes,
            room_bytes: totals.room_bytes,
            short: totals.short,
            alone: totals.alone,
            alone_bytes: totals.alone_bytes,
            sent_bytes: read(&self.sent_bytes),
            received_bytes: read(&self.received_bytes),
            freed: read(&self.freed),
            collected: read(&self.collected),
        }
    }
}
