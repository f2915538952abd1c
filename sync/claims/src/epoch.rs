//! Epochs: the periods in which one set of acceptors decides all claims.

use std::collections::BTreeMap;

use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};

/// The nodes of some acceptors, by their voter ids. A lost, restored or copied store has a new id.
pub type Acceptors = BTreeMap<u64, NodeId>;

/// The record in the strong group. Each number belongs to a single set of acceptors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Epoch {
    /// The number, which grows with each change. It is 0 before the first epoch.
    pub number: u64,
    /// The acceptors.
    pub acceptors: Acceptors,
    /// The first epoch after the last recovery, or 0. Votes of earlier epochs may be incomplete.
    pub(crate) recovered_at: u64,
    /// The strong group that wrote the record, which a backup can bring into another group.
    pub(crate) group: [u8; 16],
}

/// The strong group, as a node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupView {
    /// The id of the group.
    pub group: [u8; 16],
    /// The number of recoveries and resets before this group.
    pub era: u64,
    /// The voters, which are to be the acceptors.
    pub voters: Acceptors,
    /// The voter id of this node's store.
    pub own_id: u64,
    /// Whether this node leads the group.
    pub leads: bool,
    /// Whether the group has the namespace of the epoch's record.
    pub has_record: bool,
}

impl GroupView {
    /// Returns the first epoch of this group, which is beyond all epochs of earlier groups.
    pub(crate) const fn first_epoch(&self) -> u64 {
        (self.era << 32) + 1
    }
}

pub(crate) fn majority(acceptors: &Acceptors) -> usize {
    acceptors.len() / 2 + 1
}
