//! The commands of the group's log, and their outcomes.

use core::fmt;

use meshwork_sync::Key;
use serde::{Deserialize, Serialize};

use super::backup::ReadBackup;

/// A session: a client of the group that lives as long as the leader receives messages from it.
///
/// A session makes retries safe, holds locks, and can own keys. When it ends, its locks are
/// released and its keys deleted. Its number is the revision of the command that opened it, and is
/// never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId(pub u64);

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// A point in the history of the group: the number of applied commands.
///
/// The revision of a key is that of its last change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Revision(pub u64);

/// A fencing token, which grows with every grant of any lock, even if locks were deleted, a backup
/// was restored, or the group was replaced in between.
///
/// A resource that is protected by a lock refuses tokens below the greatest one it has seen.
///
/// Source: Kleppmann, "How to do distributed locking" (2016); the "sequencer" of Burrows, "The
/// Chubby lock service" (2006), section 2.4.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Token(pub u64);

/// Writes the token in decimal digits, as the protected resource compares it.
impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A command in the log of the group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Command {
    /// Opens a session. If the answer is lost, the session expires on its own.
    Open {
        /// Time without a message after which the session expires, in milliseconds.
        ttl_ms: u32,
    },
    /// A request of a session. It is applied once, no matter how often it is sent.
    Request {
        /// The session.
        session: SessionId,
        /// The number of the request within the session, starting from 1.
        sequence: u64,
        /// The client has received all answers up to this request, and will not ask for them again.
        answered: u64,
        /// The request.
        request: Request,
    },
    /// Ends a session from which the leader has received no message for its whole time to live.
    /// Only the leader proposes this command.
    ///
    /// The leader measures the time by its own monotonic clock, and does not count periods in which
    /// it was paused. It answers keep-alives only after it has applied all entries of earlier
    /// terms. Therefore no `Expire` from a former leader is applied after a keep-alive was
    /// answered.
    Expire {
        /// The session.
        session: SessionId,
    },
    /// Removes a session from the queue of a lock because its waiting time is over. Only the leader
    /// proposes this command.
    GiveUp {
        /// The waiting session.
        session: SessionId,
        /// The lock.
        lock: Key,
    },
    /// Skips all revisions, sessions and fencing tokens up to `count`, so that they are never
    /// issued. The leader of a group that replaces a lost one proposes this command.
    Skip {
        /// The last number to skip, below 2^62.
        count: u64,
    },
}

impl Command {
    /// Returns the approximate size of the command, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let Self::Request { request, .. } = self else {
            return SMALL_BYTES;
        };
        let values = match request {
            Request::Transact(transaction) => transaction.bytes(),
            Request::Acquire { note, .. } => note.len(),
            Request::Create { namespace } => namespace.len(),
            Request::Stage { bytes, .. } => bytes.len(),
            Request::Release { .. }
            | Request::Draw { .. }
            | Request::Close
            | Request::Restore
            | Request::Advance { .. }
            | Request::Jump { .. }
            | Request::Continue { .. } => 0,
        };
        values + SMALL_BYTES
    }
}

impl Command {
    /// Returns whether the command is unknown before version 6 of the protocol.
    pub(crate) const fn needs_v6(&self) -> bool {
        matches!(
            self,
            Self::Request {
                request: Request::Jump { .. } | Request::Continue { .. },
                ..
            }
        )
    }

    /// Returns all keys, locks and sequences in the command.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        let request = match self {
            Self::Request { request, .. } => Some(request),
            Self::Open { .. } | Self::Expire { .. } | Self::GiveUp { .. } | Self::Skip { .. } => {
                None
            }
        };
        let named = request.and_then(|request| match request {
            Request::Acquire { lock, .. } | Request::Release { lock } => Some(lock),
            Request::Draw { sequence, .. } | Request::Continue { sequence, .. } => Some(sequence),
            Request::Transact(_)
            | Request::Create { .. }
            | Request::Close
            | Request::Stage { .. }
            | Request::Restore
            | Request::Advance { .. }
            | Request::Jump { .. } => None,
        });
        let transaction = request.and_then(|request| match request {
            Request::Transact(transaction) => Some(transaction),
            Request::Acquire { .. }
            | Request::Release { .. }
            | Request::Create { .. }
            | Request::Draw { .. }
            | Request::Close
            | Request::Stage { .. }
            | Request::Restore
            | Request::Advance { .. }
            | Request::Jump { .. }
            | Request::Continue { .. } => None,
        });
        let keys = transaction.into_iter().flat_map(Transaction::all_keys);
        named.into_iter().chain(keys)
    }
}

/// Approximate size of a command without its values, in bytes.
const SMALL_BYTES: usize = 64;

/// A request within a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Reads and changes keys atomically. Answered by [`Outcome::Done`].
    Transact(Transaction),
    /// Acquires a lock, or queues for it. Answered by [`Outcome::Granted`] or [`Outcome::Waits`].
    /// If the session already holds the lock, the answer contains its existing token.
    Acquire {
        /// The lock.
        lock: Key,
        /// Exclusive or shared.
        mode: Mode,
        /// How long to wait if the lock is not free.
        wait: Wait,
        /// Data that other clients can read while the lock is held, such as the address of a
        /// leader.
        #[serde(with = "serde_bytes")]
        note: Vec<u8>,
    },
    /// Releases a lock, or leaves its queue. Answered by [`Outcome::Released`], even if the session
    /// neither held the lock nor waited for it.
    Release {
        /// The lock.
        lock: Key,
    },
    /// Creates a strong namespace. Answered by [`Outcome::Created`], even if the namespace exists.
    Create {
        /// The name of the namespace.
        namespace: String,
    },
    /// Draws unique numbers from a sequence. Answered by [`Outcome::Drawn`].
    Draw {
        /// The sequence. A new sequence starts at 1, unless the group was recovered.
        sequence: Key,
        /// How many numbers to draw.
        count: u32,
    },
    /// Ends the session. Answered by [`Outcome::Closed`].
    Close,
    /// Uploads a part of a [`Backup`](super::Backup) for a restore. Answered by
    /// [`Outcome::Staged`].
    ///
    /// The group must be empty: no namespaces, keys, sequences or locks. The staged parts stay
    /// invisible until [`Request::Restore`], and are dropped when the session ends.
    Stage {
        /// The number of bytes staged before this part. Offset 0 starts again from the beginning.
        offset: u64,
        /// The part, at most 256 KiB.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Replaces the state with the staged backup. Answered by [`Outcome::Restored`].
    ///
    /// Revisions and fencing tokens continue after the greatest ones of the group and of the
    /// backup. Open sessions stay open; a backup contains no sessions. The staged parts are
    /// dropped, even if this request is refused.
    Restore,
    /// Skips all revisions, fencing tokens and numbers of sequences up to `floor`. Answered by
    /// [`Outcome::Restored`]. All voters and learners must speak version 5 of the protocol.
    #[doc(hidden)]
    Advance {
        /// The last number to skip.
        floor: u64,
    },
    /// Records the last number of each sequence, and skips all revisions, fencing tokens and numbers
    /// up to `floor`. All voters and learners must speak version 6 of the protocol.
    Jump {
        /// The last number to skip.
        floor: u64,
    },
    /// Sets the next number of a sequence. All voters and learners must speak version 6 of the
    /// protocol.
    ///
    /// Answered by [`Outcome::Drawn`] with the lowest permitted number. If `next` is lower, nothing
    /// has changed. Snapshots contain answers, so earlier releases must be able to read this one.
    Continue {
        /// The sequence.
        sequence: Key,
        /// The next number, at most 10^12.
        next: u64,
    },
}

impl Request {
    /// Returns whether the session may own a key, a lock or staged data after the request.
    pub(crate) fn may_own(&self) -> bool {
        match self {
            Self::Acquire { .. } | Self::Stage { .. } => true,
            Self::Transact(transaction) => {
                let mut ops = transaction.then.iter().chain(&transaction.otherwise);
                ops.any(|op| matches!(op, KeyOp::Put { owner, .. } if *owner == Owner::Session))
            }
            Self::Release { .. }
            | Self::Create { .. }
            | Self::Draw { .. }
            | Self::Close
            | Self::Restore
            | Self::Advance { .. }
            | Self::Jump { .. }
            | Self::Continue { .. } => false,
        }
    }
}

/// The mode in which a lock is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mode {
    /// Held together with other sessions that share the lock.
    Shared,
    /// Held by one session alone.
    Exclusive,
}

/// How long to wait for a lock that is not free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// Do not wait: the request fails with [`Refusal::Held`].
    No,
    /// Queue for this many milliseconds, first come, first served. A new leader restarts the time.
    Ms(u32),
    /// Queue for as long as the session lives.
    Forever,
}

/// An atomic transaction: it runs `then` if all conditions hold, and `otherwise` if not.
///
/// All operations see the state at one revision, including the changes of earlier operations in the
/// same transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The conditions. All of them must hold for `then` to run.
    pub conditions: Vec<Condition>,
    /// The operations that run if all conditions hold.
    pub then: Vec<KeyOp>,
    /// The operations that run if a condition does not hold.
    pub otherwise: Vec<KeyOp>,
}

impl Transaction {
    /// Returns all keys and locks in the transaction.
    pub(crate) fn all_keys(&self) -> impl Iterator<Item = &Key> {
        let locks = self
            .conditions
            .iter()
            .filter_map(|condition| match condition {
                Condition::Held { lock, .. } => Some(lock),
                Condition::Value { .. } | Condition::Unchanged { .. } => None,
            });
        self.keys().chain(locks)
    }

    /// Returns all keys in the conditions and operations.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        let conditions = self
            .conditions
            .iter()
            .filter_map(|condition| match condition {
                Condition::Value { key, .. } | Condition::Unchanged { key, .. } => Some(key),
                // A lock does not belong to a namespace, although its name looks like a key.
                Condition::Held { .. } => None,
            });
        let ops = self.then.iter().chain(&self.otherwise);
        conditions.chain(ops.map(|op| match op {
            KeyOp::Get { key } | KeyOp::Put { key, .. } | KeyOp::Delete { key } => key,
        }))
    }

    fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().map(|condition| match condition {
            Condition::Value { key, value } => {
                key.name().len() + value.as_ref().map_or(0, Vec::len)
            }
            Condition::Unchanged { key, .. } | Condition::Held { lock: key, .. } => {
                key.name().len()
            }
        });
        let ops = self.then.iter().chain(&self.otherwise).map(|op| match op {
            KeyOp::Get { key } | KeyOp::Delete { key } => key.name().len(),
            KeyOp::Put { key, value, .. } => key.name().len() + value.len(),
        });
        conditions.chain(ops).map(|bytes| bytes + SMALL_BYTES).sum()
    }
}

/// A condition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Condition {
    /// The key has this value, or does not exist if `value` is `None`.
    Value {
        /// The key.
        key: Key,
        /// The expected value.
        #[serde(with = "serde_bytes")]
        value: Option<Vec<u8>>,
    },
    /// The key has not changed since this revision, or does not exist if the revision is 0.
    Unchanged {
        /// The key.
        key: Key,
        /// The revision of the key when the client read it.
        since: Revision,
    },
    /// The lock is held with this token. The condition stops a client that was paused until after
    /// the end of its session.
    Held {
        /// The lock.
        lock: Key,
        /// The token with which the lock was granted.
        token: Token,
    },
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KeyOp {
    /// Reads a key.
    Get {
        /// The key.
        key: Key,
    },
    /// Writes a key.
    Put {
        /// The key.
        key: Key,
        /// The new value.
        #[serde(with = "serde_bytes")]
        value: Vec<u8>,
        /// The owner of the key from this write on.
        owner: Owner,
    },
    /// Deletes a key.
    Delete {
        /// The key.
        key: Key,
    },
}

/// The owner of a key, which determines how long the key lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// The key lives until it is deleted.
    Nobody,
    /// The key is deleted at the latest when the session that wrote it ends.
    Session,
}

/// The outcome of a successful request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Outcome {
    /// A session was opened.
    Opened {
        /// The session.
        session: SessionId,
    },
    /// A transaction was carried out.
    Done {
        /// The revision of the transaction.
        revision: Revision,
        /// The branch that ran.
        branch: Branch,
        /// The value of each operation's key before that operation.
        found: Vec<Option<Found>>,
    },
    /// The session holds the lock.
    Granted {
        /// The fencing token of the lock.
        token: Token,
    },
    /// The session waits for the lock.
    Waits {
        /// The number of sessions ahead in the queue.
        ahead: u32,
    },
    /// The session neither holds the lock nor waits for it.
    Released,
    /// The namespace is a strong namespace.
    Created {
        /// Whether this request created it.
        new: bool,
    },
    /// The requested count of numbers, starting at `first`, belongs to the session.
    Drawn {
        /// The first number.
        first: u64,
    },
    /// The session has ended.
    Closed,
    /// A part of a backup was staged.
    Staged {
        /// The number of bytes staged so far.
        bytes: u64,
    },
    /// The backup has replaced the state.
    Restored {
        /// The revision of the restored state.
        revision: Revision,
    },
}

/// The branch of a transaction that ran.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Branch {
    /// All conditions held.
    Then,
    /// A condition did not hold.
    Otherwise,
}

/// The value of a key with its revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// The value.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// The revision of the last change.
    pub revision: Revision,
}

/// A refused request.
///
/// It changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The session has ended, and its locks were released. It is unknown whether an earlier copy of
    /// this request was applied. Open another session.
    #[error("session {session} has expired: open another one")]
    SessionExpired {
        /// The session.
        session: SessionId,
    },
    /// The client has confirmed that it received this answer, so the group has dropped it.
    #[error("request {sequence} was answered, and the answer is no longer stored")]
    Forgotten {
        /// The number of the request.
        sequence: u64,
    },
    /// The session has too many answers that its client has not confirmed.
    #[error("more than {max} answers are not yet confirmed: confirm those that have arrived")]
    TooManyAnswers {
        /// The maximum number of unconfirmed answers.
        max: usize,
    },
    /// A part of the request, or its result, is too large.
    #[error("{what} of {size} {} is over the limit of {max}: {}", what.unit(), what.way_out())]
    TooLarge {
        /// The part that is too large.
        what: TooLarge,
        /// Its size, in bytes or steps.
        size: usize,
        /// The maximum size.
        max: usize,
    },
    /// The group has reached one of its limits.
    #[error("the strong group has reached its limit of {0}")]
    Full(Full),
    /// The group has no such namespace.
    #[error(
        "{namespace:?} is not a strong namespace. Create it: `meshwork namespace create {namespace} --strong`"
    )]
    NoNamespace {
        /// The name of the namespace.
        namespace: String,
    },
    /// Another session holds the lock.
    #[error("session {by} holds the lock")]
    Held {
        /// One of the sessions that hold the lock.
        by: SessionId,
    },
    /// The session would wait for itself.
    #[error("deadlock: {}", describe(cycle))]
    Deadlock {
        /// The sessions of the cycle. Each waits for a lock that the next one holds or has queued
        /// for earlier, and the last one waits for the first.
        cycle: Vec<Link>,
    },
    /// The group is not empty, so a backup cannot be restored.
    #[error(
        "the strong group already holds something, and a backup can be restored only into an empty one. Create a new mesh \
         (`meshwork init --mesh NAME --voter` in an empty folder), and restore the backup there first"
    )]
    NotBlank,
    /// Another session is restoring a backup.
    #[error("another backup is being restored (session {by}): wait until that ends")]
    Restoring {
        /// The session that is restoring.
        by: SessionId,
    },
    /// A part of a backup does not continue the staged parts.
    #[error("the next part of the backup begins at byte {expected}")]
    OutOfPlace {
        /// The number of bytes staged so far.
        expected: u64,
    },
    /// The staged bytes are not a valid backup.
    #[error(transparent)]
    BadBackup(#[from] ReadBackup),
    /// The namespace contains ordinary keys, which would become unreadable if it were made a strong
    /// one.
    ///
    /// The node that received the request reports this error, from its own keys and those of
    /// reachable members. The group does not know ordinary keys.
    #[error(
        "{namespace:?} cannot become a strong namespace: it holds ordinary keys (at least {keys}), which could no longer be read. \
         Choose another name, or move those keys to another namespace first"
    )]
    Ordinary {
        /// The name of the namespace.
        namespace: String,
        /// The minimum number of keys with a value in the namespace.
        keys: u64,
    },
    /// The namespace is reserved for the mesh, like all whose names begin with `meshwork.`. The
    /// node that received the request reports this error.
    #[error(
        "the namespace {namespace} is reserved, like all that begin with `meshwork.`: choose another"
    )]
    Reserved {
        /// The name of the namespace.
        namespace: String,
    },
    /// The namespace holds claims. The node of the caller refuses this, so no peer receives it.
    #[error(
        "{namespace} holds claims, and cannot be a strong namespace: use `meshwork claim`, or another name"
    )]
    Claims {
        /// The namespace.
        namespace: String,
    },
}

/// The parts of a request or result that have a maximum size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TooLarge {
    /// A value, or the note of a lock.
    Value,
    /// The number of conditions and operations in a transaction.
    Transaction,
    /// All values that a transaction writes, or all that it returns.
    Values,
    /// A backup, or a part of one.
    Backup,
}

impl TooLarge {
    const fn unit(self) -> &'static str {
        match self {
            Self::Transaction => "steps",
            Self::Value | Self::Values | Self::Backup => "bytes",
        }
    }

    const fn way_out(self) -> &'static str {
        match self {
            Self::Value | Self::Values => {
                "store large values in an ordinary namespace, and only their keys here"
            }
            Self::Transaction => "split it into several transactions",
            Self::Backup => "a strong group is for small amounts of data",
        }
    }
}

impl fmt::Display for TooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Value => "a value",
            Self::Transaction => "a transaction",
            Self::Values => "a transaction with values",
            Self::Backup => "a backup, or a part of one,",
        })
    }
}

/// The limits of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Full {
    /// The size of all keys and values, in bytes.
    Bytes,
    /// The number of sessions.
    Sessions,
    /// The number of sessions that wait for one lock.
    Waiters,
    /// The number of locks that are held or waited for.
    Locks,
    /// The number of sequences, or the numbers of one sequence.
    Sequences,
    /// The number of strong namespaces.
    Namespaces,
    /// The size of the values in answers that clients have not confirmed, in bytes.
    Answers,
}

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bytes => "stored bytes: delete some keys",
            Self::Sessions => "sessions: end some leases, locks or elections",
            Self::Waiters => "sessions that wait for one lock",
            Self::Locks => "locks: release some",
            Self::Sequences => "sequences, or of numbers of one sequence",
            Self::Namespaces => "namespaces",
            Self::Answers => {
                "stored answers with values: a lease keeps its last answer until its next request, or until it ends"
            }
        })
    }
}

/// A session that waits for a lock, as part of a deadlock.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Link {
    /// The waiting session.
    pub session: SessionId,
    /// The lock.
    pub lock: Key,
}

fn describe(cycle: &[Link]) -> String {
    let links = cycle
        .iter()
        .map(|Link { session, lock }| format!("session {session} waits for {lock}"));
    links.collect::<Vec<_>>().join(", ")
}
