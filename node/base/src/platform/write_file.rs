//! Atomic writes of small files.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Replaces the contents of the file at `path` by `bytes`, atomically and durably.
///
/// After a crash, the file has either the old or the new contents.
///
/// The function writes a temporary file beside `path`, syncs it, renames it, and syncs the folder.
/// On Unix, only the owner may read the file. Do not call this for the same file from two processes
/// or threads at once.
///
/// # Errors
/// The file has its old contents. If the last sync failed, it may also have the new ones.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let beside = beside(path);
    let mut file = create_private(&beside)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    rename_durably(&beside, path)
}

/// Creates a new file atomically and durably. After a crash, the file is either complete or does
/// not exist. Only its owner may read it.
///
/// # Errors
/// [`io::ErrorKind::AlreadyExists`] if the file exists, which leaves it unchanged. After any other
/// error of the system, the file does not exist.
pub fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let beside = beside(path);
    let mut file = create_private(&beside)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    // A rename would replace a file that another process has created meanwhile, so a hard link is
    // used. Some file systems do not support links.
    let placed = match fs::hard_link(&beside, path) {
        Ok(()) => fs::remove_file(&beside),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists || path.exists() => {
            fs::remove_file(&beside)?;
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        Err(_) => fs::rename(&beside, path),
    };
    placed?;
    path.parent().map_or(Ok(()), sync_folder)
}

/// Moves a synced file to its final path, durably.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    to.parent().map_or(Ok(()), sync_folder)
}

/// Returns the path of the temporary file for `path`.
pub fn beside(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".new");
    PathBuf::from(name)
}

/// Creates or truncates a file that only its owner may read.
pub fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

/// Makes the entries of a folder durable. Windows has no such call, so the function does nothing
/// there.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    // The parent of a relative file name is the empty path.
    let folder = if folder.as_os_str().is_empty() {
        Path::new(".")
    } else {
        folder
    };
    if cfg!(unix) {
        File::open(folder)?.sync_all()
    } else {
        Ok(())
    }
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

/// Returns the disk space that a file uses, in bytes. It is less than the length of a sparse file.
pub fn allocated(file: &fs::Metadata) -> u64 {
    #[cfg(unix)]
    {
        std::os::unix::fs::MetadataExt::blocks(file) * 512
    }
    #[cfg(not(unix))]
    {
        file.len()
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn holes_take_no_room() {
        let folder = tempfile::tempdir().unwrap();
        let within = folder.path().join("within");
        fs::create_dir(&within).unwrap();
        let file = File::create(within.join("journal")).unwrap();
        file.set_len(1 << 30).unwrap();
        fs::write(folder.path().join("table"), vec![7; 100_000]).unwrap();
        let bytes = folder_bytes(folder.path());
        assert!((100_000..1_000_000).contains(&bytes), "{bytes}");
    }
}
