//! Keys and their values.

pub use meshwork_node::internals::values::{KeyAnswer, KeyValue, ListElement, ValueOrigin};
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
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ElementForm>"))]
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
    #[cfg_attr(test, schemars(with = "Vec<crate::forms::OperationAnswerForm>"))]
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
        schemars(with = "Option<Vec<crate::forms::OperationAnswerForm>>")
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
