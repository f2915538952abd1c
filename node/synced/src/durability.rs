//! Makes the changes of users durable before the folder records them.
//!
//! Most programs do not flush their files. After a power cut, a record that has outlasted its file
//! would make the old or empty file look like a new edit, which undoes the saved one everywhere.

use std::collections::BTreeMap;
use std::io;

use meshwork_base::platform::{FileFlush, is_absent};
use meshwork_folder::FolderPath;

use super::open::OpenFolder;
use super::problem::SyncFailure;

impl OpenFolder {
    /// Flushes the files at some paths and their names, or their absence.
    pub(super) fn flush_all(&self, paths: &[&FolderPath]) -> Vec<Result<(), SyncFailure>> {
        let flush = FileFlush::begin(&self.folder, paths.len());
        let files = Vec::from_iter(paths.iter().map(|path| self.add_to_flush(path, &flush)));
        let together = flush.end().map_err(SyncFailure::from);

        let mut directories: BTreeMap<Option<FolderPath>, Result<(), SyncFailure>> =
            BTreeMap::new();
        let flushed = paths.iter().zip(files).map(|(path, file)| {
            file?;
            together.clone()?;

            let entry = path.marked_directory().unwrap_or_else(|| (*path).clone());
            let flush_name = || Ok(self.folder.sync_name(&entry)?);
            let directory = directories.entry(entry.parent());
            directory.or_insert_with(flush_name).clone()
        });
        flushed.collect()
    }

    pub(super) fn flush_file_at(&self, path: &FolderPath) -> io::Result<()> {
        self.add_to_flush(path, &FileFlush::Each)
    }

    fn add_to_flush(&self, path: &FolderPath, flush: &FileFlush) -> io::Result<()> {
        use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
        if path.marked_directory().is_some() {
            return Ok(());
        }

        let flushed = self.folder.open_file(path).and_then(|it| flush.add(&it));
        // Windows flushes only a handle for writing.
        let flushed = flushed.or_else(|error| match error.kind() == PermissionDenied {
            true => flush.add(&self.folder.open_to_write(path)?),
            false => Err(error),
        });

        // A file that cannot be flushed is still worth sending.
        let is_impossible = |error: &io::Error| {
            let kinds = [
                InvalidInput,
                PermissionDenied,
                ReadOnlyFilesystem,
                Unsupported,
            ];
            is_absent(error) || kinds.contains(&error.kind())
        };
        match flushed {
            Err(error) if is_impossible(&error) => Ok(()),
            flushed => flushed,
        }
    }
}
