//! An archive in a directory.

use std::collections::BinaryHeap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use meshwork_base::platform;
use meshwork_base::wall_clock::ms_of;

use super::storage::{
    FOLDERS, LOCKS, ListedObject, OBJECT_BYTES_MAX, ObjectStorage, foreign_object, read_regular,
};
use crate::error::{BackupError, FailureKind};

pub(super) struct DirectoryStorage {
    root: PathBuf,
    block_bytes: OnceLock<u64>,
}

/// A failed run prunes afterwards, so the next run has the room.
const FULL_ADVICE: &str = "run the backup twice with a shorter --keep. The last snapshot always stays, so the disk needs room for it and for all new files";

impl DirectoryStorage {
    pub(super) const fn new(root: PathBuf) -> Self {
        Self {
            root,
            block_bytes: OnceLock::new(),
        }
    }

    /// Writes a temporary file. That of a killed writer is removed like its lock.
    fn write_part(&self, bytes: &[u8]) -> io::Result<tempfile::NamedTempFile> {
        let mut file = tempfile::NamedTempFile::with_prefix_in("part", self.root.join(LOCKS))?;
        file.as_file_mut().write_all(bytes)?;
        platform::flush_file(file.as_file())?;
        Ok(file)
    }

    /// Measures a file of one byte, because NFS and ZFS report far larger blocks than they use.
    fn measure_block(&self) -> io::Result<u64> {
        let reported = platform::allocation_granularity(&self.root)?;
        let file = self.write_part(&[1])?;
        Ok(match platform::allocated(&file.as_file().metadata()?) {
            // Windows gives only the length.
            1 => reported,
            measured => measured.min(reported),
        })
    }

    fn at<T>(
        &self,
        path: &str,
        verb: &str,
        work: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<T, BackupError> {
        let path = self.root.join(path);
        work(&path).map_err(|error| {
            if error.kind() == io::ErrorKind::InvalidData {
                return foreign_object(&path.to_string_lossy());
            }
            let is_full = matches!(
                error.kind(),
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
            );
            let message = format!("{} cannot be {verb}: {error}", path.display());
            match is_full {
                true => BackupError::new(FailureKind::Refused, message).hint(FULL_ADVICE),
                false => BackupError::new(FailureKind::Failed, message),
            }
        })
    }
}

impl ObjectStorage for DirectoryStorage {
    fn create(&self) -> Result<(), BackupError> {
        self.at("", "created", |root| {
            // A missing parent may be a disk that is not mounted.
            std::path::absolute(root)?
                .parent()
                .map(fs::metadata)
                .transpose()?;
            platform::create_private_folder(root)?;
            FOLDERS
                .iter()
                .try_for_each(|folder| platform::create_private_folder(&root.join(folder)))
        })
    }

    fn put(&self, path: &str, bytes: &[u8]) -> Result<(), BackupError> {
        self.at(path, "written", |path| {
            self.write_part(bytes)?.into_temp_path().persist(path)?;
            path.parent().map_or(Ok(()), platform::sync_folder)
        })
    }

    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, BackupError> {
        self.at(path, "read", |path| {
            if_present(read_regular(path, OBJECT_BYTES_MAX))
        })
    }

    fn has(&self, path: &str) -> Result<bool, BackupError> {
        self.at(path, "read", Path::try_exists)
    }

    /// The clients of NFS and SMB cache lookups, even failed ones. Opening a folder asks the server.
    fn has_now(&self, path: &str) -> Result<bool, BackupError> {
        self.at(path, "read", |path| {
            let folder = path.parent().unwrap_or(path);
            for entry in if_present(fs::read_dir(folder))?.into_iter().flatten() {
                if path.file_name() == Some(&entry?.file_name()) {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    fn list(&self, folder: &str) -> Result<Vec<ListedObject>, BackupError> {
        self.at(folder, "listed", |folder| {
            let mut listed = Vec::new();
            for entry in if_present(fs::read_dir(folder))?.into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                // File managers and file servers leave hidden files and folders behind.
                if let Some(found) = if_present(entry.metadata())?
                    && found.is_file()
                    && !name.starts_with('.')
                {
                    let written_ms = ms_of(found.modified()?).try_into().unwrap_or(0);
                    listed.push(ListedObject { name, written_ms });
                }
            }
            Ok(listed)
        })
    }

    fn list_after(
        &self,
        folder: &str,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>, BackupError> {
        self.at(folder, "listed", |folder| {
            let mut first = BinaryHeap::new();
            for entry in if_present(fs::read_dir(folder))?.into_iter().flatten() {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                if name.starts_with(prefix)
                    && name.as_str() > after
                    && !name.starts_with('.')
                    && if_present(entry.file_type())?.is_some_and(|it| it.is_file())
                {
                    first.push(name);
                }
                if first.len() > limit {
                    first.pop();
                }
            }
            Ok(first.into_sorted_vec())
        })
    }

    fn delete(&self, path: &str) -> Result<(), BackupError> {
        self.at(path, "deleted", |path| {
            match if_present(fs::remove_file(path))? {
                Some(()) => path.parent().map_or(Ok(()), platform::sync_folder),
                None => Ok(()),
            }
        })
    }

    fn warning(&self) -> Option<String> {
        None
    }

    fn block_bytes(&self) -> u64 {
        let known = self.block_bytes.get().copied();
        let bytes = known.or_else(|| self.measure_block().ok());
        bytes.map_or(0, |bytes| *self.block_bytes.get_or_init(|| bytes))
    }
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
