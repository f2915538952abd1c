//! Facts about deleted keys, with which replicas collect tombstones.

use std::collections::BTreeSet;

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

/// Keys of a partition that were deleted, as all replicas know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownDeleted {
    /// The number of the partition.
    pub partition: u16,
    /// The replicas of the partition, as the sender sees them.
    pub replicas: BTreeSet<NodeId>,
    /// The short ids of the versions of the keys. A key that has changed since has another id.
    pub versions: BTreeSet<u64>,
}

/// Maximum number of tombstones in one round.
pub(crate) const GRAVES_MAX: usize = 4_096;

impl KnownDeleted {
    /// Whether the message keeps to its limits.
    pub(super) fn is_sound(&self) -> bool {
        self.versions.len() <= GRAVES_MAX && self.replicas.len() <= REPLICAS_MAX
    }
}

/// Maximum number of replicas in the message. No partition has more.
const REPLICAS_MAX: usize = 64;

/// The seen writes of a partition, as they are stored and sent to peers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenRecord {
    /// The number of the partition. Its highest bit is set if the writes are those of leaves.
    pub partition: u16,
    /// An encoded context.
    pub context: ByteBuf,
    /// Whether tombstones for some of these writes were collected.
    pub has_forgotten: bool,
}

/// Releases before 0.2.0 skip a record with this bit, because no partition has such a number.
const OF_LEAVES: u16 = 1 << 15;

impl SeenRecord {
    pub(crate) fn of_leaves(partition: Partition, context: Vec<u8>) -> Self {
        Self {
            partition: partition.number() | OF_LEAVES,
            context: context.into(),
            has_forgotten: true,
        }
    }

    pub(crate) const fn is_of_leaves(&self) -> bool {
        self.partition & OF_LEAVES != 0
    }

    pub(crate) fn place(&self) -> Option<Partition> {
        Partition::new(self.partition & !OF_LEAVES)
    }

    /// Whether the record belongs to one of these partitions.
    #[doc(hidden)]
    #[must_use]
    pub fn is_of(&self, partitions: &Partitions) -> bool {
        self.place()
            .is_some_and(|partition| partitions.contains(partition))
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(seen_writes, crate::records::RECORD_VERSION, [SeenRecord]);
