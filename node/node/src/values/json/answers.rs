//! The JSON form of a key with its values.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::bytes::Bytes;

/// A key with its values.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schemas",
    derive(schemars::JsonSchema),
    schemars(rename = "Values")
)]
pub struct KeyAnswer<'a, V = KeyValue<'a>> {
    /// The key: `namespace/name`.
    pub key: Bytes<'a>,
    /// The values, at most one of each kind.
    pub values: Vec<V>,
    /// The number of replicas that contributed to the answer.
    pub answered: usize,
    /// When the key expires, in milliseconds since 1970. Absent if it does not expire.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// True if the answer may be outdated: it is the copy of this node, which reaches too few
    /// replicas to know whether there is more. Otherwise absent. An answer without JSON has the
    /// header `Meshwork-Stale: true` instead.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stale: bool,
}

/// A value of a key, or a field of a map.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schemas",
    derive(schemars::JsonSchema),
    schemars(rename = "Value")
)]
pub struct KeyValue<'a, V = Json> {
    /// The kind, or `unknown:` and a number for a kind of a later release, of which this node cannot
    /// show the value.
    pub kind: String,
    /// Depends on the kind. Registers and fenced values: the value. Custom kinds: the value, if the
    /// node knows the merge function or there is one payload. Counters: a number. Flags: a boolean.
    /// Sets: an array of elements. Lists: an array of `{element, value}`. Maps: an object of
    /// fields. Documents: the text, or an object of all fields if there are others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<V>,
    /// Registers: all concurrent values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub siblings: Vec<Bytes<'a>>,
    /// Registers with several siblings: the origin of each, in the same order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub written: Vec<ValueOrigin>,
    /// Fenced values: the fencing token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// Bounded counters: the amount that this node may withdraw or pass on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rights: Option<u64>,
    /// Custom kinds: concurrent payloads that are not merged yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub payloads: Vec<Bytes<'a>>,
    /// Maps: fields with names that are not valid UTF-8, by their names in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "schemas",
        schemars(with = "Option<serde_json::Map<String, Json>>")
    )]
    pub fields_base64: Option<V>,
    /// Fields of maps: values of other kinds under the same name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<Self>,
}

/// The origin of a value, by which a client can choose between concurrent values.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct ValueOrigin {
    /// The `replica` of the member that wrote the value.
    pub replica: String,
    /// In milliseconds since 1970, by the clock of that member.
    pub at_ms: u64,
}

/// An element of a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListElement<'a> {
    /// The id of the element, by which operations name it.
    pub element: String,
    /// Its value.
    pub value: Bytes<'a>,
}
