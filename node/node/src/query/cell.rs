//! The values in the rows of an answer.
#![allow(missing_docs, reason = "internal")]

use std::borrow::Cow;
use std::str::from_utf8;

use data_encoding::BASE64;
use rusqlite::ToSql;
use rusqlite::types::{Assign, ValueRef};
use serde::de::IgnoredAny;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value as Json;
use serde_json::value::RawValue;

/// One value in a row, or a parameter of a query.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum Cell {
    #[default]
    Null,
    Integer(i64),
    Real(f64),
    Text(String),
    Bytes(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Text in JSON, which is a part of the JSON of an answer.
    Json(String),
}

/// A cell in the JSON of an answer.
pub(crate) struct ShownCell<'a>(pub(crate) &'a Cell);

impl Cell {
    /// Returns the cell for a value in JSON, which a column of any type can contain.
    ///
    /// SQLite stores integers of 64 bits. A longer integer stays the text of its digits, because
    /// SQLite would round it.
    pub(crate) fn of_json(json: Cow<'_, str>) -> Self {
        let text = json.trim();
        if !is_number(text) {
            return Self::Json(json.into_owned());
        }
        if let Ok(integer) = text.parse() {
            return Self::Integer(integer);
        }
        let is_integer = !text.contains(['.', 'e', 'E']);
        match text.parse::<f64>() {
            Ok(real) if real.is_finite() && !is_integer => Self::Real(real),
            Ok(_) | Err(_) => Self::Json(json.into_owned()),
        }
    }

    /// Returns the cell for a value that SQLite has returned. `is_json` says whether the column
    /// contains JSON.
    pub fn of_sql(value: ValueRef<'_>, content: CellContent) -> Self {
        match value {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(integer) => Self::Integer(integer),
            ValueRef::Real(real) => Self::Real(real),
            ValueRef::Blob(bytes) => Self::Bytes(bytes.to_vec()),
            ValueRef::Text(text) => match (from_utf8(text), content) {
                (Ok(text), CellContent::Json) if is_json(text) => Self::Json(text.to_owned()),
                (Ok(text), _) => Self::Text(text.to_owned()),
                (Err(_), _) => Self::Bytes(text.to_vec()),
            },
        }
    }

    /// Returns the parameter of a query for a value in JSON. Bytes are written as in all requests:
    /// `{"base64": "…"}`.
    pub fn parameter(json: &Json) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(is_true) => Self::Integer(i64::from(*is_true)),
            Json::String(text) => Self::Text(text.clone()),
            Json::Number(_) => Self::number_parameter(&json.to_string()),
            Json::Array(_) => Self::Text(json.to_string()),
            Json::Object(fields) => {
                let encoded = fields.get("base64").filter(|_| fields.len() == 1);
                let bytes = encoded.and_then(|it| BASE64.decode(it.as_str()?.as_bytes()).ok());
                bytes.map_or_else(|| Self::Text(json.to_string()), Self::Bytes)
            }
        }
    }

    /// Returns the parameter for a text in JSON. A parsed number could have lost digits.
    ///
    /// # Errors
    /// The text has half of a surrogate pair, or is too deep.
    pub fn raw_parameter(json: &RawValue) -> Result<Self, serde_json::Error> {
        if is_number(json.get()) {
            return Ok(Self::number_parameter(json.get()));
        }
        serde_json::from_str(json.get()).map(|json| Self::parameter(&json))
    }

    fn number_parameter(digits: &str) -> Self {
        let number = Self::of_json(digits.into());
        if let Self::Json(digits) = number {
            return Self::Text(digits);
        }
        number
    }

    /// Returns the value for SQLite.
    pub(super) fn as_sql(&self) -> ValueRef<'_> {
        match self {
            Self::Null => ValueRef::Null,
            Self::Integer(integer) => ValueRef::Integer(*integer),
            Self::Real(real) => ValueRef::Real(*real),
            Self::Text(text) | Self::Json(text) => ValueRef::Text(text.as_bytes()),
            Self::Bytes(bytes) => ValueRef::Blob(bytes),
        }
    }

    /// The approximate memory of the cell, in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Null | Self::Integer(_) | Self::Real(_) => 0,
                Self::Text(text) | Self::Json(text) => text.len(),
                Self::Bytes(bytes) => bytes.len(),
            }
    }
}

/// The content of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CellContent {
    Any,
    /// Text in the column is JSON.
    Json,
}

fn is_number(json: &str) -> bool {
    json.starts_with(|first: char| first == '-' || first.is_ascii_digit())
}

/// Whether a text is valid JSON.
pub(super) fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

impl ToSql for Cell {
    fn to_sql(&self, column: Assign<'_>) -> rusqlite::Result<()> {
        self.as_sql().to_sql(column)
    }
}

impl Serialize for ShownCell<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Cell::Null => serializer.serialize_none(),
            Cell::Integer(integer) => serializer.serialize_i64(*integer),
            // JSON has no infinite number, and null would stand for a missing value.
            Cell::Real(f64::INFINITY) => serializer.serialize_str("Infinity"),
            Cell::Real(f64::NEG_INFINITY) => serializer.serialize_str("-Infinity"),
            Cell::Real(real) => serializer.serialize_f64(*real),
            Cell::Text(text) => serializer.serialize_str(text),
            Cell::Bytes(bytes) => {
                let mut map = serializer.serialize_map(Some(1))?;
                map.serialize_entry("base64", &BASE64.encode(bytes))?;
                map.end()
            }
            Cell::Json(text) => match serde_json::from_str::<&RawValue>(text) {
                Ok(json) => json.serialize(serializer),
                // Only a member with another program could have sent this.
                Err(_) => serializer.serialize_str(text),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(cell: &Cell) -> String {
        serde_json::to_string(&ShownCell(cell)).unwrap()
    }

    #[test]
    fn no_integer_is_rounded() {
        for text in [
            "9007199254740993",
            "-9223372036854775808",
            "9223372036854775808",
            "99999999999999999999999",
        ] {
            assert_eq!(shown(&Cell::of_json(text.into())), text);
            let parameter = Cell::raw_parameter(serde_json::from_str(text).unwrap());
            assert_eq!(shown(&parameter.unwrap()).trim_matches('"'), text);
        }
        assert_eq!(Cell::of_json("12".into()), Cell::Integer(12));
        assert_eq!(Cell::of_json(" 1.5".into()), Cell::Real(1.5));
        let long = Cell::parameter(&json!(u64::MAX));
        assert_eq!(long, Cell::Text(u64::MAX.to_string()));
    }

    #[test]
    fn cells_appear_as_everywhere_in_the_api() {
        assert_eq!(shown(&Cell::Bytes(vec![0xff])), r#"{"base64":"/w=="}"#);
        assert_eq!(shown(&Cell::Json(r#"{"a":[1]}"#.into())), r#"{"a":[1]}"#);
        assert_eq!(shown(&Cell::Text(r#"{"a":1}"#.into())), r#""{\"a\":1}""#);
        assert_eq!(shown(&Cell::Real(f64::MAX * -2.0)), r#""-Infinity""#);
        let bytes = Cell::parameter(&json!({"base64": "/w=="}));
        assert_eq!(bytes, Cell::Bytes(vec![0xff]));
        assert_eq!(Cell::parameter(&json!(true)), Cell::Integer(1));
        let list = Cell::parameter(&json!(["a"]));
        assert_eq!(list, Cell::Text(r#"["a"]"#.into()));
    }
}
