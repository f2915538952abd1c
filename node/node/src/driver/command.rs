//! The commands that handles of a node send to its task.
#![allow(missing_docs, reason = "internal")]

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use meshwork_base::admission::Ticket;
use meshwork_claims::{ClaimDone, ClaimError, ClaimRequest};
use meshwork_crdt::CausalContext;
use meshwork_membership::NodeId;
use meshwork_net::{Address, FailContact};
use meshwork_protocol::{Clock, Node, Status};
use meshwork_strong::{SessionId, StrongDone, StrongError, StrongRequest};
use meshwork_sync::{
    ExportPage, ExportQuestion, Found, HistoryOf, HistoryPage, Key, KeyChange, List, Listed,
    Located, Prefix, Read, ReadError, WriteError, Written,
};
use tokio::sync::{oneshot, watch};

use super::{Follower, InviteError, Removal, WantedInvite, reply};
use crate::driver::changes::Changes;
use crate::driver::listeners::Listener;
use crate::driver::request_spans::RequestTrace;

/// The version of a key on each node that has answered, and on this node.
pub(crate) type CopyVersions = BTreeMap<NodeId, CausalContext>;

/// A command from a handle to the driver. If its caller has gone, the answer is dropped.
#[derive(Debug)]
pub enum Command {
    /// Run a function on the node.
    Call(NodeCall),
    /// Send a request to the replicas or the strong group. Its span belongs to the given trace.
    Request(Box<NodeRequest>, RequestTrace),
    /// Close a session, because its last handle was dropped.
    CloseSession(SessionId),
    Watch {
        prefix: Prefix,
        answer: oneshot::Sender<Changes>,
    },
    /// Read the changes since a cursor.
    Follow(Follower),
    /// Listen to topics.
    Listen(Listener),
    /// Follow the revision of tokens, grants, mirrors and SQL views.
    SettingChanges {
        answer: oneshot::Sender<watch::Receiver<u64>>,
    },
    Leave {
        patience: Duration,
        answer: oneshot::Sender<bool>,
    },
    /// Cancel the departure of this node. The answer is whether there was still time.
    Stay {
        answer: oneshot::Sender<bool>,
    },
    Remove(Removal),
    OfDriver(DriverCommand),
}

/// A function that runs on the node and returns at once.
pub struct NodeCall(
    pub(crate) Box<CallNode>,
    pub(crate) oneshot::Sender<CallResult>,
);

pub(crate) type CallNode = dyn FnOnce(&mut Node, Clock) -> CallResult + Send;
pub(crate) type CallResult = Box<dyn std::any::Any + Send>;

impl NodeCall {
    pub(super) fn run(self, node: &mut Node, clock: Clock) {
        reply(self.1, (self.0)(node, clock));
    }
}

impl fmt::Debug for NodeCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeCall(..)")
    }
}

/// A request that the node answers after it has heard from other nodes or its disk.
#[derive(Debug)]
pub enum NodeRequest {
    Claim {
        request: ClaimRequest,
        timeout: Duration,
        answer: oneshot::Sender<Result<ClaimDone, ClaimError>>,
    },
    Write {
        change: KeyChange,
        /// The version of the key that this node must have before it writes.
        seen: CausalContext,
        author: meshwork_sync::internals::Author,
        answer: oneshot::Sender<Result<Written, WriteError>>,
    },
    Read {
        read: Read,
        /// The version that the answer must include.
        seen: CausalContext,
        /// The read is refused if this node's copy is longer than this.
        bytes_max: usize,
        answer: oneshot::Sender<Result<Found, ReadError>>,
    },
    List {
        list: List,
        answer: oneshot::Sender<Result<Listed, ReadError>>,
    },
    Locate {
        key: Key,
        timeout: Duration,
        answer: oneshot::Sender<Result<(Located, CopyVersions), ReadError>>,
    },
    /// Read a page of a backup from one node.
    Export {
        question: (NodeId, ExportQuestion),
        timeout: Duration,
        answer: oneshot::Sender<Result<Box<ExportPage>, ReadError>>,
    },
    /// Read superseded states.
    History {
        of: HistoryOf,
        timeout: Duration,
        answer: oneshot::Sender<Result<HistoryPage, ReadError>>,
    },
    Strong {
        request: StrongRequest,
        timeout: Duration,
        answer: oneshot::Sender<Result<StrongDone, StrongError>>,
    },
    OpenSession {
        /// Opens a new session, or resumes one.
        request: StrongRequest,
        timeout: Duration,
        answer: oneshot::Sender<Result<OpenedSession, StrongError>>,
    },
}

/// Commands that need the network, the disk or the credential of the node, which only the driver
/// has.
#[derive(Debug)]
pub enum DriverCommand {
    Admit(super::admit::AdmitCommand),
    Status {
        answer: oneshot::Sender<Status>,
    },
    Invite {
        wanted: WantedInvite,
        answer: oneshot::Sender<Result<Ticket, InviteError>>,
    },
    /// Look for a member at an address, at once and from then on. The answer is the result of the
    /// first attempt.
    Connect {
        address: Address,
        answer: oneshot::Sender<oneshot::Receiver<Result<NodeId, FailContact>>>,
    },
    /// Stop looking for members at an address. The answer is whether the address was known.
    Disconnect {
        address: Address,
        answer: oneshot::Sender<bool>,
    },
}

/// A session that was opened on this node, and a flag that becomes true when it ends. The driver
/// closes the session after the receiver of the flag is dropped.
pub(crate) type OpenedSession = (SessionId, watch::Receiver<bool>);
