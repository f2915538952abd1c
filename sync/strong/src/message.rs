//! Messages between nodes about the strong group.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::NodeId;
use meshwork_sync::{Key, Prefix, Terms};
use serde::{Deserialize, Serialize};

use super::command::{Command, Found, Link, Mode, Request, Revision, SessionId, Token};
use super::frames::{MESSAGES_MAX, SHARED_BYTES_MAX};
use super::position::{Fork, Seal, Testimony};
use super::records::{GroupId, VoterId};
use super::sessions::Answer;
use super::stale::Stale;
use super::wire::RaftMessage;

/// A message about the strong group.
///
/// A frame consists of a version byte and one or more messages, encoded with postcard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Message {
    /// A Raft message between voters and learners.
    Raft(GroupId, Box<RaftMessage>),
    /// Requests a part of a snapshot.
    Fetch {
        group: GroupId,
        to: VoterId,
        snapshot: u64,
        part: u32,
    },
    /// A part of a snapshot.
    Part {
        group: GroupId,
        snapshot: u64,
        part: u32,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// The current roster.
    Roster(Box<Roster>),
    /// Asks the mesh's founder for permission to form the group. Sent by a node that may vote and
    /// knows of no group.
    MayForm,
    /// Permits the receiver to form the group. Only the mesh's founder sends this, and only to one
    /// node.
    Form,
    /// A request to the leader.
    Ask { id: u64, ask: Ask },
    /// The reply to a request.
    Reply { id: u64, reply: Reply },
    /// Asks for the number of ordinary keys that the receiver holds in a namespace.
    ///
    /// This message and the following ones are sent only over links of version 2 or later, because
    /// earlier releases refuse the whole frame.
    Count { id: u64, namespace: String },
    /// The reply to [`Message::Count`].
    Counted { id: u64, keys: u64 },
    /// Asks a member of the group for its roster, which it returns as [`Message::Roster`].
    AskRoster,
    /// A message about the sleep of the group. Sent only over links of version 3 or later.
    Sleep(GroupId, SleepMessage),
    /// Asks for consent to form the first group without the founder, and lists the members that may
    /// vote. This message and the next are sent only over links of version 4 or later.
    ProposeToForm(BTreeSet<NodeId>),
    /// Consents to the proposal with these members.
    ConsentToForm(BTreeSet<NodeId>),
    /// A Raft message with its seal. This message and the following ones are sent only over links of
    /// version 6 or later.
    Sealed(GroupId, Box<RaftMessage>, Seal),
    /// The position of the sender's log, and its memory of the receiver's.
    Testimony(GroupId, Box<Testimony>),
    /// The group has stopped.
    Forked(Box<Fork>),
}

/// A message with which the voters agree to sleep, or wake each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SleepMessage {
    /// The leader sends no more heartbeats, and asks the receiver to stop its election timer.
    Offer(SleepOffer),
    /// The sender has stopped its election timer.
    Accept(SleepOffer),
    /// The receiver should continue its ticks.
    Wake,
}

/// The term of a leader, and the last entry of its log. All voters have applied this entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SleepOffer {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// The members and namespaces of the group, which every node of the mesh should know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    pub(crate) group: GroupId,
    /// The number of groups of this mesh that were lost before this one.
    pub(crate) era: u64,
    /// The log entry as of which the roster is valid. A roster with a later entry replaces it.
    pub(crate) index: u64,
    /// The nodes of all voters and learners.
    pub(crate) nodes: BTreeMap<VoterId, NodeId>,
    /// The voters, whose majority decides.
    pub(crate) voters: BTreeSet<VoterId>,
    pub(crate) namespaces: BTreeSet<String>,
}

/// Maximum number of eras of a mesh.
const ERAS_MAX: u64 = 1 << 20;

/// Distance between the first revisions, sessions and fencing tokens of two successive eras. It
/// ensures that those of a lost group are never issued again.
pub(crate) const COUNTS_PER_ERA: u64 = 1 << 40;

impl Roster {
    /// Returns the number after which revisions, sessions and fencing tokens of this group begin.
    pub(crate) const fn counts_from(&self) -> u64 {
        self.era * COUNTS_PER_ERA
    }

    /// Returns whether the group has committed an entry. Until then, other nodes are not told about
    /// it.
    pub(crate) const fn is_formed(&self) -> bool {
        self.index > 0
    }

    /// Returns whether the roster can belong to a group that has committed an entry.
    pub(crate) fn is_sound(&self) -> bool {
        let found = self.voters.iter().all(|id| self.nodes.contains_key(id));
        self.is_formed() && !self.voters.is_empty() && found && self.era <= ERAS_MAX
    }

    /// Returns whether all voters are on this node.
    pub(crate) fn is_alone(&self, node: NodeId) -> bool {
        let mut voters = self.voters.iter().map(|voter| self.nodes.get(voter));
        voters.all(|at| at == Some(&node))
    }
}

/// A request to the group. Only the leader answers it, unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// A command for the log. Clients may send only [`Command::Open`] and [`Command::Request`].
    Command(Command),
    /// A linearizable read, answered from the state at some moment after the request was sent.
    Read(Query),
    /// Keeps these sessions alive.
    KeepAlive(Vec<SessionId>),
    /// Waits until a session that queues for a lock is granted the lock or leaves the queue.
    Turn { session: SessionId, lock: Key },
    /// Waits for changes after a revision. The reply is empty if nothing changes for a while.
    Changes { prefix: Prefix, after: Revision },
    /// A stale read. Any voter or learner answers it from the state that it has applied.
    Stale(Query),
    /// Waits until a lock is no longer as it was last seen, and returns its holder.
    Holder { lock: Key, seen: Seen },
    /// Keeps these sessions alive, and reports the last request of each for which the client has an
    /// answer.
    ///
    /// This is sent to a group that was continued from one copy. A session ends if the copy lacks
    /// any of these requests. The reply is the same as for [`Ask::KeepAlive`]. Sent only over links
    /// of version 3 or later.
    Confirm(Vec<(SessionId, u64)>),
}

impl Ask {
    /// Returns whether this is a stale read of the revision alone. Continuous backups poll it, so it
    /// does not wake the group: all voters of a sleeping group have the latest revision.
    pub(crate) const fn polls_revision(&self) -> bool {
        matches!(self, Self::Stale(Query::Get(keys)) if keys.is_empty())
    }

    /// Turns [`Ask::Confirm`] into [`Ask::KeepAlive`], which ends no session.
    pub(crate) fn without_progress(self) -> Self {
        let Self::Confirm(sessions) = self else {
            return self;
        };
        Self::KeepAlive(sessions.into_iter().map(|(session, _)| session).collect())
    }
}

/// A query of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Query {
    /// Reads keys, all at the same revision.
    Get(Vec<Key>),
    /// Lists the keys under a prefix, in order.
    List {
        /// The prefix.
        prefix: Prefix,
        /// Return only keys after this one.
        after: Option<Key>,
        /// Maximum number of keys. An answer never contains more than 1,000 keys or half a MiB;
        /// continue after the last key for the rest.
        max: u32,
    },
    /// Returns the holders of a lock and the number of waiting sessions.
    Lock(Key),
    /// Creates a backup of the whole state. The leader holds it in memory while the client fetches
    /// its parts.
    Backup,
    /// Fetches a part of a backup.
    BackupPart {
        /// The number of the backup, from [`Finding::Backup`].
        backup: u64,
        /// The number of the part, starting from 0.
        part: u32,
    },
}

impl Query {
    /// Returns the approximate memory that the query takes, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let names = match self {
            Self::Get(keys) => keys.iter().map(|key| key.name().len() + KEY_BYTES).sum(),
            Self::List { prefix, after, .. } => {
                let after = after.as_ref().map_or(0, |after| after.name().len());
                prefix.namespace.len() + prefix.name.len() + after
            }
            Self::Lock(lock) => lock.name().len(),
            Self::Backup | Self::BackupPart { .. } => 0,
        };
        names + KEY_BYTES
    }
}

/// Approximate overhead of a key besides its name and value, in bytes.
pub(crate) const KEY_BYTES: usize = 128;

/// The result of a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Finding {
    /// The values of the requested keys, in the order of the request.
    Got {
        /// The revision at which the keys were read.
        revision: Revision,
        /// The values. `None` if the key does not exist.
        found: Vec<Option<Found>>,
    },
    /// A list of keys with their values.
    Listed {
        /// The revision at which the keys were read.
        revision: Revision,
        /// The keys and values, in order.
        keys: Vec<(Key, Found)>,
    },
    /// The state of a lock.
    Lock {
        /// The sessions that hold the lock.
        holders: Vec<LockHolder>,
        /// The number of waiting sessions.
        waiters: u32,
    },
    /// A backup was created.
    Backup {
        /// The number of the backup, for [`Query::BackupPart`].
        backup: u64,
        /// The size of the backup, in bytes.
        bytes: u64,
    },
    /// A part of a backup.
    BackupPart {
        /// Up to 256 KiB. Empty after the last part, and if the leader no longer holds the backup.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
}

/// A session that holds a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHolder {
    /// The session.
    pub session: SessionId,
    /// Exclusive or shared.
    pub mode: Mode,
    /// The fencing token.
    pub token: Token,
    /// The data that the holder has published with the lock.
    #[serde(with = "serde_bytes")]
    pub note: Vec<u8>,
}

/// The state in which a client last saw a lock.
///
/// The tokens show whether the leader knows a newer state or an older one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seen {
    /// The lock was held with this token.
    Held(Token),
    /// The lock was free. The token is that of the last holder seen, or 0 if the client has never
    /// seen the lock held.
    Free(Token),
}

/// Changes of keys, in order and without gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The changed keys, each with its revision. Changes of one revision are either all included or
    /// all missing.
    pub keys: Vec<(Revision, Key)>,
    /// All changes up to this revision are included.
    pub upto: Revision,
}

/// The result of waiting for a lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Turn {
    /// The session holds the lock.
    Granted(Token),
    /// The session would have waited for itself, so it was removed from the queue.
    Deadlock(Vec<Link>),
    /// The session no longer waits: it has left the queue, its waiting time is over, or it has
    /// ended.
    Gone,
}

/// A reply to an [`Ask`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Command(Answer),
    Finding(Finding),
    /// Those of the requested sessions that have ended.
    Ended(Vec<SessionId>),
    Turn(Turn),
    /// The changes. `None` if there are more than the leader remembers, or than fit into one reply.
    Changes(Option<Changes>),
    Stale(Stale<Finding>),
    /// The replying node is not the leader, and has not carried out the request. Contains the
    /// leader, if known.
    NotLeader(Option<NodeId>),
    /// The replying node is no longer the leader. It had proposed the command, which may still be
    /// committed. Contains the new leader, if known.
    Lost(Option<NodeId>),
    /// Too many requests are in progress. This one was not carried out.
    Busy,
}

/// A frame about the strong group is malformed.
///
/// This is an error of the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a frame about strong keys cannot be decoded")]
pub struct DecodeStrong;

/// The first byte of every frame: the version, with the highest bit set to distinguish it from
/// frames of the replication protocol.
const VERSION: u8 = 0x81;

/// Returns whether a frame is about the strong group, judging by its first byte.
#[must_use]
pub fn is_frame(frame: &[u8]) -> bool {
    frame.first().is_some_and(|first| first & 0x80 != 0)
}

/// Returns the first version of the protocol that can read a frame, or `None` if the frame is
/// malformed.
#[must_use]
pub fn known_since(frame: &[u8]) -> Option<u16> {
    let messages = Message::decode(frame).ok()?;
    let versions = messages.iter().map(Message::known_since);
    Some(versions.max().unwrap_or(Terms::FIRST.version))
}

/// Returns whether release 0.1.0 can read a frame.
#[must_use]
pub fn is_known_before(frame: &[u8]) -> bool {
    known_since(frame) == Some(Terms::FIRST.version)
}

impl Message {
    /// Returns the first version of the protocol that can read the message. The message is sent
    /// only over links that speak this version or a later one.
    const fn known_since(&self) -> u16 {
        match self {
            Self::Ask {
                ask: Ask::Confirm(_),
                ..
            }
            | Self::Sleep(..) => Terms::V3,
            Self::Ask {
                ask:
                    Ask::Command(Command::Request {
                        request: Request::Advance { .. },
                        ..
                    }),
                ..
            } => Terms::V5,
            Self::Ask {
                ask: Ask::Command(command),
                ..
            } if command.needs_v6() => Terms::V6,
            Self::Sealed(..) | Self::Testimony(..) | Self::Forked(_) => Terms::V6,
            Self::ProposeToForm(_) | Self::ConsentToForm(_) => Terms::V4,
            Self::Count { .. } | Self::Counted { .. } | Self::AskRoster => Terms::GROWN,
            Self::Raft(..)
            | Self::Fetch { .. }
            | Self::Part { .. }
            | Self::Roster(_)
            | Self::MayForm
            | Self::Form
            | Self::Ask { .. }
            | Self::Reply { .. } => Terms::FIRST.version,
        }
    }

    /// Encodes the message as a frame of its own.
    pub(crate) fn encode(&self) -> Vec<u8> {
        self.encode_behind(Vec::new())
    }

    /// Appends the message to a frame, which may be empty.
    pub(crate) fn encode_behind(&self, mut frame: Vec<u8>) -> Vec<u8> {
        if frame.is_empty() {
            frame.push(VERSION);
        }
        postcard::serialize_with_flavor(self, frame)
            .expect("encoding into a growing vector cannot fail")
    }

    /// Creates a frame from one message that was encoded as part of another frame.
    pub(crate) fn frame_of(message: &[u8]) -> Vec<u8> {
        [&[VERSION], message].concat()
    }

    /// Decodes the messages of a frame, in order.
    pub(crate) fn decode(frame: &[u8]) -> Result<Vec<Self>, DecodeStrong> {
        let mut rest = frame.strip_prefix(&[VERSION]).ok_or(DecodeStrong)?;
        let mut messages = Vec::new();
        while !rest.is_empty() {
            let (message, behind) = postcard::take_from_bytes(rest).ok().ok_or(DecodeStrong)?;
            messages.push(message);
            rest = behind;
            let shares = messages.len() > 1 || !rest.is_empty();
            if messages.len() > MESSAGES_MAX || (shares && frame.len() > SHARED_BYTES_MAX) {
                return Err(DecodeStrong);
            }
        }
        Ok(messages)
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    strong_messages,
    meshwork_sync::Terms::NEWEST.version,
    [Message]
);
