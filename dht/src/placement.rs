//! Placement of partitions on nodes.
//!
//! Source: Thaler and Ravishankar, "Using name-based mappings to increase hit rates", IEEE/ACM
//! Transactions on Networking 6(1), 1998 (rendezvous hashing: the nodes that score best for a
//! partition hold it). Weights follow the logarithmic method of Schindelhauer and Schomaker,
//! "Weighted distributed hash tables", SPAA 2005.
//!
//! Where we differ, and why:
//! * Nodes are first ranked within their zone, and ranks are compared before distances. Replicas
//!   are thus spread over the zones as evenly as the zones allow. A node that joins still moves
//!   only the partitions that it gains, and a node that leaves only those that it held.
//! * Partitions do not share one circle of tokens (as in Dynamo) or one XOR metric (as in
//!   Kademlia). 64 tokens a node would balance equal nodes as well: the fullest of 50 nodes held
//!   1.14 times its share in the mean of 12 views, and 1.18 times at worst. But a node of weight
//!   `w` would need `64 w` tokens, and when it dies, its neighbours on the circle would take over
//!   its load instead of all nodes. With only 4,096 partitions, a distance for each pair of node
//!   and partition is cheap enough.

use core::cell::RefCell;
use core::num::NonZeroUsize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use meshwork_membership::NodeId;

use crate::distance::Distances;
use crate::{Partition, Partitions, Seat, View};

/// The replica sets of all partitions under one [`View`].
///
/// A placement is a pure function of the view and the replication factor. For `n` nodes of weight
/// above 0 in `z` zones and a replication factor of `N`:
/// * A replica set has `min(N, n)` distinct nodes.
/// * The replicas lie in `min(N, z)` zones. No zone has two replicas more than another zone that
///   has a node to spare.
/// * Within a zone, nodes hold partitions in proportion to their weights, as far as replicas on
///   distinct nodes allow. The deviation is random: with 50 equal nodes and `N` = 3, its standard
///   deviation is 6 % of a fair share.
/// * When a node joins, no other node gains a partition. When it leaves, only the partitions that
///   it held move.
///
/// Computing a placement takes `O(4096 n)` time: 5 ms for 50 nodes, and 80 ms for 1,000 nodes in 20
/// zones (release build). If there are as many [servers](Self::with_servers) as replicas, `n` counts
/// only these. It needs 128 KiB of memory for each replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    digest: [u8; 32],
    /// Number of nodes in a replica set: the replication factor, or the number of nodes if there
    /// are fewer.
    width: usize,
    /// The replica sets of all partitions, `width` nodes each.
    replicas: Vec<NodeId>,
    /// Every node of the view, in ascending order.
    nodes: Vec<NodeId>,
    /// The partitions of the nodes that can be replicas.
    holdings: BTreeMap<NodeId, Held>,
    /// The nodes that rank before all others.
    servers: BTreeSet<NodeId>,
}

/// The partitions of a node, as a list and as a set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Held {
    in_order: Vec<Partition>,
    set: Partitions,
}

impl Placement {
    /// Places every partition on `replication_factor` nodes of the view, or on all nodes if there
    /// are fewer.
    ///
    /// With a factor of 0, no partition has a replica.
    #[must_use]
    pub fn new(view: &View, replication_factor: usize) -> Self {
        Self::with_servers(view, &BTreeSet::new(), replication_factor)
    }

    /// Places every partition on `servers` first, and on other nodes only if there are fewer servers
    /// than replicas.
    ///
    /// Zones and weights apply among the servers, and among the other nodes. Without servers, the
    /// result equals that of [`Placement::new`].
    #[must_use]
    pub fn with_servers(
        view: &View,
        servers: &BTreeSet<NodeId>,
        replication_factor: usize,
    ) -> Self {
        let digest = digest(view, servers, replication_factor);
        Self::compute(view, servers, replication_factor, digest)
    }

    fn compute(
        view: &View,
        servers: &BTreeSet<NodeId>,
        replication_factor: usize,
        digest: [u8; 32],
    ) -> Self {
        let servers = BTreeSet::from_iter(seated(view, servers));
        let mut candidates = Candidates::of(view, &servers, replication_factor);
        let width = replication_factor.min(candidates.nodes.len());
        let mut replicas = Vec::with_capacity(width * Partition::COUNT);
        let mut held = vec![Held::default(); candidates.nodes.len()];
        if let Some(width) = NonZeroUsize::new(width) {
            candidates.choose_all(width, &mut replicas, &mut held);
        }

        let holdings = candidates.nodes.into_iter().zip(held);
        Self {
            digest,
            servers,
            nodes: view.nodes.keys().copied().collect(),
            width,
            replicas,
            holdings: holdings.collect(),
        }
    }

    /// Returns an equal placement that is in use in this thread, or else computes it.
    ///
    /// Several nodes in one process have the same view most of the time, and then share one
    /// placement.
    #[must_use]
    pub fn shared(view: &View, replication_factor: usize) -> Arc<Self> {
        Self::shared_with_servers(view, &BTreeSet::new(), replication_factor)
    }

    /// The same as [`Placement::shared`], for a placement [with servers](Self::with_servers).
    #[must_use]
    pub fn shared_with_servers(
        view: &View,
        servers: &BTreeSet<NodeId>,
        replication_factor: usize,
    ) -> Arc<Self> {
        let digest = digest(view, servers, replication_factor);
        IN_USE.with_borrow_mut(|in_use| {
            in_use.retain(|(_, placement)| placement.strong_count() > 0);
            let known = in_use.iter().find(|(known, _)| *known == digest);
            if let Some(placement) = known.and_then(|(_, placement)| placement.upgrade()) {
                return placement;
            }
            let placement = Arc::new(Self::compute(view, servers, replication_factor, digest));
            in_use.push((digest, Arc::downgrade(&placement)));
            placement
        })
    }

    /// Returns the replicas of a partition, closest first.
    #[must_use]
    pub fn replicas(&self, partition: Partition) -> &[NodeId] {
        let start = partition.index() * self.width;
        self.replicas
            .get(start..start + self.width)
            .unwrap_or_default()
    }

    /// Returns whether a node is a replica of a partition.
    #[must_use]
    pub fn holds(&self, node: NodeId, partition: Partition) -> bool {
        self.replicas(partition).contains(&node)
    }

    /// Returns the partitions of a node in ascending order.
    ///
    /// The list is empty for a node that is not in the view.
    #[must_use]
    pub fn partitions_of(&self, node: NodeId) -> &[Partition] {
        self.holdings.get(&node).map_or(&[], |held| &held.in_order)
    }

    /// Returns the partitions of a node as a set.
    #[must_use]
    pub fn held_by(&self, node: NodeId) -> &Partitions {
        const NONE: &Partitions = &Partitions::new();
        self.holdings.get(&node).map_or(NONE, |held| &held.set)
    }

    /// Returns the fraction of all partitions that a node holds, from 0 to 1.
    ///
    /// The shares of all nodes add up to the number of nodes in a replica set.
    #[must_use]
    pub fn share(&self, node: NodeId) -> f64 {
        self.partitions_of(node).len() as f64 / Partition::COUNT as f64
    }

    /// Returns every node of the view in ascending order, including nodes without partitions.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied()
    }

    /// Returns the servers that are in the view with a weight above 0.
    #[must_use]
    pub const fn servers(&self) -> &BTreeSet<NodeId> {
        &self.servers
    }

    /// Returns whether a node is in the view.
    #[must_use]
    pub fn knows(&self, node: NodeId) -> bool {
        self.nodes.binary_search(&node).is_ok()
    }

    /// Returns a digest, which is equal on two nodes exactly if their views, servers and
    /// replication factors are equal.
    #[must_use]
    pub const fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    /// Returns the first 64 bits of the [digest](Self::digest), which identify the placement in
    /// messages.
    ///
    /// Epochs have no order: a later epoch is not greater.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.digest;
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }
}

/// The nodes that may hold partitions. In all lists, a node has the same index.
struct Candidates {
    nodes: Vec<NodeId>,
    /// Number of each node's zone. The servers of a zone form a zone of their own.
    zones: Vec<usize>,
    /// The tier of each zone.
    tiers: Vec<Tier>,
    distances: Vec<Distances>,
}

/// The first criterion by which nodes are ranked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    Server,
    Other,
}

impl Candidates {
    /// All `servers` must have a weight above 0 in the view.
    fn of(view: &View, servers: &BTreeSet<NodeId>, replication_factor: usize) -> Self {
        let tier = |node| match servers.contains(node) {
            true => Tier::Server,
            false => Tier::Other,
        };

        // Servers rank before all other nodes, so no other node can win a place if they are enough.
        let servers_suffice = servers.len() >= replication_factor;
        let can_win = |(node, seat): &(&NodeId, &Seat)| {
            seat.weight > 0 && (!servers_suffice || servers.contains(*node))
        };
        let ranked = Vec::from_iter(view.nodes.iter().filter(can_win));
        let seated = || ranked.iter().copied();

        let mut numbers: BTreeMap<(Tier, &str), usize> = seated()
            .map(|(node, seat)| ((tier(node), seat.zone.as_str()), 0))
            .collect();
        for (number, slot) in numbers.values_mut().enumerate() {
            *slot = number;
        }
        Self {
            nodes: seated().map(|(node, _)| *node).collect(),
            zones: seated()
                .filter_map(|(node, seat)| numbers.get(&(tier(node), seat.zone.as_str())).copied())
                .collect(),
            tiers: numbers.keys().map(|(tier, _)| *tier).collect(),
            distances: seated()
                .map(|(node, seat)| Distances::new(*node, seat.weight))
                .collect(),
        }
    }

    /// Appends the replica sets of all partitions, and records the partitions of each node.
    ///
    /// Distances are computed for `BLOCK` partitions at a time, so that they fit into the
    /// processor's cache.
    fn choose_all(&mut self, width: NonZeroUsize, replicas: &mut Vec<NodeId>, held: &mut [Held]) {
        let mut block = Vec::with_capacity(self.nodes.len() * BLOCK);
        let mut contest = Contest::new(width, self.tiers.len());
        let mut partitions = Partition::all();
        for _ in 0..Partition::COUNT / BLOCK {
            block.clear();
            for distances in &mut self.distances {
                distances.next_into::<BLOCK>(&mut block);
            }
            for (column, partition) in partitions.by_ref().take(BLOCK).enumerate() {
                let distances = block.iter().skip(column).step_by(BLOCK);
                for (node, (distance, zone)) in distances.zip(&self.zones).enumerate() {
                    contest.enter((*distance, node), *zone);
                }
                for (_, (_, node)) in contest.decide(&self.tiers) {
                    replicas.extend(self.nodes.get(*node));
                    if let Some(held) = held.get_mut(*node) {
                        held.in_order.push(partition);
                        held.set.insert(partition);
                    }
                }
            }
        }
    }
}

/// Selects the replica sets, one partition after another.
struct Contest {
    width: NonZeroUsize,
    /// The closest nodes of each zone in ascending distance, at most `width` a zone.
    by_zone: Vec<Vec<Entry>>,
    /// The nodes selected by the last decision, each with its tier and its rank in its zone.
    chosen: Vec<((Tier, usize), Entry)>,
}

/// Distance and index of a node. Indices have the order of node ids, so the lower id wins a tie.
type Entry = (u64, usize);

impl Contest {
    fn new(width: NonZeroUsize, zone_count: usize) -> Self {
        Self {
            width,
            by_zone: vec![Vec::new(); zone_count],
            chosen: Vec::new(),
        }
    }

    fn enter(&mut self, entry: Entry, zone: usize) {
        let closest = self
            .by_zone
            .get_mut(zone)
            .expect("zones are numbered from 0 without gaps");
        if closest.len() == self.width.get() {
            if closest.last().is_some_and(|last| *last < entry) {
                return;
            }
            closest.pop();
        }
        let place = closest
            .iter()
            .rposition(|other| *other < entry)
            .map_or(0, |at| at + 1);
        closest.insert(place, entry);
    }

    /// Selects the replicas among the nodes entered since the last decision, and returns them
    /// closest first.
    fn decide(&mut self, tiers: &[Tier]) -> &[((Tier, usize), Entry)] {
        self.chosen.clear();
        for (closest, tier) in self.by_zone.iter_mut().zip(tiers) {
            let ranks = (0..).map(|rank| (*tier, rank));
            self.chosen.extend(ranks.zip(closest.drain(..)));
        }
        self.chosen.sort_unstable();
        self.chosen.truncate(self.width.get());
        self.chosen.sort_unstable_by_key(|(_, entry)| *entry);
        &self.chosen
    }
}

/// Returns the servers that may hold partitions.
fn seated(view: &View, servers: &BTreeSet<NodeId>) -> impl Iterator<Item = NodeId> {
    let has_weight = |node: &NodeId| view.nodes.get(node).is_some_and(|seat| seat.weight > 0);
    servers.iter().copied().filter(has_weight)
}

fn digest(view: &View, servers: &BTreeSet<NodeId>, replication_factor: usize) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key(CONTEXT);
    hasher.update(&view.digest());
    hasher.update(&(replication_factor as u64).to_le_bytes());
    for server in seated(view, servers) {
        hasher.update(server.as_bytes());
    }
    *hasher.finalize().as_bytes()
}

thread_local! {
    /// The placements in use, by their digests.
    static IN_USE: RefCell<Vec<([u8; 32], Weak<Placement>)>> = const { RefCell::new(Vec::new()) };
}

/// Number of partitions for which distances are computed together. It divides the number of
/// partitions.
const BLOCK: usize = 64;

/// Separates this use of BLAKE3 from all others. All nodes of a mesh must use the same value.
const CONTEXT: &str = "meshwork 2026-11 digest of a placement v1";

#[cfg(test)]
mod tests;
