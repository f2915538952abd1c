//! A store in memory, for tests, benchmarks and fuzzers of the cores.

use std::collections::BTreeMap;
use std::sync::RwLock;

use super::{Batch, Change, ReadStore, Record, Space, Store};

/// A store in which each batch is durable at once. A clone is an independent copy.
#[derive(Debug, Default)]
pub struct MemoryStore(RwLock<StoredValues>);

type StoredValues = BTreeMap<(Space, Vec<u8>), StoredValue>;

/// The bytes of a record, and whether they are damaged.
type StoredValue = (Vec<u8>, bool);

#[expect(clippy::missing_panics_doc, reason = "no writer panics")]
impl MemoryStore {
    #[cfg(test)]
    pub(crate) fn with(space: Space, records: impl IntoIterator<Item = Record>) -> Self {
        let stored = |(key, value)| ((space, key), (value, false));
        Self(RwLock::new(records.into_iter().map(stored).collect()))
    }

    /// Applies a batch.
    pub fn commit(&self, batch: &Batch) {
        let mut records = self.0.write().expect("no writer panics");
        for change in batch.changes.iter().cloned() {
            match change {
                Change::Put { space, key, value } => records.insert((space, key), (value, false)),
                Change::Delete { space, key } => records.remove(&(space, key)),
            };
        }
    }

    /// Makes a record fail its checksum. Returns whether the record existed.
    pub fn damage(&self, space: Space, key: &[u8]) -> bool {
        let mut records = self.0.write().expect("no writer panics");
        let record = records.get_mut(&(space, key.to_vec()));
        record.map(|(_, is_damaged)| *is_damaged = true).is_some()
    }

    /// Maps the key and value of each record in a space, including the damaged records.
    pub fn map<T>(&self, space: Space, each: impl Fn(&[u8], &[u8]) -> T) -> Vec<T> {
        let records = self.0.read().expect("no writer panics");
        let found = records.iter().filter(|(at, _)| at.0 == space);
        found.map(|(at, value)| each(&at.1, &value.0)).collect()
    }
}

impl Clone for MemoryStore {
    fn clone(&self) -> Self {
        Self(self.0.read().expect("no writer panics").clone().into())
    }
}

impl Store for MemoryStore {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadStore> {
        let records = self.0.read().expect("no writer panics");
        let found = records.get(&(space, key.to_vec()));
        found.map(|value| intact(space, key, value)).transpose()
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadStore> {
        let records = self.0.read().expect("no writer panics");
        let from = prefix.max(after.unwrap_or_default()).to_vec();
        records
            .range((space, from)..)
            .take_while(|((in_space, key), _)| *in_space == space && key.starts_with(prefix))
            .filter(|((_, key), _)| after.is_none_or(|after| key.as_slice() > after))
            .take(records_max)
            .map(|((_, key), value)| Ok((key.clone(), intact(space, key, value)?)))
            .collect()
    }
}

fn intact(space: Space, key: &[u8], (bytes, damaged): &StoredValue) -> Result<Vec<u8>, ReadStore> {
    let value = (!damaged).then(|| bytes.clone());
    value.ok_or_else(|| ReadStore::Damaged {
        space,
        key: key.to_vec(),
    })
}
