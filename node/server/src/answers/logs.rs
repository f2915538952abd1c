//! Event logs.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::is_zero;

/// The answer after an entry was appended.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AppendedEntry {
    /// The id of the entry.
    pub id: String,
    /// As in the answer to a write.
    pub acknowledged: usize,
}

/// Some entries of a stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "EntriesPage"))]
pub struct EntriesPage<Entry = ShownEntry> {
    /// The entries in the order of their ids.
    pub entries: Vec<Entry>,
    /// The place behind these entries, from which the next request continues.
    pub cursor: String,
    /// True if the next request may return further entries at once. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub more: bool,
    /// The reason why the node cannot tell which entries have arrived late since the cursor. A
    /// client that needs all of them reads from the start again, and skips the ids that it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_unknown: Option<String>,
    /// The number of partitions, of 4,096, that no reachable replica has completely. Their entries
    /// may be missing.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub missing: usize,
    /// True if the entries may be outdated, because too few replicas are reachable. Otherwise
    /// absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stale: bool,
}

/// An entry of a stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LogEntry"))]
pub struct ListedEntry {
    /// The id. Entries have the order of these texts.
    pub id: String,
    /// The time of the append in milliseconds since 1970, by the clock of its node.
    pub at_ms: u64,
    /// True if the entry belongs before one that an earlier answer had. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub late: bool,
    /// True for a reading with a time that its device could not verify. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub estimated: bool,
    /// When the entry expires, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// The value, as it was appended.
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub value: Box<RawValue>,
}

/// Some entries that a consumer has not confirmed.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UnconfirmedEntries {
    /// The entries, ordered by log and id.
    pub entries: Vec<UnconfirmedEntry>,
    /// The text that confirms these entries, with `POST /v1/consumers`.
    pub receipt: String,
    /// True if the next request may return further entries at once, even if this answer has none.
    /// Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub more: bool,
    /// The number of partitions, of 4,096, that no reachable replica has completely. A later answer
    /// has their entries.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub missing: usize,
    /// True if the node may miss entries, because it reaches too few replicas or its disk is full. A
    /// later answer has them. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stale: bool,
    /// The time before which this consumer skips entries, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Reports a gap: entries that arrived after this time may have expired, or were deleted, before
    /// the consumer read them. Each answer has the report until one of them is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expired_since_ms: Option<u64>,
}

/// An entry, with the name of its log.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct UnconfirmedEntry {
    /// The log: `namespace/name`.
    pub log: String,
    /// The id, which is unique within the log.
    pub id: String,
    /// The time of the append in milliseconds since 1970.
    pub at_ms: u64,
    /// True for a reading with a time that its device could not verify. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub estimated: bool,
    /// The value, as it was appended.
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub value: Box<RawValue>,
}

/// A [`ListedEntry`] with the fields of release 0.2.0.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShownEntry {
    /// The id. Entries have the order of these texts.
    pub id: String,
    /// The time of the append in milliseconds since 1970, by the clock of its node.
    pub at_ms: u64,
    /// True if the entry belongs before one that an earlier answer had. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub late: bool,
    /// When the entry expires, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// The value, as it was appended.
    pub value: Box<RawValue>,
}
