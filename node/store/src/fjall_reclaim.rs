//! Frees the space of deleted records on a full disk.
//!
//! A merge of `fjall` deletes its inputs only after it has written all its outputs, so it needs room
//! for all live records of a space. If there is less, tables are first *evacuated* one at a time:
//! their live records are committed again, and then the tables are dropped. A crash in between only
//! leaves records twice.
//!
//! The engine must have no workers, and no other thread may commit.

use fjall::{AbstractTree, Keyspace};
use lsm_tree::{InternalValue, KeyRange, SeqNo, Table};

use super::fjall_engine::OpenDatabase;

/// The tables of a space, with their sizes.
#[derive(Debug)]
pub(super) struct TableSurvey {
    tables: Vec<SurveyedTable>,
    /// The size of all tables after a merge, in bytes.
    merged_bytes: u64,
}

#[derive(Debug)]
struct SurveyedTable {
    keys: KeyRange,
    stale_bytes: u64,
    /// The size of the live records in a journal, which is not compressed.
    live_bytes: u64,
}

impl TableSurvey {
    /// Reads all tables.
    pub(super) fn of(keyspace: &Keyspace) -> fjall::Result<Self> {
        let (mut tables, mut merged_bytes) = (Vec::new(), 0);
        for table in keyspace.tree.current_version().iter_tables() {
            let (mut all_bytes, mut live_bytes) = (0, 0);
            for record in table.scan()? {
                let record = record?;
                let bytes = (record.key.user_key.len() + record.value.len()) as u64 + RECORD_BYTES;
                all_bytes += bytes;
                live_bytes += if is_live(keyspace, &record)? {
                    bytes
                } else {
                    0
                };
            }
            let file_bytes = table.metadata.file_size;
            let kept_bytes = file_bytes * (live_bytes * 1_024 / all_bytes.max(1)) / 1_024;
            merged_bytes += kept_bytes;
            let (keys, stale_bytes) = (table.metadata.key_range.clone(), file_bytes - kept_bytes);
            tables.push(SurveyedTable {
                keys,
                stale_bytes,
                live_bytes,
            });
        }
        Ok(Self {
            tables,
            merged_bytes,
        })
    }

    /// Returns the space that a merge frees, in bytes.
    pub(super) fn stale_bytes(&self) -> u64 {
        self.tables.iter().map(|it| it.stale_bytes).sum()
    }

    pub(super) const fn can_merge(&self, bytes_free: u64) -> bool {
        with_margin(self.merged_bytes) < bytes_free
    }

    /// Chooses the keys of the next evacuation. There is none unless a merge can follow in the end,
    /// because the workers would otherwise lack the room to merge the evacuated records.
    pub(super) fn next_evacuation(&mut self, bytes_free: u64) -> Option<KeyRange> {
        let is_useful = !self.can_merge(bytes_free)
            && self.can_merge(bytes_free.saturating_add(self.stale_bytes()));
        is_useful.then_some(())?;
        let live_bytes = |keys: &KeyRange| -> u64 {
            let within = self
                .tables
                .iter()
                .filter(|it| keys.contains_range(&it.keys));
            within.map(|it| it.live_bytes).sum()
        };
        let room = bytes_free.min(EVACUATED_BYTES_MAX);
        let fitting = self
            .tables
            .iter()
            .filter(|it| it.stale_bytes > 0 && with_margin(live_bytes(&it.keys)) < room);
        let keys = fitting.max_by_key(|it| it.stale_bytes)?.keys.clone();
        let live_bytes = live_bytes(&keys);
        self.tables.retain(|it| !keys.contains_range(&it.keys));
        self.tables.push(SurveyedTable {
            keys: keys.clone(),
            stale_bytes: 0,
            live_bytes,
        });
        Some(keys)
    }
}

/// Whether a space can take another unmerged table. The last few are left for an attempt that ends
/// with a merge.
pub(super) fn may_add_table(keyspace: &Keyspace, bytes_free: u64) -> fjall::Result<bool> {
    let left = RUNS_UNAIDED_MAX.saturating_sub(keyspace.tree.l0_run_count());
    if left > 10 {
        return Ok(true);
    }
    let survey = TableSurvey::of(keyspace)?;
    let evacuated = if left > 5 { survey.stale_bytes() } else { 0 };
    Ok(survey.can_merge(bytes_free.saturating_add(evacuated)))
}

/// Moves the live records of all tables within a range to the journal, and drops these tables.
pub(super) fn evacuate(
    open: &OpenDatabase,
    keyspace: &Keyspace,
    keys: &KeyRange,
) -> fjall::Result<()> {
    let (version, mut batch) = (keyspace.tree.current_version(), open.durable_batch());
    let is_dropped = |table: &&Table| keys.contains_range(&table.metadata.key_range);
    for table in version.iter_tables().filter(is_dropped) {
        for record in table.scan()? {
            let record = record?;
            match (is_live(keyspace, &record)?, record.is_tombstone()) {
                (true, true) => batch.remove(keyspace, record.key.user_key),
                (true, false) => batch.insert(keyspace, record.key.user_key, record.value),
                (false, _) => {}
            }
        }
    }
    batch.commit()?;
    Ok(keyspace
        .tree
        .drop_range(keys.min().clone()..=keys.max().clone())?)
}

/// Whether a record is the present state of its key. A tombstone may hide values in other tables.
fn is_live(keyspace: &Keyspace, record: &InternalValue) -> fjall::Result<bool> {
    let present = keyspace
        .tree
        .get_internal_entry(&record.key.user_key, SeqNo::MAX)?;
    Ok(present.map_or(record.is_tombstone(), |it| it.key.seqno == record.key.seqno))
}

const fn with_margin(bytes: u64) -> u64 {
    bytes + bytes / 16 + (64 << 10)
}

/// Size of a record in a journal besides its key and value.
const RECORD_BYTES: u64 = 32;
/// The records of an evacuation are in memory. This suffices for a whole table.
const EVACUATED_BYTES_MAX: u64 = 96 << 20;
/// The number of unmerged tables at which `fjall` blocks commits until its workers merge them.
pub(super) const RUNS_UNAIDED_MAX: usize = 30;
