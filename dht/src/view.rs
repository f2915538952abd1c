//! The input of the placement.

use std::collections::BTreeMap;

use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};

/// The facts about a node that its placement depends on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Seat {
    /// The zone of the node: a rack, a site or a household, with machines that can fail together.
    /// Spreading replicas over zones takes precedence over all other rules of placement.
    pub zone: String,
    /// The node's share of partitions in proportion to other nodes of its zone. A node of weight 0
    /// holds no partitions.
    pub weight: u16,
}

impl Seat {
    /// Creates a seat in `zone` with this weight.
    pub fn new(zone: impl Into<String>, weight: u16) -> Self {
        Self {
            zone: zone.into(),
            weight,
        }
    }
}

/// The nodes that are considered for placement: alive and suspected nodes, and dead nodes that have
/// not expired yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// Each node and its seat.
    pub nodes: BTreeMap<NodeId, Seat>,
}

impl View {
    /// Returns a digest that is equal for equal views.
    ///
    /// The order in which nodes were added has no effect.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        // BLAKE3 hashes one long input several times faster than many short pieces.
        let mut bytes = Vec::new();
        for (node, seat) in &self.nodes {
            bytes.extend_from_slice(node.as_bytes());
            bytes.extend_from_slice(&seat.weight.to_le_bytes());
            bytes.extend_from_slice(&(seat.zone.len() as u64).to_le_bytes());
            bytes.extend_from_slice(seat.zone.as_bytes());
        }
        blake3::derive_key(CONTEXT, &bytes)
    }
}

impl FromIterator<(NodeId, Seat)> for View {
    fn from_iter<I: IntoIterator<Item = (NodeId, Seat)>>(nodes: I) -> Self {
        Self {
            nodes: nodes.into_iter().collect(),
        }
    }
}

/// Separates this use of BLAKE3 from all others. All nodes of a mesh must use the same value.
const CONTEXT: &str = "meshwork 2026-11 digest of a placement view v1";
