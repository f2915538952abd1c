//! Requests of backups and restores.
#![doc(hidden)]

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_crdt::ReplicaId;
use meshwork_dht::Partitions;
use meshwork_membership::{NodeId, Time};

use crate::message::deletions::SeenRecord;
use crate::message::export::ExportQuestion;
use crate::replication::Replication;
use crate::request::RequestId;
use crate::storage::seen::ReportedSeen;

#[doc(hidden)]
impl Replication {
    /// Returns the nodes that can export pages, best first, each with its partitions.
    #[must_use]
    pub fn export_sources(&self) -> Vec<(NodeId, Partitions)> {
        let (node, me, peers) = (&self.node, self.node.io.me, &self.node.io.peers);
        if node.policies.rights.are_limited(&me) {
            return Vec::new();
        }
        let held = |id: NodeId| node.holdings.placement().held_by(id);
        let others = peers
            .links
            .keys()
            .map(|it| (*it, held(*it) - &node.displaced_of(*it)));
        let mut sources: Vec<_> = others.collect();
        sources.sort_by_key(|(id, held)| Reverse((peers.is_near(id), held.len())));
        sources.insert(0, (me, held(me).clone()));
        sources
    }

    /// Asks a node for a page. The answer is an `Output::Exported` with the same `id`.
    pub fn export(
        &mut self,
        now: Time,
        id: RequestId,
        question: (NodeId, ExportQuestion),
        timeout: Duration,
    ) {
        self.node.io.now = now;
        self.exports.ask(id, question, timeout, &mut self.node);
    }

    /// The stores of all members.
    #[must_use]
    pub fn member_stores(&self) -> BTreeSet<ReplicaId> {
        let stores = self.node.io.peers.stores.values().copied();
        stores.chain([self.node.storage.replica_id()]).collect()
    }

    /// The stores of this node and of the connected members.
    #[must_use]
    pub fn connected_stores(&self) -> BTreeSet<ReplicaId> {
        let peers = &self.node.io.peers;
        let stores = peers.links.keys().filter_map(|it| peers.stores.get(it));
        stores
            .copied()
            .chain([self.node.storage.replica_id()])
            .collect()
    }

    /// Keeps all tombstones for a while, because a restore is in progress. A collected one could
    /// cover the dots of keys that the restore has not merged yet.
    pub fn pause_collection(&mut self, now: Time) {
        self.gc.paused_until = now + Duration::from_mins(10);
    }

    /// Adds the seen writes of a backup, by which old copies learn of collected tombstones.
    ///
    /// This store must have merged all objects of the backup. Partitions with other replicas are
    /// skipped, because these may not have the objects yet.
    pub fn import_seen(&mut self, records: &[SeenRecord]) {
        let node = &mut self.node;
        for record in records {
            if let Some(partition) = record.place()
                && node.holdings.others(partition).is_empty()
                && let Ok(seen) = ReportedSeen::default().with(record, &node.io)
            {
                node.storage.join_seen(partition, &seen, &mut node.io);
                node.storage.record_seen(partition, &mut node.io);
            }
        }
    }
}
