//! The connected peers.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{CausalContext, ReplicaId};
use meshwork_dht::Partitions;
use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Spared, Time};

use crate::io::carriers::Carriers;
use crate::io::pace::Pace;
use crate::io::refused_keys::RefusedKeys;
use crate::key::Prefix;
use crate::link_flow::LinkFlow;
use crate::message::{Message, Refusal};
use crate::output::Refuser;
use crate::policy::tokens::Grant;
use crate::terms::Terms;
use crate::version_limits::CONTINUED_SUMS_FROM;

/// The state of the connection to one peer.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) terms: Terms,
    pub(crate) since: Time,
    pub(super) refusals_told: BTreeSet<(Refuser, Refusal)>,
    /// Whether the peer found the timestamps of this node's latest changes ahead of its own clock.
    pub(crate) finds_ahead: Option<bool>,
    /// Whether the peer was informed that other nodes have taken over partitions from it.
    pub(crate) told_displaced: bool,
    /// Whether the peer was connected when other nodes took over its partitions. If it is alive, it
    /// learns of this from the member list.
    pub(crate) hears_of_moves: bool,
    /// How often the peer has informed this node that others have taken over its partitions.
    pub(crate) was_superseded: u32,
    /// Partitions of which this node has dropped or lost a part since it was connected to the peer.
    /// If the peer's disk has held up a message about such a partition, the message may be older
    /// than the loss.
    pub(crate) unseen: Partitions,
    /// Partitions of which this node has received everything that the peer has, since the two were
    /// connected.
    pub(super) compared: Partitions,
    pub(super) pace: Pace,
    /// The time of the first request since the latest message of the peer.
    pub(super) awaited_since: Option<Time>,
    /// The number and the time of the latest answer to a background read.
    pub(crate) fetched: (u64, Time),
    pub(crate) flow: LinkFlow,
    pub(crate) refused: RefusedKeys,
    /// The latest comparison of records that the peer has asked for.
    pub(crate) policies: Option<PolicyComparison>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PolicyComparison {
    pub(crate) at: Time,
    /// A hash of the digests of both sides, and the number of comparisons with these digests.
    pub(crate) digests: u64,
    pub(crate) count: u32,
}

impl Link {
    fn new(terms: Terms, since: Time) -> Self {
        Self {
            terms,
            since,
            refusals_told: BTreeSet::new(),
            finds_ahead: None,
            told_displaced: false,
            hears_of_moves: false,
            was_superseded: 0,
            unseen: Partitions::new(),
            compared: Partitions::new(),
            pace: Pace::default(),
            awaited_since: None,
            fetched: (0, since),
            flow: LinkFlow::default(),
            refused: RefusedKeys::default(),
            policies: None,
        }
    }
}

/// The connected peers, and facts about members.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    pub(crate) links: BTreeMap<NodeId, Link>,
    /// Members that are known to be steady, which means that their machines stay on.
    pub(crate) steady: BTreeSet<NodeId>,
    /// The peers to which connections are kept. `None` stands for all peers.
    pub(crate) near: Option<BTreeSet<NodeId>>,
    pub(crate) spared: Spared,
    /// Members with a full or failed disk.
    pub(crate) short: BTreeSet<NodeId>,
    /// The store of each member.
    pub(crate) stores: BTreeMap<NodeId, ReplicaId>,
    /// The members with a partial list, and their grants. This node may be one of them.
    pub(crate) partial: BTreeMap<NodeId, Vec<Grant>>,
    /// Whether `stores` may lack members, because this node has a partial list.
    pub(crate) lacks_members: bool,
    pub(crate) carriers: Carriers,
    /// The terms that all members speak, including those that are offline.
    pub(crate) common: Terms,
}

impl Peers {
    pub(crate) fn connect(&mut self, peer: NodeId, terms: Terms, now: Time) {
        self.links.insert(peer, Link::new(terms, now));
    }

    /// Removes a connection. Returns whether there was one.
    pub(crate) fn disconnect(&mut self, peer: &NodeId) -> bool {
        self.links.remove(peer).is_some()
    }

    /// The measured state of the link to a peer.
    pub(crate) fn flow(&self, peer: &NodeId) -> LinkFlow {
        self.links
            .get(peer)
            .map(|link| link.flow)
            .unwrap_or_default()
    }

    /// Whether the link to a peer leaves the local network.
    pub(crate) fn is_distant(&self, peer: NodeId) -> bool {
        self.flow(&peer).round_trip >= LinkFlow::LOCAL
    }

    /// Whether the round trip to a peer was measured, and is that of a local network.
    pub(crate) fn is_local(&self, peer: NodeId) -> bool {
        let round_trip = self.flow(&peer).round_trip;
        !round_trip.is_zero() && round_trip < LinkFlow::LOCAL
    }

    pub(crate) fn handle_steady(&mut self, steady: BTreeSet<NodeId>) {
        self.steady = steady;
    }

    pub(crate) fn spare(&mut self, spared: Spared) {
        self.spared = spared;
    }

    pub(crate) fn has_store(&self, store: &ReplicaId) -> bool {
        self.stores.values().any(|it| it == store)
    }

    /// Whether no member has this store any more, or carries its writes.
    pub(crate) fn is_gone(&self, store: &ReplicaId) -> bool {
        let knows_all = !self.stores.is_empty() && !self.lacks_members;
        knows_all && !self.has_store(store) && !self.carriers.may_carry(store)
    }

    pub(crate) fn has_partial_list(&self, node: &NodeId) -> bool {
        self.partial.contains_key(node)
    }

    /// Whether a peer may learn that this node is interested in a prefix.
    pub(crate) fn may_learn_of(&self, peer: &NodeId, prefix: &Prefix) -> bool {
        let grants = self.partial.get(peer);
        grants.is_none_or(|grants| grants.iter().any(|it| it.touches(prefix)))
    }

    /// Whether each writer of a deleted sum is a replica, which knows of the deletion, or is gone.
    /// Any other writer may still add to its sum. `dots` are the deleted writes.
    pub(crate) fn no_sum_can_return(
        &self,
        replicas: &[NodeId],
        dots: &CausalContext,
        sum_writers: &BTreeSet<ReplicaId>,
    ) -> bool {
        let is_replica = |writer: &ReplicaId| {
            replicas
                .iter()
                .any(|it| self.stores.get(it) == Some(writer))
        };
        // A writer of transactions belongs to no store, and may continue its sum at any time.
        let has_ended =
            |writer: &ReplicaId| self.is_gone(writer) && dots.max_of(*writer) < CONTINUED_SUMS_FROM;

        sum_writers.iter().all(|it| is_replica(it) || has_ended(it))
    }

    pub(crate) fn is_near(&self, peer: &NodeId) -> bool {
        self.near.as_ref().is_none_or(|near| near.contains(peer))
    }

    /// The peers to which this node sends information that is meant for all members.
    pub(crate) fn near_peers(&self) -> Vec<NodeId> {
        let peers = self.links.keys().copied();
        peers.filter(|peer| self.is_near(peer)).collect()
    }

    /// Whether a connected peer understands a version of the protocol.
    pub(crate) fn speaks(&self, peer: NodeId, version: u16) -> bool {
        // Planted bug: a member of an earlier release is sent messages that it does not know.
        let link = self.links.get(&peer);
        link.is_some_and(|link| link.terms.speaks(version) || planted(Bug::NewWordsToAll))
    }

    /// Whether a peer understands a message. This is assumed of a peer that is not connected.
    pub(crate) fn can_read(&self, peer: NodeId, message: &Message) -> bool {
        !self.links.contains_key(&peer) || self.speaks(peer, message.known_since())
    }

    /// Whether a connected peer accepts a message with objects of this size.
    pub(crate) fn takes(&self, peer: NodeId, bytes: usize) -> bool {
        bytes <= self.item_bytes_max(peer)
    }

    pub(crate) fn item_bytes_max(&self, peer: NodeId) -> usize {
        let link = self.links.get(&peer);
        let terms = link.map(|link| link.terms).unwrap_or_default();
        terms.message_bytes_max.saturating_sub(BESIDE_BYTES)
    }

    pub(crate) fn is_clock_ahead(&self) -> bool {
        let found = self.links.values().filter_map(|link| link.finds_ahead);
        let (ahead, right): (Vec<bool>, Vec<bool>) = found.partition(|is_ahead| *is_ahead);
        ahead.len() > right.len()
    }

    pub(crate) fn is_short_of_room(&self, node: &NodeId) -> bool {
        self.short.contains(node)
    }
}

/// Maximum size of the parts of a message other than its objects: a key, and some numbers.
const BESIDE_BYTES: usize = 2 << 10;
