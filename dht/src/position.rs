//! Positions of keys.

use core::cmp::Ordering;
use core::fmt;
use core::str::FromStr;
use std::sync::LazyLock;

use blake3::hazmat::{ContextKey, HasherExt, hash_derive_key_context};
use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};

use crate::Partition;

/// The position of a key: 256 bits of BLAKE3 over its namespace and name.
///
/// It is infeasible to find two keys with the same position. Keys of a given partition can only be
/// found by trying names. A position is shown as 64 lower-case hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Position([u8; Self::BYTES]);

impl Position {
    /// Length of a position in bytes.
    pub const BYTES: usize = 32;

    /// Computes the position of `key` in `namespace`.
    ///
    /// The hash input starts with the length of the namespace, so that different pairs of namespace
    /// and key never have the same input.
    #[must_use]
    pub fn of(namespace: &str, key: &[u8]) -> Self {
        let mut hasher = blake3::Hasher::new_from_context_key(&CONTEXT_KEY);
        hasher.update(&(namespace.len() as u64).to_le_bytes());
        hasher.update(namespace.as_bytes());
        hasher.update(key);
        Self(*hasher.finalize().as_bytes())
    }

    /// Creates a position from its bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes, most significant first.
    ///
    /// Positions are ordered like these bytes.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; Self::BYTES] {
        &self.0
    }

    /// Returns the first 64 bits, which two keys rarely share.
    #[must_use]
    pub const fn short(&self) -> u64 {
        let [a, b, c, d, e, f, g, h, ..] = self.0;
        u64::from_be_bytes([a, b, c, d, e, f, g, h])
    }

    /// Returns the partition of the position, which is given by its first 12 bits.
    #[must_use]
    pub const fn partition(&self) -> Partition {
        let [high, low, ..] = self.0;
        Partition::from_prefix(u16::from_be_bytes([high, low]))
    }
}

/// Compares positions like their bytes. The first 64 bits are compared as one number, because they
/// almost always decide and maps spend most of their lookup time in this comparison.
impl Ord for Position {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let by_first = self.short().cmp(&other.short());
        by_first.then_with(|| match self == other {
            true => Ordering::Equal,
            false => self.0.cmp(&other.0),
        })
    }
}

impl PartialOrd for Position {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, ..] = self.0;
        write!(f, "Position({a:02x}{b:02x}{c:02x}{d:02x})")
    }
}

/// The text is not 64 hexadecimal digits.
///
/// The caller passed wrong text. No state has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a position is 64 hexadecimal digits")]
pub struct ParsePosition;

impl FromStr for Position {
    type Err = ParsePosition;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // A node id is written in the same way.
        let id: NodeId = text.parse().or(Err(ParsePosition))?;
        Ok(Self(*id.as_bytes()))
    }
}

/// Separates this use of BLAKE3 from all others. It is part of the stored format.
const CONTEXT: &str = "meshwork 2026-11 position of a key v1";

/// The key that follows from [`CONTEXT`]. It is computed once, because it takes as long as the
/// position of a short key.
static CONTEXT_KEY: LazyLock<ContextKey> = LazyLock::new(|| hash_derive_key_context(CONTEXT));

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn position_of_a_known_key_never_changes() {
        assert_eq!(
            Position::of("notes", b"shopping list").to_string(),
            "0ff60470cc1d29b93d68a1d299f80db6ae40f44d570c3361d40f529e81ee853a"
        );
    }

    #[test]
    fn moving_the_border_of_namespace_and_key_changes_the_position() {
        assert_ne!(Position::of("ab", b"c"), Position::of("a", b"bc"));
        assert_ne!(Position::of("", b"abc"), Position::of("abc", b""));
    }

    #[test]
    fn other_text_is_refused() {
        for text in ["", "00", &"g".repeat(64), &"0".repeat(65), &"é".repeat(32)] {
            assert_eq!(text.parse::<Position>(), Err(ParsePosition));
        }
    }

    proptest! {
        #[test]
        fn text_and_bytes_round_trip_and_order_is_that_of_the_bytes(a: [u8; 32], b: [u8; 32]) {
            let p = Position::from_bytes(a);
            prop_assert_eq!(p.to_string().parse(), Ok(p));
            prop_assert_eq!(p.as_bytes(), &a);
            let mut alike = a;
            alike[8..].copy_from_slice(&b[8..]);
            for c in [b, alike] {
                prop_assert_eq!(p.cmp(&Position::from_bytes(c)), a.cmp(&c));
            }
        }
    }
}
