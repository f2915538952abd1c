//! Watches, cursors and topics.

use meshwork_dht::Partition;
use meshwork_membership::Time;

#[cfg(doc)]
use crate::Output;
use crate::key::{Key, Prefix};
use crate::replication::Replication;
use crate::watch::recent::{ChangedSince, Cursor, LostPlace};
use crate::watch::topics::PublishError;

impl Replication {
    /// Whether all changes are durable, or the disk accepts no more.
    #[must_use]
    pub fn is_stored(&self) -> bool {
        self.node.io.is_stored()
    }

    /// Two numbers that increase whenever the answer of [`changed_since`](Self::changed_since) may
    /// have changed.
    #[must_use]
    pub fn changes_settled(&self) -> (u64, u64) {
        self.node.watch.changes_settled()
    }

    /// Stores the order of changes, so that cursors remain valid in the next run.
    ///
    /// Call it before the node is stopped.
    pub fn write_down_changes(&mut self) {
        self.node.watch.write_down_changes(&mut self.node.io)
    }

    /// Starts to report changes under `prefix` with [`Output::Changed`].
    pub fn watch(&mut self, prefix: Prefix) {
        self.node
            .watch
            .watch(prefix, &mut self.node.io, &mut self.node.storage)
    }

    /// Ends one [`Replication::watch`] of `prefix`.
    pub fn unwatch(&mut self, prefix: &Prefix) {
        self.node.watch.unwatch(prefix, &mut self.node.io)
    }

    /// Publishes a message to all present subscribers of a topic, on all nodes.
    ///
    /// # Errors
    /// [`PublishError`] if the message was not published.
    pub fn publish(
        &mut self,
        (now, wall_ms): (Time, u64),
        topic: Key,
        bytes: Vec<u8>,
    ) -> Result<(), PublishError> {
        self.node.io.look_at_clock(now, wall_ms);
        self.node
            .watch
            .publish(topic, bytes, &mut self.node.io, &self.node.policies)
    }

    /// Returns the present place in the order of changes.
    ///
    /// A client reads all keys under a prefix, and can then continue with the changes since this
    /// cursor.
    ///
    /// Returns `None` for a moment until the disk has stored the previous changes.
    #[must_use]
    pub fn cursor(&self, prefix: &Prefix) -> Option<Cursor> {
        let cursor = self.node.watch.cursor(self.heard_since(prefix))?;
        // A cursor from before a pending invalidation would make its caller ask again at once.
        self.changed_since(prefix, cursor).is_ok().then_some(cursor)
    }

    /// The place in the order of changes behind all changes on this node so far, some of which may
    /// not be durable yet.
    #[must_use]
    pub fn last_change(&self) -> Cursor {
        self.node.watch.last_change()
    }

    /// Returns the keys under a prefix that have changed since a cursor.
    ///
    /// They include keys that were written, merged or deleted on this node, and those that other
    /// nodes have reported while the prefix was [watched](Self::watch).
    ///
    /// # Errors
    /// [`LostPlace`] if the changes are unknown. The caller then has to read all keys again.
    pub fn changed_since(&self, prefix: &Prefix, since: Cursor) -> Result<ChangedSince, LostPlace> {
        let heard_since = self.heard_since(prefix);
        self.node.watch.changed_since(prefix, since, heard_since)
    }

    /// The place in the order of changes since which this node hears of all changes under a prefix.
    /// It is 0 if this node receives them sooner or later, whichever members are reachable.
    fn heard_since(&self, prefix: &Prefix) -> u64 {
        match self.has_all_keys(prefix) {
            true => 0,
            false => self.node.watch.untold(prefix),
        }
    }

    fn has_all_keys(&self, prefix: &Prefix) -> bool {
        let placed = self.placement().partitions_of(self.node.io.me).len();
        let has_all = placed == Partition::COUNT || self.cache.keeps_all(&prefix.namespace);
        has_all && self.node.storage.is_named()
    }
}

/// Returns the changes of this node's own copies since a cursor. Without one, it returns the present place.
///
/// # Errors
/// [`LostPlace`] if the changes are unknown.
pub fn changed_here(
    engine: &Replication,
    prefix: &Prefix,
    since: Option<Cursor>,
) -> Result<ChangedSince, LostPlace> {
    let watch = &engine.node.watch;
    let since = since.or_else(|| watch.cursor(0));
    watch.changed_since(prefix, since.ok_or(LostPlace::Forgotten)?, 0)
}

/// Like [`Replication::changed_since`], but a change of connections ends no cursor. The result lacks
/// the changes that unreachable members could not report.
///
/// # Errors
/// [`LostPlace`] if the changes are unknown.
pub fn reported_since(
    engine: &Replication,
    prefix: &Prefix,
    since: Cursor,
) -> Result<ChangedSince, LostPlace> {
    let watch = &engine.node.watch;
    let heard_since = match engine.has_all_keys(prefix) {
        true => 0,
        false => watch.watched_since(prefix),
    };
    watch.changed_since(prefix, since, heard_since)
}
