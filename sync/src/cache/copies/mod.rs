//! Cached copies of keys that are placed on other nodes.
//!
//! They keep the keys that were read or written on this node available offline.
//!
//! While a copy is in use, it is stored among the objects. It is *whole* once the state of a
//! replica was merged into it. When all replicas have its changes, it comes to *rest*: it leaves
//! the objects, takes no further part in anti-entropy, and stays in the cache as long as there is
//! room. The least recently used copies are evicted first.

mod log;
pub(crate) mod mirrored;
pub(crate) mod refreshing;

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{Limits, Object};
use meshwork_dht::{Partition, Partitions, Position};
use serde::{Deserialize, Serialize};

use crate::cache::copies::refreshing::Turns;
use crate::io::journal::Journal;
use crate::key::Key;
use crate::reconcile::{Root, ShortId};
use crate::records::meta;
use crate::store::{ReadStore, Space, Store, all_slots};

/// The cached copies, and facts about the copies that are still among the objects.
#[derive(Debug, Default)]
pub(super) struct Copies {
    pub(super) resting: BTreeMap<Position, Resting>,
    /// The cached copies in the order of their last use. Two copies can have the same number if the
    /// store has lost some of its records.
    by_use: BTreeSet<(u64, Position)>,
    /// Checksums of the mirrored copies in each partition of a namespace, which is identified by
    /// its [`kept::mark`].
    roots: BTreeMap<(u32, Partition), Root>,
    /// The copies whose records are not durable yet, each with the batch that makes it durable.
    fresh: BTreeMap<Position, (u64, CopyRecord)>,
    /// Positions of objects that contain the state of a replica.
    pub(super) whole: BTreeSet<Position>,
    /// Positions of objects that were written while no replica could be asked.
    pub(super) incomplete: BTreeSet<Position>,
    /// Partitions that were complete on this node before they moved to other nodes. Their objects
    /// are therefore whole.
    pub(super) left: Partitions,
    /// Copies without a value that came to rest since the node was started.
    pub(super) gone: BTreeSet<Position>,
    pub(super) handoff: HandoffQueue,
    pub(super) turns: Turns,
    /// Number of copies that were dropped since the node was started.
    dropped: u64,
    /// Whether a copy of an earlier run was unreadable.
    pub(super) has_lost_any: bool,
    pub(super) bytes: usize,
    pub(super) bytes_max: usize,
}

/// A cached copy as it is remembered in memory. One of the two records of a copy has the same form.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Resting {
    pub(super) bytes: u32,
    /// The [`mark`](kept::mark) of the namespace if this is a mirrored copy with a value, in which
    /// case `version` is the short id of its version. Otherwise, both are 0.
    pub(super) namespace: u32,
    pub(super) version: u64,
    /// The order of use: a copy that was used later has a greater number.
    pub(super) used: u64,
    /// The value of `used` in the stored record.
    #[serde(skip)]
    pub(super) recorded: u64,
    /// The number of deltas behind the record with the contents. They count in `bytes`.
    #[serde(skip)]
    pub(super) deltas: u32,
}

/// The record with the contents of a copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct CopyRecord {
    pub(super) key: Key,
    /// See [`Mark`](records::Mark).
    pub(super) written: Option<u64>,
    /// The encoded object. It is empty if a replica had nothing under the key.
    #[serde(with = "serde_bytes")]
    pub(super) object: Vec<u8>,
}

/// The reason why a copy stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stays {
    /// The key was used on this node. The copy stays while the cache has room.
    WhileThereIsRoom,
    /// The key has no value any more. Only the most recently used copies of this sort stay, however
    /// much room there is.
    WithTheLastGone,
    /// The namespace is mirrored on this node. Contains the short id of the version if the key has
    /// a value.
    Always(Option<ShortId>),
}

/// The lowest number of use of mirrored copies. They sort behind all other copies and are never
/// evicted.
pub(super) const KEPT: u64 = 1 << 62;

/// Memory and disk space that a copy takes in addition to its object.
const COPY_BYTES: usize = 256;

/// Maximum number of positions that are remembered as whole, and of those that are remembered as
/// lacking the state of a replica. A whole copy whose position was dropped is fetched once more
/// before it rests.
const NOTED_MAX: usize = 1 << 16;

/// When more than twice this number of copies without a value rest, the least recently used ones
/// are dropped, this many at once.
const GONE_MAX: usize = 128;

/// Maximum number of copies that are fetched at once to make them whole.
pub(super) const FETCHES_MAX: usize = 256;

impl Copies {
    /// Restores the cached copies of an earlier run. Damaged records are skipped, because the
    /// replicas have their contents.
    pub(super) fn restore(store: &dyn Store, bytes_max: usize) -> Result<Self, ReadStore> {
        let mut copies = Self {
            bytes_max,
            ..Self::default()
        };
        for slot in all_slots(store, Space::Meta, meta::COPY, 1_000) {
            let (key, value) = slot?;
            let position = key.strip_prefix(meta::COPY);
            let position = position.and_then(|position| <[u8; 32]>::try_from(position).ok());
            let copy = value.and_then(|value| Resting::decode(&value));
            copies.has_lost_any |= copy.is_none();
            if let (Some(position), Some(copy)) = (position, copy) {
                let recorded = copy.used;
                copies.insert(Position::from_bytes(position), Resting { recorded, ..copy });
            }
        }
        Ok(copies)
    }

    /// Whether this node's copy of a key contains the state of a replica, including the case that
    /// the replica had nothing.
    pub(super) fn is_whole(&self, position: &Position) -> bool {
        self.resting.contains_key(position)
            || self.whole.contains(position)
            || self.left.contains(position.partition())
    }

    pub(super) fn insert(&mut self, position: Position, copy: Resting) {
        self.forget(&position);
        self.bytes += copy.room();
        if copy.version != 0 {
            let root = self.roots.entry((copy.namespace, position.partition()));
            let version = ShortId::from_u64(copy.version);
            root.or_default().insert(version);
        }
        self.by_use.insert((copy.used, position));
        self.resting.insert(position, copy);
    }

    fn forget(&mut self, position: &Position) -> Option<Resting> {
        let copy = self.resting.remove(position)?;
        self.by_use.remove(&(copy.used, *position));
        if copy.version != 0 {
            let at = (copy.namespace, position.partition());
            let mut root = self.roots.remove(&at).unwrap_or_default();
            root.remove(ShortId::from_u64(copy.version));
            if !root.is_empty() {
                self.roots.insert(at, root);
            }
        }
        self.bytes -= copy.room();
        Some(copy)
    }

    fn next_use(&self, stays: Stays) -> u64 {
        if matches!(stays, Stays::Always(_)) {
            return KEPT;
        }
        let kept = (KEPT, Position::from_bytes([0; 32]));
        let last = self.by_use.range(..kept).next_back();
        last.map_or(1, |(last, _)| last + 1)
    }

    pub(super) const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Copies the entries in memory, so that they lie together.
    pub(super) fn pack(&mut self) {
        self.resting = self.resting.iter().map(|(at, copy)| (*at, *copy)).collect();
        self.by_use = self.by_use.iter().copied().collect();
        for positions in [&mut self.whole, &mut self.incomplete, &mut self.gone] {
            *positions = positions.iter().copied().collect();
        }
    }

    pub(super) fn rests(&self, position: &Position) -> bool {
        self.resting.contains_key(position)
    }

    pub(super) fn resting_in(&self, partition: Partition) -> impl Iterator<Item = Position> {
        let copies = self.resting.range(partition.first()..=partition.last());
        copies.map(|(position, _)| *position)
    }

    /// The positions of the copies that are not mirrored, the most recently used first.
    pub(super) fn evictable(&self) -> impl Iterator<Item = Position> {
        let copies = self.by_use.range(..(KEPT, Position::from_bytes([0; 32])));
        copies.rev().map(|(_, position)| *position)
    }

    /// Adds a copy to the cache with the journal's open batch, and evicts others until all fit.
    /// `delta` leads from the previous copy to this one.
    pub(super) fn rest(
        &mut self,
        journal: &mut Journal,
        position: Position,
        record: CopyRecord,
        stays: Stays,
        delta: Option<&Object>,
    ) {
        let bytes = record.object.len();
        // A single long copy must not evict all others.
        if !matches!(stays, Stays::Always(_)) && bytes > self.bytes_max / 2 {
            return self.drop_copy(journal, &position);
        }
        let used = self.next_use(stays);
        let (namespace, version) = match stays {
            Stays::Always(Some(version)) => {
                (mirrored::mark(record.key.namespace()), version.as_u64())
            }
            Stays::Always(None) | Stays::WhileThereIsRoom | Stays::WithTheLastGone => (0, 0),
        };
        let earlier = self.resting.get(&position);
        let (bytes, deltas) = log::write(journal, &position, earlier, &record, delta);
        let copy = Resting {
            deltas,
            bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
            namespace,
            version,
            used,
            recorded: used,
        };
        self.insert(position, copy);
        let batch = copy.write(journal, &position);
        self.fresh.insert(position, (batch, record));
        match stays {
            Stays::WithTheLastGone => drop(self.gone.insert(position)),
            Stays::WhileThereIsRoom | Stays::Always(_) => drop(self.gone.remove(&position)),
        }
        self.drop_gone(journal);
        self.make_room(journal);
    }

    /// Evicts the least recently used copies until the others fit into the cache.
    pub(super) fn make_room(&mut self, journal: &mut Journal) {
        while self.bytes > self.bytes_max
            && let Some((_, first)) = self.by_use.first()
        {
            let first = *first;
            self.drop_copy(journal, &first);
        }
    }

    /// Drops the least recently used copies without a value if there are too many of them.
    fn drop_gone(&mut self, journal: &mut Journal) {
        if self.gone.len() <= 2 * GONE_MAX {
            return;
        }
        let gone = self.gone.iter();
        let used = |position: &Position| self.resting.get(position).map_or(0, |copy| copy.used);
        let mut by_use: Vec<(u64, Position)> = gone.map(|at| (used(at), *at)).collect();
        by_use.sort_unstable();
        for (_, position) in by_use.iter().take(GONE_MAX) {
            self.drop_copy(journal, position);
        }
    }

    /// Records a use of a copy. The stored record is only updated once the place of the copy in the
    /// order of use has changed considerably.
    pub(super) fn touch(&mut self, journal: &mut Journal, position: &Position) {
        let Some(copy) = self.resting.get(position).copied() else {
            return;
        };
        if copy.used >= KEPT {
            return;
        }
        let used = self.next_use(Stays::WhileThereIsRoom);
        let mut copy = Resting { used, ..copy };
        if used - copy.recorded > 1 + self.resting.len() as u64 / 4 {
            copy.recorded = used;
            copy.write(journal, position);
        }
        self.insert(*position, copy);
    }

    pub(super) fn drop_copy(&mut self, journal: &mut Journal, position: &Position) {
        self.fresh.remove(position);
        self.gone.remove(position);
        if let Some(copy) = self.forget(position) {
            self.dropped += 1;
            copy.delete(journal, position);
        }
    }

    /// Reads the cached copy at a position. An unreadable copy counts as missing, because the
    /// replicas have its contents.
    pub(super) fn read(&self, store: &dyn Store, position: &Position) -> Option<CopyRecord> {
        let copy = self.resting.get(position)?;
        if let Some((_, record)) = self.fresh.get(position) {
            return Some(record.clone());
        }
        copy.read(store, position).ok().flatten()
    }

    /// Handles a durable batch: the contents of its copies need not stay in memory any longer.
    pub(super) fn stored(&mut self, journal: &Journal) {
        self.fresh
            .retain(|_, (batch, _)| !journal.is_durable(*batch));
    }

    /// Partitions with copies that are not durable yet.
    pub(super) fn fresh_in(&self) -> impl Iterator<Item = Partition> {
        self.fresh.keys().map(Position::partition)
    }

    pub(super) fn note_whole(&mut self, position: Position) {
        self.incomplete.remove(&position);
        self.whole.insert(position);
        if self.whole.len() > NOTED_MAX {
            self.whole.pop_first();
        }
    }

    pub(super) fn note_incomplete(&mut self, position: Position) {
        if self.incomplete.len() < NOTED_MAX {
            self.incomplete.insert(position);
        }
    }
}

/// Reads the cached copy at a position from a store that no engine uses.
pub(crate) fn stored(
    store: &dyn Store,
    position: &Position,
) -> Result<Option<(Key, Object)>, ReadStore> {
    let short = store.get(Space::Meta, &log::short_key(position))?;
    let Some(copy) = short.and_then(|it| Resting::decode(&it)) else {
        return Ok(None);
    };
    let record = copy.read(store, position)?;
    Ok(record.map(|record| (record.key.clone(), record.object())))
}

impl Resting {
    /// The share of the cache that the copy takes. Mirrored copies take none.
    const fn room(&self) -> usize {
        match self.used < KEPT {
            true => self.bytes as usize + COPY_BYTES,
            false => 0,
        }
    }
}

impl CopyRecord {
    pub(super) fn object(&self) -> Object {
        match self.object.as_slice() {
            [] => Object::new(),
            bytes => Object::decode(bytes, &Limits::LOCAL).unwrap_or_default(),
        }
    }
}

/// Partitions with copies that are to be handed off.
#[derive(Debug, Default)]
pub(super) struct HandoffQueue {
    pub(super) waiting: Partitions,
    /// Partitions for which the missing writes have been requested.
    pub(super) asked: Partitions,
    /// The partition of each key that was requested.
    pub(super) under_way: Vec<Partition>,
    /// The number of requests that have ended, with or without an answer.
    pub(super) ended: u32,
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    cached_copies,
    crate::records::RECORD_VERSION,
    [Resting, CopyRecord]
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records;
    use crate::store::memory::MemoryStore;

    #[test]
    fn of_keys_that_are_gone_the_last_copies_stay() {
        let mut copies = Copies::restore(&MemoryStore::default(), 1 << 30).unwrap();
        let mut journal = Journal::new();
        let at = |number: usize| {
            let mut position = [0; 32];
            position[..8].copy_from_slice(&(number as u64).to_be_bytes());
            Position::from_bytes(position)
        };
        let record = CopyRecord {
            key: Key::parse("notes/today").unwrap(),
            written: None,
            object: Vec::new(),
        };
        let valued = at(usize::MAX);
        copies.rest(
            &mut journal,
            valued,
            record.clone(),
            Stays::WhileThereIsRoom,
            None,
        );
        let last = 5 * GONE_MAX;
        for number in 0..=last {
            copies.rest(
                &mut journal,
                at(number),
                record.clone(),
                Stays::WithTheLastGone,
                None,
            );
        }
        assert!(copies.resting.len() <= 2 * GONE_MAX + 1);
        assert!(
            [valued, at(last), at(last - GONE_MAX + 1)]
                .iter()
                .all(|it| copies.rests(it))
        );
        assert!(!copies.rests(&at(0)));
    }

    #[test]
    fn no_copy_is_forgotten_that_a_store_has_twice_with_the_same_use() {
        // The store has lost some records, and contains older ones in their place.
        let positions = [1, 2].map(|byte| Position::from_bytes([byte; 32]));
        let copy = Resting {
            bytes: 7,
            namespace: 1,
            version: 9,
            used: KEPT,
            recorded: 0,
            deltas: 0,
        };
        let record = |position: &Position| (log::short_key(position), records::encode(&copy));
        let store = MemoryStore::with(Space::Meta, positions.iter().map(record));
        let mut copies = Copies::restore(&store, 0).unwrap();
        assert_eq!(copies.kept(), positions);
        copies.forget(&positions[0]);
        assert_eq!(copies.kept(), positions[1..]);
        copies.forget(&positions[1]);
        assert!(copies.roots.is_empty());
    }
}
