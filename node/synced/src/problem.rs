//! The reasons why a folder, or a file in it, is not in sync.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use meshwork_node::{FileError, RequestError};
use meshwork_sync::{InvalidKey, KeepNamespace, ReadError};

/// A folder cannot be synced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FolderFailure {
    /// The path is not absolute, or leads through a link.
    #[error("{} is not the full path of a folder", .0.display())]
    NotAPath(PathBuf),
    /// The name of a chosen subfolder is no path within the folder.
    #[error("{0} is no subfolder: name it from the top of the synced folder, such as 2026/videos")]
    NoSubfolder(String),
    /// The folder does not exist.
    #[error("there is no folder {}", .0.display())]
    Missing(PathBuf),
    /// The marker of the folder is gone.
    #[error(
        "the file .meshwork/folder.json is missing, so nothing is changed or deleted here. Mount the disk of the folder, or begin anew with `meshwork folder sync`"
    )]
    NoMarker,
    /// The records or the mesh were restored from a backup, so the folder has to be opened again.
    #[error("the records of this folder were replaced")]
    Replaced,
    /// Another process syncs the folder.
    #[error("another node already syncs this folder")]
    InUse,
    /// The folder is synced with other files already.
    #[error(
        "this folder is in sync with {target} already: stop that first with `meshwork folder stop`"
    )]
    OtherTarget {
        /// The other files in the mesh.
        target: String,
    },
    /// The folder has belonged to another mesh.
    #[error(
        "this folder was in sync with another mesh: delete its hidden folder .meshwork to begin anew"
    )]
    OtherMesh,
    /// One of two synced folders contains the other.
    #[error("one folder cannot contain another synced one: {} is in sync already", .0.display())]
    Nested(PathBuf),
    /// The folder contains the data folder of the node, or is within it.
    #[error("the data folder of the node cannot be synced: {}", .0.display())]
    DataFolder(PathBuf),
    /// The folder has not asked about deleted files.
    #[error("no files of this folder wait for a decision: see `meshwork folder status`")]
    NoQuestion,
    /// The folder has no placeholders.
    #[error(
        "this folder has no placeholders, because it syncs the content of all files: run `meshwork folder sync` with --on-demand to change this"
    )]
    HasAllFiles,
    /// A file has no other version to delete.
    #[error("{0} is not one of several versions of a file: see `meshwork folder status`")]
    NoConflict(String),
    /// The folder is paused, or has failed.
    #[error(
        "this folder is paused or has failed: run `meshwork folder resume`, or see `meshwork folder status`"
    )]
    Closed,
    /// The wanted time is older than the history, which lasts for this time.
    #[error(
        "this time is older than the history of these files ({}): see `meshwork folder trash`, or restore a backup",
        humantime::format_duration(*.0)
    )]
    BeforeHistory(Duration),
    /// The replicas with the history do not answer.
    #[error(
        "no server with the history of these files answers: see `meshwork status`, or restore single files with `meshwork undelete`"
    )]
    NoHistory,
    /// A rewind names a key that is no file of its folder.
    #[error("{0} is no file of this folder: pass the files of `GET /v1/folders/rewind`")]
    OtherFolder(String),
    /// No synced folder has this path.
    #[error("{} is not in sync: see `meshwork folder list`", .0.display())]
    Unknown(PathBuf),
    /// The target is not valid.
    #[error(transparent)]
    Target(#[from] InvalidKey),
    /// The node cannot mirror the namespace.
    #[error(transparent)]
    Namespace(#[from] KeepNamespace),
    /// The node has stopped.
    #[error("the node has stopped")]
    Stopped,
    /// The error of the system.
    #[error("{0}")]
    Io(String),
}

impl From<SyncFailure> for FolderFailure {
    fn from(error: SyncFailure) -> Self {
        match error {
            SyncFailure::NotMounted => Self::NoMarker,
            SyncFailure::Interrupted => Self::Stopped,
            SyncFailure::Changed
            | SyncFailure::NoContent
            | SyncFailure::UnknownVersion
            | SyncFailure::InUse
            | SyncFailure::LastCopy
            | SyncFailure::Metered
            | SyncFailure::Unflushed(_)
            | SyncFailure::File(_)
            | SyncFailure::Io(_) => Self::Io(error.to_string()),
        }
    }
}

impl From<io::Error> for FolderFailure {
    fn from(error: io::Error) -> Self {
        Self::Io(error.to_string())
    }
}

/// A step for one file was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SyncFailure {
    /// A user has changed the file meanwhile. The next scan finds the new state.
    #[error("the file changed meanwhile")]
    Changed,
    /// The folder was paused, or the node stops.
    #[error("interrupted")]
    Interrupted,
    /// The content for which a placeholder stands is unknown.
    #[error("no file in the mesh has the content of this placeholder any more")]
    NoContent,
    /// The reachable replicas know neither the version of the file nor its deletion.
    #[error(
        "the mesh lacks this version: the file stays until enough replicas can tell whether it was deleted"
    )]
    UnknownVersion,
    /// The content is on other machines, and the network is metered.
    #[error(
        "the content is fetched when the network is not metered any more, or by `meshwork files get`"
    )]
    Metered,
    /// A local program has the file open for writing.
    #[error(
        "a program has this file open for writing: the change from another machine waits until it is closed"
    )]
    InUse,
    /// No other member has promised to keep the content of a file that a user wants to free.
    #[error(
        "the file stays until a server has stored it, or another member in a mesh without servers: see `meshwork status`"
    )]
    LastCopy,
    /// The folder is not mounted any more.
    #[error("the folder is not mounted")]
    NotMounted,
    /// The file could not be read from the mesh, or written to it.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file has moved, but the disk may lose this in a power failure.
    #[error("the disk has failed to store the name of the file: {0}")]
    Unflushed(String),
    /// The error of the system.
    #[error("{0}")]
    Io(String),
}

impl From<io::Error> for SyncFailure {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{
            AlreadyExists, IsADirectory, NotADirectory, QuotaExceeded, StorageFull,
        };
        let kind = error.kind();
        if kind == io::ErrorKind::ResourceBusy {
            return Self::InUse;
        }
        Self::Io(if [StorageFull, QuotaExceeded].contains(&kind) {
            "the disk of the folder is full".to_owned()
        } else if [AlreadyExists, IsADirectory, NotADirectory].contains(&kind) {
            "another file or a folder is in its place".to_owned()
        } else {
            error.to_string()
        })
    }
}

/// The beginning of the message of each failure that [is unreachable](SyncFailure::is_unreachable).
pub(super) const NO_HOLDER: &str = "no reachable member has the content of this file";

impl SyncFailure {
    /// Whether the content of the file is on no member that is online.
    pub(super) const fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::File(FileError::Unreachable | FileError::ColdStorageAway { .. })
        )
    }

    /// Whether a version may have reached the mesh although its write has failed.
    pub(super) const fn may_have_written(&self) -> bool {
        matches!(self, Self::File(FileError::Write(_)) | Self::Interrupted)
    }

    /// Whether the replicas lack a version that the session of the folder has seen.
    pub(super) const fn is_behind(&self) -> bool {
        matches!(
            self,
            Self::File(FileError::Read(RequestError::Refused(ReadError::Behind)))
        )
    }

    /// Whether the failure needs no report, because the next plan takes it into account.
    pub(super) const fn is_passing(&self) -> bool {
        matches!(self, Self::Changed | Self::Interrupted | Self::NotMounted)
    }
}
