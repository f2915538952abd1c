//! Writes zeros ahead of the end of the journal, as PostgreSQL does for its log.
//!
//! A new journal of `fjall` is a sparse file. A flush that reaches a hole must allocate a block, and
//! write the metadata of the file, too. With zeros in place, many small flushes share this work.
//! The contents and the length of the file never change, so a crash has no further effects.

use std::fs::File;
use std::io;
use std::path::Path;

use meshwork_base::platform::{allocated, read_at, write_at};

use super::fjall_journal::journals;
use super::group::Group;

/// The groups since the journal was last examined.
#[derive(Debug, Default)]
pub(super) struct JournalPrefill {
    bytes: usize,
    groups: usize,
}

const FILLED_BYTES: usize = 128 << 10;
const EXAMINED_AFTER_BYTES: usize = FILLED_BYTES / 2;
/// With fewer and thus larger groups, the zeros cost more than they save.
const GROUPS_MIN: usize = 5;

impl JournalPrefill {
    /// Handles a committed group. No thread may write to the journal meanwhile.
    pub(super) fn committed(&mut self, folder: &Path, group: &Group) {
        self.bytes += group
            .changes()
            .map(|(_, key, value)| key.len() + value.map_or(0, <[u8]>::len))
            .sum::<usize>();
        self.groups += 1;
        if self.bytes >= EXAMINED_AFTER_BYTES
            && std::mem::take(self).groups >= GROUPS_MIN
            && let Err(error) = fill(folder)
        {
            tracing::debug!(%error, "the journal could not be filled with zeros");
        }
    }
}

fn fill(folder: &Path) -> io::Result<()> {
    let newest = journals(folder)?.pop().ok_or(io::ErrorKind::NotFound)?;
    let file = File::options().read(true).write(true).open(newest)?;
    let (metadata, zeros) = (file.metadata()?, vec![0; FILLED_BYTES]);
    let is_unused = |start: u64| {
        let mut found = zeros.clone();
        read_at(&file, &mut found, start).map(|()| found == zeros)
    };
    // This estimates the first hole. A journal of an earlier run has none, and grows by appends.
    let (hole, step) = (allocated(&metadata), FILLED_BYTES as u64);
    if hole + step <= metadata.len() && !is_unused(hole.saturating_sub(step))? && is_unused(hole)? {
        write_at(&file, &zeros, hole)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filling_is_bounded_and_changes_no_byte() {
        // In the last case, the estimated hole has data, as on a file system with compression.
        // A journal has 64 MiB, and APFS keeps only holes of about this size.
        for (length, second) in [(64 << 20, 0), (10_000, 0), (64 << 20, 60_000)] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("0.jnl");
            let file = File::create(&path).unwrap();
            file.set_len(length).unwrap();
            for start in [0, second] {
                write_at(&file, &[7; 10_000], start).unwrap();
            }
            let before = std::fs::read(&path).unwrap();
            let used = allocated(&file.metadata().unwrap());
            (0..9).for_each(|_| fill(folder.path()).unwrap());
            assert!(std::fs::read(&path).unwrap() == before);
            assert!(allocated(&file.metadata().unwrap()) < used + 3 * FILLED_BYTES as u64);
        }
    }
}
