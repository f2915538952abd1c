//! Repairs the journals of `fjall` before a store is opened.
//!
//! `fjall` 3.1 refuses a store if the checksum of a batch is wrong, and silently drops everything
//! behind an unreadable part of a journal. A crash can tear only one batch: the last one of the
//! newest journal, which was never reported as durable. It is cut off. Any other damage is a loss
//! of acknowledged records. It is recorded in the folder ([`LOST`]), so that the node fetches its
//! data from its peers, and is overwritten such that `fjall` reads all intact records.
//!
//! Intact batches are written again too. If a process ended after a failed flush, the kernel may
//! show pages as intact that it will never write (Rebello et al., ATC 2020). New batches would then
//! be appended after a hole that appears in the next power failure. Writing the same bytes again
//! marks the pages as dirty, so that the following sync really writes them.
//!
//! A store that was closed has stored checksums ([`fjall_sums`]), and then even its last batch
//! cannot be torn. After an unclean end, damage to the very last batch cannot be distinguished from
//! a torn one.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use meshwork_base::platform::{sync_folder, write_atomically};
use meshwork_sync::Space;

use super::existing::if_exists;
use super::fjall_batches::{JournalBatches, LastBatch};
use super::fjall_sums;

/// Repairs the journals of a store that is not open.
pub(super) fn repair(folder: &Path) -> io::Result<()> {
    let newest = fjall_sums::last_batch(folder);
    if let Some(changed) = fjall_sums::take(folder)? {
        if changed.is_empty() {
            return Ok(());
        }
        for journal in changed {
            record_loss(folder, &journal, 0)?;
        }
    }
    let spaces = spaces(folder)?;
    let mut seqno = 0;
    for (path, last) in journals_with(folder, newest)? {
        let mut batches = JournalBatches::open(&path, last, seqno)?;
        write_again(folder, &path, &mut batches, &spaces)?;
        seqno = batches.seqno;
    }
    Ok(())
}

/// Writes a journal over itself, without its damage.
fn write_again(
    folder: &Path,
    path: &Path,
    batches: &mut JournalBatches,
    spaces: &BTreeMap<u64, Space>,
) -> io::Result<()> {
    let mut file = BufWriter::new(OpenOptions::new().write(true).open(path)?);
    loop {
        let batch = batches.next()?;
        if let Some(place) = batches.damage.take() {
            // This must happen before the repair, which hides the damage.
            record_loss(folder, path, place)?;
        }
        let Some(mut batch) = batch else { break };
        if !batch.is_sound {
            for item in &mut batch.items {
                if !item.is_intact(spaces.get(&item.keyspace)) {
                    item.drop_out();
                }
            }
        }
        file.write_all(&batch.encode())?;
    }
    file.flush()?;
    if batches.place < batches.end {
        let (journal, place) = (path.display(), batches.place);
        tracing::warn!(%journal, place, "the incomplete or damaged end of a journal is removed");
        file.get_ref().set_len(place)?;
    }
    file.get_ref().sync_all()
}

/// Records in the folder that acknowledged records are lost.
pub(super) fn record_loss(folder: &Path, journal: &Path, offset: u64) -> io::Result<()> {
    let journal = journal.display();
    tracing::error!(%journal, offset, "a journal is damaged, and has lost acknowledged records");
    let path = folder.join(LOST);
    let mut text = if_exists(fs::read_to_string(&path))?.unwrap_or_default();
    if text.len() > LOST_BYTES_MAX {
        return Ok(());
    }
    text.push_str(&format!("{journal} from byte {offset}\n"));
    write_atomically(&path, text.as_bytes())
}

/// Returns the journals, the oldest first.
pub(super) fn journals(folder: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(numbered(folder)?.into_values().collect())
}

/// Returns the journals with the possible states of their last batches. `fjall` syncs a journal
/// before it begins the next one.
pub(super) fn journals_with(
    folder: &Path,
    newest: LastBatch,
) -> io::Result<Vec<(PathBuf, LastBatch)>> {
    let whole = |path| (path, LastBatch::Whole);
    let mut journals: Vec<_> = journals(folder)?.into_iter().map(whole).collect();
    if let Some((_, last)) = journals.last_mut() {
        *last = newest;
    }
    Ok(journals)
}

/// Returns the space of each keyspace. The keyspaces have ascending numbers and were created in the
/// order of the spaces. Number 0 belongs to `fjall` itself.
pub(super) fn spaces(folder: &Path) -> io::Result<BTreeMap<u64, Space>> {
    let keyspaces = numbered(&folder.join("keyspaces"))?.into_keys();
    let ours = keyspaces.filter(|number| *number != 0);
    Ok(ours.zip(Space::ALL).collect())
}

/// Returns the entries of a folder that are named by a number, such as `3` or `3.jnl`.
pub(super) fn numbered(folder: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut numbered = BTreeMap::new();
    for entry in if_exists(fs::read_dir(folder))?.into_iter().flatten() {
        let path = entry?.path();
        let name = path.file_stem().and_then(|name| name.to_str());
        if let Some(number) = name.and_then(|name| name.parse().ok()) {
            numbered.insert(number, path);
        }
    }
    Ok(numbered)
}

/// Adds an empty journal after the last one of a closed store, as `fjall` does when a journal is
/// full. After the next open, `fjall` removes the previous journal as soon as all of its records
/// are in tables.
pub(super) fn begin_next(folder: &Path) -> io::Result<()> {
    let Some((last, _)) = numbered(folder)?.pop_last() else {
        return Ok(());
    };
    let next = File::create_new(folder.join(format!("{}.jnl", last + 1)))?;
    next.sync_all()?;
    sync_folder(folder)
}

/// Replaces the journals of a closed store by an empty journal. All records must be in tables.
pub(super) fn discard_all(folder: &Path) -> io::Result<()> {
    let old = journals(folder)?;
    begin_next(folder)?;
    // Replaying a journal without its successors could bring deleted records back.
    old.iter()
        .try_for_each(|path| fs::remove_file(path).and_then(|()| sync_folder(folder)))
}

/// The file that names the damaged journals until the store has a new replica id.
pub(super) const LOST: &str = "lost";
const LOST_BYTES_MAX: usize = 16 * 1024;

#[cfg(test)]
mod tests {
    use meshwork_base::platform::{read_at, write_at};

    use super::*;
    use crate::fjall_batches::tests::batch;

    /// Writes journals with the given numbers of batches, and returns the positions of the batches.
    fn written(folder: &Path, counts: &[u8]) -> Vec<Vec<u64>> {
        for keyspace in ["keyspaces/0", "keyspaces/1", "keyspaces/2"] {
            fs::create_dir_all(folder.join(keyspace)).unwrap();
        }
        let mut seqno = 5;
        let mut places = Vec::new();
        for (number, count) in counts.iter().enumerate() {
            let mut bytes = Vec::new();
            let mut ends = vec![0];
            for _ in 0..*count {
                bytes.extend(batch(seqno, &[(b"key", &[7; 300]), (b"other", &[9; 90])]));
                ends.push(bytes.len() as u64);
                seqno += 2;
            }
            bytes.resize(bytes.len() + 10_000, 0);
            fs::write(folder.join(format!("{number}.jnl")), bytes).unwrap();
            places.push(ends);
        }
        places
    }

    fn flip(path: &Path, bit: u64) {
        let file = File::options().read(true).write(true).open(path).unwrap();
        let mut byte = [0];
        read_at(&file, &mut byte, bit / 8).unwrap();
        write_at(&file, &[byte[0] ^ (1 << (bit % 8))], bit / 8).unwrap();
    }

    /// Returns the number of items that `fjall` would replay from a repaired journal.
    fn replayed(path: &Path) -> usize {
        let mut batches = JournalBatches::open(path, LastBatch::Whole, 0).unwrap();
        let (mut items, mut bytes) = (0, Vec::new());
        while let Some(batch) = batches.next().unwrap() {
            assert!(batch.is_sound);
            items += batch.items.iter().filter(|item| item.keyspace != 0).count();
            bytes.extend(batch.encode());
        }
        assert_eq!(batches.damage, None);
        // The sequence numbers are also right.
        assert!(fs::read(path).unwrap().starts_with(&bytes));
        items
    }

    #[test]
    fn a_flipped_bit_of_a_sealed_journal_costs_its_batch_alone_and_is_recorded() {
        let folder = tempfile::tempdir().unwrap();
        let places = written(folder.path(), &[9, 3]);
        let sealed = folder.path().join("0.jnl");
        let sound = fs::read(&sealed).unwrap();
        for bit in (places[0][4] * 8..places[0][5] * 8).step_by(23) {
            fs::write(&sealed, &sound).unwrap();
            flip(&sealed, bit);
            repair(folder.path()).unwrap();
            let left = replayed(&sealed);
            assert!((16..=18).contains(&left), "{left} of 18 items, bit {bit}");
            let lost = folder.path().join(LOST);
            // A wrong sequence number is corrected.
            let in_seqno = (5..13).contains(&(bit / 8 - places[0][4]));
            assert_eq!(lost.exists(), !in_seqno, "bit {bit}");
            if lost.exists() {
                fs::remove_file(lost).unwrap();
            }
            assert_eq!(replayed(&folder.path().join("1.jnl")), 6);
        }
    }

    #[test]
    fn the_last_batch_alone_is_cut_when_any_of_its_pages_is_missing() {
        let folder = tempfile::tempdir().unwrap();
        let places = written(folder.path(), &[2, 4]);
        let newest = folder.path().join("1.jnl");
        let sound = fs::read(&newest).unwrap();
        let [start, end] = [3, 4].map(|batch| usize::try_from(places[1][batch]).unwrap());
        for from in (start..end).step_by(7) {
            let mut torn = sound.clone();
            torn[from..end.min(from + 40)].fill(0);
            fs::write(&newest, torn).unwrap();
            repair(folder.path()).unwrap();
            assert_eq!(replayed(&newest), 6, "torn from {from}");
            assert!(!folder.path().join(LOST).exists(), "torn from {from}");
        }
    }

    #[test]
    fn damage_ahead_of_the_last_batch_is_a_loss() {
        let folder = tempfile::tempdir().unwrap();
        let places = written(folder.path(), &[4]);
        let path = folder.path().join("0.jnl");
        flip(&path, (places[0][1] + 100) * 8);
        repair(folder.path()).unwrap();
        assert_eq!(replayed(&path), 7, "one value of eight");
        assert!(folder.path().join(LOST).exists());
    }

    #[test]
    fn after_a_clean_end_any_damage_to_a_journal_is_a_loss() {
        let folder = tempfile::tempdir().unwrap();
        let places = written(folder.path(), &[3]);
        let path = folder.path().join("0.jnl");
        fjall_sums::give(folder.path()).unwrap();
        flip(&path, (places[0][2] + 100) * 8);
        repair(folder.path()).unwrap();
        assert!(folder.path().join(LOST).exists());
        assert_eq!(replayed(&path), 5, "the other value of that batch is kept");
    }
}
