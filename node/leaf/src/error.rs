//! The errors of a leaf.

use std::io;
use std::path::PathBuf;

use meshwork_crdt::ApplyOp;
use meshwork_leaf_core::{
    CHANGE_BYTES_MAX, Denial, KEYS_MAX, LOGS_MAX, READING_BYTES_MAX, Refusal,
    TRANSACTION_BYTES_MAX, TRANSACTION_CHANGES_MAX, UploadRefusal,
};
use meshwork_sync::InvalidKey;

/// A call has failed. A write that fails has changed nothing.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LeafError {
    /// The text is incomplete, or a ticket for a member.
    #[error("this is not a whole ticket for a leaf: copy the output of `meshwork invite --leaf`")]
    Ticket,
    /// The folder has a leaf of another mesh than the ticket.
    #[error("{0} belongs to another mesh than this ticket: use an empty folder")]
    OtherMesh(PathBuf),
    /// The folder has no leaf yet.
    #[error("{0} has no leaf: open it with a ticket first")]
    NotJoined(PathBuf),
    /// Another [`Leaf`](crate::Leaf) has the folder open.
    #[error("{0} is in use by another leaf: stop it, or use another folder")]
    InUse(PathBuf),
    /// The file has an unknown format, or has lost its identity and needs a ticket. It was not changed.
    #[error(
        "{0} is from a later release (upgrade), or has lost its identity (open it with a ticket)"
    )]
    Unreadable(PathBuf),
    /// The file is encrypted, and the key is missing or wrong. The file was not changed.
    #[error("{0} is encrypted, and the key is missing or wrong: open the leaf with its key")]
    WrongKey(PathBuf),
    /// The disk or the operating system has failed. Reads continue, and later writes try again.
    #[error("{0} cannot be read or written: {1}")]
    Io(PathBuf, #[source] io::Error),
    /// The address of a proxy is not of the form `http://[user:password@]host[:port]`.
    #[error("a proxy must be written as http://host:port, or http://user:password@host:port")]
    Proxy,
    /// The name is not that of a key.
    #[error(transparent)]
    Key(#[from] InvalidKey),
    /// The grants of the leaf do not cover this key.
    #[error(
        "this leaf has no such right to {0}: see `meshwork leaves limit`, or `meshwork leaves set` for a missing label. The rights of a new ticket apply after the next `sync`"
    )]
    NotAllowed(String),
    /// No grant for writing contains `{id}` or `{name}`.
    #[error(
        "this leaf has no keys of its own: its ticket needs a right such as --write 'fleet/{{id}}/'"
    )]
    NoOwnKeys,
    /// Waiting and refused changes have reached [`queue_bytes`](crate::LeafOptions::queue_bytes).
    #[error("the queue is full: write again after a sync, or dismiss refused changes")]
    QueueFull,
    /// The change is larger than 256 KiB.
    #[error(
        "a change can have at most {CHANGE_BYTES_MAX} bytes: split the value over several keys"
    )]
    TooLarge,
    /// The change has no operation, or sets a deadline.
    #[error(
        "a change needs an operation, and cannot set a deadline: give the namespace a lifetime"
    )]
    Unsupported,
    /// The operation does not fit the value.
    #[error(transparent)]
    Apply(#[from] ApplyOp),
    /// The value does not convert to or from JSON as this type.
    #[error("the value does not fit its type: {0}")]
    Json(#[from] serde_json::Error),
    /// The leaf has not synced in time, for this reason. It keeps trying.
    #[error("the leaf has not synced yet, and keeps its changes: {0}")]
    NotSynced(String),
    /// The members do not serve this leaf. It keeps its changes, and keeps trying.
    #[error(transparent)]
    Denied(Denial),
    /// The leaf has synced, but this number of changes was [refused](crate::Leaf::refused).
    #[error("the leaf has synced, apart from refused changes ({0}): read them, and dismiss them")]
    Refused(usize),
    /// The leaf has synced, apart from this key and maybe [others](crate::LeafStatus::oversized).
    #[error(
        "{0} is not up to date, because a leaf receives at most 1 MiB of a key: split the value"
    )]
    Oversized(String),
    /// The leaf has synced, but its file was damaged. This error occurs once, and names a copy.
    #[error(
        "the leaf has synced, but its file was damaged and may have lost changes: {0} is a copy"
    )]
    Damaged(PathBuf),
    /// The [`Leaf`](crate::Leaf) was dropped.
    #[error("the leaf was closed: open it again")]
    Closed,
    /// The waiting readings have used up their [budget](crate::LeafOptions::readings), or the disk.
    #[error("there is no room for further readings: append again after a sync")]
    ReadingsFull,
    /// The leaf has synced, but the members refuse the readings of this log, and maybe of
    /// [others](crate::LeafStatus::refused_logs).
    #[error(
        "the leaf has synced, apart from the readings of {0}, to which it has no right: restore the right, or let the program move or discard them"
    )]
    RefusedLog(String),
    /// The reading is larger than 64 KiB, or than half of the budget.
    #[error("a reading can have at most {READING_BYTES_MAX} bytes, and half of the budget")]
    ReadingTooLarge,
    /// 64 other logs have waiting readings.
    #[error("at most {LOGS_MAX} logs can have waiting readings: put the subject into the reading")]
    TooManyLogs,
    /// The leaf has 200,000 keys, and could not sync a further one. From a sync: its grants cover
    /// more keys, so it has delivered its changes, but cannot catch up.
    #[error(
        "a leaf can sync at most {KEYS_MAX} keys: delete some, grant fewer, or append readings to a log"
    )]
    TooManyKeys,
    /// The mesh has no file under this key.
    #[error("{0} is no file: store it with `meshwork files put`")]
    NoFile(String),
    /// The download of this key has stopped for this reason. The next call continues it.
    #[error("the download of {0} is incomplete, and continues with the next call: {1}")]
    NotDownloaded(String, String),
    /// The transaction has more than 255 changes, or more than 1 MiB.
    #[error(
        "a transaction can have at most {TRANSACTION_CHANGES_MAX} changes and {TRANSACTION_BYTES_MAX} bytes: split it"
    )]
    TransactionTooLarge,
    /// The transaction reads a key that it has written.
    #[error("this transaction has written {0}, which shows only after its end: read the key first")]
    ReadAfterWrite(String),
    /// The handle belongs to a transaction that has ended.
    #[error("the transaction has ended: write through the leaf itself")]
    TransactionEnded,
    /// The transactions of other threads have not ended within 30 s. The function was not called.
    #[error(
        "another transaction does not end: try again, and nest transactions only through their scope"
    )]
    TransactionBusy,
    /// The leaf has synced, apart from changes that wait for room. They arrive by themselves.
    #[error("the leaf has synced, apart from changes that wait, because {0}")]
    Blocked(Refusal),
    /// The [budget](crate::LeafOptions::uploads) for uploads or the disk has no room for a copy of
    /// the file, or 10,000 files wait.
    #[error(
        "the file has {bytes} bytes, and the leaf has room for a copy of {room}: {}", advice_for_room(*waiting)
    )]
    UploadsFull {
        /// The length of the file.
        bytes: u64,
        /// The length of the longest file that had room.
        room: u64,
        /// The number of waiting uploads.
        waiting: usize,
    },
    /// The leaf has synced, but the mesh refuses the upload to this key, and maybe
    /// [others](crate::Leaf::uploads). The leaf keeps trying, unless the upload is cancelled.
    #[error("the leaf has synced, apart from the upload of {0}, which waits because {1}")]
    RefusedUpload(String, UploadRefusal),
}

const fn advice_for_room(waiting: usize) -> &'static str {
    match waiting {
        0 => "free space on its disk, or raise its budget for uploads",
        _ => "upload it again after a sync, or cancel waiting uploads",
    }
}
