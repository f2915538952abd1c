//! The schedule of anti-entropy between peers that have no known differences: after each
//! connection, and at regular intervals.

use std::collections::BTreeSet;

use meshwork_membership::NodeId;

use crate::anti_entropy::AntiEntropy;
use crate::gc::tombstones::Tombstones;
use crate::io::timers::Timer;
use crate::local_node::LocalNode;

/// The state of the schedule.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// The number of rounds so far.
    number: u32,
    /// The peer on the link that was woken last.
    woken: Option<NodeId>,
    /// Peers that have connected and not been synced with since.
    arrived: BTreeSet<NodeId>,
}

/// Number of rounds after which the link of one resting peer is woken for a sync.
const WAKEN_EVERY: u32 = 10;

impl AntiEntropy {
    /// Schedules a sync with a peer that has just connected. A node may have written something
    /// while one of the two peers was offline, and may be offline itself by now, so that it cannot
    /// deliver the change.
    pub(crate) fn sync_soon(&mut self, peer: NodeId, node: &mut LocalNode) {
        if self.rounds.arrived.is_empty() {
            // Peers that connect at about the same time are synced with together.
            let soon = node.io.now + node.io.config.anti_entropy_period / 30;
            node.io.set_timer(soon, Timer::Arrival);
        }
        self.rounds.arrived.insert(peer);
    }

    /// Starts a round: syncs with the peers to which connections are kept, and from time to time
    /// with a further one.
    pub(crate) fn begin_round(&mut self, node: &mut LocalNode, gc: &mut Tombstones) {
        node.io
            .set_timer_in(node.io.config.anti_entropy_period, Timer::AntiEntropy);
        // A node on battery syncs only in those rounds in which it wakes a link anyway.
        let is_round = self.rounds.number.is_multiple_of(WAKEN_EVERY);
        let seldom = node.io.peers.spared.is_everybody() && !is_round;
        let mut near = node.io.peers.near_peers();
        near.retain(|peer| !seldom && !node.io.peers.spared.speaks_first(peer));
        let mut due = near.clone();
        due.retain(|peer| begins_with(peer, node));
        due.extend(self.next_far(node));
        // Only the initiator of a sync learns that a refused key has been repaired.
        for (peer, link) in &mut node.io.peers.links {
            if link.refused.iter().next().is_some() {
                let synced = &node.holdings.shared_with(*peer) | &node.holdings.due_with(*peer);
                link.refused.retain(|partition| synced.contains(partition));
                due.push(*peer);
            }
        }
        let peers = &node.io.peers;
        let is_member =
            |peer: &NodeId| peers.stores.contains_key(peer) || peers.links.contains_key(peer);
        self.sessions.differences.retain(|peer, _| is_member(peer));
        self.sync_with_all(|peer| due.contains(peer), node, gc);
        for peer in near {
            node.policies.compare_policies(peer, &mut node.io);
        }
        gc.collect_again(node);
    }

    /// The next peer on a resting link that is woken for a sync, in turn. This happens rarely,
    /// because it only finds differences with unforeseen causes.
    fn next_far(&mut self, node: &LocalNode) -> Option<NodeId> {
        let (number, last) = (self.rounds.number, self.rounds.woken);
        self.rounds.number = number.wrapping_add(1);
        if !number.is_multiple_of(WAKEN_EVERY) {
            return None;
        }
        let shares = |peer: &NodeId| !node.holdings.shared_with(*peer).is_empty();
        let far = node
            .io
            .peers
            .links
            .keys()
            .filter(|peer| begins_with(peer, node));
        let far = far.filter(|peer| {
            !node.io.peers.is_near(peer) && !node.io.peers.spared.speaks_first(peer)
        });
        let far: Vec<NodeId> = far.copied().filter(shares).collect();
        let next = far.iter().find(|peer| Some(**peer) > last);
        self.rounds.woken = next.or(far.first()).copied();
        self.rounds.woken
    }

    /// Continues the syncs that have got their turn.
    pub(crate) fn next_turn(&mut self, node: &mut LocalNode, gc: &mut Tombstones) {
        for (peer, session, ask) in self.turns.take_admitted(node) {
            match ask {
                // The question was checked before it waited.
                Some(ask) => drop(self.receive_step(peer, session, ask, node, gc)),
                None => self.repeat_set(peer, session, node, gc),
            }
        }
    }

    pub(crate) fn sync_with_arrived(&mut self, node: &mut LocalNode, gc: &Tombstones) {
        let arrived = core::mem::take(&mut self.rounds.arrived);
        // After a start it takes a while until the index of this store is built.
        let waits = |peer: &&NodeId| self.is_syncing(peer) || !node.storage.index.is_built();
        let busy = arrived.iter().filter(waits);
        let busy: Vec<NodeId> = busy.copied().collect();
        let me = node.io.me;
        self.sync_with_all(|peer| me < *peer && arrived.contains(peer), node, gc);
        busy.into_iter().for_each(|peer| self.sync_soon(peer, node));
    }
}

/// Whether this node starts the regular sync with `peer`. Of two peers, the one with the
/// smaller id does so. A node on battery always starts its syncs itself.
fn begins_with(peer: &NodeId, node: &LocalNode) -> bool {
    node.io.peers.spared.is_everybody() || node.io.me < *peer
}
