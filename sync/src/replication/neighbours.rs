//! Facts about the neighbours of this node: connected members that mirror the same keys.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::CausalContext;
use meshwork_membership::{NodeId, Time};

use crate::key::{Key, Prefix};
use crate::replication::Replication;
use crate::request::Level;

impl Replication {
    /// The mirrored prefixes that neighbours can sync with this node.
    #[must_use]
    pub const fn shared_prefixes(&self) -> &BTreeSet<Prefix> {
        self.neighbours.mirrored()
    }

    /// Sets the members that probably mirror the same keys.
    ///
    /// It is enough that one of two members names the other.
    pub fn handle_site(&mut self, now: Time, members: BTreeSet<NodeId>) {
        self.node.io.now = now;
        self.neighbours.site = members;
        self.neighbours.review_soon(&mut self.node.io);
    }

    /// Sets all other members that have mirrors, and may therefore carry the writes of a lost member.
    pub fn handle_mirrors(&mut self, members: &BTreeSet<NodeId>) {
        self.node.io.peers.carriers.set(members);
    }

    /// The present neighbours, and whether each has the same changes as this node.
    #[must_use]
    pub fn neighbours(&self) -> BTreeMap<NodeId, bool> {
        self.neighbours.all().collect()
    }

    /// Whether this node has mirrors, and no replica of some partition answers.
    #[must_use]
    pub const fn is_cut_off(&self) -> bool {
        self.neighbours.is_cut_off()
    }

    /// Whether too few replicas of a key answer for a quorum, although their links may not have
    /// ended yet.
    #[must_use]
    pub fn is_stalled(&self, key: &Key) -> bool {
        let replicas = self.node.holdings.replicas(&key.position());
        let answering = replicas.iter().filter(|it| self.node.io.answers(it));
        answering.count() < Level::Quorum.needed(replicas.len())
    }

    /// Whether a key has changes of a neighbour that no replica is known to have.
    #[must_use]
    pub fn carries(&self, key: &Key) -> bool {
        self.cache.carries(key)
    }

    /// Delivers the carried changes itself, because a caller waits for them and their authors may
    /// have failed. [`has_arrived`](Self::has_arrived) counts them from now on.
    pub fn adopt_carried(&mut self, prefix: Option<&Prefix>) {
        self.cache.adopt_carried(prefix);
    }

    /// Whether the mirror of a key has merged these writes, or knows that they were deleted.
    #[must_use]
    pub fn has_mirror_seen(&self, key: &Key, writes: &CausalContext) -> bool {
        let seen = self.cache.seen.of(&key.into(), key.position().partition());
        seen.has_writes_of(writes)
    }

    /// The number of keys with own or carried changes that no replica is known to have.
    #[must_use]
    pub fn unreplicated(&self) -> usize {
        let node = &self.node;
        let mut keys = node
            .delivery
            .unreplicated(&node.io, &node.storage, &node.holdings);
        keys.extend(self.cache.carried_keys().map(Key::position));
        keys.len()
    }
}
