//! The messages that only devices exchange with members. The order of fields and variants is the
//! format.
//!
//! They share a connection with the [messages of the replica](crate::ToMember). A device has at most
//! one batch of readings and one piece of a file open, so changes of state overtake both.

use core::fmt;

use meshwork_sync::Key;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::labels::Labels;
use crate::message::{Outcome, decode, encode};
use crate::readings::ReadingBatch;
use crate::revocations::Revocations;

/// The first byte of these messages, with which no message of the replica begins.
const MARK: u8 = 124;
pub const FILE_PIECE_BYTES_MAX: u32 = 256 << 10;

/// Follows the [`Hello`](crate::Hello) of a leaf that reads these messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Greeting {
    /// The digest of the last [`Revocations`] that the leaf has received.
    pub revocations: [u8; 8],
    pub report: DeviceReport,
}

/// The state of a device, for operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceReport {
    pub readings_waiting: u64,
    pub readings_dropped: u64,
    /// A bit for each [`LeafLimit`] that is near.
    pub limits: u32,
}

/// A limit that a leaf has reached, or has used by more than 80 %.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LeafLimit {
    /// The number of its keys. Delete keys, or append readings to a log.
    Keys,
    /// The memory for waiting and refused changes.
    Queue,
    /// The budget for waiting readings.
    Readings,
    /// The space on its disk, or files with readings or uploads that cannot be read. The disks of
    /// the members count, too, if they have no room for an upload.
    Disk,
    /// The rate or the quota of its ticket, or a quota on stored data that refuses an upload.
    Quota,
    /// Its rights, which do not cover a log with waiting readings, or a key that refuses an upload.
    Rights,
    /// The budget or the disk space for waiting uploads.
    Uploads,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromDevice {
    Readings(ReadingBatch),
    /// It has no answer.
    Report(DeviceReport),
    ReadFile(FileRange),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToDevice {
    /// Precedes each [`Welcome`](crate::Welcome), and is repeated when its content changes.
    Terms(DeviceTerms),
    /// The outcome of a batch of readings.
    Stored(Outcome),
    Piece(Result<FilePiece, NoFile>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceTerms {
    /// The median of the clocks of the members.
    pub day_ms: u64,
    pub labels: Labels,
    pub gateways: Gateways,
    /// `None` if the leaf has them already.
    pub revocations: Option<Revocations>,
}

/// The limited members that serve the leaves of a ticket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gateways {
    pub members: Vec<[u8; 32]>,
    pub addresses: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRange {
    pub key: Key,
    pub offset: u64,
    pub bytes: u32,
}

/// The bytes of a [`FileRange`] in the present version of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilePiece {
    /// The BLAKE3 hash of the whole content.
    pub root: [u8; 32],
    pub file_bytes: u64,
    pub is_executable: bool,
    pub data: ByteBuf,
}

/// The reason why a member sends no piece of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoFile {
    NotAllowed,
    Missing,
    /// The key or the content is on members that are unreachable.
    Unavailable,
}

impl LeafLimit {
    const NAMES: [(Self, &str); 7] = [
        (Self::Keys, "keys"),
        (Self::Queue, "queue"),
        (Self::Readings, "readings"),
        (Self::Disk, "disk"),
        (Self::Quota, "quota"),
        (Self::Rights, "rights"),
        (Self::Uploads, "uploads"),
    ];

    #[doc(hidden)]
    pub const fn bit(self) -> u32 {
        1 << self as u32
    }
}

impl fmt::Display for LeafLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = Self::NAMES.iter().find(|it| it.0 == *self);
        f.write_str(found.map_or("", |it| it.1))
    }
}

impl DeviceReport {
    pub fn near_limits(self) -> impl Iterator<Item = LeafLimit> {
        let all = LeafLimit::NAMES.into_iter().map(|it| it.0);
        all.filter(move |it| self.limits & it.bit() != 0)
    }
}

/// Encodes a [`FromDevice`] or a [`ToDevice`].
pub fn encode_marked(message: &impl Serialize) -> Vec<u8> {
    encode(&(MARK, message))
}

/// Reverses [`encode_marked`]. Returns `None` for a message of the replica.
pub fn decode_marked<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    decode(bytes.strip_prefix(&[MARK])?)
}
