//! The identity, the permissions and the durability of files.

use crate::platform::shell::shell_word;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions};
pub use std::fs::{canonicalize as real_path, rename};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::time::SystemTime;

use rustix::io::Errno;

/// The file in a data folder with the id of the process that has locked the folder.
pub const PID_FILE: &str = "lock";

/// Returns the device and the inode of a file.
pub fn file_number(path: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(path).map(|found| (found.dev(), found.ino()))
}

/// Returns the number of files that a disk can still take, if it has such a limit.
pub fn free_inodes(folder: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(folder)
        .ok()
        .filter(|it| it.f_files > 0)?;
    // Some network file systems always report 0.
    let probe = folder.join("inode-probe");
    if found.f_ffree == 0 && File::create(&probe).is_ok() {
        return fs::remove_file(probe).ok().and(None);
    }
    Some(found.f_ffree)
}

/// Returns the creation time of a file, if its file system stores it.
pub fn birth_time(metadata: &Metadata) -> Option<SystemTime> {
    metadata.created().ok()
}

/// Returns the change time of a file.
pub fn changed(metadata: &Metadata) -> (i64, i64) {
    (metadata.ctime(), metadata.ctime_nsec())
}

/// Returns the disk space that a file uses, in bytes. It is less than the length of a sparse file.
pub fn allocated(metadata: &Metadata) -> u64 {
    metadata.blocks() * 512
}

/// Returns the permission bits of a file if all users have access to it.
///
/// Permissions of the group are the owner's decision. Kubernetes sets them on volumes for the group
/// that it assigns to the process.
pub fn exposed_mode(file: &File) -> io::Result<Option<u32>> {
    Ok(Some(file.metadata()?.mode() & 0o777).filter(|mode| mode & 0o007 != 0))
}

/// Returns the command that makes a file private.
pub fn how_to_protect(path: &Path) -> String {
    format!("chmod 600 {}", shell_word(path))
}

/// Whether any user may run a file.
pub fn is_executable(metadata: &Metadata) -> bool {
    metadata.mode() & 0o111 != 0
}

/// Makes a file executable for all users that may read it.
pub fn make_executable(file: &File) -> io::Result<()> {
    let mode = file.metadata()?.mode() & 0o777;
    file.set_permissions(fs::Permissions::from_mode(mode | ((mode & 0o444) >> 2)))
}

/// Creates or truncates a file that only its owner may read.
pub fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    options.mode(0o600).open(path)
}

/// Creates a new file with these permission bits.
pub fn create_with_mode(path: &Path, mode: u32) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(mode).open(path)
}

pub(crate) fn create_private_folders(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Closes an existing file or folder to other users, if this user owns `sample`. Otherwise an
/// administrator's command could lock out the user of a service.
///
/// A group keeps its access if it was chosen: by `chgrp`, or by the setgid bit that Kubernetes
/// sets. The default group can contain all users, as on macOS.
pub fn close_to_others(path: &Path, sample: &Path) -> io::Result<()> {
    let found = fs::metadata(path)?;
    let is_chosen =
        found.mode() & 0o2000 != 0 || found.gid() != rustix::process::getegid().as_raw();
    let open = found.mode() & if is_chosen { 0o007 } else { 0o077 };
    // The sticky bit marks a folder for all users, such as `/tmp`.
    let is_shared = found.mode() & 0o1000 != 0;
    if open == 0 || is_shared || fs::metadata(sample)?.uid() != rustix::process::geteuid().as_raw()
    {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(found.mode() & !open))
}

/// Makes a change once, because no other program can hold a file against it.
pub fn retry_held<T>(mut change: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    change()
}

/// Opens a file that another part of the program writes, to flush it.
pub fn open_to_flush(path: impl AsRef<Path>) -> io::Result<File> {
    File::open(path)
}

/// Makes a file durable. On macOS this is `F_FULLFSYNC`, or `fsync` for a network disk without it.
pub fn flush_file(file: &File) -> io::Result<()> {
    match file.sync_all() {
        Err(error) if Errno::from_io_error(&error).is_some_and(lacks_support) => {
            Ok(rustix::fs::fsync(file)?)
        }
        flushed => flushed,
    }
}

pub(crate) fn flush_folder(folder: &Path) -> io::Result<()> {
    flush_open_folder(&File::open(folder)?)
}

/// Some shares and external disks cannot flush a folder, and offer no substitute.
pub(super) fn flush_open_folder(folder: &File) -> io::Result<()> {
    match flush_file(folder) {
        Err(error) if Errno::from_io_error(&error).is_some_and(lacks_support) => Ok(()),
        flushed => flushed,
    }
}

pub(super) fn lacks_support(error: Errno) -> bool {
    [
        Errno::INVAL,
        Errno::NOSYS,
        Errno::NOTSUP,
        Errno::NOTTY,
        Errno::OPNOTSUPP,
    ]
    .contains(&error)
}

/// Fills `bytes` from a position of the file.
pub fn read_at(file: &File, bytes: &mut [u8], position: u64) -> io::Result<()> {
    FileExt::read_exact_at(file, bytes, position)
}

/// Writes all bytes at a position of the file.
pub fn write_at(file: &File, bytes: &[u8], position: u64) -> io::Result<()> {
    FileExt::write_all_at(file, bytes, position)
}
