//! The operations that an archive needs from a directory or a bucket.

use crate::cli::exit::Failure;

/// Stores objects under names of the form `folder/name`. Listings show all completed changes.
pub(super) trait ObjectStorage: Send + Sync {
    /// Prepares the folders of an archive.
    fn create(&self) -> Result<(), Failure>;
    /// Writes an object atomically and durably.
    fn put(&self, path: &str, bytes: &[u8]) -> Result<(), Failure>;
    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, Failure>;
    fn has(&self, path: &str) -> Result<bool, Failure>;
    /// Lists a folder in any order. An absent folder is empty.
    fn list(&self, folder: &str) -> Result<Vec<ListedObject>, Failure>;
    /// Deletes an object durably, if it exists.
    fn delete(&self, path: &str) -> Result<(), Failure>;
}

pub(super) struct ListedObject {
    /// The name inside the folder.
    pub(super) name: String,
    /// The time of the write, by the clock of the storage.
    pub(super) written_ms: u64,
}

pub(super) const OWNER: &str = "owner";
pub(super) const SNAPSHOTS: &str = "snapshots";
pub(super) const SEGMENTS: &str = "segments";
pub(super) const INDEXES: &str = "indexes";
pub(super) const LOGS: &str = "logs";
pub(super) const CONTENTS: &str = "contents";
pub(super) const USES: &str = "uses";
pub(super) const LOCKS: &str = "locks";
pub(super) const WITNESSES: &str = "witnesses";
pub(super) const FOLDERS: [&str; 9] = [
    OWNER, SNAPSHOTS, SEGMENTS, INDEXES, LOGS, CONTENTS, USES, LOCKS, WITNESSES,
];
