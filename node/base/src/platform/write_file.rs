//! Atomic writes of small files.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::{allocated, create_private, flush_file, rename, system};

/// Replaces the contents of the file at `path` by `bytes`, atomically and durably.
///
/// After a crash, the file has either the old or the new contents.
///
/// The function writes a temporary file beside `path`, syncs it, renames it, and syncs the folder.
/// Only the owner may read the file. Do not call this for the same file from two processes
/// or threads at once.
///
/// # Errors
/// The file has its old contents. If the last sync failed, it may also have the new ones.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let beside = write_beside(path, bytes)?;
    rename_durably(&beside, path)
}

/// Creates a new file atomically and durably. After a crash, the file is either complete or does
/// not exist. Only its owner may read it.
///
/// # Errors
/// [`io::ErrorKind::AlreadyExists`] if the file exists, which leaves it unchanged. After any other
/// error of the system, the file does not exist.
pub fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let beside = write_beside(path, bytes)?;
    // A rename would replace a file that another process has created meanwhile, so a hard link is
    // used. Some file systems do not support links.
    let placed = match fs::hard_link(&beside, path) {
        Ok(()) => system::retry_held(|| fs::remove_file(&beside)),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists || path.exists() => {
            fs::remove_file(&beside)?;
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        Err(_) => rename(&beside, path),
    };
    placed?;
    path.parent().map_or(Ok(()), sync_folder)
}

/// Writes and closes the temporary file for `path`.
fn write_beside(path: &Path, bytes: &[u8]) -> io::Result<PathBuf> {
    let beside = beside(path);
    let mut file = create_private(&beside)?;
    file.write_all(bytes)?;
    flush_file(&file)?;
    Ok(beside)
}

/// Moves a synced file to its final path, durably.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    rename(from, to)?;
    to.parent().map_or(Ok(()), sync_folder)
}

/// Returns the path of the temporary file for `path`.
pub fn beside(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    PathBuf::from(name)
}

/// Makes the entries of a folder durable, if its disk supports this.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    // The parent of a relative file name is the empty path.
    let folder = if folder.as_os_str().is_empty() {
        Path::new(".")
    } else {
        folder
    };
    system::flush_folder(folder)
}

/// Creates a folder that only its owner may open, durably.
pub fn create_private_folder(folder: &Path) -> io::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    system::create_private_folders(folder)?;
    folder.parent().map_or(Ok(()), sync_folder)
}

/// Returns the disk space that the files of a folder and its subfolders use, in bytes.
pub fn folder_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => folder_bytes(&entry.path()),
        Ok(found) => allocated(&found),
        Err(_) => 0,
    });
    bytes.sum()
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn holes_take_no_room() {
        let folder = tempfile::tempdir().unwrap();
        let within = folder.path().join("within");
        fs::create_dir(&within).unwrap();
        let file = fs::File::create(within.join("journal")).unwrap();
        file.set_len(1 << 30).unwrap();
        fs::write(folder.path().join("table"), vec![7; 100_000]).unwrap();
        let bytes = folder_bytes(folder.path());
        assert!((100_000..1_000_000).contains(&bytes), "{bytes}");
    }
}
