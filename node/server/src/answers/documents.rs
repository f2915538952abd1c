//! Text documents.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// A document, as read at one moment.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DocumentAnswer {
    /// The text.
    pub text: String,
    /// The marks on the text. Absent if it has none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marks: Vec<TextMark>,
    /// The hashes of the latest changes, which identify this version of the text.
    #[cfg_attr(test, schemars(inner(regex(pattern = "^[0-9a-f]{64}$"))))]
    pub heads: Vec<String>,
    /// The number of commits in the document.
    pub changes: usize,
    /// The whole content of the document, if it has more than a text.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<serde_json::Map<String, Json>>"))]
    pub contents: Option<Json>,
    /// True if the document may be outdated, as for other values. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stale: bool,
}

/// A document, with the edits that it cannot show.
#[derive(Debug, Serialize)]
#[cfg_attr(
    test,
    derive(schemars::JsonSchema),
    schemars(rename = "DocumentAnswer")
)]
pub(crate) struct DocumentReport {
    #[serde(flatten)]
    pub(crate) document: DocumentAnswer,
    /// The inserted text of edits that build on absent changes, for each editor in the order of
    /// typing. Those changes are on their way, or were deleted. Absent if no edit waits.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) waiting_edits: Vec<String>,
}

/// The value at a path in a document.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DocumentField {
    /// The value.
    pub value: Json,
    /// True if the document may be outdated, as for other values. Otherwise absent.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub stale: bool,
}

/// A mark on a text, such as bold. Positions count Unicode code points.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TextMark {
    /// The position of the first marked character.
    pub start: usize,
    /// The position after the last one.
    pub end: usize,
    /// The name of the mark, such as `bold`.
    pub name: String,
    /// Its value, such as `true` or an address.
    pub value: Json,
}

/// The answer after an edit was written.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DocumentEdited {
    /// As in the answer to a write.
    pub acknowledged: usize,
    /// The hashes of the latest changes after the edit.
    #[cfg_attr(test, schemars(inner(regex(pattern = "^[0-9a-f]{64}$"))))]
    pub heads: Vec<String>,
}
