//! The synced folders of a node.

use serde::{Deserialize, Serialize};

use super::bytes::Bytes;
pub use meshwork_synced::{DeletedFiles, FileProblem, FolderStatus, OldFiles, SyncState};

/// The synced folders of a node, in the order of their paths.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SyncedFolders"))]
pub struct SyncedFolderList {
    /// The folders.
    pub folders: Vec<FolderStatus>,
}

/// The changes that return a synced folder to an earlier time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FolderRewind"))]
pub struct FolderRewind<F = RewoundFile> {
    /// The files that differ from their state at that time, in the order of their names.
    pub files: Vec<F>,
    /// The files that stay as they are, although they may differ from their state at that time.
    #[serde(default)]
    pub kept: Vec<UnrewoundFile>,
    /// The time from which the history has no gap, in milliseconds since 1970. If it is later than the
    /// wanted time, or absent because a server cannot tell, `files` has no deletions, and may lack files
    /// that were deleted since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_since_ms: Option<u64>,
}

/// The result of a rewind.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AppliedRewind {
    /// The files whose change has failed or was skipped.
    pub kept: Vec<UnrewoundFile>,
}

/// A file that a rewind leaves as it is.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnrewoundFile {
    /// The key of the file.
    pub key: Bytes<'static>,
    /// The reason.
    pub reason: String,
}

/// A file that differs from its state at an earlier time.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RewoundFile {
    /// The key of the file.
    pub key: Bytes<'static>,
    /// The change that the file needs.
    pub action: RewindAction,
    /// The version in the history. Absent for `delete` and `resolve`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "String"))]
    pub version: Option<String>,
    /// Present if the history has thinned out the version of that time: the earlier time at which
    /// `version` was replaced, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "u64"))]
    pub replaced_ms: Option<u64>,
    /// For `resolve`, the hashes of the versions to delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub hashes: Option<Vec<String>>,
}

/// The change that returns a file to an earlier time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RewindAction {
    /// The file has changed since.
    Replace,
    /// The file was deleted since.
    Restore,
    /// The file was created since.
    Delete,
    /// The file has gained concurrent versions since.
    Resolve,
}
