//! The identity of a node.

use core::cmp::Ordering;
use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

/// The id of a node: its ed25519 public key, from which its libp2p `PeerId` is made too.
///
/// It is displayed as 64 lower-case hexadecimal digits. `{:.8}` displays the first eight.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NodeId([u8; Self::BYTES]);

/// Ids have the order of their bytes.
///
/// The first eight bytes decide almost always, and are compared as a number: maps with ids as keys
/// are searched for each message.
impl Ord for NodeId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let first = |id: &Self| id.0.first_chunk().map(|bytes| u64::from_be_bytes(*bytes));
        let decided = first(self).cmp(&first(other));
        // Unlike the order of two arrays, their equality needs no call of `memcmp`.
        decided.then_with(|| match self == other {
            true => Ordering::Equal,
            false => self.0.cmp(&other.0),
        })
    }
}

impl PartialOrd for NodeId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl NodeId {
    /// Length of an id, in bytes.
    pub const BYTES: usize = 32;

    /// Creates the id of the node with this public key.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// Returns the public key.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; Self::BYTES] {
        &self.0
    }

    /// Returns the distance between two ids as in Kademlia, which is the exclusive or of their
    /// bits.
    ///
    /// The distance is the same in both directions.
    #[must_use]
    pub fn distance(&self, other: &Self) -> [u8; Self::BYTES] {
        let mut distance = self.0;
        let both = distance.iter_mut().zip(other.0);
        both.for_each(|(own, theirs)| *own ^= theirs);
        distance
    }

    /// Returns a short hash of the id.
    ///
    /// It distinguishes a few accusers, but does not identify a node. A forged tag only adds one
    /// more accuser.
    #[must_use]
    pub fn tag(&self) -> u32 {
        u32::try_from(crate::table::hash(self.0.iter().copied()) >> 32).unwrap_or(0)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = f.precision().unwrap_or(2 * Self::BYTES);
        for (at, byte) in self.0.iter().enumerate() {
            match digits.saturating_sub(2 * at) {
                0 => break,
                1 => write!(f, "{:x}", byte >> 4)?,
                _ => write!(f, "{byte:02x}")?,
            }
        }
        Ok(())
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeId({self:.8})")
    }
}

/// The text does not consist of 64 hexadecimal digits.
///
/// This is an error of the caller, and nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a node id is 64 hexadecimal digits")]
pub struct ParseNodeId;

impl FromStr for NodeId {
    type Err = ParseNodeId;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut bytes = [0; Self::BYTES];
        let digits: Vec<u32> = text
            .chars()
            .map(|c| c.to_digit(16).ok_or(ParseNodeId))
            .collect::<Result<_, _>>()?;
        if digits.len() != 2 * Self::BYTES {
            return Err(ParseNodeId);
        }
        for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
            *byte = pair.iter().fold(0u8, |high, low| {
                (high << 4) | u8::try_from(*low).unwrap_or(0)
            });
        }
        Ok(Self(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips_and_shortens() {
        let id = NodeId::from_bytes(core::array::from_fn(|i| u8::try_from(i * 7).unwrap()));
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(format!("{id:.5}"), &id.to_string()[..5]);
    }

    #[test]
    fn ids_have_the_order_of_their_bytes() {
        let id = |at: usize, value: u8| {
            let mut bytes = [0x80; NodeId::BYTES];
            bytes[at] = value;
            NodeId::from_bytes(bytes)
        };
        let places = [0, 7, 8, 31];
        let ids: Vec<NodeId> = places
            .iter()
            .flat_map(|at| [id(*at, 1), id(*at, 0xff)])
            .collect();
        for (one, other) in ids
            .iter()
            .flat_map(|one| ids.iter().map(move |other| (one, other)))
        {
            assert_eq!(one.cmp(other), one.as_bytes().cmp(other.as_bytes()));
        }
    }

    #[test]
    fn other_text_is_refused() {
        for text in ["", "00", &"g".repeat(64), &"0".repeat(65)] {
            assert_eq!(text.parse::<NodeId>(), Err(ParseNodeId));
        }
    }
}
