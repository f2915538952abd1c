//! The messages on a socket, encoded in CBOR.

use std::fmt;

use serde::de::{Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use serde_bytes::ByteBuf;

/// One message of any type, because the types share their fields. Unknown fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Frame {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) sender_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) target_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) document_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) session_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) count: Option<FrameCount>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) data: Option<ByteBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) peer_metadata: Option<PeerMetadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) supported_protocol_versions: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) selected_protocol_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) message: Option<String>,
}

/// The metadata that a peer sends about itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct PeerMetadata {
    /// The id by which applications learn where their edits have been stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) storage_id: Option<String>,
    pub(super) is_ephemeral: bool,
}

/// The number of a message, which JavaScript encodes as a float if it is large.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct FrameCount(f64);

impl Frame {
    pub(super) fn new(kind: &str, from: &str, to: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            sender_id: from.to_owned(),
            target_id: Some(to.to_owned()),
            ..Self::default()
        }
    }

    /// Returns `None` if the bytes are not a message.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        ciborium::from_reader(bytes).ok()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let written = ciborium::into_writer(self, &mut bytes);
        written.expect("a vector grows as needed, and all fields can be written");
        bytes
    }
}

impl Serialize for FrameCount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(self.0)
    }
}

impl<'de> Deserialize<'de> for FrameCount {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Number;
        impl Visitor<'_> for Number {
            type Value = FrameCount;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number")
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<FrameCount, E> {
                Ok(FrameCount(number as f64))
            }

            fn visit_f64<E: Error>(self, number: f64) -> Result<FrameCount, E> {
                Ok(FrameCount(number))
            }
        }
        deserializer.deserialize_any(Number)
    }
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;

    use super::*;

    fn decoded(hex: &str) -> Frame {
        Frame::decode(&HEXLOWER.decode(hex.as_bytes()).unwrap()).unwrap()
    }

    /// The messages as clients of release 2.5.6 sent them.
    #[test]
    fn what_published_clients_say_is_understood() {
        let join = decoded(
            "b900046474797065646a6f696e6873656e646572496466706565722d616c706565724d65746164617461b900026973746f726167654964f76b6973457068656d6572616cf57819737570706f7274656450726f746f636f6c56657273696f6e73816131",
        );
        assert_eq!(
            (join.kind.as_str(), join.sender_id.as_str()),
            ("join", "peer-a")
        );
        assert_eq!(join.supported_protocol_versions, Some(vec!["1".into()]));
        let about = join.peer_metadata.unwrap();
        assert!(about.is_ephemeral && about.storage_id.is_none());
        let presence = decoded(
            "b90007647479706569657068656d6572616c687461726765744964687374616e642d696e6a646f63756d656e744964781b524b476b626246543478376779664743776946637361655a71575264646174614ab900016568656c6c6f0165636f756e74016973657373696f6e49646a6c7467677277787964796873656e646572496466706565722d61",
        );
        assert_eq!(presence.count, Some(FrameCount(1.0)));
        assert_eq!(presence.data.as_ref().map(|data| data.len()), Some(10));
        assert_eq!(Frame::decode(&presence.encode()), Some(presence));
    }

    #[test]
    fn garbage_and_bombs_are_no_messages() {
        assert_eq!(Frame::decode(b""), None);
        assert_eq!(Frame::decode(b"{}"), None);
        // A text and a list that claim to be very long, and a thousand nested lists.
        assert_eq!(
            Frame::decode(&[0xa1, 0x7b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]),
            None
        );
        assert_eq!(
            Frame::decode(&[0x9b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]),
            None
        );
        let deep = [&[0xa1, 0x61, b'x'][..], &[0x81; 1_000]].concat();
        assert_eq!(Frame::decode(&deep), None);
    }
}
