//! Tickets and leaves.

use std::collections::BTreeMap;

use meshwork_node::{LeafInfo, TicketInfo};
use serde::{Deserialize, Serialize};

/// The tickets with many uses, and the open ones for single machines.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TicketList {
    /// The tickets.
    pub tickets: Vec<TicketInfo>,
}

/// A page of leaves.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LeafPage {
    /// The leaves, in the order of their ids.
    pub leaves: Vec<LeafInfo>,
    /// The value of `after` for the next page; null after the last one.
    pub next: Option<String>,
    /// The number of all leaves that are connected to this node.
    pub connected_here: u64,
}

/// The labels of a leaf.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LeafLabels {
    /// All labels after the change.
    pub labels: BTreeMap<String, String>,
}

/// A name that the next device can take.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LeafReplaced {
    /// The id of the leaf that held the name; null if the name was free already.
    pub revoked: Option<String>,
}
