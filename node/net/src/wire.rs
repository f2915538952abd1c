//! The format of frame headers and of the first frames. This module performs no I/O, and verifies
//! every length.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use meshwork_base::admission::{
    Credential, InviteRecord, RefuseTicket, TicketId, TicketSecret, name_is_fit,
};
use meshwork_membership::NodeId;
use meshwork_sync::Terms;
use serde::{Deserialize, Serialize};

use super::refusal::RefuseReason;

/// The kind of a frame, which is the first byte of its header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Data for the application.
    Payload = 0,
    /// Requests a [`Pong`](Self::Pong). It has no contents.
    Ping = 1,
    /// Shows that the peer still reads. It has no contents.
    Pong = 2,
    /// The [`Hello`] of the side that dialled.
    Hello = 3,
    /// The answer to a hello: a [`Reply`].
    Reply = 4,
    /// The side that dialled refuses the certificate chain of the other one. Contains the code of a
    /// [`RefuseReason`].
    Refused = 5,
    /// The [`JoinMessage`] of a node that is not a member.
    Join = 6,
    /// The answer to a [`JoinMessage`].
    JoinAnswer = 7,
    /// Announces a payload that is longer than one frame, with its length as a little-endian `u32`.
    /// This and the following kinds exist since protocol version 2.
    Announce = 8,
    /// The receiver has room for the announced payload. It has no contents.
    Room = 9,
    /// The next part of the announced payload.
    Piece = 10,
    /// A message for hole punching: [`Whereabouts`].
    Whereabouts = 11,
    /// Some open invites of members.
    Invites = 12,
    /// The first frame of a paced stream, with its number as a little-endian `u64`. This and the
    /// following kinds exist since protocol version 5.
    Stream = 13,
    /// A compressed batch of whole frames.
    Packed = 14,
    /// A [`FlowReport`].
    Report = 15,
}

/// The measurements that the two ends of a link exchange.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowReport {
    /// The clock of the sender, which the receiver returns at once.
    pub probe: Option<u64>,
    /// The latest probe of the receiver.
    pub echo: Option<u64>,
    /// The number of bytes that have arrived on streams of the receiver, by their numbers.
    pub arrived: BTreeMap<u64, u64>,
}

/// The five bytes before every frame: its kind, and its length as a little-endian `u32`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The kind of the frame.
    pub kind: Kind,
    /// Number of bytes that follow.
    pub bytes: u32,
}

/// The first frame of a member, with about 200 bytes for each certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// The oldest supported protocol version.
    pub version_min: u16,
    /// The newest supported protocol version.
    pub version_max: u16,
    /// The number of the process.
    pub instance: u64,
    /// The certificate chain of the node.
    pub credential: Credential,
}

/// The answer to a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The node is accepted.
    Welcome(Welcome),
    /// The node is refused.
    Refused(RefuseReason),
}

/// The answer of a member that has accepted a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The protocol version of this link, which is the newest that both nodes support.
    pub version: u16,
    /// The number of the process.
    pub instance: u64,
    /// The certificate chain of the node.
    pub credential: Credential,
}

/// A message with which two members establish a direct connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Whereabouts {
    /// The address at which the sender sees the receiver. It may be that of a router.
    SeenAt(SocketAddr),
    /// The external addresses of the sender, with a request for those of the receiver.
    Ask(Vec<SocketAddr>),
    /// The external addresses of the sender, as an answer.
    Answer(Vec<SocketAddr>),
    /// The sender dials the receiver now, and the receiver should do the same.
    Now,
}

/// A request to join with a ticket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinMessage {
    /// The id of the ticket.
    pub ticket: TicketId,
    /// The secret of the ticket, or a proof that the sender knows it.
    pub secret: TicketSecret,
    /// The requested display name, which must be valid in a certificate. The member can change it.
    pub name: String,
}

/// The data that a new member receives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinGrant {
    /// Its certificate chain.
    pub credential: Credential,
    /// The display name of the mesh.
    pub mesh_name: String,
}

/// The data of a peer are invalid.
///
/// The connection should be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeFrame {
    /// The kind of the frame is unknown.
    #[error("the kind of the frame is unknown: {kind}")]
    Kind {
        /// The first byte of the header.
        kind: u8,
    },
    /// The frame exceeds the limit. No memory was allocated for it.
    #[error("the frame has {bytes} bytes, and the limit is {bytes_max}")]
    TooLarge {
        /// The length in the header, in bytes.
        bytes: u32,
        /// The limit, in bytes.
        bytes_max: u32,
    },
    /// The two nodes support no common protocol version.
    #[error("the peer supports only versions {version_min} to {version_max} of the protocol")]
    Version {
        /// The oldest version that the peer supports.
        version_min: u16,
        /// The newest version that the peer supports.
        version_max: u16,
    },
    /// The contents of the frame are malformed.
    #[error("the contents of the frame are malformed")]
    Malformed,
}

/// The oldest supported protocol version.
pub(super) const VERSION_MIN: u16 = Terms::V5;
/// The newest supported protocol version.
pub(super) const VERSION: u16 = Terms::NEWEST.version;
/// Maximum number of invites in a frame, which then has about 5 KB.
const INVITES_AT_ONCE: usize = 64;
/// Maximum size of a frame before membership is proved, in bytes.
pub(super) const HANDSHAKE_BYTES_MAX: u32 = 8_192;
/// Maximum size of a frame when joining with a ticket, in bytes.
pub(super) const JOIN_BYTES_MAX: u32 = 64 << 10;

impl Header {
    /// Size of the encoded header.
    pub const BYTES: usize = 5;

    /// Encodes the header.
    #[must_use]
    pub const fn encode(self) -> [u8; Self::BYTES] {
        let [a, b, c, d] = self.bytes.to_le_bytes();
        [self.kind.code(), a, b, c, d]
    }

    /// Decodes a header and verifies its length before any memory is allocated.
    ///
    /// # Errors
    /// [`DecodeFrame::Kind`] and [`DecodeFrame::TooLarge`].
    pub fn decode(encoded: [u8; Self::BYTES], bytes_max: u32) -> Result<Self, DecodeFrame> {
        let [kind, a, b, c, d] = encoded;
        let bytes = u32::from_le_bytes([a, b, c, d]);
        let kind = Kind::from_code(kind).ok_or(DecodeFrame::Kind { kind })?;
        match bytes > bytes_max {
            true => Err(DecodeFrame::TooLarge { bytes, bytes_max }),
            false => Ok(Self { kind, bytes }),
        }
    }
}

impl Kind {
    const ALL: [Self; 16] = [
        Self::Payload,
        Self::Ping,
        Self::Pong,
        Self::Hello,
        Self::Reply,
        Self::Refused,
        Self::Join,
        Self::JoinAnswer,
        Self::Announce,
        Self::Room,
        Self::Piece,
        Self::Whereabouts,
        Self::Invites,
        Self::Stream,
        Self::Packed,
        Self::Report,
    ];

    const fn code(self) -> u8 {
        self as u8
    }

    fn from_code(code: u8) -> Option<Self> {
        Self::ALL.get(usize::from(code)).copied()
    }
}

impl Hello {
    /// Encodes the contents of the frame.
    ///
    /// In all versions, it begins with the two version numbers.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.version_min.to_le_bytes().to_vec();
        bytes.extend(self.version_max.to_le_bytes());
        append(&(self.instance, &self.credential), bytes)
    }

    /// Decodes a hello of a supported version.
    ///
    /// # Errors
    /// [`DecodeFrame::Version`], which is checked first, and [`DecodeFrame::Malformed`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeFrame> {
        let (&[a, b, c, d], rest) = bytes.split_first_chunk().ok_or(DecodeFrame::Malformed)?;
        let (version_min, version_max) = (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]));
        if version_max < VERSION_MIN.max(version_min) || version_min > VERSION {
            return Err(DecodeFrame::Version {
                version_min,
                version_max,
            });
        }
        let (instance, credential) = whole(rest)?;
        Ok(Self {
            version_min,
            version_max,
            instance,
            credential,
        })
    }
}

impl Hello {
    /// Returns the protocol version of the link, if this node supports versions up to `newest`.
    pub(super) fn version(&self, newest: u16) -> u16 {
        self.version_max.min(newest)
    }
}

impl Reply {
    /// Encodes the contents of the frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Refused(reason) => vec![0, reason.code()],
            Self::Welcome(welcome) => append(welcome, vec![1]),
        }
    }

    /// Decodes the answer to a hello.
    ///
    /// # Errors
    /// [`DecodeFrame::Malformed`], also for a version that this node did not offer.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeFrame> {
        match bytes {
            [0, code] => RefuseReason::from_code(*code)
                .map(Self::Refused)
                .ok_or(DecodeFrame::Malformed),
            [1, rest @ ..] => match whole::<Welcome>(rest)? {
                welcome if (VERSION_MIN..=VERSION).contains(&welcome.version) => {
                    Ok(Self::Welcome(welcome))
                }
                _ => Err(DecodeFrame::Malformed),
            },
            _ => Err(DecodeFrame::Malformed),
        }
    }
}

impl FlowReport {
    /// Maximum number of streams in a report, which is more than a link has.
    pub const STREAMS_MAX: usize = 512;

    /// Encodes the contents of the frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        append(self, Vec::new())
    }

    /// Decodes a report. Each pair of numbers takes at most 20 bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeFrame> {
        match bytes.len() <= 20 * (Self::STREAMS_MAX + 2) {
            true => whole(bytes),
            false => Err(DecodeFrame::Malformed),
        }
    }
}

impl Whereabouts {
    /// Encodes the contents of the frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        append(self, Vec::new())
    }

    /// Maximum number of addresses.
    ///
    /// A machine has one for each network and address family.
    pub const ADDRESSES_MAX: usize = 4;

    /// Decodes a message.
    ///
    /// # Errors
    /// [`DecodeFrame::Malformed`], also for more than [`ADDRESSES_MAX`](Self::ADDRESSES_MAX)
    /// addresses.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeFrame> {
        let told = whole(bytes)?;
        let fits = match &told {
            Self::Ask(places) | Self::Answer(places) => places.len() <= Self::ADDRESSES_MAX,
            Self::SeenAt(_) | Self::Now => true,
        };
        fits.then_some(told).ok_or(DecodeFrame::Malformed)
    }
}

impl JoinMessage {
    /// Encodes the contents of the frame.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        append(self, Vec::new())
    }

    /// Decodes a request to join.
    ///
    /// # Errors
    /// [`DecodeFrame::Malformed`], also for a name that is invalid in a certificate.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeFrame> {
        whole::<Self>(bytes)
            .ok()
            .filter(|message| name_is_fit(&message.name))
            .ok_or(DecodeFrame::Malformed)
    }
}

/// Encodes invites into the contents of one or more frames.
pub(super) fn encode_invites(records: &[InviteRecord]) -> impl Iterator<Item = Vec<u8>> {
    let frames = records.chunks(INVITES_AT_ONCE);
    frames.map(|records| {
        let told = records.iter().map(|record| (record, record.inviter()));
        append(&told.collect::<Vec<_>>(), Vec::new())
    })
}

/// Decodes a frame of [`encode_invites`].
pub(super) fn decode_invites(bytes: &[u8]) -> Result<Vec<InviteRecord>, DecodeFrame> {
    let records: Vec<(InviteRecord, Option<NodeId>)> = whole(bytes)?;
    if records.len() > INVITES_AT_ONCE {
        return Err(DecodeFrame::Malformed);
    }
    let told = records.into_iter().map(|(record, inviter)| match inviter {
        Some(inviter) => record.told_by(inviter),
        None => record,
    });
    Ok(told.collect())
}

/// Encodes the answer to a [`JoinMessage`].
#[must_use]
pub fn encode_join_answer(answer: &Result<JoinGrant, RefuseTicket>) -> Vec<u8> {
    append(answer, Vec::new())
}

/// Decodes the output of [`encode_join_answer`].
///
/// # Errors
/// [`DecodeFrame::Malformed`].
pub fn decode_join_answer(bytes: &[u8]) -> Result<Result<JoinGrant, RefuseTicket>, DecodeFrame> {
    whole(bytes)
}

fn append<T: Serialize>(value: &T, bytes: Vec<u8>) -> Vec<u8> {
    postcard::serialize_with_flavor(value, bytes).expect("a vector takes any number of bytes")
}

fn whole<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeFrame> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok(_) | Err(_) => Err(DecodeFrame::Malformed),
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    connections,
    VERSION,
    [
        FlowReport,
        Welcome,
        Whereabouts,
        JoinMessage,
        Result<JoinGrant, RefuseTicket>,
        InviteRecord
    ]
);

#[cfg(test)]
meshwork_test_formats::pin_format!(gossip, VERSION, [meshwork_membership::Message]);

#[cfg(test)]
meshwork_test_formats::pin_format!(replication, VERSION, [meshwork_sync::Message]);

#[cfg(test)]
mod tests {
    use meshwork_base::admission::{CertificateRequest, Keypair};
    use meshwork_membership::NodeId;
    use proptest::prelude::*;

    use super::*;

    fn credential() -> Credential {
        let request = CertificateRequest {
            subject: NodeId::from_bytes([1; 32]),
            name: "n".into(),
            issued_s: 1,
            expires_s: None,
            roles: 0,
        };
        Credential::issue_by_mesh(&Keypair::from_secret(&[1; 32]), request).unwrap()
    }

    #[test]
    fn messages_round_trip_and_refuse_a_byte_more_or_less() {
        let hello = Hello {
            version_min: 1,
            version_max: VERSION_MIN,
            instance: 9,
            credential: credential(),
        };
        let mut bytes = hello.encode();
        assert_eq!(Hello::decode(&bytes), Ok(hello));
        assert_eq!(
            Hello::decode(&bytes[..bytes.len() - 1]),
            Err(DecodeFrame::Malformed)
        );
        bytes.push(0);
        assert_eq!(Hello::decode(&bytes), Err(DecodeFrame::Malformed));
        let welcome = Welcome {
            version: VERSION_MIN,
            instance: 7,
            credential: credential(),
        };
        for reply in [Reply::Welcome(welcome), Reply::Refused(RefuseReason::Busy)] {
            assert_eq!(Reply::decode(&reply.encode()), Ok(reply));
        }
    }

    #[test]
    fn a_link_speaks_the_newest_version_that_both_know() {
        let newest = VERSION;
        for (version_min, version_max, spoken) in
            [(1, 5, 5), (1, 6, 6), (6, 6, 6), (1, newest + 9, newest)]
        {
            let hello = Hello {
                version_min,
                version_max,
                instance: 9,
                credential: credential(),
            };
            assert_eq!(
                Hello::decode(&hello.encode()).unwrap().version(VERSION),
                spoken
            );
        }
    }

    #[test]
    fn hello_of_a_later_version_is_told_so_whatever_follows() {
        let refused = DecodeFrame::Version {
            version_min: 200,
            version_max: 201,
        };
        let hello = [200, 0, 201, 0, 0xff, 0xff];
        assert_eq!(Hello::decode(&hello), Err(refused));
    }

    #[test]
    fn header_that_claims_4_gib_is_refused() {
        let refused = DecodeFrame::TooLarge {
            bytes: u32::MAX,
            bytes_max: 1 << 20,
        };
        assert_eq!(
            Header::decode([0, 255, 255, 255, 255], 1 << 20),
            Err(refused)
        );
        assert_eq!(
            Header::decode([99, 0, 0, 0, 0], 1),
            Err(DecodeFrame::Kind { kind: 99 })
        );
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_are_refused(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            if let Ok(hello) = Hello::decode(&bytes) {
                prop_assert!(Hello::decode(&hello.encode()).is_ok());
            }
            if let Ok(reply) = Reply::decode(&bytes) {
                prop_assert_eq!(Reply::decode(&reply.encode()), Ok(reply));
            }
            if let Ok(told) = Whereabouts::decode(&bytes) {
                prop_assert_eq!(Whereabouts::decode(&told.encode()), Ok(told));
            }
            if let Ok(records) = decode_invites(&bytes) {
                prop_assert!(records.len() <= INVITES_AT_ONCE);
            }
            if let Ok(message) = JoinMessage::decode(&bytes) {
                prop_assert!((1..=64).contains(&message.name.len()));
            }
            if let Ok(Ok(grant)) = decode_join_answer(&bytes) {
                prop_assert!(grant.mesh_name.len() <= bytes.len());
            }
        }

        #[test]
        fn any_header_fits_or_is_refused(encoded: [u8; 5], bytes_max: u32) {
            if let Ok(header) = Header::decode(encoded, bytes_max) {
                prop_assert!(header.bytes <= bytes_max);
                prop_assert_eq!(header.encode(), encoded);
            }
        }
    }

    #[test]
    fn the_bytes_change_only_with_their_number() {
        let hello = Hello {
            version_min: 1,
            version_max: 3,
            instance: 9,
            credential: credential(),
        };
        meshwork_test_formats::Sample::new("handshakes", VERSION)
            .bytes("hello", &hello.encode())
            .bytes("refusal", &Reply::Refused(RefuseReason::Busy).encode())
            .check();
    }
}
