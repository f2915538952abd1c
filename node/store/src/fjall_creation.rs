//! Ensures that a folder contains either no `fjall` store yet, or a complete one.
//!
//! If the creation of a store was interrupted, `fjall` 3.1 cannot complete it, because it finds
//! files where it wants to create them. No data were acknowledged in such a folder, so its contents
//! are deleted and created again.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use meshwork_base::platform::{sync_folder, write_atomically};

use super::existing::if_exists;
use super::fjall_batches::end_of_data;
use super::fjall_journal::{journals, numbered};

/// Deletes the remains of an interrupted creation, and restores the version file of a store that
/// has lost it.
///
/// Call this before `fjall` opens the folder, while no other process uses it.
pub(super) fn prepare(folder: &Path) -> io::Result<()> {
    let version = folder.join("version");
    let found = if_exists(fs::read(&version))?.unwrap_or_default();
    if is_other_version(&found) {
        return Ok(());
    }
    if !holds_records(folder)? {
        return clear(folder);
    }
    if found != VERSION {
        tracing::warn!(folder = %folder.display(), "the version file of the store is damaged, and is written again");
        write_atomically(&version, VERSION)?;
    }
    Ok(())
}

/// The version file is removed last. As long as it exists, the next start repeats this step.
fn clear(folder: &Path) -> io::Result<()> {
    if_exists(fs::remove_dir_all(folder.join("keyspaces")))?;
    for path in journals(folder)? {
        fs::remove_file(path)?;
    }
    sync_folder(folder)?;
    if_exists(fs::remove_file(folder.join("version")))?;
    sync_folder(folder)
}

/// Makes the directory entries of the store durable. `fjall` syncs the contents of its keyspaces,
/// but not their entries.
pub(super) fn sync_names(folder: &Path) -> io::Result<()> {
    sync_folder(&folder.join("keyspaces"))?;
    sync_folder(folder)
}

/// `fjall` itself reports the versions that it does not open.
fn is_other_version(bytes: &[u8]) -> bool {
    matches!(bytes, [b'F', b'J', b'L', 1 | 2 | 4..=9])
}

/// Whether the store has ever contained a batch. Keyspace 0 belongs to `fjall` itself.
fn holds_records(folder: &Path) -> io::Result<bool> {
    let mut keyspaces = numbered(&folder.join("keyspaces"))?;
    keyspaces.remove(&0);
    for keyspace in keyspaces.into_values() {
        let tables = fs::read_dir(keyspace.join("tables"));
        if tables.is_ok_and(|mut tables| tables.next().is_some()) {
            return Ok(true);
        }
    }
    for journal in journals(folder)? {
        let mut journal = File::open(journal)?;
        let mut first = [0];
        if journal.read(&mut first)? > 0 && (first != [0] || end_of_data(&mut journal)? > 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The contents of the version file of `fjall` 3.
const VERSION: &[u8] = b"FJL\x03";
