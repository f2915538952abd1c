//! Backpressure in front of `fjall`: groups are accepted no faster than tables are written and
//! merged.
//!
//! `fjall` 3.1 does not ensure this. It requests the writing of records in memory through a queue
//! that its own workers fill. If too much work is waiting, a commit spins until a worker has made
//! progress, which never happens after the workers have stopped. The committing thread therefore
//! checks the engine first, triggers the writing itself, and waits outside of `fjall`, where it can
//! detect a stopped engine.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fjall::AbstractTree;
use meshwork_base::locked::Locked;
use meshwork_sync::Space;

use super::fjall_engine::OpenDatabase;
use super::group::Group;

/// The state of backpressure in the committing thread.
#[derive(Debug)]
pub(super) struct Brake {
    memtable_bytes: RangeInclusive<u64>,
    /// The earliest time for the next group, according to the progress of the merges.
    next: Instant,
    due: Arc<Due>,
    /// When journals were last freed.
    freed: Option<Instant>,
    /// The time since which there has been no progress although there is work, with the number of
    /// tables.
    still: Option<(Instant, usize)>,
}

/// For each space, the times at which its waiting records were handed over for a table. This is
/// separate from the brake, whose lock may be held for long.
#[derive(Debug, Default)]
pub(super) struct Due(Locked<[VecDeque<Instant>; SPACES]>);

impl Due {
    /// Returns the waiting time of the oldest records.
    pub(super) fn age(&self, open: &OpenDatabase) -> Duration {
        let mut all = self.0.lock();
        let mut oldest = Duration::ZERO;
        for (space, due) in Space::ALL.into_iter().zip(all.iter_mut()) {
            let waiting = open.space(space).sealed_memtable_count();
            while due.len() > waiting {
                due.pop_front();
            }
            // The engine itself has handed over some records when it was opened.
            while due.len() < waiting {
                due.push_back(Instant::now());
            }
            oldest = oldest.max(due.front().map_or(Duration::ZERO, Instant::elapsed));
        }
        oldest
    }
}

impl Brake {
    pub(super) fn new(memtable_bytes: RangeInclusive<u64>, due: Arc<Due>) -> Self {
        Self {
            memtable_bytes,
            next: Instant::now(),
            due,
            freed: None,
            still: None,
        }
    }

    /// Makes room in memory for a group. If there is none, this returns the time until the next
    /// check.
    pub(super) fn wait_for(
        &mut self,
        open: &OpenDatabase,
        group: &Group,
    ) -> fjall::Result<Option<Duration>> {
        let early = self.next.saturating_duration_since(Instant::now());
        if !early.is_zero() {
            return Ok(Some(early.min(PACE_WAIT_MAX)));
        }
        let mut wait = self.bound_journals(open)?;
        for (space, comes) in sizes(group) {
            let keyspace = open.space(space);
            let waiting = keyspace.sealed_memtable_count();
            let held = keyspace.tree.active_memtable().size();
            let is_full = held > 0
                && self.is_too_large(held.saturating_add(comes), || keyspace.approximate_len());
            let is_behind = comes > 0 && keyspace.tree.l0_run_count() >= RUNS_MAX;
            if !is_full && !is_behind {
                continue;
            }
            let is_merging = waiting > 0 || open.database.active_compactions() > 0;
            if waiting >= DUE_MAX || (is_behind && is_merging) {
                wait = true;
            } else if open.memtables.seal(keyspace)? {
                // Writing a table wakes the workers that merge.
                wait |= is_behind;
            }
        }
        // This records the start of the waiting times.
        self.due.age(open);
        if !wait {
            self.still = None;
            return Ok(None);
        }
        if self.stands_still(open) {
            tracing::error!("the storage engine has stopped writing tables, and reported no error");
            return Err(fjall::Error::Unrecoverable);
        }
        Ok(Some(WAIT))
    }

    /// Whether a memtable is too large for a space with so many records. A merge of new tables
    /// rewrites most older records, so a larger space collects more records for each merge.
    fn is_too_large(&self, bytes: u64, records: impl FnOnce() -> usize) -> bool {
        let (least, most) = (*self.memtable_bytes.start(), *self.memtable_bytes.end());
        bytes > least && bytes > most.min(records() as u64 * MEMTABLE_BYTES_PER_RECORD)
    }

    /// Records a committed group. The further the merges are behind, the later the next group may
    /// follow.
    pub(super) fn committed(&mut self, open: &OpenDatabase, group: &Group) {
        let mut pause = Duration::ZERO;
        for (space, comes) in sizes(group) {
            if comes > 0 {
                let runs = open.space(space).tree.l0_run_count();
                pause = pause.max(pause_after(runs, comes));
            }
        }
        self.next = Instant::now() + pause;
    }

    fn bound_journals(&mut self, open: &OpenDatabase) -> fjall::Result<bool> {
        let lately = |freed: Instant| freed.elapsed() < FREE_AGAIN;
        if open.database.journal_count() <= JOURNALS_MAX || self.freed.is_some_and(lately) {
            return Ok(false);
        }
        if open.is_writing_out() {
            return Ok(false);
        }
        self.freed = Some(Instant::now());
        open.write_out()?;
        Ok(true)
    }

    /// Whether there has been work without any progress for a long time.
    fn stands_still(&mut self, open: &OpenDatabase) -> bool {
        let spaces = Space::ALL.map(|space| open.space(space));
        let tables = spaces.iter().map(|space| space.table_count()).sum();
        match self.still {
            Some((since, before))
                if before == tables && open.database.active_compactions() == 0 =>
            {
                since.elapsed() > STILL_MAX
            }
            _ => {
                self.still = Some((Instant::now(), tables));
                false
            }
        }
    }
}

/// Returns the approximate memory for the records of a group, by space.
fn sizes(group: &Group) -> impl Iterator<Item = (Space, u64)> {
    let mut sizes = Space::ALL.map(|space| (space, 0));
    for (space, key, value) in group.changes() {
        let length = key.len() + value.map_or(0, <[u8]>::len);
        for (_, size) in sizes.iter_mut().filter(|(of, _)| *of == space) {
            *size += length as u64 + RECORD_BYTES;
        }
    }
    sizes.into_iter()
}

/// Returns the pause after writing this many bytes, which depends on the number of unmerged tables.
/// A steady stream of writes thus finds its own rate. Stopping and releasing it would cause bursts.
fn pause_after(runs: usize, bytes: u64) -> Duration {
    let behind = runs.saturating_sub(RUNS_CALM);
    if behind == 0 {
        return Duration::ZERO;
    }
    let halvings = u32::try_from(behind / 2).unwrap_or(u32::MAX);
    let bytes_per_second = FULL_PACE.checked_shr(halvings).unwrap_or(0).max(1024);
    let micros = bytes.saturating_mul(1_000_000) / bytes_per_second;
    Duration::from_micros(micros).min(PAUSE_MAX)
}

const SPACES: usize = Space::ALL.len();
/// Memory of a record besides its key and value, in bytes.
const RECORD_BYTES: u64 = 80;
/// The growth of a memtable with the records of its space: 64 MB at a million.
const MEMTABLE_BYTES_PER_RECORD: u64 = 64;
/// Maximum number of times that the records of a space may wait for a table. `fjall` lets a commit
/// spin at 4.
const DUE_MAX: usize = 2;
/// Number of unmerged tables at which a space accepts no more records until they are merged.
/// `fjall` lets a commit spin at 30.
const RUNS_MAX: usize = 22;
/// Up to this number of unmerged tables, merges keep up. They begin at 4.
const RUNS_CALM: usize = 8;
/// Maximum write rate when merges begin to fall behind, in bytes a second. It halves with every two
/// further tables.
const FULL_PACE: u64 = 64 * 1024 * 1024;
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Maximum time until the next check, so that a stopped engine is noticed.
const PACE_WAIT_MAX: Duration = Duration::from_millis(100);
const WAIT: Duration = Duration::from_millis(2);
/// Maximum number of journals of 64 MB, including the one that is being written.
const JOURNALS_MAX: usize = 3;
/// Minimum time between two attempts to free journals, because writing the required tables takes a
/// moment.
const FREE_AGAIN: Duration = Duration::from_secs(5);
const STILL_MAX: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_memtable_grows_with_its_space_within_bounds() {
        let brake = Brake::new(8 << 20..=64 << 20, Arc::default());
        for (records, full) in [(0, 8 << 20), (1 << 19, 32 << 20), (1 << 30, 64 << 20)] {
            assert!(!brake.is_too_large(full, || records));
            assert!(brake.is_too_large(full + 1, || records));
        }
    }
}
