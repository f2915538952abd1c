//! The life of a cached copy.
//!
//! A copy that is in use lies among the objects. When all replicas have its changes, it comes to
//! *rest* in the cache. It returns to the objects when the key is written, or when another change
//! of it arrives.

use std::sync::Arc;

use meshwork_crdt::{CausalContext, Object};
use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::planted::{Bug, planted};

use crate::bundle::{bundle_depth, is_bundle};
use crate::cache::Cache;
use crate::cache::copies::mirrored::mark;
use crate::cache::copies::{CopyRecord, FETCHES_MAX, KEPT, Resting, Stays};
use crate::io::tasks::{Applied, Fetch, FetchPurpose, Task};
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::FailedMerge;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::merge::collected::{tombstone_version, without_deleted};
use crate::merge::verdict::{KeyState, judge};
use crate::storage::expiries;
use crate::storage::names;
use crate::storage::objects::WHOLE_BYTES_MAX;
use crate::store::ReadStore;

impl Cache {
    /// Whether this node can answer a read of the key alone, even with an old value. It can if it
    /// has the key, or knows that the key does not exist or was deleted.
    pub(crate) fn is_here(&self, position: &Position, node: &mut LocalNode) -> bool {
        // A restored node that knows no other replica has everything that is known to exist.
        let is_all =
            node.holdings.others(position.partition()).is_empty() && node.storage.index.len() > 0;
        let is_known = node.is_current(position.partition()) || self.copies.is_whole(position);
        // A single server is without a quorum for most of the day, and has to answer all the same.
        let is_server = node.holdings.placement().servers().contains(&node.io.me);
        let serves = is_server
            && node.holdings.has_few_servers()
            && node.holdings.is_whole(position.partition());
        if is_all || is_known || serves {
            return true;
        }
        // A damaged object is present, and a read of it returns an error.
        let found = node.storage.load(position, &node.io);
        !matches!(found, Ok(None))
    }

    /// Reads a copy. An unreadable one is dropped, so that checksums show its absence.
    fn read_or_drop(&mut self, position: &Position, node: &mut LocalNode) -> Option<CopyRecord> {
        let record = self.copies.read(node.io.store(), position);
        if record.is_none() && self.rests(position) {
            self.copies.drop_copy(&mut node.io.journal, position);
            self.unsee(position.partition(), &mut node.io);
            node.io.add_task(Task::LostCopy(position.partition()));
        }
        record
    }

    /// Returns the cached copy of a key that is not among the objects, and records the use.
    fn resting_copy(&mut self, position: &Position, node: &mut LocalNode) -> Option<Arc<Object>> {
        let record = self.read_or_drop(position, node)?;
        if node.io.journal.failure().is_none() {
            self.copies.touch(&mut node.io.journal, position);
        }
        Some(Arc::new(record.object()))
    }

    /// Moves a cached copy back to the objects, because they contain another state of the key or
    /// are about to receive one.
    pub(crate) fn wake_copy(
        &mut self,
        position: &Position,
        node: &mut LocalNode,
    ) -> Result<(), FailedMerge> {
        let record = self.read_or_drop(position, node);
        if let Some(record) = &record
            && node.holdings.is_whole(position.partition())
        {
            return self.adopt_copy(record, node);
        }

        self.copies.drop_copy(&mut node.io.journal, position);
        let Some(record) = record else {
            return Ok(());
        };
        let object = record.object();
        if !object.is_empty() {
            let last_dot = record.written;
            node.merge(Arrival::new(
                &record.key,
                &object,
                DeltaOrigin::Wakeup { last_dot },
            ))?;
        }
        self.mark_copy_complete(position, node);
        Ok(())
    }

    /// Records that this node's copy of a key contains the state of a replica.
    pub(crate) fn mark_copy_complete(&mut self, position: &Position, node: &LocalNode) {
        if !node.holdings.is_replica(position.partition()) {
            self.copies.note_whole(*position);
        }
    }

    /// Merges a replica's state of a key that is placed elsewhere into this node's copy. The copy
    /// serves reads while no replica is reachable.
    pub(crate) fn keep_found(&mut self, key: &Key, found: &Object, node: &mut LocalNode) {
        self.merge_into_copy(Arrival::new(key, found, DeltaOrigin::Answer), node);
    }

    /// Merges a delta for a key that is placed elsewhere, if this node caches or mirrors it.
    pub(super) fn merge_into_copy(&mut self, arrival: Arrival<'_>, node: &mut LocalNode) {
        if !self.takes_copy(arrival, node) {
            return;
        }

        let position = arrival.key.position();
        let is_in_use = !matches!(node.storage.load(&position, &node.io), Ok(None));
        if !is_in_use {
            let record = self.copies.read(node.io.store(), &position);
            let resting = record.as_ref().map(CopyRecord::object).unwrap_or_default();
            let accepted = judge(arrival, KeyState::unstored(&resting), &node.mesh_view());

            if accepted.is_none_or(|it| it.rescue.is_none()) {
                let written = record.and_then(|it| it.written);
                return self.join_resting(arrival, resting, written, node);
            }

            // A resting copy has only writes that the replicas have, so a rescue needs the objects.
            if self.wake_copy(&position, node).is_err() {
                return;
            }
        }

        if node.merge(arrival).is_ok() {
            self.mark_copy_complete(&position, node);
        }
    }

    fn takes_copy(&self, arrival: Arrival<'_>, node: &LocalNode) -> bool {
        let Arrival { key, delta, .. } = arrival;

        // Each page of a log looks for narrow bundles, which rarely exist.
        let is_probe = delta.is_empty() && bundle_depth(key.name()) > Some(0);
        let is_erased = delta.has_value() && node.policies.is_erased(key);

        let is_wanted = keeps_copies(node) || self.mirrors.keeps(key);
        let has_room = node.io.store_failure().is_none() && !node.io.journal.is_full();
        let is_replica = node.holdings.is_replica(key.position().partition());

        is_wanted && has_room && !is_probe && !is_erased && !is_replica
    }

    /// Joins a delta with a resting copy, which is empty if there is none yet. `written` is the
    /// counter of this store's last write to it.
    fn join_resting(
        &mut self,
        arrival: Arrival<'_>,
        mut object: Object,
        written: Option<u64>,
        node: &mut LocalNode,
    ) {
        let key = arrival.key;
        let position = key.position();
        let known = self.copies.resting.get(&position);

        // A long copy is stored as its base and the later changes.
        let is_long =
            object.has_value() && known.is_some_and(|it| it.bytes as usize > WHOLE_BYTES_MAX);
        let news = is_long.then(|| arrival.delta.delta_since(object.version()));

        let before = object.digest();
        object.join(arrival.delta);

        // The copy of a key that has become mirrored is stored again, so that it is never evicted.
        let keeps_place = known.is_some_and(|it| !self.mirrors.keeps(key) || it.used >= KEPT);
        if object.digest() != before {
            self.change_resting(key, written, &object, news.flatten().as_ref(), node);
        } else if keeps_place {
            self.copies.touch(&mut node.io.journal, &position);
        } else {
            self.rest(key.clone(), written, &object, None, node);
        }
    }

    /// Replaces the contents of a cached copy by a newer state, which the replicas have.
    fn change_resting(
        &mut self,
        key: &Key,
        written: Option<u64>,
        object: &Object,
        delta: Option<&Object>,
        node: &mut LocalNode,
    ) {
        self.note_resting_entries(key, object, node);
        self.rest(key.clone(), written, object, delta, node);
        if self.mirrors.keeps(key) {
            node.watch.note_change(key, &mut node.io);
        }
    }

    /// Tells watchers of the entries that the copy of a bundle is about to gain or lose.
    fn note_resting_entries(&self, key: &Key, next: &Object, node: &mut LocalNode) {
        if is_bundle(key) {
            let copy = self.copies.read(node.io.store(), &key.position());
            node.note_entries(key, [&copy.map(|it| it.object()).unwrap_or_default(), next]);
        }
    }

    pub(super) fn rest(
        &mut self,
        key: Key,
        written: Option<u64>,
        object: &Object,
        delta: Option<&Object>,
        node: &mut LocalNode,
    ) {
        let position = key.position();
        let stays = match self.mirrors.keeps(&key) {
            true => {
                names::note(&mut node.io.journal, &key, Some(object));
                node.watch.expect_deadline(object, &mut node.io);
                node.io.add_task(Task::Recount(key.clone()));
                let version = object.has_value().then(|| object.digest());
                Stays::Always(version.map(|digest| node.storage.index.id(&position, &digest)))
            }
            false if object.has_value() => Stays::WhileThereIsRoom,
            false => Stays::WithTheLastGone,
        };
        expiries::note(&mut node.io.journal, &position, None, object.expires_ms());
        let object = match object.is_empty() {
            true => Vec::new(),
            false => object.encode(),
        };
        let record = CopyRecord {
            key,
            written,
            object,
        };
        self.copies
            .rest(&mut node.io.journal, position, record, stays, delta);
    }

    /// Handles the delivery of a copy that is placed elsewhere: every replica has its changes, so
    /// it may leave the objects. If it was used on this node, it becomes a cached copy. Returns
    /// whether it has to wait because it lacks writes that the replicas have.
    pub(super) fn rest_delivered(&mut self, position: Position, node: &mut LocalNode) -> bool {
        if self.is_incomplete(&position, node) {
            self.copies.note_incomplete(position);
            return true;
        }
        let keeps_copies = keeps_copies(node);
        let loaded = node.storage.load(&position, &node.io);
        let Ok(Some(entry)) = loaded else {
            return false;
        };
        let is_kept = self.mirrors.keeps(&entry.key);
        if (keeps_copies || is_kept) && self.copies.is_whole(&position) {
            let (key, object) = (entry.key.clone(), entry.object.clone());
            let (written, bytes) = (entry.mark.written, entry.encoded_bytes());
            let was_used = written.is_some() || self.copies.whole.contains(&position);
            if was_used || is_kept || self.copies.bytes + bytes <= self.copies.bytes_max / 2 {
                self.rest(key, written, &object, None, node);
            }
            self.copies.whole.remove(&position);
        }
        false
    }

    /// Drops a cached copy that has expired. A mirrored copy stays, because this node learns of it
    /// when the replicas delete the key.
    pub(crate) fn drop_expired_copy(
        &mut self,
        position: &Position,
        until_ms: u64,
        node: &mut LocalNode,
    ) {
        let copy = self.copies.resting.get(position);
        if copy.is_some_and(|copy| copy.used < KEPT)
            && let Some(record) = self.copies.read(node.io.store(), position)
            && record
                .object()
                .expires_ms()
                .is_some_and(|at_ms| at_ms <= until_ms)
        {
            self.copies.drop_copy(&mut node.io.journal, position);
        }
    }

    /// The digest of this node's version of a key, wherever the key is placed.
    pub(super) fn copy_digest(&mut self, key: &Key, node: &mut LocalNode) -> Option<[u8; 32]> {
        let position = key.position();
        let loaded = node.storage.load(&position, &node.io);
        if let Ok(Some(entry)) = loaded {
            return Some(entry.mark.digest);
        }
        let record = self.copies.read(node.io.store(), &position)?;
        Some(record.object().digest())
    }

    /// Records that a key that is placed elsewhere was written on this node.
    pub(crate) fn copy_written(&mut self, position: &Position) {
        if !self.copies.is_whole(position) {
            self.copies.note_incomplete(*position);
        }
    }

    /// Fetches the missing state of copies that were written while no replica could be asked.
    pub(crate) fn make_copies_whole(&mut self, node: &mut LocalNode) {
        let incomplete = self.copies.incomplete.iter();
        let reached = incomplete.filter(|position| node.reaches_any(position));
        for position in reached.take(FETCHES_MAX).copied().collect::<Vec<_>>() {
            self.copies.incomplete.remove(&position);
            self.fetch_copy(&position, node);
        }
    }

    /// Fetches the changes that a copy lacks.
    pub(super) fn fetch_copy(&mut self, position: &Position, node: &mut LocalNode) {
        let replicas = match node.renewals.is_late(position, &node.io) {
            true => node.reachable(position),
            false => 1,
        };
        self.fetch_from(replicas, position, node);
    }

    pub(super) fn fetch_from(
        &mut self,
        replicas: usize,
        position: &Position,
        node: &mut LocalNode,
    ) {
        let loaded = node.storage.load(position, &node.io);
        if let Ok(Some(entry)) = loaded {
            let (key, have) = (entry.key.clone(), entry.object.version().clone());
            self.copies.handoff.under_way.push(position.partition());
            node.io.add_task(Task::Fetch(Fetch {
                key,
                have,
                purpose: FetchPurpose::Complete,
                replicas,
            }));
        }
    }

    /// Whether this node's copy of a key will be cached or mirrored, but still lacks writes that
    /// the replicas have. A copy with a late renewal may lack an expiry.
    pub(super) fn is_incomplete(&self, position: &Position, node: &mut LocalNode) -> bool {
        if node.io.takes_writes && node.renewals.is_late(position, &node.io) {
            return true;
        }
        if self.copies.is_whole(position) {
            return false;
        }
        let keeps_copies = keeps_copies(node);
        let loaded = node.storage.load(position, &node.io);
        let Ok(Some(entry)) = loaded else {
            return false;
        };
        (keeps_copies && entry.mark.written.is_some()) || self.mirrors.keeps(&entry.key)
    }

    /// Adapts the copies to a new placement. `complete` contains the partitions that were complete
    /// on this node before.
    pub(crate) fn place_copies(&mut self, complete: &Partitions, node: &LocalNode) {
        let holdings = &node.holdings;
        let is_elsewhere = |partition: Partition| !holdings.is_replica(partition);
        let copies = &mut self.copies;
        copies.left.extend(complete);
        copies.left.retain(is_elsewhere);
        copies.whole.retain(|at| is_elsewhere(at.partition()));
        copies.incomplete.retain(|at| is_elsewhere(at.partition()));
    }

    /// Records that the handoff of a partition is complete.
    pub(super) fn forget_left(&mut self, partition: Partition) {
        self.copies.left.remove(partition);
    }

    /// Applies a deletion to an old copy of a key that is placed on other nodes.
    pub(crate) fn bury_copy(&mut self, key: &Key, deleted: &CausalContext, node: &mut LocalNode) {
        let position = key.position();
        if node.holdings.is_replica(position.partition()) || node.io.journal.failure().is_some() {
            return;
        }
        if let Some(copy) = self.copies.read(node.io.store(), &position) {
            let object = copy.object();
            if let Some(left) = without_deleted(
                &object,
                &tombstone_version(key, &object, deleted, &node.policies),
            ) {
                self.change_resting(key, copy.written, &left, None, node);
            }
            return;
        }
        let copy = node
            .storage
            .entry(&position, &node.io)
            .map(|entry| entry.object.clone());
        if let Some(copy) = copy.filter(|copy| without_deleted(copy, deleted).is_some()) {
            let deletion = Object::deleted(tombstone_version(key, &copy, deleted, &node.policies));
            drop(node.merge(Arrival::new(key, &deletion, DeltaOrigin::Correction)));
        }
    }

    /// Returns the state that may be shown once its batch is durable. A client must not see writes
    /// that may be lost in a crash.
    ///
    /// While the disk accepts no writes, this is the durable state, because the writes in memory
    /// may never become durable.
    pub(crate) fn shown(
        &mut self,
        position: &Position,
        node: &mut LocalNode,
    ) -> Result<(Arc<Object>, u64), ReadStore> {
        let loaded = node.storage.load(position, &node.io)?;
        let Some(entry) = loaded else {
            // A replica with a complete copy does not use an old cached copy.
            let copy = match node.holdings.is_whole(position.partition()) {
                true => None,
                false => self.resting_copy(position, node),
            };
            // The replicas have all writes of a cached copy, so that a crash cannot undo them.
            return Ok((copy.unwrap_or_default(), 0));
        };
        // Planted bug: a client sees writes that are lost in a crash.
        if planted(Bug::ReadBeforeDurable) {
            return Ok((entry.object.clone(), 0));
        }
        if node.io.journal.failure().is_none() || node.io.journal.is_durable(entry.batch) {
            return Ok((entry.object.clone(), entry.batch));
        }
        Ok((node.storage.durable(position, &node.io)?, 0))
    }

    pub(crate) fn version_here(&mut self, key: &Key, node: &mut LocalNode) -> CausalContext {
        let shown = self.shown(&key.position(), node);
        shown.map_or_else(
            |_unreadable| CausalContext::default(),
            |(object, _)| object.version().clone(),
        )
    }
}

fn keeps_copies(node: &LocalNode) -> bool {
    node.io.takes_writes && node.io.config.copies_bytes_max > 0
}

impl Cache {
    /// Returns memory to the system if many objects and copies have left it.
    pub(crate) fn pack_at_rest(&mut self, node: &mut LocalNode) {
        let dropped = self.copies.dropped();
        if node.storage.pack_at_rest(dropped, &node.io) {
            self.copies.pack();
        }
    }

    /// Handles a merged change of a key.
    pub(crate) fn merged(&mut self, key: &Key, applied: &Applied, node: &mut LocalNode) {
        let position = key.position();
        self.count_valued(key, &position, applied, node);
        drop(self.wake_copy(&position, node));
        let due = &mut self.mirrors.due;
        due.came(key, |_, digest| *digest == applied.after);
    }

    /// Handles a damaged part of a partition.
    pub(crate) fn found_damaged(&mut self, partition: Partition, node: &mut LocalNode) {
        self.unsee(partition, &mut node.io);
        self.mirrors.roots.forget(partition);
    }

    /// Restores the name records of all mirrored copies.
    pub(crate) fn name_all_kept(&mut self, node: &mut LocalNode) {
        for position in self.copies.kept() {
            self.name_kept(&position, node);
        }
    }

    /// Restores the name record of a mirrored copy, so that the key is still listed. The record was
    /// deleted when the copy left the objects.
    pub(super) fn name_kept(&mut self, position: &Position, node: &mut LocalNode) {
        let is_kept = |copy: &Resting| copy.used >= KEPT;
        if self.copies.resting.get(position).is_some_and(is_kept)
            && let Some(record) = self.copies.read(node.io.store(), position)
        {
            names::note(&mut node.io.journal, &record.key, Some(&record.object()));
        }
    }

    /// Drops the cached copy of a key that the replicas have deleted. Their present state is
    /// fetched anew. Returns whether there was such a copy.
    pub(crate) fn drop_kept(&mut self, key: &Key, node: &mut LocalNode) -> bool {
        let rests = self.copies.rests(&key.position());
        if rests {
            self.note_resting_entries(key, &Object::new(), node);
            self.copies.drop_copy(&mut node.io.journal, &key.position());
            names::note(&mut node.io.journal, key, None);
            node.io.add_task(Task::Recount(key.clone()));
        }
        rests
    }

    /// Drops the cached or mirrored copy of an erased key, unless it is a tombstone.
    pub(crate) fn erase_copy(&mut self, key: &Key, node: &mut LocalNode) {
        let copy = self.copies.read(node.io.store(), &key.position());
        if copy.is_none_or(|it| it.object().has_value()) && self.drop_kept(key, node) {
            node.watch.note_change(key, &mut node.io);
        }
    }

    /// Turns the copies of a namespace that is no longer mirrored on this node into evictable
    /// cache. Copies that do not fit are dropped.
    pub(super) fn release_kept(&mut self, namespace: &str, node: &mut LocalNode) {
        self.mirrors.releases += 1;
        self.unload(node);
        self.unsee_released(node);
        node.io.add_task(Task::ReviewNeighbours);
        for position in self.copies.kept_with(mark(namespace)) {
            let record = self.copies.read(node.io.store(), &position);
            let is_over = |record: &CopyRecord| {
                record.key.namespace() == namespace && !self.mirrors.keeps(&record.key)
            };
            if let Some(record) = record.filter(is_over) {
                names::note(&mut node.io.journal, &record.key, None);
                self.copies.release(&mut node.io.journal, &position);
            }
        }
        self.copies.make_room(&mut node.io.journal);
    }

    /// Turns an evictable copy of a key into a mirrored one.
    pub(crate) fn stay_kept(&mut self, key: &Key, node: &mut LocalNode) {
        let position = key.position();
        let copy = self.copies.resting.get(&position);
        if copy.is_some_and(|copy| copy.used < KEPT)
            && let Some(record) = self.copies.read(node.io.store(), &position)
        {
            self.rest(
                record.key.clone(),
                record.written,
                &record.object(),
                None,
                node,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Op;

    use super::*;
    use crate::tests::{TestNode, delta, key};

    #[test]
    fn a_cached_copy_survives_a_crash_and_never_counts_as_a_replica() {
        let mut here = TestNode::new(1, 1..=9);
        let mut elsewhere = (0..).map(|n| format!("notes/{n}"));
        let is_elsewhere = |name: &String| {
            let partition = key(name).position().partition();
            !here.node.holdings.is_replica(partition)
        };
        let name = elsewhere.find(is_elsewhere).unwrap();
        let position = key(&name).position();
        let first = delta(&Object::new(), (2, 1), &Op::Put("first".into()));
        let mut cache = Cache::open(&here.node).unwrap();
        cache.keep_found(&key(&name), &first, &mut here.node);
        assert!(cache.rests(&position));
        assert!(here.object(&name).is_empty());
        here.outputs();

        let mut here = here.crashed(1, 1..=9);
        let mut cache = Cache::open(&here.node).unwrap();
        let (shown, _) = cache.shown(&position, &mut here.node).unwrap();
        assert_eq!(*shown, first);

        // A write on this node needs the copy among the objects, with all that it contains.
        cache.wake_copy(&position, &mut here.node).unwrap();
        assert!(!cache.rests(&position));
        assert_eq!(here.object(&name), first);
        assert!(!here.node.holdings.is_whole(position.partition()));
    }
}
