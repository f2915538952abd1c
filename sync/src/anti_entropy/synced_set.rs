//! The partitions of a sync session, and the peer's statements about its copies of them.

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::Time;

use crate::gc::seen::SeenByPeer;
use crate::local_node::LocalNode;
use crate::placement::holdings::Ownership;

/// A set of partitions that is being synced with a peer.
#[derive(Debug, Default)]
pub(super) struct SyncedSet {
    pub(super) partitions: Partitions,
    /// The partitions that are not placed on the peer, as far as the peer knows.
    pub(super) strays: Partitions,
    /// The partitions for which the peer's copy counts towards quorums.
    pub(super) counting: Partitions,
    /// The partitions that are not placed on this node, as far as the peer knows.
    pub(super) elsewhere: Partitions,
    /// Whether an object was not transferred, so that the set has to be synced again.
    pub(super) short: bool,
    /// Whether an object was not transferred, and will not be for some time.
    pub(super) later: bool,
    /// Whether the peer did not send all requested objects.
    pub(super) stopped: bool,
    /// The latest hint in the outbox when the sync began. Later hints are not covered by it.
    pub(super) last_hint: u64,
    pub(super) began: Time,
    /// The number of objects that this node has requested.
    pub(super) wanted: usize,
    pub(super) seen: SeenByPeer,
}

impl SyncedSet {
    /// The peer's statement about its own copy of a partition.
    pub(super) fn ownership(&self, partition: Partition, node: &LocalNode) -> Ownership {
        let is_stray = self.strays.contains(partition);
        match (is_stray, self.counting.contains(partition)) {
            _ if self.elsewhere.contains(partition) && node.holdings.is_replica(partition) => {
                Ownership::Unaware
            }
            (false, true) => Ownership::Counts,
            (false, false) => Ownership::Replica,
            (true, false) => Ownership::Stray,
            (true, true) => Ownership::Former,
        }
    }
}
