//! The contact with each peer: refusals, response times, and completed syncs.

use core::time::Duration;

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::{NodeId, Time};

use crate::io::Io;
use crate::io::refused_keys::RefusedKey;
use crate::io::tasks::Task;
use crate::key::Key;
use crate::message::Refusal;
use crate::message::flags::{BACKGROUND, without_flags};
use crate::output::Refuser;
use crate::request::silence::Silence;

/// The longest wait for an overdue answer after a backlog. On a thin line, each regular sync is a
/// brief backlog, so a wait as long as their period would never end.
const AFTER_BACKLOG: Duration = Duration::from_secs(5);

impl Io {
    pub(crate) fn is_connected(&self, peer: &NodeId) -> bool {
        self.peers.links.contains_key(peer)
    }

    pub(crate) fn note_heard(&mut self, peer: NodeId) {
        if let Some(link) = self.peers.links.get_mut(&peer) {
            link.awaited_since = None;
        }
    }

    /// Whether a peer is not connected, or has sent nothing for some time after a request.
    pub(crate) fn is_silent(&self, peer: &NodeId, patience: Duration) -> bool {
        self.peers.links.get(peer).is_none_or(|link| {
            link.awaited_since
                .is_some_and(|since| link.flow.silent_at(since, patience) <= self.now)
        })
    }

    /// Returns the connected peers that are silent, with the age of the first unanswered request.
    pub(crate) fn silent_peers(&self, patience: Duration) -> Vec<(NodeId, Duration)> {
        let links = self.peers.links.iter();
        links
            .filter(|(peer, _)| self.is_silent(peer, patience))
            .filter_map(|(peer, link)| Some((*peer, self.now.since(link.awaited_since?))))
            .collect()
    }

    /// Whether a member is this node, or can be expected to answer soon.
    pub(crate) fn answers(&self, member: &NodeId) -> bool {
        *member == self.me || !self.is_silent(member, STALLED_AFTER)
    }

    /// Whether a member has had the time to deliver its backlog to this node.
    pub(crate) fn is_heard(&self, member: &NodeId) -> bool {
        let link = self.peers.links.get(member);
        link.is_some_and(|it| it.since.max(it.flow.receiving_at) + BACKLOG_WAIT <= self.now)
    }

    pub(crate) fn review_carriers(&mut self) {
        let mut carriers = core::mem::take(&mut self.peers.carriers);
        carriers.note_heard(|it| self.is_heard(it), self.now - BACKLOG_WAIT);
        self.peers.carriers = carriers;
    }

    /// Begins to measure the response time of a peer that was asked a question.
    pub(crate) fn note_asked(&mut self, peer: NodeId, id: u64) {
        if let Some(link) = self.peers.links.get_mut(&peer) {
            link.pace.asked(id, self.now);
        }
    }

    pub(crate) fn note_answered(&mut self, peer: NodeId, id: u64) {
        if let Some(link) = self.peers.links.get_mut(&peer) {
            match id & BACKGROUND {
                0 => link.pace.answered(without_flags(id), self.now),
                _ => link.fetched = (without_flags(id), self.now),
            }
        }
    }

    pub(crate) fn steps_away(&self, peer: &NodeId) -> u32 {
        let link = self.peers.links.get(peer);
        link.map_or(0, |link| {
            link.pace.steps_away(self.now, link.flow.round_trip)
        })
    }

    /// The time at which all these peers count as silent, unless they already do.
    pub(crate) fn silent_later<'a>(
        &self,
        peers: impl IntoIterator<Item = &'a NodeId>,
        since: Time,
        patience: Duration,
    ) -> Option<Time> {
        let links = peers.into_iter().filter_map(|it| self.peers.links.get(it));
        let at = links.map(|it| it.flow.silent_at(since, patience)).max()?;
        Some(at.min(since + Silence::TOTAL_MAX)).filter(|at| *at > self.now)
    }

    /// Returns a later deadline for a short question whose own has passed, if the answer may be in
    /// a backlog.
    pub(crate) fn held_up_until(&self, peer: &NodeId, asked_at: Time) -> Option<Time> {
        self.silent_later([peer], asked_at, AFTER_BACKLOG)
    }

    /// The time after which other peers are asked as well.
    pub(crate) fn hedge_after(&self, peer: &NodeId) -> Duration {
        // The minimum also applies to near peers. This peer may have been chosen because the others
        // lack the latest change.
        let least = self.config.hedge_after;
        let most = self.peers.links.get(peer).and_then(|link| link.pace.most());
        most.map_or(least, |most| most.clamp(least, least * 10))
    }

    /// A timeout of at least `least`, and up to four times as long if these peers are known to be
    /// slower.
    pub(crate) fn long_enough<'a>(
        &self,
        least: Duration,
        peers: impl IntoIterator<Item = &'a NodeId>,
    ) -> Duration {
        let links = peers
            .into_iter()
            .filter_map(|peer| self.peers.links.get(peer));
        let most = links.filter_map(|link| link.pace.most()).max();
        most.map_or(least, |most| (most * 2).clamp(least, least * 4))
    }

    pub(crate) fn is_in_contact(&self, peer: &NodeId, partition: Partition) -> bool {
        let link = self.peers.links.get(peer);
        link.is_some_and(|link| !self.compares_in_time() || link.compared.contains(partition))
    }

    /// Those of some partitions for which this node is connected to a peer, but not in contact.
    pub(crate) fn seeks_contact(&self, peer: &NodeId, partitions: &Partitions) -> Partitions {
        let link = self.peers.links.get(peer);
        let link = link.filter(|_| self.compares_in_time());
        link.map_or_else(Partitions::new, |link| partitions - &link.compared)
    }

    pub(crate) fn compares_in_time(&self) -> bool {
        self.contact_pause() <= COMPARED_WITHIN_MAX
    }

    /// The delay before this node syncs copies that are not current. The peer with the smaller id
    /// begins a sync after half of this time, so most copies are equal by then.
    pub(crate) fn contact_pause(&self) -> Duration {
        self.config.anti_entropy_period / 15
    }
}

impl Io {
    /// Records that a sync has brought this node everything that a peer has of the partitions in
    /// `compared`. The peer's copies of the partitions in `counting` count towards quorums.
    pub(crate) fn begin_contact(
        &mut self,
        peer: NodeId,
        compared: &Partitions,
        counting: &Partitions,
    ) {
        if let Some(link) = self.peers.links.get_mut(&peer) {
            link.compared.extend(&(compared & counting));
        }
    }

    /// Records that this node or a peer has refused a key.
    pub(crate) fn note_refused(&mut self, peer: NodeId, key: Key, by: Refuser, reason: Refusal) {
        if let Some(link) = self.peers.links.get_mut(&peer) {
            link.refused.note(
                RefusedKey {
                    key,
                    peer,
                    by,
                    reason,
                },
                self.now,
            );
        }
    }

    /// The partitions with keys that cannot be copied between this node and a peer.
    pub(crate) fn refused_with(&self, peer: &NodeId) -> Partitions {
        let link = self.peers.links.get(peer);
        link.map_or_else(Partitions::new, |link| link.refused.partitions())
    }

    /// Ends the contact with a peer for one partition, because this node has refused a write that
    /// the peer pushed.
    pub(crate) fn lose_contact(&mut self, peer: NodeId, partition: Partition) {
        if let Some(link) = self.peers.links.get_mut(&peer)
            && link.compared.remove(partition)
        {
            self.tasks.push_back(Task::SeekContact);
        }
    }
}

/// If syncs after a new connection come later than this, anti-entropy is practically disabled, and
/// a connection alone counts as contact.
const COMPARED_WITHIN_MAX: Duration = Duration::from_secs(60);

/// The silence, in addition to two round trips, from which requests that have a choice do without a peer.
const STALLED_AFTER: Duration = Duration::from_millis(250);

/// The time within which a member begins to deliver its backlog on a new connection.
const BACKLOG_WAIT: Duration = Duration::from_secs(60);
