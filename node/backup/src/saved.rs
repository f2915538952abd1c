//! A backup as a restore reads it, from a file or an archive.

use std::collections::BTreeSet;
use std::io::Read;

pub(crate) use meshwork_node::internals::backup::RestoreMode;
use meshwork_node::internals::backup::{MeshRecords, decode};
pub(crate) use meshwork_store::content::ContentId as SavedContent;
use meshwork_sync::{Item, Key, SeenRecord};
use serde_json::Value as Json;

use crate::age_file::Identities;
use crate::error::{BackupError, FailureKind};
use crate::selection::Selection;
use crate::transport::BackupNode;

/// The options for reading a backup.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SourceOptions {
    /// The secret keys for an encrypted backup.
    pub identities: Identities,
    /// Reads an archive as it was at this time, in milliseconds since 1970.
    pub at_ms: Option<u64>,
    /// Reads only the state that the node with this id has saved in an archive.
    pub follower: Option<String>,
    /// Reads the intact part of a file that is cut off, or of a damaged archive.
    pub partial: bool,
    /// Accepts a file that was changed on purpose, although its checksum no longer matches.
    pub edited: bool,
    /// A data folder with the credentials of a bucket.
    pub folder: Option<std::path::PathBuf>,
}

/// The parts of a backup that a restore holds in memory.
#[derive(Clone, Default)]
pub(crate) struct SavedHead {
    /// The time of the backup, in milliseconds since 1970.
    pub(crate) saved_ms: u64,
    /// The encoded [`MeshRecords`]. Files of earlier releases have none.
    pub(crate) mesh: Option<Vec<u8>>,
    /// The state of the strong group.
    pub(crate) strong: Option<Vec<u8>>,
    /// The time of that state.
    pub(crate) strong_ms: u64,
    /// The parts that the backup lacks.
    pub(crate) lacks: Vec<String>,
}

/// A part of a backup that a restore streams.
pub(crate) enum SavedEntry {
    /// The replicated state of a key.
    State(Item),
    /// The seen writes of a partition.
    Seen(SeenRecord),
    /// The values of a key without their state, from an edited file or one of an earlier release.
    Values(Key, Json),
    /// The settings of a namespace in such a file.
    Settings(String, Json),
    /// The name of a namespace for claims.
    Claims(String),
}

/// Receives the bytes of a content.
pub(crate) type VisitContent<'a> =
    dyn Fn(SavedContent, &mut dyn Read) -> Result<(), BackupError> + Sync + 'a;

/// A backup that can be read several times.
pub(crate) trait SavedBackup: Send + Sync {
    /// The name of the backup in messages.
    fn name(&self) -> &str;

    fn head(&self) -> &SavedHead;

    fn is_archive(&self) -> bool;

    /// Shows a node its saved position, before it gets writes that it may have lost by a rollback.
    fn testify(&self, node: &BackupNode) -> Result<(), BackupError>;

    /// Returns the contents that the backup has, if they were checked when it was opened.
    fn verified_contents(&self) -> Option<BTreeSet<SavedContent>> {
        None
    }

    /// Visits the entries, and fails at damage. Except in [`RestoreMode::Merge`], each selected key
    /// comes once, with all its deltas joined. Other keys may be skipped.
    fn entries(
        &self,
        only: &[Selection],
        mode: RestoreMode,
        visit: &mut dyn FnMut(SavedEntry) -> Result<(), BackupError>,
    ) -> Result<(), BackupError>;

    /// Visits those of the wanted contents that the backup has, possibly on several threads. The
    /// caller checks their hashes.
    fn contents(
        &self,
        wanted: &BTreeSet<SavedContent>,
        visit: &VisitContent<'_>,
    ) -> Result<(), BackupError>;
}

impl SavedHead {
    /// Decodes the records of the mesh.
    pub(crate) fn records(&self) -> Result<Option<MeshRecords>, BackupError> {
        let message = "the records of the mesh in this backup are damaged, or from a later release";
        let read =
            |bytes| decode(bytes).ok_or_else(|| BackupError::new(FailureKind::Refused, message));
        self.mesh.as_deref().map(read).transpose()
    }
}
