//! The identity and the permissions of files.

use std::fs::{self, File, Metadata};
use std::io;
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use super::sync_folder;

/// Returns the device and the inode of a file, or zeros if the system has none.
pub fn file_number(metadata: &Metadata) -> (u64, u64) {
    cfg_select! {
        unix => (metadata.dev(), metadata.ino()),
        _ => (0, 0),
    }
}

/// Returns the permission bits of a file, or zero if the system has none.
pub fn mode_of(metadata: &Metadata) -> u32 {
    cfg_select! {
        unix => metadata.mode() & 0o777,
        _ => 0,
    }
}

/// Whether any user may run a file.
pub fn is_executable(metadata: &Metadata) -> bool {
    mode_of(metadata) & 0o111 != 0
}

/// Makes a file executable for all users that may read it.
pub fn make_executable(file: &File) -> io::Result<()> {
    let mode = mode_of(&file.metadata()?);
    #[cfg(unix)]
    file.set_permissions(fs::Permissions::from_mode(mode | ((mode & 0o444) >> 2)))?;
    Ok(())
}

/// Creates a folder that only its owner may open, durably.
pub fn create_private_folder(folder: &Path) -> io::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(folder)?;
    folder.parent().map_or(Ok(()), sync_folder)
}

/// Returns the change time of a file.
pub fn changed(metadata: &Metadata) -> (i64, i64) {
    cfg_select! {
        unix => (metadata.ctime(), metadata.ctime_nsec()),
        _ => (0, 0),
    }
}
