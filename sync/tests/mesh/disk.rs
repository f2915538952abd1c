//! A disk in memory, with atomic batches and damaged records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::RwLock;

use meshwork_sync::{Batch, Change, ReadStore, Record, Space, Store};

/// The durable records. The simulator manages the batches in progress.
#[derive(Debug, Default)]
pub(crate) struct Disk(RwLock<Records>);

#[derive(Debug, Default)]
struct Records {
    records: BTreeMap<(Space, Vec<u8>), Vec<u8>>,
    damaged: BTreeSet<(Space, Vec<u8>)>,
    room: Option<u64>,
    /// The total size of all values that were ever written.
    written: usize,
}

impl Disk {
    pub(crate) fn commit(&self, batch: &Batch) {
        let mut inner = self.0.write().unwrap();
        for change in batch.changes.iter().cloned() {
            match change {
                Change::Put { space, key, value } => {
                    inner.damaged.remove(&(space, key.clone()));
                    inner.written += value.len();
                    inner.records.insert((space, key), value);
                }
                Change::Delete { space, key } => {
                    let at = (space, key);
                    inner.damaged.remove(&at);
                    inner.records.remove(&at);
                }
            }
        }
    }

    /// Damages the `nth` record of a space. The count continues at the first record after the last
    /// one.
    pub(crate) fn damage(&self, space: Space, nth: usize) -> Option<Vec<u8>> {
        let mut inner = self.0.write().unwrap();
        let keys: Vec<_> = inner
            .records
            .keys()
            .filter(|(in_space, _)| *in_space == space)
            .cloned()
            .collect();
        let at = keys.get(nth % keys.len().max(1))?.clone();
        inner.damaged.insert(at.clone());
        Some(at.1)
    }

    /// Makes the disk report that it has no room.
    pub(crate) fn fill(&self) {
        self.leave_room(0);
    }

    pub(crate) fn leave_room(&self, bytes: u64) {
        self.0.write().unwrap().room = Some(bytes);
    }

    pub(crate) fn make_room(&self) {
        self.0.write().unwrap().room = None;
    }

    pub(crate) fn keys(&self, space: Space) -> Vec<Vec<u8>> {
        let inner = self.0.read().unwrap();
        let keys = inner.records.keys().filter(|(s, _)| *s == space);
        keys.map(|(_, key)| key.clone()).collect()
    }
}

impl Disk {
    /// The total size of all values that were ever written.
    pub(crate) fn written(&self) -> usize {
        self.0.read().unwrap().written
    }

    /// Whether any record contains a text.
    pub(crate) fn has_text(&self, text: &[u8]) -> bool {
        let inner = self.0.read().unwrap();
        let has = |value: &Vec<u8>| value.windows(text.len()).any(|part| part == text);
        inner.records.values().any(has)
    }

    /// The size of the records in a space.
    pub(crate) fn bytes(&self, space: Space) -> usize {
        let inner = self.0.read().unwrap();
        let records = inner.records.iter().filter(|((s, _), _)| *s == space);
        records
            .map(|((_, key), value)| key.len() + value.len())
            .sum()
    }
}

impl Records {
    fn read(&self, space: Space, key: &[u8], value: &[u8]) -> Result<Vec<u8>, ReadStore> {
        let key = key.to_vec();
        match self.damaged.contains(&(space, key.clone())) {
            true => Err(ReadStore::Damaged { space, key }),
            false => Ok(value.to_vec()),
        }
    }
}

impl Store for Disk {
    fn bytes_free(&self) -> u64 {
        self.0.read().unwrap().room.unwrap_or(u64::MAX)
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadStore> {
        let inner = self.0.read().unwrap();
        let value = inner.records.get(&(space, key.to_vec()));
        value.map(|value| inner.read(space, key, value)).transpose()
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadStore> {
        let inner = self.0.read().unwrap();
        let from = (
            space,
            prefix.to_vec().max(after.unwrap_or_default().to_vec()),
        );
        // As on a real disk, a damaged record makes its whole page unreadable.
        inner
            .records
            .range(from..)
            .take_while(|((s, key), _)| *s == space && key.starts_with(prefix))
            .filter(|((_, key), _)| after.is_none_or(|after| key.as_slice() > after))
            .take(records_max)
            .map(|((_, key), value)| Ok((key.clone(), inner.read(space, key, value)?)))
            .collect()
    }
}

#[test]
fn programs_build_batches_by_literals() {
    let put = Change::Put {
        space: Space::Meta,
        key: b"a".into(),
        value: b"1".into(),
    };
    let mut batch = Batch { changes: vec![put] };
    assert_eq!(batch.changes[0].freed(), None);
    batch.frees(Space::Meta, 5);
    assert_eq!(batch.changes[1].freed(), Some((Space::Meta, 5)));
    let disk = Disk::default();
    disk.commit(&batch);
    assert_eq!(disk.keys(Space::Meta), [b"a"]);
}
