//! The files that local programs have open for writing.
//!
//! Linux lists them in `/proc`, for the programs that the user of the node may inspect.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Instant;

use meshwork_folder::FolderPath;

use crate::platform::{Beneath, DiskEntry};

/// A recent list of the descriptors that are open for writing.
#[derive(Debug, Default)]
pub struct OpenWriters {
    /// Each descriptor in `/proc`, with the path of its file.
    open: Vec<(PathBuf, PathBuf)>,
    valid_until: Option<Instant>,
}

/// A list is used for this multiple of the time that it took to read it.
const REUSED_FOR: u32 = 10;

impl OpenWriters {
    /// Whether a program has a file open for writing.
    pub fn has(&mut self, _: &Beneath, path: &FolderPath, entry: &DiskEntry) -> bool {
        // A program in a container knows the file under another path, but with the same name.
        self.list().iter().any(|(descriptor, target)| {
            target.file_name().map(OsStrExt::as_bytes) == Some(path.file_name())
                && fs::metadata(descriptor).is_ok_and(|found| found.ino() == entry.inode)
        })
    }

    /// Returns the open files in a folder.
    pub fn within(&mut self, folder: &Beneath) -> Vec<FolderPath> {
        let targets = self
            .list()
            .iter()
            .filter_map(|(_, target)| target.strip_prefix(folder.path()).ok());
        targets
            .filter_map(|path| FolderPath::new(path.as_os_str().as_bytes()).ok())
            .collect()
    }

    fn list(&mut self) -> &[(PathBuf, PathBuf)] {
        let begun = Instant::now();
        if self.valid_until.is_none_or(|until| until <= begun) {
            let entries = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten();
            let descriptors =
                entries("/proc".into()).flat_map(|process| entries(process.path().join("fd")));
            // The mode of the link is that in which the file was opened.
            let writing =
                descriptors.filter(|it| it.metadata().is_ok_and(|link| link.mode() & 0o200 != 0));
            let open = writing.filter_map(|it| Some((it.path(), fs::read_link(it.path()).ok()?)));
            self.open = open.filter(|(_, target)| target.is_absolute()).collect();
            self.valid_until = Some(begun + begun.elapsed() * REUSED_FOR);
        }
        &self.open
    }
}
