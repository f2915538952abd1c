//! Backups, archives and restores of a [Meshwork](meshwork_node) mesh.
//!
//! A backup holds the replicated state of each key. A restore merges it, so that no write counts
//! twice beside a surviving copy. To go back, it then writes the keys anew that still differ.
//!
//! | task | type |
//! | --- | --- |
//! | back up to a directory or a bucket, once or continuously | [`ArchivePlan`] |
//! | back up to a file | [`FileBackup`] |
//! | restore into a running mesh | [`BackupSource`] |
//! | continue a mesh that has lost all servers, or test this | [`MeshRestore`], [`Drill`] |
//!
//! **All functions block,** so call them outside of asynchronous tasks. They print nothing, and
//! report their progress to a [`BackupObserver`].
//!
//! ```no_run
//! use meshwork_backup::{ArchivePlan, BackupError, BackupNode};
//!
//! # fn example(mesh: &meshwork_node::Mesh, runtime: tokio::runtime::Handle) -> Result<(), BackupError> {
//! let node = BackupNode::new(mesh, runtime)?;
//! let follower = ArchivePlan::new(node.folder(), "/mnt/nas/home")?.follow(&node)?;
//! // The application runs.
//! follower.stop()
//! # }
//! ```
#![allow(
    clippy::missing_errors_doc,
    reason = "`FailureKind` describes the errors of all functions"
)]

mod age_file;
mod archive;
mod embedded;
mod error;
mod file;
mod observer;
mod parallel;
mod restore;
mod saved;
mod selection;
mod source;
mod strong;
mod takeover;
mod transport;
mod web_agent;

pub use age_file::{Identities, Recipients};
pub use archive::{
    ArchiveFollower, ArchivePlan, ArchiveRun, SavedSpan, ShorterRetention, list_archive,
};
pub use error::{BackupError, FailureKind};
pub use file::{FileBackup, FileReport};
pub use meshwork_node::internals::backup::RestoreMode;
pub use observer::{BackupObserver, ProgressUnit};
pub use restore::{BackupSource, LeftOutKey, RestoreLosses, RestoreReport, RestoredKeys};
pub use saved::SourceOptions;
pub use selection::Selection;
pub use takeover::{Drill, MeshRestore};
pub use transport::BackupNode;

#[doc(hidden)]
pub mod internals;
