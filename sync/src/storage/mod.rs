//! The data of this node: objects, and the records derived from them.
//!
//! 1. [`Storage::join`] joins a change with the object under its key. The object is read from the
//!    store if it is not in the [cache](objects).
//! 2. The new state, the [name](names) of the key, its [deadline](expiries) and its tombstone
//!    record go into one batch. After a crash, all of them are there, or none.
//! 3. The [index] replaces the old version by the new one in the sketch of the partition, so that
//!    anti-entropy finds each difference without reading the store.
//! 4. Each partition has a record of the writes that this store has [seen]. A seen write of which
//!    nothing is left was deleted.
//!
//! **Invariant:** memory is never behind the disk. An entry stays in the cache until it is durable,
//! and a removed object counts as absent even while the store still shows it.
//!
//! A damaged record counts neither as present nor as absent. This node's copy of the partition
//! stops counting towards quorums until it was synced with the other replicas.

pub(crate) mod change_log;
pub(crate) mod damage;
pub(crate) mod dots;
pub(crate) mod expiries;
pub(crate) mod graves;
pub(crate) mod index;
pub(crate) mod indexing;
pub(crate) mod joined_deltas;
mod leaf_writes;
mod lost_bases;
pub(crate) mod names;
pub(crate) mod next_kept;
pub(crate) mod objects;
pub(crate) mod packing;
#[cfg(feature = "planted")]
pub(crate) mod planted;
pub(crate) mod position_map;
pub(crate) mod reservation;
pub(crate) mod seen;
mod weighing;

use std::sync::Arc;

use meshwork_crdt::Object;
use meshwork_dht::{Partitions, Position};

use crate::identity::Identity;
use crate::io::Io;
use crate::io::tasks::{Applied, Task};
use crate::key::Key;
use crate::quota::weight::Weight;
use crate::records;
use crate::storage::change_log::ChangeLog;
use crate::storage::dots::Dots;
use crate::storage::index::Index;
use crate::storage::leaf_writes::LeafWrites;
use crate::storage::names::Names;
use crate::storage::next_kept::NextKept;
use crate::storage::objects::{CachedObject, Objects};
use crate::storage::packing::Packing;
use crate::storage::seen::SeenPartitions;
use crate::store::ReadStore;

/// The data of this node.
#[derive(Debug)]
pub(crate) struct Storage {
    dots: Dots,
    objects: Objects,
    pub(crate) index: Index,
    names: Names,
    /// The last batch in which the name records of stored objects were deleted or written anew.
    names_batch: u64,
    seen: SeenPartitions,
    leaf_writes: LeafWrites,
    packing: Packing,
    pub(crate) change_log: Option<ChangeLog>,
}

impl Storage {
    /// Continues with the contents of the store.
    pub(crate) fn open(identity: &Identity, io: &Io) -> Result<Self, ReadStore> {
        let dots = Dots::restore(io.store(), identity.replica)?;
        let (last_dot, names) = (dots.last, Names::restore(io.store())?);
        Ok(Self {
            dots,
            objects: Objects::new(identity.replica, io.config.object_cache_bytes),
            index: Index::new(identity.mesh_key),
            seen: SeenPartitions::restore(io.store(), &names, identity.origin, last_dot)?,
            names,
            names_batch: 0,
            leaf_writes: LeafWrites::default(),
            packing: Packing::default(),
            change_log: None,
        })
    }

    /// Whether each key with a value has its name record.
    pub(crate) fn is_named(&self) -> bool {
        self.names == Names::Whole
    }

    pub(crate) const fn names(&self) -> &Names {
        &self.names
    }

    /// Handles a batch that has become durable.
    pub(crate) fn stored(&mut self, io: &Io) {
        self.objects.stored(&io.journal);
        self.leaf_writes.stored(io);
    }

    /// Copies the long-lived data if the node is idle after many objects or cached copies have left
    /// the memory. `dropped` is the number of cached copies that were dropped so far.
    pub(crate) fn pack_at_rest(&mut self, dropped: u64, io: &Io) -> bool {
        let left = self.objects.left + dropped;
        let is_due = self.packing.is_due(left, self.objects.evicted);
        if is_due {
            self.objects.clear_cache(&io.journal);
            self.index.pack();
            self.seen.pack();
        }
        is_due
    }

    /// Returns the partitions in which keys were deleted since the last call.
    pub(crate) fn take_buried(&mut self) -> Partitions {
        self.objects.take_buried()
    }

    /// Returns the key of the first record of an object, unless the object is in memory.
    pub(crate) fn record_to_read(&self, position: &Position) -> Option<Vec<u8>> {
        let is_cached = self.objects.entries.contains_key(position);
        (!is_cached).then(|| records::object_key(position, 0))
    }

    /// Returns the key of the object at a position.
    pub(crate) fn key_at(&self, position: &Position, io: &Io) -> Option<Key> {
        self.objects.key_at(io.store(), position)
    }

    /// Returns the key of the object at a position if it belongs to this namespace and has a value.
    pub(crate) fn valued_at(&self, position: &Position, namespace: &str, io: &Io) -> Option<Key> {
        self.objects.valued_at(io.store(), position, namespace)
    }

    /// Records when the next state of an object is kept for its history.
    pub(crate) fn note_kept(&mut self, position: &Position, next: NextKept) {
        if let Some(entry) = self.objects.entries.get_mut(position) {
            entry.next_kept = next;
        }
    }

    /// Returns an object if it is in memory.
    pub(crate) fn cached(&self, position: &Position) -> Option<&CachedObject> {
        self.objects.entries.get(position)
    }

    /// Returns the digest of an intact object, without loading it into the cache.
    pub(crate) fn digest_at(&self, position: &Position, io: &Io) -> Option<[u8; 32]> {
        match self.cached(position) {
            Some(entry) => Some(entry.mark.digest),
            None if self.objects.is_removed(position) => None,
            None => Some(
                self.objects
                    .load_durable(io.store(), position)
                    .ok()??
                    .digest(),
            ),
        }
    }

    /// Returns the durable state of an object, whatever is in memory.
    pub(crate) fn durable(&self, position: &Position, io: &Io) -> Result<Arc<Object>, ReadStore> {
        let found = self.objects.load_durable(io.store(), position)?;
        Ok(found.unwrap_or_default())
    }

    /// Returns the object at a position. A damaged object is an error.
    pub(crate) fn load(
        &mut self,
        position: &Position,
        io: &Io,
    ) -> Result<Option<&CachedObject>, ReadStore> {
        self.objects.load(io.store(), &io.journal, position)
    }

    /// Returns the object at a position, if there is one and it is intact.
    pub(crate) fn entry(&mut self, position: &Position, io: &Io) -> Option<&CachedObject> {
        self.load(position, io).ok().flatten()
    }

    /// Joins a delta with an object, and keeps the index in step. Only the [merge](crate::merge)
    /// calls it.
    ///
    /// `own_counter` is the counter of the delta's last dot if this store drew it.
    pub(crate) fn join(
        &mut self,
        key: &Key,
        delta: &Object,
        own_counter: Option<u64>,
        io: &mut Io,
    ) -> Result<Applied, ReadStore> {
        let position = key.position();
        let (store, journal) = io.disk();
        let applied = self
            .objects
            .merge(store, journal, key, delta, own_counter)?;

        if applied.damaged {
            // The sketch of the partition is built anew.
            let record = records::object_key(&position, 0);
            io.add_task(Task::Damaged(record));
        }

        if applied.changed() && !(applied.damaged && self.index.is_built()) {
            let before = applied.before.as_ref();
            self.index.replace(&position, before, Some(&applied.after));
        }
        if let Some(log) = self.change_log.as_mut().filter(|_| applied.changed()) {
            log.add(key, delta);
        }
        Ok(applied)
    }

    /// Stores a loaded object as one record, because its base may contain deleted values.
    pub(crate) fn rewrite(&mut self, position: &Position, io: &mut Io) {
        let objects = &mut self.objects;
        if let Some(entry) = objects
            .entries
            .get_mut(position)
            .filter(|it| it.next_seq > 1)
        {
            objects.bytes -= entry.bytes(objects.bytes_max);
            let before = entry.weight();
            entry.write_base(position, &mut io.journal);
            io.ledger
                .note(&entry.key, position, entry.weight() - before);
            objects.bytes += entry.bytes(objects.bytes_max);
        }
    }

    /// Removes an object with all of its records. Returns the digest of its version.
    pub(crate) fn remove(
        &mut self,
        position: &Position,
        io: &mut Io,
    ) -> Result<Option<[u8; 32]>, ReadStore> {
        if let Some(entry) = self.entry(position, io) {
            io.add_task(Task::Recount(entry.key.clone()));
            io.ledger
                .note(&entry.key, position, Weight::default() - entry.weight());
        }
        let (store, journal) = io.disk();
        let digest = self.objects.remove(store, journal, position)?;
        if digest.is_some() {
            self.index.replace(position, digest.as_ref(), None);
        }
        Ok(digest)
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Op;

    use super::*;
    use crate::output::Output;
    use crate::records::meta;
    use crate::tests::{TestNode, key};

    /// The beginnings of the keys in the open batch, and the batch.
    fn written(here: &mut TestNode) -> Vec<&'static str> {
        let Some(Output::Store { batch, .. }) = here.node.io.journal.next_batch() else {
            panic!("there is nothing to store");
        };
        let begins = [("name", meta::NAME), ("grave", meta::GRAVE)];
        let object = records::object_key(&key("a/x").position(), 0);
        let begins = begins.into_iter().chain([("object", &object[..])]);
        let is_there = |begin: &[u8]| {
            let mut changes = batch.changes.iter();
            changes.any(|change| match change {
                crate::Change::Put { key, .. } => key.starts_with(begin),
                crate::Change::Delete { .. } => false,
            })
        };
        let found = begins.filter(|(_, begin)| is_there(begin));
        found.map(|(name, _)| name).collect()
    }

    #[test]
    fn only_an_object_outside_the_cache_has_a_record_to_read() {
        let mut here = TestNode::new(1, 1..=1);
        let position = key("a/x").position();
        here.merge("a/x", (2, 1), &Op::Put(b"1".to_vec()));
        here.outputs();
        assert_eq!(here.node.storage.record_to_read(&position), None);
        let here = here.crashed(1, 1..=1);
        let record = here.node.storage.record_to_read(&position).unwrap();
        assert!(here.lose(crate::Space::Objects, &record));
    }

    #[test]
    fn an_object_and_the_records_derived_from_it_are_in_one_batch() {
        let mut here = TestNode::new(1, 1..=1);
        here.merge("a/x", (2, 1), &Op::Put(b"1".to_vec()));
        assert_eq!(written(&mut here), ["name", "object"]);
        let mut here = here.crashed(1, 1..=1);
        assert!(here.object("a/x").is_empty(), "the batch was lost");
        here.merge("a/x", (2, 1), &Op::Put(b"1".to_vec()));
        here.outputs();
        here.merge("a/x", (2, 2), &Op::Delete);
        assert_eq!(written(&mut here), ["grave", "object"]);
        let mut here = here.crashed(1, 1..=1);
        assert!(here.object("a/x").has_value());
    }
}
