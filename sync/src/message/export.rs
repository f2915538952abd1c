//! Pages of replicated state, which a replica exports for a backup.

use meshwork_crdt::ReplicaId;
use meshwork_dht::Position;
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::message::deletions::SeenRecord;
use crate::partitions::PartitionSet;

/// The request to one node for a page of its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct ExportQuestion {
    /// The wanted partitions. The node exports those of which it has a complete copy.
    pub partitions: PartitionSet,
    pub of: ExportOf,
    /// The page ends with the object that reaches this size.
    pub bytes_max: u32,
}

/// The content of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum ExportOf {
    /// Objects and tombstones in the order of their positions.
    States {
        /// The last exported position of each partition that was begun.
        after: Vec<Position>,
        /// Whether copies that may be outdated are left out.
        is_current_only: bool,
    },
    /// The deltas since a place in the change log. `None` starts at its present end.
    Changes(Option<ChangeLogPlace>),
}

/// A place in the change log of one run of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct ChangeLogPlace {
    pub(crate) store: ReplicaId,
    /// Distinguishes the logs of a store.
    pub(crate) log: u64,
    pub(crate) next: u64,
}

/// The answer to an [`ExportQuestion`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct ExportPage {
    /// Keys with their encoded objects. An object that is too long for a page is empty here.
    pub objects: Vec<(Key, serde_bytes::ByteBuf)>,
    /// The partitions that a scan has completed, or those for which the change log has all deltas.
    pub covered: PartitionSet,
    /// The seen writes of the partitions that a scan has begun with this page.
    pub seen: Vec<SeenRecord>,
    /// The position after which a scan continues within a partition.
    pub upto: Option<Position>,
    /// The place at which the change log continues.
    pub place: Option<ChangeLogPlace>,
    pub has_more: bool,
    /// Whether a copy may lack the latest writes.
    pub is_stale: bool,
}

impl Default for ExportPage {
    fn default() -> Self {
        Self {
            objects: Vec::new(),
            covered: PartitionSet::parts([]),
            seen: Vec::new(),
            upto: None,
            place: None,
            has_more: false,
            is_stale: false,
        }
    }
}
