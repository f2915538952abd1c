//! The records of a cached copy: a short one that each start reads, the base, and its deltas.

use meshwork_crdt::Object;
use meshwork_dht::Position;

use crate::cache::Cache;
use crate::cache::copies::{CopyRecord, Resting};
use crate::io::journal::Journal;
use crate::records;
use crate::records::meta;
use crate::storage::joined_deltas::JoinedDeltas;
use crate::storage::objects::{BYTES_PER_DELTA, WHOLE_BYTES_MAX};
use crate::store::{ReadStore, Space, Store};

impl Resting {
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (copy, rest) = records::decode_first::<Self>(bytes).ok()?;
        let deltas = rest.first_chunk().copied().map_or(0, u32::from_be_bytes);
        Some(Self { deltas, ..copy }.masked())
    }

    /// Earlier releases read only the base. The wrong version makes their mirrors fetch the rest.
    fn masked(mut self) -> Self {
        if self.version != 0 {
            self.version ^= u64::from(self.deltas);
        }
        self
    }

    /// Writes the short record, and returns its batch.
    pub(super) fn write(self, journal: &mut Journal, position: &Position) -> u64 {
        let mut record = records::encode(&self.masked());
        if self.deltas > 0 {
            record.extend(self.deltas.to_be_bytes());
        }
        journal.put(Space::Meta, short_key(position), record)
    }

    pub(super) fn delete(&self, journal: &mut Journal, position: &Position) {
        self.free(journal, position);
        journal.delete(Space::Meta, short_key(position));
        journal.delete(Space::Meta, contents_key(position, 0));
    }

    /// Deletes the deltas, before the base is deleted or replaced.
    fn free(&self, journal: &mut Journal, position: &Position) {
        journal.frees(Space::Meta, self.bytes as usize);
        for number in 1..=self.deltas {
            journal.delete(Space::Meta, contents_key(position, number));
        }
    }

    /// Joins the base and its deltas. Returns `None` if any of them is missing.
    pub(super) fn read(
        &self,
        store: &dyn Store,
        position: &Position,
    ) -> Result<Option<CopyRecord>, ReadStore> {
        let read = |number: u32| {
            let bytes = store.get(Space::Meta, &contents_key(position, number))?;
            Ok(bytes.and_then(|it| records::decode::<CopyRecord>(&it).ok()))
        };
        let (mut base, mut deltas) = (read(0)?, JoinedDeltas::default());
        for number in 1..=self.deltas {
            let Some(delta) = read(number)? else {
                return Ok(None);
            };
            deltas.push(delta.object());
        }
        if let Some(base) = base.as_mut().filter(|_| self.deltas > 0) {
            let mut object = base.object();
            deltas.join_into(&mut object);
            base.object = object.encode();
        }
        Ok(base)
    }
}

impl Cache {
    /// Deletes a base or delta that belongs to no copy, as damage or an earlier release leaves it.
    pub(crate) fn drop_orphan(&self, record: &[u8], journal: &mut Journal) {
        let position = record
            .strip_prefix(meta::COPIED)
            .and_then(<[u8]>::first_chunk);
        let last = position
            .copied()
            .map(Position::from_bytes)
            .and_then(|it| Some(contents_key(&it, self.copies.resting.get(&it)?.deltas)));
        if last.is_none_or(|last| *record > *last) {
            journal.delete(Space::Meta, record.to_vec());
        }
    }
}

/// Appends a delta to the `earlier` copy, or writes a new base once the log is too long for the
/// object. Returns the stored bytes, and the number of deltas.
pub(super) fn write(
    journal: &mut Journal,
    position: &Position,
    earlier: Option<&Resting>,
    record: &CopyRecord,
    delta: Option<&Object>,
) -> (usize, u32) {
    let whole = record.object.len();
    if let Some((earlier, delta)) = earlier.zip(delta).filter(|_| whole > WHOLE_BYTES_MAX) {
        let (key, written, object) = (record.key.clone(), record.written, delta.encode());
        let (bytes, deltas) = (earlier.bytes as usize + object.len(), earlier.deltas + 1);
        if bytes < whole + whole / 2 && (deltas as usize) < whole / (2 * BYTES_PER_DELTA) {
            let delta = records::encode(&CopyRecord {
                key,
                written,
                object,
            });
            journal.put(Space::Meta, contents_key(position, deltas), delta);
            return (bytes, deltas);
        }
    }
    earlier.inspect(|it| it.free(journal, position));
    journal.put(
        Space::Meta,
        contents_key(position, 0),
        records::encode(record),
    );
    (whole, 0)
}

pub(super) fn short_key(position: &Position) -> Vec<u8> {
    [meta::COPY, position.as_bytes()].concat()
}

/// The base has the number 0.
fn contents_key(position: &Position, number: u32) -> Vec<u8> {
    let mut key = [meta::COPIED, position.as_bytes()].concat();
    if number > 0 {
        key.extend(number.to_be_bytes());
    }
    key
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Op;

    use super::*;
    use crate::tests::{TestNode, delta, key};

    #[test]
    fn a_long_copy_stores_its_changes_as_deltas() {
        let mut here = TestNode::new(1, 1..=9);
        let mut keys = (0..).map(|n| key(&format!("notes/{n}")));
        let key = keys
            .find(|it| !here.node.holdings.is_replica(it.position().partition()))
            .unwrap();
        let mut object = delta(&Object::new(), (2, 1), &Op::Insert(vec![0; 50_000]));
        let keep = |here: &mut TestNode, found: &Object| {
            Cache::open(&here.node)
                .unwrap()
                .keep_found(&key, found, &mut here.node);
            here.outputs();
            let mut restarted = Cache::open(&here.node).unwrap();
            assert_eq!(
                *restarted.shown(&key.position(), &mut here.node).unwrap().0,
                *found
            );
        };
        for n in 2..=250 {
            let op = if n % 5 == 0 {
                Op::Remove(vec![n - 2])
            } else {
                Op::Insert(vec![n])
            };
            object.join(&delta(&object, (2, n.into()), &op));
            keep(&mut here, &object);
        }
        assert!(here.written(Space::Meta) < 250 * 1_000);

        assert!(here.lose(Space::Meta, &contents_key(&key.position(), 3)));
        assert_eq!(
            crate::cache::copies::stored(here.node.io.store(), &key.position()),
            Ok(None)
        );
        for (n, op) in (251..).zip([Op::Insert(vec![1, 1]), Op::Insert(vec![1, 2]), Op::Delete]) {
            object.join(&delta(&object, (2, n), &op));
            keep(&mut here, &object);
        }
        let left = here
            .node
            .io
            .store()
            .scan(Space::Meta, meta::COPIED, None, 9)
            .unwrap();
        assert!(matches!(&left[..], [(_, tombstone)] if tombstone.len() < 100));
    }
}
