//! Maintenance when idle. It frees memory and disk space that `fjall` would keep until the next
//! writes.
//!
//! `fjall` writes tables when its memory is full, and merges them when there are new ones. If an
//! application deletes a million keys and then stops writing, these would stay in memory, journals
//! and tables forever. During times with few writes, both steps are therefore triggered explicitly.

use fjall::AbstractTree;
use meshwork_sync::Space;

use super::engine::Settled;
use super::fjall_engine::OpenDatabase;
use super::fjall_freed::FreedRecords;

/// Writes the records in memory to tables if there are many, if they contain large removals, or if
/// there is more than one journal.
pub(super) fn settle(open: &OpenDatabase, freed: &FreedRecords) -> fjall::Result<Settled> {
    if open.is_writing_out() {
        return Ok(Settled::Writes);
    }
    let is_long = open.database.journal_count() > 1;
    if is_long || open.database.write_buffer_size() > MEMORY_BYTES || freed.take_fresh() {
        open.write_out()?;
        return Ok(Settled::Writes);
    }
    let mut spaces = Space::ALL.into_iter();
    match spaces.any(|space| stale_bytes(open, space, freed).is_some()) {
        true => Ok(Settled::MayMerge),
        false => Ok(Settled::Rests),
    }
}

/// Merges the tables of each space with many removed records, which deletes these from the disk.
pub(super) fn merge(
    open: &OpenDatabase,
    freed: &FreedRecords,
    bytes_free: u64,
) -> fjall::Result<()> {
    let mut merged = false;
    for space in Space::ALL {
        let Some(stale) = stale_bytes(open, space, freed) else {
            continue;
        };
        let keyspace = open.space(space);
        // During a merge, the remaining records exist twice.
        let left = keyspace.disk_space().saturating_sub(stale);
        if left.saturating_mul(2) < bytes_free {
            keyspace.major_compact()?;
            freed.merged(space);
            merged = true;
        }
    }
    match merged {
        // The merged tables are deleted when the next ones are written.
        true => open.write_out(),
        false => Ok(()),
    }
}

/// Returns the approximate disk space that a merge of this space would free, if it is worthwhile:
/// that is, if a tenth of the bytes or of the records are outdated. If only the number of records
/// is known, the result may be 0.
fn stale_bytes(open: &OpenDatabase, space: Space, freed: &FreedRecords) -> Option<u64> {
    let keyspace = open.space(space);
    let bytes = keyspace.disk_space();
    if let Some(stale) = freed.due(space, bytes) {
        let is_short = bytes - stale < MERGED_BYTES && bytes < READ_BYTES;
        return is_short.then_some(stale);
    }
    let removals = keyspace.tree.tombstone_count();
    let records = keyspace.tree.approximate_len() as u64;
    let is_stale = removals > REMOVALS && removals.saturating_mul(10) > records;
    (is_stale && bytes < MERGED_BYTES).then_some(0)
}

/// Records up to this size stay in memory, so that a device with few writes creates few tables.
const MEMORY_BYTES: u64 = 4 * 1024 * 1024;
/// Minimum number of removals for which a merge is worthwhile.
const REMOVALS: u64 = 10_000;
/// Maximum size of the remaining records for a merge. Other merges and the end of the program wait
/// for this one, so it should take only seconds. Larger spaces are merged gradually by later
/// writes.
const MERGED_BYTES: u64 = 512 * 1024 * 1024;
/// Maximum size of all records for a merge. Records that are read but not written again take less
/// time.
const READ_BYTES: u64 = 4 * 1024 * 1024 * 1024;
