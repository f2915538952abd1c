//! Quotas, and their usage.

use meshwork_node::Mesh;
use meshwork_node::internals::quotas::count_matches;
use serde::{Deserialize, Serialize};

/// The quotas of the mesh.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct QuotaList {
    /// The quotas. An earlier quota overrides later quotas for the same prefix.
    pub quotas: Vec<QuotaAnswer>,
    /// Warnings of members that are too old to enforce the quotas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// After a quota was set, the prefixes with data that match its pattern.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matches: Option<MatchCount>,
}

/// The prefixes with data that match a pattern.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MatchCount {
    /// Their number.
    pub count: usize,
    /// Whether there may be further ones.
    pub partial: bool,
}

impl MatchCount {
    /// Returns `None` if the keys cannot be listed.
    pub(crate) async fn of(mesh: &Mesh, pattern: &str) -> Option<Self> {
        let found = count_matches(mesh, pattern).await?;
        Some(Self {
            count: found.count,
            partial: found.is_partial,
        })
    }
}

/// The limits for each prefix that matches a pattern.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct QuotaAnswer {
    /// The pattern, such as `users/{sub}/`.
    pub prefix: String,
    /// The bytes of values and files.
    pub bytes: Option<u64>,
    /// The number of keys.
    pub keys: Option<u64>,
    /// The number of projects.
    pub projects: Option<u64>,
    /// Whether the pattern is from a grant, so that signed-in users have defaults for missing limits.
    pub granted: bool,
}

/// The prefixes with a quota that hold the most data.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PrefixUsageList {
    /// The prefixes, the largest first.
    pub usage: Vec<PrefixUsage>,
    /// Whether a node is still counting, so that the figures may be too low.
    pub counting: bool,
}

/// The data below a prefix, and the limits for signed-in users.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct PrefixUsage {
    /// The prefix, such as `users/ann/`.
    pub prefix: String,
    /// The bytes of values and files.
    pub bytes: u64,
    /// Their limit.
    pub bytes_max: Option<u64>,
    /// The bytes of earlier values and files, tombstones, and unfinished uploads at this node.
    pub history_bytes: u64,
    /// The number of keys.
    pub keys: u64,
    /// Its limit.
    pub keys_max: Option<u64>,
    /// The number of projects, if the prefix is that of an owner.
    pub projects: Option<u64>,
    /// Its limit.
    pub projects_max: Option<u64>,
}
