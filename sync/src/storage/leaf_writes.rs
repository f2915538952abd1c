//! The seen writes of leaves, for the partitions in which their tombstones were collected.
//!
//! They mean the same as the other [seen writes](super::seen), and are deleted with them. But a
//! mesh can have thousands of leaves for each member. These writes therefore stay on the disk, in up
//! to 256 records for each partition, and travel as a whole only when the partition moves.

use std::collections::BTreeMap;

use meshwork_crdt::{CausalContext, Limits, ReplicaId};
use meshwork_dht::Partition;

use crate::io::Io;
use crate::message::deletions::SeenRecord;
use crate::records::meta;
use crate::storage::objects::damaged;
use crate::store::{ReadStore, Space, Store, all_slots};

/// The records that are not durable yet, each with its batch. A deleted record has no value.
#[derive(Debug, Default)]
pub(super) struct LeafWrites(BTreeMap<Vec<u8>, (Option<Vec<u8>>, u64)>);

type Slots = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

impl LeafWrites {
    /// Returns the seen writes of one replica id, together with those of the others in its record.
    ///
    /// An unreadable record has none, so that no write is taken for a deleted one.
    pub(super) fn of(&self, partition: Partition, writer: ReplicaId, io: &Io) -> CausalContext {
        self.read(&record_key(partition, writer), io)
            .unwrap_or_default()
    }

    fn read(&self, key: &[u8], io: &Io) -> Result<CausalContext, ReadStore> {
        let bytes = match self.0.get(key) {
            Some((bytes, _)) => bytes.clone(),
            None => io.store().get(Space::Meta, key)?,
        };
        let seen = bytes.and_then(|it| CausalContext::decode(&it, &Limits::LOCAL).ok());
        Ok(seen.unwrap_or_default())
    }

    pub(super) fn join(&mut self, partition: Partition, writes: &CausalContext, io: &mut Io) {
        let mut records: BTreeMap<Vec<u8>, CausalContext> = BTreeMap::new();
        for (writer, run) in writes.runs() {
            let record = records.entry(record_key(partition, writer)).or_default();
            record.insert_run(writer, run);
        }
        for (key, mut seen) in records {
            match self.read(&key, io) {
                Ok(known) => seen.join(&known),
                // Without the known writes, the new record would let old copies revive their keys.
                // As after any damage, the partition gets them back from the other replicas.
                Err(ReadStore::Damaged { .. }) => {
                    io.store_broke(damaged(&partition.first(), 0));
                }
                Err(error) => return drop(io.store_broke(error)),
            }
            let bytes = seen.encode();
            let batch = io.put_meta(key.clone(), bytes.clone());
            self.0.insert(key, (Some(bytes), batch));
        }
    }

    pub(super) fn clear(&mut self, partition: Partition, io: &mut Io) {
        for key in self.slots(partition, io).into_keys() {
            self.0.insert(key.clone(), (None, io.delete_meta(key)));
        }
    }

    /// Returns all records of a partition, for a peer.
    pub(super) fn records(&self, partition: Partition, io: &mut Io) -> Vec<SeenRecord> {
        records_of(partition, self.slots(partition, io))
    }

    /// Joins the records of a partition. It stops reading when they exceed a size.
    pub(super) fn joined(
        &self,
        partition: Partition,
        mut bytes_max: usize,
        io: &Io,
    ) -> Option<CausalContext> {
        let (prefix, mut all) = (prefix_of(partition), CausalContext::new());
        let stored = all_slots(io.store(), Space::Meta, &prefix, 16)
            .filter(|it| !it.as_ref().is_ok_and(|it| self.0.contains_key(&it.0)));
        let later = self
            .0
            .range(prefix.clone()..)
            .take_while(|it| it.0.starts_with(&prefix));
        let later = later.filter_map(|(_, (bytes, _))| bytes.clone().map(Some));
        for bytes in stored.map(|it| it.ok()?.1).chain(later) {
            let bytes = bytes?;
            bytes_max = bytes_max.checked_sub(bytes.len())?;
            all.join(&CausalContext::decode(&bytes, &Limits::LOCAL).ok()?);
        }
        Some(all)
    }

    fn slots(&self, partition: Partition, io: &mut Io) -> Slots {
        let stored = stored_slots(io.store(), partition);
        let mut slots = stored.map_err(|it| io.store_broke(it)).unwrap_or_default();
        let prefix = prefix_of(partition);
        let later = self.0.range(prefix.clone()..);
        let later = later.take_while(|(key, _)| key.starts_with(&prefix));
        slots.extend(later.map(|(key, (bytes, _))| (key.clone(), bytes.clone())));
        slots
    }

    /// Handles a batch that has become durable.
    pub(super) fn stored(&mut self, io: &Io) {
        self.0
            .retain(|_, (_, batch)| !io.journal.is_durable(*batch));
    }
}

/// Returns the durable records of a partition.
pub(super) fn stored_records(
    store: &dyn Store,
    partition: Partition,
) -> Result<Vec<SeenRecord>, ReadStore> {
    Ok(records_of(partition, stored_slots(store, partition)?))
}

fn stored_slots(store: &dyn Store, partition: Partition) -> Result<Slots, ReadStore> {
    all_slots(store, Space::Meta, &prefix_of(partition), 256).collect()
}

fn records_of(partition: Partition, slots: Slots) -> Vec<SeenRecord> {
    let contexts = slots.into_values().flatten();
    contexts
        .map(|it| SeenRecord::of_leaves(partition, it))
        .collect()
}

fn prefix_of(partition: Partition) -> Vec<u8> {
    [meta::LEAF_WRITES, &partition.number().to_be_bytes()].concat()
}

fn record_key(partition: Partition, writer: ReplicaId) -> Vec<u8> {
    let [first, ..] = writer.to_bytes();
    [prefix_of(partition), vec![first]].concat()
}
