//! The one rule for where a content is safe. `sync`, synced folders and the reports of losses use it.

use std::collections::BTreeSet;

use meshwork_membership::NodeId;
use meshwork_sync::internals::HouseholdBug;

/// The members on which a content is safe, so that this node and all laptops may be lost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SafePlaces<'a> {
    pub(crate) me: NodeId,
    /// All servers, including those that are down. With servers, cold members count as such.
    pub(crate) servers: &'a BTreeSet<NodeId>,
}

/// The contents on this node, or in its synced folders, that are not safe yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnsafeContents {
    pub count: u64,
    pub bytes: u64,
}

impl SafePlaces<'_> {
    /// Whether a content is safe if this member stores it. A laptop never stands in for a server.
    pub(crate) fn contains(self, keeper: NodeId) -> bool {
        match self.servers.is_empty() || HouseholdBug::LaptopStandsIn.is_planted() {
            true => keeper != self.me,
            false => self.servers.contains(&keeper),
        }
    }
}
