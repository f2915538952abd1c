//! The result and the kind of each error of a leaf.

use core::ffi::c_int;

use meshwork_leaf::LeafError;

use crate::answer::{FAILED, Failure, INVALID};

const QUEUE_FULL: c_int = 4;
const DENIED: c_int = 5;
const REFUSED: c_int = 6;

impl From<LeafError> for Failure {
    fn from(error: LeafError) -> Self {
        // A test compares these kinds with the constants `MESHWORK_ERROR_*` of the header.
        let (code, kind) = match error {
            LeafError::Ticket => (INVALID, 10),
            LeafError::OtherMesh(..) => (FAILED, 11),
            LeafError::NotJoined(..) => (FAILED, 12),
            LeafError::InUse(..) => (FAILED, 13),
            LeafError::Unreadable(..) => (FAILED, 14),
            LeafError::WrongKey(..) => (FAILED, 15),
            LeafError::Io(..) => (FAILED, 16),
            LeafError::Proxy => (FAILED, 17),
            LeafError::Key(..) => (INVALID, 18),
            LeafError::NotAllowed(..) => (FAILED, 19),
            LeafError::NoOwnKeys => (FAILED, 20),
            LeafError::QueueFull => (QUEUE_FULL, 21),
            LeafError::TooLarge => (INVALID, 22),
            LeafError::Unsupported => (FAILED, 23),
            LeafError::Apply(..) => (FAILED, 24),
            LeafError::Json(..) => (FAILED, 25),
            LeafError::NotSynced(..) => (FAILED, 26),
            LeafError::Denied(..) => (DENIED, 27),
            LeafError::Refused(..) => (REFUSED, 28),
            LeafError::Oversized(..) => (FAILED, 29),
            LeafError::Damaged(..) => (FAILED, 30),
            LeafError::Closed => (FAILED, 31),
            LeafError::ReadingsFull => (QUEUE_FULL, 32),
            LeafError::RefusedLog(..) => (REFUSED, 33),
            LeafError::ReadingTooLarge => (INVALID, 34),
            LeafError::TooManyLogs => (FAILED, 35),
            LeafError::TooManyKeys => (FAILED, 36),
            LeafError::NoFile(..) => (FAILED, 37),
            LeafError::NotDownloaded(..) => (FAILED, 38),
            LeafError::TransactionTooLarge => (INVALID, 39),
            LeafError::ReadAfterWrite(..) => (FAILED, 40),
            LeafError::TransactionEnded => (FAILED, 41),
            LeafError::TransactionBusy => (FAILED, 42),
            LeafError::Blocked(..) => (FAILED, 43),
            LeafError::UploadsFull { .. } => (QUEUE_FULL, 44),
            LeafError::RefusedUpload(..) => (REFUSED, 45),
            _ => return Self::failed(error),
        };
        Self::new(code, kind, error)
    }
}
