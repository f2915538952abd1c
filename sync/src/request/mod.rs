//! The requests of applications to the engine, and their results.

pub(crate) mod lifetime;
pub(crate) mod lists;
pub(crate) mod silence;
pub(crate) mod work;

use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use meshwork_crdt::{ApplyOp, CausalContext, Dot, Object, Op};

use crate::key::Key;
use crate::one_line::one_line;
use crate::quota::error::OverQuota;
use crate::request::lifetime::Expires;
use crate::request::work::Work;
use crate::violation::SchemaViolation;

/// The id of a request.
///
/// The caller chooses it, and the answer repeats it.
pub type RequestId = u64;

/// The consistency level of a request: the replicas that must take part before the request is
/// answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// This node alone, which needs no network. If it has no copy of the key, it first fetches one
    /// from a replica.
    Local,
    /// One replica if one is reachable, and otherwise this node alone. This is the default.
    ///
    /// [`Found::stale`] and [`Written::acknowledged`] tell the two cases apart.
    #[default]
    Any,
    /// On a server, a quorum if it answers within half a second, and otherwise this node alone. On
    /// other nodes, the same as [`Self::Any`]. This is the default of the HTTP API.
    ///
    /// A request sees the earlier writes at this level on all servers, unless [`Found::stale`] is
    /// set or [`Written::acknowledged`] is 0.
    Auto,
    /// One replica of the key.
    One,
    /// More than half of the key's replicas.
    Quorum,
    /// Every replica of the key.
    All,
}

impl Level {
    /// The minimum number of replicas, out of `replicas`, that must take part.
    #[must_use]
    pub const fn needed(self, replicas: usize) -> usize {
        match self {
            Self::Local | Self::Any | Self::Auto => 0,
            Self::One => 1,
            Self::Quorum => replicas / 2 + 1,
            Self::All => replicas,
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Local => "local",
            Self::Any => "any",
            Self::Auto => "auto",
            Self::One => "one",
            Self::Quorum => "quorum",
            Self::All => "all",
        })
    }
}

/// The text is not a consistency level.
///
/// The caller is at fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a consistency level must be auto, any, local, one, quorum or all")]
pub struct ParseLevel;

impl FromStr for Level {
    type Err = ParseLevel;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        [
            Self::Auto,
            Self::Any,
            Self::Local,
            Self::One,
            Self::Quorum,
            Self::All,
        ]
        .into_iter()
        .find(|level| level.to_string() == text)
        .ok_or(ParseLevel)
    }
}

/// A change of one key by one operation.
#[derive(Clone, Debug)]
pub struct Write {
    /// The key.
    pub key: Key,
    /// The operation on its value.
    pub op: Op,
    /// The consistency level.
    pub level: Level,
    /// The maximum time until the answer.
    pub timeout: Duration,
}

/// A change of one key by any number of operations.
#[derive(Clone, Debug)]
pub struct KeyChange {
    /// The key.
    pub key: Key,
    /// The operations, or the function that requests them.
    pub work: Work,
    /// The new deadline of the key.
    pub expires: Expires,
    /// The consistency level.
    pub level: Level,
    /// The maximum time until the answer.
    pub timeout: Duration,
}

impl From<Write> for KeyChange {
    fn from(write: Write) -> Self {
        let Write {
            key,
            op,
            level,
            timeout,
        } = write;
        Self {
            key,
            work: op.into(),
            expires: Expires::default(),
            level,
            timeout,
        }
    }
}

/// A read of one key.
#[derive(Clone, Debug)]
pub struct Read {
    /// The key.
    pub key: Key,
    /// The version that the caller already has. The answer contains only the part that is missing
    /// from it.
    pub since: CausalContext,
    /// The consistency level.
    pub level: Level,
    /// The maximum time until the answer.
    pub timeout: Duration,
}

/// The result of an acknowledged write.
///
/// The write is durable on as many replicas as its consistency level requires, and is on its way to
/// the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The dot of the write. If there were several operations, this is the dot of the last one.
    pub dot: Dot,
    /// The number of replicas that are known to have the write durably, including this node if it
    /// is one.
    ///
    /// 0 means that this node has reached no other replica, and alone has the write, whether or not
    /// it is a replica itself. It delivers the write as soon as it reaches a replica. Only writes
    /// at [`Level::Auto`], [`Level::Any`] and [`Level::Local`] are acknowledged in this case.
    pub acknowledged: usize,
    /// Whether a replica has reported to this server that the key has a concurrent value beside the
    /// written one.
    pub has_conflict: bool,
}

impl Written {
    /// Whether nothing was written, because a function read the value and changed nothing.
    ///
    /// No dot has the counter 0.
    #[must_use]
    pub const fn is_nothing(&self) -> bool {
        self.dot.counter == 0
    }
}

/// The reason why a write was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The namespace belongs to the strong group, whose keys can only be set or deleted. The caller
    /// is at fault, and nothing has changed.
    #[error("{namespace} is a strong namespace: its keys can only be put and deleted, not merged")]
    Strong {
        /// The namespace.
        namespace: String,
    },
    /// Keys of a strong namespace do not expire. The caller is at fault, and nothing has changed.
    #[error(
        "{namespace} is a strong namespace, and its keys cannot expire: write the key with a lease instead"
    )]
    Lasting {
        /// The namespace.
        namespace: String,
    },
    /// This node knows no clock by which the key could expire. Nothing has changed.
    #[error(
        "this machine's clock is not set, and no other member has told the time, so keys with an expiry cannot be written. Set the clock"
    )]
    NoClock,
    /// Namespaces whose names begin with `meshwork.` belong to the mesh itself. The caller is at
    /// fault, and nothing has changed.
    #[error(
        "the namespace {namespace} is reserved, like all that begin with `meshwork.`: choose another"
    )]
    Reserved {
        /// The namespace.
        namespace: String,
    },
    /// This node is a limited member, and the other members would refuse the write. Nothing has
    /// changed.
    #[error(
        "this node is limited: it may only {may}. To change that, run `meshwork members limit` on another member"
    )]
    NotAllowed {
        /// The rights of this node.
        may: String,
    },
    /// The operation does not fit the value. The caller is at fault, and nothing has changed.
    #[error(transparent)]
    Apply(#[from] ApplyOp),
    /// A value exceeds its size limit. The caller is at fault, and nothing has changed.
    #[error(
        "the value has {bytes} bytes, and the limit is {bytes_max}: split it over several keys, or store it as a file"
    )]
    ValueTooLarge {
        /// The size of the value.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The object would exceed its size limit. Nothing has changed. Use more keys.
    #[error(
        "this key already holds {bytes} bytes, and the limit is {bytes_max}: delete some of its content, or use more keys"
    )]
    ObjectTooLarge {
        /// The size of the object.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The version of the key would become too long for peers to decode. Nothing has changed.
    #[error(
        "this key has had too many writers: copy its value to another key, and delete this one"
    )]
    VersionTooLarge,
    /// A member with an earlier release could not decode the key after this write. Nothing has
    /// changed.
    #[error(
        "this key has had more writers than members with an earlier release accept: upgrade all members, or use another key"
    )]
    NeedsUpgrade,
    /// Too many requests are in progress. Nothing has changed. Try again after a short time.
    #[error("this node has too many open requests: try again in a second")]
    Busy,
    /// The maximum number of deltas is waiting for peers. The engine no longer returns this error,
    /// because it replaces the deltas of an offline peer by hints.
    #[error(
        "{entries} changes are waiting for offline members: start those members, or remove them with `meshwork members remove`"
    )]
    OutboxFull {
        /// The number of deltas.
        entries: usize,
    },
    /// Too few replicas are reachable for the consistency level. Nothing has changed. Use a lower
    /// level, or try again.
    #[error(
        "only {reachable} of the {needed} replicas needed can be reached. With a lower consistency level the write is saved here and sent later"
    )]
    Unavailable {
        /// The number of reachable replicas, including this node.
        reachable: usize,
        /// The number of replicas that the level requires.
        needed: usize,
    },
    /// The deadline has passed. The write is durable on this node and will reach the replicas, but
    /// fewer of them than required have acknowledged it so far.
    #[error(
        "{acknowledged} of {needed} replicas answered in time; the write is saved here and sent later"
    )]
    Timeout {
        /// The number of replicas that have acknowledged the write.
        acknowledged: usize,
        /// The number of replicas that the level requires.
        needed: usize,
    },
    /// The write removes or changes an element that this node does not have, and too few replicas
    /// were reachable to find out whether others have it. Nothing has changed.
    ///
    /// A removal deletes the writes that its node has seen, and this node has seen none. Try again
    /// when more replicas are reachable.
    #[error(
        "this node does not have the key or element to change, and too few replicas of the key can be reached: try again when other members are online"
    )]
    NotHere,
    /// The node is leaving the mesh, and might not deliver the write. Nothing has changed. Write
    /// through another node.
    #[error("this node is leaving the mesh; write through another one")]
    Leaving,
    /// This node's record of the key is damaged. Nothing has changed. The record is repaired as
    /// soon as a replica is reachable.
    #[error(
        "this node's copy of the key is damaged; it is repaired as soon as another replica can be reached"
    )]
    Damaged,
    /// The store accepts no writes. Nothing has changed, and the write will never take effect. The
    /// exception is [`StoreFailure::Late`], after which it may still do so.
    #[error(transparent)]
    Store(#[from] StoreFailure),
    /// The disk has failed after it was given the write. It is unknown whether the write takes
    /// effect until the disk accepts writes again. Read the key then, before you write again.
    #[error(
        "the disk failed during the write, so it may have been saved or not: read the key before you write again ({failure})"
    )]
    Unknown {
        /// The failure of the disk.
        failure: StoreFailure,
    },
    /// The key is an [entry](crate::EntryId) of an event log, and has another value. The caller is
    /// at fault, and nothing has changed.
    #[error("this key is an entry of a log, and cannot be changed: append another entry")]
    WrittenOnce,
    /// The namespace holds claims, which cannot be changed.
    #[error(
        "{namespace} holds claims, which cannot be written, deleted or given an expiry: use `meshwork claim`"
    )]
    Claims {
        /// The namespace.
        namespace: String,
    },
    /// An administrator has erased the key. Nothing has changed.
    #[error("{} was erased, and accepts no writes until `meshwork erase --reopen`", one_line(.prefix))]
    Erased {
        /// The erased prefix or key.
        prefix: String,
    },
    /// The write would exceed a quota. Nothing has changed.
    #[error(transparent)]
    OverQuota(Box<OverQuota>),
    /// The value breaks a rule of its schema. Nothing has changed.
    #[error(transparent)]
    Schema(Box<SchemaViolation>),
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq)]
pub struct Found {
    /// The part that the caller lacked. Merged into the caller's copy, it gives the state that was
    /// read.
    pub object: Object,
    /// The number of replicas whose states were merged.
    pub answered: usize,
    /// Whether the answer may be outdated. In this case it is the coordinator's own copy, and too
    /// few replicas were reachable to find out whether there are later writes.
    pub stale: bool,
}

/// The reason why a read was not answered.
///
/// Reads change nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The namespace belongs to the strong group. The caller is at fault.
    #[error("{namespace} is a strong namespace: its keys are read through the voters")]
    Strong {
        /// The namespace.
        namespace: String,
    },
    /// This node is a limited member, and may not read the key.
    #[error(
        "this node is limited: it may only {may}. To change that, run `meshwork members limit` on another member"
    )]
    NotAllowed {
        /// The rights of this node.
        may: String,
    },
    /// Too many requests are in progress. Try again after a short time.
    #[error("this node has too many open requests: try again in a second")]
    Busy,
    /// The value is longer than the caller allowed. Make room for it, and read it without a limit.
    #[error("the value is too large: {bytes} bytes")]
    TooLong {
        /// The approximate size of the value.
        bytes: usize,
    },
    /// Too few replicas are reachable for the consistency level.
    #[error(
        "only {reachable} of the {needed} replicas needed can be reached. The consistency level `local` reads the copy on this node"
    )]
    Unavailable {
        /// The number of reachable replicas, including this node.
        reachable: usize,
        /// The number of replicas that the level requires.
        needed: usize,
    },
    /// This node has nothing under the key, and too few replicas were reachable to find out whether
    /// others have. Read again when more replicas are reachable.
    #[error(
        "this node does not have the key, and too few of its replicas can be reached: try again when other members are online"
    )]
    NotHere,
    /// The client has seen later writes of the key than this node has, and no replica that has them
    /// answered in time. Read again after a short time.
    #[error(
        "this node does not yet have all that this session has read or written, and no replica sent it in time: try again in a second"
    )]
    Behind,
    /// The deadline has passed.
    #[error("{answered} of {needed} replicas answered in time")]
    Timeout {
        /// The number of replicas that have answered.
        answered: usize,
        /// The number of replicas that the level requires.
        needed: usize,
    },
    /// This node's record of the key is damaged, and no other replica has answered with the key.
    #[error(
        "this node's copy of the key is damaged; it is repaired as soon as another replica can be reached"
    )]
    Damaged,
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] StoreFailure),
}

/// The reason why the store could not make a batch durable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreFailure {
    /// The disk is full. Reads continue, and writes are accepted again once there is room.
    #[error("the disk is full: delete data or free some space, and writes work again")]
    Full,
    /// The disk has not stored the batch by the request's deadline. It may still do so.
    #[error(
        "the disk did not answer in time, so the write may still happen: check whether the disk is overloaded"
    )]
    Late,
    /// The disk has failed. The node accepts no further writes, because the answers of the disk are
    /// unreliable. Restart the node on a sound disk.
    #[error(
        "the disk failed ({reason}), and this node refuses writes: restart the node on a sound disk"
    )]
    Broken {
        /// The error message.
        reason: String,
    },
    /// The disk has ended no write for a while. Writes are accepted again once it answers.
    #[error("the disk hangs: use another member until it answers again")]
    Stalled,
}
