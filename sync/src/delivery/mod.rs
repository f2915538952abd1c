//! The delivery of changes to the replicas that lack them.
//!
//! 1. A change that other replicas have to receive is queued in the [outbox], in the same batch as
//!    the change itself.
//! 2. As soon as the batch is durable, the change is [pushed](pushes) to each connected replica. A
//!    put with reserved dots is pushed at once. For a replica that no quorum needs, it may be
//!    [deferred](deferral) briefly. At most a window of pushes is [in transit](transit) to a peer.
//!    A distant replica may [forward](forwarding) the push to the others.
//! 3. The peer merges the items, and acknowledges them once they are durable on its disk. An item
//!    that it refuses is offered again later.
//! 4. If a replica is offline, up to two other nodes store the change in a [hinted
//!    handoff](hinted_handoff), and deliver it when the replica returns.
//! 5. The oldest deltas for a peer that is offline for long are replaced by [hints], which name
//!    only the key or the partition.
//!
//! **Invariant:** a replica that lacks a change has a delta or a hint in some outbox until it has
//! acknowledged the change. The backlog is bounded by the amount of stored data, not by the length
//! of an outage.
//!
//! Source: hinted handoff as in DeCandia et al., "Dynamo" (SOSP 2007). Where we differ: nodes that
//! hold a hint never count towards a quorum.

mod deferral;
pub(crate) mod forwarding;
pub(crate) mod hinted_handoff;
pub(crate) mod hints;
pub(crate) mod outbox;
pub(crate) mod pushes;
pub(crate) mod status;
pub(crate) mod transit;

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{CausalContext, ReplicaId};
use meshwork_dht::{Partitions, Position};
use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Time};

use crate::delivery::deferral::Deferrals;
use crate::delivery::outbox::{Lag, Outbox};
use crate::delivery::transit::InTransit;
use crate::identity::Identity;
use crate::io::Io;
use crate::message::Item;
use crate::placement::holdings::Holdings;
use crate::request::Level;
use crate::store::ReadStore;

/// The changes that peers lack.
#[derive(Debug)]
pub(crate) struct Delivery {
    outbox: Outbox,
    in_transit: BTreeMap<NodeId, InTransit>,
    deferrals: Deferrals,
    /// Whether there may be something to send.
    is_due: bool,
}

impl Delivery {
    /// Continues with the outbox of an earlier run.
    pub(crate) fn open(identity: &Identity, io: &mut Io) -> Result<Self, ReadStore> {
        let mut outbox = Outbox::new(identity.replica, &io.config);
        io.counts.damaged += outbox.restore(io.store())?;
        Ok(Self {
            outbox,
            in_transit: BTreeMap::new(),
            deferrals: Deferrals::default(),
            is_due: false,
        })
    }

    /// Lets the next poll send the changes that wait.
    pub(crate) const fn wake(&mut self) {
        self.is_due = true;
    }

    pub(crate) const fn take_due(&mut self) -> bool {
        core::mem::replace(&mut self.is_due, false)
    }

    /// Handles a batch that has become durable.
    pub(crate) fn stored(&mut self, io: &Io) {
        self.outbox.stored(&io.journal);
        self.wake();
    }

    /// Queues a change for the replicas that lack it, with the open batch. Returns its number.
    pub(crate) fn queue(&mut self, item: Item, waiting: BTreeSet<NodeId>, io: &mut Io) -> u64 {
        let seq = self.outbox.push(item, waiting, &mut io.journal);
        self.outbox.date(seq, io.now);
        seq
    }

    /// Lets a queued change with reserved dots leave before it is durable.
    pub(crate) fn send_early(&mut self, seq: u64) {
        self.outbox.send_early(seq);
    }

    /// Lets a short change overtake the backlog, until [`Delivery::end_hurry`].
    pub(crate) fn hurry(&mut self, seq: u64) {
        self.outbox.hurry(seq);
    }

    pub(crate) fn end_hurry(&mut self, seq: u64) {
        self.outbox.urgent.remove(&seq);
    }

    /// Defers the latest queued change for the replicas that neither its consistency level nor a
    /// majority needs.
    pub(crate) fn defer(&mut self, seq: u64, level: Level, io: &mut Io, holdings: &Holdings) {
        let Some((partition, _)) = self.outbox.waiting(seq) else {
            return;
        };
        let replicas = holdings.placement().replicas(partition);
        let needed = level.max(Level::Quorum).needed(replicas.len());
        let needed = needed.saturating_sub(holdings.is_replica(partition).into());
        self.deferrals.defer(seq, replicas, needed, io);
    }

    /// Lets the deferred changes for a peer leave.
    pub(crate) fn release_deferred(&mut self, peer: NodeId, now: Time) {
        self.is_due |= self.deferrals.release(peer, now);
    }

    /// Whether any peer still lacks changes of the key at `position`.
    pub(crate) fn holds(&self, position: &Position) -> bool {
        self.outbox.holds(position)
    }

    /// Whether any peer still lacks a delta, which a hint may have replaced.
    pub(crate) fn is_owed(&self, position: &Position, seq: u64) -> bool {
        self.outbox.waiting(seq).is_some() || self.outbox.hints.holds(position)
    }

    /// The keys of which `peer` still has to acknowledge changes.
    pub(crate) fn positions_for(&self, peer: &NodeId) -> BTreeSet<Position> {
        self.outbox.positions_for(peer)
    }

    /// The backlog of one peer.
    pub(crate) fn lag(&self, peer: &NodeId) -> Lag {
        self.outbox.lag(peer)
    }

    pub(crate) fn oldest(&self) -> BTreeMap<NodeId, Option<Time>> {
        self.outbox.oldest()
    }

    /// The whole backlog.
    pub(crate) fn total(&self) -> Lag {
        self.outbox.total()
    }

    /// Offers a change again that `peer` has refused.
    pub(crate) fn offer(&mut self, peer: NodeId, seq: u64) {
        self.outbox.again(peer, [seq]);
        self.wake();
    }

    /// Offers the changes of a key again that `peer` has refused.
    pub(crate) fn offer_key(&mut self, peer: NodeId, position: Position) {
        self.outbox.hints.again(peer, position);
        self.wake();
    }

    /// Replaces the waiting deltas of a key by hints if they contain values.
    pub(crate) fn fold_values(&mut self, position: Position, io: &mut Io) -> Result<(), ReadStore> {
        self.wake();
        let (store, journal) = io.disk();
        self.outbox.fold_values(position, journal, store)
    }

    pub(crate) const fn set_writer(&mut self, writer: ReplicaId) {
        self.outbox.hints.own = writer;
    }

    /// Sends the whole object to its replicas in place of the waiting deltas, because its dots have moved.
    pub(crate) fn send_anew(
        &mut self,
        position: Position,
        version: &CausalContext,
        io: &mut Io,
        holdings: &Holdings,
    ) {
        self.outbox.drop_key(position, &mut io.journal);
        for peer in holdings.others(position.partition()) {
            self.outbox.hints.date(peer, Some(io.now));
            self.outbox
                .hints
                .owe(peer, position, version, &mut io.journal);
        }
    }

    /// Redirects the waiting changes to the present replicas.
    pub(crate) fn retarget(&mut self, io: &mut Io, holdings: &Holdings) {
        // Planted bug: deltas wait for ever for a node that is gone, and never reach the node that
        // took its place.
        if !planted(Bug::OutboxNotRetargeted) {
            let replicas = |partition| holdings.others(partition);
            self.outbox.retarget(replicas, &mut io.journal);
        }
    }

    /// The partitions with a hint that they have to be synced with `peer`, as far as the peer is a
    /// replica of them.
    pub(crate) fn hinted(&self, peer: NodeId, holdings: &Holdings) -> Partitions {
        let hinted = self.outbox.hints.partitions(peer);
        hinted
            .filter(|at| holdings.placement().holds(peer, *at))
            .collect()
    }

    /// The number of the latest hint, for [`Delivery::synced`].
    pub(crate) const fn last_hint(&self) -> u64 {
        self.outbox.hints.last()
    }

    /// Removes the hints of partitions that were synced with `peer`, as far as they are not later
    /// than `last`. Returns whether none is left.
    pub(crate) fn synced(
        &mut self,
        peer: NodeId,
        set: &Partitions,
        last: u64,
        io: &mut Io,
        holdings: &Holdings,
    ) -> bool {
        let mut are_over = true;
        // If a partition is not placed on the peer, as far as this node knows, the peer has received
        // no objects.
        for partition in &(set & holdings.placement().held_by(peer)) {
            let hints = &mut self.outbox.hints;
            are_over &= hints.compared(peer, partition, last, &mut io.journal);
        }
        are_over
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{Object, Op};

    use crate::delivery::pushes::PushAck;
    use crate::local_node::LocalNode;
    use crate::message::{Message, Refusal};
    use crate::tests::{TestNode, delta, id, item, key};

    /// The number of the push that is sent to node 2, if there is one.
    fn pushed(here: &mut TestNode) -> Option<u64> {
        let LocalNode {
            io,
            storage,
            delivery,
            holdings,
            ..
        } = &mut here.node;
        delivery.deliver_outbox(|_| false, io, storage, holdings);
        here.sent_to(2).into_iter().find_map(|message| {
            let Message::Push { id, .. } = message else {
                return None;
            };
            Some(id)
        })
    }

    fn acknowledge(here: &mut TestNode, push: u64, refused: &[(u32, Refusal)]) {
        let node = &mut here.node;
        let ack = PushAck { id: push, refused };
        let (io, storage) = (&mut node.io, &mut node.storage);
        let taken = node
            .delivery
            .receive_push_ack(id(2), ack, io, storage, &node.holdings);
        assert_eq!(taken, Ok(()));
    }

    #[test]
    fn a_replica_is_owed_a_change_until_it_has_acknowledged_the_change() {
        let mut here = TestNode::new(1, 1..=3);
        here.connect(2);
        let change = delta(&Object::new(), (1, 1), &Op::Add(1));
        let waiting = [id(2), id(3)].into();
        let node = &mut here.node;
        let seq = node
            .delivery
            .queue(item("a/x", &change), waiting, &mut node.io);
        assert_eq!(pushed(&mut here), None, "a crash could undo it");
        let first = pushed(&mut here).unwrap();
        assert_eq!(pushed(&mut here), None, "it is in transit");
        let node = &mut here.node;
        node.delivery.drop_pushes(id(2), &mut node.io);
        let second = pushed(&mut here).unwrap();
        acknowledge(&mut here, first, &[]);
        acknowledge(&mut here, second, &[(0, Refusal::Storage)]);
        assert_eq!(here.node.delivery.lag(&id(2)).entries, 1);
        here.node.delivery.offer(id(2), seq);
        let third = pushed(&mut here).unwrap();
        acknowledge(&mut here, third, &[]);
        assert_eq!(here.node.delivery.lag(&id(2)).entries, 0);
        assert!(
            here.node.delivery.holds(&key("a/x").position()),
            "node 3 lacks it"
        );
    }
}
