//! Figures about the contents of a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meshwork_base::locked::Locked;
use meshwork_protocol::FilesStatus;
use serde::{Deserialize, Serialize};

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
    reads: AtomicU64,
    local_reads: AtomicU64,
}

/// The use of a member's space for the contents of files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RoomUsage {
    /// Size of the required copies on the member, in bytes.
    pub kept_bytes: u64,
    /// Size of its further copies, which it deletes by their use, in bytes.
    pub cached_bytes: u64,
    /// Its space for required copies, in bytes. A member with less than 128 MiB offers none.
    pub room_bytes: u64,
    /// Its space for further copies, in bytes. A warm server also uses its free room for them.
    pub cache_bytes: u64,
    /// The free space on its disk, without the reserve for keys, in bytes.
    pub disk_free_bytes: u64,
    /// Number of its contents that have fewer required copies than they should, up to 100,000.
    pub short: u64,
    /// Number of reads of files through it since its start. A warm server also counts the reads of
    /// other members.
    pub reads: u64,
    /// Number of those for which it had the content.
    pub warm_reads: u64,
}

impl RoomUsage {
    /// Returns the part of the room that is free for further required copies, in bytes.
    #[must_use]
    pub const fn free_bytes(&self) -> u64 {
        self.room_bytes.saturating_sub(self.kept_bytes)
    }
}

/// The contents on this node, or in its synced folders, that no safe place has yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnsafeContents {
    pub count: u64,
    pub bytes: u64,
}

/// The place at which a read has found its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadPlace {
    Here,
    Elsewhere,
}

/// The contents on a node, and the room for more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ContentTotals {
    pub(crate) contents: u64,
    /// The required copies.
    pub(crate) kept_bytes: u64,
    /// All others.
    pub(crate) cached_bytes: u64,
    pub(crate) room_bytes: u64,
    /// Whether the room is large enough to be offered.
    pub(crate) offers_room: bool,
    pub(crate) cache_bytes: u64,
    pub(crate) disk_bytes: u64,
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

    pub(crate) fn note_read(&self, place: ReadPlace) {
        self.reads.fetch_add(1, Ordering::Relaxed);
        if place == ReadPlace::Here {
            self.local_reads.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn usage(&self) -> RoomUsage {
        let totals = *self.totals.lock();
        let held_bytes = totals.kept_bytes + totals.cached_bytes;
        RoomUsage {
            kept_bytes: totals.kept_bytes,
            cached_bytes: totals.cached_bytes,
            room_bytes: if totals.offers_room {
                totals.room_bytes
            } else {
                0
            },
            cache_bytes: totals.cache_bytes,
            disk_free_bytes: totals.disk_bytes.saturating_sub(held_bytes),
            short: totals.short,
            warm_reads: self.local_reads.load(Ordering::Relaxed),
            reads: self.reads.load(Ordering::Relaxed),
        }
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
