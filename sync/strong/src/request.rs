//! Requests from applications to the strong group, and their results.

use std::time::Duration;

use meshwork_sync::{Key, Prefix};

use super::command::{Outcome, Refusal, Request, Revision, SessionId};
use super::message::{Changes, Finding, Query, Seen, Turn};
use super::stale::Stale;

/// A request from an application to the strong group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StrongRequest {
    /// A linearizable read.
    Read(Query),
    /// A request that is applied once. It runs in a session that the node shares among all requests
    /// that need no session of their own.
    Do(Request),
    /// Opens a session that this node keeps alive until it is closed.
    Open {
        /// How long the session survives a failure of this node.
        ttl: Duration,
    },
    /// A request that is applied once, in a session that was opened on this node.
    In(SessionId, Request),
    /// Waits until a session that queues for a lock is granted the lock or leaves the queue.
    Turn(SessionId, Key),
    /// Waits for the next changes under a prefix after a revision. The result is empty if nothing
    /// changes for a while.
    Changes(Prefix, Revision),
    /// A stale read, from the state that one voter or learner has applied.
    Stale(Query),
    /// Waits until a lock is no longer as it was last seen, and returns its holder. Fails with
    /// [`StrongError::Unavailable`] if the lock stays the same.
    Holder(Key, Seen),
    /// Counts the ordinary keys that reachable members hold in a namespace. These keys would become
    /// unreadable if the namespace were made a strong one.
    Ordinary(String),
    /// Stops keeping a session alive, and leaves it open until its time to live ends. On this node,
    /// it counts as closed.
    Abandon(SessionId),
    /// Keeps an abandoned session alive on this node. The result is that of [`Self::Open`].
    Resume {
        /// The session.
        session: SessionId,
        /// The time to live with which it was opened.
        ttl: Duration,
        /// A number above those of all its earlier requests. The group refuses lower numbers from
        /// then on, so a late request of the earlier node cannot close the session.
        sequence: u64,
    },
}

/// The result of a [`StrongRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StrongDone {
    /// The result of a linearizable read.
    Found(Finding),
    /// The outcome of a request that was applied.
    Done(Outcome),
    /// The result of waiting for a lock.
    Turn(Turn),
    /// The changes under a prefix. `None` if there were too many to remember or to send, in which
    /// case the client must read the keys again.
    Changes(Option<Changes>),
    /// The result of a stale read.
    Stale(Stale<Finding>),
    /// The result of counting ordinary keys.
    Ordinary {
        /// The minimum number of ordinary keys.
        keys: u64,
    },
}

impl StrongDone {
    /// Returns the outcome of a request that was applied.
    ///
    /// # Errors
    /// [`StrongError::Unknown`] if the leader sent an answer of another kind. This is an error of
    /// the leader, and it is unknown whether the request was applied.
    pub fn outcome(self) -> Result<Outcome, StrongError> {
        let Self::Done(outcome) = self else {
            return Err(StrongError::Unknown);
        };
        Ok(outcome)
    }

    /// Returns the result of a linearizable read.
    ///
    /// # Errors
    /// The same as [`StrongDone::outcome`].
    pub fn finding(self) -> Result<Finding, StrongError> {
        let Self::Found(finding) = self else {
            return Err(StrongError::Unknown);
        };
        Ok(finding)
    }
}

/// A request to the strong group failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StrongError {
    /// No node of this mesh may vote, or this node has never heard of a strong group.
    #[error(
        "this mesh has no strong group, or this node cannot reach it. Strong keys and locks need a running voter: \
         a node that was set up with --voter (`meshwork init --help`), or that a program starts with `Builder::voter`"
    )]
    NoGroup,
    /// No leader was reached in time, or the leader was too busy. Nothing has changed.
    #[error(
        "too few voters answered in time; nothing has changed. `meshwork strong status` shows whether to try again or to recover the group, and `meshwork status` shows full disks"
    )]
    Unavailable,
    /// No majority of the voters answers, so there is no leader. Nothing has changed. Only requests
    /// that do not wait for a majority return this error, unless the group has stopped after the
    /// rollback of a voter.
    #[error("{sentence}")]
    NoMajority {
        /// A sentence that says how many voters answer, and for which members the group waits.
        sentence: String,
    },
    /// The leader was lost after it received the request. It is unknown whether the request was
    /// applied.
    #[error(
        "no answer came, so the change may have been made or not: read the key before you try again"
    )]
    Unknown,
    /// This node is a limited member without the required rights. Nothing has changed.
    #[error(
        "this node is limited: it may only {may}. To change that, run `meshwork members limit` on another member"
    )]
    NotAllowed {
        /// The rights of this node.
        may: String,
    },
    /// No majority of the voters has room for new values. Nothing has changed.
    #[error(
        "the disks of too many voters are full or have failed: delete data or free some space. `meshwork status` names them"
    )]
    DiskFull,
    /// Too many requests are in progress on this node. Nothing has changed.
    #[error("this node has too many open requests for strong keys; nothing has changed. Try again")]
    Busy,
    /// The group refused the request. Nothing has changed, with the exception described at
    /// [`Refusal::SessionExpired`].
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The value breaks a rule of its schema. Nothing has changed.
    #[error(transparent)]
    Schema(Box<meshwork_sync::SchemaViolation>),
}
