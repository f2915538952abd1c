//! The record of a clean end: checksums of the journals of a closed `fjall` store.
//!
//! The checksums in a journal do not show that its last batches are missing. After a crash, that is
//! the normal state of a torn end. After a clean end, it is a loss of acknowledged records.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use meshwork_base::platform::{retry_held, sync_folder, write_atomically};
use xxhash_rust::xxh3::Xxh3;

use super::existing::if_exists;
use super::fjall_batches::LastBatch;
use super::fjall_journal::journals;

/// Records a clean end.
pub(super) fn give(folder: &Path) -> io::Result<()> {
    write_atomically(&folder.join(CLEAN), sums(folder)?.as_bytes())
}

/// Returns the possible states of the last batch of a store that is not open.
pub(super) fn last_batch(folder: &Path) -> LastBatch {
    match folder.join(CLEAN).exists() {
        true => LastBatch::Whole,
        false => LastBatch::Torn,
    }
}

/// Reads and removes the record of a clean end. Returns the journals that have changed since, or
/// `None` if the store was not closed cleanly.
pub(super) fn take(folder: &Path) -> io::Result<Option<Vec<PathBuf>>> {
    let path = folder.join(CLEAN);
    let Some(recorded) = if_exists(fs::read(&path))? else {
        return Ok(None);
    };
    let found = sums(folder)?;
    retry_held(|| fs::remove_file(&path))?;
    // Without this sync, a power failure could restore the record although the journals have
    // changed.
    sync_folder(folder)?;
    // Release 0.1.0 recorded other files too.
    let recorded = String::from_utf8_lossy(&recorded);
    let journals = recorded.lines().filter(|line| line.ends_with(".jnl"));
    let changed = journals.filter(|line| !found.contains(line));
    let name = |line: &str| line.rsplit(' ').next().map(PathBuf::from);
    Ok(Some(changed.filter_map(name).collect()))
}

/// Returns one line for each journal: its checksum and its name.
fn sums(folder: &Path) -> io::Result<String> {
    let mut lines = String::new();
    for path in journals(folder)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        lines.push_str(&format!("{:016x} {name}\n", sum(&path)?));
    }
    Ok(lines)
}

/// Computes the checksum of a file without its zeros, because most of a journal is a hole, and
/// opening the store shortens it.
fn sum(path: &Path) -> io::Result<u64> {
    let mut file = File::open(path)?;
    let zeros = vec![0; CHUNK_BYTES];
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut hash = Xxh3::new();
    let mut start: u64 = 0;
    loop {
        let length = file.read(&mut chunk)?;
        let Some(bytes) = chunk.get(..length).filter(|bytes| !bytes.is_empty()) else {
            return Ok(hash.digest());
        };
        if zeros.get(..length) != Some(bytes) {
            hash.update(&start.to_le_bytes());
            hash.update(bytes);
        }
        start += length as u64;
    }
}

const CHUNK_BYTES: usize = 256 * 1024;
const CLEAN: &str = "clean";
