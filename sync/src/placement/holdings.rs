//! The partitions of this node: those that are placed on it, those of which its copy is complete,
//! and those that it still has to hand over.
//!
//! # When a copy counts
//!
//! A read at `quorum` merges the answers of more than half of a partition's replicas, all of them
//! with copies that *count*. It misses no write that was acknowledged at `quorum`, because this
//! invariant holds for each such write: **at most `N - M` of the copies that count lack the
//! write**. `N` is the number of replicas, and `M` the majority of them that had to have the write.
//! Since `M` is greater than `N - M`, at least one of the merged copies has it.
//!
//! The invariant holds at the moment of the acknowledgement. It continues to hold as long as no
//! copy begins to count that lacks a write from before its node was a replica. When a later write
//! was made, the node was one of the `N` replicas, and allowed to miss the write like any other.
//! The copy of a new replica therefore begins to count as soon as it was synced with either
//!
//! * `N - M + 1` other nodes whose copies counted when the new replica took over, because they
//!   cannot all lack the write. With three replicas, these are two, so that one machine may be dead
//!   while another takes over from it. A node whose place the new replica has taken is as good as
//!   one that stays a replica: it had everything that counted until then, and has not dropped it
//!   ([`Holdings::counts_for`]). The same is true of a node that is giving up its place in the
//!   mesh, as long as it is connected;
//! * or every node that may hold anything of the partition, whether or not its copy counts, because
//!   together they have everything that exists. This is how copies begin to count in a mesh with
//!   fewer nodes than replicas, or in one that was restored as a whole. An offline member may hold
//!   data of any partition. If there is one, no copy begins to count in this way until it is back,
//!   or removed for good. Each of these nodes has to know that the partition is placed on the new
//!   replica ([`Ownership::Unaware`]). Otherwise, they would go on to acknowledge writes without the
//!   new replica.
//!
//! A copy that may have *lost* writes, because its store is an older one or a record is damaged, is
//! `doubted`. It may have been one of the `M` copies of a write that it lacks now, and a node that
//! has left the partition since does not know that write. For such a copy, only the present
//! replicas count; with three replicas, both of the others.
//!
//! A write that a dead node has acknowledged at `one` or `local` may exist nowhere else. No copy
//! can wait for it: the write arrives when the node returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshwork_dht::{Partition, Partitions, Placement, Position, View};
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::identity::{Identity, Origin};
use crate::message::displacement::Later;
use crate::partitions::PartitionSet;
use crate::placement::backfill::{Backfill, Synced};
use crate::placement::by_node::ByNode;
use crate::placement::handoff::Handoff;
use crate::records;
use crate::records::meta;
use crate::store::{ReadStore, Space, Store};

/// The placement, as seen by one node, and the state of its copies.
///
/// A partition that is newly placed on this node is in backfill until its copy counts. A partition
/// that this node loses is in handoff: its data stay until every new replica was synced with it.
#[derive(Debug)]
pub(crate) struct Holdings {
    me: NodeId,
    factor: usize,
    view: View,
    /// The servers of the next view.
    servers: BTreeSet<NodeId>,
    placement: Arc<Placement>,
    /// The partitions that are placed on this node.
    placed: Partitions,
    complete: Partitions,
    backfill: Backfill,
    handoff: Handoff,
    /// Partitions of which this node may have lost acknowledged writes.
    doubted: Partitions,
    /// The heirs that an earlier run has recorded, until the placement is known.
    remembered: Heirs,
    /// Offline members that have lost their places to other nodes.
    away: BTreeSet<NodeId>,
    /// Members that have their places but cannot be reached.
    missing: BTreeSet<NodeId>,
}

/// The nodes that may treat a copy in handoff as one that counted, each with the partitions
/// concerned.
pub(crate) type Heirs = BTreeMap<NodeId, PartitionSet>;

/// The effect that a sync with a peer has on one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Settled {
    /// Nothing has changed for the partitions of this node.
    Nothing,
    /// The partition is complete on this node now.
    Complete,
    /// Every replica has the partition, so this node may drop its data.
    Droppable,
    /// The peer does not know yet that it is a replica, or its own copy does not count yet. This
    /// node has to sync with it again.
    NotYet,
}

/// What a peer says about its copy after a sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// The partition is placed on the peer, and its copy counts.
    Counts,
    /// The partition is placed on the peer. A peer of an earlier release does not say more.
    Replica,
    /// The partition is not placed on the peer, according to the peer itself. Two nodes that hand
    /// over a copy to each other might otherwise both drop it.
    Stray,
    /// The partition is no longer placed on the peer. Its copy counted until this node took over.
    Former,
    /// The peer does not know that the partition is placed on this node. The nodes that it
    /// considers replicas may acknowledge writes without this one.
    Unaware,
}

impl Holdings {
    pub(crate) fn new(me: NodeId, factor: usize, complete: Partitions) -> Self {
        let view = View::default();
        let placement = Placement::shared(&view, factor);
        Self {
            me,
            factor,
            view,
            servers: BTreeSet::new(),
            placement,
            placed: Partitions::new(),
            complete,
            backfill: Backfill::default(),
            handoff: Handoff::default(),
            doubted: Partitions::new(),
            remembered: Heirs::new(),
            away: BTreeSet::new(),
            missing: BTreeSet::new(),
        }
    }

    /// Sets the heirs that an earlier run has recorded.
    pub(crate) fn with_heirs(self, remembered: Heirs) -> Self {
        Self { remembered, ..self }
    }

    /// Restores the state that an earlier run has recorded.
    pub(crate) fn restore(
        identity: &Identity,
        factor: usize,
        store: &dyn Store,
    ) -> Result<Self, ReadStore> {
        let recorded = store.get(Space::Meta, meta::COMPLETE)?;
        let recorded = recorded.map(|bytes| records::decode::<PartitionSet>(&bytes).ok());
        // Release 0.1.0 does not record the second half. A run of it may have dropped these copies
        // in the meantime.
        let handed_on = recorded.iter().flatten();
        let handed_on: Partitions = handed_on.flat_map(PartitionSet::second_half).collect();
        let complete = match (identity.origin, recorded) {
            // Planted bug: a restored copy counts although it lacks the writes that were
            // acknowledged after it was made.
            (Origin::Restored, _) if !planted(Bug::RestoredCountsAsComplete) => Partitions::new(),
            (Origin::Restored | Origin::Joiner, None) => Partitions::new(),
            (_, Some(set)) => set.map(|set| set.first_half()).unwrap_or_default(),
            (Origin::Founder, None) => Partitions::all(),
        };
        let recorded = store.get(Space::Meta, meta::DOUBTED)?;
        let recorded = recorded.and_then(|bytes| records::decode::<PartitionSet>(&bytes).ok());
        let doubted = match (identity.origin, recorded) {
            (_, Some(set)) => set.first_half(),
            (Origin::Restored, None) => Partitions::all(),
            (Origin::Founder | Origin::Joiner, None) => Partitions::new(),
        };
        let heirs = match identity.origin {
            // A restored copy may lack later writes.
            Origin::Restored => None,
            Origin::Founder | Origin::Joiner => store.get(Space::Meta, meta::HEIRS)?,
        };
        let heirs = heirs.and_then(|bytes| records::decode::<Heirs>(&bytes).ok());
        let heirs = heirs.into_iter().flatten().map(|(heir, of)| {
            let of = &of.first_half() & &handed_on;
            (heir, PartitionSet::of(&of))
        });
        let holdings = Self::new(identity.node, factor, complete);
        Ok(holdings.with_doubted(doubted).with_heirs(heirs.collect()))
    }

    /// Sets the partitions of which the store may have lost writes, according to an earlier run or
    /// because the store was restored.
    pub(crate) fn with_doubted(self, doubted: Partitions) -> Self {
        Self { doubted, ..self }
    }

    /// Sets the offline members that have lost their places to other nodes. This is necessary
    /// before the view is set that belongs to them.
    pub(crate) fn set_away(&mut self, away: &BTreeSet<NodeId>) {
        self.away.clone_from(away);
    }

    /// Sets the members that get replicas first, from the next view on.
    pub(crate) fn set_servers(&mut self, servers: BTreeSet<NodeId>) {
        self.servers = servers;
    }

    /// Whether every member that may hold data is reachable.
    pub(crate) fn reaches_all(&self, is_reached: impl Fn(&NodeId) -> bool) -> bool {
        let mut nodes = self.placement.nodes();
        self.away.is_empty() && nodes.all(|node| node == self.me || is_reached(&node))
    }

    /// Whether the servers have every key, but are too few for a quorum.
    pub(crate) fn has_few_servers(&self) -> bool {
        (1..=self.factor / 2).contains(&self.placement.servers().len())
    }

    /// Updates the unreachable members. This is necessary before the result of a sync is evaluated.
    pub(crate) fn set_reached(&mut self, is_reached: impl Fn(&NodeId) -> bool) {
        let others = self.placement.nodes().filter(|node| *node != self.me);
        self.missing = others.filter(|node| !is_reached(node)).collect();
    }

    /// Stops waiting for nodes that are neither in the view nor offline, because they are gone for
    /// good. The remaining nodes are synced with again, since there may be many writes since the
    /// last sync. Returns whether there were such nodes.
    pub(crate) fn forget_gone(&mut self) -> bool {
        let (placement, away) = (&self.placement, &self.away);
        let is_gone = |node| !placement.knows(node) && !away.contains(&node);
        let [concerned, whole] = self.backfill.forget(is_gone);
        self.complete_all(&whole);
        !concerned.is_empty()
    }

    /// Sets a new view. Returns the previous placement, or `None` if the view has not changed.
    pub(crate) fn set_view(&mut self, view: View) -> Option<Arc<Placement>> {
        if view == self.view && self.servers == *self.placement.servers() {
            return None;
        }
        let new = Placement::shared_with_servers(&view, &self.servers, self.factor);
        self.placed = new.held_by(self.me).clone();
        let old = core::mem::replace(&mut self.placement, new);
        self.view = view;
        self.hand_off_lost();
        self.handoff.remove(&self.placed);
        self.refill(&(&self.placed - &self.complete), &old);
        self.remember_heirs();
        Some(old)
    }

    /// Begins the handoff of the copies that are not placed on this node any more.
    fn hand_off_lost(&mut self) {
        let counted = &self.complete - &self.placed;
        self.complete -= &counted;
        let former = self.backfill.former() - &self.placed;
        let later = self.backfill.later().clone();
        // A copy in backfill may also hold writes that exist nowhere else.
        let filled = self.backfill.partitions() - &self.placed;
        self.backfill.remove(&filled);
        let held = &(&counted | &filled) | &(self.handoff.partitions() - &self.placed);
        self.handoff.begin(&held, &self.placement);
        self.handoff.bequeath(&counted, &ByNode::default());
        self.handoff.bequeath(&former, &later);
    }

    /// Continues with the heirs of an earlier run.
    fn remember_heirs(&mut self) {
        for (heir, partitions) in core::mem::take(&mut self.remembered) {
            let lost = &partitions.first_half() - &self.placed;
            let new = &lost - self.handoff.partitions();
            self.handoff.begin(&new, &self.placement);
            self.handoff.add_heir(heir, &lost);
        }
    }

    /// Starts the backfill of partitions whose copies do not count, after a change of their
    /// replicas.
    fn refill(&mut self, partitions: &Partitions, old: &Placement) {
        if partitions.is_empty() {
            return;
        }
        // Planted bug: a replica counts towards quorums as soon as the partition is placed on it.
        if planted(Bug::MoveBeforeData) {
            self.complete |= partitions;
            return;
        }
        // A node that joins has not seen which nodes held its partitions before, and may learn of
        // the other members one by one or all at once. The earlier replicas are the nodes that
        // would be replicas without it.
        let mut view = self.view.clone();
        view.nodes.remove(&self.me);
        let without_me = Placement::shared_with_servers(&view, &self.servers, self.factor);
        // Several servers may have taken over at once.
        let without_roles = Placement::shared(&view, self.factor);
        let (me, placement, away) = (self.me, &self.placement, &self.away);
        let is_known = |node| placement.knows(node) || away.contains(&node);
        let (mut holders, mut parting) = (ByNode::default(), ByNode::default());
        for placement in [old, &*without_me, &*without_roles, placement] {
            for node in placement
                .nodes()
                .filter(|node| *node != me && is_known(*node))
            {
                holders.extend(node, placement.held_by(node));
            }
        }
        for node in away.iter().filter(|node| **node != me) {
            holders.extend(*node, partitions);
        }
        for node in old.nodes().filter(|node| *node != me && !is_known(*node)) {
            parting.extend(node, old.held_by(node));
        }
        let unsourced = self
            .backfill
            .refill(partitions, &holders, &parting, is_known);
        // All nodes that may have held more are gone for good, so these copies have everything that
        // is left.
        self.complete_all(&unsourced);
    }

    /// Treats this node's copies like those of a node that has just joined, because other nodes
    /// have held these partitions for a while.
    ///
    /// The nodes that took over directly from this one may still treat its copy as one that
    /// counted, but the nodes in `later` may not. Returns whether one of the copies was complete.
    pub(crate) fn begin_anew(&mut self, partitions: &Partitions, later: &Later) -> bool {
        let counted = &(&self.complete & partitions) & &self.placed;
        self.complete -= partitions;
        if !counted.is_empty() {
            let placement = Arc::clone(&self.placement);
            self.refill(&counted, &placement);
            // If no other node is known yet, the backfill waits for the next view.
            self.backfill.insert(&counted);
            self.backfill.set_former(&counted);
        }
        self.handoff.disinherit(later);
        self.backfill.add_later(later);
        !counted.is_empty()
    }

    /// Lets all copies count if this node is the only member that stores partitions, because no other
    /// node can have more. Returns whether any of them did not count before.
    pub(crate) fn complete_if_alone(&mut self) -> bool {
        let is_alone = self.placement.nodes().eq([self.me]) && self.away.is_empty();
        let incomplete = &self.placed - &self.complete;
        if !is_alone || incomplete.is_empty() {
            return false;
        }

        self.complete_all(&incomplete);
        true
    }

    fn complete_all(&mut self, partitions: &Partitions) {
        self.backfill.remove(partitions);
        self.doubted -= partitions;
        self.complete |= partitions;
    }

    /// Restarts the handoff of a partition after a write on this node. All replicas have to be
    /// synced with once more, so that they receive the write.
    pub(crate) fn leave_anew(&mut self, partition: Partition) {
        if self.is_leaving(partition) {
            let partition = Partitions::from([partition]);
            self.handoff.begin(&partition, &self.placement);
        }
    }

    /// Starts the handoff of a partition that is not placed on this node. A handoff in progress
    /// continues unchanged: the replicas that were already synced with receive later changes
    /// through the outbox.
    pub(crate) fn leave_at_rest(&mut self, partition: Partition) {
        let viewed = self.placement.nodes().next().is_some();
        if viewed && !self.is_replica(partition) && !self.is_leaving(partition) {
            let partition = Partitions::from([partition]);
            self.handoff.begin(&partition, &self.placement);
        }
    }

    /// Marks a partition as one that may lack acknowledged writes, because a part of it was found
    /// damaged.
    ///
    /// Returns whether it was complete before.
    pub(crate) fn doubt(&mut self, partition: Partition) -> bool {
        self.handoff.disinherit_all(partition);
        let sources = self.others(partition);
        // Before the first view, the other replicas are unknown.
        let is_viewed = self.placement.nodes().next().is_some();
        if is_viewed && (!self.is_replica(partition) || sources.is_empty()) {
            return false;
        }
        // The data that an earlier sync brought may be lost now.
        self.backfill.refill_damaged(partition, &sources);
        self.doubted.insert(partition);
        self.complete.remove(partition)
    }

    /// The number of counting copies that cannot all lack a write of a quorum.
    const fn enough(&self) -> usize {
        let majority = self.factor / 2 + 1;
        (self.factor + 1).saturating_sub(majority)
    }

    /// Evaluates a complete sync of `partition` with `peer`.
    pub(crate) fn compared(
        &mut self,
        peer: NodeId,
        partition: Partition,
        ownership: Ownership,
    ) -> Settled {
        let synced = match ownership {
            Ownership::Counts => Synced::Counted,
            Ownership::Former if !self.doubted.contains(partition) => Synced::Counted,
            // If a peer denies that it is a replica although it is one according to this node, it
            // knows of other replicas. This node has yet to learn of them.
            Ownership::Stray if self.placement.holds(peer, partition) => Synced::InVain,
            Ownership::Unaware => Synced::InVain,
            Ownership::Replica | Ownership::Former | Ownership::Stray => Synced::Uncounted,
        };
        if let Some(counted) = self.backfill.record_sync(peer, partition, synced) {
            // Planted bug: the backfill waits for every node, even for one that never returns.
            let is_enough = counted >= self.enough() && !planted(Bug::DeadHoldUp);
            if !is_enough && self.backfill.is_synced(partition) {
                // An earlier replica may have gone offline before the present replicas had its
                // data. It is not among the sources yet.
                self.backfill.wait_for(partition, &self.missing);
            }
            if is_enough || self.backfill.is_synced(partition) {
                self.backfill.end(partition);
                self.doubted.remove(partition);
                self.complete.insert(partition);
                return Settled::Complete;
            }
            return match synced {
                Synced::Counted => Settled::Nothing,
                Synced::Uncounted | Synced::InVain => Settled::NotYet,
            };
        }
        let is_denied = matches!(ownership, Ownership::Stray | Ownership::Former);
        if is_denied && self.handoff.targets().of(peer).contains(partition) {
            return Settled::NotYet;
        }
        match self.handoff.record_sync(peer, partition) {
            true => Settled::Droppable,
            false => Settled::Nothing,
        }
    }

    /// Whether `peer`, which is a replica of the partition, may treat this node's copy as one that
    /// counts. The copy must count now, or have counted until this peer and possibly other nodes
    /// took over.
    pub(crate) fn counts_for(&self, peer: NodeId, partition: Partition) -> bool {
        let counted = || self.handoff.heirs().of(peer).contains(partition);
        self.placement.holds(peer, partition) && (self.is_complete(partition) || counted())
    }

    /// Partitions that need a sync with `peer` before they are complete, or before they may be
    /// dropped.
    pub(crate) fn due_with(&self, peer: NodeId) -> Partitions {
        &self.backfill.due_with(peer) | self.handoff.targets().of(peer)
    }

    /// Partitions that are placed on both this node and `peer`.
    pub(crate) fn shared_with(&self, peer: NodeId) -> Partitions {
        &self.placed & self.placement.held_by(peer)
    }

    pub(crate) fn replicas(&self, position: &Position) -> &[NodeId] {
        self.placement.replicas(position.partition())
    }

    /// The replicas of a partition, without this node.
    pub(crate) fn others(&self, partition: Partition) -> BTreeSet<NodeId> {
        self.placement
            .replicas(partition)
            .iter()
            .copied()
            .filter(|node| *node != self.me)
            .collect()
    }

    pub(crate) fn is_replica(&self, partition: Partition) -> bool {
        self.placed.contains(partition)
    }

    /// The partitions that are placed on this node.
    pub(crate) const fn placed(&self) -> &Partitions {
        &self.placed
    }

    pub(crate) fn is_complete(&self, partition: Partition) -> bool {
        self.complete.contains(partition)
    }

    /// The partitions of which this node has a complete copy.
    pub(crate) const fn complete(&self) -> &Partitions {
        &self.complete
    }

    /// Whether no partition of this node waits for its backfill.
    pub(crate) fn is_filled(&self) -> bool {
        (&self.placed - &self.complete).is_empty()
    }

    /// Whether this node's copy of a partition counts towards quorums.
    pub(crate) fn is_whole(&self, partition: Partition) -> bool {
        self.is_replica(partition) && self.is_complete(partition)
    }

    /// Whether a partition is in handoff, and still waits for a replica that may lack a part of it.
    pub(crate) fn is_leaving(&self, partition: Partition) -> bool {
        self.handoff.partitions().contains(partition)
    }

    /// Whether this node may have lost acknowledged writes of a partition.
    pub(crate) fn is_doubted(&self, partition: Partition) -> bool {
        self.doubted.contains(partition)
    }

    pub(crate) fn placement(&self) -> &Placement {
        &self.placement
    }

    /// The members that have a place.
    pub(crate) const fn view(&self) -> &View {
        &self.view
    }

    /// The partitions in backfill, and those in handoff.
    pub(crate) const fn moving(&self) -> [&Partitions; 2] {
        [self.backfill.partitions(), self.handoff.partitions()]
    }

    /// Describes, for human readers, the syncs that the first partition in backfill or handoff
    /// still needs.
    pub(crate) fn first_moving(&self) -> Option<String> {
        let [filling, leaving] = self.moving();
        let partition = filling.iter().next().or_else(|| leaving.iter().next())?;
        let state = match filling.contains(partition) {
            true => "in backfill",
            false => "in handoff",
        };
        let peers = self.uncompared_with(partition);
        let replicas = self.placement.replicas(partition);
        Some(format!(
            "{partition}, placed on {replicas:?}, is {state} and waits for {peers:?}"
        ))
    }

    /// The nodes that delay the backfill, each with the number of partitions that still have to be
    /// synced with it before they count.
    pub(crate) fn held_up_by(&self) -> BTreeMap<NodeId, usize> {
        self.backfill.held_up_by(self.enough())
    }

    /// The nodes that may lack a part of this node's copy of a partition because they have not been
    /// synced with. The partition is in backfill or in handoff.
    pub(crate) fn uncompared_with(&self, partition: Partition) -> BTreeSet<NodeId> {
        let unsynced = self.backfill.unsynced(partition);
        unsynced
            .chain(self.handoff.targets().nodes_of(partition))
            .collect()
    }

    /// Encodes the heirs for the store.
    pub(crate) fn encode_heirs(&self) -> Vec<u8> {
        if !self.remembered.is_empty() {
            return records::encode(&self.remembered);
        }
        let heirs = self.handoff.heirs().iter();
        let heirs = heirs.map(|(heir, of)| (heir, PartitionSet::of(of)));
        records::encode::<Heirs>(&heirs.collect())
    }

    /// Encodes the doubted partitions for the store.
    pub(crate) fn encode_doubted(&self) -> Vec<u8> {
        records::encode(&PartitionSet::of(&self.doubted))
    }

    /// Encodes the complete partitions for the store. The second half contains the partitions that
    /// have an heir.
    pub(crate) fn encode_complete(&self) -> Vec<u8> {
        let mut handed_on = self.handoff.heirs().all();
        let remembered = self.remembered.values();
        handed_on.extend(remembered.flat_map(PartitionSet::first_half));
        records::encode(&PartitionSet::halves(&self.complete, &handed_on))
    }
}

#[cfg(test)]
mod tests;
