//! The agreement with each neighbour on the shared prefixes, and the announcements of changes.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{NodeId, Time};

use crate::io::Io;
use crate::io::timers::Timer;
use crate::key::{Key, Prefix};
use crate::local_node::LocalNode;
use crate::message::mirror::{Announcement, ENTRIES_MAX, MirrorOffer, MirrorStep};
use crate::neighbours::backoff::Backoff;
use crate::policy::tokens::Right;
use crate::reconcile::ShortId;

#[derive(Debug, Default)]
pub(super) struct Contacts {
    pub(super) peers: BTreeMap<NodeId, Contact>,
    announce_at: Option<Time>,
}

/// A connected member that may mirror the same keys.
#[derive(Debug, Default)]
pub(super) struct Contact {
    own: MirrorOffer,
    theirs: MirrorOffer,
    /// The shared prefixes that the peer may write, and those that this node may write.
    pub(super) takes: BTreeSet<Prefix>,
    pub(super) gives: BTreeSet<Prefix>,
    pending: Option<Pending>,
    /// The numbers of this node's latest announcement, of the latest that the peer has caught up
    /// with, and of the last before the present offer.
    sent: u64,
    confirmed: u64,
    before_offer: u64,
    /// The same for the announcements of the peer.
    heard: u64,
    answered: u64,
    pub(super) backoff: Backoff,
    /// The time of the next comparison after a failed pull.
    pub(super) retry_at: Option<Time>,
}

/// The contents of the next announcement.
#[derive(Debug)]
enum Pending {
    Keys(BTreeMap<Key, ShortId>),
    Everything,
}

/// The delay of changes from other members, which most neighbours receive directly.
const RELAYED_AFTER: Duration = Duration::from_millis(20);

impl Contacts {
    /// Announces a new version to all neighbours except the one that has brought it.
    pub(super) fn announce(
        &mut self,
        key: &Key,
        version: ShortId,
        giver: Option<NodeId>,
        node: &mut LocalNode,
    ) {
        let (position, mut is_any) = (key.position(), false);
        for (peer, contact) in &mut self.peers {
            let is_shared = contact.gives.iter().any(|it| it.covers(key));
            if is_shared
                && Some(*peer) != giver
                && !node.holdings.replicas(&position).contains(peer)
            {
                is_any = true;
                match contact.pending() {
                    Pending::Keys(keys) if keys.len() < ENTRIES_MAX => {
                        keys.insert(key.clone(), version);
                    }
                    pending @ (Pending::Keys(_) | Pending::Everything) => {
                        *pending = Pending::Everything
                    }
                }
            }
        }
        if is_any {
            let wait = if node.delivery.holds(&position) {
                Duration::ZERO
            } else {
                RELAYED_AFTER
            };
            node.io
                .advance_timer(&mut self.announce_at, wait, Timer::Announce);
        }
    }

    /// Lets one neighbour, or all, compare their keys with this node. They learn of deletions
    /// without a tombstone in this way.
    pub(super) fn ask_to_compare(&mut self, only: Option<NodeId>, io: &mut Io) {
        for (peer, contact) in &mut self.peers {
            if only.is_none_or(|it| it == *peer) && !contact.gives.is_empty() {
                contact.pending = Some(Pending::Everything);
                io.advance_timer(&mut self.announce_at, RELAYED_AFTER, Timer::Announce);
            }
        }
    }

    /// Makes a lost announcement or confirmation show, by sending a further announcement.
    pub(super) fn remind(&mut self) {
        for contact in self.peers.values_mut().filter(|it| it.confirmed != it.sent) {
            contact.pending();
        }
    }

    pub(super) fn send_announcements(&mut self, node: &mut LocalNode) {
        self.announce_at.take_if(|it| *it <= node.io.now);
        for (peer, contact) in &mut self.peers {
            let changed = match contact.pending.take() {
                Some(Pending::Keys(mut keys)) => {
                    keys.retain(|key, _| node.policies.rights.allow(peer, Right::Read, key));
                    Some(Vec::from_iter(keys))
                }
                Some(Pending::Everything) => None,
                None => continue,
            };
            let number = node.io.next_id();
            let announcement = Announcement {
                previous: core::mem::replace(&mut contact.sent, number),
                number,
                offer: (contact.confirmed <= contact.before_offer).then(|| contact.own.clone()),
                changed,
            };
            node.io
                .send(*peer, MirrorStep::Announce(announcement).into());
        }
    }
}

impl Contact {
    fn pending(&mut self) -> &mut Pending {
        self.pending.get_or_insert(Pending::Keys(BTreeMap::new()))
    }

    fn repeat_offer(&mut self) {
        self.before_offer = self.sent;
        self.pending();
    }

    /// Sets the offers, and derives the shared prefixes. Returns whether this node has to compare.
    pub(super) fn agree(
        &mut self,
        peer: NodeId,
        own: MirrorOffer,
        theirs: Option<MirrorOffer>,
        node: &LocalNode,
    ) -> bool {
        let is_new = self.own != own || theirs.as_ref().is_some_and(|it| *it != self.theirs);
        if let Some(theirs) = theirs {
            self.theirs = theirs;
        }
        if self.own != own {
            self.own = own;
            self.repeat_offer();
        }
        let mut shared = Vec::new();
        if self.own.is_wanted || self.theirs.is_wanted {
            for own in &self.own.prefixes {
                shared.extend(self.theirs.prefixes.iter().filter_map(|it| it.overlap(own)));
            }
        }
        let written_by = |member| {
            Prefix::widest(
                shared
                    .iter()
                    .flat_map(|it| node.policies.granted_within(&member, Right::Write, it)),
            )
        };
        let (takes, gives) = (written_by(peer), written_by(node.io.me));
        // The peer compares when the announcements begin, so that no change falls between the two.
        if !gives.is_subset(&self.gives) {
            self.pending = Some(Pending::Everything);
        }
        // With the same offers, only rights can have changed, and the peer may have known it first.
        let has_grown = !is_new && !takes.is_subset(&self.takes);
        (self.takes, self.gives) = (takes, gives);
        has_grown
    }

    /// Takes the number of an announcement. Returns whether none was missed.
    pub(super) fn hear(&mut self, announcement: &mut Announcement) -> bool {
        let is_next = announcement.previous == self.heard;
        if !is_next {
            // The link may have ended on one side only, which then lacks the other's offer.
            self.repeat_offer();
            self.pending = Some(Pending::Everything);
        }
        if announcement.previous == 0 || announcement.number > self.heard {
            self.heard = announcement.number;
        } else {
            announcement.offer = None;
        }
        is_next
    }

    /// Tells the peer that this node has all announced changes.
    pub(super) fn catch_up(&mut self, peer: NodeId, io: &mut Io) {
        if self.retry_at.is_none()
            && core::mem::replace(&mut self.answered, self.heard) != self.heard
        {
            io.send_durable(peer, MirrorStep::CaughtUp(self.heard).into());
        }
    }

    pub(super) fn confirm(&mut self, number: u64) {
        self.confirmed = self.confirmed.max(number.min(self.sent));
    }

    pub(super) fn shares_keys(&self) -> bool {
        !self.takes.is_empty() || !self.gives.is_empty()
    }

    pub(super) const fn is_in_sync(&self) -> bool {
        self.pending.is_none()
            && self.retry_at.is_none()
            && self.confirmed == self.sent
            && self.answered == self.heard
    }
}
