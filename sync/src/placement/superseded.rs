//! Partitions that other nodes took over while their replica was offline.
//!
//! While a machine is down or cut off, other nodes may take over its partitions, and writes are
//! then acknowledged without it. If some of these partitions are placed on the machine again later,
//! its old copies look unchanged to it and would count towards quorums. The nodes that went on
//! without it therefore record the partitions that it has lost, and inform it when it returns. They
//! treat none of these copies as complete until the machine has recorded the loss. It then holds
//! the partitions like a node that has just joined: a copy counts after it was synced, see
//! [`holdings`](crate::placement::holdings).
//!
//! Until a failure is detected, a connection may lead to a dead machine. The nodes that remain
//! replicas of a partition therefore also record the losses of connected nodes. They trust such a
//! node while it stays connected, and it confirms the loss with the next sweep.
//!
//! Releases that do not know these messages are not informed. Their copies are trusted, as they
//! trust those of each other.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Partitions, Placement};
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::io::Io;
use crate::message::Message;
use crate::message::displacement::{Displacement, Later};
use crate::placement::holdings::Holdings;
use crate::policy::Policies;
use crate::records;
use crate::records::meta;
use crate::store::{ReadStore, Space, Store};

/// The losses of each superseded node.
#[derive(Debug, Default)]
pub(crate) struct Displaced(BTreeMap<NodeId, Displacement>);

/// Maximum number of nodes with recorded losses. More machines do not die one after another without
/// being removed at some time.
pub(crate) const NODES_MAX: usize = 4_096;

impl Displaced {
    pub(crate) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let records = store.scan(Space::Meta, meta::DISPLACED, None, NODES_MAX)?;
        let read = |(key, bytes): &(Vec<u8>, Vec<u8>)| {
            let id = key.strip_prefix(meta::DISPLACED)?.try_into().ok()?;
            Some((NodeId::from_bytes(id), records::decode(bytes).ok()?))
        };
        Ok(Self(records.iter().filter_map(read).collect()))
    }
}

pub(crate) fn record_key(node: NodeId) -> Vec<u8> {
    [meta::DISPLACED, node.as_bytes()].concat()
}

/// How often a peer may make this node start over on one connection. After each time, this node's
/// copies do not count until they are synced with the other replicas.
pub(crate) const DISPLACED_MAX: u32 = 100;

impl Displaced {
    /// Records the partitions that nodes have lost with the last change of placement, if these
    /// nodes may not learn of it themselves.
    pub(crate) fn note_displaced(&mut self, before: &Placement, io: &mut Io, holdings: &Holdings) {
        let placement = holdings.placement();
        let mut came: BTreeMap<NodeId, Later> = BTreeMap::new();
        for (node, displacement) in &self.0 {
            let later = came.entry(*node).or_default();
            for partition in displacement.lost.first_half() {
                let held = before.replicas(partition);
                let hold = placement.replicas(partition).iter();
                for holder in hold.filter(|holder| *holder != node && !held.contains(holder)) {
                    later.to.entry(*holder).or_default().insert(partition);
                }
            }
        }
        let mut lost: BTreeMap<NodeId, Partitions> = BTreeMap::new();
        for partition in Partition::all() {
            let stays = placement.holds(io.me, partition);
            let loses = |node: &&NodeId| **node != io.me && !placement.holds(**node, partition);
            for node in before.replicas(partition).iter().filter(loses) {
                let hears = io.peers.links.contains_key(node) && placement.knows(*node);
                if !hears || (stays && understands_displaced(*node, io)) {
                    lost.entry(*node).or_default().insert(partition);
                }
            }
        }
        for (node, later) in came {
            self.displace(node, Partitions::new(), later, io, holdings);
        }
        for (node, lost) in lost {
            self.displace(node, lost, Later::default(), io, holdings);
        }
    }

    /// Records that other nodes have taken over everything from `nodes`, which are offline. This
    /// informs a node that joined after they had gone offline.
    pub(crate) fn note_replaced(
        &mut self,
        nodes: &BTreeSet<NodeId>,
        io: &mut Io,
        holdings: &Holdings,
    ) {
        for node in nodes {
            if !self.0.contains_key(node) {
                let all = Partitions::all();
                let later = Later {
                    to_anybody: all.clone(),
                    ..Later::default()
                };
                self.displace(*node, all, later, io, holdings);
            }
        }
    }

    pub(crate) fn displace(
        &mut self,
        node: NodeId,
        mut lost: Partitions,
        mut later: Later,
        io: &mut Io,
        holdings: &Holdings,
    ) {
        // A node without a place has not acknowledged any write without them.
        if !holdings.placement().knows(io.me) {
            return;
        }
        let known = self.0.get(&node);
        let is_first = known.is_none();
        if known.is_none() && self.0.len() >= NODES_MAX {
            return;
        }
        if let Some(known) = known {
            lost.extend(known.lost.first_half());
            let known = known.later();
            later.to_anybody.extend(known.to_anybody);
            for (node, of) in known.to {
                later.to.entry(node).or_default().extend(of);
            }
        }
        let lost = Displacement::new(&lost, later);
        if known != Some(&lost) {
            let record = records::encode(&lost);
            io.journal.put(Space::Meta, record_key(node), record);
            self.0.insert(node, lost);
            if let Some(link) = io.peers.links.get_mut(&node) {
                link.told_displaced = false;
                link.hears_of_moves |= is_first;
            }
        }
    }

    /// Handles a peer's confirmation that it has recorded its losses. There may be further losses
    /// since.
    pub(crate) fn displacement_known(&mut self, from: NodeId, io: &mut Io) {
        let link = io.peers.links.get(&from);
        if link.is_some_and(|link| link.told_displaced) {
            self.forget_displaced([from], io);
        }
    }

    pub(crate) fn forget_displaced(
        &mut self,
        nodes: impl IntoIterator<Item = NodeId>,
        io: &mut Io,
    ) {
        for node in nodes {
            if self.0.remove(&node).is_some() {
                io.journal.delete(Space::Meta, record_key(node));
            }
        }
    }

    /// Partitions whose copies on a peer may seem complete to it although they lack acknowledged
    /// writes.
    pub(crate) fn displaced_of(
        &self,
        peer: NodeId,
        io: &Io,
        holdings: &Holdings,
        policies: &Policies,
    ) -> Partitions {
        let lost = self.0.get(&peer);
        // A limited member has no partitions, and counts no copy of its own.
        let counts = understands_displaced(peer, io) && !policies.rights.are_limited(&peer);
        let lost = lost.filter(|_| counts);
        let lost = lost.map(|lost| lost.lost.first_half()).unwrap_or_default();
        match io
            .peers
            .links
            .get(&peer)
            .is_some_and(|link| link.hears_of_moves)
        {
            // A peer that was connected learns of its losses from the member list. It may only have
            // missed that it did not hold its present partitions for a while.
            true => &lost & holdings.placement().held_by(peer),
            false => lost,
        }
    }

    pub(crate) fn believes(
        &self,
        peer: NodeId,
        partition: Partition,
        io: &Io,
        holdings: &Holdings,
        policies: &Policies,
    ) -> bool {
        io.peers.links.contains_key(&peer)
            && !self
                .displaced_of(peer, io, holdings, policies)
                .contains(partition)
    }

    /// Informs the superseded nodes that are connected and have a place again. Later writes reach
    /// them like any other replica.
    pub(crate) fn tell_displaced(&self, io: &mut Io, holdings: &Holdings, policies: &Policies) {
        for peer in self.displaced_and_back(io, holdings) {
            let is_told = io
                .peers
                .links
                .get(&peer)
                .is_none_or(|link| link.told_displaced);
            if !is_told && !self.displaced_of(peer, io, holdings, policies).is_empty() {
                self.tell_displacement(peer, io);
            }
        }
    }

    pub(crate) fn tell_displacement(&self, peer: NodeId, io: &mut Io) {
        if let Some(link) = io.peers.links.get_mut(&peer)
            && let Some(displacement) = self.0.get(&peer).cloned()
        {
            link.told_displaced = true;
            io.send(peer, Message::Displaced { displacement });
        }
    }

    /// Informs these nodes again, because a message may have been lost.
    pub(crate) fn repeat_displaced(&self, io: &mut Io, holdings: &Holdings) {
        for peer in self.displaced_and_back(io, holdings) {
            self.tell_displacement(peer, io);
        }
    }

    /// The superseded nodes that are connected and have a place again.
    pub(crate) fn displaced_and_back(&self, io: &Io, holdings: &Holdings) -> Vec<NodeId> {
        let placement = holdings.placement();
        let is_back = |node: &&NodeId| placement.knows(**node) && understands_displaced(**node, io);
        self.0.keys().filter(is_back).copied().collect()
    }
}

pub(crate) fn understands_displaced(peer: NodeId, io: &Io) -> bool {
    // Planted bug: a superseded machine counts as soon as it returns.
    io.is_connected(&peer) && !planted(Bug::DisplacedCounts)
}
