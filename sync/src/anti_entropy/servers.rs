//! Comparisons with the servers, for a user that waits.
//!
//! The outbox has only this node's own writes. A replica on a laptop may also have writes whose
//! author was lost before it reached a server, and only a sync shows that a server has those.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::Partitions;
use meshwork_membership::{NodeId, Time};

use crate::local_node::LocalNode;

/// The partitions that each server has yet to be compared in.
#[derive(Debug, Default)]
pub(crate) struct ServerComparisons {
    left: BTreeMap<NodeId, Partitions>,
    /// Syncs that began earlier do not count.
    since: Time,
}

impl ServerComparisons {
    /// Begins to compare all shared partitions, unless this node is a server itself.
    pub(crate) fn begin(&mut self, node: &LocalNode) {
        let servers = awaited_servers(node).into_iter();
        self.left = servers
            .map(|it| (it, node.holdings.shared_with(it)))
            .collect();
        self.since = node.io.now;
    }

    pub(super) fn due_with(&self, peer: NodeId, node: &LocalNode) -> Partitions {
        let left = self.left.get(&peer);
        left.map(|it| it & &node.holdings.shared_with(peer))
            .unwrap_or_default()
    }

    /// Notes a complete sync of some partitions.
    pub(super) fn note_synced(&mut self, peer: NodeId, synced: &Partitions, began: Time) {
        if let Some(left) = self.left.get_mut(&peer).filter(|_| began >= self.since) {
            *left -= synced;
        }
    }

    /// Returns the connected servers that are not compared yet, or all servers if none is connected.
    pub(crate) fn unconfirmed(&self, node: &LocalNode) -> BTreeSet<NodeId> {
        let mut servers = awaited_servers(node);
        if servers.iter().any(|it| node.io.is_connected(it)) {
            servers.retain(|it| node.io.is_connected(it) && !self.due_with(*it, node).is_empty());
        }
        servers
    }
}

/// Returns the servers, or none if this node is one.
pub(crate) fn awaited_servers(node: &LocalNode) -> BTreeSet<NodeId> {
    let servers = node.holdings.placement().servers();
    match servers.contains(&node.io.me) {
        true => BTreeSet::new(),
        false => servers.clone(),
    }
}
