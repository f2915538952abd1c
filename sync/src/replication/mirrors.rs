//! Requests for mirrors of namespaces.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::CausalContext;
use meshwork_membership::{NodeId, Time};

use crate::cache::assigned::GatheredNamespace;
use crate::cache::mirrors::{KeepNamespace, KeptNamespace, MirrorState};
use crate::cache::progress::MirrorProgress;
use crate::key::{Key, Prefix};
use crate::replication::Replication;
use crate::terms::Terms;

impl Replication {
    /// Sets the members that are never selected, because they run on battery, or run a release
    /// without this feature.
    ///
    /// All nodes must set the same members.
    pub fn handle_exempt(&mut self, now: Time, exempt: BTreeSet<NodeId>) {
        self.cache.handle_exempt(now, exempt, &mut self.node)
    }

    /// The namespaces with further copies.
    #[must_use]
    pub fn gathered(&self) -> Vec<GatheredNamespace> {
        self.cache.gathered(&self.node)
    }

    /// Starts to mirror a whole namespace on this node.
    ///
    /// # Errors
    /// [`KeepNamespace`] if the namespace cannot be mirrored.
    pub fn keep_namespace(&mut self, now: Time, namespace: &str) -> Result<(), KeepNamespace> {
        self.cache.keep_namespace(now, namespace, &mut self.node)
    }

    /// Compares a mirrored namespace with the replicas anew.
    #[doc(hidden)]
    pub fn refresh_mirror(&mut self, namespace: &str) {
        self.cache.refresh_mirror(namespace, &mut self.node);
        self.neighbours
            .request(Prefix::whole(namespace), &mut self.node, &mut self.cache);
    }

    /// The mirrors that may lack writes from before their latest refresh or request.
    #[doc(hidden)]
    #[must_use]
    pub fn mirrors_behind(&self) -> BTreeMap<Prefix, MirrorProgress> {
        let mut behind = self.cache.mirrors_behind(&self.node);
        for prefix in self.neighbours.awaited() {
            behind
                .entry(prefix.clone())
                .or_insert_with(|| self.cache.last_step(prefix));
        }
        behind
    }

    /// The number of calls of [`keep_prefix`](Self::keep_prefix).
    #[doc(hidden)]
    #[must_use]
    pub const fn prefix_requests(&self) -> u64 {
        self.cache.prefix_requests()
    }

    /// Keeps the copies of keys under a prefix once they were read, and follows their changes.
    ///
    /// # Errors
    /// [`KeepNamespace`] if the prefix cannot be mirrored.
    pub fn keep_prefix(&mut self, prefix: Prefix) -> Result<(), KeepNamespace> {
        self.cache.keep_prefix(prefix.clone(), &mut self.node)?;
        self.neighbours
            .request(prefix, &mut self.node, &mut self.cache);
        Ok(())
    }

    /// Records that all keys under a mirrored prefix were read.
    pub fn complete_prefix(&mut self, prefix: &Prefix) {
        self.cache.complete_prefix(prefix, &mut self.node);
    }

    /// Whether the engine keeps a mirrored prefix up to date by itself. Otherwise, the caller has to
    /// read its keys after each absence.
    #[must_use]
    pub fn pulls_prefix(&self, prefix: &Prefix) -> bool {
        self.cache.is_confirmed(prefix)
            && self.common_terms().speaks(Terms::V6)
            && self
                .neighbours
                .mirrored()
                .iter()
                .any(|it| it.contains(prefix))
    }

    /// Stops mirroring a prefix, and returns whether it was mirrored.
    pub fn let_prefix_go(&mut self, prefix: &Prefix) -> bool {
        self.cache.let_prefix_go(prefix, &mut self.node)
    }

    /// The mirrored prefixes, and whether each is complete.
    #[must_use]
    pub const fn kept_prefixes(&self) -> &BTreeMap<Prefix, bool> {
        self.cache.kept_prefixes()
    }

    /// Whether this node mirrors a key, wherever the key is placed.
    #[must_use]
    pub fn keeps(&self, key: &Key) -> bool {
        self.cache.keeps(key)
    }

    /// Stops mirroring a namespace.
    ///
    /// Its copies become evictable cache. Returns whether the namespace was mirrored on request.
    ///
    /// Partitions that the setting of the namespace assigns to this node stay mirrored.
    pub fn let_go(&mut self, now: Time, namespace: &str) -> bool {
        self.cache.let_go(now, namespace, &mut self.node)
    }

    /// The mirrored namespaces, and how complete their mirrors are.
    #[must_use]
    pub fn kept(&self) -> Vec<KeptNamespace> {
        self.cache.kept(&self.node)
    }

    /// The state of a mirror, or `None` if this node does not mirror the whole namespace.
    #[must_use]
    pub fn mirror_state(&self, namespace: &str) -> Option<MirrorState> {
        self.cache.mirror_state(namespace, &self.node)
    }

    /// Whether this node has these writes of a key, or knows that they were deleted.
    ///
    /// `short` is the first part of the key's [position](meshwork_dht::Position::short).
    pub fn has_writes(&mut self, short: u64, seen: &CausalContext) -> bool {
        self.cache.has_writes(short, seen, &mut self.node)
    }

    /// A number that grows whenever this node mirrors a namespace to another extent, or the
    /// definition of an SQL view changes.
    #[must_use]
    pub const fn views_revision(&self) -> u64 {
        self.node.policies.views_revision() + self.cache.mirrors_revision()
    }

    /// The time of day by which keys expire, in milliseconds since 1970.
    ///
    /// It is 0 as long as no clock is known.
    #[must_use]
    pub fn day_ms(&self) -> u64 {
        self.node.io.day_ms()
    }

    /// Describes, for human readers, the state of the first partition that may not be complete.
    #[must_use]
    pub fn first_missing(&self) -> Option<String> {
        self.cache.first_missing(&self.node)
    }
}
