//! The requests to an adapter and its answers. `docs/merge-adapters.md` describes their JSON.

use std::fmt;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::history::Hazard;

/// A message or a saved state, which only adapters interpret.
pub(crate) type Payload = Box<RawValue>;

/// The guarantees with which the messages of a subject arrive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Delivery {
    /// In any order, and any number of times.
    #[default]
    Any,
    /// In any order, and exactly once.
    Once,
    /// In causal order, and exactly once.
    Causal,
    /// Each message is the whole state, in the form in which it is saved.
    State,
    /// Whole states are merged with their common ancestor, and each result is a new version.
    ThreeWay,
    /// Each message is a transaction on Meshwork's records, and its keys arrive separately.
    Records,
}

/// The reason why an adapter cannot be tested.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "cause", content = "detail", rename_all = "snake_case")]
#[non_exhaustive]
pub enum AdapterFault {
    /// Its process did not answer in time.
    #[error("the adapter hangs: {0}")]
    Hangs(String),
    /// Its process did not start, or has ended.
    #[error("the adapter has ended: {0}")]
    Ended(String),
    /// It has broken the protocol.
    #[error("the adapter gave an invalid answer: {0}")]
    InvalidAnswer(String),
    /// It has failed before the first write.
    #[error("the adapter cannot open a replica: {0}")]
    CannotOpen(String),
    /// Two runs of a history differ.
    #[error("the adapter is not deterministic: {0}")]
    NotDeterministic(String),
    /// Hardly any write has an effect, so the laws would hold for any merge.
    #[error("the adapter tests nothing: {0}")]
    Idle(String),
}

/// One version of a subject, in this process or in another.
pub trait Endpoint {
    /// Returns the answer to a request.
    ///
    /// # Errors
    /// The adapter gave no valid answer.
    fn ask(&mut self, request: Request) -> Result<Answer, AdapterFault>;

    /// Drops the messages of the previous history.
    fn begin_history(&mut self) {}

    /// Lets a new process answer the next request.
    fn replace_process(&mut self) {}
}

/// The kind of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "each is a method of `Adapter`")]
pub enum Verb {
    #[default]
    Hello,
    Open,
    Write,
    Receive,
    Read,
    Save,
    Sync,
    Combine,
}

/// A line to an adapter.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// The kind of the request.
    #[serde(rename = "do")]
    pub verb: Verb,
    pub(crate) replica: u8,
    pub(crate) clock: u64,
    pub(crate) choices: Vec<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) from: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) saved: Option<Payload>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<Payload>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) messages: Vec<Payload>,
}

/// A line from an adapter.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Answer {
    pub(crate) delivery: Delivery,
    pub(crate) can: Option<Vec<Verb>>,
    pub(crate) without: Vec<Hazard>,
    #[serde(deserialize_with = "with_any_text")]
    pub(crate) name: Option<String>,
    /// The number of values of each choice that was used.
    pub(crate) bounds: Option<Vec<u32>>,
    pub(crate) message: Option<Payload>,
    /// The messages of a transaction on records, by their keys.
    #[serde(skip)]
    pub(crate) parts: Vec<(String, Payload)>,
    pub(crate) saved: Option<Payload>,
    #[serde(
        deserialize_with = "read_value",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) value: Option<Value>,
    #[serde(deserialize_with = "with_any_text")]
    pub(crate) problem: Option<String>,
    #[serde(deserialize_with = "with_any_text")]
    pub(crate) error: Option<String>,
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", format!("{self:?}").to_lowercase())
    }
}

pub(crate) fn payload(value: &impl Serialize) -> Payload {
    to_raw_value(value).expect("a message needs a JSON form")
}

/// Keeps `null` apart from a missing value.
fn read_value<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Value>, D::Error> {
    let mut value = with_any_text(from)?;
    unify_numbers(&mut value);
    Ok(Some(value))
}

/// Languages differ in whether they write a whole number as `1` or as `1.0`.
fn unify_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(unify_numbers),
        Value::Object(fields) => fields.values_mut().for_each(unify_numbers),
        Value::Number(number) if number.is_f64() => {
            if let Some(Ok(whole)) = number.to_string().strip_suffix(".0").map(str::parse::<i64>) {
                *value = whole.into();
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// JavaScript and Python allow half of a surrogate pair in a string. It becomes `<U+D83D>` here.
fn with_any_text<'de, D: Deserializer<'de>, T: DeserializeOwned>(from: D) -> Result<T, D::Error> {
    let raw = Payload::deserialize(from)?;
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let (mut json, mut rest) = (String::new(), raw.get());
    while let Some(at) = rest.find('\\') {
        let (before, escape) = rest.split_at(at);
        json.push_str(before);
        let (length, half) = match (unit(escape), escape.get(6..).and_then(unit)) {
            (Some(0xD800..0xDC00), Some(0xDC00..0xE000)) => (12, None),
            (Some(half @ 0xD800..0xE000), _) => (6, Some(format!("<U+{half:X}>"))),
            _ => (2, None),
        };
        let (escape, after) = escape.split_at(length);
        json.push_str(half.as_deref().unwrap_or(escape));
        rest = after;
    }
    serde_json::from_str(&(json + rest)).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_an_emoji_is_shown_in_a_read_and_kept_in_a_message() {
        let line = r#"{"value":["\ud83d\ude00\ude00\\ud83d\ud83d",1.0,1.5],"message":"\ud83d"}"#;
        let answer: Answer = serde_json::from_str(line).unwrap();
        let shown = serde_json::json!(["😀<U+DE00>\\ud83d<U+D83D>", 1, 1.5]);
        assert_eq!(answer.value, Some(shown));
        assert_eq!(answer.message.unwrap().get(), r#""\ud83d""#);
    }
}
