//! Encodes messages as frames, and checks the limits of the frames that arrive.

use std::collections::BTreeSet;

use meshwork_dht::Partition;

use crate::key::Key;
use crate::message::export::ExportOf;
use crate::message::listing::ListPage;
use crate::message::policy::is_sound;
use crate::message::{Exchange, Message, NEIGHBORS_MAX, WIRE_VERSION};

/// Bytes from a peer are not a valid message.
///
/// The peer is at fault, and nothing has changed. Drop the message and count the error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeMessage {
    /// There are no bytes.
    #[error("the message is empty")]
    Empty,
    /// This node does not know the version of the message.
    #[error("wire version {found} is not supported (this node uses {WIRE_VERSION})")]
    Version {
        /// The version of the message.
        found: u8,
    },
    /// The body cannot be decoded.
    #[error("the message body is malformed")]
    Malformed,
    /// A key, a prefix or a list in the message exceeds its limit.
    #[error("the message exceeds a limit: {what}")]
    Limit {
        /// The part that exceeds its limit.
        what: &'static str,
    },
}

impl Message {
    /// Encodes the message as the bytes of one frame.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "a vector grows as needed")]
    pub fn encode(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![WIRE_VERSION])
            .expect("encoding into a growing vector cannot fail")
    }

    /// Decodes the bytes of one frame.
    ///
    /// The memory that this takes is a small multiple of their length.
    ///
    /// # Errors
    /// [`DecodeMessage`] for anything that [`Message::encode`] would not write.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeMessage> {
        Self::decode_first(bytes).map(|(message, _later)| message)
    }

    /// Decodes a message and returns it with the bytes behind it.
    ///
    /// A receiver that does not know the meaning of these bytes can ignore them.
    ///
    /// # Errors
    /// As [`Message::decode`].
    pub fn decode_first(bytes: &[u8]) -> Result<(Self, &[u8]), DecodeMessage> {
        let (version, body) = bytes.split_first().ok_or(DecodeMessage::Empty)?;
        if *version != WIRE_VERSION {
            return Err(DecodeMessage::Version { found: *version });
        }
        // The cause is dropped, because the exact mistake in a hostile peer's bytes is of no use.
        let (message, rest) = postcard::take_from_bytes::<Self>(body)
            .ok()
            .ok_or(DecodeMessage::Malformed)?;
        message.check()?;
        Ok((message, rest))
    }

    /// Reads the kind and the number of a question or answer from the beginning of a frame.
    #[must_use]
    pub fn exchange(bytes: &[u8]) -> Option<Exchange> {
        // `encode` writes the first variants as the number of the variant, followed by its first
        // field.
        let (&[WIRE_VERSION, variant], body) = bytes.split_first_chunk()? else {
            return None;
        };
        let exchange = match variant {
            0 => Exchange::Push,
            1 => Exchange::PushAck,
            2 => Exchange::Get,
            3 => Exchange::Got,
            _ => return None,
        };
        let (id, _) = postcard::take_from_bytes(body).ok()?;
        Some(exchange(id))
    }

    fn check(&self) -> Result<(), DecodeMessage> {
        let limit = |fits: bool, what| {
            if fits {
                Ok(())
            } else {
                Err(DecodeMessage::Limit { what })
            }
        };
        match self {
            Self::Push { items, .. } => {
                limit(items.iter().all(|item| item.key.check().is_ok()), "key")
            }
            Self::Get { key, .. } | Self::Changed { key, .. } | Self::Expired { key } => {
                limit(key.check().is_ok(), "key")
            }
            Self::Subscribe { prefixes } | Self::Subscribed { prefixes } => limit(
                prefixes.iter().all(|prefix| prefix.check().is_ok()),
                "prefix",
            ),
            Self::Namespaces { records } => limit(records.iter().all(is_sound), "namespace"),
            Self::Displaced { displacement } => limit(displacement.is_sound(), "displaced"),
            Self::List(ListPage { prefix, after, .. }) => limit(
                prefix.iter().all(|prefix| prefix.check().is_ok())
                    && after.iter().all(|name| name.len() <= Key::NAME_BYTES_MAX),
                "prefix",
            ),
            Self::Survey(question) => {
                limit(Key::new(&question.namespace, b"*").is_ok(), "namespace")
            }
            Self::Neighbors(found) => limit(found.len() <= NEIGHBORS_MAX, "neighbors"),
            Self::Forward { to, .. } => {
                let indexes: usize = to.values().map(BTreeSet::len).sum();
                limit(to.len() <= NEIGHBORS_MAX && indexes <= 1 << 17, "forward")
            }
            Self::AskNeighbors | Self::Forwarded { .. } | Self::NotForwarded { .. } => Ok(()),
            Self::Witness(it) | Self::Testimony(it) => limit(it.len() <= 512, "position"),
            Self::Usage(_) | Self::AskOriginal { .. } => Ok(()),
            Self::Abridged(message) => limit(message.is_sound(), "gaps"),
            Self::Audit(step) => limit(step.is_sound(), "audit"),
            Self::Mirror(step) => limit(step.is_sound(), "mirror"),
            Self::Published(published) => limit(published.is_sound(), "topic"),
            Self::AllKnowDeleted(known) => limit(known.is_sound(), "deleted"),
            Self::AskHistory(question) => limit(question.of.is_sound(), "history"),
            Self::AskExport { question, .. } => match &question.of {
                ExportOf::States { after, .. } => limit(after.len() <= Partition::COUNT, "export"),
                ExportOf::Changes(_) => Ok(()),
            },
            Self::Exported { page, .. } => limit(
                page.objects.iter().all(|(key, _)| key.check().is_ok()),
                "key",
            ),
            Self::SameNamespaces { .. }
            | Self::Surveyed(_)
            | Self::Names(_)
            | Self::PushAck { .. }
            | Self::Got { .. }
            | Self::Reconcile { .. }
            | Self::Held { .. }
            | Self::Forgotten { .. }
            | Self::Outdated { .. }
            | Self::History(_)
            | Self::DeletedKeys { .. }
            | Self::SubscriptionLost
            | Self::AskTestimony
            | Self::DisplacementKnown => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::key::Prefix;
    use crate::message::{Item, Refusal, Step};
    use crate::partitions::PartitionSet;

    fn key() -> Key {
        Key::parse("notes/today").unwrap()
    }

    #[test]
    fn messages_round_trip() {
        for message in [
            Message::Push {
                id: 7,
                items: vec![Item {
                    key: key(),
                    object: vec![1, 2],
                }],
            },
            Message::PushAck {
                id: 7,
                refused: vec![(0, Refusal::ClockAhead)],
            },
            Message::Get {
                id: 1,
                key: key(),
                have: vec![],
            },
            Message::Reconcile {
                session: 3,
                step: Step::Reply {
                    reply: vec![1],
                    strays: PartitionSet::from(&std::collections::BTreeSet::new()),
                },
            },
            Message::Changed {
                key: key(),
                digest: [9; 32],
            },
            Message::DisplacementKnown,
            Message::Expired { key: key() },
            Message::Outdated { id: 7 },
            Message::Subscribed {
                prefixes: vec![Prefix::whole("notes")],
            },
            Message::SubscriptionLost,
        ] {
            assert_eq!(Message::decode(&message.encode()), Ok(message));
        }
    }

    #[test]
    fn what_a_message_asks_or_answers_is_known_by_its_first_bytes() {
        let id = 77_777;
        let (items, refused, have) = (Vec::new(), Vec::new(), Vec::new());
        let got = Message::Got {
            id,
            complete: true,
            last: true,
            object: vec![1],
            version: vec![2],
        };
        let key = key();
        for (message, exchange) in [
            (Message::Push { id, items }, Some(Exchange::Push(id))),
            (
                Message::PushAck { id, refused },
                Some(Exchange::PushAck(id)),
            ),
            (Message::Get { id, key, have }, Some(Exchange::Get(id))),
            (got, Some(Exchange::Got(id))),
            (Message::DisplacementKnown, None),
        ] {
            assert_eq!(Message::exchange(&message.encode()), exchange);
        }
        assert_eq!(Message::exchange(&[]), None);
    }

    #[test]
    fn other_versions_and_limits_are_refused_and_what_later_releases_add_is_not() {
        let good = Message::Get {
            id: 1,
            key: key(),
            have: vec![],
        }
        .encode();
        let mut newer = good.clone();
        newer[0] = 9;
        assert_eq!(
            Message::decode(&newer),
            Err(DecodeMessage::Version { found: 9 })
        );
        let mut longer = good.clone();
        longer.push(0);
        assert_eq!(Message::decode(&longer), Message::decode(&good));
        assert_eq!(Message::decode(&[]), Err(DecodeMessage::Empty));
        let long = Prefix {
            namespace: "n".repeat(65),
            name: vec![],
        };
        let long = Message::Subscribe {
            prefixes: vec![long],
        };
        assert_eq!(
            Message::decode(&long.encode()),
            Err(DecodeMessage::Limit { what: "prefix" })
        );
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_are_refused(mut bytes: Vec<u8>) {
            if let Some(first) = bytes.first_mut() {
                *first = WIRE_VERSION;
            }
            if let Ok(message) = Message::decode(&bytes) {
                prop_assert_eq!(Message::decode(&message.encode()), Ok(message));
            }
        }
    }
}
