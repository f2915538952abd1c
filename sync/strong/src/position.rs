//! Positions in the log, which voters compare to detect rollbacks.
//!
//! Raft assumes that an index and a term identify an entry and all entries before it. After a
//! rollback, a leader can use both a second time, so a position also has a checksum.

use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};

use crate::records::{Base, GroupId, VoterId};

/// An entry of a log. The index 0 stands for no entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogPosition {
    pub(crate) index: u64,
    /// The term of the entry, or 0 if it is unknown.
    pub(crate) term: u64,
    pub(crate) checksum: Option<Checksum>,
}

/// The wrapping sum of the hashes of all entries after `origin`, up to some entry.
///
/// A log from an earlier release has no checksum of its compacted entries, and begins with an origin
/// of its own. Voters adopt the greatest origin, and compare only sums with the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checksum {
    pub(crate) origin: u64,
    #[serde(with = "postcard::fixint::le")]
    pub(crate) sum: u64,
}

/// The result of looking for a position in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogMatch {
    /// The log has the entry, or has compacted its index and cannot tell.
    Fits,
    /// The log ends before the entry.
    Missing,
    OtherTerm,
    /// Only the checksum differs, which is impossible without a rollback.
    OtherContent,
}

/// The addition to a Raft message on links of version 6 or later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Seal {
    /// The entry of the sender's log on which the message relies.
    pub(crate) position: LogPosition,
    /// The last committed entry on the sender's disk. Only a rollback ends its log before it.
    pub(crate) durable: u64,
}

/// The report of a voter or learner to another, at each connection and after a mismatch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Testimony {
    /// The last entry that the sender has committed.
    pub(crate) commit: LogPosition,
    /// The latest committed entry that the sender has found missing in its own log.
    pub(crate) required: Base,
    /// The receiver's voter id, with the greatest [`Seal::durable`] that it has sent.
    pub(crate) witnessed: Option<(VoterId, u64)>,
    pub(crate) is_answer: bool,
}

/// The finding that two nodes have committed different entries at the same index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fork {
    pub(crate) group: GroupId,
    pub(crate) nodes: [NodeId; 2],
}
