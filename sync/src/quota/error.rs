//! The refusal of a request that would exceed a quota.

use crate::one_line::one_line;

/// A resource of which each user has a share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum QuotaKind {
    /// The bytes of values and files.
    Bytes,
    /// The same together with tombstones, earlier versions of files, and unfinished uploads.
    History,
    /// The bytes that a user has recently added outside of prefixes with a quota.
    SharedBytes,
    /// Keys with a value.
    Keys,
    /// Projects with a key.
    Projects,
    /// Open sockets.
    Sockets,
    /// Locks, leases and workers.
    Locks,
    /// Sequences.
    Sequences,
    /// SQL queries in progress.
    Queries,
    /// The bytes of strong keys.
    StrongBytes,
    /// Open requests.
    Requests,
    /// Event streams.
    Streams,
    /// Open documents.
    Documents,
    /// The bytes of large requests and answers in progress.
    Memory,
    /// The bytes of messages on topics in a second.
    Messages,
    /// The bytes of new jobs and sagas in a day.
    Jobs,
}

/// A request would exceed a quota. Nothing has changed, and reads and deletions still work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} has reached its quota of {max} {}", one_line(.owner), .kind.unit_and_advice())]
#[non_exhaustive]
pub struct OverQuota {
    /// The resource.
    pub kind: QuotaKind,
    /// The prefix or the user that has the quota.
    pub owner: String,
    /// The quota.
    pub max: u64,
}

impl OverQuota {
    /// Creates the refusal.
    pub fn new(kind: QuotaKind, owner: impl Into<String>, max: u64) -> Self {
        let owner = owner.into();
        Self { kind, owner, max }
    }
}

impl QuotaKind {
    const fn unit_and_advice(self) -> &'static str {
        match self {
            Self::Bytes => "bytes: delete some data, or ask the operator for a larger quota",
            Self::History => {
                "bytes with history and unfinished uploads: try again later, or ask the operator for a larger quota"
            }
            Self::SharedBytes => "bytes of new shared data: delete some, or try again tomorrow",
            Self::Keys => "keys: delete some, or ask the operator for a larger quota",
            Self::Projects => "projects: delete some, or ask the operator for a larger quota",
            Self::Sockets => "sockets: close some first",
            Self::Locks => "locks, leases and workers: release some first",
            Self::Sequences => "sequences: use an existing sequence",
            Self::StrongBytes => "bytes of strong keys: delete some",
            Self::Requests => "open requests: wait for their answers",
            Self::Streams => "event streams: close some first",
            Self::Documents => "open documents: close some sockets first",
            Self::Memory => "bytes of large requests and answers: send fewer at a time",
            Self::Messages => "bytes of messages a second: try again in a second",
            Self::Jobs => "bytes of jobs and sagas a day: send less at a time, and try again later",
            Self::Queries => "queries: wait for their answers",
        }
    }
}
