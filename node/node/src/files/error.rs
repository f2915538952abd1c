//! The failures of requests about files.

use std::io;

use meshwork_store::content::StoreContent;
use meshwork_sync::{InvalidKey, ReadError, WriteError};

use crate::mesh::RequestError;
use crate::transfer::FetchContent;

/// A file could not be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The name of the file is invalid. The caller is at fault.
    #[error(transparent)]
    Key(#[from] InvalidKey),
    /// The key was not read.
    #[error(transparent)]
    Read(#[from] RequestError<ReadError>),
    /// The key was not written, or not acknowledged in time. In the second case the file is stored.
    #[error(transparent)]
    Write(#[from] RequestError<WriteError>),
    /// The key holds a value that is no file. Read it as a value.
    #[error("the key holds a value and not a file: read it with `meshwork get`")]
    NotAFile,
    /// A later release has written the file. Update this node.
    #[error("a later release of Meshwork has written this file: update this node")]
    LaterRelease,
    /// The file differs from the one that the caller expected. Nothing has changed.
    #[error("the file has changed meanwhile, or does not exist")]
    Changed,
    /// No reachable member has the missing part of the content. Try again when more members are
    /// online.
    #[error(
        "no reachable member has the content of this file: try again when more members are online, on a network that is not metered"
    )]
    Unreachable,
    /// The same, and the content is probably on cold storage that is away. Try again when it is back.
    #[error(
        "no reachable member has the content of this file: it is in cold storage on {}. Wake that machine, and try again",
        members.join(" or ")
    )]
    ColdStorageAway {
        /// The names of the cold members.
        members: Vec<String>,
    },
    /// The disk of this node has too little room, and no reachable member has room instead.
    #[error(
        "the file needs {needed} bytes, and the disk of this node has room for {free} beside its reserve. No connected member has room either: wake or add one, delete files, or free space or inodes"
    )]
    Full {
        /// The number of bytes that this node would have to store.
        needed: u64,
        /// The free space, without the part that the node reserves for keys.
        free: u64,
    },
    /// The file is longer than any can be.
    #[error("a file can have at most 16 TiB")]
    TooLarge,
    /// The upload has another length on this node than the caller assumes. Nothing has changed.
    #[error("this node has received {received} bytes of this upload")]
    OtherOffset {
        /// The number of bytes that the node has.
        received: u64,
    },
    /// Another request continues the same upload.
    #[error("another request continues this upload")]
    Busy,
    /// A disk or the source of the file has failed.
    #[error("the file could not be read or written: {reason}")]
    Io {
        /// The error of the system.
        reason: String,
    },
    /// The node has no data folder, because it is simulated.
    #[error("a simulated node stores no files")]
    Simulated,
}

impl FileError {
    /// Whether the file may still be written although the request has failed.
    pub(crate) const fn leaves_open(&self) -> bool {
        matches!(
            self,
            Self::Write(
                RequestError::Stopped
                    | RequestError::Refused(WriteError::Unknown { .. } | WriteError::Store(_))
            )
        )
    }
}

impl From<StoreContent> for FileError {
    fn from(error: StoreContent) -> Self {
        match error {
            StoreContent::Full { needed, free } => Self::Full { needed, free },
            StoreContent::TooLarge => Self::TooLarge,
            StoreContent::Busy => Self::Busy,
            StoreContent::Io(error) if error.kind() == io::ErrorKind::StorageFull => {
                Self::Full { needed: 1, free: 0 }
            }
            StoreContent::Io(error) => error.into(),
        }
    }
}

impl From<FetchContent> for FileError {
    fn from(error: FetchContent) -> Self {
        match error {
            FetchContent::NoHolder => Self::Unreachable,
            FetchContent::ColdAway(members) => Self::ColdStorageAway { members },
            FetchContent::Disk(reason) => Self::Io { reason },
            FetchContent::Room(error) => error.into(),
            FetchContent::Io(error) => error.into(),
        }
    }
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        let reason = error.to_string();
        Self::Io { reason }
    }
}
