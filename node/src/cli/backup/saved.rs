//! A backup as a restore reads it, from a file or an archive.

use std::collections::BTreeSet;
use std::io::Read;

use clap::Args;
pub(crate) use meshwork_node::internals::backup::RestoreMode;
use meshwork_node::internals::backup::{MeshRecords, decode};
pub(crate) use meshwork_store::content::ContentId as SavedContent;
use meshwork_sync::{Item, Key, SeenRecord};
use serde_json::Value as Json;

use crate::cli::age_file::IdentityArgs;
use crate::cli::exit::{Exit, Failure};
use crate::cli::selection::Selection;

/// The options for reading a backup.
#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    #[command(flatten)]
    pub(crate) identities: IdentityArgs,
    /// Restore an archive as it was at this time, such as 2h for two hours ago, or 2026-12-24T18:00:00Z
    #[arg(long, value_parser = crate::cli::undelete::past, value_name = "TIME", allow_hyphen_values = true)]
    pub(crate) at: Option<u64>,
    /// Restore the readable part of a file that is cut off, or of a damaged archive
    #[arg(long)]
    pub(crate) partial: bool,
    /// Accept a file that was changed on purpose, although its checksum no longer matches
    #[arg(long)]
    pub(crate) edited: bool,
}

/// The parts of a backup that a restore holds in memory.
#[derive(Default)]
pub(crate) struct SavedHead {
    /// The time of the backup, in milliseconds since 1970.
    pub(crate) saved_ms: u64,
    /// The encoded [`MeshRecords`]. Files of earlier releases have none.
    pub(crate) mesh: Option<Vec<u8>>,
    /// The state of the strong group.
    pub(crate) strong: Option<Vec<u8>>,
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
    dyn Fn(SavedContent, &mut dyn Read) -> Result<(), Failure> + Sync + 'a;

/// A backup that can be read several times.
pub(crate) trait SavedBackup: Sync {
    /// The name of the backup in messages.
    fn name(&self) -> &str;

    fn head(&self) -> &SavedHead;

    /// Whether the contents were checked when the backup was opened.
    fn has_verified_contents(&self) -> bool {
        false
    }

    /// Visits the entries, and fails at damage. Except in [`RestoreMode::Merge`], each selected key
    /// comes once, with all its deltas joined. Other keys may be skipped.
    fn entries(
        &self,
        only: &[Selection],
        mode: RestoreMode,
        visit: &mut dyn FnMut(SavedEntry) -> Result<(), Failure>,
    ) -> Result<(), Failure>;

    /// Visits those of the wanted contents that the backup has, possibly on several threads. The
    /// caller checks their hashes.
    fn contents(
        &self,
        wanted: &BTreeSet<SavedContent>,
        visit: &VisitContent<'_>,
    ) -> Result<(), Failure>;
}

impl SavedHead {
    /// Decodes the records of the mesh.
    pub(crate) fn records(&self) -> Result<Option<MeshRecords>, Failure> {
        let message = "the records of the mesh in this backup are damaged, or from a later release";
        let read = |bytes| decode(bytes).ok_or_else(|| Failure::new(Exit::Refused, message));
        self.mesh.as_deref().map(read).transpose()
    }
}
