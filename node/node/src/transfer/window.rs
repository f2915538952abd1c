//! Lets a reader pass through a content that cannot stay on this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meshwork_store::content::ContentId;
use meshwork_store::internals::PassingContent;

use super::Contents;
use super::reader::FetchedContent;

/// The groups of a content that lie just ahead of a reader, in memory.
#[derive(Debug)]
pub(super) struct ReadWindow {
    passing: PassingContent,
    pub(super) fetched: FetchedContent,
    /// The group at which the reader began, and the one that it has read last.
    first: u64,
    position: AtomicU64,
    /// Each window of the node holds a clone.
    windows: Arc<()>,
}

/// The number of groups ahead of a reader: up to 8 MiB, and 64 MiB for all readers, but at least 256 KiB.
const AHEAD_MAX: u64 = 512;
const ALL_AHEAD_MAX: u64 = 4_096;
const AHEAD_MIN: u64 = 16;
/// The number of groups after which a reader needs a new window, because the pages of 1 GiB take 2 MiB.
const GROUPS_MAX: u64 = 1 << 16;

impl ReadWindow {
    pub(super) fn new(contents: &Contents, id: ContentId, first: u64) -> Self {
        let passing = PassingContent::new(contents.store(), id);
        Self {
            fetched: FetchedContent::new(Arc::clone(passing.content())),
            passing,
            first,
            position: AtomicU64::new(first),
            windows: Arc::clone(&contents.0.windows),
        }
    }

    /// Moves the window to a group, and drops those before it. Returns `false` if the reader has skipped,
    /// so that a new window has to end the requests for the old position.
    pub(super) fn advance_to(&self, group: u64) -> bool {
        let position = self.position.load(Ordering::Relaxed);
        let is_next = (position..=position + AHEAD_MAX).contains(&group);
        if !is_next || group - self.first >= GROUPS_MAX {
            return false;
        }

        self.position.store(group, Ordering::Relaxed);
        self.passing.drop_before(group);
        true
    }

    /// The number of groups to fetch ahead of the reader.
    pub(super) fn ahead(&self) -> u64 {
        let windows = Arc::strong_count(&self.windows) as u64 - 1;
        (ALL_AHEAD_MAX / windows.max(1)).clamp(AHEAD_MIN, AHEAD_MAX)
    }
}
