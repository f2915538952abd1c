//! Whether this node's copy of a partition is current, or may lack writes that a majority of the
//! replicas has.
//!
//! A replica receives writes from the other replicas. While it is cut off from them, it misses
//! writes and cannot know which. Its copy is therefore *current* only as long as all of this holds:
//!
//! * The copy counts towards quorums ([`holdings`](crate::placement::holdings)).
//! * The disk accepts the writes that peers push.
//! * This node is in contact with a majority of the replicas, itself included. Contact with a
//!   replica begins with the first complete sync on the present connection. It ends with that
//!   connection, or when this node refuses a change that the replica has pushed.
//!
//! A current copy can still miss writes that are on their way to it, and writes from the time
//! between the loss of a connection and its discovery. Answers from any other copy say that they
//! may be outdated, and a key that is missing from such a copy is not reported as absent.

use std::collections::BTreeSet;

use meshwork_dht::Partitions;
use meshwork_membership::{NodeId, Time};

use crate::anti_entropy::AntiEntropy;
use crate::gc::tombstones::Tombstones;
use crate::io::timers::Timer;
use crate::local_node::LocalNode;

/// The number of attempts after which the pause begins to double.
const PROMPT_ATTEMPTS: u32 = 10;

const DOUBLINGS_MAX: u32 = 3;

impl AntiEntropy {
    /// Whether a sync with a peer is in progress, whichever side began it.
    fn is_busy_with(&self, peer: &NodeId, node: &LocalNode) -> bool {
        let served = self.served.get(peer);
        let is_asked = served.is_some_and(|served| {
            let lately = |asked: Time| asked + node.io.contact_pause() / 2 > node.io.now;
            served.serving.is_some() || served.asked.is_some_and(lately)
        });
        is_asked || self.is_syncing(peer)
    }

    /// Sets a timer to sync the copies that are not current although their replicas are connected.
    pub(crate) fn seek_contact(&mut self, node: &mut LocalNode) {
        self.contact_attempts = 0;
        self.plan_contact(node);
    }

    /// Sets the timer, with exponential backoff after many attempts. Contact needs a peer with a
    /// copy that counts, and that peer's backfill may wait for a dead node.
    fn plan_contact(&mut self, node: &mut LocalNode) {
        let doublings = self.contact_attempts.saturating_sub(PROMPT_ATTEMPTS);
        let at = node.io.now + node.io.contact_pause() * (1 << doublings.min(DOUBLINGS_MAX));
        if self.contact_due.is_none_or(|due| at < due) && node.io.compares_in_time() {
            if let Some(later) = self.contact_due.replace(at) {
                node.io.cancel_timer(later, Timer::Contact);
            }
            node.io.set_timer(at, Timer::Contact);
        }
    }

    /// Syncs the copies that are not current, with as few replicas as possible. It leaves out a
    /// partition while a sync with one of its replicas is in progress, because that sync may be
    /// enough.
    pub(crate) fn make_contact(&mut self, node: &mut LocalNode, gc: &Tombstones) {
        self.contact_due = None;
        let busy = |peer: &&NodeId| self.is_busy_with(peer, node);
        let busy: BTreeSet<NodeId> = node.io.peers.links.keys().filter(busy).copied().collect();
        let (mut open, mut is_open) = (Vec::new(), false);
        let peers = node.io.peers.links.keys();
        let sought = peers.fold(Partitions::new(), |all, peer| {
            &all | &node
                .io
                .seeks_contact(peer, &node.holdings.shared_with(*peer))
        });
        for partition in sought {
            let lacking = match node.holdings.is_whole(partition) {
                true => node.contacts_lacking(partition),
                false => 0,
            };
            let replicas = node.holdings.placement().replicas(partition).iter();
            let connected = replicas.filter(|peer| node.io.is_connected(peer));
            let mut connected = connected.filter(|peer| !node.io.is_in_contact(peer, partition));
            if lacking > 0 && connected.clone().next().is_some() {
                is_open = true;
                if !connected.any(|node| busy.contains(node)) {
                    open.push((partition, lacking));
                }
            }
        }
        let asked = node.cover(open, &busy);
        let attempts = u32::from(!asked.is_empty());
        self.contact_attempts = self.contact_attempts.saturating_add(attempts);
        for (peer, partitions) in asked {
            self.begin_session(peer, partitions, node, gc);
        }
        if is_open {
            self.plan_contact(node);
        }
    }
}
