//! The messages with which a device uploads files. The order of fields and variants is the format.
//!
//! A device offers one file at a time, and has one request open. It sends these messages only to a
//! member that has announced [`MemberCapabilities::takes_files`].

use meshwork_sync::Key;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::message::{decode, encode};

/// Follows each [`ToDevice::Terms`](crate::ToDevice::Terms). Release 0.3.0 neither sends nor reads it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberCapabilities {
    pub takes_files: bool,
}

/// The description of an upload. It is the same in each attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfferedFile {
    /// A random number, by which members recognize a retry.
    pub id: u64,
    pub key: Key,
    pub bytes: u64,
    /// The BLAKE3 hash of the content.
    pub root: [u8; 32],
    pub modified_ms: u64,
    /// The hashes of the versions that the device had seen. Other versions stay as siblings.
    pub replaces: Vec<[u8; 32]>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileRequest {
    /// Begins or continues an upload, or asks whether it is durable by now.
    Offer {
        file: OfferedFile,
        /// The number of earlier uploads that the device will offer again.
        unconfirmed: u32,
    },
    /// The next bytes of the offered file.
    Piece { id: u64, offset: u64, data: ByteBuf },
    /// Deletes the received part of a file that the device has dropped. The answer is `Interrupted`.
    Cancel { file: OfferedFile },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileAnswer {
    /// Asks for the piece at this offset.
    Continue {
        offset: u64,
    },
    /// The mesh has the file durably, so the device drops its copy.
    Saved,
    /// A majority has the key, and the content is on its way to other members.
    Copying,
    /// The member has the file, but reaches no majority.
    Held,
    /// The device has used up the rate or the quota of its ticket.
    Throttled {
        wait_ms: u64,
    },
    /// The member cannot continue at present. The device offers the file again.
    Interrupted,
    Refused(UploadRefusal),
}

/// The reason why the mesh does not take an upload. The file stays on the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum UploadRefusal {
    /// The rights of the leaf have changed, or the key was erased.
    #[error("this leaf may no longer write the key")]
    NotAllowed,
    /// The key has another kind of value, or its namespace takes no files.
    #[error("the key or its namespace takes no file: delete its value, or choose another key")]
    Invalid,
    /// The file would exceed a quota on stored data.
    #[error("a quota is used up: delete some data, or ask for a larger quota")]
    Quota,
    /// No reachable member has room for the file.
    #[error("the disks of the members are full: delete some data, or ask their operator for room")]
    DiskFull,
    /// The copy on the device cannot be read, or differs from its hash.
    #[error("the copy of the file is damaged: upload it again, and check the disk of this device")]
    Damaged,
    /// The connected member runs release 0.3.0 or an earlier one.
    #[error("its member takes no files: upgrade the members")]
    OldMember,
    /// The key has another file, and the leaf has only the right to append.
    #[error(
        "another file has this name, and a right to append replaces no file: cancel the upload, and choose another name"
    )]
    NameTaken,
}

/// At 1 Mbit/s, a change of state waits for a second behind a piece of this size.
pub const UPLOAD_PIECE_BYTES_MAX: u32 = 128 << 10;
/// Maximum length of [`OfferedFile::replaces`].
pub const REPLACED_VERSIONS_MAX: usize = 32;
/// The first byte of these messages, with which no other message begins.
const MARK: u8 = 122;

impl FileRequest {
    pub fn encode(&self) -> Vec<u8> {
        encode(&(MARK, self))
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes.strip_prefix(&[MARK])?)
    }
}

impl FileAnswer {
    pub fn encode(&self) -> Vec<u8> {
        encode(&(MARK, self))
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes.strip_prefix(&[MARK])?)
    }
}
