//! The messages that replicas exchange.
//!
//! A message is a version byte and a postcard body inside one frame, so no part of it is larger
//! than the frame. Objects, contexts and reconciliation payloads travel as bytes, which their own
//! decoders check.
//!
//! The recipe "Add a message between replicas" in `docs/recipes.md` shows how to add a message.

pub(crate) mod abridged;
pub(crate) mod admitted;
pub(crate) mod audit;
mod codec;
pub(crate) mod deletions;
pub(crate) mod displacement;
pub(crate) mod export;
pub(crate) mod flags;
pub(crate) mod history;
pub(crate) mod listing;
pub(crate) mod mirror;
pub(crate) mod policy;
pub(crate) mod published;
pub(crate) mod survey;
pub(crate) mod usage;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};

use crate::key::{Key, Prefix};
use crate::message::deletions::{KnownDeleted, SeenRecord};
use crate::message::displacement::Displacement;
use crate::message::export::{ExportPage, ExportQuestion};
use crate::message::history::{HistoryAnswer, HistoryQuestion};
use crate::message::listing::{ListPage, NamesAnswer};
use crate::message::mirror::{MirrorMessage, MirrorStep};
use crate::message::policy::Policy;
use crate::message::published::Published;
use crate::message::survey::{SurveyAnswer, SurveyQuestion};
use crate::partitions::PartitionSet;
use crate::terms::Terms;

pub use codec::DecodeMessage;

/// A message from a peer was refused.
///
/// The peer is at fault. No value has changed, although parts of the message before the error may
/// have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RejectMessage {
    /// The message cannot be decoded.
    #[error(transparent)]
    Decode(#[from] DecodeMessage),
    /// The message answers a question that this node has not asked.
    #[error("the message answers no request of this node")]
    Unasked,
    /// The message exceeds a limit for one peer.
    #[error("the peer exceeded a limit: {what}")]
    OverLimit {
        /// The items of which there were too many.
        what: &'static str,
    },
    /// The peer is a limited member, and may not send this message.
    #[error("the rights of the member do not allow this message")]
    NotAllowed,
}

/// The version of the message format.
pub const WIRE_VERSION: u8 = 1;

/// An object or a part of one, on its way to a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The key of the object.
    pub key: Key,
    /// An encoded `Object`. It is either a delta or a complete state, and both merge in the same
    /// way.
    #[serde(with = "serde_bytes")]
    pub object: Vec<u8>,
}

impl Item {
    pub(crate) fn bytes(&self) -> usize {
        self.object.len() + self.key.name().len() + self.key.namespace().len()
    }
}

/// The replicas to which a push is forwarded, each with the indexes of its items.
pub(crate) type ForwardTargets = BTreeMap<NodeId, BTreeSet<usize>>;

/// Maximum number of members in [`Message::Neighbors`] and [`Message::Forward`].
pub(crate) const NEIGHBORS_MAX: usize = 64;

/// Size above which a message to a distant peer counts as bulk.
pub(crate) const SHORT_BYTES_MAX: usize = 16 << 10;

/// The reason why a receiver did not merge an item.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error,
)]
#[non_exhaustive]
pub enum Refusal {
    /// The key or the object cannot be decoded within the limits. Sending it again will not help.
    #[error("it cannot be decoded, or exceeds a limit")]
    Malformed,
    /// A timestamp in the object is too far ahead of the receiver's clock. The receiver merges the
    /// item, and reports this reason with [`TAKEN`].
    #[error("its timestamp is too far ahead")]
    ClockAhead,
    /// The object would exceed the receiver's size limit.
    #[error("the object would become too large")]
    TooLarge,
    /// The receiver's disk is full or has failed. The receiver may accept the item later.
    #[error("the disk is full or failed")]
    Storage,
    /// The key's namespace belongs to the strong group. Sending the item again will not help.
    #[error("its namespace belongs to the strong group")]
    Strong,
    /// The item is longer than the receiver's release accepts. It was not sent, and will be sent
    /// once the receiver runs a later release.
    #[error("it is too large for the release on that member: upgrade it")]
    Release,
    /// The key was deleted, and the receiver has collected its tombstone. This reason is reported
    /// with [`TAKEN`].
    #[error("it was deleted")]
    Deleted,
    /// The sender is a limited member, and may not write the key.
    #[error("the member may not write that key: `meshwork members` shows its rights")]
    NotAllowed,
}

/// A flag in the index of an item that was merged nevertheless.
///
/// The reason beside it informs the sender.
///
/// Releases that do not know this flag would find no item with such a number, so that members with
/// these releases are not informed.
pub const TAKEN: u32 = 1 << 31;

/// With [`TAKEN`], the remark that the key of an item has a concurrent value. Protocol 7 ignores
/// this reason beside the flag, whereas it could not decode a new one.
pub(crate) const CONFLICT: Refusal = Refusal::TooLarge;

/// The kind of a message that asks or answers a question about keys, with the number of the
/// question.
///
/// The asking node chooses the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exchange {
    /// A [`Message::Push`].
    Push(u64),
    /// A [`Message::PushAck`].
    PushAck(u64),
    /// A [`Message::Get`].
    Get(u64),
    /// A [`Message::Got`].
    Got(u64),
}

/// A message between two members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Message {
    /// Asks the receiver to merge items. It answers with [`Message::PushAck`] once they are
    /// durable.
    Push {
        /// The number of the push, chosen by the sender and repeated in the answer.
        id: u64,
        /// The items to merge.
        items: Vec<Item>,
    },
    /// Acknowledges that the items of a push are durable, except for the refused ones.
    PushAck {
        /// The number of the push.
        id: u64,
        /// The indexes of refused items, each with the reason. An index with [`TAKEN`] belongs to
        /// an item that was merged.
        refused: Vec<(u32, Refusal)>,
    },
    /// Asks for the part of a key that the sender lacks.
    Get {
        /// The number of the question, chosen by the sender and repeated in the answer.
        id: u64,
        /// The key.
        key: Key,
        /// The encoded context of the sender's copy.
        #[serde(with = "serde_bytes")]
        have: Vec<u8>,
    },
    /// Answers [`Message::Get`], in one or several parts.
    Got {
        /// The number of the question.
        id: u64,
        /// Whether the sender has every acknowledged write of this key's partition, so that the
        /// answer counts towards a quorum.
        complete: bool,
        /// Whether this is the last part.
        last: bool,
        /// An encoded part of the object. It is empty if the receiver lacks nothing.
        #[serde(with = "serde_bytes")]
        object: Vec<u8>,
        /// The encoded context of the sender's copy.
        #[serde(with = "serde_bytes")]
        version: Vec<u8>,
    },
    /// One step of a sync of partitions.
    Reconcile {
        /// The number of the sync session, chosen by the initiator.
        session: u64,
        /// The step. Its variant shows which side has sent it.
        step: Step,
    },
    /// Subscribes to changes under these prefixes.
    ///
    /// A subscription replaces the previous one of the same peer, and ends after a minute unless it
    /// is renewed or [confirmed](Message::Subscribed).
    Subscribe {
        /// The prefixes. An empty list ends the subscription.
        prefixes: Vec<Prefix>,
    },
    /// Reports a change of a key to which the receiver has subscribed.
    Changed {
        /// The key.
        key: Key,
        /// The digest of the key's new version.
        digest: [u8; 32],
    },
    /// Reports that other nodes held these partitions for a while. The receiver's copies count only
    /// after they were synced.
    Displaced {
        /// The partitions, and the nodes to which the receiver's copies of them prove nothing.
        displacement: Displacement,
    },
    /// Answers [`Message::Displaced`] once the sender has recorded the loss.
    DisplacementKnown,
    /// Contains a digest of the namespace records that the sender knows. A receiver with another
    /// digest answers with all of its records.
    SameNamespaces {
        /// A hash over all records.
        digest: [u8; 32],
        /// The time on the sender's clock, in milliseconds since 1970.
        wall_ms: u64,
    },
    /// Contains the records of namespaces.
    Namespaces {
        /// The records by the names of their namespaces. The receiver merges them with its own.
        records: Vec<(String, Policy)>,
    },
    /// Asks for a page of names in their order.
    List(ListPage),
    /// Answers [`Message::List`].
    Names(NamesAnswer),
    /// Asks for the keys of a namespace in partitions that have changed.
    Survey(SurveyQuestion),
    /// Answers [`Message::Survey`].
    Surveyed(SurveyAnswer),
    /// Follows a complete sync: the receiver was given everything that the sender holds of these
    /// partitions. A write that these contexts cover is therefore in this data, or was deleted.
    Held {
        /// One record for each partition.
        records: Vec<SeenRecord>,
    },
    /// Precedes an answer to [`Message::Get`]. A write that this context covers, and that the
    /// answer does not contain, was deleted, and its tombstone was collected.
    Forgotten {
        /// The number of the question.
        id: u64,
        /// An encoded context.
        #[serde(with = "serde_bytes")]
        seen: Vec<u8>,
    },
    /// Publishes a message under a topic. The receiver delivers it to its subscribers and passes it
    /// on.
    Published(Published),
    /// Reports that all replicas of a partition know of the deletion of these keys. The sender
    /// collects their tombstones, and the receiver may do so, too.
    AllKnowDeleted(KnownDeleted),
    /// Asks for superseded states of a key, or for deleted keys.
    AskHistory(HistoryQuestion),
    /// Answers [`Message::AskHistory`].
    History(HistoryAnswer),
    /// Reports the expiry of a key to a peer that watches the key and has no copy. The key is
    /// deleted later, which [`Message::Changed`] reports.
    Expired {
        /// The key.
        key: Key,
    },
    /// Precedes an answer to [`Message::Get`] from a replica that has lost contact with a majority
    /// of the replicas, so that its copy may be outdated.
    Outdated {
        /// The number of the question.
        id: u64,
    },
    /// Confirms a [`Message::Subscribe`], which then lasts as long as the link, without renewals.
    Subscribed {
        /// The prefixes of the subscription.
        prefixes: Vec<Prefix>,
    },
    /// Reports that a confirmed subscription has ended because the receiver was unreachable. The
    /// receiver answers with [`Message::Subscribe`].
    SubscriptionLost,
    /// Asks for a page of objects or deltas, for a backup.
    #[doc(hidden)]
    AskExport { id: u64, question: ExportQuestion },
    /// Answers [`Message::AskExport`].
    #[doc(hidden)]
    Exported { id: u64, page: Box<ExportPage> },
    /// Asks for the replicas to which the receiver can forward pushes.
    #[doc(hidden)]
    AskNeighbors,
    /// Answers [`Message::AskNeighbors`], with the round trip to each replica.
    #[doc(hidden)]
    Neighbors(BTreeMap<NodeId, Duration>),
    /// Precedes a [`Message::Push`] that the receiver is to pass on.
    #[doc(hidden)]
    Forward { id: u64, to: ForwardTargets },
    /// Reports that all items that were forwarded to a replica are durable there.
    #[doc(hidden)]
    Forwarded { id: u64, to: NodeId },
    /// Reports that a replica may lack items that were to be forwarded to it.
    #[doc(hidden)]
    NotForwarded { id: u64, to: NodeId },
    /// A step in the sync of a mirror with a neighbour or a replica.
    Mirror(MirrorMessage),
    /// The position of the sender's store, which the receiver keeps.
    Witness(#[serde(with = "serde_bytes")] Vec<u8>),
    /// The latest [`Message::Witness`] of the receiver, or nothing. It opens each connection.
    Testimony(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Asks for a lost testimony.
    AskTestimony,
    /// A comparison of the contents of equal versions.
    Audit(audit::AuditMessage),
    /// The usage of quotas.
    Usage(usage::UsageMessage),
    /// A message without the contents of moved files.
    #[doc(hidden)]
    Abridged(Box<abridged::AbridgedMessage>),
    /// Asks for all bytes of a [`Message::Abridged`], because the sender lacks a content.
    #[doc(hidden)]
    AskOriginal { id: u64 },
    /// Answers a [`Message::AskHistory`] for deleted keys, with the gaps in the sender's history.
    #[doc(hidden)]
    DeletedKeys {
        answer: Box<HistoryAnswer>,
        complete_since_ms: u64,
        lost_until_ms: Option<u64>,
    },
}

impl From<MirrorStep> for Message {
    fn from(step: MirrorStep) -> Self {
        Self::Mirror(MirrorMessage(Box::new(step)))
    }
}

/// A step of a sync between an initiator and a responder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Step {
    /// The initiator asks which versions the responder holds in these partitions.
    Ask {
        /// The partitions.
        partitions: PartitionSet,
        /// An encoded [`Request`](crate::reconcile::Request).
        #[serde(with = "serde_bytes")]
        request: Vec<u8>,
    },
    /// The responder answers with an encoded [`Reply`](crate::reconcile::Reply).
    Reply {
        /// The bytes of the reply.
        #[serde(with = "serde_bytes")]
        reply: Vec<u8>,
        /// Facts about the partitions, from the responder's view of the members.
        ///
        /// The first half contains the partitions that are not placed on the responder, which may
        /// thus be about to hand them off itself. The second half contains those for which the
        /// responder's copy counts towards quorums. The third part contains those that are not
        /// placed on the initiator.
        strays: PartitionSet,
    },
    /// The responder has pushed all requested objects, and the initiator has acknowledged them.
    Sent,
    /// The responder cannot sync these partitions at the moment. The initiator has to start again
    /// later.
    Stop,
    /// The initiator asks which writes of these partitions the responder has seen, before it asks
    /// for versions.
    AskSeen {
        /// The partitions. The second half contains those that the initiator is backfilling.
        partitions: PartitionSet,
    },
    /// The responder reports the writes that it has seen, if any.
    Seen {
        /// One record for each partition.
        records: Vec<SeenRecord>,
        /// Whether this is the last part.
        last: bool,
    },
}

impl Message {
    /// The first version of the protocol that contains this message.
    ///
    /// A node sends it only over links with this version or a later one.
    #[must_use]
    pub const fn known_since(&self) -> u16 {
        match self {
            Self::Displaced { .. }
            | Self::DisplacementKnown
            | Self::SameNamespaces { .. }
            | Self::Namespaces { .. }
            | Self::List(_)
            | Self::Names(_)
            | Self::Survey(_)
            | Self::Surveyed(_)
            | Self::Held { .. }
            | Self::Forgotten { .. }
            | Self::Published(_)
            | Self::AllKnowDeleted(_) => Terms::GROWN,
            Self::AskHistory(_) | Self::History(_) => Terms::V3,
            Self::Expired { .. } | Self::Outdated { .. } => Terms::V3,
            Self::Subscribed { .. } | Self::SubscriptionLost => Terms::V4,
            Self::AskExport { .. } | Self::Exported { .. } => Terms::V5,
            Self::AskNeighbors | Self::Neighbors(_) | Self::Forward { .. } => Terms::V5,
            Self::Forwarded { .. } | Self::NotForwarded { .. } => Terms::V5,
            Self::Mirror(_) | Self::Audit(_) | Self::Usage(_) => Terms::V6,
            Self::Witness(_) | Self::Testimony(_) | Self::AskTestimony => Terms::V6,
            Self::Abridged(_) | Self::AskOriginal { .. } => Terms::V7,
            Self::DeletedKeys { .. } => Terms::V8,
            Self::Push { .. }
            | Self::PushAck { .. }
            | Self::Get { .. }
            | Self::Got { .. }
            | Self::Reconcile { .. }
            | Self::Subscribe { .. }
            | Self::Changed { .. } => Terms::FIRST.version,
        }
    }

    /// Whether the next message of the engine belongs to this one, and must not overtake it.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_continued(&self) -> bool {
        matches!(
            self,
            Self::Forward { .. }
                | Self::Forgotten { .. }
                | Self::Outdated { .. }
                | Self::Got { last: false, .. }
        )
    }
}
