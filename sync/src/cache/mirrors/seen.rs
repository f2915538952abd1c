//! The seen writes of mirrors, by which they recognize old copies of deleted keys.
//!
//! **Invariant:** if the record of a prefix and a partition contains a write of a key there, this
//! node has merged the write, or the write was deleted.

use std::collections::BTreeMap;

use meshwork_crdt::{CausalContext, Limits};
use meshwork_dht::Partition;
use serde_bytes::ByteBuf;

use crate::io::Io;
use crate::key::Prefix;
use crate::message::mirror::SEEN_BYTES_MAX;
use crate::planted::NeighbourBug;
use crate::records::{self, meta};
use crate::store::{ReadStore, Space, Store, all_slots};

/// The encoded contexts, each with the stamp that a replica gave it.
#[derive(Debug, Default)]
pub(crate) struct MirrorSeen(BTreeMap<Prefix, BTreeMap<Partition, (u32, ByteBuf)>>);

/// Maximum number of prefixes up to which neighbours can add further ones.
const PREFIXES_MAX: usize = 256;

impl MirrorSeen {
    pub(in crate::cache) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let mut seen = Self::default();
        for slot in all_slots(store, Space::Meta, meta::MIRROR_SEEN, 1_000) {
            let (key, value) = slot?;
            let place = key.strip_prefix(meta::MIRROR_SEEN).unwrap_or_default();
            if let Ok((prefix, number)) = records::decode(place)
                && let Some(partition) = Partition::new(number)
                && let Some(Ok(record)) = value.map(|it| records::decode(&it))
            {
                seen.0.entry(prefix).or_default().insert(partition, record);
            }
        }
        Ok(seen)
    }

    /// The seen writes that hold for all keys under a prefix.
    pub(crate) fn of(&self, prefix: &Prefix, partition: Partition) -> CausalContext {
        let mut all = CausalContext::new();
        for (_, records) in self.0.iter().filter(|it| it.0.contains(prefix)) {
            if let Some((_, bytes)) = records.get(&partition) {
                all.join(&CausalContext::decode(bytes, &Limits::LOCAL).unwrap_or_default());
            }
        }
        all
    }

    /// The records of a partition for longer prefixes.
    pub(crate) fn below(
        &self,
        prefix: &Prefix,
        partition: Partition,
    ) -> impl Iterator<Item = (Prefix, ByteBuf)> {
        let longer = self
            .0
            .iter()
            .filter(move |it| it.0 != prefix && prefix.contains(it.0));
        longer.filter_map(move |(prefix, records)| {
            Some((prefix.clone(), records.get(&partition)?.1.clone()))
        })
    }

    pub(crate) fn has(&self, partition: Partition) -> bool {
        self.0.values().any(|it| it.contains_key(&partition))
    }

    pub(crate) fn stamp(&self, prefix: &Prefix, partition: Partition) -> u32 {
        let record = self.0.get(prefix).and_then(|it| it.get(&partition));
        record.map_or(0, |it| it.0)
    }

    /// Adds the seen writes of a source, until a current replica replaces them.
    pub(crate) fn join(
        &mut self,
        prefix: &Prefix,
        partition: Partition,
        seen: &CausalContext,
        io: &mut Io,
    ) {
        let mut all = self.of(prefix, partition);
        if !all.is_superset(seen) && (self.0.len() < PREFIXES_MAX || self.0.contains_key(prefix)) {
            all.join(seen);
            self.put(prefix, partition, (u32::MAX, &all), io);
        }
    }

    /// Takes the seen writes of a current replica in place of all earlier ones.
    pub(crate) fn replace(
        &mut self,
        prefix: &Prefix,
        partition: Partition,
        record: (u32, &CausalContext),
        io: &mut Io,
    ) {
        self.forget(partition, |it| prefix.contains(it), io);
        if record.0 != 0 {
            self.put(prefix, partition, record, io);
        }
    }

    fn put(
        &mut self,
        prefix: &Prefix,
        partition: Partition,
        (stamp, seen): (u32, &CausalContext),
        io: &mut Io,
    ) {
        let record = (stamp, ByteBuf::from(seen.encode()));
        if record.1.len() <= SEEN_BYTES_MAX && !NeighbourBug::DeletionRevived.is_planted() {
            io.put_meta(record_key(prefix, partition), records::encode(&record));
            self.0
                .entry(prefix.clone())
                .or_default()
                .insert(partition, record);
        }
    }

    /// Deletes the records of a partition for the selected prefixes.
    pub(crate) fn forget(
        &mut self,
        partition: Partition,
        is_meant: impl Fn(&Prefix) -> bool,
        io: &mut Io,
    ) {
        self.0.retain(|prefix, records| {
            if is_meant(prefix) && records.remove(&partition).is_some() {
                io.delete_meta(record_key(prefix, partition));
            }
            !records.is_empty()
        });
    }
}

fn record_key(prefix: &Prefix, partition: Partition) -> Vec<u8> {
    [
        meta::MIRROR_SEEN,
        &records::encode(&(prefix, partition.number())),
    ]
    .concat()
}
