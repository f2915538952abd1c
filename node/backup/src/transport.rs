//! The way to a running node: inside this process, or over its HTTP API.

use std::fmt;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meshwork_node::internals::backup::{ArchiveProgress, BackupRequest, RestoreMode};
use meshwork_node::internals::strong::MergedStrong;
use meshwork_node::internals::values::Question;
use meshwork_node::strong::StrongStatus;
use meshwork_store::content::ContentId;
use meshwork_sync::{Key, Level, Lifetime};

use crate::error::BackupError;

/// A running node, through which a mesh is saved or restored.
#[derive(Clone)]
pub struct BackupNode {
    pub(crate) transport: Arc<dyn BackupTransport>,
    folder: PathBuf,
}

/// The requests of a backup. A node of 0.2.0 answers all that saving needs.
pub trait BackupTransport: Send + Sync {
    /// Finds the node again, which may have restarted at another address.
    fn reconnect(&self) -> Result<(), BackupError>;
    /// Returns the id of the node, and its release.
    fn identity(&self) -> Result<(String, String), BackupError>;
    /// Returns the encoded answer, which is empty if the node does not know the request.
    fn call(&self, request: BackupRequest) -> Result<Vec<u8>, BackupError>;
    /// Writes operations as one change. A chunk of a document comes alone.
    fn write(
        &self,
        key: &Key,
        change: Vec<Question>,
        lifetime: Option<Lifetime>,
        level: Level,
    ) -> Result<(), BackupError>;
    /// Opens a content. The node verifies each byte, and the reader fails if the content ends early.
    fn read_content(&self, content: ContentId) -> Result<Box<dyn Read>, BackupError>;
    /// Stores a content, or refuses it if it has another hash.
    fn write_content(&self, content: ContentId, from: &mut dyn Read) -> Result<(), BackupError>;
    /// Returns the node's view of the strong group.
    fn strong_status(&self) -> Result<StrongStatus, BackupError>;
    /// Returns the revision of the strong group, without waking it.
    fn strong_revision(&self) -> Result<u64, BackupError>;
    /// Returns the encoded state of the strong group.
    fn export_strong(&self) -> Result<Vec<u8>, BackupError>;
    /// Merges such a state. Without its time, only namespaces and keys are restored.
    fn merge_strong(
        &self,
        state: &[u8],
        mode: RestoreMode,
        saved_ms: Option<u64>,
    ) -> Result<MergedStrong, BackupError>;
    /// Reports the lag of a continuous backup.
    fn report(&self, progress: ArchiveProgress) -> Result<(), BackupError>;
}

/// Returns the node that runs on a data folder.
pub fn over_transport(folder: &Path, transport: Arc<dyn BackupTransport>) -> BackupNode {
    BackupNode {
        transport,
        folder: folder.to_owned(),
    }
}

impl BackupNode {
    /// The data folder of the node.
    pub fn folder(&self) -> &Path {
        &self.folder
    }
}

impl fmt::Debug for BackupNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BackupNode").field(&self.folder).finish()
    }
}
