//! Keys and their values.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::bytes::Bytes;
use super::failures::FailureReason;
use super::is_zero;

/// The answer after a change was written.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Acknowledged {
    /// The number of replicas that are known to have the change on their disks, including this node
    /// if it is a replica. 0: this node reaches no replica and has the change alone; it delivers
    /// the change as soon as it reaches one.
    pub acknowledged: usize,
    /// The element that the change inserted into a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<crate::doors::forms::ElementForm>"))]
    pub element: Option<String>,
    /// For a strong key: the revision of its last change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// The answer after a list of operations was applied.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Answers"))]
pub struct OperationAnswers<A = Json> {
    /// As for a single operation. Absent if there was nothing to change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged: Option<usize>,
    /// The answer of each operation. Operations on sets and flags, and deletions: whether they
    /// changed anything. `add` and other operations on numbers: the new number. `insert_after`: the
    /// id of the new element. `take`: the element that it removed, or null. All others: null.
    #[cfg_attr(test, schemars(with = "Vec<crate::doors::forms::OperationAnswerForm>"))]
    pub answers: Vec<A>,
}

/// The answer to one operation or to a list of operations.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ChangeAnswer<A = Json> {
    /// The answer to a list.
    List(OperationAnswers<A>),
    /// The answer to one operation.
    One(Acknowledged),
}

/// A key with its values.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Values"))]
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
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Value"))]
pub struct KeyValue<'a, V = Json> {
    /// The kind, or `unknown:` and a number for a kind of a later release, of which this node cannot
    /// show the value.
    pub kind: String,
    /// Depends on the kind. Registers and fenced values: the value. Custom kinds: the value, if the
    /// node knows the merge function. Counters: a number. Flags: a boolean. Sets: an array of
    /// elements. Lists: an array of `{element, value}`. Maps: an object of fields. Documents: the
    /// text, or an object of all fields if there are others.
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
    #[cfg_attr(test, schemars(with = "Option<serde_json::Map<String, Json>>"))]
    pub fields_base64: Option<V>,
    /// Fields of maps: values of other kinds under the same name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<Self>,
}

/// The origin of a value, by which a client can choose between concurrent values.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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

/// A key in a list or in an event of a watch, with its values or the reason why they are absent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ListedKey"))]
pub struct ListedKey<'a, V = KeyValue<'a>> {
    /// The place from which a watch can continue after this event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// The key: `namespace/name`.
    pub key: Bytes<'a>,
    /// True if the key was deleted. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub deleted: bool,
    /// The approximate size of a value that is too long for a list or an event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<usize>,
    /// The reason why the key could not be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<FailureReason>,
    /// The values, as in [`KeyAnswer`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub values: Option<Vec<V>>,
    /// The number of replicas that contributed to the values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answered: Option<usize>,
    /// When the key expires, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// Whether the values may be outdated.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stale: bool,
}

/// The values of several keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FoundKeys"))]
pub struct FoundKeys<K = ListedKey<'static>> {
    /// The keys, in the order of the request.
    pub found: Vec<K>,
}

/// A page of the names of keys or namespaces.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "NamesPage"))]
pub struct NamesPage<'a, K = ListedKey<'a>> {
    /// Keys as `namespace/name`, or names of namespaces.
    pub names: Vec<Bytes<'a>>,
    /// The values of the keys, if the request asked for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub found: Option<Vec<K>>,
    /// The name after which the next page begins. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Bytes<'a>>,
    /// The number of partitions, of 4,096, that no reachable replica has completely. Their keys may
    /// be missing.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub missing: usize,
    /// The list may be outdated and lack keys of other members, because too few replicas of some
    /// partitions are reachable.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stale: bool,
}

/// The largest number of changes in one request.
pub const CHANGES_MAX: usize = 1_000;

/// The answers to the changes of several keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(
    test,
    derive(schemars::JsonSchema),
    schemars(rename = "ChangeOutcomes")
)]
pub struct ChangeOutcomes<A = Json> {
    /// The answers, in the order of the request.
    pub answers: Vec<ChangeOutcome<A>>,
}

/// The answer to the change of one of several keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ChangeOutcome"))]
pub struct ChangeOutcome<A = Json> {
    /// The key: `namespace/name`.
    pub key: Bytes<'static>,
    /// As in the answer to a single write. Absent after an error, and if there was nothing to change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledged: Option<usize>,
    /// For `ops` that were carried out: the answer of each operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        test,
        schemars(with = "Option<Vec<crate::doors::forms::OperationAnswerForm>>")
    )]
    pub answers: Option<Vec<A>>,
    /// The reason why this change failed. Its code says whether the key may have changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<FailureReason>,
}

impl<A> Default for ChangeOutcome<A> {
    fn default() -> Self {
        Self {
            key: Bytes::default(),
            acknowledged: None,
            answers: None,
            error: None,
        }
    }
}

impl<A> ChangeAnswer<A> {
    /// The number of replicas that are known to have the change, if there was one.
    #[must_use]
    pub const fn acknowledged(&self) -> Option<usize> {
        match self {
            Self::List(list) => list.acknowledged,
            Self::One(one) => Some(one.acknowledged),
        }
    }
}
