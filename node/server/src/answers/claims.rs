//! Claims, and their acceptors.

use serde::{Deserialize, Serialize};

use super::bytes::Bytes;

/// The decision on a claim.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClaimAnswer<'a> {
    /// Whether the decided value equals the claimed one.
    pub won: bool,
    /// The decided value.
    pub value: Bytes<'a>,
}

/// The state of claims, as this node knows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ClaimsReport {
    /// The namespaces for claims.
    pub namespaces: Vec<String>,
    /// The number of the latest known set of acceptors, or 0.
    pub epoch: u64,
    /// The node ids of these acceptors.
    pub acceptors: Vec<String>,
    /// Whether the acceptors are being replaced.
    pub changing: bool,
}
