//! The operations that an archive needs from a directory or a bucket.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use super::directory::DirectoryStorage;
use super::s3::BucketStorage;
use crate::error::{BackupError, FailureKind};

/// Checks the name of an archive, and does not touch its storage. The data `folder` can have the
/// credentials of a bucket. While they are missing, each request fails.
pub(crate) fn open(
    name: &str,
    folder: Option<&Path>,
) -> Result<Arc<dyn ObjectStorage>, BackupError> {
    match name.split_once("://") {
        Some(("s3", place)) => Ok(Arc::new(BucketStorage::new(place, folder)?)),
        None if !matches!(name, "" | "-") => Ok(Arc::new(DirectoryStorage::new(name.into()))),
        _ => Err(BackupError::new(
            FailureKind::Usage,
            "an archive is a directory, or s3://bucket/path",
        )),
    }
}

/// Stores objects under names of the form `folder/name`. Listings show all completed changes.
pub(crate) trait ObjectStorage: Send + Sync {
    /// Prepares the folders of an archive.
    fn create(&self) -> Result<(), BackupError>;
    /// Writes an object atomically and durably.
    fn put(&self, path: &str, bytes: &[u8]) -> Result<(), BackupError>;
    /// Like `put`, and also deletes the old version that the last call has left in a bucket.
    fn replace(&self, path: &str, bytes: &[u8]) -> Result<(), BackupError> {
        self.put(path, bytes)
    }
    /// Reads an object. An irregular or oversized object is refused as damaged, and is not read.
    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, BackupError>;
    fn has(&self, path: &str) -> Result<bool, BackupError>;
    /// Like `has`, but sees the changes of other machines at once. Its folder has to be small.
    fn has_now(&self, path: &str) -> Result<bool, BackupError> {
        self.has(path)
    }
    /// Lists a folder in any order. An absent folder is empty.
    fn list(&self, folder: &str) -> Result<Vec<ListedObject>, BackupError>;
    /// Lists the first `limit` names that begin with `prefix` and sort after `after`, in byte order.
    fn list_after(
        &self,
        folder: &str,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>, BackupError>;
    /// Deletes an object durably, if it exists.
    fn delete(&self, path: &str) -> Result<(), BackupError>;
    /// Returns a problem that earlier writes have revealed. It sends no request.
    fn warning(&self) -> Option<String>;
    /// Returns the space that the smallest object takes, or 0 if objects take only their length.
    fn block_bytes(&self) -> u64;
}

pub(crate) struct ListedObject {
    /// The name inside the folder.
    pub(crate) name: String,
    /// The time of the write, by the clock of the storage.
    pub(crate) written_ms: u64,
}

/// Reads a file. A pipe, a device or a longer file gives [`io::ErrorKind::InvalidData`].
pub(super) fn read_regular(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    // Opening a pipe would wait for its writer.
    let found = fs::metadata(path)?;
    if !found.is_file() || found.len() > bytes_max {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it is too large, or not a regular file",
        ));
    }
    let mut bytes = Vec::with_capacity(found.len().try_into().unwrap_or(0));
    File::open(path)?.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

pub(super) fn foreign_object(place: &str) -> BackupError {
    let message = format!("{place} is damaged: it is too large, or not a regular file");
    let mut error = BackupError::new(FailureKind::Refused, message);
    error.code = Some(DAMAGE.to_owned());
    error.hint("delete this object, or restore the intact parts with --partial")
}

/// The code of errors about a missing or damaged object.
pub(super) const DAMAGE: &str = "archive_damage";
pub(super) const OBJECT_BYTES_MAX: u64 = 1 << 30;

pub(crate) const OWNER: &str = "owner";
pub(crate) const SNAPSHOTS: &str = "snapshots";
pub(crate) const SEGMENTS: &str = "segments";
pub(crate) const INDEXES: &str = "indexes";
pub(crate) const LOGS: &str = "logs";
pub(crate) const CONTENTS: &str = "contents";
pub(crate) const USES: &str = "uses";
pub(crate) const LOCKS: &str = "locks";
pub(crate) const WITNESSES: &str = "witnesses";
pub(crate) const FOLDERS: [&str; 9] = [
    OWNER, SNAPSHOTS, SEGMENTS, INDEXES, LOGS, CONTENTS, USES, LOCKS, WITNESSES,
];
