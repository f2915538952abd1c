//! Marks on texts, in JSON.

use meshwork_crdt::Text;
use meshwork_crdt::automerge::ScalarValue;
use meshwork_crdt::automerge::marks::ExpandMark;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::answers::documents::TextMark;
use crate::failure::DoorFailure;

/// Returns the marks on a text.
pub(super) fn shown(text: &Text) -> Vec<TextMark> {
    let marks = text.marks().into_iter();
    let shown = marks.map(|mark| TextMark {
        start: mark.start,
        end: mark.end,
        name: mark.name.to_string(),
        value: value(&mark.value),
    });
    shown.collect()
}

fn value(value: &ScalarValue) -> Json {
    match value {
        ScalarValue::Boolean(on) => Json::from(*on),
        ScalarValue::Int(number) | ScalarValue::Timestamp(number) => Json::from(*number),
        ScalarValue::Uint(number) => Json::from(*number),
        ScalarValue::F64(number) => Json::from(*number),
        ScalarValue::Str(text) => Json::from(text.as_str()),
        ScalarValue::Counter(_) | ScalarValue::Bytes(_) => Json::Null,
        ScalarValue::Unknown { .. } | ScalarValue::Null => Json::Null,
    }
}

/// A mark that a client requests, such as `{"start":2,"end":6,"name":"bold","value":true}`. The
/// value `null` removes the mark.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Marking {
    /// The position of the first marked character, in Unicode code points.
    start: usize,
    /// The position after the last one.
    end: usize,
    /// The name of the mark, such as `bold`.
    name: String,
    /// `null` removes the mark.
    value: Mark,
    /// The ends at which the mark extends to text that is inserted there.
    #[cfg_attr(test, schemars(extend("default" = "after")))]
    #[serde(default)]
    expand: Expand,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(
    untagged,
    expecting = "a mark must be true, false, a number, a string or null"
)]
enum Mark {
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    Off,
}

/// The ends at which text that is typed there becomes part of the mark.
#[derive(Clone, Copy, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, description = ""))]
#[serde(rename_all = "lowercase")]
enum Expand {
    #[default]
    After,
    Before,
    Both,
    None,
}

impl From<Expand> for ExpandMark {
    fn from(expand: Expand) -> Self {
        match expand {
            Expand::After => Self::After,
            Expand::Before => Self::Before,
            Expand::Both => Self::Both,
            Expand::None => Self::None,
        }
    }
}

impl Marking {
    pub(super) fn carry_out(&self, text: &mut Text) -> Result<(), DoorFailure> {
        let (range, name) = (self.start..self.end.max(self.start), self.name.as_str());
        let expand = self.expand.into();
        let done = match &self.value {
            Mark::Bool(on) => text.mark(range, name, *on, expand),
            Mark::Int(number) => text.mark(range, name, *number, expand),
            Mark::Float(number) => text.mark(range, name, *number, expand),
            Mark::Text(value) => text.mark(range, name, value.as_str(), expand),
            Mark::Off => text.unmark(range, name, expand),
        };
        done.map_err(|error| DoorFailure::bad("out_of_range", error))
    }
}
