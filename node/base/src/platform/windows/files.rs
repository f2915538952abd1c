//! The identity and the durability of files.

use std::fs::{self, File, Metadata, OpenOptions};
use std::os::windows::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{io, thread};

use winsafe::co::{ERROR, FILE_FLAG};

/// The file in a data folder with the id of the process that has locked the folder. Other processes
/// cannot read the locked file itself.
pub const PID_FILE: &str = "lock.pid";

/// Returns `None`, because only its space limits the number of files on a disk.
pub const fn free_inodes(_folder: &Path) -> Option<u64> {
    None
}

/// The errors of a file system that lacks a function.
pub(super) const UNSUPPORTED: &[ERROR] = &[
    ERROR::INVALID_FUNCTION,
    ERROR::NOT_SUPPORTED,
    ERROR::INVALID_PARAMETER,
];
/// The errors for a file that another program may hold.
const HELD: &[ERROR] = &[
    ERROR::SHARING_VIOLATION,
    ERROR::LOCK_VIOLATION,
    ERROR::ACCESS_DENIED,
];
/// The pauses between the attempts for a held file.
const PAUSES_MS: [u64; 8] = [1, 5, 20, 50, 100, 200, 500, 1_000];

#[cfg(feature = "folders")]
pub(super) fn os_error(error: ERROR) -> io::Error {
    io::Error::from_raw_os_error(error.raw().cast_signed())
}

pub(super) fn is_one_of(error: &io::Error, codes: &[ERROR]) -> bool {
    codes
        .iter()
        .any(|code| error.raw_os_error() == Some(code.raw().cast_signed()))
}

/// Repeats a change while another program holds its file. Virus scanners and the search index open
/// each new file for a moment.
pub fn retry_held<T>(mut change: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for pause_ms in PAUSES_MS {
        match change() {
            Err(error) if is_one_of(&error, HELD) => thread::sleep(Duration::from_millis(pause_ms)),
            done => return done,
        }
    }
    change()
}

/// Moves a file or a folder, and replaces a file at the new path.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    retry_held(|| fs::rename(&from, &to))
}

/// Returns a full path without links, in the form that users type. The standard library adds `\\?\`
/// again where a path needs it.
pub fn real_path(path: impl AsRef<Path>) -> io::Result<PathBuf> {
    let path = fs::canonicalize(path)?;
    let rest = path.to_str().and_then(|it| it.strip_prefix(r"\\?\"));
    Ok(match (rest, rest.and_then(|it| it.strip_prefix(r"UNC\"))) {
        (_, Some(share)) => format!(r"\\{share}").into(),
        (Some(rest), None) if Path::new(rest).is_absolute() => rest.into(),
        _ => path,
    })
}

/// Returns options that open directories, too.
fn any_entry() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.custom_flags(FILE_FLAG::BACKUP_SEMANTICS.raw());
    options
}

/// Returns the volume and the index of a file. NTFS counts the reuses of a record in the index.
pub fn file_number(path: &Path) -> io::Result<(u64, u64)> {
    number_of(&any_entry().access_mode(0).open(path)?)
}

pub(super) fn number_of(file: &File) -> io::Result<(u64, u64)> {
    let found = winapi_util::file::information(file)?;
    Ok((found.volume_serial_number(), found.file_index()))
}

/// Returns `None`. Backups restore creation times, and NTFS gives a renamed file the time of the
/// file that had its name before.
pub const fn birth_time(_: &Metadata) -> Option<SystemTime> {
    None
}

/// Returns zero, because the standard library does not report change times.
pub const fn changed(_: &Metadata) -> (i64, i64) {
    (0, 0)
}

/// Returns the disk space that a file uses, in bytes.
pub fn allocated(metadata: &Metadata) -> u64 {
    metadata.len()
}

/// Opens a file that another part of the program writes, to flush it. This needs write access.
pub fn open_to_flush(path: impl AsRef<Path>) -> io::Result<File> {
    retry_held(|| OpenOptions::new().write(true).open(&path))
}

/// Makes a file durable.
pub fn flush_file(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// Flushes a directory, except on a network share or without the right to write, as in `C:\`.
pub(crate) fn flush_folder(folder: &Path) -> io::Result<()> {
    match any_entry()
        .write(true)
        .open(folder)
        .and_then(|it| it.sync_all())
    {
        Err(error)
            if is_one_of(&error, UNSUPPORTED) || is_one_of(&error, &[ERROR::ACCESS_DENIED]) =>
        {
            Ok(())
        }
        flushed => flushed,
    }
}

/// Fills `bytes` from a position of the file.
pub fn read_at(file: &File, mut bytes: &mut [u8], mut position: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        let count = FileExt::seek_read(file, bytes, position)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        bytes = bytes.split_at_mut(count).1;
        position += count as u64;
    }
    Ok(())
}

/// Writes all bytes at a position of the file.
pub fn write_at(file: &File, mut bytes: &[u8], mut position: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        let count = FileExt::seek_write(file, bytes, position)?;
        if count == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        bytes = bytes.split_at(count).1;
        position += count as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rename_waits_for_a_virus_scanner() {
        let folder = tempfile::tempdir().unwrap();
        let (old, new) = (folder.path().join("old"), folder.path().join("new"));
        fs::write(&old, "1").unwrap();
        let number = file_number(&old).unwrap();
        let mut scanner = OpenOptions::new().read(true).share_mode(0).open(&old).ok();
        retry_held(|| fs::rename(&old, &new).inspect_err(|_| scanner = None)).unwrap();
        assert!(scanner.is_none());
        fs::copy(&new, &old).unwrap();
        assert_eq!(file_number(&new).unwrap(), number);
        assert_ne!(file_number(&old).unwrap(), number);
    }
}
