//! The outputs of the engine.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshwork_crdt::{CausalContext, ReplicaId};
use meshwork_membership::NodeId;

use crate::key::Key;
use crate::message::export::ExportPage;
use crate::message::history::HistoryPage;
use crate::message::published::Published;
use crate::message::{Message, Refusal};
use crate::request::lists::{Listed, Located};
use crate::request::{Found, ReadError, RequestId, WriteError, Written};
use crate::store::Batch;

/// An action that the driver has to perform next.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Output {
    /// Send a message to a connected peer. If this fails, the message is lost, and the engine asks
    /// or sends again later.
    Send {
        /// The peer.
        to: NodeId,
        /// The message.
        message: Message,
    },
    /// Make a batch durable.
    Store {
        /// The number of the batch, which the driver reports back.
        id: u64,
        /// The changes. They are shared because the engine keeps them until they are durable.
        batch: Arc<Batch>,
    },
    /// A write has ended.
    Written {
        /// The request.
        id: RequestId,
        /// The result of the write.
        result: Result<Written, WriteError>,
    },
    /// A read has ended.
    Found {
        /// The request.
        id: RequestId,
        /// The result of the read.
        result: Result<Found, ReadError>,
    },
    /// A listing has ended.
    Listed {
        /// The request.
        id: RequestId,
        /// The result of the listing.
        result: Result<Listed, ReadError>,
    },
    /// The nodes with copies of a key are known.
    Located {
        /// The request.
        id: RequestId,
        /// The copies that were found.
        result: Result<Located, ReadError>,
    },
    /// A request for superseded states has ended.
    History {
        /// The request.
        id: RequestId,
        /// The states that were found.
        result: Result<HistoryPage, ReadError>,
    },
    /// The data that was passed to `Replication::keep` are durable.
    Kept {
        /// The number that was passed with them.
        id: u64,
    },
    /// Items were not merged. This is reported once for each reason, side and connection.
    Refused {
        /// The other node.
        peer: NodeId,
        /// The side that refused the items.
        by: Refuser,
        /// The reason.
        reason: Refusal,
    },
    /// A watched key has changed, on this node or on a peer. A change may be reported more than
    /// once.
    Changed {
        /// The key.
        key: Key,
        /// The digest of its new version.
        digest: [u8; 32],
    },
    /// A message was published under a topic, on this node or on another one.
    Published(Published),
    /// A request for a page of a backup has ended.
    #[doc(hidden)]
    Exported {
        id: RequestId,
        result: Result<Box<ExportPage>, ReadError>,
    },
    /// A counter or collection may have lost older parts, because they expired on a node that had
    /// not received its renewal.
    LateRenewal {
        /// The key.
        key: Key,
        /// Whether the history of this node has kept the value with these parts.
        is_kept: bool,
    },
    /// A write without a lifetime has removed the deadline of its key. Its [`Output::Written`] follows.
    LifetimeEnded {
        /// The dot of the write.
        dot: meshwork_crdt::Dot,
    },
    /// The versions of the copies of a key. The [`Output::Located`] with the same `id` follows.
    Versions {
        /// The request.
        id: RequestId,
        /// The version on each node that has answered, and on this node. It is empty if the node
        /// has no copy.
        versions: BTreeMap<NodeId, CausalContext>,
    },
    /// A peer has shown that this store is an old snapshot or a clone.
    RolledBack {
        /// The replica id of all further writes.
        writer: ReplicaId,
    },
    /// Two replicas of a key had equal versions and different contents, which they now repair.
    Differed {
        /// The key.
        key: Key,
        /// The other replica, or this node if an arriving delta has shown the difference.
        peer: NodeId,
        /// Whether the history of this node has kept its own state.
        is_kept: bool,
    },
    /// After a rollback or a forged version, a key may count a write twice, or lack one.
    DoubtfulKey {
        /// The key.
        key: Key,
        /// Whether the history of this node has kept its own state.
        is_kept: bool,
    },
}

/// The side of a connection that refused items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refuser {
    /// This node refused items from the peer.
    Us,
    /// The peer refused items from this node.
    Peer,
}
