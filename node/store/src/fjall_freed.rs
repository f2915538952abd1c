//! Tracks the disk space of records that were removed or replaced since the last merge of their
//! tables.
//!
//! A table contains such records until it is merged, and `fjall` only merges tables when new ones
//! are written. A few hundred deleted photos are few removals but may occupy most of the disk, so
//! the sums count bytes. They are stored in a file beside the folder of the engine, because the
//! node may restart before the merge.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use meshwork_base::locked::Locked;
use meshwork_sync::Space;

use super::group::Group;

/// The sums, by space.
#[derive(Debug)]
pub(super) struct FreedRecords {
    file: PathBuf,
    sums: Locked<FreedSums>,
}

#[derive(Debug, Default)]
struct FreedSums {
    bytes: BTreeMap<Space, u64>,
    /// The total of the sums in the file.
    saved: u64,
    /// Whether some removals may exist only in memory, where a merge does not find them.
    is_fresh: bool,
}

impl FreedRecords {
    /// Loads the sums of an earlier run.
    pub(super) fn open(engine: &Path) -> Self {
        let file = engine.with_extension("freed");
        let text = fs::read_to_string(&file).unwrap_or_default();
        let sum = |line: &str| {
            let (name, bytes) = line.split_once(' ')?;
            let space = Space::ALL.into_iter().find(|space| space.name() == name)?;
            Some((space, bytes.parse().ok()?))
        };
        let bytes: BTreeMap<Space, u64> = text.lines().filter_map(sum).collect();
        let sums = FreedSums {
            saved: bytes.values().sum(),
            is_fresh: !bytes.is_empty(),
            bytes,
        };
        Self {
            file,
            sums: Locked::new(sums),
        }
    }

    /// Adds the records that a committed group removes or replaces.
    pub(super) fn note(&self, group: &Group) {
        if group.freed().is_empty() {
            return;
        }
        let mut sums = self.sums.lock();
        for (space, bytes) in group.freed() {
            let sum = sums.bytes.entry(*space).or_default();
            *sum = sum.saturating_add(*bytes);
        }
        sums.is_fresh = true;
        if sums.bytes.values().sum::<u64>() >= sums.saved.saturating_add(FREED_BYTES) {
            self.save(&mut sums);
        }
    }

    /// Whether many bytes were removed and may not be in tables yet. After that, this returns false
    /// until there are further removals.
    pub(super) fn take_fresh(&self) -> bool {
        let mut sums = self.sums.lock();
        let is_much = sums.bytes.values().any(|bytes| *bytes >= FREED_BYTES);
        is_much && std::mem::take(&mut sums.is_fresh)
    }

    /// Returns the disk space that a merge would free, if it is worthwhile.
    pub(super) fn due(&self, space: Space, disk_space: u64) -> Option<u64> {
        let freed = self.sums.lock().bytes.get(&space).copied().unwrap_or(0);
        let is_worth_it = freed >= FREED_BYTES && freed.saturating_mul(10) >= disk_space;
        is_worth_it.then_some(freed.min(disk_space))
    }

    /// Resets the sum of a space after its tables were merged.
    pub(super) fn merged(&self, space: Space) {
        let mut sums = self.sums.lock();
        if sums.bytes.remove(&space).is_some() {
            self.save(&mut sums);
        }
    }

    /// Writes the file. If this fails, the sums end with this run, and later merges free the disk
    /// space.
    fn save(&self, sums: &mut FreedSums) {
        let lines = sums.bytes.iter();
        let text: String = lines
            .map(|(space, bytes)| format!("{} {bytes}\n", space.name()))
            .collect();
        if let Err(error) = fs::write(&self.file, text) {
            tracing::debug!(%error, "the sums of removed records are not saved");
        }
        sums.saved = sums.bytes.values().sum();
    }
}

/// Minimum number of freed bytes for which a merge is worthwhile.
const FREED_BYTES: u64 = 8 << 20;
