//! Bounds the bytes that concurrent reads request from distant replicas.

use std::collections::BTreeSet;

use crate::coordinator::reads::pending::PendingRead;
use crate::local_node::LocalNode;

/// The reads with a source. Clients have their own window, so that no mirror delays them.
#[derive(Debug, Default)]
pub(in crate::coordinator) struct ValueWindows {
    clients: ValueWindow,
    background: ValueWindow,
}

#[derive(Debug, Default)]
pub(super) struct ValueWindow {
    pub(super) reads: usize,
    /// The expected size of a long answer. It rises at once, and falls gradually.
    pub(super) answer_bytes: Option<usize>,
    /// The reads of withheld values that wait for a place.
    pub(super) queued: BTreeSet<u64>,
}

/// The size of a window: half of the queue of a link.
const WINDOW_BYTES: usize = 4 << 20;

impl ValueWindows {
    pub(super) const fn of(&mut self, read: &PendingRead) -> &mut ValueWindow {
        match read.is_background() {
            true => &mut self.background,
            false => &mut self.clients,
        }
    }

    /// Gives a read a place in its window. Returns whether it has one.
    pub(super) fn admit(&mut self, read: &mut PendingRead, node: &LocalNode) -> bool {
        let window = self.of(read);
        if !read.is_in_window && read.needs_value() && window.has_room(node) {
            read.is_in_window = true;
            window.reads += 1;
        }
        read.is_in_window
    }
}

impl ValueWindow {
    pub(super) fn has_room(&self, node: &LocalNode) -> bool {
        let fitting = self.answer_bytes.map_or(16, |bytes| WINDOW_BYTES / bytes);
        self.reads < fitting.clamp(2, 128) || !node.has_distant_replica()
    }
}
