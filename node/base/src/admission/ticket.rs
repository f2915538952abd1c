//! Tickets: lines of text with which nodes can join a mesh.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use data_encoding::BASE64URL_NOPAD;
use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};
use subtle::{Choice, ConstantTimeEq};
use zeroize::{Zeroize, Zeroizing};

use super::MeshId;
use super::certificate::{NAME_BYTES_MAX, name_is_fit};
use super::encoding::whole;
use super::keypair::{NoEntropy, random};
use crate::address::Address;

/// A ticket: the identity and addresses of the member that issued it, and a secret that admits one
/// node once.
///
/// Its text consists of `meshwork:` and base64url digits without spaces. It has 250 to 500
/// characters, or twice as many if it names other members. A checksum distinguishes typing errors
/// from refusals. Anyone who reads the ticket can use it, so send it as carefully as a password.
/// `Debug` hides the secret, and `Display` prints the whole ticket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The display name of the mesh: 1 to 64 bytes without control characters.
    pub mesh_name: String,
    /// The mesh.
    pub mesh: MeshId,
    /// The member that issued the ticket. The joining node refuses the connection unless the peer
    /// proves to be this member.
    pub inviter: NodeId,
    /// Addresses at which the issuer was reachable, at most [`Ticket::ADDRESSES_MAX`].
    pub addresses: Vec<SocketAddr>,
    /// DNS names at which the issuer was reachable, at most [`Ticket::NAMES_MAX`]. The joining node
    /// resolves them.
    #[serde(skip)]
    pub names: Vec<Address>,
    /// Other members that accept the ticket, in case its issuer is offline or unreachable; at most
    /// [`Ticket::OTHERS_MAX`].
    #[serde(skip)]
    pub others: Vec<TicketHost>,
    /// The id of the invite at its issuer.
    pub id: TicketId,
    /// The secret.
    pub secret: TicketSecret,
    /// The expiry time, in seconds since 1970, by the clock of the issuer.
    pub expires_s: u64,
}

/// A member that accepts tickets of another one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TicketHost {
    /// The member. The joining node refuses the connection unless the peer proves to be this
    /// member.
    pub node: NodeId,
    /// Addresses and names at which the member was reachable, at most
    /// [`Ticket::PLACES_OF_OTHER_MAX`].
    pub places: Vec<Address>,
}

/// The id of an invite.
///
/// It is random, apart from the marks for ephemeral members and for many uses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TicketId([u8; 16]);

/// The secret of a ticket.
///
/// It is compared in constant time, wiped when dropped, and hidden by `Debug`.
#[derive(Clone, Serialize, Deserialize)]
pub struct TicketSecret([u8; 32]);

/// A text is not a valid ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseTicket {
    /// The text does not begin with `meshwork:`, has invalid characters, or does not encode a
    /// ticket.
    #[error("this is not a ticket")]
    Malformed,
    /// The ticket is incomplete or has a typing error. Copy the whole ticket again.
    #[error("the ticket is incomplete, or has a typing error")]
    Checksum,
    /// A later release wrote the ticket. Upgrade this program.
    #[error("the ticket was made by a later release (version {version}): upgrade this program")]
    Version {
        /// The version of the ticket.
        version: u8,
    },
}

impl TicketId {
    /// Creates the id with these bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes of the id.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// Marks this id as that of a ticket for an ephemeral member. Ten random bytes remain.
    pub fn ephemeral(mut self) -> Self {
        if let Some(first) = self.0.first_chunk_mut() {
            *first = EPHEMERAL;
        }
        self
    }

    /// Marks this id as that of a ticket with many uses, which all members know.
    #[must_use]
    pub const fn shared(mut self) -> Self {
        if let Some(last) = self.0.last_chunk_mut() {
            *last = SHARED;
        }
        self
    }

    /// Whether the ticket has [many uses](Self::shared).
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.0.ends_with(&SHARED)
    }

    /// Generates an id.
    ///
    /// # Errors
    /// [`NoEntropy`] if the operating system provides no random bytes.
    pub fn generate() -> Result<Self, NoEntropy> {
        random().map(|bytes| Self(*bytes))
    }
}

impl fmt::Display for TicketId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for TicketId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TicketId({self})")
    }
}

impl TicketSecret {
    /// Creates the secret with these bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Generates a secret.
    ///
    /// # Errors
    /// [`NoEntropy`] if the operating system provides no random bytes.
    pub fn generate() -> Result<Self, NoEntropy> {
        random().map(|bytes| Self(*bytes))
    }

    /// Returns the hash that the issuer stores and shares with other members.
    pub fn hash(&self) -> [u8; 32] {
        blake3::derive_key("meshwork 2026 ticket secret", &self.0)
    }

    /// Returns the proof that `subject` presents to `member` instead of the secret, which is sent
    /// only to the issuer.
    ///
    /// The proof is worthless for other nodes and at other members.
    #[must_use]
    pub fn proof(&self, subject: NodeId, member: NodeId) -> Self {
        proof(&self.hash(), subject, member)
    }
}

/// Computes the proof from the hash of the secret, which is all that the accepting member knows.
pub(super) fn proof(hash: &[u8; 32], subject: NodeId, member: NodeId) -> TicketSecret {
    let between = [*subject.as_bytes(), *member.as_bytes()];
    TicketSecret(*blake3::keyed_hash(hash, between.as_flattened()).as_bytes())
}

impl Drop for TicketSecret {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl PartialEq for TicketSecret {
    fn eq(&self, other: &Self) -> bool {
        self.ct_eq(other).into()
    }
}

impl Eq for TicketSecret {}

impl ConstantTimeEq for TicketSecret {
    fn ct_eq(&self, other: &Self) -> Choice {
        self.0.ct_eq(&other.0)
    }
}

impl fmt::Debug for TicketSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TicketSecret(..)")
    }
}

impl Ticket {
    /// Maximum number of addresses in a ticket.
    pub const ADDRESSES_MAX: usize = 8;
    /// Maximum number of DNS names in a ticket.
    pub const NAMES_MAX: usize = 2;
    /// Maximum number of other members in a ticket.
    pub const OTHERS_MAX: usize = 3;
    /// Maximum number of addresses and names of each other member.
    pub const PLACES_OF_OTHER_MAX: usize = 2;

    /// Whether the ticket admits an [ephemeral](meshwork_membership::MemberRole::Ephemeral) member.
    #[must_use]
    pub fn is_ephemeral(&self) -> bool {
        self.id.0.starts_with(&EPHEMERAL)
    }

    /// Returns all members in the ticket, the issuer first.
    pub fn hosts(&self) -> impl Iterator<Item = TicketHost> {
        let addresses = self.addresses.iter().copied().map(Address::from);
        let inviter = TicketHost {
            node: self.inviter,
            places: addresses.chain(self.names.iter().cloned()).collect(),
        };
        [inviter].into_iter().chain(self.others.iter().cloned())
    }

    fn is_fit(&self) -> bool {
        name_is_fit(&self.mesh_name)
            && self.addresses.len() <= Self::ADDRESSES_MAX
            && self.names.len() <= Self::NAMES_MAX
            && self.others.len() <= Self::OTHERS_MAX
            && self.others.iter().all(TicketHost::is_fit)
    }
}

impl TicketHost {
    /// Returns the IP addresses of the member.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.places.iter().filter_map(Address::ip).collect()
    }

    /// Returns the DNS names of the member.
    pub fn names(&self) -> Vec<Address> {
        let names = self.places.iter().filter(|place| place.ip().is_none());
        names.cloned().collect()
    }

    fn is_fit(&self) -> bool {
        self.places.len() <= Ticket::PLACES_OF_OTHER_MAX
    }
}

/// Converts addresses to their form in a ticket.
fn texts(places: &[Address]) -> Vec<String> {
    places.iter().map(Address::to_string).collect()
}

fn places(texts: &[String]) -> Option<Vec<Address>> {
    texts.iter().map(|text| text.parse().ok()).collect()
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = texts(&self.names);
        let others = self.others.iter();
        let others: Vec<Other> = others.map(|o| (o.node, texts(&o.places))).collect();
        // The ticket has the oldest version that can represent it, so that older releases can read
        // as many tickets as possible.
        let bytes = match (names.is_empty(), others.is_empty()) {
            _ if self.is_ephemeral() => {
                postcard::serialize_with_flavor(&(self, names, others), vec![VERSION_EPHEMERAL])
            }
            (true, true) => postcard::serialize_with_flavor(self, vec![VERSION]),
            (false, true) => {
                postcard::serialize_with_flavor(&(self, names), vec![VERSION_WITH_NAMES])
            }
            (_, false) => {
                postcard::serialize_with_flavor(&(self, names, others), vec![VERSION_WITH_OTHERS])
            }
        };
        let bytes = bytes.map(Zeroizing::new);
        let mut bytes = bytes.map_err(|_full| fmt::Error)?;
        let sum = checksum(&bytes);
        bytes.extend(sum);
        let digits = Zeroizing::new(BASE64URL_NOPAD.encode(&bytes));
        write!(f, "{PREFIX}{}", *digits)
    }
}

impl FromStr for Ticket {
    type Err = ParseTicket;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text
            .trim()
            .strip_prefix(PREFIX)
            .ok_or(ParseTicket::Malformed)?;
        if digits.len() > TEXT_BYTES_MAX {
            return Err(ParseTicket::Malformed);
        }
        let bytes = BASE64URL_NOPAD
            .decode(digits.as_bytes())
            .map(Zeroizing::new)
            .map_err(mistyped)?;
        let (covered, sum) = bytes
            .split_last_chunk::<4>()
            .ok_or(ParseTicket::Malformed)?;
        let version = *covered.first().ok_or(ParseTicket::Malformed)?;
        if *sum != checksum(covered) {
            return Err(ParseTicket::Checksum);
        }
        let ticket = match version {
            VERSION => whole(version, covered),
            VERSION_WITH_NAMES => {
                whole::<(Self, Vec<String>)>(version, covered).and_then(|(ticket, names)| {
                    let names = places(&names)?;
                    Some(Self { names, ..ticket })
                })
            }
            VERSION_WITH_OTHERS | VERSION_EPHEMERAL => whole::<(Self, Vec<String>, Vec<Other>)>(
                version, covered,
            )
            .and_then(|(ticket, names, others)| {
                let others = others.into_iter().map(|(node, texts)| {
                    let places = places(&texts)?;
                    Some(TicketHost { node, places })
                });
                Some(Self {
                    names: places(&names)?,
                    others: others.collect::<Option<_>>()?,
                    ..ticket
                })
            }),
            _ => return Err(ParseTicket::Version { version }),
        };
        ticket.filter(Self::is_fit).ok_or(ParseTicket::Malformed)
    }
}

/// A truncated ticket may end within a group of digits. Invalid characters have another cause.
fn mistyped(error: data_encoding::DecodeError) -> ParseTicket {
    match error.kind {
        data_encoding::DecodeKind::Length | data_encoding::DecodeKind::Trailing => {
            ParseTicket::Checksum
        }
        data_encoding::DecodeKind::Symbol | data_encoding::DecodeKind::Padding => {
            ParseTicket::Malformed
        }
    }
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let [a, b, c, d, ..] = *blake3::hash(bytes).as_bytes();
    [a, b, c, d]
}

const PREFIX: &str = "meshwork:";
/// The version without names, which every release can read.
const VERSION: u8 = 1;
/// The version with DNS names.
const VERSION_WITH_NAMES: u8 = 2;
/// The version with DNS names and other members.
const VERSION_WITH_OTHERS: u8 = 3;
/// The same for an ephemeral member. Earlier releases must refuse it, because they would take replicas.
const VERSION_EPHEMERAL: u8 = 4;
/// The first bytes of the id in such a ticket.
const EPHEMERAL: [u8; 6] = *b"worker";
/// The last bytes of the id in a ticket with many uses.
const SHARED: [u8; 4] = *b"many";
/// A [`TicketHost`] as it is encoded in a ticket.
type Other = (NodeId, Vec<String>);
/// Maximum length of a ticket. It is sufficient for the longest mesh name, eight IPv6 addresses,
/// two DNS names, and three other members with two names each.
const TEXT_BYTES_MAX: usize = 2_560;
const _: () = assert!(NAME_BYTES_MAX < TEXT_BYTES_MAX);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ticket() -> Ticket {
        Ticket {
            mesh_name: "home".into(),
            mesh: MeshId::from_bytes([1; 32]),
            inviter: NodeId::from_bytes([2; 32]),
            addresses: vec![
                "192.0.2.1:4001".parse().unwrap(),
                "[2001:db8::1]:4001".parse().unwrap(),
            ],
            names: Vec::new(),
            others: Vec::new(),
            id: TicketId::from_bytes([3; 16]),
            secret: TicketSecret::from_bytes([4; 32]),
            expires_s: 1_800_000_000,
        }
    }

    #[test]
    fn text_round_trips_with_white_space_around() {
        let text = format!("  {}\n", ticket());
        assert_eq!(text.parse(), Ok(ticket()));
    }

    #[test]
    fn longest_ticket_fits_its_bound() {
        let mut long = ticket();
        long.mesh_name = "x".repeat(64);
        long.addresses = vec![
            "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535"
                .parse()
                .unwrap();
            8
        ];
        let name = format!("{}:65535", "x".repeat(120)).parse::<Address>();
        long.names = vec![name.unwrap(); 2];
        let other = TicketHost {
            node: NodeId::from_bytes([5; 32]),
            places: long.names.clone(),
        };
        long.others = vec![other; 3];
        long.expires_s = u64::MAX;
        assert_eq!(long.to_string().parse(), Ok(long));
    }

    #[test]
    fn a_ticket_is_one_that_older_releases_read_if_it_can_be() {
        let mut named = ticket();
        named.names = vec!["cellar.example:7117".parse().unwrap()];
        let mut several = ticket();
        several.others = vec![TicketHost {
            node: NodeId::from_bytes([5; 32]),
            places: vec!["198.51.100.1:7117".parse().unwrap()],
        }];
        let version = |ticket: &Ticket| {
            let text = ticket.to_string();
            BASE64URL_NOPAD
                .decode(&text.as_bytes()[PREFIX.len()..])
                .unwrap()[0]
        };
        assert_eq!([&ticket(), &named, &several].map(version), [1, 2, 3]);
        for ticket in [named, several] {
            assert_eq!(ticket.to_string().parse(), Ok(ticket));
        }
    }

    #[test]
    fn every_single_typing_error_is_seen() {
        let text = ticket().to_string();
        for at in PREFIX.len()..text.len() {
            let mut typed = text.clone();
            let other = if &text[at..=at] == "A" { "B" } else { "A" };
            typed.replace_range(at..=at, other);
            assert_eq!(
                typed.parse::<Ticket>(),
                Err(ParseTicket::Checksum),
                "at {at}"
            );
        }
        for end in PREFIX.len() + 8..text.len() {
            assert_eq!(
                text[..end].parse::<Ticket>(),
                Err(ParseTicket::Checksum),
                "cut at {end}"
            );
        }
    }

    #[test]
    fn other_text_and_other_versions_are_told_apart() {
        for text in [
            "",
            "meshwork:",
            "http://x",
            "meshwork:!!!!",
            "meshwork:AAAA",
        ] {
            assert_eq!(
                text.parse::<Ticket>(),
                Err(ParseTicket::Malformed),
                "{text}"
            );
        }
        let mut bytes = vec![9, 1, 2, 3];
        bytes.extend(checksum(&bytes));
        let text = format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&bytes));
        assert_eq!(
            text.parse::<Ticket>(),
            Err(ParseTicket::Version { version: 9 })
        );
    }

    #[test]
    fn unfit_names_and_too_many_addresses_are_refused() {
        let mut named = ticket();
        named.mesh_name = "\u{1b}[2J".into();
        let mut many = ticket();
        many.addresses = vec!["192.0.2.1:1".parse().unwrap(); 9];
        for ticket in [named, many] {
            assert_eq!(
                ticket.to_string().parse::<Ticket>(),
                Err(ParseTicket::Malformed)
            );
        }
    }

    #[test]
    fn debug_hides_the_secret() {
        let shown = format!("{:?}", ticket());
        assert!(shown.contains("TicketSecret(..)") && !shown.contains("4, 4, 4"));
    }

    proptest! {
        #[test]
        fn any_text_parses_or_is_refused(text in "(meshwork:)?[A-Za-z0-9_-]{0,120}") {
            prop_assert!(text.parse::<Ticket>().is_err());
        }

        #[test]
        fn any_checked_body_parses_or_is_refused(version in 1..=3u8, body in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut bytes = vec![version];
            bytes.extend(body);
            bytes.extend(checksum(&bytes));
            let text = format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&bytes));
            if let Ok(ticket) = text.parse::<Ticket>() {
                prop_assert_eq!(ticket.to_string().parse(), Ok(ticket));
            }
        }
    }

    #[test]
    fn the_bytes_change_only_with_their_number() {
        let named = Ticket {
            names: vec!["cloud.example:7117".parse().unwrap()],
            ..ticket()
        };
        meshwork_test_formats::Sample::new("tickets", VERSION_EPHEMERAL)
            .text("plain", &ticket().to_string())
            .text("named", &named.to_string())
            .check();
    }
}
