//! Reads a page of objects from the store, or of deltas from the change log.

use meshwork_dht::{Partition, Partitions, Position};

use crate::key::Key;
use crate::local_node::{CopyQuality, LocalNode};
use crate::message::export::{ChangeLogPlace, ExportOf, ExportPage, ExportQuestion};
use crate::partitions::PartitionSet;
use crate::records::{self, BaseRecord};
use crate::storage::change_log::ChangeLog;
use crate::storage::index::first_byte;
use crate::storage::objects::{WHOLE_BYTES_MAX, damaged};
use crate::storage::seen::stored_records;
use crate::store::{ReadStore, Space};

/// The size at which a page ends, and the size of the longest object in a page.
const BYTES_MAX: usize = 1 << 20;
/// The maximum number of records in one read of the store.
const RECORDS_MAX: usize = 64;
/// The part of a page that counts for each partition, which limits the time for empty ones.
const PARTITION_BYTES: usize = 64;

/// A page that is being filled.
struct OpenPage {
    page: ExportPage,
    /// The bytes that are left.
    room: usize,
    /// The batch that makes the content durable.
    batch: u64,
}

/// Returns a page, and the batch that must be durable before the page leaves.
pub(super) fn read(question: &ExportQuestion, node: &mut LocalNode) -> (ExportPage, u64) {
    let room = usize::try_from(question.bytes_max).unwrap_or(BYTES_MAX);
    let mut open = OpenPage {
        page: ExportPage::default(),
        room: room.clamp(1, BYTES_MAX),
        batch: 0,
    };
    let mut wanted = question.partitions.first_half();
    wanted.retain(|partition| node.holdings.is_whole(partition));
    let covered = match &question.of {
        ExportOf::States {
            after,
            is_current_only,
        } => {
            wanted.retain(|partition| !is_current_only || node.is_current(partition));
            open.scan(&wanted, after, node)
        }
        ExportOf::Changes(since) => open.follow(wanted, *since, node).unwrap_or_default(),
    };
    let is_stale = |partition| node.quality(partition) < CopyQuality::Current;
    open.page.is_stale = covered.iter().any(is_stale);
    open.page.covered = PartitionSet::of(&covered);
    (open.page, open.batch)
}

impl OpenPage {
    fn add(&mut self, key: Key, object: &[u8]) {
        let bytes = key.namespace().len() + key.name().len() + object.len();
        self.room = self.room.saturating_sub(bytes);
        let object = Some(object).filter(|it| it.len() <= BYTES_MAX);
        let object = object.unwrap_or_default().to_vec();
        self.page.objects.push((key, object.into()));
    }

    /// Adds deltas. Returns `None` if the log lacks some.
    fn follow(
        &mut self,
        wanted: Partitions,
        since: Option<ChangeLogPlace>,
        node: &mut LocalNode,
    ) -> Option<Partitions> {
        // A node with a full disk refuses the writes of its peers.
        if wanted.is_empty() || node.io.lags() {
            return None;
        }
        let store = node.storage.replica_id();
        let begin = || ChangeLog::new(store, node.watch.run(), &mut node.io);
        let log = node.storage.change_log.get_or_insert_with(begin);
        let mut place = since.unwrap_or(log.end());
        for delta in log.read(place, node.io.now)? {
            if self.room == 0 {
                self.page.has_more = true;
                break;
            }
            place.next += 1;
            if wanted.contains(delta.key.position().partition()) {
                self.add(delta.key.clone(), &delta.object);
            }
        }
        // A scan that follows this page finds all earlier changes in the store.
        (self.page.place, self.batch) = (Some(place), node.io.journal.latest());
        Some(wanted)
    }

    /// Adds objects. Returns the partitions that are complete.
    fn scan(
        &mut self,
        wanted: &Partitions,
        after: &[Position],
        node: &mut LocalNode,
    ) -> Partitions {
        let mut covered = Partitions::new();
        for partition in wanted {
            let after = after.iter().find(|it| it.partition() == partition);
            let before = (self.page.objects.len(), self.page.seen.len());
            match self.scan_partition(partition, after.copied(), node) {
                Ok(None) => drop(covered.insert(partition)),
                Ok(upto) => self.page.upto = upto,
                Err(error) => {
                    drop(node.io.store_broke(error));
                    self.page.objects.truncate(before.0);
                    self.page.seen.truncate(before.1);
                }
            }
            self.room = self.room.saturating_sub(PARTITION_BYTES);
            if self.room == 0 {
                self.page.has_more = true;
                break;
            }
        }
        covered
    }

    /// Returns the last position that was added, if the page is full before the partition ends.
    fn scan_partition(
        &mut self,
        partition: Partition,
        after: Option<Position>,
        node: &mut LocalNode,
    ) -> Result<Option<Position>, ReadStore> {
        // The seen writes come first: each of them is in an object below, or was deleted.
        if after.is_none() {
            for record in stored_records(node.io.store(), partition)? {
                self.room = self.room.saturating_sub(record.context.len());
                self.page.seen.push(record);
            }
        }
        // A scan of an empty range still reads the next block, which may hold a value of 16 MiB.
        if node.storage.is_vacant(partition) && !node.damaged.contains(partition) {
            return Ok(None);
        }
        let behind = |position: Position| records::object_key(&position, u64::MAX);
        let mut at = after.map_or(partition.first().as_bytes().to_vec(), behind);
        // A record can be long, so the reads grow only while the records are short.
        let mut records_max = 1;
        loop {
            let (store, prefix) = (node.io.store(), first_byte(partition));
            let found = store.scan(Space::Objects, &prefix, Some(&at), records_max)?;
            let Some(longest) = found.iter().map(|(_, bytes)| bytes.len()).max() else {
                return Ok(None);
            };
            records_max = (BYTES_MAX / longest.max(1)).clamp(1, RECORDS_MAX.min(4 * records_max));
            for (record, bytes) in found {
                if record <= at {
                    continue;
                }
                let Some((position, seq)) = records::parse_object_key(&record) else {
                    at = record;
                    continue;
                };
                if position.partition() != partition {
                    return Ok(None);
                }
                let base = records::decode(&bytes).ok().filter(|_| seq == 0);
                self.add_object(base.ok_or_else(|| damaged(&position, seq))?, node)?;
                if self.room == 0 {
                    return Ok(Some(position));
                }
                at = behind(position);
            }
        }
    }

    fn add_object(&mut self, base: BaseRecord, node: &mut LocalNode) -> Result<(), ReadStore> {
        let BaseRecord { key, object, .. } = base;
        if node.policies.is_strong(key.namespace()) {
            return Ok(());
        }
        if object.len() <= WHOLE_BYTES_MAX {
            self.add(key, &object);
            return Ok(());
        }
        // The storage thread may be rewriting the records of an object that is not durable yet.
        let position = key.position();
        let whole = match node.storage.cached(&position) {
            Some(entry) if !node.io.journal.is_stuck() => {
                self.batch = self.batch.max(entry.batch);
                entry.object.clone()
            }
            Some(_) | None => node.storage.durable(&position, &node.io)?,
        };
        self.add(key, &whole.encode());
        Ok(())
    }
}
