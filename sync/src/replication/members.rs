//! Facts about members that the driver reports.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::ReplicaId;
use meshwork_dht::Partition;
use meshwork_membership::{NodeId, Time};

use crate::io::refused_keys::RefusedKey;
use crate::message::policy::Policy;
use crate::policy::tokens::Grant;
use crate::policy::{Administration, Policies};
use crate::replication::Replication;
use crate::terms::Terms;

impl Replication {
    /// The settings of namespaces, the tokens, and the rights of members.
    #[must_use]
    pub const fn policies(&self) -> &Policies {
        &self.node.policies
    }

    /// The rights of a member, or `None` if it may do everything.
    #[must_use]
    pub fn grants_of(&self, node: &NodeId) -> Option<&[Grant]> {
        self.node.policies.grants_of(node)
    }

    /// The number of changes of a limited member that this node has refused since its start.
    #[must_use]
    pub fn refused_of(&self, node: &NodeId) -> u64 {
        self.node.policies.refused_of(node)
    }

    /// Returns the settings of a namespace, as far as this node knows them.
    #[must_use]
    pub fn policy(&self, namespace: &str) -> Policy {
        self.node.policies.policy(namespace)
    }

    /// Changes settings, tokens or rights on all nodes.
    pub const fn administer(&mut self) -> Administration<'_> {
        Administration {
            policies: &mut self.node.policies,
            io: &mut self.node.io,
        }
    }

    /// Sets the members that get replicas first.
    ///
    /// This takes effect with the next view, which must contain them.
    pub fn set_servers(&mut self, servers: BTreeSet<NodeId>) {
        self.node.holdings.set_servers(servers);
    }

    /// Records the time of day, in milliseconds since 1970.
    ///
    /// Messages and writes bring the time of day with them and record it themselves.
    pub fn look_at_clock(&mut self, now: Time, wall_ms: u64) {
        self.node.io.look_at_clock(now, wall_ms)
    }

    /// Deletes the recorded losses of nodes that know of them or will never return.
    pub fn forget_displaced(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        self.node
            .superseded
            .forget_displaced(nodes, &mut self.node.io)
    }

    /// Whether this node would count a connected peer's copy of a partition towards a quorum if the
    /// peer says that the copy is complete.
    #[must_use]
    pub fn believes(&self, peer: NodeId, partition: Partition) -> bool {
        self.node.superseded.believes(
            peer,
            partition,
            &self.node.io,
            &self.node.holdings,
            &self.node.policies,
        )
    }

    /// Whether this node's copy of a partition has every write that a majority of its replicas has,
    /// except for writes that are on their way to this node.
    #[must_use]
    pub fn is_current(&self, partition: Partition) -> bool {
        self.node.is_current(partition)
    }

    /// Sets the peers to which connections are kept.
    ///
    /// `None` stands for all peers.
    ///
    /// The peers in `near` receive the information that is meant for all members, and pass it on.
    /// Regular syncs are only made with them. The links to other peers may rest, and wake when
    /// there is something to send.
    pub fn keep_to(&mut self, near: Option<BTreeSet<NodeId>>) {
        let before = core::mem::replace(&mut self.node.io.peers.near, near);
        self.neighbours.review_soon(&mut self.node.io);
        let was_near = |peer: &NodeId| before.as_ref().is_none_or(|near| near.contains(peer));
        for peer in self
            .node
            .io
            .peers
            .near_peers()
            .into_iter()
            .filter(|peer| !was_near(peer))
        {
            self.node.policies.compare_policies(peer, &mut self.node.io);
        }
    }

    /// Sets the terms that all members speak, including those that are offline.
    ///
    /// A write is refused if a member with these terms could not decode its key afterwards.
    pub const fn handle_common_terms(&mut self, terms: Terms) {
        self.node.io.peers.common = terms;
    }

    /// The terms that all members speak.
    #[must_use]
    pub const fn common_terms(&self) -> Terms {
        self.node.io.peers.common
    }

    /// The keys that cannot be copied between this node and connected peers.
    pub fn refused_keys(&self) -> impl Iterator<Item = &RefusedKey> {
        let links = self.node.io.peers.links.values();
        links.flat_map(|link| link.refused.iter())
    }

    /// Sets the store of each member.
    ///
    /// Writes of a store that no member has any more can no longer arrive, so tombstones do not
    /// wait for them. As long as no store is known, no tombstone is collected, because a member
    /// that runs release 0.1.0 could bring the key back.
    ///
    /// When a store is gone, so is its outbox. A node that has received a change from this store
    /// now has to pass it on, and does not know this. All nodes therefore sync soon.
    pub fn handle_stores(&mut self, stores: BTreeMap<NodeId, ReplicaId>) {
        self.gc.handle_stores(stores, &mut self.node)
    }
}

/// Sets the members from which this node withholds the facts about other customers. If it is among them
/// itself, it never takes an unknown member for a departed one.
pub fn set_partial_members(engine: &mut Replication, members: &BTreeSet<NodeId>) {
    let node = &mut engine.node;
    let partial = &mut node.io.peers.partial;
    let released = partial.extract_if(.., |id, _| !members.contains(id));
    let released = Vec::from_iter(released.map(|(id, _)| id));

    let mut changed = released.clone();
    for id in members {
        let grants = node.policies.grants_of(id).unwrap_or_default();
        if partial.get(id).is_none_or(|known| known != grants) {
            partial.insert(*id, grants.to_vec());
            changed.push(*id);
        }
    }
    node.io.peers.lacks_members = members.contains(&node.io.me);

    for peer in changed {
        node.watch.send_subscription(peer, &mut node.io);
    }
    for peer in &released {
        node.policies.send_withheld(*peer, &mut node.io);
    }
    if released.contains(&node.io.me) {
        for peer in node.io.peers.near_peers() {
            node.policies.compare_policies(peer, &mut node.io);
        }
    }
}

/// Whether a member has a record with grants, even if they were lifted.
#[must_use]
pub fn has_grants_record(policies: &Policies, member: &NodeId) -> bool {
    policies.has_had_grants(member)
}

/// Lets the partitions of the only storing member count, for which no backfill can ever begin. The
/// caller must know the whole member list.
pub fn complete_if_alone(engine: &mut Replication) {
    if engine.node.holdings.complete_if_alone() {
        engine.node.record_complete();
        engine.carry_out();
    }
}
