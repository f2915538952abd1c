//! The mirrored copies as neighbours use them: their versions, and the merge of pulled changes.

use core::ops::Bound;
use std::collections::BTreeSet;
use std::sync::Arc;

use meshwork_crdt::{CausalContext, Object};
use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::NodeId;

use crate::cache::Cache;
use crate::cache::copies::KEPT;
use crate::cache::mirroring::hears_of;
use crate::delivery::hinted_handoff::hint_holders;
use crate::identity::Origin;
use crate::io::Io;
use crate::io::tasks::Task;
use crate::key::{Key, Prefix};
use crate::local_node::LocalNode;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::output::Output;
use crate::reconcile::ShortId;

impl Cache {
    /// The prefixes of which this node mirrors all keys. None of them contains another.
    pub(crate) fn mirrored(&self) -> BTreeSet<Prefix> {
        let names = self
            .mirrors
            .namespaces
            .keys()
            .filter(|it| self.keeps_all(it));
        Prefix::widest(
            names
                .map(|it| Prefix::whole(it))
                .chain(self.mirrors.prefixes.keys().cloned()),
        )
    }

    pub(crate) const fn releases(&self) -> u64 {
        self.mirrors.releases
    }

    /// Whether a complete mirror covers a key, and syncs it with a neighbour.
    pub(crate) fn shares(&self, key: &Key) -> bool {
        self.shared.iter().any(|it| it.covers(key)) && self.has_mirrored(key)
    }

    fn has_mirrored(&self, key: &Key) -> bool {
        self.keeps(key)
            && (self.has_all(key.namespace(), key.position().partition())
                || self.has_prefix(&key.into()))
    }

    /// Whether this node has all keys under a prefix in these partitions, as of its last reports.
    pub(crate) fn is_complete(
        &self,
        prefix: &Prefix,
        partitions: &Partitions,
        node: &LocalNode,
    ) -> bool {
        let is_here = |it| match node.holdings.is_replica(it) {
            true => node.holdings.is_whole(it),
            false => self.has_all(&prefix.namespace, it) || self.has_prefix(prefix),
        };
        node.io.journal.failure().is_none() && partitions.iter().all(is_here)
    }

    /// Lets a new mirror count as complete after a pull from a complete one, where no replica can
    /// fill it. Like any mirror that was offline, it is compared with the replicas when they return.
    pub(crate) fn complete_offline(
        &mut self,
        prefix: &Prefix,
        pulled: &Partitions,
        node: &mut LocalNode,
    ) {
        let reached = node.reached_partitions(|it| node.io.answers(it));
        let filled = pulled - &reached;
        if filled.is_empty() || node.io.journal.failure().is_some() {
            return;
        }
        if let Some(is_complete @ false) = self.mirrors.prefixes.get_mut(prefix)
            && Partition::all().all(|it| pulled.contains(it) || node.holdings.is_whole(it))
        {
            *is_complete = true;
            self.record_prefixes(node);
        }
        if prefix.name.is_empty()
            && self.keeps_all(&prefix.namespace)
            && let Some(kept) = self.mirrors.namespaces.get_mut(&prefix.namespace)
            && !(&filled - &kept.seen).is_empty()
        {
            kept.seen.extend(&filled);
            self.record_kept(&prefix.namespace, node);
        }
    }

    /// Whether a read without a consistency level does better with this node's copy than by waiting.
    pub(crate) fn reads_alone(&self, key: &Key, node: &LocalNode) -> bool {
        let position = key.position();
        let is_offline = || {
            !node.reaches_any(&position)
                && self.has_mirrored(key)
                && hint_holders(position.partition(), &node.io, &node.holdings).is_empty()
        };
        match node.is_unanswered(&position) {
            true => self.shares(key) || is_offline(),
            false => self.carries(key) && self.shares(key) && self.is_following(key, node),
        }
    }

    /// Whether such a write skips its fetch, so that the neighbours need not wait for the uplink.
    pub(crate) fn writes_alone(&self, key: &Key, node: &LocalNode) -> bool {
        let is_distant = |peer: &NodeId| node.io.peers.is_distant(*peer);
        self.shares(key)
            && (node.is_unanswered(&key.position())
                || node
                    .holdings
                    .replicas(&key.position())
                    .iter()
                    .all(is_distant)
                    && self.is_following(key, node))
    }

    /// Whether the mirror lacks only changes of a key that are on their way.
    fn is_following(&self, key: &Key, node: &LocalNode) -> bool {
        let (io, position) = (&node.io, key.position());
        let is_held_up =
            |peer: &NodeId| io.peers.flow(peer).receiving_at + io.config.patience >= io.now;
        !self.has_backlog()
            && hears_of(position.partition(), node)
            && !node.holdings.replicas(&position).iter().any(is_held_up)
            && (!self.mirrors.is_coming(key) || self.carries(key) || node.delivery.holds(&position))
    }

    /// The approximate size of this node's copy of a key.
    pub(crate) fn weigh(&self, key: &Key, node: &mut LocalNode) -> usize {
        let copy = self.copies.resting.get(&key.position());
        copy.map_or_else(|| node.storage.weigh(key, &node.io), |it| it.bytes as usize)
    }

    /// Forgets the seen writes of an earlier run if the store may have lost copies since.
    pub(crate) fn doubt_seen(&mut self, origin: Origin, node: &mut LocalNode) {
        if origin == Origin::Restored || self.copies.has_lost_any || !node.storage.is_named() {
            Partition::all().for_each(|it| self.unsee(it, &mut node.io));
        }
        self.unsee_released(node);
    }

    /// Whether a requested mirror has all its values, or is fetching the last of them.
    pub(crate) fn has_asked_for_all(&self, prefix: &Prefix, node: &LocalNode) -> bool {
        match self
            .mirrors
            .namespaces
            .get(&prefix.namespace)
            .filter(|it| it.is_asked)
        {
            Some(kept) => {
                kept.awaited.values().all(|is_begun| *is_begun)
                    && kept.unconfirmed.iter().all(|it| node.holdings.is_whole(it))
            }
            None => !self.mirrors.unconfirmed_prefixes.contains(prefix),
        }
    }

    /// Whether a replica is sending a mirrored key in the usual way.
    pub(crate) fn is_fetching(&self, key: &Key) -> bool {
        self.mirrors.fetching.contains_key(key)
    }

    /// Whether surveys or their fetches are in progress.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.has_backlog() || !self.mirrors.surveys.is_empty()
    }

    /// The short id of this node's object or mirrored copy. It does not load the object.
    pub(crate) fn id_at(&self, position: &Position, node: &LocalNode) -> Option<ShortId> {
        let digest = match self
            .copies
            .resting
            .get(position)
            .filter(|it| it.used >= KEPT)
        {
            Some(copy)
                if node.storage.cached(position).is_none()
                    && !node.holdings.is_whole(position.partition()) =>
            {
                if copy.version != 0 {
                    return Some(ShortId::from_u64(copy.version));
                }
                let object = self.copies.read(node.io.store(), position)?.object();
                (!object.is_empty()).then(|| object.digest())
            }
            Some(_) | None => node.storage.digest_at(position, &node.io),
        };
        Some(node.storage.index.id(position, &digest?))
    }

    pub(crate) fn key_at(&self, position: &Position, node: &LocalNode) -> Option<Key> {
        let copy = self.copies.read(node.io.store(), position);
        copy.map(|it| it.key)
            .or_else(|| node.storage.key_at(position, &node.io))
    }

    /// The positions of the mirrored copies without a value.
    pub(crate) fn tombstones_after(
        &self,
        after: Option<Position>,
    ) -> impl Iterator<Item = Position> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let copies = self.copies.resting.range((from, Bound::Unbounded));
        copies
            .filter(|(_, it)| it.used >= KEPT && it.version == 0)
            .map(|it| *it.0)
    }

    /// Forgets the seen writes of a partition, because a mirrored copy in it is lost.
    pub(crate) fn unsee(&mut self, partition: Partition, io: &mut Io) {
        if self.seen.has(partition) {
            self.seen.forget(partition, |_| true, io);
            io.add_task(Task::LostCopy(partition));
        }
    }

    /// Forgets the seen writes for keys that this node no longer holds as a mirror.
    pub(crate) fn unsee_released(&mut self, node: &mut LocalNode) {
        let mirrored = self.mirrored();
        for partition in Partition::all() {
            let is_whole = node.holdings.is_whole(partition);
            let has_ended =
                |seen: &Prefix| is_whole || !mirrored.iter().any(|it| it.contains(seen));
            self.seen.forget(partition, has_ended, &mut node.io);
        }
    }

    /// Returns this node's copy of a mirrored key. A damaged copy is empty.
    pub(crate) fn mirrored_copy(&mut self, key: &Key, node: &mut LocalNode) -> Arc<Object> {
        let position = key.position();
        let shown = self.shown(&position, node).ok().map(|it| it.0);
        if shown.is_none() {
            self.unsee(position.partition(), &mut node.io);
        }
        shown.unwrap_or_default()
    }

    /// Merges a pulled change into a mirror. Returns whether the copy has changed.
    pub(crate) fn merge_pulled(
        &mut self,
        from: NodeId,
        key: &Key,
        delta: &Object,
        node: &mut LocalNode,
    ) -> bool {
        let before = self.copy_digest(key, node);
        if before.is_none()
            && !delta.has_value()
            && matches!(node.storage.load(&key.position(), &node.io), Ok(None))
        {
            // Watchers need not learn of a key that they never saw.
            self.rest(key.clone(), None, delta, None, node);
            return true;
        }
        self.merge_into_copy(Arrival::new(key, delta, DeltaOrigin::Pull), node);
        let Some(digest) = self.copy_digest(key, node).filter(|it| Some(*it) != before) else {
            return false;
        };
        // The merge of an object has reported itself.
        if node.watch.is_news(key, digest, from) && self.rests(&key.position()) {
            node.io.journal.hold(Output::Changed {
                key: key.clone(),
                digest,
            });
        }
        true
    }

    /// Omits deleted writes from a mirrored copy, as if they had never arrived. Returns whether it
    /// had any.
    ///
    /// No tombstone results, so the verdict of a neighbour cannot delete anything on a replica.
    pub(crate) fn omit_deleted(
        &mut self,
        key: &Key,
        deleted: &CausalContext,
        node: &mut LocalNode,
    ) -> bool {
        let (position, copy) = (key.position(), self.mirrored_copy(key, node));
        // The comparison with the replicas keeps the value of a late renewal in the history.
        if copy.version().is_disjoint(deleted) || node.renewals.is_late(&position, &node.io) {
            return false;
        }
        let left = copy
            .delta_since(deleted)
            .filter(|_| !deleted.has_writes_of(&copy.remains().0));
        if left
            .as_ref()
            .is_some_and(|it| it.values().eq(copy.values()))
        {
            return false;
        }
        node.note_entries(key, [&copy, &Object::new()]);
        let was_resting = self.drop_kept(key, node);
        if let Err(error) = node.storage.remove(&position, &mut node.io) {
            node.io.store_broke(error);
        }
        self.mirrors.roots.forget(position.partition());
        match &left {
            Some(left) if was_resting => self.rest(key.clone(), None, left, None, node),
            Some(left) => drop(node.merge(Arrival::new(key, left, DeltaOrigin::Correction))),
            None => self.carried.end(key, &mut node.io),
        }
        if copy.has_value() {
            node.watch
                .report_here(key, left.unwrap_or_default().digest(), &mut node.io);
        }
        true
    }
}
