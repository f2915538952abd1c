//! Reads rows as types of the application.
//!
//! A struct or a map receives a field for each column, a tuple or a list the columns in their order,
//! and any other type the only column of the row.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, Error, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

use super::cell::Cell;

/// A row during its conversion.
pub(super) struct TypedRow<'de> {
    pub(super) columns: &'de [String],
    pub(super) cells: &'de [Cell],
}

/// A cell during its conversion.
#[derive(Clone, Copy)]
struct TypedCell<'de>(&'de Cell);

/// The type of the application does not fit the row.
type WrongType = serde_json::Error;

impl<'de> TypedRow<'de> {
    fn only(&self) -> Result<TypedCell<'de>, WrongType> {
        match self.cells {
            [cell] => Ok(TypedCell(cell)),
            cells => {
                let count = cells.len();
                let message = format!(
                    "the query has {count} columns: read its rows as a struct or a tuple, or select one column"
                );
                Err(WrongType::custom(message))
            }
        }
    }
}

/// Defines the methods for types that stand for the only column of a row.
macro_rules! of_only_column {
    ($($method:ident)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WrongType> {
            self.only()?.$method(visitor)
        }
    )+};
}

impl<'de> Deserializer<'de> for TypedRow<'de> {
    type Error = WrongType;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WrongType> {
        self.deserialize_map(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WrongType> {
        let columns = self.columns.iter().map(String::as_str);
        let cells = self.cells.iter().map(TypedCell);
        visitor.visit_map(MapDeserializer::new(columns.zip(cells)))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, WrongType> {
        self.deserialize_map(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WrongType> {
        let cells = self.cells.iter().map(TypedCell);
        visitor.visit_seq(SeqDeserializer::new(cells))
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, WrongType> {
        let columns = self.cells.len();
        if length != columns {
            let message = format!("the query has {columns} columns, and the type {length} fields");
            return Err(WrongType::custom(message));
        }
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, WrongType> {
        self.deserialize_tuple(length, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, WrongType> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, WrongType> {
        self.only()?.deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, WrongType> {
        self.only()?.deserialize_enum(name, variants, visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WrongType> {
        visitor.visit_unit()
    }

    of_only_column! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_i128 deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_u128 deserialize_f32 deserialize_f64 deserialize_char deserialize_str
        deserialize_string deserialize_bytes deserialize_byte_buf deserialize_option
        deserialize_unit deserialize_identifier
    }
}

/// Defines the methods for integers that are longer than those of SQLite. JSON contains their digits.
macro_rules! of_digits {
    ($($method:ident)+) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WrongType> {
            if let Cell::Json(digits) = self.0 {
                let mut json = serde_json::Deserializer::from_str(digits);
                return json.$method(visitor);
            }
            self.deserialize_any(visitor)
        }
    )+};
}

impl<'de> IntoDeserializer<'de, WrongType> for TypedCell<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for TypedCell<'de> {
    type Error = WrongType;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WrongType> {
        match self.0 {
            Cell::Null => visitor.visit_unit(),
            Cell::Integer(integer) => visitor.visit_i64(*integer),
            Cell::Real(real) => visitor.visit_f64(*real),
            Cell::Text(text) => visitor.visit_borrowed_str(text),
            Cell::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Cell::Json(text) => {
                let mut json = serde_json::Deserializer::from_str(text);
                json.deserialize_any(visitor)
            }
        }
    }

    /// SQL has no truth values: `true` in JSON becomes 1.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WrongType> {
        match self.0 {
            Cell::Integer(0) => visitor.visit_bool(false),
            Cell::Integer(1) => visitor.visit_bool(true),
            Cell::Null
            | Cell::Integer(_)
            | Cell::Real(_)
            | Cell::Text(_)
            | Cell::Bytes(_)
            | Cell::Json(_) => self.deserialize_any(visitor),
        }
    }

    of_digits! { deserialize_i128 deserialize_u128 }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, WrongType> {
        match self.0 {
            Cell::Null => visitor.visit_none(),
            Cell::Integer(_) | Cell::Real(_) | Cell::Text(_) | Cell::Bytes(_) | Cell::Json(_) => {
                visitor.visit_some(self)
            }
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, WrongType> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, WrongType> {
        match self.0 {
            Cell::Json(text) => {
                let mut json = serde_json::Deserializer::from_str(text);
                json.deserialize_enum(name, variants, visitor)
            }
            Cell::Text(variant) => visitor.visit_enum(variant.as_str().into_deserializer()),
            Cell::Null | Cell::Integer(_) | Cell::Real(_) | Cell::Bytes(_) => {
                self.deserialize_any(visitor)
            }
        }
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        seq tuple tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde::de::DeserializeOwned;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum State {
        Open,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Note {
        name: String,
        done: bool,
        due: Option<u32>,
        state: State,
        tags: Vec<String>,
        size: i128,
    }

    fn read<T: DeserializeOwned>(columns: &[&str], cells: &[Cell]) -> Result<T, WrongType> {
        let columns: Vec<String> = columns.iter().map(|it| (*it).to_owned()).collect();
        T::deserialize(TypedRow {
            columns: &columns,
            cells,
        })
    }

    #[test]
    fn a_struct_takes_each_column() {
        let text = |text: &str| Cell::Text(text.into());
        let json = |text: &str| Cell::Json(text.into());
        let columns = ["name", "done", "due", "state", "tags", "size", "other"];
        let size = 3 * i128::from(i64::MAX);
        let cells = [
            text("a"),
            Cell::Integer(1),
            Cell::Null,
            text("open"),
            json(r#"["x"]"#),
            json(&size.to_string()),
            Cell::Null,
        ];
        let note = Note {
            name: "a".into(),
            done: true,
            due: None,
            state: State::Open,
            tags: vec!["x".into()],
            size,
        };
        assert_eq!(read::<Note>(&columns, &cells).unwrap(), note);
        let map: BTreeMap<String, Option<i64>> = read(&columns[1..3], &cells[1..3]).unwrap();
        assert_eq!(map, [("done".into(), Some(1)), ("due".into(), None)].into());
    }

    #[test]
    fn a_tuple_takes_the_columns_in_order_and_a_number_the_only_one() {
        let cells = [Cell::Text("ann".into()), Cell::Integer(7)];
        let columns = ["owner", "count(*)"];
        let pair: (String, u64) = read(&columns, &cells).unwrap();
        assert_eq!(pair, ("ann".into(), 7));
        assert_eq!(read::<u64>(&columns[1..], &cells[1..]).unwrap(), 7);
        assert_eq!(read::<Option<i64>>(&["max"], &[Cell::Null]).unwrap(), None);
        let refused = read::<u64>(&columns, &cells).unwrap_err();
        assert!(refused.to_string().contains("2 columns"), "{refused}");
    }
}
