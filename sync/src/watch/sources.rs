//! The subscriptions of this node at its peers.
//!
//! A node subscribes at the members that hold partitions, and at the peers with which it stays
//! connected in any case. It repeats a subscription with each sweep until the peer confirms it.
//! After that, the subscription causes no traffic, so the link may rest.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::NodeId;

use crate::io::Io;
use crate::key::Prefix;
use crate::message::Message;

/// The peers that report changes to this node.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// The members that hold partitions.
    pub(super) holders: BTreeSet<NodeId>,
    pub(super) subscribed: BTreeMap<NodeId, SentSubscription>,
}

/// The latest subscription on a link.
#[derive(Debug, Default)]
pub(super) struct SentSubscription {
    pub(super) prefixes: Vec<Prefix>,
    /// Whether the peer has confirmed these prefixes. `None` before its first confirmation.
    pub(super) is_confirmed: Option<bool>,
}

impl Sources {
    pub(super) fn forget(&mut self, peer: &NodeId) {
        self.subscribed.remove(peer);
    }

    pub(super) fn includes(&self, peer: &NodeId, io: &Io) -> bool {
        let is_awake = io.peers.is_near(peer) && !io.peers.spared.speaks_first(peer);
        is_awake || self.holders.contains(peer)
    }

    pub(super) fn send(&mut self, peer: NodeId, prefixes: Vec<Prefix>, io: &mut Io) {
        if prefixes.is_empty() {
            self.forget(&peer);
        } else {
            let sent = self.subscribed.entry(peer).or_default();
            sent.prefixes.clone_from(&prefixes);
            sent.is_confirmed = sent.is_confirmed.and(Some(false));
        }
        io.send(peer, Message::Subscribe { prefixes });
    }
}
