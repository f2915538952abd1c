//! The properties of file systems.

use std::fs::File;
use std::io;

use crate::platform::OpenDirectory;

/// `MNT_LOCAL` in `sys/mount.h`.
const LOCAL: u64 = 0x1000;

pub(crate) fn has_lasting_numbers(root: &OpenDirectory) -> bool {
    is_native(root)
}

pub(crate) fn is_remote(root: &OpenDirectory) -> bool {
    rustix::fs::fstatfs(&root.0).is_ok_and(|found| u64::from(found.f_flags) & LOCAL == 0)
}

pub(crate) fn can_flush_together(root: &OpenDirectory) -> bool {
    is_native(root)
}

/// Sends a file to the cache of its drive.
pub(crate) fn begin_flush(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fsync(file)?)
}

/// Empties the cache of the drive. By `fcntl(2)`, this makes each earlier `fsync` on it durable.
pub(crate) fn flush_together(root: &OpenDirectory) -> io::Result<()> {
    root.flush()
}

/// Whether to try `RENAME_SWAP`. A driver that ignored the flag would destroy the old file.
pub(crate) fn may_exchange(root: &OpenDirectory) -> bool {
    is_native(root)
}

fn is_native(root: &OpenDirectory) -> bool {
    let name = rustix::fs::fstatfs(&root.0).map(|found| found.f_fstypename.map(i8::cast_unsigned));
    name.is_ok_and(|name| name.starts_with(b"apfs\0") || name.starts_with(b"hfs\0"))
}
