//! Objects by position: a bounded cache of decoded objects in front of the store.
//!
//! On disk, an object consists of a base record and the deltas that were merged since. A small
//! object is written as a whole each time. For a large one, only the delta is appended, and the
//! base is rewritten once the deltas have reached its size. The cost of a write is thus
//! proportional to its delta, and the cost of a read to the object.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use meshwork_crdt::{Limits, Object, ReplicaId};
use meshwork_dht::{Partitions, Position};
use meshwork_membership::planted::{Bug, planted};

use crate::bundle::is_due_for_base;
use crate::io::journal::Journal;
use crate::io::tasks::Applied;
use crate::key::Key;
use crate::quota::weight::FILE_MARK;
use crate::records;
use crate::records::{BaseRecord, LogRecord, Mark};
use crate::storage::expiries;
use crate::storage::graves::{drop_grave, note_grave};
use crate::storage::joined_deltas::JoinedDeltas;
use crate::storage::lost_bases::{LostBases, MissingBase};
use crate::storage::names;
use crate::storage::next_kept::NextKept;
use crate::storage::position_map::PositionMap;
use crate::store::{ReadStore, Space, Store, scan_slots};

/// The cache of objects. An entry that is not durable yet is never evicted, because the store does
/// not contain it.
#[derive(Debug)]
pub(crate) struct Objects {
    /// The replica id of this store.
    pub(super) own: ReplicaId,
    pub(super) entries: PositionMap<CachedObject>,
    /// Each entry with the number of the use for which it was queued. An entry that was used since
    /// then moves to the end of the queue instead of being evicted.
    pub(super) by_use: VecDeque<(u64, Position)>,
    pub(super) next_use: u64,
    pub(super) bytes: usize,
    pub(super) bytes_max: usize,
    /// Removed objects, each with the batch that deletes it. Until the batch is durable, the store
    /// still shows the object.
    pub(super) removed: BTreeMap<Position, u64>,
    /// The position at which the store was last found to have no object. The first write of a key
    /// looks for its object three times.
    absent: Option<Position>,
    /// Partitions in which keys were deleted.
    pub(super) buried: Partitions,
    /// The number of entries that have left the cache so far.
    pub(super) left: u64,
    /// The evicted entries among them, except for files, which a sync does not read again.
    pub(super) evicted: u64,
    pub(super) lost_bases: LostBases,
}

/// An object in memory.
#[derive(Debug)]
pub(crate) struct CachedObject {
    pub(crate) key: Key,
    pub(crate) object: Arc<Object>,
    pub(crate) mark: Mark,
    /// The batch that makes the object durable.
    pub(crate) batch: u64,
    pub(super) base_bytes: usize,
    pub(super) log_bytes: usize,
    pub(super) next_seq: u64,
    pub(super) last_use: u64,
    /// The number of the entry in the eviction queue.
    pub(super) queued: u64,
    pub(crate) next_kept: NextKept,
}

/// Memory that an entry takes in addition to the encoded size of its object.
///
/// A small object takes some 650 bytes after writes on one replica, and twice as much after writes
/// on four. [`REPLICA_BYTES`] is therefore added for each replica that has written the key.
pub(crate) const ENTRY_BYTES: usize = 430;

pub(crate) const REPLICA_BYTES: usize = 220;

/// The memory for the values of files. A sync reads each of them once, so more would save no reads.
const FILES_BYTES_MAX: usize = 32 << 20;

/// Maximum size in bytes of an object that is always written as a whole.
pub(crate) const WHOLE_BYTES_MAX: usize = 2 << 10;

/// A base may have this number of deltas, and one more for each [`BYTES_PER_DELTA`] of its size.
const LOG_RECORDS_MAX: usize = 4_096;

/// The share of each delta in the cost of rewriting a large base.
pub(crate) const BYTES_PER_DELTA: usize = 256;

impl Objects {
    pub(crate) const fn new(own: ReplicaId, bytes_max: usize) -> Self {
        Self {
            own,
            entries: PositionMap::new(),
            by_use: VecDeque::new(),
            next_use: 0,
            bytes: 0,
            bytes_max,
            removed: BTreeMap::new(),
            absent: None,
            buried: Partitions::new(),
            left: 0,
            evicted: 0,
            lost_bases: LostBases::new(),
        }
    }

    /// Returns the object at `position`, from memory or from the store.
    ///
    /// A damaged object is an error. Merging a peer's copy with [`Objects::merge`] repairs it.
    pub(crate) fn load(
        &mut self,
        store: &dyn Store,
        journal: &Journal,
        position: &Position,
    ) -> Result<Option<&CachedObject>, ReadStore> {
        if !self.entries.contains_key(position) {
            if self.absent == Some(*position) || self.removed.contains_key(position) {
                return Ok(None);
            }
            // Evict before the new entry is inserted, so that the new one is not evicted itself.
            self.evict(journal);
            match self.read(store, position) {
                Ok(Some(entry)) => self.insert(*position, entry),
                Ok(None) => {
                    self.absent = Some(*position);
                    return Ok(None);
                }
                // Planted bug: a damaged object counts as never written, and no replica is asked
                // for it.
                Err(ReadStore::Damaged { .. }) if planted(Bug::DamageTakenForAbsence) => {
                    return Ok(None);
                }
                Err(error) => return Err(error),
            }
        }
        let entry = self.entries.get_mut(position);
        self.next_use += 1;
        Ok(entry.map(|entry| {
            entry.last_use = self.next_use;
            &*entry
        }))
    }

    /// Returns the key of the object at `position`.
    pub(crate) fn key_at(&self, store: &dyn Store, position: &Position) -> Option<Key> {
        if let Some(entry) = self.entries.get(position) {
            return Some(entry.key.clone());
        }
        let base = records::object_key(position, 0);
        let base = store.get(Space::Objects, &base).ok().flatten()?;
        records::decode::<Key>(&base).ok()
    }

    /// Returns the key of the object at `position` if it belongs to this namespace and has a value.
    /// This does not load the object into the cache.
    pub(crate) fn valued_at(
        &self,
        store: &dyn Store,
        position: &Position,
        namespace: &str,
    ) -> Option<Key> {
        let is_meant = |key: &Key| key.namespace() == namespace;
        if let Some(entry) = self.entries.get(position) {
            let has_value = is_meant(&entry.key) && entry.object.has_value();
            return has_value.then(|| entry.key.clone());
        }
        let base = records::object_key(position, 0);
        let base = store.get(Space::Objects, &base).ok().flatten()?;
        let key = records::decode::<Key>(&base).ok().filter(is_meant)?;
        let record: BaseRecord = records::decode(&base).ok()?;
        // A short object has no further records.
        let object = match record.object.len() <= WHOLE_BYTES_MAX {
            true => Arc::new(Object::decode(&record.object, &Limits::LOCAL).ok()?),
            false => read(store, position).ok()??.object,
        };
        object.has_value().then_some(key)
    }

    /// Returns the durable state, whatever the cache contains.
    pub(crate) fn load_durable(
        &self,
        store: &dyn Store,
        position: &Position,
    ) -> Result<Option<Arc<Object>>, ReadStore> {
        Ok(self.read(store, position)?.map(|entry| entry.object))
    }

    fn read(
        &self,
        store: &dyn Store,
        position: &Position,
    ) -> Result<Option<CachedObject>, ReadStore> {
        read_with(store, position, self.lost_bases.meaning_at(position))
    }

    /// Merges `delta` and adds the change to the journal's open batch.
    ///
    /// `written` is the dot of the delta if this store drew it. A damaged object counts as absent,
    /// so that afterwards it contains just `delta`.
    pub(crate) fn merge(
        &mut self,
        store: &dyn Store,
        journal: &mut Journal,
        key: &Key,
        delta: &Object,
        written: Option<u64>,
    ) -> Result<Applied, ReadStore> {
        let position = key.position();
        let (fresh, damaged) = match self.load(store, journal, &position) {
            Ok(found) => (found.is_none(), false),
            Err(ReadStore::Damaged { .. }) => {
                clear(store, journal, &position)?;
                (true, true)
            }
            Err(error @ ReadStore::Engine { .. }) => return Err(error),
        };
        if fresh {
            // The earlier deletion becomes durable before this write, and the entry stays in memory
            // until then.
            self.removed.remove(&position);
            self.insert(position, CachedObject::absent(key.clone()));
        }
        let entry = self
            .entries
            .get_mut(&position)
            .expect("it was loaded or inserted above");
        let before = (!fresh).then_some(entry.mark.digest);
        let bytes_before = entry.bytes(self.bytes_max);
        let (had_value, due) = (entry.object.has_value(), entry.object.expires_ms());
        let was_shown = entry.object.shows_value();
        // Planted bug: the state that arrives last replaces the whole object.
        if planted(Bug::MergeByArrival) && written.is_none() {
            entry.object = Arc::default();
        }
        let object = Arc::make_mut(&mut entry.object);
        match written {
            Some(_) => object.join_own(delta),
            None => object.join(delta),
        }
        let after = entry.object.digest();
        let register = entry.object.as_register();
        let unchanged = Applied {
            before,
            after,
            batch: entry.batch,
            damaged,
            had_value,
            has_value: had_value,
            has_siblings: register.is_some_and(|it| it.siblings().nth(1).is_some()),
        };
        if before == Some(after) && written.is_none() {
            return Ok(unchanged);
        }
        // A peer can bring later dots of this store: a write that a crash has undone here, or the
        // seen writes in the deletion of an old copy. The next write must not claim them again.
        let own_last = |written: u64| written.max(entry.object.version().max_of(self.own));
        entry.mark.written = written.or(entry.mark.written).map(own_last);
        entry.mark.digest = after;
        entry.write(&position, delta, journal);
        self.bytes = self.bytes - bytes_before + entry.bytes(self.bytes_max);
        let batch = entry.batch;
        let (has_value, due_now) = (entry.object.has_value(), entry.object.expires_ms());
        if due != due_now {
            expiries::note(journal, &position, due, due_now);
        }
        let differs = had_value != has_value || was_shown != entry.object.shows_value();
        // A damaged object has left its name record behind.
        if differs || due != due_now || (fresh && !has_value) {
            names::note(journal, key, Some(&entry.object));
            if !fresh || !has_value {
                note_grave(journal, &position, &entry.object);
            }
            if !has_value {
                self.buried.insert(position.partition());
            }
        }
        self.evict(journal);
        Ok(Applied {
            batch,
            has_value,
            ..unchanged
        })
    }

    /// Removes the object from this store, with all of its records, including damaged ones. Returns
    /// the digest that it had.
    pub(crate) fn remove(
        &mut self,
        store: &dyn Store,
        journal: &mut Journal,
        position: &Position,
    ) -> Result<Option<[u8; 32]>, ReadStore> {
        let digest = match self.load(store, journal, position) {
            Ok(found) => found.map(|entry| entry.mark.digest),
            Err(ReadStore::Damaged { .. }) => {
                clear(store, journal, position)?;
                drop_grave(journal, position);
                self.removed.insert(*position, journal.latest());
                return Ok(None);
            }
            Err(error @ ReadStore::Engine { .. }) => return Err(error),
        };
        if let Some(entry) = self.forget(position) {
            if entry.object.has_value() {
                names::note(journal, &entry.key, None);
            } else {
                drop_grave(journal, position);
            }
            journal.frees(Space::Objects, entry.encoded_bytes());
            for seq in 0..entry.next_seq {
                let batch = journal.delete(Space::Objects, records::object_key(position, seq));
                self.removed.insert(*position, batch);
            }
        }
        Ok(digest)
    }

    /// Rewrites an object as one base record if its records do not add up to `recorded`, the digest
    /// in the last of them. The object then stays in memory until it is durable.
    ///
    /// A store that has lost some batches may lack deltas, or have deltas of another base.
    pub(super) fn rewrite_if_torn(
        &mut self,
        store: &dyn Store,
        journal: &mut Journal,
        position: &Position,
        recorded: &[u8; 32],
    ) -> Result<(), ReadStore> {
        let Some(stored) = read_all(store, position)? else {
            return Ok(());
        };
        let is_sound =
            |it: &CachedObject| it.mark.digest == *recorded && it.next_seq == stored.next_seq;
        if self.load(store, journal, position)?.is_none_or(is_sound) {
            return Ok(());
        }
        let mut entry = self.forget(position).expect("it was loaded above");
        Arc::make_mut(&mut entry.object).join(&stored.object);
        entry.mark.digest = entry.object.digest();
        entry.next_seq = entry.next_seq.max(stored.next_seq);
        entry.write_base(position, journal);
        self.insert(*position, entry);
        Ok(())
    }

    /// Drops all entries that are durable.
    pub(crate) fn clear_cache(&mut self, journal: &Journal) {
        self.entries
            .retain(|entry| !journal.is_durable(entry.batch));
        self.bytes = self
            .entries
            .range(None, None)
            .map(|(_, entry)| entry.bytes(self.bytes_max))
            .sum();
        self.drop_old_places();
        self.by_use.shrink_to_fit();
    }

    /// Returns the partitions in which keys were deleted since the last call.
    pub(crate) fn take_buried(&mut self) -> Partitions {
        core::mem::take(&mut self.buried)
    }

    /// The versions of the cached objects after `from` and up to `to`.
    pub(crate) fn in_memory(
        &self,
        from: Option<Position>,
        to: Option<Position>,
    ) -> impl Iterator<Item = (Position, [u8; 32])> + '_ {
        self.entries
            .range(from, to)
            .map(|(position, entry)| (*position, entry.mark.digest))
    }

    /// Whether the object was removed, even if the store still shows it.
    pub(crate) fn is_removed(&self, position: &Position) -> bool {
        self.removed.contains_key(position)
    }

    /// Handles a batch that has become durable.
    pub(crate) fn stored(&mut self, journal: &Journal) {
        self.removed.retain(|_, batch| !journal.is_durable(*batch));
        self.evict(journal);
    }

    pub(crate) fn insert(&mut self, position: Position, entry: CachedObject) {
        self.forget(&position);
        self.absent = None;
        self.next_use += 1;
        self.bytes += entry.bytes(self.bytes_max);
        if self.by_use.len() > 2 * self.entries.len() + EVICT_LOOK {
            self.drop_old_places();
        }
        self.by_use.push_back((self.next_use, position));
        let (last_use, queued) = (self.next_use, self.next_use);
        self.entries.insert(
            position,
            CachedObject {
                last_use,
                queued,
                ..entry
            },
        );
    }

    /// Drops the queue places of entries that were removed without being evicted.
    pub(crate) fn drop_old_places(&mut self) {
        let entries = &self.entries;
        let current = |(queued, position): &(u64, Position)| {
            let entry = entries.get(position);
            entry.is_some_and(|entry| entry.queued == *queued)
        };
        self.by_use.retain(current);
    }

    pub(crate) fn forget(&mut self, position: &Position) -> Option<CachedObject> {
        let entry = self.entries.remove(position)?;
        self.bytes -= entry.bytes(self.bytes_max);
        self.left += 1;
        Some(entry)
    }

    /// Evicts durable entries that have not been used for long, until the cache fits ("second
    /// chance", Corbató 1968).
    pub(crate) fn evict(&mut self, journal: &Journal) {
        let mut passed_over = 0;
        while self.bytes > self.bytes_max && passed_over < EVICT_LOOK {
            let Some((use_number, position)) = self.by_use.pop_front() else {
                return;
            };
            // A place with another number belongs to an entry that left the cache and has returned.
            let Some(entry) = self
                .entries
                .get_mut(&position)
                .filter(|entry| entry.queued == use_number)
            else {
                continue;
            };
            if entry.last_use == use_number && journal.is_durable(entry.batch) {
                self.evicted += u64::from(!entry.is_file());
                self.forget(&position);
            } else {
                passed_over += usize::from(!journal.is_durable(entry.batch));
                self.next_use += 1;
                (entry.queued, entry.last_use) = (self.next_use, self.next_use);
                self.by_use.push_back((self.next_use, position));
            }
        }
    }
}

/// Maximum number of entries that are passed over in search of one that can be evicted. The passed
/// ones are about to become durable.
pub(crate) const EVICT_LOOK: usize = 64;

impl CachedObject {
    /// Creates the entry of a key without an object. The caller sets the digest, together with the
    /// object.
    fn absent(key: Key) -> Self {
        let mark = Mark {
            digest: [0; 32],
            written: None,
        };
        Self {
            key,
            object: Arc::default(),
            mark,
            batch: 0,
            base_bytes: 0,
            log_bytes: 0,
            next_seq: 0,
            last_use: 0,
            queued: 0,
            next_kept: NextKept::default(),
        }
    }

    /// The approximate size of the entry in memory, by which it counts in a cache of `cache_bytes`.
    /// A file counts several times, so that [`FILES_BYTES_MAX`] of files fill any larger cache.
    pub(crate) fn bytes(&self, cache_bytes: usize) -> usize {
        let replicas = self.object.version().replicas().len();
        let bytes = self.encoded_bytes() + ENTRY_BYTES + replicas * REPLICA_BYTES;
        match self.is_file() {
            true => bytes.saturating_mul((cache_bytes / FILES_BYTES_MAX).max(1)),
            false => bytes,
        }
    }

    fn is_file(&self) -> bool {
        let value = self.object.as_register().and_then(|it| it.latest());
        value.is_some_and(|value| value.starts_with(&FILE_MARK))
    }

    /// The size of the object on disk, to which the limit on objects applies.
    pub(crate) fn encoded_bytes(&self) -> usize {
        self.base_bytes + self.log_bytes
    }

    pub(crate) fn write(&mut self, position: &Position, delta: &Object, journal: &mut Journal) {
        // A tombstone replaces the records of the value, which frees their space.
        let small =
            self.next_seq == 0 || self.base_bytes <= WHOLE_BYTES_MAX || !self.object.has_value();
        let small = small || is_due_for_base(&self.key, [&self.object, delta], self.next_seq);
        let delta = if small { Vec::new() } else { delta.encode() };
        let log_bytes = self.log_bytes + delta.len();
        let records_max = LOG_RECORDS_MAX + self.base_bytes / BYTES_PER_DELTA;
        if small || log_bytes > self.base_bytes || self.next_seq > records_max as u64 {
            self.write_base(position, journal);
        } else {
            self.log_bytes = log_bytes;
            let bytes = records::encode(&LogRecord {
                mark: self.mark,
                delta,
            });
            let key = records::object_key(position, self.next_seq);
            self.batch = journal.put(Space::Objects, key, bytes);
            self.next_seq += 1;
        }
    }

    /// Replaces all records of the object by one.
    pub(super) fn write_base(&mut self, position: &Position, journal: &mut Journal) {
        journal.frees(Space::Objects, self.encoded_bytes());
        let object = self.object.encode();
        (self.base_bytes, self.log_bytes) = (object.len(), 0);
        let record = BaseRecord {
            key: self.key.clone(),
            mark: self.mark,
            object,
        };
        for seq in 1..self.next_seq {
            journal.delete(Space::Objects, records::object_key(position, seq));
        }
        self.next_seq = 1;
        let bytes = records::encode(&record);
        self.batch = journal.put(Space::Objects, records::object_key(position, 0), bytes);
    }
}

/// Reads and joins the records of one object, without any knowledge about the store.
pub(crate) fn read(
    store: &dyn Store,
    position: &Position,
) -> Result<Option<CachedObject>, ReadStore> {
    read_with(store, position, MissingBase::MayBeLost)
}

/// Reads and joins the records of one object.
///
/// A short object consists of a single record, and so does a larger one that was not changed since
/// its base was written. The store finds a record by its key in a fraction of the time that a scan
/// takes.
fn read_with(
    store: &dyn Store,
    position: &Position,
    missing_base: MissingBase,
) -> Result<Option<CachedObject>, ReadStore> {
    let record = |seq| store.get(Space::Objects, &records::object_key(position, seq));
    match record(0)? {
        Some(bytes) => {
            let entry = read_base(position, &bytes)?;
            if entry.base_bytes <= WHOLE_BYTES_MAX || record(1)?.is_none() {
                return Ok(Some(entry));
            }
        }
        None if missing_base == MissingBase::NoObject => return Ok(None),
        None => {}
    }
    read_all(store, position)
}

/// The error for a stored object that cannot be decoded. Its checksum is right although its bytes
/// are wrong, and it is treated like damage by the disk.
pub(crate) fn damaged(position: &Position, seq: u64) -> ReadStore {
    ReadStore::Damaged {
        space: Space::Objects,
        key: records::object_key(position, seq),
    }
}

pub(crate) fn read_base(position: &Position, bytes: &[u8]) -> Result<CachedObject, ReadStore> {
    let record: Option<BaseRecord> = records::decode(bytes).ok();
    let record = record.ok_or_else(|| damaged(position, 0))?;
    let object = Object::decode(&record.object, &Limits::LOCAL).ok();
    let object = object.ok_or_else(|| damaged(position, 0))?;
    let mark = Mark {
        digest: object.digest(),
        ..record.mark
    };
    Ok(CachedObject {
        object: Arc::new(object),
        mark,
        base_bytes: record.object.len(),
        next_seq: 1,
        ..CachedObject::absent(record.key)
    })
}

pub(crate) fn read_all(
    store: &dyn Store,
    position: &Position,
) -> Result<Option<CachedObject>, ReadStore> {
    let (mut entry, mut deltas): (Option<CachedObject>, _) = (None, JoinedDeltas::default());
    let mut after: Option<Vec<u8>> = None;
    loop {
        let page = store.scan(Space::Objects, position.as_bytes(), after.as_deref(), 256)?;
        let full = page.len() == 256;
        for (record_key, bytes) in page {
            let (_, seq) =
                records::parse_object_key(&record_key).ok_or_else(|| damaged(position, 0))?;
            match &mut entry {
                None if seq == 0 => entry = Some(read_base(position, &bytes)?),
                None => return Err(damaged(position, seq)),
                Some(entry) => {
                    let record: Option<LogRecord> = records::decode(&bytes).ok();
                    let record = record.ok_or_else(|| damaged(position, seq))?;
                    let delta = Object::decode(&record.delta, &Limits::LOCAL).ok();
                    let delta = delta.ok_or_else(|| damaged(position, seq))?;
                    deltas.push(delta);
                    entry.mark = record.mark;
                    entry.log_bytes += record.delta.len();
                    entry.next_seq = seq + 1;
                }
            }
            after = Some(record_key);
        }
        if !full {
            return Ok(entry.map(|mut entry| {
                deltas.join_into(Arc::make_mut(&mut entry.object));
                entry.mark.digest = entry.object.digest();
                entry
            }));
        }
    }
}

/// Deletes all records at `position`, including damaged ones.
pub(crate) fn clear(
    store: &dyn Store,
    journal: &mut Journal,
    position: &Position,
) -> Result<(), ReadStore> {
    let mut after: Option<Vec<u8>> = None;
    loop {
        let prefix = position.as_bytes();
        let page = scan_slots(store, Space::Objects, prefix, after.as_deref(), 256)?;
        let Some((last, _)) = page.last() else {
            return Ok(());
        };
        after = Some(last.clone());
        for (key, _) in page {
            journal.delete(Space::Objects, key);
        }
    }
}

#[cfg(test)]
mod tests;
