//! The sync between neighbours: connected members that mirror the same keys.
//!
//! 1. Two members agree on their shared prefixes, and announce changed keys ([`contacts`]).
//! 2. Each [pulls](pull) the changes of the other. When they meet, they compare their
//!    [catalogues](catalogue).
//! 3. The [intake] checks rights, and leaves out deleted writes. A mirror learns these from its
//!    neighbours, and in [pulls from the replicas](deletions).
//! 4. The cache [carries](crate::cache::carried) undelivered changes home.
//! 5. For a user that waits, a mirror compares its keys with the [servers].
//!
//! `docs/neighbour-sync.md` argues why no deleted key returns.

mod backoff;
mod catalogue;
mod contacts;
mod deletions;
mod intake;
mod pull;
mod serve;
mod servers;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::{NodeId, Time};

use crate::anti_entropy::servers::awaited_servers;
use crate::cache::Cache;
use crate::io::Io;
use crate::io::timers::Timer;
use crate::key::{Key, Prefix};
use crate::local_node::LocalNode;
use crate::message::mirror::{
    Announcement, ENTRIES_MAX, MirrorOffer, MirrorStep, PullQuestion, PullScope,
};
use crate::neighbours::catalogue::Catalogues;
use crate::neighbours::contacts::Contacts;
use crate::neighbours::deletions::ReplicaPulls;
use crate::neighbours::intake::Intake;
use crate::neighbours::pull::Pull;
use crate::neighbours::servers::{ComparisonStep, MirrorComparisons};
use crate::policy::tokens::Right;
use crate::terms::Terms;

/// The state of the sync with neighbours.
#[derive(Debug, Default)]
pub(crate) struct Neighbours {
    /// The members that probably mirror the same keys.
    pub(crate) site: BTreeSet<NodeId>,
    /// The mirrored prefixes that neighbours can sync, and the count of ended mirrors.
    mirrored: BTreeSet<Prefix>,
    releases: u64,
    /// Whether no replica of some partition answers.
    is_cut_off: bool,
    /// The number of partitions that a replica could fill at the last review.
    fillable: usize,
    contacts: Contacts,
    catalogues: Catalogues,
    pulls: BTreeMap<NodeId, Pull>,
    replicas: ReplicaPulls,
    servers: MirrorComparisons,
    /// The question of each peer that waits for a catalogue.
    held: BTreeMap<NodeId, (u64, PullQuestion)>,
    review_at: Option<Time>,
}

/// The round trip up to which neighbours also sync while they reach the replicas.
pub(crate) const NEARBY: Duration = Duration::from_millis(25);
/// The silence after which a connected replica counts as unreachable.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);
/// The delay of a review, in which further connections may come or go.
const SOON: Duration = Duration::from_millis(50);
/// The time between two reviews while pulls are in progress.
const TICK: Duration = Duration::from_secs(1);
/// The delay of a pull from the replicas, in which a survey begins.
const AFTER_SURVEY: Duration = Duration::from_millis(1_500);

impl Neighbours {
    pub(crate) const fn mirrored(&self) -> &BTreeSet<Prefix> {
        &self.mirrored
    }

    pub(crate) const fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    /// The neighbours, and whether each has the same changes as this node.
    pub(crate) fn all(&self) -> impl Iterator<Item = (NodeId, bool)> {
        let peers = self.contacts.peers.iter().filter(|it| it.1.shares_keys());
        peers.map(|(peer, it)| (*peer, it.is_in_sync() && !self.pulls.contains_key(peer)))
    }

    /// Whether this node pulls the changes of a key from a peer.
    pub(crate) fn takes(&self, peer: &NodeId, key: &Key) -> bool {
        self.contacts
            .peers
            .get(peer)
            .is_some_and(|it| it.takes.iter().any(|it| it.covers(key)))
    }

    /// The requested mirrors that have yet to learn the deletions of the replicas.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = &Prefix> {
        self.replicas.requested.iter().filter(|prefix| {
            let mut scopes = self.pulls.values().flat_map(Pull::scopes);
            self.mirrored.contains(*prefix)
                && (self.replicas.is_waiting(prefix)
                    || scopes.any(|it| it.is_of_replica && it.prefix == **prefix))
        })
    }

    /// Handles a user's request for a mirror.
    pub(crate) fn request(&mut self, prefix: Prefix, node: &mut LocalNode, cache: &mut Cache) {
        self.review(node, cache);
        self.replicas.requested.insert(prefix);
        self.replicas.schedule(Duration::ZERO, &mut node.io);
    }

    /// Handles a change of connections, members or rights.
    pub(crate) fn review_soon(&mut self, io: &mut Io) {
        if !self.mirrored.is_empty() {
            io.advance_timer(&mut self.review_at, SOON, Timer::Neighbours);
        }
    }

    /// Handles a time in which the mirrors may have missed deletions.
    pub(crate) fn pull_from_replicas_soon(&mut self, io: &mut Io) {
        if !self.mirrored.is_empty() {
            self.replicas.schedule(AFTER_SURVEY, io);
        }
    }

    /// Compares even the mirrors that are still being filled, because a store has left the mesh.
    pub(crate) fn seek_last_copies(&mut self, io: &mut Io) {
        self.replicas.requested.clear();
        self.pull_from_replicas_soon(io);
    }

    pub(crate) fn handle_placement(&mut self, node: &mut LocalNode, cache: &mut Cache) {
        self.catalogues.drop_stamps();
        self.review(node, cache);
        if !self.mirrored.is_empty() {
            cache.unsee_released(node);
            self.restart(&mut node.io);
        }
    }

    /// Begins all pulls anew, because this node may have lost copies that they have compared.
    pub(crate) fn restart(&mut self, io: &mut Io) {
        self.pulls.values_mut().for_each(Pull::give_up);
        for contact in self.contacts.peers.values_mut() {
            contact.retry_at = Some(io.now);
        }
        self.pull_from_replicas_soon(io);
        self.review_soon(io);
    }

    /// Takes the damaged objects of a partition out of the catalogues.
    pub(crate) fn handle_damage(&mut self, partition: Partition, node: &LocalNode, cache: &Cache) {
        self.catalogues.recount(partition, node, cache);
    }

    pub(crate) fn forget_peer(&mut self, peer: NodeId, io: &mut Io) {
        self.contacts.peers.remove(&peer);
        self.held.remove(&peer);
        if self.pulls.remove(&peer).is_some_and(|it| it.is_of_replica) {
            self.pull_from_replicas_soon(io);
        }
        self.review_soon(io);
    }

    /// Handles a change of this node's copy of a key.
    pub(crate) fn handle_change(&mut self, key: &Key, node: &mut LocalNode, cache: &Cache) {
        if let Some(version) = self.catalogues.update(key, node, cache) {
            self.contacts.announce(key, version, None, node);
        }
        // The delivery of a write shows whether the replicas still answer.
        if !self.site.is_empty() && !self.is_cut_off && node.delivery.holds(&key.position()) {
            node.io
                .advance_timer(&mut self.review_at, CUT_OFF_AFTER + TICK, Timer::Neighbours);
        }
    }

    pub(crate) fn sweep(&mut self, node: &mut LocalNode, cache: &mut Cache) {
        self.catalogues.expire(&cache.shared, node.io.now);
        self.contacts.remind();
        self.review(node, cache);
    }

    /// Brings the offers up to date, and continues all pulls.
    pub(crate) fn review(&mut self, node: &mut LocalNode, cache: &mut Cache) {
        self.review_at.take_if(|it| *it <= node.io.now);
        self.follow_mirrors(node, cache);
        let answers = |peer: &NodeId| !node.io.is_silent(peer, CUT_OFF_AFTER);
        self.is_cut_off =
            !self.mirrored.is_empty() && node.reached_partitions(answers).len() < Partition::COUNT;
        self.complete_from_neighbours(node, cache);
        for peer in &self.site {
            if node.io.peers.speaks(*peer, Terms::V6) && node.io.peers.is_near(peer) {
                self.contacts.peers.entry(*peer).or_default();
            }
        }
        for peer in Vec::from_iter(self.contacts.peers.keys().copied()) {
            self.agree(peer, None, node);
        }
        for (peer, pull) in &mut self.pulls {
            if pull.is_overdue(*peer, &node.io) {
                pull.give_up();
            }
        }
        self.publish(node, cache);
        self.advance(node, cache);
    }

    /// Repeats the comparisons of incomplete mirrors that have counted on a replica that is now gone.
    fn complete_from_neighbours(&mut self, node: &LocalNode, cache: &Cache) {
        let fillable = match self.is_cut_off {
            true => node.reached_partitions(|it| node.io.answers(it)).len(),
            false => Partition::COUNT,
        };
        if core::mem::replace(&mut self.fillable, fillable) > fillable {
            for contact in self.contacts.peers.values_mut() {
                if !contact
                    .takes
                    .iter()
                    .all(|it| cache.is_complete(it, &Partitions::all(), node))
                {
                    contact.retry_at = Some(node.io.now);
                }
            }
        }
    }

    fn follow_mirrors(&mut self, node: &mut LocalNode, cache: &Cache) {
        let (policies, mut mirrored) = (&node.policies, cache.mirrored());
        // Only voters decide strong keys and claims.
        mirrored
            .retain(|it| !policies.is_strong(&it.namespace) && !policies.has_claims(&it.namespace));
        // Replicas sync by anti-entropy.
        if node.holdings.placed().len() == Partition::COUNT {
            mirrored.clear();
        }
        let mirrored = Prefix::widest(
            mirrored
                .iter()
                .flat_map(|it| policies.granted_within(&node.io.me, Right::Read, it)),
        );
        let has_released =
            core::mem::replace(&mut self.releases, cache.releases()) != self.releases;
        if has_released {
            self.catalogues = Catalogues::default();
            self.contacts.ask_to_compare(None, &mut node.io);
        }
        if core::mem::replace(&mut self.mirrored, mirrored) != self.mirrored || has_released {
            self.restart(&mut node.io);
        }
    }

    /// Updates the agreement with a peer, and begins a comparison if one is due.
    fn agree(&mut self, peer: NodeId, theirs: Option<MirrorOffer>, node: &LocalNode) {
        let (peers, policies) = (&node.io.peers, &node.policies);
        let readable = self
            .mirrored
            .iter()
            .flat_map(|it| policies.granted_within(&peer, Right::Read, it));
        let is_spared = peers.spared.is_everybody() || peers.spared.speaks_first(&peer);
        let is_nearby = peers.is_near(&peer) && peers.flow(&peer).round_trip < NEARBY;
        let own = MirrorOffer {
            prefixes: Prefix::widest(readable.take(ENTRIES_MAX)),
            is_wanted: self.is_cut_off || (is_nearby && !is_spared),
        };
        let contact = self.contacts.peers.entry(peer).or_default();
        if contact.agree(peer, own, theirs, node)
            || contact.retry_at.is_some_and(|it| it <= node.io.now)
        {
            contact.retry_at = None;
            self.compare_with(peer, node);
        }
    }

    fn compare_with(&mut self, peer: NodeId, node: &LocalNode) {
        let elsewhere = &Partitions::all() - node.holdings.placed();
        // A failed pull waits for its next attempt.
        let contact = self
            .contacts
            .peers
            .get(&peer)
            .filter(|it| it.retry_at.is_none());
        for prefix in contact.into_iter().flat_map(|it| it.takes.iter().cloned()) {
            self.pulls.entry(peer).or_default().compare(
                PullScope {
                    prefix,
                    is_of_replica: false,
                },
                &elsewhere,
            );
        }
    }

    /// Passes the agreements on to the peers and to the cache.
    fn publish(&mut self, node: &mut LocalNode, cache: &mut Cache) {
        self.send_announcements(node);
        cache.shared.clear();
        cache.shared.extend(
            self.contacts
                .peers
                .values()
                .flat_map(|it| it.takes.union(&it.gives))
                .cloned(),
        );
    }

    pub(crate) fn send_announcements(&mut self, node: &mut LocalNode) {
        self.contacts.send_announcements(node);
    }

    pub(crate) fn pull_from_replicas(&mut self, node: &mut LocalNode, cache: &mut Cache) {
        let sources = self.replicas.sources(node);
        if !sources.is_empty() {
            for prefix in self.replicas.take_due(&self.mirrored, node, cache) {
                for (peer, partitions) in &sources {
                    let scope = PullScope {
                        prefix: prefix.clone(),
                        is_of_replica: true,
                    };
                    self.pulls
                        .entry(*peer)
                        .or_default()
                        .compare(scope, partitions);
                }
            }
        }
        self.advance(node, cache);
    }

    /// Lets each mirror compare its keys with the servers again, because a user begins to wait.
    pub(crate) fn restart_server_comparisons(&mut self) {
        self.servers.restart();
    }

    /// Returns the connected servers that may lack writes of the mirror of a prefix, and continues
    /// to compare with them.
    pub(crate) fn compare_with_servers(
        &mut self,
        prefix: &Prefix,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) -> BTreeSet<NodeId> {
        let mut unconfirmed = BTreeSet::new();
        let Some(mirror) = self.mirrored.iter().find(|it| it.contains(prefix)) else {
            return unconfirmed;
        };
        let scope = PullScope {
            prefix: mirror.clone(),
            is_of_replica: true,
        };

        let mut servers = awaited_servers(node);
        servers.retain(|it| node.io.is_connected(it) && node.io.peers.speaks(*it, Terms::V6));
        for server in servers {
            let pull = self.pulls.get(&server);
            let is_pulling = pull.is_some_and(|it| it.scopes().any(|it| *it == scope));

            match self.servers.next_step(server, mirror, node) {
                ComparisonStep::Done => continue,
                ComparisonStep::Pull(partitions) if !is_pulling => {
                    let pull = self.pulls.entry(server).or_default();
                    pull.compare(scope.clone(), &partitions);
                }
                ComparisonStep::Pull(_) | ComparisonStep::Waiting => {}
            }
            unconfirmed.insert(server);
        }

        if !unconfirmed.is_empty() {
            self.advance(node, cache);
        }
        unconfirmed
    }

    /// Fills the catalogues further, and continues the work that has waited for them.
    pub(crate) fn walk(&mut self, node: &mut LocalNode, cache: &mut Cache) {
        if self.catalogues.walk(node, cache) {
            for (peer, (id, question)) in core::mem::take(&mut self.held) {
                self.serve(peer, id, question, node, cache);
            }
            self.advance(node, cache);
        }
    }

    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        step: MirrorStep,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        match step {
            _ if !node.io.is_connected(&from) => return,
            MirrorStep::Ask(id, question) => return self.serve(from, id, question, node, cache),
            MirrorStep::CaughtUp(number) => {
                return self
                    .contacts
                    .peers
                    .get_mut(&from)
                    .into_iter()
                    .for_each(|it| it.confirm(number));
            }
            MirrorStep::Announce(announcement) => self.hear(from, announcement, node, cache),
            MirrorStep::Answer(id, answer) => {
                let Self {
                    catalogues,
                    contacts,
                    pulls,
                    servers,
                    ..
                } = self;
                if let Some(pull) = pulls.get_mut(&from) {
                    pull.receive(
                        id,
                        answer,
                        &mut Intake {
                            source: from,
                            catalogues,
                            contacts,
                            servers,
                            node,
                            cache,
                        },
                    );
                }
            }
        }
        self.advance(node, cache);
    }

    fn serve(
        &mut self,
        from: NodeId,
        id: u64,
        question: PullQuestion,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        // Behind a slow disk, the peer receives no answer, and asks again later.
        if node.io.journal.held_len() < node.io.config.requests_max {
            match serve::answer(from, &question, &mut self.catalogues, node, cache) {
                Some((answer, batch)) => {
                    node.io
                        .send_after(batch, from, MirrorStep::Answer(id, answer).into())
                }
                None => drop(self.held.insert(from, (id, question))),
            }
        }
    }

    fn hear(
        &mut self,
        from: NodeId,
        mut announcement: Announcement,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        let is_next = self
            .contacts
            .peers
            .entry(from)
            .or_default()
            .hear(&mut announcement);
        if announcement.offer.is_some() || !is_next {
            self.agree(from, announcement.offer, node);
            self.publish(node, cache);
        }
        let Some(changed) = announcement.changed.filter(|_| is_next) else {
            return self.compare_with(from, node);
        };
        for (key, version) in changed {
            if self.takes(&from, &key) {
                self.pulls.entry(from).or_default().want(key, version);
            }
        }
    }

    /// Sends the next question of each pull, and ends those that are over.
    pub(crate) fn advance(&mut self, node: &mut LocalNode, cache: &mut Cache) {
        for source in Vec::from_iter(self.pulls.keys().copied()) {
            let Self {
                catalogues,
                contacts,
                pulls,
                servers,
                ..
            } = self;
            let mut pull = pulls.remove(&source).unwrap_or_default();
            let is_coming = |key: &Key| pulls.values().any(|it| it.is_fetching(key));
            pull.advance(
                &is_coming,
                &mut Intake {
                    source,
                    catalogues,
                    contacts,
                    servers,
                    node,
                    cache,
                },
            );
            if core::mem::take(&mut pull.has_failed) {
                self.retry_later(source, &pull, &mut node.io);
            }
            if !pull.is_over() {
                self.pulls.insert(source, pull);
                node.io
                    .advance_timer(&mut self.review_at, TICK, Timer::Neighbours);
            }
        }
        for (peer, contact) in &mut self.contacts.peers {
            if let Some(at) = contact.retry_at {
                node.io.advance_timer(
                    &mut self.review_at,
                    at.since(node.io.now),
                    Timer::Neighbours,
                );
            } else if !self.pulls.contains_key(peer) {
                contact.catch_up(*peer, &mut node.io);
            }
        }
        if !self.replicas.requested.is_empty() && !self.replicas.is_due(node.io.now) {
            self.replicas.requested = Prefix::widest(self.awaited().cloned());
        }
    }

    fn retry_later(&mut self, source: NodeId, pull: &Pull, io: &mut Io) {
        if pull.is_of_replica {
            let wait = self.replicas.backoff.next(Duration::from_hours(1), io.now);
            self.replicas.schedule(wait, io);
        }
        if let Some(contact) = self
            .contacts
            .peers
            .get_mut(&source)
            .filter(|it| it.retry_at.is_none())
        {
            contact.retry_at = Some(io.now + contact.backoff.next(Duration::from_mins(1), io.now));
        }
    }
}
