//! Erased keys and prefixes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The state of some erasures.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ErasureReport {
    /// The keys and prefixes that are erased, and refuse writes.
    pub erased: Vec<String>,
    /// The keys and prefixes that could not be erased, each with the reason.
    pub refused: BTreeMap<String, String>,
    /// The names of reachable members that have not confirmed all erasures yet.
    pub working: Vec<String>,
    /// The names of members that continue when they return.
    pub away: Vec<String>,
    /// The names of members that continue after an upgrade.
    pub old_release: Vec<String>,
    /// The places that no erasure reaches, in words.
    pub remains: Vec<String>,
}
