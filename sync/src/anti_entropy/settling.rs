//! The effects of a synced set of partitions on the copies of both nodes: hints, gaps, seen
//! writes, tombstones, backfill and handoff.

use meshwork_dht::Partitions;
use meshwork_membership::NodeId;

use crate::anti_entropy::AntiEntropy;
use crate::anti_entropy::synced_set::SyncedSet;
use crate::gc::seen::take_seen;
use crate::gc::tombstones::Tombstones;
use crate::io::tasks::Task;
use crate::local_node::LocalNode;
use crate::placement::holdings::{Ownership, Settled};

impl AntiEntropy {
    /// Updates the state of the copies after the sync of a set. Returns whether nothing of it has
    /// to be synced again.
    pub(super) fn settle(
        &mut self,
        peer: NodeId,
        mut set: SyncedSet,
        node: &mut LocalNode,
        gc: &mut Tombstones,
    ) -> bool {
        set.counting = &set.counting - &node.displaced_of(peer);
        if !set.stopped {
            node.io.begin_contact(peer, &set.partitions, &set.counting);
        }
        settle_refused(peer, &set, node);
        if set.short {
            return false;
        }
        let mut is_settled = settle_gaps(peer, &set, node);
        let mut seen = core::mem::take(&mut set.seen);
        // If the partition is not placed on the peer, as far as the peer knows, it may delete the
        // received objects.
        seen.own.retain(|record| !record.is_of(&set.strays));
        let untold = take_seen(&set.partitions, &seen, node);
        let (last_dot, holdings) = (seen.last_dot, &node.holdings);
        let written = node
            .storage
            .written_since(&set.partitions, last_dot, holdings);
        is_settled &= untold.is_empty() && written.is_empty();
        let mut synced = &set.partitions - &untold;
        // Objects that the peer does not accept only matter if this node hands off its copy, or has
        // a hint for the peer. They do not matter if it keeps its copy as a replica.
        if set.later {
            synced.retain(|partition| node.holdings.is_replica(partition));
        } else {
            if !set.stopped {
                self.servers.note_synced(peer, &set.partitions, set.began);
            }
            gc.told_all(peer, &synced, &set.counting, seen, node);
            let (io, holdings) = (&mut node.io, &node.holdings);
            is_settled &= node
                .delivery
                .synced(peer, &synced, set.last_hint, io, holdings);
        }
        let are_settled = self.settle_copies(peer, &(&synced - &written), &set, node);
        is_settled && are_settled
    }

    /// Updates the backfill and the handoff of partitions. Returns whether none of them has to be
    /// synced with the peer again.
    fn settle_copies(
        &mut self,
        peer: NodeId,
        synced: &Partitions,
        set: &SyncedSet,
        node: &mut LocalNode,
    ) -> bool {
        // Only a backfill depends on the nodes that are reachable.
        let [filling, _] = node.holdings.moving();
        if !filling.is_empty() {
            let links = &node.io.peers.links;
            node.holdings.set_reached(|node| links.contains_key(node));
        }
        let (mut is_settled, mut is_changed) = (true, false);
        let mut droppable = Vec::new();
        for partition in synced {
            let was_doubted = node.holdings.is_doubted(partition);
            let ownership = set.ownership(partition, node);
            match node.holdings.compared(peer, partition, ownership) {
                Settled::Nothing => continue,
                Settled::Complete if was_doubted || node.damaged.contains(partition) => {
                    node.storage.clear_damaged(partition, &mut node.io);
                }
                Settled::Complete => {}
                Settled::Droppable => droppable.push(partition),
                Settled::NotYet => {
                    is_settled = false;
                    continue;
                }
            }
            self.sessions.in_vain.remove(&peer);
            is_changed = true;
        }
        if is_changed {
            // This is recorded before the data is deleted, so that a missing copy never counts as
            // complete.
            node.record_complete();
        }
        for partition in droppable {
            node.io.add_task(Task::DropPartition(partition));
        }
        is_settled
    }
}

/// Closes the gaps that waited for the sync of a set. Returns whether no gap needs another sync of
/// the set with this peer.
fn settle_gaps(peer: NodeId, set: &SyncedSet, node: &mut LocalNode) -> bool {
    let reservations = node.storage.reservations_mut();
    if reservations.gaps_len() == 0 {
        return true;
    }
    let received = &(&set.partitions & &set.counting) - &set.strays;
    let received = &received & &node.holdings.shared_with(peer);
    reservations.close_gaps(peer, &received, &node.io);
    let due = reservations.due_with(peer, &node.io, &node.holdings);
    (&due & &set.partitions).is_empty()
}

/// Drops the records of refused keys after a complete sync. After an incomplete one, records
/// whether these keys were all that this node lacked.
fn settle_refused(peer: NodeId, set: &SyncedSet, node: &mut LocalNode) {
    let refused = &node.io.refused_with(&peer) & &set.partitions;
    let counts = |partition: &_| matches!(set.ownership(*partition, node), Ownership::Counts);
    let counting: Partitions = refused.iter().filter(counts).collect();
    let Some(link) = node.io.peers.links.get_mut(&peer) else {
        return;
    };
    if !set.short {
        link.refused.retain(|it| !refused.contains(it));
    } else if set.wanted == link.refused.refused_after(&refused, set.began) {
        link.refused.otherwise_synced.extend(counting);
    }
}
