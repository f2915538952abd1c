//! The synced folders of a node.

use serde::{Deserialize, Serialize};

pub use crate::folders::{DeletedFiles, FileProblem, FolderStatus, SyncState};

/// The synced folders of a node, in the order of their paths.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SyncedFolders"))]
pub struct SyncedFolderList {
    /// The folders.
    pub folders: Vec<FolderStatus>,
}
