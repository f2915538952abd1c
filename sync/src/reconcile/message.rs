//! The messages between initiator and responder.

use core::fmt;
use core::marker::PhantomData;

use meshwork_dht::Position;
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::{CodedSymbol, Root, ShortId, limits};

/// A request of an initiator.
///
/// The enclosing message identifies the set to which the request applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Request {
    /// Asks whether the two sets are equal. If they are not, the responder sends the first symbols.
    /// The request has 19 to 32 bytes.
    Probe {
        /// The root of the initiator's set.
        root: Root,
        /// The expected number of differences, usually that of the last exchange. 0 if it is
        /// unknown.
        differences: u32,
    },
    /// Asks for more symbols because the previous ones did not suffice.
    More {
        /// The root of the set to which the previous symbols belong. If the responder's set has
        /// changed since, it starts again from index 0.
        seen: Root,
        /// The first missing index.
        from: u32,
        /// The number of symbols to send.
        symbols: u32,
    },
    /// Asks for the objects with these ids, at most [`limits::IDS_MAX`].
    Want {
        /// Ids that only the responder has.
        #[serde(deserialize_with = "ids")]
        ids: Vec<ShortId>,
    },
    /// Asks for a list of the ids in a range of positions.
    List {
        /// The position behind which the range begins. `None` stands for the first position.
        after: Option<Position>,
        /// The last position of the range. `None` stands for the end.
        until: Option<Position>,
    },
}

/// A reply of a responder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    /// The roots are equal, and thus the sets. The reply has 2 bytes.
    Same,
    /// Coded symbols of the responder's set, at most [`limits::FLIGHT_SYMBOLS_MAX`].
    Symbols {
        /// The root of the set to which the symbols belong.
        root: Root,
        /// The index of the first symbol.
        from: u32,
        /// The symbols from this index on.
        #[serde(deserialize_with = "symbols")]
        symbols: Vec<CodedSymbol>,
    },
    /// The sets differ too much for symbols. List the ids instead.
    TooDifferent {
        /// The root of the responder's set.
        root: Root,
    },
    /// The ids in the requested range of positions, at most [`limits::IDS_MAX`].
    Page {
        /// The ids in the order of their positions.
        #[serde(deserialize_with = "ids")]
        ids: Vec<ShortId>,
        /// The last position, if the page was full before the end of the range.
        last: Option<Position>,
    },
}

/// The bytes are not a message of this version.
///
/// The peer is at fault, and nothing has changed. Drop the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeMessage {
    /// This node does not know the version of the message.
    #[error("reconciliation message of unknown version {found}")]
    Version {
        /// The version of the message.
        found: u8,
    },
    /// The message is too short, too long, or otherwise invalid.
    #[error("malformed reconciliation message of {bytes} bytes")]
    Malformed {
        /// The length of the message.
        bytes: usize,
    },
}

impl Request {
    /// Returns the requests for all of these ids, each within the limit.
    pub fn wants(ids: &[ShortId]) -> impl Iterator<Item = Self> {
        ids.chunks(limits::IDS_MAX)
            .map(|ids| Self::Want { ids: ids.to_vec() })
    }

    /// Encodes the request as a version byte and a postcard body.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_bytes(self)
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// [`DecodeMessage`] for all other bytes, after at most 512 KiB of memory.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeMessage> {
        from_bytes(bytes)
    }
}

impl Reply {
    /// Encodes the reply as a version byte and a postcard body.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_bytes(self)
    }

    /// Decodes the result of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    /// [`DecodeMessage`] for all other bytes, after at most 512 KiB of memory.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeMessage> {
        from_bytes(bytes)
    }
}

fn to_bytes(message: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(message, vec![VERSION])
        .expect("these messages serialize, and a vector takes any number of bytes")
}

fn from_bytes<'a, M: Deserialize<'a>>(bytes: &'a [u8]) -> Result<M, DecodeMessage> {
    let malformed = DecodeMessage::Malformed { bytes: bytes.len() };
    match bytes.split_first() {
        None => Err(malformed),
        Some((&VERSION, body)) => match postcard::take_from_bytes(body) {
            Ok((message, [])) => Ok(message),
            Ok(_) | Err(_) => Err(malformed),
        },
        Some((&found, _)) => Err(DecodeMessage::Version { found }),
    }
}

fn ids<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<ShortId>, D::Error> {
    deserializer.deserialize_seq(Bounded::<ShortId, { limits::IDS_MAX }>(PhantomData))
}

fn symbols<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<CodedSymbol>, D::Error> {
    const MAX: usize = limits::FLIGHT_SYMBOLS_MAX as usize;
    deserializer.deserialize_seq(Bounded::<CodedSymbol, MAX>(PhantomData))
}

/// Decodes a list of at most `MAX` elements. It does not reserve memory according to the length
/// prefix, which may be false.
struct Bounded<T, const MAX: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for Bounded<T, MAX> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at most {MAX} elements")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let mut list = Vec::new();
        while let Some(element) = elements.next_element()? {
            if list.len() == MAX {
                return Err(A::Error::invalid_length(MAX + 1, &self));
            }
            list.push(element);
        }
        Ok(list)
    }
}

/// The first byte of every message.
const VERSION: u8 = 1;

#[cfg(test)]
meshwork_test_formats::pin_format!(reconciliation, VERSION, [Request, Reply]);

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn any_ids() -> impl Strategy<Value = Vec<ShortId>> {
        vec(any::<u64>().prop_map(ShortId::from_u64), 0..20)
    }

    fn any_root() -> impl Strategy<Value = Root> {
        any_ids().prop_map(|ids| {
            let mut root = Root::default();
            ids.into_iter().for_each(|id| root.insert(id));
            root
        })
    }

    fn any_position() -> impl Strategy<Value = Option<Position>> {
        any::<Option<[u8; 32]>>().prop_map(|bytes| bytes.map(Position::from_bytes))
    }

    fn any_request() -> impl Strategy<Value = Request> {
        prop_oneof![
            (any_root(), any::<u32>())
                .prop_map(|(root, differences)| Request::Probe { root, differences }),
            (any_root(), any::<u32>(), any::<u32>()).prop_map(|(seen, from, symbols)| {
                Request::More {
                    seen,
                    from,
                    symbols,
                }
            }),
            any_ids().prop_map(|ids| Request::Want { ids }),
            (any_position(), any_position())
                .prop_map(|(after, until)| Request::List { after, until }),
        ]
    }

    fn any_reply() -> impl Strategy<Value = Reply> {
        let symbols = || vec(any::<[u8; 14]>().prop_map(CodedSymbol::from), 0..20);
        prop_oneof![
            Just(Reply::Same),
            any_root().prop_map(|root| Reply::TooDifferent { root }),
            (any_root(), any::<u32>(), symbols()).prop_map(|(root, from, symbols)| {
                Reply::Symbols {
                    root,
                    from,
                    symbols,
                }
            }),
            (any_ids(), any_position()).prop_map(|(ids, last)| Reply::Page { ids, last }),
        ]
    }

    #[test]
    fn bytes_of_a_known_message_never_change() {
        let ids = vec![ShortId::from_u64(0x0102_0304_0506_0708)];
        let bytes = Request::Want { ids }.to_bytes();
        assert_eq!(bytes, [1, 2, 1, 8, 7, 6, 5, 4, 3, 2, 1]);
        assert_eq!(Reply::Same.to_bytes(), [1, 0]);
    }

    #[test]
    fn other_versions_trailing_bytes_and_nothing_are_refused() {
        let malformed = |bytes| Err(DecodeMessage::Malformed { bytes });
        assert_eq!(
            Reply::from_bytes(&[2, 0]),
            Err(DecodeMessage::Version { found: 2 })
        );
        assert_eq!(Reply::from_bytes(&[1, 0, 0]), malformed(3));
        assert_eq!(Reply::from_bytes(&[]), malformed(0));
    }

    #[test]
    fn list_beyond_its_limit_and_length_without_elements_are_refused() {
        let ids = vec![ShortId::from_u64(1); limits::IDS_MAX + 1];
        let bytes = Request::Want { ids: ids.clone() }.to_bytes();
        assert!(Request::from_bytes(&bytes).is_err());
        assert_eq!(Request::wants(&ids).count(), 2);
        for request in Request::wants(&ids) {
            assert_eq!(Request::from_bytes(&request.to_bytes()), Ok(request));
        }
        assert!(Request::from_bytes(&[1, 2, 0xff, 0xff, 0xff, 0xff, 0x0f]).is_err());
    }

    proptest! {
        #[test]
        fn requests_round_trip(request in any_request()) {
            prop_assert_eq!(Request::from_bytes(&request.to_bytes()), Ok(request));
        }

        #[test]
        fn replies_round_trip(reply in any_reply()) {
            prop_assert_eq!(Reply::from_bytes(&reply.to_bytes()), Ok(reply));
        }

        #[test]
        fn any_bytes_are_read_or_refused(mut bytes in vec(any::<u8>(), 0..200)) {
            for version in [None, Some(VERSION)] {
                if let (Some(version), Some(first)) = (version, bytes.first_mut()) {
                    *first = version;
                }
                if let Ok(request) = Request::from_bytes(&bytes) {
                    prop_assert_eq!(Request::from_bytes(&request.to_bytes()), Ok(request));
                }
                if let Ok(reply) = Reply::from_bytes(&bytes) {
                    prop_assert_eq!(Reply::from_bytes(&reply.to_bytes()), Ok(reply));
                }
            }
        }
    }
}
