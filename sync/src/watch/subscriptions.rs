//! Subscriptions to changes, by applications on this node and by peers that hold no copy of the
//! keys they watch.

use meshwork_dht::Placement;
use meshwork_membership::NodeId;

use crate::entry_id::EntryId;
use crate::io::Io;
use crate::key::{Key, Prefix};
use crate::message::{Message, RejectMessage};
use crate::output::Output;
use crate::policy::Policies;
use crate::policy::tokens::Right;
use crate::storage::Storage;
use crate::watch::Watch;

impl Watch {
    /// Adds a merged change to the order of changes, and reports it to all watchers.
    pub(crate) fn report(
        &mut self,
        key: &Key,
        digest: [u8; 32],
        io: &mut Io,
        storage: &mut Storage,
        policies: &Policies,
    ) {
        self.report_here(key, digest, io);
        if self.feed.is_watched()
            && let Some(entry) = storage.entry(&key.position(), io)
        {
            self.expect_deadline(&entry.object, io);
        }
        for to in self.subscribed_readers(key, policies) {
            let key = key.clone();
            let message = Message::Changed { key, digest };
            io.send_durable(to, message);
        }
    }

    /// Does the same only for the watchers on this node.
    pub(crate) fn report_here(&mut self, key: &Key, digest: [u8; 32], io: &mut Io) {
        self.note_change(key, io);
        if self.feed.is_watched_here(key) {
            let key = key.clone();
            io.journal.hold(Output::Changed { key, digest });
        }
    }

    pub(crate) fn watch(&mut self, prefix: Prefix, io: &mut Io, storage: &mut Storage) {
        // A listing shows only durable keys. A client that watches and then lists would miss the
        // changes that are still on their way to the disk.
        for key in self.unsettled_keys(&prefix) {
            // An entry in a bundle has no object of its own.
            let digest = storage.entry(&key.position(), io).map(|it| it.mark.digest);
            if let Some(digest) = digest.or(EntryId::of_key(&key).map(|_| [0; 32])) {
                io.journal.hold(Output::Changed { key, digest });
            }
        }
        // Other nodes do not report the changes that they made before this subscription reaches
        // them.
        let since = self.recent.pass(&mut io.journal);
        if self.feed.watch(prefix, since) {
            self.send_subscriptions(io);
        }
        self.report_deadlines(io);
    }

    pub(crate) fn unwatch(&mut self, prefix: &Prefix, io: &mut Io) {
        if self.feed.unwatch(prefix) {
            self.send_subscriptions(io);
        }
    }

    /// The peers that have subscribed to a key and may read it. Rights are checked at each change,
    /// so that a subscription outlasts a change of rights.
    pub(crate) fn subscribed_readers(&self, key: &Key, policies: &Policies) -> Vec<NodeId> {
        let mut peers = self.feed.subscribers(key);
        peers.retain(|peer| policies.rights.allow(peer, Right::Read, key));
        peers
    }

    /// Whether peers report all changes in a namespace to this node.
    pub(crate) fn hears_of(&self, namespace: &str, io: &Io) -> bool {
        let watched = self.feed.prefixes(io.config.watches_per_peer_max);
        watched.contains(&Prefix::whole(namespace))
    }

    /// Records a peer's report of a change. Returns whether it is new, and watched on this node.
    pub(crate) fn is_news(&mut self, key: &Key, digest: [u8; 32], from: NodeId) -> bool {
        self.feed.is_watched_here(key) && self.feed.is_news(key, digest, from)
    }

    /// The peer that was the first to report the latest change of a key, and therefore has it.
    pub(crate) fn teller(&self, key: &Key) -> Option<NodeId> {
        self.feed.teller(key)
    }

    /// Lets the next report of a change count as new, because this node has not received the change.
    pub(crate) fn forget_told(&mut self, key: &Key) {
        self.feed.forget_told(key);
    }

    pub(crate) fn forget_peer(&mut self, peer: &NodeId, io: &Io) {
        self.feed.forget_peer(peer, io.now);
        self.sources.forget(peer);
    }

    /// Tells a peer if its subscription has ended with an earlier link. The peer has not noticed
    /// this if its own end of the link was resting.
    pub(crate) fn report_lost_subscription(&self, peer: NodeId, io: &mut Io) {
        if self.feed.has_lost(&peer) {
            io.send(peer, Message::SubscriptionLost);
        }
    }

    /// Repeats the unanswered messages about subscriptions.
    pub(crate) fn renew_subscriptions(&mut self, io: &mut Io) {
        self.feed.expire(io.now);
        for peer in io.peers.links.keys().copied().collect::<Vec<_>>() {
            self.report_lost_subscription(peer, io);
            self.send_subscription(peer, io);
        }
    }

    /// Handles a peer's subscription to changes under these prefixes, which replaces its earlier
    /// one.
    pub(crate) fn receive_subscription(
        &mut self,
        from: NodeId,
        prefixes: Vec<Prefix>,
        io: &mut Io,
    ) -> Result<(), RejectMessage> {
        if prefixes.len() > io.config.watches_per_peer_max {
            let what = "watched prefixes";
            return Err(RejectMessage::OverLimit { what });
        }

        self.feed.subscribe(from, prefixes.clone());
        io.send(from, Message::Subscribed { prefixes });
        self.report_deadlines(io);
        Ok(())
    }
}

// The subscriptions of this node at its sources.
impl Watch {
    /// Subscribes at the members that have received their first partitions.
    pub(crate) fn follow_placement(&mut self, placement: &Placement, io: &mut Io) {
        let holds = |node: &NodeId| !placement.partitions_of(*node).is_empty();
        let holders = placement.nodes().filter(holds).collect();
        let before = core::mem::replace(&mut self.sources.holders, holders);
        for peer in &self.sources.holders - &before {
            self.send_subscription(peer, io);
        }
    }

    fn send_subscriptions(&mut self, io: &mut Io) {
        for peer in io.peers.links.keys().copied().collect::<Vec<_>>() {
            self.send_subscription(peer, io);
        }
    }

    /// Subscribes at a peer that is a source of changes, unless it has confirmed the prefixes.
    pub(crate) fn send_subscription(&mut self, peer: NodeId, io: &mut Io) {
        if !io.is_connected(&peer) || !self.sources.includes(&peer, io) {
            return;
        }
        let prefixes = self.prefixes_at(peer, io);
        let is_known = match self.sources.subscribed.get(&peer) {
            Some(sent) => sent.prefixes == prefixes && sent.is_confirmed == Some(true),
            None => prefixes.is_empty(),
        };
        if !is_known {
            self.sources.send(peer, prefixes, io);
        }
    }

    /// Ends the subscription at a peer that has sent a report which this node does not need. A peer
    /// that stops being a source is not dialled for this.
    pub(crate) fn end_unneeded_subscription(&mut self, peer: NodeId, io: &mut Io) {
        if !self.sources.subscribed.contains_key(&peer) || !self.sources.includes(&peer, io) {
            self.sources.send(peer, self.prefixes_at(peer, io), io);
        }
    }

    pub(crate) fn receive_subscribed(&mut self, from: NodeId, prefixes: &[Prefix]) {
        if let Some(sent) = self.sources.subscribed.get_mut(&from) {
            sent.is_confirmed = Some(sent.prefixes == prefixes);
        }
    }

    /// Subscribes again at a peer that has dropped the subscription. Returns whether this node has
    /// relied on the subscription, and may have missed reports.
    pub(crate) fn receive_subscription_lost(&mut self, from: NodeId, io: &mut Io) -> bool {
        let lost = self.sources.subscribed.remove(&from);
        self.sources.send(from, self.prefixes_at(from, io), io);
        lost.is_some_and(|sent| sent.is_confirmed.is_some())
    }

    fn prefixes_at(&self, peer: NodeId, io: &Io) -> Vec<Prefix> {
        if !self.sources.includes(&peer, io) {
            return Vec::new();
        }
        let mut prefixes = self.feed.prefixes(io.config.watches_per_peer_max);
        prefixes.retain(|it| io.peers.may_learn_of(&peer, it));
        prefixes
    }
}
