//! The messages between members.
//!
//! A message consists of a version byte and a value in
//! [postcard](https://postcard.jamesmunns.com/wire-format). A ping or ack without news takes 4 to
//! 12 bytes. Every second ack takes 12 more.

use serde::{Deserialize, Serialize};

use crate::meta::{self, InvalidMeta};
use crate::{Coordinate, Meta, NodeId, State};

/// Maximum size of a message: 1 MiB.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The greatest incarnation that a claim may contain.
///
/// A node raises its own incarnation by one for each change or refutation, so it never gets this
/// far in practice. Above this limit, there is room to outbid a malicious member.
pub const INCARNATION_MAX: u64 = 1 << 62;

/// A message: its purpose, and the sender's claims about members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The purpose of the message.
    pub purpose: Purpose,
    /// The news, or the sender's list in an exchange.
    #[serde(deserialize_with = "meta::list::<_, _, { Message::CLAIMS_MAX }>")]
    pub claims: Vec<Claim>,
}

/// The purpose of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// Checks whether the receiver is alive.
    Ping {
        /// The number that the ack must repeat.
        sequence: u64,
    },
    /// Answers a ping.
    Ack {
        /// The number of the ping.
        sequence: u64,
        /// The network coordinate of the sender, which only some acks contain.
        coordinate: Option<Coordinate>,
    },
    /// Asks the receiver to ping another member.
    PingReq {
        /// The number that the answer must repeat.
        sequence: u64,
        /// The member to ping.
        target: NodeId,
    },
    /// Reports that the target has answered.
    PingReqAck {
        /// The number of the request.
        sequence: u64,
    },
    /// Reports that the target has not answered in time, although the sender is healthy
    /// (Lifeguard's nack).
    PingReqNack {
        /// The number of the request.
        sequence: u64,
    },
    /// Contains only news.
    Gossip,
    /// Offers a comparison of lists. If the receiver has another digest, it answers with
    /// [`Purpose::Sums`].
    Digest {
        /// A sum over the live members.
        sum: u64,
    },
    /// Continues a comparison with the sums of the parts of the list.
    Sums {
        /// The sums. Each covers the members with the same first five bits in their ids.
        sums: [u32; Purpose::BUCKETS],
    },
    /// Continues a comparison with the sender's members in the parts that differ.
    Have {
        /// One bit for each part that differs.
        buckets: u32,
        /// A hash for each of the sender's members in these parts.
        #[serde(deserialize_with = "meta::list::<_, _, { Purpose::HASHES_MAX }>")]
        hashes: Vec<u32>,
    },
    /// Continues a comparison with the claims that the receiver lacks, and requests those that the
    /// sender lacks.
    Want {
        /// The hashes of the requested claims, copied from [`Purpose::Have`].
        #[serde(deserialize_with = "meta::list::<_, _, { Purpose::HASHES_MAX }>")]
        hashes: Vec<u32>,
    },
    /// A part of a list that is not the last one.
    ExchangePart,
    /// Requests the receiver's list. Sent by a node that joins.
    ExchangeAsk {
        /// A sum over the live members that the sender knows.
        sum: u64,
        /// The number of these members.
        known: u32,
    },
    /// The last part of the requested list.
    ExchangeAnswer,
}

impl Purpose {
    /// Number of parts of a list that are compared separately.
    pub const BUCKETS: usize = 32;

    /// Maximum number of hashes in a message.
    pub const HASHES_MAX: usize = 1 << 15;
}

/// A claim of a member about another member or about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The member that the claim is about.
    pub id: NodeId,
    /// The incarnation of this member to which the claim applies.
    pub incarnation: u64,
    /// The claimed state.
    pub state: State,
    /// For `Down` and `Left`: the duration of this state in whole seconds. For `Left`,
    /// [`Claim::FOR_GOOD`] means that the member was removed, and for `Down` that it has expired.
    pub gone_secs: u32,
    /// For `Suspect`: the [`NodeId::tag`]s of the members with failed probes. At most
    /// [`Claim::ACCUSERS_MAX`].
    #[serde(deserialize_with = "meta::list::<_, _, { Claim::ACCUSERS_MAX }>")]
    pub accusers: Vec<u32>,
    /// For `Alive` without `meta`: the [`Meta::hash`] of the unchanged metadata. For `Down` without
    /// `meta`: this hash if the receiver should compare it with its own. Otherwise 0.
    pub described: u32,
    /// The metadata of the member at this incarnation. Always present in an exchange of lists.
    pub meta: Option<Meta>,
}

impl Message {
    /// Maximum number of claims in a message, which follows from its maximum size.
    pub const CLAIMS_MAX: usize = MESSAGE_BYTES_MAX / CLAIM_BYTES_MIN;

    /// Encodes the message.
    ///
    /// This does not check the limit of [`MESSAGE_BYTES_MAX`], because the core never builds a
    /// longer message.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "no value can make it panic")]
    pub fn encode(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![WIRE_VERSION])
            .expect("its fields have known lengths")
    }

    /// Decodes a message.
    ///
    /// This takes at most about 9 bytes of memory for each byte of input, and allocates no memory
    /// for a length that is only announced.
    ///
    /// # Errors
    /// [`DecodeMessage`] if the peer has made an error or speaks a newer protocol.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeMessage> {
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(DecodeMessage::TooLarge { bytes: bytes.len() });
        }
        let (version, rest) = bytes.split_first().ok_or(DecodeMessage::Malformed)?;
        if *version != WIRE_VERSION {
            return Err(DecodeMessage::Version { version: *version });
        }
        // Bytes after the message were added by a later release, which does not depend on their
        // being read.
        let (message, _later) = postcard::take_from_bytes::<Self>(rest)
            .map_err(|_malformed| DecodeMessage::Malformed)?;
        if let Purpose::Ack {
            coordinate: Some(coordinate),
            ..
        } = &message.purpose
            && !coordinate.is_valid()
        {
            return Err(DecodeMessage::Malformed);
        }
        message.claims.iter().try_for_each(Claim::check)?;
        Ok(message)
    }
}

impl Claim {
    /// The value of `gone_secs` that marks a `Left` member as removed by an operator.
    ///
    /// Such a member never returns.
    pub const FOR_GOOD: u32 = u32::MAX;

    /// Maximum number of accusers in a claim.
    ///
    /// More would make no difference.
    pub const ACCUSERS_MAX: usize = 8;

    /// Returns whether the claim reports the removal of a member.
    #[must_use]
    pub fn removes(&self) -> bool {
        self.state == State::Left && self.gone_secs == Self::FOR_GOOD
    }

    /// Returns whether the claim reports the expiry of a dead member.
    pub(crate) fn expires(&self) -> bool {
        self.state == State::Down && self.gone_secs == Self::FOR_GOOD
    }

    /// Returns the claim that a member has just gone down.
    pub(crate) const fn down(id: NodeId, incarnation: u64) -> Self {
        Self {
            id,
            incarnation,
            state: State::Down,
            gone_secs: 0,
            accusers: Vec::new(),
            described: 0,
            meta: None,
        }
    }

    /// Returns the size of the claim in a message, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        postcard::to_vec(self)
            .expect("its fields have known lengths")
            .len()
    }

    fn check(&self) -> Result<(), DecodeMessage> {
        if self.incarnation > INCARNATION_MAX {
            return Err(DecodeMessage::Incarnation {
                about: self.id,
                incarnation: self.incarnation,
            });
        }
        match &self.meta {
            Some(meta) => meta.check().map_err(DecodeMessage::Meta),
            None if self.state == State::Alive && self.described == 0 => {
                Err(DecodeMessage::Malformed)
            }
            None => Ok(()),
        }
    }
}

/// A message cannot be decoded.
///
/// Nothing has changed. The peer is faulty, malicious, or newer than this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeMessage {
    /// The message is longer than [`MESSAGE_BYTES_MAX`].
    #[error("message of {bytes} bytes")]
    TooLarge {
        /// The length of the message.
        bytes: usize,
    },
    /// This node does not speak this version of the protocol.
    #[error("protocol version {version} is not known")]
    Version {
        /// The version byte.
        version: u8,
    },
    /// The message is malformed.
    #[error("malformed")]
    Malformed,
    /// A claim contains an incarnation above [`INCARNATION_MAX`].
    #[error("absurd incarnation {incarnation} of {about:.8}")]
    Incarnation {
        /// The member that the claim is about.
        about: NodeId,
        /// The claimed incarnation.
        incarnation: u64,
    },
    /// The metadata in a claim exceed a limit.
    #[error("metadata: {0}")]
    Meta(#[source] InvalidMeta),
}

const WIRE_VERSION: u8 = 2;

/// The id, and one byte for each other field.
const CLAIM_BYTES_MIN: usize = NodeId::BYTES + 6;
