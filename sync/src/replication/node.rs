//! Facts about the machine, and records of other parts of the node.

use std::collections::BTreeSet;

use meshwork_crdt::Hlc;
use meshwork_membership::{NodeId, Time};

use crate::delivery::pushes::handle_short_of_room;
use crate::key::Prefix;
use crate::replication::Replication;
use crate::request::StoreFailure;

impl Replication {
    /// Whether this node's clock is ahead, according to most of the peers that have received
    /// changes from it.
    #[must_use]
    pub fn is_clock_ahead(&self) -> bool {
        self.node.io.peers.is_clock_ahead()
    }

    /// Draws a timestamp from the hybrid clock. It is later than those of all changes that this node
    /// has made or merged, apart from those of clocks that are far ahead.
    pub fn stamp(&mut self, wall_ms: u64) -> Hlc {
        self.node.io.stamp(wall_ms)
    }

    /// Begins to compare the contents of all partitions of this node with their other replicas.
    pub fn begin_audit(&mut self, now: Time) {
        self.node.io.now = now;
        self.audit.begin(&mut self.node);
    }

    /// The state of that comparison.
    #[must_use]
    pub fn audit(&self) -> crate::anti_entropy::audit::AuditProgress {
        self.audit.progress(&self.node)
    }

    /// Begins to compare the replicas and mirrors of this node with the servers, because a user waits
    /// for them.
    #[doc(hidden)]
    pub fn compare_with_servers(&mut self, now: Time) {
        self.node.io.now = now;
        self.anti_entropy.servers.begin(&self.node);
        self.neighbours.restart_server_comparisons();
        self.unconfirmed_servers(now);
    }

    /// Returns the servers that may lack data of this node's partitions, and continues to compare
    /// with them.
    #[doc(hidden)]
    pub fn unconfirmed_servers(&mut self, now: Time) -> BTreeSet<NodeId> {
        let node = &mut self.node;
        node.io.now = now;
        let servers = self.anti_entropy.servers.unconfirmed(node);
        if servers.iter().any(|it| node.io.is_connected(it)) {
            self.anti_entropy.sync_where_due(node, &self.gc);
        }
        servers
    }

    /// Returns the connected servers that may lack mirrored keys under a prefix, and continues to
    /// compare with them.
    ///
    /// The comparison queues each write that a server lacks. The caller therefore waits for the outbox
    /// before this call, so that no write travels twice, and after it.
    #[doc(hidden)]
    pub fn servers_behind_mirror(&mut self, now: Time, prefix: &Prefix) -> BTreeSet<NodeId> {
        self.node.io.now = now;
        self.neighbours
            .compare_with_servers(prefix, &mut self.node, &mut self.cache)
    }

    /// Prepares an orderly stop.
    ///
    /// This includes [`Replication::write_down_changes`]. Deferred writes are pushed at once. The
    /// next batch ends the reservation of dots, so that the next run has no gap to close.
    pub fn handle_stop(&mut self) {
        self.write_down_changes();
        let node = &mut self.node;
        for peer in node.io.peers.links.keys() {
            node.delivery.release_deferred(*peer, node.io.now);
        }
        node.history.store_all_pending(&mut node.io, &node.policies);
        node.witnesses.stop(node.storage.last_dot(), &mut node.io);
        node.storage.reservations_mut().end_reservation();
    }

    /// The reason why writes are refused at present.
    ///
    /// `None` if they are accepted.
    #[must_use]
    pub fn store_failure(&self) -> Option<&StoreFailure> {
        self.node.io.store_failure()
    }

    /// Handles a disk that has stopped answering.
    ///
    /// The node refuses changes as on a full disk, until [`Replication::handle_stall_ended`].
    pub const fn handle_stalled(&mut self) {
        self.node.io.journal.is_stalled = true;
    }

    /// Handles the first answer of a stalled disk.
    pub const fn handle_stall_ended(&mut self) {
        self.node.io.journal.is_stalled = false;
    }

    /// Sets the members that have a full, stalled or failed disk.
    ///
    /// Reads ask these members last. Changes that they refused wait until they have room.
    pub fn handle_short_of_room(&mut self, now: Time, members: BTreeSet<NodeId>) {
        handle_short_of_room(now, members, &mut self.node.io)
    }
}
