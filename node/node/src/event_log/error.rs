//! The failures of event logs.

use meshwork_sync::{InvalidKey, ReadError, WriteError};

use crate::mesh::RequestError;

/// A request about an [`EventLog`](crate::EventLog) failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// The name of the stream or of the projection is invalid. The caller is at fault.
    #[error(transparent)]
    Name(#[from] InvalidKey),
    /// The write failed. The error says whether the entry was written nevertheless.
    #[error(transparent)]
    Write(#[from] RequestError<WriteError>),
    /// The entries cannot be read at this consistency level. Try again.
    #[error(transparent)]
    Read(#[from] RequestError<ReadError>),
    /// The value is too long. The caller is at fault, and nothing was written.
    #[error(
        "the entry has {bytes} bytes, and can have at most {bytes_max}: store long data as a file, and its name in the entry"
    )]
    TooLarge {
        /// The length of the value in JSON.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// An entry or the state of a projection cannot be written as JSON. The caller is at fault.
    #[error("the value cannot be written as JSON: {reason}")]
    Json {
        /// The message of `serde_json`.
        reason: String,
    },
    /// The stored snapshots of a projection have a state of another type. Nothing has changed.
    #[error(
        "the snapshots in {key} do not fit the state of this projection ({reason}): give a changed projection a new name"
    )]
    Snapshot {
        /// The key of the snapshots.
        key: String,
        /// The message of `serde_json`.
        reason: String,
    },
    /// The receipt is that of another consumer or prefix. The caller is at fault, and nothing was
    /// confirmed.
    #[error(
        "this receipt belongs to another consumer: confirm a batch with the name and the prefix that have read it"
    )]
    ForeignReceipt,
    /// A projection or a new consumer cannot continue, because some keys may be on unreachable
    /// members only. Try again later.
    #[error(
        "no reachable member has all entries in {missing} of 4096 partitions: to continue without a network, mirror the namespace on this node"
    )]
    Incomplete {
        /// The number of partitions that no reachable member has completely.
        missing: usize,
    },
}

impl LogError {
    pub(super) const STOPPED: Self = Self::Read(RequestError::Stopped);

    pub(super) fn json(error: serde_json::Error) -> Self {
        let reason = error.to_string();
        Self::Json { reason }
    }
}
