//! The properties of file systems, and the programs that use their files.

use std::fs::File;
use std::io;
use std::os::windows::fs::OpenOptionsExt;
use std::time::SystemTime;

use meshwork_folder::{FileMode, FolderPath};
use winsafe::co::{ERROR, FILE_SHARE};

use super::directory::{OpenDirectory, unfollowed};
use super::files::is_one_of;
use crate::platform::{Beneath, DiskEntry};

/// Whether [`DiskEntry::changed_ns`] reveals a change that keeps the length and the date.
pub const HAS_CHANGE_TIMES: bool = false;

/// Whether only a disk that stores modes can close a file to other users.
pub const NEEDS_MODES_TO_RESTRICT: bool = false;

/// Finds the files that local programs have open for writing.
#[derive(Debug, Default)]
pub struct OpenWriters(());

impl OpenWriters {
    /// Whether a program has a file open for writing. The system then refuses a reader that
    /// excludes writers.
    pub fn has(&mut self, folder: &Beneath, path: &FolderPath, _: &DiskEntry) -> bool {
        let shared = FILE_SHARE::READ | FILE_SHARE::DELETE;
        let opened = folder.folder(path.parent().as_ref()).and_then(|parent| {
            let path = parent.path_of(path.file_name())?;
            unfollowed().read(true).share_mode(shared.raw()).open(path)
        });
        opened.is_err_and(|error| is_one_of(&error, &[ERROR::SHARING_VIOLATION]))
    }

    /// Returns no files, because the system has no list of them.
    pub const fn within(&mut self, _: &Beneath) -> Vec<FolderPath> {
        Vec::new()
    }
}

/// Whether the disk is a local one with NTFS. On FAT and ReFS, a move changes the index of a file.
pub(crate) fn has_lasting_numbers(root: &OpenDirectory) -> bool {
    let mut name = String::new();
    let asked = winsafe::GetVolumePathName(&root.path.to_string_lossy()).and_then(|volume| {
        winsafe::GetVolumeInformation(Some(&volume), None, None, None, None, Some(&mut name))
    });
    asked.is_ok() && name == "NTFS" && !is_remote(root)
}

/// Whether the directory is on a share. The resolved path of a mapped drive has this form, too.
pub(crate) fn is_remote(root: &OpenDirectory) -> bool {
    root.path.to_string_lossy().starts_with(r"\\?\UNC\")
}

/// Returns `false`, because only an administrator may flush a volume.
pub(crate) const fn can_flush_together(_: &OpenDirectory) -> bool {
    false
}

pub(crate) fn begin_flush(file: &File) -> io::Result<()> {
    file.sync_all()
}

pub(crate) fn flush_together(root: &OpenDirectory) -> io::Result<()> {
    root.flush()
}

/// Changes the time of an open file, and returns it with the precision of its disk, in nanoseconds
/// since 1970.
pub fn disk_time(file: &File) -> io::Result<i64> {
    file.set_modified(SystemTime::now())?;
    Ok(DiskEntry::of_file(file)?.modified_ns)
}

/// Fails, because files have no modes.
pub fn set_executable(_: &File, _: FileMode) -> io::Result<()> {
    let reason = "Windows has no file modes";
    Err(io::Error::new(io::ErrorKind::Unsupported, reason))
}
