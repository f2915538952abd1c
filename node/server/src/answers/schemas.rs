//! The schemas of records.

use serde::{Deserialize, Serialize};

use super::quotas::MatchCount;

/// The schemas of the mesh.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SchemaList {
    /// The schemas, in the order of their patterns.
    pub schemas: Vec<SchemaAnswer>,
}

/// The schema for the keys that match a pattern.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SchemaAnswer {
    /// The pattern, such as `users/*/visits/`.
    pub pattern: String,
    /// The JSON Schema.
    pub schema: serde_json::Value,
}

/// A schema was set.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SchemaSet {
    /// Sentences about rules that are not enforced.
    pub warnings: Vec<String>,
    /// The prefixes with data that match the pattern.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matches: Option<MatchCount>,
}

/// A page of the check of stored records.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MisfitList {
    /// The number of records that were checked.
    pub checked: usize,
    /// The records that do not fit.
    pub misfits: Vec<MisfitAnswer>,
    /// Whether records may be missing, because they could not be read.
    pub partial: bool,
    /// The parameter `after` for the next page, if there is any.
    pub next: Option<String>,
}

/// A record with the first rule that it breaks.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MisfitAnswer {
    /// The key: `namespace/name`.
    pub key: String,
    /// The path of the field. It is empty for the value as a whole.
    pub field: String,
    /// The keyword of the schema.
    pub rule: String,
    /// The reason for people.
    pub message: String,
}
