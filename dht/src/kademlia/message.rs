//! The messages and their encoding.
//!
//! A message is encoded with postcard, so its first byte is its kind. The present kinds never
//! change. A later release appends kinds, which this release rejects as unknown.

use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};

use super::answering::RejectMessage;
use super::config::Mode;
use super::key::RecordKey;
use super::output::Provider;

/// Most bytes of a message. With the default configuration, a message has at most 605.
pub const MESSAGE_BYTES_MAX: usize = 2400;

/// Most routers, and most providers, in an answer.
pub(super) const LIST_MAX: usize = 32;

/// Number of variants of [`Message`].
const KINDS: u8 = 8;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Message {
    Ping(Asker),
    FindNodes(Asker, RecordKey),
    FindProviders(Asker, RecordKey),
    /// The sender provides the key. A message cannot announce another node.
    Announce(Asker, RecordKey),
    /// The sender no longer provides the key. This message has no answer.
    Withdraw(RecordKey),
    /// The answer to `Ping` and `Announce`.
    Done {
        request: u64,
    },
    /// The answer to `FindNodes` and `FindProviders`.
    Nearest {
        request: u64,
        routers: Vec<NodeId>,
        providers: Vec<Provider>,
    },
    Refused {
        request: u64,
        reason: Refusal,
    },
}

/// The part that all requests share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Asker {
    pub(super) request: u64,
    pub(super) mode: Mode,
    pub(super) network: u64,
}

/// The reason for which a node has not served a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Refusal {
    NotRouter,
    TooManyOfProvider,
    TooManyOfKey,
    TooManyRecords,
}

/// Returns the key whose providers a message asks for, or `None` for any other message.
///
/// A driver can send a proof of its right to this key along, for
/// [`PeerRules::may_learn`](super::PeerRules::may_learn) on the receiver.
#[must_use]
pub fn sought_key(message: &[u8]) -> Option<RecordKey> {
    let Ok(Message::FindProviders(_, key)) = Message::decode(message) else {
        return None;
    };
    Some(key)
}

impl Message {
    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("all lists have a known length")
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, RejectMessage> {
        if let Some(&kind) = bytes.first().filter(|kind| **kind >= KINDS) {
            return Err(RejectMessage::UnknownKind { kind });
        }
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(RejectMessage::TooLarge { bytes: bytes.len() });
        }

        let Ok((message, [])) = postcard::take_from_bytes::<Self>(bytes) else {
            return Err(RejectMessage::Malformed);
        };

        if let Self::Nearest {
            routers, providers, ..
        } = &message
        {
            let entries = routers.len().max(providers.len());
            if entries > LIST_MAX {
                return Err(RejectMessage::ListTooLong { entries });
            }
        }
        Ok(message)
    }

    /// Returns the nodes that the message names, each of them once.
    pub(super) fn named(&self) -> Vec<NodeId> {
        let Self::Nearest {
            routers, providers, ..
        } = self
        else {
            return Vec::new();
        };

        let providers = providers.iter().map(|provider| provider.id);
        let others = providers.filter(|id| !routers.contains(id));
        routers.iter().copied().chain(others).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nearest(routers: usize, providers: usize) -> Message {
        let id = NodeId::from_bytes([9; 32]);
        let network = u64::MAX;

        Message::Nearest {
            request: u64::MAX,
            routers: vec![id; routers],
            providers: vec![Provider { id, network }; providers],
        }
    }

    #[test]
    fn the_encoding_is_stable() {
        let request = 5;
        let asker = Asker {
            request,
            mode: Mode::Client,
            network: 300,
        };
        let key = RecordKey::from_bytes([7; 32]);
        let id = NodeId::from_bytes([7; 32]);
        let keyed = |head: &[u8]| [head, &[7; 32]].concat();
        let refused = |reason| Message::Refused { request, reason };
        let answer = Message::Nearest {
            request,
            routers: vec![id],
            providers: vec![Provider { id, network: 3 }],
        };

        for (message, bytes) in [
            (Message::Ping(asker), vec![0, 5, 1, 172, 2]),
            (Message::FindNodes(asker, key), keyed(&[1, 5, 1, 172, 2])),
            (
                Message::FindProviders(asker, key),
                keyed(&[2, 5, 1, 172, 2]),
            ),
            (Message::Announce(asker, key), keyed(&[3, 5, 1, 172, 2])),
            (Message::Withdraw(key), keyed(&[4])),
            (Message::Done { request }, vec![5, 5]),
            (answer, [keyed(&[6, 5, 1]), keyed(&[1]), vec![3]].concat()),
            (refused(Refusal::NotRouter), vec![7, 5, 0]),
            (refused(Refusal::TooManyOfProvider), vec![7, 5, 1]),
            (refused(Refusal::TooManyOfKey), vec![7, 5, 2]),
            (refused(Refusal::TooManyRecords), vec![7, 5, 3]),
        ] {
            assert_eq!(message.encode(), bytes);
            assert_eq!(Message::decode(&bytes), Ok(message));
        }
    }

    #[test]
    fn the_longest_answer_fits() {
        let longest = nearest(LIST_MAX, LIST_MAX);

        assert_eq!(Message::decode(&longest.encode()), Ok(longest));
        assert_eq!(nearest(8, 8).encode().len(), 605);
    }

    #[test]
    fn bad_bytes_are_rejected_with_their_reason() {
        let too_long = RejectMessage::ListTooLong { entries: 33 };

        for (bytes, reason) in [
            (vec![], RejectMessage::Malformed),
            (vec![5], RejectMessage::Malformed),
            (vec![5, 5, 0], RejectMessage::Malformed),
            (vec![6, 5, 255, 255, 255, 255, 15], RejectMessage::Malformed),
            (vec![8], RejectMessage::UnknownKind { kind: 8 }),
            (vec![6; 2401], RejectMessage::TooLarge { bytes: 2401 }),
            (nearest(33, 0).encode(), too_long),
            (nearest(0, 33).encode(), too_long),
        ] {
            assert_eq!(Message::decode(&bytes), Err(reason));
        }
    }
}
