//! Requests for keys: writes, reads, listings and queries.

use core::time::Duration;

use meshwork_crdt::{CausalContext, Object};
use meshwork_membership::Time;

use crate::key::Key;
use crate::message::history::HistoryOf;
use crate::replication::Replication;
use crate::request::lists::List;
use crate::request::{KeyChange, Read, RequestId};
#[cfg(doc)]
use crate::{Level, Output, ReadError, WriteError};

impl Replication {
    /// The approximate size of a key's object on this node, in bytes.
    pub fn weigh(&mut self, key: &Key) -> usize {
        self.node.storage.weigh(key, &self.node.io)
    }

    /// The approximate size of the part of a key's object that a reader with this version lacks, in
    /// bytes.
    pub fn weigh_since(&mut self, key: &Key, since: &CausalContext) -> usize {
        let entry = self.node.storage.entry(&key.position(), &self.node.io);
        let missing = entry.and_then(|entry| entry.object.delta_since(since));
        missing.map_or(0, |missing| missing.encode().len())
    }

    /// Whether enough replicas of a key are connected for a consistency level.
    #[must_use]
    pub fn reaches(&self, key: &Key, level: crate::request::Level) -> bool {
        let position = key.position();
        self.node.reachable(&position)
            >= level.needed(self.node.holdings.replicas(&position).len().max(1))
    }

    /// Runs the checks for merging a delta into an object, and changes nothing.
    #[doc(hidden)]
    pub fn check_merge(&self, write: &KeyChange, object: &Object) -> Result<(), crate::WriteError> {
        self.coordinator
            .precheck_submission(write, object, &self.node)
    }

    /// Whether a replica of a key on another node is connected.
    #[must_use]
    pub fn reaches_other(&self, key: &Key) -> bool {
        self.node.reaches_any(&key.position())
    }

    /// The number of keys that bulk work reads concurrently, if replicas are distant.
    #[doc(hidden)]
    #[must_use]
    pub fn distant_reads_max(&self) -> Option<usize> {
        self.node.distant_reads_max()
    }

    /// Lists names. The answer is [`Output::Listed`] with the same `id`.
    pub fn list(&mut self, now: Time, id: RequestId, mut list: List) {
        self.node.io.now = now;
        list.timeout = self
            .coordinator
            .begin_request(id, list.timeout, &self.node.io);
        self.coordinator.list(id, list, &mut self.node, &self.cache)
    }

    /// Asks all replicas of a key for their versions.
    ///
    /// The answer is an [`Output::Located`] with the same `id`.
    pub fn locate(&mut self, now: Time, id: RequestId, key: Key, timeout: Duration) {
        self.node.io.now = now;
        let timeout = self.coordinator.begin_request(id, timeout, &self.node.io);
        self.coordinator
            .locate(id, key, timeout, &mut self.node, &mut self.cache)
    }

    /// Like [`write`](Self::write), for a client that has already `seen` a version of the key, on
    /// this node or on another one.
    ///
    /// This node first fetches the writes that the client has seen, so that the new write can
    /// replace or remove them.
    ///
    /// If no reachable replica has them, the client writes to this node's own copy. A removal that
    /// finds nothing in it is refused with [`WriteError::NotHere`](crate::request::WriteError::NotHere).
    pub fn write_after(
        &mut self,
        (now, wall_ms): (Time, u64),
        id: RequestId,
        write: impl Into<KeyChange>,
        mut seen: CausalContext,
    ) {
        self.drop_moved(&mut seen);
        self.node.io.look_at_clock(now, wall_ms);
        let mut write = write.into();
        write.timeout = self
            .coordinator
            .begin_request(id, write.timeout, &self.node.io);
        self.coordinator
            .write_after(id, write, seen, &mut self.node, &mut self.cache)
    }

    /// Reads a key.
    ///
    /// The answer is an [`Output::Found`] with the same `id`.
    ///
    /// The node merges the states of as many replicas as the consistency level requires. It then
    /// sends outdated replicas the part that they lack. [`Level::Local`] returns this node's own
    /// copy, and so does [`Level::Any`] if no replica answers. If this node has no copy, both ask a
    /// replica, because only a [current](Self::is_current) copy shows that a key does not exist.
    pub fn read(&mut self, now: Time, id: RequestId, read: Read) {
        self.read_after(now, id, read, CausalContext::new());
    }

    /// Reads a key for a client that has already `seen` a version of it, on this node or on another
    /// one.
    ///
    /// The answer contains all of these writes, whatever the level. Otherwise it is
    /// [`ReadError::Behind`].
    pub fn read_after(
        &mut self,
        now: Time,
        id: RequestId,
        mut read: Read,
        mut seen: CausalContext,
    ) {
        self.drop_moved(&mut seen);
        self.drop_moved(&mut read.since);
        self.node.io.now = now;
        read.timeout = self
            .coordinator
            .begin_request(id, read.timeout, &self.node.io);
        self.coordinator
            .read_after(id, read, seen, &mut self.node, &mut self.cache)
    }

    /// Writes a key.
    ///
    /// The answer is an [`Output::Written`] with the same `id`. `wall_ms` is the time on the wall
    /// clock, in milliseconds since 1970.
    ///
    /// The change is merged into this node's own copy and queued for the replicas in one durable
    /// batch, before it leaves the node. If this node is not a replica of the key, it first fetches
    /// the part that it lacks, so that the write supersedes everything that its user could see. If
    /// no replica is reachable, it writes to its own copy at once. A removal that finds nothing in
    /// this copy, although the replicas may have the element, is refused with
    /// [`WriteError::NotHere`]. Otherwise it would be acknowledged without any effect.
    ///
    /// A [`WorkFunction`](crate::WorkFunction) depends on the present value. It runs after this
    /// node has fetched the part of the key that it lacks. No other write on this node changes the
    /// key in the meantime, but writes on other nodes may be concurrent.
    pub fn write(&mut self, now: Time, wall_ms: u64, id: RequestId, write: impl Into<KeyChange>) {
        self.node.io.look_at_clock(now, wall_ms);
        let mut write = write.into();
        write.timeout = self
            .coordinator
            .begin_request(id, write.timeout, &self.node.io);
        self.coordinator
            .change(id, write, &mut self.node, &mut self.cache)
    }

    /// Refuses further writes with [`WriteError::Leaving`], while this node hands off its data.
    pub const fn take_no_more_writes(&mut self) {
        self.node.io.takes_writes = false;
    }

    /// Accepts writes again after [`take_no_more_writes`](Self::take_no_more_writes).
    pub const fn take_writes_again(&mut self) {
        self.node.io.takes_writes = true;
    }

    /// Queries the replicas for superseded states.
    ///
    /// The answer is an [`Output::History`] with the same `id`.
    pub fn history(&mut self, now: Time, id: RequestId, of: HistoryOf, timeout: Duration) {
        self.node.io.now = now;
        let timeout = self.coordinator.begin_request(id, timeout, &self.node.io);
        self.coordinator.history(id, of, timeout, &mut self.node)
    }
}
