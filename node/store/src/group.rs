//! Groups of batches that an engine commits in one flush.

use std::collections::BTreeMap;
use std::ops::Range;

use meshwork_cipher::{Cipher, Salts};
use meshwork_sync::{Batch, Change, Space};

use super::seal::{SEAL_BYTES, encrypt_into, seal_into};

/// Several batches combined into one.
///
/// For each key, it contains the last change. The value in this change includes its checksum.
///
/// Batches are combined here and not in the engines, so that the last change wins with every
/// engine.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// All keys and values, so that a change needs no allocation of its own.
    bytes: Vec<u8>,
    /// The changes, ordered by space and key.
    changes: Vec<GroupChange>,
    freed: BTreeMap<Space, u64>,
    cipher: Option<Cipher>,
}

/// The places of a key and its value among the bytes of a group.
#[derive(Debug, Clone)]
struct GroupChange {
    space: Space,
    key: Range<usize>,
    /// `None` for a removal.
    value: Option<Range<usize>>,
}

impl Group {
    /// Combines batches in their order.
    pub fn of<'a>(batches: impl IntoIterator<Item = &'a Batch>) -> Self {
        Self::with_cipher(None, batches)
    }

    /// Combines batches, and encrypts their values if there is a cipher.
    pub(super) fn with_cipher<'a>(
        cipher: Option<&Cipher>,
        batches: impl IntoIterator<Item = &'a Batch>,
    ) -> Self {
        let mut group = Self {
            cipher: cipher.cloned(),
            ..Self::default()
        };
        group.add_all(&Vec::from_iter(batches));
        group
    }

    /// Adds a record with a wrong checksum, so that a converted store still reports the damage.
    pub(super) fn add_damaged(&mut self, space: Space, key: &[u8]) {
        let (start, middle) = (self.bytes.len(), self.bytes.len() + key.len());
        self.bytes.extend(key.iter().chain(&[0; SEAL_BYTES]));
        let (key, value) = (start..middle, Some(middle..self.bytes.len()));
        self.changes.push(GroupChange { space, key, value });
    }

    /// Adds a batch.
    ///
    /// Its changes replace those of earlier batches.
    pub fn add(&mut self, batch: &Batch) {
        self.add_all(&[batch]);
    }

    /// Adds batches in their order. This sorts the changes only once.
    fn add_all(&mut self, batches: &[&Batch]) {
        let changes = || batches.iter().flat_map(|batch| &batch.changes);
        let overhead = self.cipher.as_ref().map_or(0, |_| Cipher::OVERHEAD_BYTES);
        self.bytes
            .reserve(changes().map(|it| sealed_bytes(it) + overhead).sum());
        self.changes.reserve(changes().count());
        let puts = changes().filter(|change| matches!(change, Change::Put { .. }));
        let mut salts = self
            .cipher
            .as_ref()
            .map(|_| Salts::draw(puts.count()))
            .unwrap_or_default();
        changes().for_each(|change| self.append(change, &mut salts));
        let place = |change: &GroupChange| (change.space, part(&self.bytes, &change.key));
        // The changes of one key stay in their order, because this sort is stable.
        self.changes.sort_by(|a, b| place(a).cmp(&place(b)));
        self.changes.dedup_by(|later, earlier| {
            let replaces = place(later) == place(earlier);
            if replaces {
                earlier.value = later.value.take();
            }
            replaces
        });
    }

    fn append(&mut self, change: &Change, salts: &mut Salts) {
        if let Some((space, bytes)) = change.freed() {
            let freed = self.freed.entry(space).or_default();
            *freed = freed.saturating_add(bytes);
            return;
        }
        let (space, key, value) = match change {
            Change::Put { space, key, value } => (*space, key, Some(value)),
            Change::Delete { space, key } => (*space, key, None),
        };
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        let middle = self.bytes.len();
        let value = value.map(|value| {
            match &self.cipher {
                Some(cipher) => encrypt_into(cipher, salts, space, key, value, &mut self.bytes),
                None => seal_into(space, key, value, &mut self.bytes),
            }
            middle..self.bytes.len()
        });
        let key = start..middle;
        self.changes.push(GroupChange { space, key, value });
    }

    /// Returns the changes by space and key: the value with its checksum, or `None` for a removal.
    pub fn changes(&self) -> impl ExactSizeIterator<Item = (Space, &[u8], Option<&[u8]>)> {
        self.changes.iter().map(|change| {
            let value = change.value.as_ref().map(|value| part(&self.bytes, value));
            (change.space, part(&self.bytes, &change.key), value)
        })
    }

    /// Returns the approximate size of earlier records that the group removes or replaces, by
    /// space.
    ///
    /// See [`Change::freed`].
    #[must_use]
    pub const fn freed(&self) -> &BTreeMap<Space, u64> {
        &self.freed
    }

    /// Returns the length of all keys and values.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the group contains no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

impl From<Batch> for Group {
    fn from(batch: Batch) -> Self {
        Self::of([&batch])
    }
}

/// Returns the approximate size of a batch in the journal of an engine, in bytes.
pub(super) fn batch_bytes(batch: &Batch) -> u64 {
    batch.changes.iter().map(change_bytes).sum()
}

fn change_bytes(change: &Change) -> u64 {
    u64::try_from(sealed_bytes(change))
        .unwrap_or(u64::MAX)
        .saturating_add(CHANGE_OVERHEAD_BYTES)
}

/// Returns the length of the key, the value and its checksum together.
fn sealed_bytes(change: &Change) -> usize {
    match change {
        Change::Put { key, value, .. } => key.len() + value.len() + SEAL_BYTES,
        Change::Delete { key, .. } => key.len(),
    }
}

fn part<'a>(bytes: &'a [u8], place: &Range<usize>) -> &'a [u8] {
    let part = bytes.get(place.clone());
    part.expect("the bytes of a group are never removed")
}

/// Size of the lengths, tags and checksums for a change in a journal, rounded up, in bytes.
const CHANGE_OVERHEAD_BYTES: u64 = 32;

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::seal::unseal;

    proptest! {
        #[test]
        fn a_group_has_the_last_change_of_each_key_in_order(
            rounds in vec(vec(vec((0..2_usize, vec(0..2_u8, 1..3), any::<Option<u8>>()), 0..30), 0..3), 0..3),
        ) {
            let (mut group, mut expected) = (Group::default(), BTreeMap::new());
            for round in rounds {
                let mut batches = vec![Batch::default(); round.len()];
                for (batch, changes) in batches.iter_mut().zip(round) {
                    for (space, key, value) in changes {
                        let (space, value) = (Space::ALL[space], value.map(|byte| vec![byte]));
                        expected.insert((space, key.clone()), value.clone());
                        match value {
                            Some(value) => batch.put(space, key, value),
                            None => batch.delete(space, key),
                        }
                    }
                }
                group.add_all(&batches.iter().collect::<Vec<_>>());
            }
            let found = group.changes().map(|(space, key, value)| {
                let value = value.map(|value| unseal(space, key, value.to_vec()).unwrap());
                ((space, key.to_vec()), value)
            });
            prop_assert_eq!(found.collect::<Vec<_>>(), Vec::from_iter(expected));
        }
    }
}
