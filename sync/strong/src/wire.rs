//! The messages between voters and learners, in our own encoding.
//!
//! Protobuf messages of raft are never decoded from peers.

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use serde::{Deserialize, Serialize};

use super::log::{Log, from_raft, snapshot_of, to_raft};
use super::position::Seal;
use super::records::{LogEntry, SnapshotHead, VoterId};

/// A message of the Raft protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RaftMessage {
    pub(crate) kind: Kind,
    pub(crate) from: VoterId,
    pub(crate) to: VoterId,
    pub(crate) term: u64,
    /// The index of a log entry. A heartbeat does not need it, so there it contains the commit
    /// index of the leader, which may be ahead of the follower's log.
    pub(crate) index: u64,
    pub(crate) log_term: u64,
    pub(crate) commit: u64,
    pub(crate) commit_term: u64,
    pub(crate) entries: Vec<LogEntry>,
    pub(crate) reject: bool,
    pub(crate) reject_hint: u64,
    pub(crate) request_snapshot: u64,
    /// The identifier of a read, or of a transfer of leadership.
    #[serde(with = "serde_bytes")]
    pub(crate) context: Vec<u8>,
    pub(crate) snapshot: Option<SnapshotHead>,
    /// Encoded beside the message, because earlier releases do not know it.
    #[serde(skip)]
    pub(crate) seal: Option<Seal>,
}

/// The type of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Append,
    AppendResponse,
    Vote,
    VoteResponse,
    PreVote,
    PreVoteResponse,
    Heartbeat,
    HeartbeatResponse,
    Snapshot,
    TimeoutNow,
}

impl Kind {
    /// Returns whether the message is an answer. Any other message needs a voter that is awake.
    pub(crate) const fn is_answer(self) -> bool {
        match self {
            Self::AppendResponse
            | Self::VoteResponse
            | Self::PreVoteResponse
            | Self::HeartbeatResponse => true,
            Self::Append
            | Self::Vote
            | Self::PreVote
            | Self::Heartbeat
            | Self::Snapshot
            | Self::TimeoutNow => false,
        }
    }
}

/// A message that would make the `raft` crate panic.
///
/// This is an error of the peer, and nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RejectRaft {
    /// The message is for another voter, such as an earlier store of this node.
    #[error("the message is for another voter")]
    NotForUs,
    /// The message contains an index or a term that the log of this group cannot have reached.
    #[error("the message names log entries that cannot exist")]
    OutOfRange,
    /// The message names another voter or learner as its sender, or comes from outside the group.
    #[error("the message names a false sender, or comes from outside the group")]
    Stranger,
}

impl RaftMessage {
    /// Converts a message of raft. Returns `None` for messages that raft sends to itself.
    pub(crate) fn from_raft(message: Message, log: &Log) -> Option<Self> {
        let kind = match message.get_msg_type() {
            MessageType::MsgAppend => Kind::Append,
            MessageType::MsgAppendResponse => Kind::AppendResponse,
            MessageType::MsgRequestVote => Kind::Vote,
            MessageType::MsgRequestVoteResponse => Kind::VoteResponse,
            MessageType::MsgRequestPreVote => Kind::PreVote,
            MessageType::MsgRequestPreVoteResponse => Kind::PreVoteResponse,
            MessageType::MsgHeartbeat => Kind::Heartbeat,
            MessageType::MsgHeartbeatResponse => Kind::HeartbeatResponse,
            MessageType::MsgSnapshot => Kind::Snapshot,
            MessageType::MsgTimeoutNow => Kind::TimeoutNow,
            MessageType::MsgHup
            | MessageType::MsgBeat
            | MessageType::MsgPropose
            | MessageType::MsgUnreachable
            | MessageType::MsgSnapStatus
            | MessageType::MsgCheckQuorum
            | MessageType::MsgTransferLeader
            | MessageType::MsgReadIndex
            | MessageType::MsgReadIndexResp => return None,
        };
        let snapshot = (kind == Kind::Snapshot).then(|| log.snapshot().clone());
        Some(Self {
            kind,
            from: message.from,
            to: message.to,
            term: message.term,
            index: message.index,
            log_term: message.log_term,
            commit: message.commit,
            commit_term: message.commit_term,
            entries: message.entries.iter().map(from_raft).collect(),
            reject: message.reject,
            reject_hint: message.reject_hint,
            request_snapshot: message.request_snapshot,
            context: message.context.to_vec(),
            snapshot,
            seal: None,
        })
    }

    /// Checks the receiver, and the assumptions of raft that hold for any log.
    pub(crate) fn check(&self, me: VoterId) -> Result<(), RejectRaft> {
        if self.to != me {
            return Err(RejectRaft::NotForUs);
        }
        let terms = self.entries.iter().map(|entry| entry.term);
        let rising = terms.clone().is_sorted();
        let from_now = terms
            .clone()
            .all(|term| (self.log_term..=self.term).contains(&term));
        let sound = self.term > 0
            && self.term < TERM_MAX
            && self.index.max(self.commit) < INDEX_MAX
            && (self.entries.is_empty() || (self.kind == Kind::Append && rising && from_now));
        sound.then_some(()).ok_or(RejectRaft::OutOfRange)
    }

    /// Checks the assumptions about the log that would make raft panic if they were violated.
    pub(crate) fn check_range(&self, log: &Log) -> Result<(), RejectRaft> {
        let last = log.last();
        let possible = match self.kind {
            Kind::Heartbeat => self.commit <= last,
            Kind::AppendResponse => self.index <= last && self.reject_hint <= last,
            Kind::Snapshot => self.snapshot.as_ref().is_some_and(|snapshot| {
                snapshot.config.is_sound()
                    && snapshot.index < INDEX_MAX
                    && snapshot.bytes <= SNAPSHOT_BYTES_MAX
                    && (1..=self.term).contains(&snapshot.term)
            }),
            // After a conflict, raft looks for the last entry of this term, and the log must
            // contain one.
            Kind::Append => self.index < log.base().index || self.log_term >= log.base().term,
            Kind::Vote
            | Kind::VoteResponse
            | Kind::PreVote
            | Kind::PreVoteResponse
            | Kind::HeartbeatResponse
            | Kind::TimeoutNow => true,
        };
        possible.then_some(()).ok_or(RejectRaft::OutOfRange)
    }

    /// Returns the commit index of the sender.
    pub(crate) const fn committed(&self) -> u64 {
        if matches!(self.kind, Kind::Heartbeat) {
            self.index
        } else {
            self.commit
        }
    }

    pub(crate) fn into_raft(self) -> Message {
        let mut message = Message::default();
        message.set_msg_type(match self.kind {
            Kind::Append => MessageType::MsgAppend,
            Kind::AppendResponse => MessageType::MsgAppendResponse,
            Kind::Vote => MessageType::MsgRequestVote,
            Kind::VoteResponse => MessageType::MsgRequestVoteResponse,
            Kind::PreVote => MessageType::MsgRequestPreVote,
            Kind::PreVoteResponse => MessageType::MsgRequestPreVoteResponse,
            Kind::Heartbeat => MessageType::MsgHeartbeat,
            Kind::HeartbeatResponse => MessageType::MsgHeartbeatResponse,
            Kind::Snapshot => MessageType::MsgSnapshot,
            Kind::TimeoutNow => MessageType::MsgTimeoutNow,
        });
        message.from = self.from;
        message.to = self.to;
        message.term = self.term;
        message.index = self.index;
        message.log_term = self.log_term;
        message.commit = self.commit;
        message.commit_term = self.commit_term;
        let entries = (self.index + 1..).zip(self.entries);
        message.entries = entries
            .map(|(index, entry)| to_raft(index, entry))
            .collect::<Vec<_>>()
            .into();
        message.reject = self.reject;
        message.reject_hint = self.reject_hint;
        message.request_snapshot = self.request_snapshot;
        message.context = Bytes::from(self.context);
        if let Some(snapshot) = &self.snapshot {
            message.set_snapshot(snapshot_of(snapshot));
        }
        message
    }
}

/// Upper limit of terms. No group reaches it, so a greater value is an attempt to cause an
/// overflow.
const TERM_MAX: u64 = 1 << 62;
const INDEX_MAX: u64 = 1 << 62;

/// Upper limit of the size of a snapshot. No state is as large.
const SNAPSHOT_BYTES_MAX: u64 = 1 << 30;
