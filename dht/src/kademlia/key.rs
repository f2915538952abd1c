//! Keys, and the XOR metric.

use core::fmt;

use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};

/// A point in the space of node ids, under which providers announce themselves.
///
/// Keys should be hashes, so that records spread evenly over the routers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RecordKey([u8; 32]);

impl RecordKey {
    /// Creates the key with these bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes of the key.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the exclusive or of two keys. Distances have the order of their bytes.
    #[must_use]
    pub fn distance(&self, other: &Self) -> [u8; 32] {
        NodeId::from_bytes(self.0).distance(&NodeId::from_bytes(other.0))
    }

    pub(super) fn distance_to(&self, node: NodeId) -> XorDistance {
        let bytes = self.distance(&node.into());
        let half = |half: Option<&[u8; 16]>| half.map_or(0, |bytes| u128::from_be_bytes(*bytes));

        XorDistance {
            high: half(bytes.first_chunk()),
            low: half(bytes.last_chunk()),
        }
    }

    /// Returns a key that shares exactly `bits` leading bits with this one, and continues with
    /// bits of `noise`.
    pub(super) fn diverging_after(&self, bits: u32, noise: [u8; 32]) -> Self {
        let mut distance = noise;
        for (start, byte) in (0..).step_by(8).zip(&mut distance) {
            match bits.checked_sub(start) {
                Some(8..) => *byte = 0,
                Some(shared) => *byte = (*byte | 0x80) >> shared,
                None => break,
            }
        }

        Self(self.distance(&Self(distance)))
    }
}

impl From<NodeId> for RecordKey {
    fn from(id: NodeId) -> Self {
        Self(*id.as_bytes())
    }
}

impl fmt::Debug for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecordKey({:.8})", NodeId::from_bytes(self.0))
    }
}

/// A distance as a number, which compares faster than its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct XorDistance {
    high: u128,
    low: u128,
}

impl XorDistance {
    /// Returns the length of the common prefix of the two ends.
    pub(super) fn shared_bits(self) -> u32 {
        match self.high {
            0 => u128::BITS + self.low.leading_zeros(),
            high => high.leading_zeros(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn distances_have_the_order_of_their_bytes(key: [u8; 32], one: [u8; 32], bits in 0u32..256, noise: [u8; 32]) {
            let key = RecordKey(key);
            let one = RecordKey(one);
            let other = one.diverging_after(bits, noise);
            let number = |end: RecordKey| key.distance_to(NodeId::from_bytes(end.0));

            prop_assert_eq!(number(one).cmp(&number(other)), key.distance(&one).cmp(&key.distance(&other)));
        }

        #[test]
        fn a_diverging_key_lies_in_the_requested_bucket(key: [u8; 32], bits in 0u32..256, noise: [u8; 32]) {
            let other = RecordKey(key).diverging_after(bits, noise);

            prop_assert_eq!(other.distance_to(NodeId::from_bytes(key)).shared_bits(), bits);
        }
    }
}
