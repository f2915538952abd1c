//! The interface to durable storage.
//!
//! A store holds ordered records in a few spaces. The engine reads them with plain calls, and
//! changes them with atomic batches.

pub(crate) mod memory;

use core::hash::Hash;

/// A separate, ordered map of records.
///
/// Its number is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Space {
    /// One record for each fact about the store itself, such as its format, its replica id and its
    /// reserved dots.
    Meta,
    /// The objects by their positions.
    Objects,
    /// Deltas that peers have not acknowledged yet, and hints.
    Outbox,
    /// The members that this node has seen last, so that it finds the mesh after a restart.
    Members,
    /// The log, the vote and the snapshot of the strong group, on the nodes that belong to it.
    Strong,
}

impl Space {
    /// All spaces.
    pub const ALL: [Self; 5] = [
        Self::Meta,
        Self::Objects,
        Self::Outbox,
        Self::Members,
        Self::Strong,
    ];

    /// The name of the space in files and messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Objects => "objects",
            Self::Outbox => "outbox",
            Self::Members => "members",
            Self::Strong => "strong",
        }
    }
}

/// The key and the value of a record.
pub type Record = (Vec<u8>, Vec<u8>);

/// A record could not be read.
///
/// Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadStore {
    /// The checksum of the record does not match its bytes, because the disk has damaged them. The
    /// value is lost on this node and must come from a peer.
    #[error("record {key:02x?} of space {} is damaged", space.name())]
    Damaged {
        /// The space of the record.
        space: Space,
        /// The key of the record.
        key: Vec<u8>,
    },
    /// The storage engine has failed because of the disk or the environment. Stop using the store.
    #[error("the store cannot be read: {reason}")]
    Engine {
        /// The error message of the engine.
        reason: String,
    },
}

/// Read access to a store.
///
/// Reads return the result of all batches that were applied so far. Keys have 1 to 1,100 bytes. A
/// read blocks for as long as the disk takes.
pub trait Store {
    /// Returns the value of the record under `key`.
    ///
    /// # Errors
    /// [`ReadStore::Damaged`] if the checksum of the record is wrong. After [`ReadStore::Engine`]
    /// the store can no longer be used.
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadStore>;

    /// Returns up to `records_max` records with keys that start with `prefix`, in the order of
    /// their keys. If `after` is given, the keys are greater than it.
    ///
    /// # Errors
    /// As [`Store::get`]. To skip a damaged record, scan again from its key.
    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadStore>;

    /// The number of bytes that batches may still take before the disk counts as full. The engine
    /// checks it before it merges a change.
    ///
    /// The default suits stores without a limit.
    fn bytes_free(&self) -> u64 {
        u64::MAX
    }

    /// The same for deletions, which may also use the reserve of a full disk.
    fn bytes_free_for_deletions(&self) -> u64 {
        self.bytes_free()
    }
}

/// One change of a [`Batch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets a record.
    Put {
        /// The space of the record.
        space: Space,
        /// The key of the record.
        key: Vec<u8>,
        /// The new value of the record.
        value: Vec<u8>,
    },
    /// Deletes a record. This has no effect if there is no such record.
    Delete {
        /// The space of the record.
        space: Space,
        /// The key of the record.
        key: Vec<u8>,
    },
}

/// Changes that become durable together or not at all.
///
/// Of several changes with the same key, the last one wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The changes in the order in which they were made.
    pub changes: Vec<Change>,
}

/// The beginning of the keys of notes. No record has such a key, see [`Change::freed`].
const FREED: &[u8] = b"\xfffreed";

impl Change {
    /// Reads a note that [`Batch::frees`] has left.
    ///
    /// It contains a space, and roughly the number of bytes in earlier records that the batch
    /// deletes or replaces there.
    ///
    /// A storage engine that does not free these bytes at once learns from the notes when it should
    /// return them to the disk. A note is the deletion of a key that no record has, so it changes
    /// nothing in an engine that ignores notes. The replication engine leaves no notes for short
    /// records.
    #[must_use]
    pub fn freed(&self) -> Option<(Space, u64)> {
        let Self::Delete { space, key } = self else {
            return None;
        };
        let bytes = key.strip_prefix(FREED)?.try_into().ok()?;
        Some((*space, u64::from_be_bytes(bytes)))
    }
}

impl Batch {
    pub(crate) fn with_capacity(changes: usize) -> Self {
        Self {
            changes: Vec::with_capacity(changes),
        }
    }

    /// Adds a note that the changes delete or replace this number of bytes in a space, see
    /// [`Change::freed`].
    pub fn frees(&mut self, space: Space, bytes: u64) {
        self.delete(space, [FREED, &bytes.to_be_bytes()].concat());
    }

    /// Sets a record.
    pub fn put(&mut self, space: Space, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.changes.push(Change::Put {
            space,
            key: key.into(),
            value: value.into(),
        });
    }

    /// Deletes a record.
    pub fn delete(&mut self, space: Space, key: impl Into<Vec<u8>>) {
        self.changes.push(Change::Delete {
            space,
            key: key.into(),
        });
    }

    /// The size of all keys and values in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let bytes = self.changes.iter().map(|change| match change {
            Change::Put { key, value, .. } => key.len() + value.len(),
            Change::Delete { key, .. } => key.len(),
        });
        bytes.sum()
    }

    /// Whether the batch contains no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

/// The key of a record, and its value unless the record is damaged.
pub(crate) type Slot = (Vec<u8>, Option<Vec<u8>>);

/// Reads a page of records like [`Store::scan`]. A damaged record has no value, instead of ending
/// the whole page with an error.
#[doc(hidden)]
pub fn scan_slots(
    store: &dyn Store,
    space: Space,
    prefix: &[u8],
    after: Option<&[u8]>,
    records_max: usize,
) -> Result<Vec<Slot>, ReadStore> {
    match store.scan(space, prefix, after, records_max) {
        Ok(page) => Ok(page
            .into_iter()
            .map(|(key, value)| (key, Some(value)))
            .collect()),
        // The error replaces the whole page, so the records before the damaged one are read one by
        // one.
        Err(ReadStore::Damaged { .. }) => scan_singly(store, space, prefix, after),
        Err(error @ ReadStore::Engine { .. }) => Err(error),
    }
}

/// The records with keys that start with `prefix`, in their order. They are read in pages of
/// `page_len` records. A damaged record has no value.
pub(crate) fn all_slots<'a>(
    store: &'a dyn Store,
    space: Space,
    prefix: &'a [u8],
    page_len: usize,
) -> impl Iterator<Item = Result<Slot, ReadStore>> + 'a {
    let (mut page, mut last) = (Vec::new().into_iter(), None::<Vec<u8>>);
    core::iter::from_fn(move || {
        if page.len() == 0 {
            match scan_slots(store, space, prefix, last.as_deref(), page_len) {
                Ok(next) => page = next.into_iter(),
                Err(error) => return Some(Err(error)),
            }
            last = page
                .as_slice()
                .last()
                .map(|(key, _)| key.clone())
                .or(last.take());
        }
        page.next().map(Ok)
    })
}

/// Returns all readable records with keys that start with `prefix`.
///
/// It omits damaged records, so it suits data that other nodes will send again.
///
/// # Errors
/// After [`ReadStore::Engine`] the store can no longer be used.
pub fn readable_records(
    store: &dyn Store,
    space: Space,
    prefix: &[u8],
) -> Result<Vec<Record>, ReadStore> {
    let mut records: Vec<Record> = Vec::new();
    for slot in all_slots(store, space, prefix, 1_000) {
        let (key, value) = slot?;
        records.extend(value.map(|value| (key, value)));
    }
    Ok(records)
}

/// Reads records one by one, up to and including the first damaged one.
fn scan_singly(
    store: &dyn Store,
    space: Space,
    prefix: &[u8],
    after: Option<&[u8]>,
) -> Result<Vec<Slot>, ReadStore> {
    let mut slots: Vec<Slot> = Vec::new();
    loop {
        let last = slots.last().map(|(key, _)| key.as_slice()).or(after);
        match store.scan(space, prefix, last, 1) {
            Ok(mut page) => match page.pop() {
                Some((key, value)) => slots.push((key, Some(value))),
                None => return Ok(slots),
            },
            Err(ReadStore::Damaged { key, .. }) => {
                slots.push((key, None));
                return Ok(slots);
            }
            Err(error @ ReadStore::Engine { .. }) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_damaged_record_costs_no_other() {
        let record = |key| (vec![key], vec![]);
        for damaged in 1..10 {
            let store = memory::MemoryStore::with(Space::Members, (1..10).map(record));
            store.damage(Space::Members, &[damaged]);
            let records = readable_records(&store, Space::Members, &[]).unwrap();
            let found: Vec<u8> = records.iter().map(|(key, _)| key[0]).collect();
            let others: Vec<u8> = (1..10).filter(|key| *key != damaged).collect();
            assert_eq!(found, others);
        }
    }
}
