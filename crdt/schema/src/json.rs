//! Reads one level of JSON without copying it, so the depth of a record costs no stack.

use std::borrow::Cow;
use std::fmt;

use meshwork_crdt::internals::canonical_json;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// The fields of an object in their order. A name may occur twice.
pub(crate) type Fields<'a> = Vec<(Cow<'a, str>, &'a str)>;

#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

struct FieldReader;

impl<'a> Visitor<'a> for FieldReader {
    type Value = Fields<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> Result<Fields<'a>, M::Error> {
        let mut fields = Fields::with_capacity(24);
        while let Some((Text(name), value)) = map.next_entry::<_, &RawValue>()? {
            fields.push((name, value.get()));
        }
        Ok(fields)
    }
}

pub(crate) fn fields(json: &str) -> Option<Fields<'_>> {
    let mut reader = serde_json::Deserializer::from_str(json);
    let fields = reader.deserialize_map(FieldReader).ok()?;
    reader.end().ok().map(|()| fields)
}

pub(crate) fn elements(json: &str) -> Vec<&str> {
    let all: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
    all.into_iter().map(RawValue::get).collect()
}

/// Returns the content of a valid JSON string, unless it has half of a surrogate pair.
pub(crate) fn text(json: &str) -> Option<Cow<'_, str>> {
    match json.strip_prefix('"')?.strip_suffix('"')? {
        plain if !plain.contains('\\') => Some(plain.into()),
        _ => serde_json::from_str(json).ok().map(|Text(it)| it),
    }
}

/// Returns the canonical values at a path. Readers disagree on a repeated name, so each value counts.
pub(crate) fn values_at(json: &str, path: &[String]) -> Vec<String> {
    let Some((name, below)) = path.split_first() else {
        return vec![canonical_json(json)];
    };
    let named = fields(json)
        .into_iter()
        .flatten()
        .filter(|it| it.0 == *name);
    named.flat_map(|it| values_at(it.1, below)).collect()
}

pub(crate) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
