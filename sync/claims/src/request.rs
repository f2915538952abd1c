//! The requests of applications, and their results.

use meshwork_sync::{InvalidKey, Key, SetNamespace, WriteError};

/// The maximum length of a claimed value: 16 KiB.
pub const VALUE_BYTES_MAX: usize = 16 << 10;

/// A request of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimRequest {
    /// Proposes a value for a key.
    Claim(Key, Vec<u8>, PublishedValue),
    /// Waits until the first epoch is open.
    Open,
    /// Opens a new epoch with the votes of the reachable acceptors, even if they are no majority.
    Recover,
}

/// The value of the ordinary key, which stands in for lost votes after a recovery.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum PublishedValue {
    /// The caller has not read the key.
    Unread,
    /// The result of the read.
    Read(Option<Vec<u8>>),
}

impl PublishedValue {
    pub(crate) fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Read(value) => value.as_deref(),
            Self::Unread => None,
        }
    }
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimDone {
    /// The decided value.
    Decided(Vec<u8>),
    /// The decided value, and the write with which a voter has stored it at a quorum of replicas.
    Published(Vec<u8>, meshwork_crdt::Dot),
    /// The caller has to repeat the claim with [`PublishedValue::Read`].
    NeedsPublished,
    /// The requested epoch is open.
    Opened,
}

/// A claim was not answered, or its namespace was not created. Repeating the request is safe.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClaimError {
    /// The name is not that of a key.
    #[error(transparent)]
    Key(#[from] InvalidKey),
    /// The namespace was not created for claims, or this node has not heard of it yet.
    #[error(
        "this node knows no namespace {0} for claims. Create it: `meshwork namespace create {0} --claims`"
    )]
    NoNamespace(String),
    /// The value has this number of bytes, which is more than 16 KiB.
    #[error(
        "the value has {0} bytes, and a claim has at most {VALUE_BYTES_MAX}: claim an id, and store the data under it"
    )]
    TooLarge(usize),
    /// This node is a limited member with only these rights.
    #[error(
        "this node is limited: it may only {0}. To change that, run `meshwork members limit` on another member"
    )]
    NotAllowed(String),
    /// This node knows no voter.
    #[error(
        "claims need a running voter: a node that was set up with --voter, or with `Builder::voter`"
    )]
    NoVoter,
    /// No majority has answered in time. This request has not proposed its value.
    #[error(
        "too few voters answered in time, or they are being replaced. Try again, and run `meshwork doctor` on each voter if this lasts"
    )]
    Unavailable,
    /// The value may have won, or may still win.
    #[error(
        "the outcome is unknown, because too few members answered in time: repeat the claim with the same value"
    )]
    Unknown,
    /// The value was decided, but reads and backups lack it until the claim is repeated.
    #[error(
        "the value was decided, but this node cannot store its key ({0}): repeat the claim later, or on another member"
    )]
    NotStored(WriteError),
    /// Too many claims are in progress on this node. Nothing has changed.
    #[error("this node has too many open claims; nothing has changed. Try again")]
    Busy,
    /// Too many acceptors have a damaged record for this key.
    #[error(
        "the voters' records of this claim are damaged: `meshwork strong recover --claims` continues without them"
    )]
    Damaged,
    /// The namespace to create has ordinary keys, is strong, or is reserved.
    #[error(
        "{0} cannot hold claims, because it has ordinary keys, is strong or is reserved: choose another name"
    )]
    InUse(String),
    /// The namespace was not created, because this member runs a release without claims.
    #[error("the member {0} runs a release without claims: upgrade or remove it first")]
    NeedsUpgrade(String),
    /// The record of the namespace was not stored.
    #[error(transparent)]
    Namespace(#[from] SetNamespace),
    /// The value breaks a rule of its schema. Nothing has changed.
    #[error(transparent)]
    Schema(Box<meshwork_sync::SchemaViolation>),
}
