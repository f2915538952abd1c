//! Operations and values in the JSON of the HTTP API.

use std::collections::BTreeMap;
use std::fmt::Debug;

use data_encoding::BASE64;
use meshwork_leaf::crdt::{Dot, Object, ReplicaId, operations};
use meshwork_leaf::{Kind, LeafError, Op};
use meshwork_leaf_core::json::{JsonBytes, shown_values};
use meshwork_leaf_core::update_of;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::answer::Failure;

// The types of the values in the table of operations.
type OpBytes = Vec<u8>;
type OpElement = Dot;
type OpKind = Kind;
type OpReplica = ReplicaId;

/// The JSON of a value in an operation.
trait Form: Sized {
    fn read(json: &Value) -> Option<Self>;
    fn write(&self) -> Value;
}

macro_rules! forms {
    (plain: $($plain:ty),+; text: $($text:ty),+) => {
        $(impl Form for $plain {
            fn read(json: &Value) -> Option<Self> {
                serde_json::from_value(json.clone()).ok()
            }

            fn write(&self) -> Value {
                (*self).into()
            }
        })+

        $(impl Form for $text {
            fn read(json: &Value) -> Option<Self> {
                json.as_str()?.parse().ok()
            }

            fn write(&self) -> Value {
                self.to_string().into()
            }
        })+
    };
}

forms!(plain: bool, i64, u16, u64; text: Dot, Kind, ReplicaId);

impl Form for Vec<u8> {
    fn read(json: &Value) -> Option<Self> {
        match json {
            Value::String(text) => Some(text.as_str().into()),
            Value::Object(fields) if fields.len() == 1 => {
                BASE64.decode(json["base64"].as_str()?.as_bytes()).ok()
            }
            _ => None,
        }
    }

    fn write(&self) -> Value {
        json!(JsonBytes(self))
    }
}

impl<T: Form> Form for Option<T> {
    fn read(json: &Value) -> Option<Self> {
        match json {
            Value::Null => Some(None),
            json => T::read(json).map(Some),
        }
    }

    fn write(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::write)
    }
}

macro_rules! json_form {
    ($(
        $(#[$_about:meta])+
        $op:ident
            $(($(#[$_about_value:meta])+ $value:ident: $of:ty))?
            $({$($(#[$_about_field:meta])+ $field:ident: $of_field:ty,)+})?
            $(=> $_kind:ident)?;
    )+) => {
        /// The parser has limited the depth of the JSON, and so of this recursion.
        fn read(json: &Value) -> Result<Op, Failure> {
            let name = json["op"].as_str().unwrap_or_default();
            $(if name == snake_case(stringify!($op)) {
                only(json, &[$(stringify!($value),)? $($(stringify!($field),)+)?])?;
                return Ok(Op::$op
                    $((field::<$of>(json, stringify!($value))?))?
                    $({$($field: field::<$of_field>(json, stringify!($field))?,)+})?);
            })+

            if name != "field" {
                return Err(Failure::invalid(format_args!("a leaf has no operation `{name}`")));
            }
            only(json, &["name", "kind", "then"])?;
            let op = read(&json["then"])?.into();
            Ok(Op::Field { name: field(json, "name")?, kind: field(json, "kind")?, op })
        }

        /// Returns `None` for documents and deadlines, which C cannot write.
        fn write(operation: &Op) -> Option<Value> {
            Some(match operation {
                $(Op::$op $(($value))? $({$($field),+})? => Value::from_iter([
                    ("op", Value::from(snake_case(stringify!($op)))),
                    $((stringify!($value), $value.write()),)?
                    $($((stringify!($field), $field.write()),)+)?
                ]),)+
                Op::Field { name, kind, op } => {
                    json!({"op": "field", "name": name.write(), "kind": kind.write(), "then": write(op)?})
                }
                Op::Chunk(_) | Op::Pack { .. } | Op::Expire { .. } => return None,
            })
        }
    };
}

operations!(json_form);

/// Reads an array of operations.
pub(super) fn operations_of(json: &RawValue) -> Result<Vec<Op>, Failure> {
    let json: Value = serde_json::from_str(json.get()).map_err(Failure::invalid)?;
    let operations = json.as_array();
    let operations =
        operations.ok_or_else(|| Failure::invalid("the operations must be an array"))?;
    operations.iter().map(read).collect()
}

/// Writes the operations of a change. An update of a record appears as a `put` of the whole record.
pub(super) fn operations_to_json(operations: &[Op]) -> Value {
    match update_of(operations) {
        Some(_) => operations.last().into_iter().filter_map(write).collect(),
        None => operations.iter().filter_map(write).collect(),
    }
}

/// Returns the values of a key, or of the field to which these names of maps lead.
pub(super) fn values_of(
    object: &Object,
    viewer: ReplicaId,
    fields: &[String],
) -> Result<String, LeafError> {
    let mut values = serde_json::to_string(&shown_values(object, viewer))?;
    for name in fields {
        values = field_of(&values, name)?;
    }
    Ok(values)
}

/// The values stay text, because a `Value` would round sums beyond 64 bits.
fn field_of(values: &str, name: &str) -> serde_json::Result<String> {
    type Members<'a> = BTreeMap<String, &'a RawValue>;

    let values: Vec<Members<'_>> = serde_json::from_str(values)?;
    let is_map = |it: &&Members<'_>| it.get("kind").is_some_and(|kind| kind.get() == r#""map""#);
    let map = values.iter().find(is_map).and_then(|it| it.get("value"));
    let fields: Members<'_> = serde_json::from_str(map.map_or("{}", |it| it.get()))?;
    let Some(field) = fields.get(name) else {
        return Ok("[]".into());
    };

    // A field lists its values of other kinds inside its first value.
    let mut first: Members<'_> = serde_json::from_str(field.get())?;
    let others = first.remove("also").map_or("[]", RawValue::get);
    let mut values: Vec<Members<'_>> = serde_json::from_str(others)?;
    values.insert(0, first);
    serde_json::to_string(&values)
}

/// Returns the name of a variant, such as `not_allowed`.
pub(super) fn code_of(variant: impl Debug) -> String {
    snake_case(&format!("{variant:?}"))
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

fn field<T: Form>(operation: &Value, name: &str) -> Result<T, Failure> {
    T::read(&operation[name]).ok_or_else(|| {
        let op = &operation["op"];
        Failure::invalid(format_args!(
            "`{name}` of the operation {op} is missing or malformed"
        ))
    })
}

/// Refuses unknown fields, because a misspelled optional field would change the meaning.
fn only(operation: &Value, known: &[&str]) -> Result<(), Failure> {
    let mut names = operation.as_object().into_iter().flat_map(|it| it.keys());
    match names.find(|it| *it != "op" && !known.contains(&it.as_str())) {
        Some(name) => {
            let op = &operation["op"];
            Err(Failure::invalid(format_args!(
                "the operation {op} has no field `{name}`"
            )))
        }
        None => Ok(()),
    }
}
