//! Figures about the engine.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::CausalContext;
use meshwork_dht::{Partition, Placement};
use meshwork_membership::{NodeId, Spared, Time};

use crate::counts::Counts;
use crate::delivery::outbox::Lag;
use crate::delivery::pushes::lane_by_size;
use crate::delivery::status::{SecondCopy, Undelivered};
use crate::delivery::transit::Lane;
use crate::key::{Key, Prefix};
use crate::message::mirror::MirrorStep;
use crate::message::{Message, SHORT_BYTES_MAX};
use crate::neighbours::NEARBY;
use crate::replication::Replication;

/// Returns whether other replicas have confirmed the writes, or `None` while they may still do so.
pub fn has_second_copy(replication: &Replication, wait: &mut SecondCopy) -> Option<bool> {
    let node = &replication.node;
    wait.check(&node.delivery, &node.io, &node.holdings)
}

/// Returns the connected peers that have sent nothing for some time after a request, with the wait.
#[must_use]
pub fn silent_peers(replication: &Replication, patience: Duration) -> Vec<(NodeId, Duration)> {
    replication.node.io.silent_peers(patience)
}

impl Replication {
    /// The placement of keys on nodes.
    #[must_use]
    pub fn placement(&self) -> &Placement {
        self.node.holdings.placement()
    }

    /// Whether this node's own copy of a partition counts towards quorums.
    #[must_use]
    pub fn is_whole(&self, partition: Partition) -> bool {
        self.node.holdings.is_whole(partition)
    }

    /// Whether a listing of this node's copies has all their keys. After an upgrade, the node first
    /// has to record their names.
    #[must_use]
    pub fn lists_all(&self) -> bool {
        self.node.storage.is_named()
    }

    /// Returns the key of the record in [`Space::Objects`](crate::Space::Objects) that a request
    /// for `key` reads first, or `None` if the object is in memory.
    ///
    /// A driver can read the records of several requests in parallel before it passes them on.
    #[must_use]
    pub fn record_to_read(&self, key: &Key) -> Option<Vec<u8>> {
        self.node.storage.record_to_read(&key.position())
    }

    /// The number of replicas that each key should have.
    #[must_use]
    pub const fn replication_factor(&self) -> usize {
        self.node.io.config.replication_factor
    }

    /// Counters since the node was started.
    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.node.io.counts
    }

    /// A time that has certainly been reached, in milliseconds since 1970.
    ///
    /// It is the median of the clocks of this node and its peers, so that a single wrong clock has
    /// no effect. It is 0 as long as no clock is known.
    #[must_use]
    pub fn reached_ms(&self) -> u64 {
        self.node.io.day_ms()
    }

    /// A time that has certainly not passed yet, in milliseconds since 1970.
    ///
    /// `None` as long as no clock is known.
    #[must_use]
    pub fn latest_ms(&self) -> Option<u64> {
        self.node.io.at_most_ms()
    }

    /// The backlog of one peer.
    #[must_use]
    pub fn lag(&self, peer: &NodeId) -> Lag {
        self.node.delivery.lag(peer)
    }

    /// The replicas that lack changes, each with the time at which the oldest change was queued.
    ///
    /// The time is `None` for a change from before the start of this node.
    #[doc(hidden)]
    #[must_use]
    pub fn backlog_times(&self) -> BTreeMap<NodeId, Option<Time>> {
        self.node.delivery.oldest()
    }

    /// The size of the whole outbox.
    ///
    /// A delta counts once, however many peers it waits for.
    #[must_use]
    pub fn outbox(&self) -> Lag {
        self.node.delivery.total()
    }

    /// The number of crashes after which peers may still have puts that this node has lost.
    ///
    /// Such a gap in its dots closes once the node has synced with these peers.
    #[must_use]
    pub const fn open_gaps(&self) -> usize {
        self.node.storage.reservations().gaps_len()
    }

    /// The partitions in backfill, and those in handoff.
    #[must_use]
    pub fn moving_partitions(&self) -> [Vec<Partition>; 2] {
        let moving = self.node.holdings.moving();
        moving.map(|partitions| partitions.iter().collect())
    }

    /// The number of partitions in backfill, and of those in handoff.
    #[must_use]
    pub fn moving(&self) -> (usize, usize) {
        let [filling, leaving] = self.node.holdings.moving();
        (filling.len(), leaving.len())
    }

    /// The nodes that delay the backfill, each with the number of partitions that still have to be
    /// synced with it before they count.
    #[must_use]
    pub fn held_up_by(&self) -> BTreeMap<NodeId, usize> {
        self.node.holdings.held_up_by()
    }

    /// Describes, for human readers, the syncs that the first partition in backfill or handoff
    /// still needs.
    #[must_use]
    pub fn first_moving(&self) -> Option<String> {
        self.node.holdings.first_moving()
    }

    /// The number of objects on this node, as far as they have been counted since the start.
    #[must_use]
    pub fn objects_len(&self) -> usize {
        self.node.storage.index.len()
    }

    /// Whether the objects of an earlier run are still being counted, which takes the first seconds
    /// after a start.
    #[must_use]
    pub const fn is_counting(&self) -> bool {
        !self.node.storage.index.is_built()
    }

    /// Sets the members that are known to be steady, which means that their machines stay on.
    ///
    /// They are preferred for a hinted handoff. If enough replicas are steady, there is none.
    pub fn handle_steady(&mut self, steady: BTreeSet<NodeId>) {
        self.node.io.peers.handle_steady(steady)
    }

    /// Sets which members are on battery.
    ///
    /// Regular syncs wake none of these members. If this node itself is on battery, it rarely
    /// begins a regular sync.
    pub fn spare(&mut self, spared: Spared) {
        self.node.io.peers.spare(spared)
    }

    /// Handles a message that was not sent to a connected peer, because too much already waits for
    /// this peer.
    ///
    /// A push is soon tried again. For any other message, the peer repeats its question.
    pub fn handle_unsent(&mut self, now: Time, peer: NodeId, message: &[u8]) {
        self.node
            .delivery
            .handle_unsent(now, peer, message, &mut self.node.io)
    }

    /// Whether a message travels as bulk. `bytes` includes the messages that it continues.
    #[doc(hidden)]
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "few messages carry data")]
    pub fn is_bulk(&self, to: NodeId, message: &Message, bytes: usize) -> bool {
        let by_size = lane_by_size(to, bytes, &self.node.io);
        match message {
            Message::Push { id, .. } | Message::Forward { id, .. } => {
                self.node.delivery.lane_of(to, *id).unwrap_or(by_size) == Lane::Bulk
            }
            _ if message.is_background_read() => true,
            Message::Got { .. } | Message::Names(_) | Message::History(_) => by_size == Lane::Bulk,
            Message::DeletedKeys { .. } => by_size == Lane::Bulk,
            Message::Mirror(step) if !matches!(*step.0, MirrorStep::Announce(_)) => {
                by_size == Lane::Bulk
            }
            Message::Surveyed(_) | Message::Exported { .. } | Message::Audit(_) => true,
            // A later sum must not overtake an earlier sum.
            Message::Usage(_) => false,
            // The order of the other messages matters.
            _ => bytes > 4 * SHORT_BYTES_MAX,
        }
    }

    /// Handles a new measurement of the link to a peer.
    #[doc(hidden)]
    pub fn handle_flow(&mut self, peer: NodeId, flow: crate::LinkFlow) {
        if let Some(link) = self.node.io.peers.links.get_mut(&peer) {
            let before = core::mem::replace(&mut link.flow, flow);
            if (before.round_trip < NEARBY) != (flow.round_trip < NEARBY) {
                self.neighbours.review_soon(&mut self.node.io);
            }
        }
    }

    /// Returns the latest measurement of the link to a peer.
    #[doc(hidden)]
    #[must_use]
    pub fn flow(&self, peer: NodeId) -> crate::LinkFlow {
        self.node.io.peers.flow(&peer)
    }

    /// Returns the changes that have not reached a quorum of their replicas yet, as far as this
    /// node knows.
    ///
    /// It never reports an undelivered change as delivered. After a restart, a delivered change may
    /// count as undelivered until the replicas have acknowledged it again.
    ///
    /// With a prefix, it counts only the keys under this prefix. It still counts all partitions,
    /// because it is not known which keys of a partition differ before it is synced.
    #[must_use]
    pub fn undelivered(&self, prefix: Option<&Prefix>) -> Undelivered {
        let node = &self.node;
        let mut found = node
            .delivery
            .undelivered(prefix, &node.io, &node.storage, &node.holdings);
        let is_counted = |position| {
            !node
                .delivery
                .has_key_arrived(position, &node.io, &node.storage, &node.holdings)
        };
        for position in self
            .cache
            .owed_keys(prefix, node)
            .map(Key::position)
            .filter(|it| !is_counted(*it))
        {
            found.keys += 1;
            for replica in node.holdings.replicas(&position) {
                *found.waits_for.entry(*replica).or_default() += 1;
            }
        }
        found
    }

    /// The lowest number of replicas that have a change of this node, or `None` if all changes have
    /// reached a quorum.
    #[must_use]
    pub fn copies_least(&self, prefix: Option<&Prefix>) -> Option<usize> {
        let node = &self.node;
        node.delivery
            .copies_least(prefix, &node.io, &node.storage, &node.holdings)
    }

    /// Whether all changes have reached a quorum, or else the only server and all reachable replicas.
    ///
    /// The search ends at the first one that has not.
    #[must_use]
    pub fn has_arrived(&self, prefix: Option<&Prefix>) -> bool {
        self.node.delivery.has_arrived(
            prefix,
            &self.node.io,
            &self.node.storage,
            &self.node.holdings,
        ) && self.cache.owed_keys(prefix, &self.node).next().is_none()
    }

    /// Whether all changes of one key have reached a quorum.
    ///
    /// Unlike with [`has_arrived`](Self::has_arrived), neither the answer nor its cost depends on the
    /// backlog of other keys.
    #[must_use]
    pub fn has_key_arrived(&self, key: &Key) -> bool {
        self.node.delivery.has_key_arrived(
            key.position(),
            &self.node.io,
            &self.node.storage,
            &self.node.holdings,
        ) && !self.cache.owes(key, &self.node)
    }

    /// The writes that this node has seen in a partition, if tombstones were collected in it.
    ///
    /// A write that this context covers, and that no object contains, was deleted completely.
    #[must_use]
    pub fn forgotten(&self, partition: Partition) -> Option<&CausalContext> {
        self.node.storage.forgotten(partition)
    }
}
