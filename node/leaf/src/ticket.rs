//! Tickets for leaves.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "for members")]

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE64URL_NOPAD;
use meshwork_leaf_core::{Gateways, Hello, Replica, decode, encode};
use meshwork_sync::Grant;
use serde::{Deserialize, Serialize};

use crate::error::LeafError;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeafTicket {
    pub mesh: [u8; 32],
    pub id: [u8; 16],
    pub secret: [u8; 32],
    /// The rights until the first contact.
    pub grants: Vec<Grant>,
    pub addresses: Vec<String>,
    /// Members at which a certificate chain may end, if it is too long to reach the mesh key.
    pub anchors: Vec<[u8; 32]>,
    /// They follow the other fields in the text, and are not stored with them.
    #[serde(skip)]
    pub gateways: Gateways,
}

impl LeafTicket {
    pub const PREFIX: &str = "meshwork-leaf:";

    pub fn hello(&self, name: &str, replica: &Replica) -> Hello {
        Hello {
            ticket: self.id,
            secret: self.secret,
            release: env!("CARGO_PKG_VERSION").into(),
            name: name.chars().take(64).collect(),
            waiting: replica.waiting().count() as u64,
        }
    }
}

pub(crate) fn checksum(bytes: &[u8]) -> [u8; 8] {
    *blake3::hash(bytes)
        .as_bytes()
        .first_chunk()
        .unwrap_or(&[0; 8])
}

impl fmt::Display for LeafTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = encode(self);
        if !self.gateways.members.is_empty() {
            bytes.extend(encode(&self.gateways));
        }
        bytes.extend(checksum(&bytes));
        write!(f, "{}{}", Self::PREFIX, BASE64URL_NOPAD.encode(&bytes))
    }
}

impl fmt::Debug for LeafTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeafTicket").finish_non_exhaustive()
    }
}

impl FromStr for LeafTicket {
    type Err = LeafError;

    fn from_str(text: &str) -> Result<Self, LeafError> {
        // Editors and mail programs add byte-order marks and line ends.
        let text = text.replace(|it: char| it.is_whitespace() || it == '\u{feff}', "");
        let parse = || {
            let bytes = BASE64URL_NOPAD
                .decode(text.strip_prefix(Self::PREFIX)?.as_bytes())
                .ok()?;
            let (bytes, sum) = bytes.split_last_chunk()?;
            (checksum(bytes) == *sum).then_some(())?;
            let with_gateways = decode(bytes).map(|(ticket, gateways)| Self { gateways, ..ticket });
            with_gateways.or_else(|| decode(bytes))
        };
        parse().ok_or(LeafError::Ticket)
    }
}
