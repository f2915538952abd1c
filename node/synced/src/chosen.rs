//! The files that a user has restored from the trash. They are changes by the user, although their
//! old dates and contents look like the restore of a backup.
//!
//! `meshwork folder restore` needs no running node, so it lists them in the hidden folder.

use std::collections::HashSet;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::time::Duration;

use meshwork_base::platform::{Beneath, flush_file, is_absent};
use meshwork_base::wall_clock::now_s;
use meshwork_folder::{DiskFile, FolderPath};

use super::control;
use super::links::content_bytes;

/// A hash of the name, the length and the date of a file. The list has no names, so an erasure need
/// not change it.
type Fingerprint = [u8; 8];

/// The restored files that the list has named at the last scan.
#[derive(Debug, Default)]
pub(super) struct ChosenFiles(HashSet<Fingerprint>);

/// The time after the last restore from which a folder at rest deletes the list.
const LISTED_FOR: Duration = Duration::from_hours(1);
/// The longest list that is read, with a million files.
const LIST_BYTES_MAX: u64 = 8 << 20;

impl ChosenFiles {
    /// Reads the list. A folder without a readable list has no chosen files.
    pub(super) fn read(folder: &Beneath) -> Self {
        let mut bytes = Vec::new();
        if let Ok(list) = folder.open_file(&control::chosen())
            && let Err(error) = list.take(LIST_BYTES_MAX).read_to_end(&mut bytes)
        {
            tracing::debug!(%error, "the list of restored files is read at the next scan");
        }
        Self(bytes.as_chunks().0.iter().copied().collect())
    }

    pub(super) fn contains(&self, file: &DiskFile) -> bool {
        let facts = &file.facts;
        !self.0.is_empty()
            && (self.0).contains(&fingerprint(&file.path, facts.bytes, facts.modified_ns))
    }
}

/// Durably adds a file in the trash to the list, before it moves to `path`.
pub(super) fn add(folder: &Beneath, trashed: &FolderPath, path: &FolderPath) -> io::Result<()> {
    let entry = folder.entry(trashed)?.ok_or(io::ErrorKind::NotFound)?;
    let mut list = match folder.open_to_write(&control::chosen()) {
        Err(error) if is_absent(&error) => folder.create_file(&control::chosen())?,
        opened => opened?,
    };

    // A crash may have left a part of a fingerprint.
    let whole_bytes = list.metadata()?.len() / 8 * 8;
    list.seek(SeekFrom::Start(whole_bytes))?;
    list.write_all(&fingerprint(path, content_bytes(&entry), entry.modified_ns))?;
    flush_file(&list)
}

/// Deletes an old list. Call this only when the folder has judged all files.
pub(super) fn expire(folder: &Beneath) -> io::Result<()> {
    let Some(list) = folder.entry(&control::chosen())? else {
        return Ok(());
    };

    let written_s = u64::try_from(list.modified_ns / 1_000_000_000).unwrap_or_default();
    match now_s().abs_diff(written_s) > LISTED_FOR.as_secs() {
        true => folder.remove_file(&control::chosen()),
        false => Ok(()),
    }
}

/// The directories do not count, because a disk may spell them in another way than the trash.
fn fingerprint(path: &FolderPath, bytes: u64, modified_ns: i64) -> Fingerprint {
    let facts = [bytes.to_le_bytes(), modified_ns.to_le_bytes()].concat();
    let hash = blake3::hash(&[&facts, path.file_name()].concat());
    *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
}
