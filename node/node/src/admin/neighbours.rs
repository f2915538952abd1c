//! The state of the sync with neighbours.

use std::collections::BTreeMap;

use meshwork_membership::NodeId;

use crate::mesh::Mesh;

/// The connected members that mirror the same keys as this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Neighbours {
    /// Each neighbour, and whether it has the same changes as this node.
    pub in_sync: BTreeMap<NodeId, bool>,
    /// The number of keys with own or carried changes that no replica is known to have.
    pub unreplicated: usize,
}

impl Mesh {
    /// Returns the neighbours of this node, or `None` if it has stopped.
    pub async fn neighbours(&self) -> Option<Neighbours> {
        self.call(|node, _| Neighbours {
            in_sync: node.replication().neighbours(),
            unreplicated: node.replication().unreplicated(),
        })
        .await
    }
}
