//! The messages by which a node learns the usage of quotas in the partitions of its peers.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::quota::weight::Weight;

/// A request for the usage of quotas, or a report of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageMessage(pub(crate) UsageStep);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum UsageStep {
    /// Asks for all sums, and for their changes until the connection ends.
    Follow,
    /// The sender's parts of some accounts.
    Sums {
        sums: Vec<(ByteBuf, Weight)>,
        /// Whether the sender has counted and reported everything.
        is_complete: bool,
    },
}
