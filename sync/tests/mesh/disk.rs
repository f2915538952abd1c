//! A disk in memory, with atomic batches and damaged records.

use std::sync::RwLock;

use meshwork_sync::internals::MemoryStore;
use meshwork_sync::{Batch, Change, ReadStore, Record, Space, Store};

/// The durable records. The simulator manages the batches in progress.
#[derive(Debug, Default)]
pub(crate) struct Disk {
    records: MemoryStore,
    room: RwLock<Option<u64>>,
    written: RwLock<usize>,
    /// The further room for deletions.
    pub(crate) reserve: RwLock<u64>,
}

impl Disk {
    pub(crate) fn commit(&self, batch: &Batch) {
        self.records.commit(batch);
        for change in &batch.changes {
            if let Change::Put { value, .. } = change {
                *self.written.write().unwrap() += value.len();
            }
        }
    }

    pub(crate) fn snapshot(&self) -> Self {
        let (copy, mut batch) = (Self::default(), Batch::default());
        for space in Space::ALL {
            batch
                .changes
                .extend(self.records.map(space, |key, value| Change::Put {
                    space,
                    key: key.into(),
                    value: value.into(),
                }));
        }
        copy.commit(&batch);
        copy
    }

    /// Damages the `nth` record of a space. The count continues at the first record after the last
    /// one.
    pub(crate) fn damage(&self, space: Space, nth: usize) -> Option<Vec<u8>> {
        let keys = self.keys(space);
        let key = keys.get(nth % keys.len().max(1))?;
        self.records.damage(space, key).then(|| key.clone())
    }

    /// Makes the disk report that it has no room.
    pub(crate) fn fill(&self) {
        self.leave_room(0);
    }

    pub(crate) fn leave_room(&self, bytes: u64) {
        *self.room.write().unwrap() = Some(bytes);
    }

    pub(crate) fn make_room(&self) {
        *self.room.write().unwrap() = None;
    }

    pub(crate) fn keys(&self, space: Space) -> Vec<Vec<u8>> {
        self.records.map(space, |key, _| key.to_vec())
    }

    /// The total size of all values that were ever written.
    pub(crate) fn written(&self) -> usize {
        *self.written.read().unwrap()
    }

    /// Whether any record contains a text.
    pub(crate) fn has_text(&self, text: &[u8]) -> bool {
        let has = |_: &[u8], value: &[u8]| value.windows(text.len()).any(|part| part == text);
        let is_in = |space| self.records.map(space, has).contains(&true);
        Space::ALL.into_iter().any(is_in)
    }

    /// The size of the records in a space.
    pub(crate) fn bytes(&self, space: Space) -> usize {
        let size = |key: &[u8], value: &[u8]| key.len() + value.len();
        self.records.map(space, size).iter().sum()
    }
}

impl Store for Disk {
    fn bytes_free(&self) -> u64 {
        self.room.read().unwrap().unwrap_or(u64::MAX)
    }

    fn bytes_free_for_deletions(&self) -> u64 {
        self.bytes_free()
            .saturating_add(*self.reserve.read().unwrap())
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadStore> {
        self.records.get(space, key)
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadStore> {
        self.records.scan(space, prefix, after, records_max)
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
