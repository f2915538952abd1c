//! Reads partitions in the order of their positions, and completes the index and the name records
//! after a start.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Partitions, Position};

use crate::io::Io;
use crate::reconcile::{ShortId, Sketch};
use crate::records;
use crate::records::meta;
use crate::storage::Storage;
use crate::storage::expiries;
use crate::storage::graves::note_grave;
use crate::storage::index::{Build, Newest, PAGE, PAGE_LEAST, before, first_byte};
use crate::storage::names;
use crate::storage::names::{Names, RECORDS};
use crate::store::{ReadStore, Slot, Space, scan_slots};

impl Storage {
    /// The sum of the sketches of these partitions.
    pub(crate) fn sketch_of(&self, partitions: &Partitions) -> Sketch {
        let mut sum = Sketch::default();
        let sketches = self.index.sketches();
        for (_, sketch) in sketches.filter(|(partition, _)| partitions.contains(*partition)) {
            sum.add(sketch);
        }
        sum
    }

    /// Returns up to `ids_max` ids of objects in these partitions, in the order of their positions,
    /// beginning behind `after`.
    pub(crate) fn ids_after(
        &self,
        partitions: &Partitions,
        after: Option<Position>,
        ids_max: usize,
        io: &mut Io,
    ) -> Vec<(Position, ShortId)> {
        let first = after.map(|position| position.partition());
        let mut ids = Vec::new();
        for partition in partitions
            .iter()
            .filter(|p| first.is_none_or(|first| *p >= first) && !self.is_vacant(*p))
        {
            let left = ids_max.saturating_sub(ids.len());
            if left == 0 {
                break;
            }
            match self.versions_in(partition, after, left, io) {
                Ok(versions) => ids.extend(
                    versions
                        .into_iter()
                        .map(|(position, digest)| (position, self.index.id(&position, &digest))),
                ),
                Err(error @ (ReadStore::Engine { .. } | ReadStore::Damaged { .. })) => {
                    io.store_broke(error);
                    break;
                }
            }
        }
        ids
    }

    /// The positions of the objects with these ids. Ids of versions that no longer exist are
    /// omitted.
    pub(crate) fn positions_of(&self, ids: &[ShortId], io: &mut Io) -> Vec<Position> {
        let mut ids: BTreeSet<ShortId> = ids.iter().copied().collect();
        let partitions = |ids: &BTreeSet<ShortId>| -> Partitions {
            ids.iter().map(|id| id.partition()).collect()
        };
        // Under load, most differences are writes in transit, and their objects are in memory.
        let mut found = Vec::new();
        for partition in &partitions(&ids) {
            let cached = self
                .objects
                .in_memory(before(partition), Some(partition.last()));
            let meant = cached.filter(|(at, digest)| ids.remove(&self.index.id(at, digest)));
            found.extend(meant.map(|(position, _)| position));
        }
        let stored = self.ids_after(&partitions(&ids), None, usize::MAX, io);
        let meant = stored.into_iter().filter(|(_, id)| ids.contains(id));
        found.extend(meant.map(|(position, _)| position));
        found.sort_unstable();
        found
    }

    /// Builds the sketch of a partition again after a part of it was found damaged. A lost object
    /// then shows up as missing.
    pub(crate) fn recount(&mut self, partition: Partition, io: &mut Io) {
        if !self.index.is_built() {
            return;
        }
        match self.versions_in(partition, None, usize::MAX, io) {
            Ok(versions) => self.index.set(partition, &versions),
            Err(error) => drop(io.store_broke(error)),
        }
    }

    /// The intact objects of a partition behind `after`, up to `versions_max` of them, with their
    /// digests and sorted by position.
    pub(crate) fn versions_in(
        &self,
        partition: Partition,
        after: Option<Position>,
        versions_max: usize,
        io: &Io,
    ) -> Result<Vec<(Position, [u8; 32])>, ReadStore> {
        let from = after.filter(|after| *after >= partition.first());
        let to = Some(partition.last());
        let in_memory = self.objects.in_memory(from.or(before(partition)), to);
        let mut found: BTreeMap<Position, [u8; 32]> = in_memory.collect();
        let mut stored = BTreeMap::new();
        let first = partition.first();
        let prefix = first_byte(partition);
        // This skips the last record of `after` itself, and everything before the partition.
        let mut key = from.map_or_else(
            || first.as_bytes().iter().take(2).copied().collect(),
            |after| records::object_key(&after, u64::MAX),
        );
        let mut newest = Newest::NONE;
        let page_len = self.page_len(partition);
        let past = |key: &[u8]| records::parse_object_key(key).is_some_and(|(p, _)| Some(p) > to);
        let is_here = |(position, _): &(Position, _)| !self.objects.is_removed(position);
        let ended = loop {
            if stored.len() > versions_max {
                break false;
            }
            let page = scan_slots(io.store(), Space::Objects, &prefix, Some(&key), page_len)?;
            let Some((last, _)) = page.last() else {
                break true;
            };
            key = last.clone();
            for slot in page.iter().take_while(|(key, _)| !past(key)) {
                stored.extend(newest.next(slot).filter(is_here));
            }
            if past(&key) {
                break true;
            }
        };
        if ended {
            stored.extend(newest.take().filter(is_here));
        } else if let Some((last, _)) = stored.last_key_value() {
            // The store was not read beyond this position.
            found.retain(|position, _| position <= last);
        }
        stored.append(&mut found);
        Ok(stored.into_iter().take(versions_max).collect())
    }

    /// The number of records of a partition to read at once. Most partitions are small, and the
    /// records behind them on the disk belong to other partitions.
    pub(crate) fn page_len(&self, partition: Partition) -> usize {
        let expected = self.index.sketch(partition).map_or(0, |s| s.root().len());
        let expected = usize::try_from(expected).unwrap_or(usize::MAX);
        expected
            .saturating_add(expected / 8 + 1)
            .clamp(PAGE_LEAST, PAGE)
    }

    /// Whether the index shows that the store has no intact object in a partition.
    pub(crate) fn is_vacant(&self, partition: Partition) -> bool {
        let positions = partition.first()..=partition.last();
        let objects = self.index.sketch(partition).map_or(0, |it| it.root().len());
        self.index.is_built()
            && objects == 0
            && self.objects.removed.range(positions).next().is_none()
    }

    /// All positions of a partition with a record on this node, intact or damaged.
    pub(crate) fn positions_in(
        &self,
        partition: Partition,
        io: &Io,
    ) -> Result<BTreeSet<Position>, ReadStore> {
        let in_memory = self
            .objects
            .in_memory(before(partition), Some(partition.last()));
        let mut positions: BTreeSet<Position> = in_memory.map(|(position, _)| position).collect();
        positions.extend(self.stored_in(partition, |_| true, io)?);
        Ok(positions)
    }

    /// The positions of a partition with a damaged record.
    pub(super) fn damaged_in(
        &self,
        partition: Partition,
        io: &Io,
    ) -> Result<BTreeSet<Position>, ReadStore> {
        self.stored_in(partition, |(_, value)| value.is_none(), io)
    }

    /// The positions of a partition with a stored record for which `meant` is true.
    fn stored_in(
        &self,
        partition: Partition,
        meant: impl Fn(&Slot) -> bool,
        io: &Io,
    ) -> Result<BTreeSet<Position>, ReadStore> {
        let (mut positions, page_len) = (BTreeSet::new(), self.page_len(partition));
        let first = partition.first();
        let prefix = first_byte(partition);
        let mut key: Vec<u8> = first.as_bytes().iter().take(2).copied().collect();
        loop {
            let page = scan_slots(io.store(), Space::Objects, &prefix, Some(&key), page_len)?;
            let Some((last, _)) = page.last() else {
                return Ok(positions);
            };
            key = last.clone();
            for slot in &page {
                match records::parse_object_key(&slot.0) {
                    Some((position, _)) if position > partition.last() => return Ok(positions),
                    Some((position, _)) if !self.objects.is_removed(&position) && meant(slot) => {
                        positions.insert(position);
                    }
                    Some(_) | None => {}
                }
            }
        }
    }
}

impl Storage {
    /// Reads the next page of the store for the index. `None` if this has to wait, because an earlier
    /// run has left name records that are being deleted.
    pub(crate) fn next_page(&mut self, io: &mut Io) -> Result<Option<Vec<Slot>>, ReadStore> {
        if self.clear_names(io)? {
            return Ok(None);
        }
        let key = match &self.index.build {
            Build::Reached { key, .. } => key.as_deref(),
            Build::Done => None,
        };
        scan_slots(io.store(), Space::Objects, &[], key, PAGE).map(Some)
    }

    /// Adds a page of the store to the index. An empty page is the last one.
    pub(crate) fn index_page(&mut self, page: &[Slot], io: &mut Io) {
        let Build::Reached {
            key,
            reached,
            newest,
        } = &mut self.index.build
        else {
            return;
        };
        let mut found: BTreeMap<Position, [u8; 32]> = BTreeMap::new();
        for slot in page {
            let lost = newest.lacks_base(slot).into_iter();
            lost.for_each(|position| self.objects.lost_bases.insert(position));
            found.extend(newest.next(slot));
            *key = Some(slot.0.clone());
        }
        let (from, is_last) = (*reached, page.is_empty());
        if is_last {
            found.extend(newest.take());
        } else if found.is_empty() {
            return;
        }
        let last = found.last_key_value().map(|(position, _)| *position);
        let to = last.filter(|_| !is_last);
        *reached = to;
        self.objects.lost_bases.examined(to);
        if self.names == Names::Writing {
            self.rewrite_torn(page, &found, io);
        }
        // Memory is ahead of the store, which does not return changes that are not durable yet.
        found.extend(self.objects.in_memory(from, to));
        for (position, digest) in &found {
            self.index.count(position, None, Some(digest));
            self.index.earlier.insert(position.partition());
        }
        self.write_names(found.into_keys(), io);
        if is_last {
            self.index.build = Build::Done;
        }
    }

    /// Makes the recorded digests of a page true, in a store that may have lost batches. A sketch
    /// with the digest of a state that the store cannot produce would never equal that of a peer.
    fn rewrite_torn(&mut self, page: &[Slot], found: &BTreeMap<Position, [u8; 32]>, io: &mut Io) {
        let records = page
            .iter()
            .filter_map(|(key, _)| records::parse_object_key(key));
        let deltas = records.filter(|(_, seq)| *seq > 0);
        let mut logged: BTreeSet<Position> = deltas.map(|(position, _)| position).collect();
        // The deltas of the first object may have been on the previous page.
        logged.extend(found.keys().next());
        for (position, digest) in found.iter().filter(|(at, _)| logged.contains(at)) {
            let (store, journal) = io.disk();
            if let Err(error) = self
                .objects
                .rewrite_if_torn(store, journal, position, digest)
            {
                io.store_broke(error);
            }
        }
    }

    /// Counts the name records as complete if the last of them have become durable. Returns `true`
    /// when this happens.
    pub(crate) fn complete_names(&mut self, io: &Io) -> bool {
        let are_written = self.names == Names::Writing && self.index.is_built();
        let is_complete = are_written && io.journal.is_durable(self.names_batch);
        if is_complete {
            self.names = Names::Whole;
        }
        is_complete
    }

    /// Deletes some of the name records that an earlier run may have left. Returns whether there
    /// are more.
    fn clear_names(&mut self, io: &mut Io) -> Result<bool, ReadStore> {
        let Names::Clearing(at) = &self.names else {
            return Ok(false);
        };
        let left = scan_slots(io.store(), Space::Meta, meta::NAME, Some(at), RECORDS)?;
        self.names = match left.last() {
            Some((last, _)) => Names::Clearing(last.clone()),
            None => Names::Writing,
        };
        for (record, _) in left {
            io.delete_meta(record);
            self.names_batch = io.journal.latest();
        }
        Ok(self.names != Names::Writing)
    }

    /// Writes the name records of objects that were just counted, if they are still missing.
    fn write_names(&mut self, positions: impl Iterator<Item = Position>, io: &mut Io) {
        if self.names != Names::Writing {
            return;
        }
        for position in positions {
            // A damaged object gets its name record when its value is repaired.
            let loaded = self.load(&position, io);
            let Ok(Some(entry)) = loaded else { continue };
            let deadline = entry.object.expires_ms();
            expiries::note(&mut io.journal, &position, None, deadline);
            match entry.object.has_value() {
                true => names::note(&mut io.journal, &entry.key, Some(&entry.object)),
                false => note_grave(&mut io.journal, &position, &entry.object),
            }
            self.names_batch = io.journal.latest();
        }
    }
}
