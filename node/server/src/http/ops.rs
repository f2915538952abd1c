//! Operations in JSON, as the table `operations!` of `meshwork-crdt` lists them.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;

use meshwork_crdt::{Dot, Kind, Op, ReplicaId, operations};
use meshwork_node::internals::values::Question;
use serde::de::{Deserializer, Error};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value as Json;

use crate::answers::bytes::Bytes;

// The types of the values in the table.
type OpBytes = Bytes<'static>;
type OpElement = Text<Dot>;
type OpKind = Text<Kind>;
type OpReplica = Text<ReplicaId>;

/// Defines the JSON form of all operations.
macro_rules! json_ops {
    ($(
        $(#[$about:meta])+
        $op:ident
            $(($(#[$about_value:meta])+ $value:ident: $of:ty))?
            $({$($(#[$about_field:meta])+ $field:ident: $of_field:ty,)+})?
            $(=> $_kind:ident)?;
    )+) => {
        /// An operation as a client writes it, such as `{"op":"add","amount":3}`.
        #[derive(Debug, Serialize, Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Op"))]
        #[serde(tag = "op", rename_all = "snake_case", deny_unknown_fields)]
        pub(super) enum JsonOp {
            $(
                $(#[$about])+
                $op {
                    $($(#[$about_value])+ $value: $of,)?
                    $($($(#[$about_field])+ $field: $of_field,)+)?
                },
            )+
            /// Applies an operation to a field of a map.
            Field {
                /// Name of the field.
                name: OpBytes,
                /// Kind of its value. Kind and name together identify the field.
                kind: OpKind,
                /// The operation on the value.
                #[cfg_attr(test, schemars(with = "crate::forms::InnerOpForm"))]
                then: Box<JsonOp>,
            },
            /// Writes a payload of a custom value in place of others, which the client has merged
            /// into it.
            MergeOver {
                /// Tag of the kind.
                tag: u16,
                /// The result of the merge.
                payload: OpBytes,
                /// The merged payloads, as a read has returned them. All others stay.
                replaces: Vec<OpBytes>,
            },
            /// Removes an element and returns it: the first one of a list, or any one of a set.
            Take {},
            /// Applies an operation as a concurrent writer would: a register keeps its other
            /// values, and the key keeps its values of other kinds.
            Beside {
                /// The operation.
                #[cfg_attr(test, schemars(with = "crate::forms::InnerOpForm"))]
                then: Box<JsonOp>,
            },
            /// Refuses the whole change unless this is the latest value of the register. Without a
            /// value: unless the register has none.
            Expect {
                /// The value.
                value: Option<OpBytes>,
            },
        }

        impl JsonOp {
            /// Returns `None` for the operations on documents and deadlines, which the API offers
            /// as requests of their own.
            fn of(op: Op) -> Option<Self> {
                Some(match op {
                    $(Op::$op $(($value))? $({$($field),+})? => Self::$op {
                        $($value: Form::of($value),)?
                        $($($field: Form::of($field),)+)?
                    },)+
                    Op::Field { name, kind, op } => Self::Field {
                        name: Form::of(name),
                        kind: Text(kind),
                        then: Box::new(Self::of(*op)?),
                    },
                    Op::Chunk(_) | Op::Pack { .. } | Op::Expire { .. } => return None,
                })
            }
        }

        impl From<JsonOp> for Question {
            fn from(op: JsonOp) -> Self {
                Self::Do(match op {
                    $(JsonOp::$op { $($value)? $($($field),+)? } => {
                        Op::$op $(($value.value()))? $({$($field: $field.value()),+})?
                    })+
                    JsonOp::Field { name, kind, then } => {
                        return Self::from(*then).within(name.value(), kind.0);
                    }
                    JsonOp::Beside { then } => {
                        return match Self::from(*then) {
                            Self::Do(op) => Self::Beside(op),
                            other @ (Self::Beside(_)
                            | Self::MergeOver(..)
                            | Self::Take(_)
                            | Self::Expect(..)) => other,
                        };
                    }
                    JsonOp::MergeOver { tag, payload, replaces } => {
                        let merged = replaces.into_iter().map(Form::value).collect();
                        return Self::MergeOver(Op::Merge { tag, payload: payload.value() }, merged);
                    }
                    JsonOp::Take {} => return Self::Take(Vec::new()),
                    JsonOp::Expect { value } => {
                        return Self::Expect(Vec::new(), value.map(Form::value));
                    }
                })
            }
        }
    };
}

operations!(json_ops);

/// Returns the JSON of an operation, as `POST /v1/keys/KEY` accepts it. Returns `None` for
/// operations on documents and deadlines.
#[must_use]
pub fn op_to_json(op: Op) -> Option<Json> {
    serde_json::to_value(JsonOp::of(op)?).ok()
}

/// A value that JSON contains as its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Text<T>(T);

impl<T: Display> Serialize for Text<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for Text<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map(Self).map_err(D::Error::custom)
    }
}

/// The JSON form of a value of type `T`.
trait Form<T> {
    fn of(value: T) -> Self;
    fn value(self) -> T;
}

impl<T> Form<T> for T {
    fn of(value: T) -> Self {
        value
    }

    fn value(self) -> T {
        self
    }
}

impl<T> Form<T> for Text<T> {
    fn of(value: T) -> Self {
        Self(value)
    }

    fn value(self) -> T {
        self.0
    }
}

impl<T> Form<Option<T>> for Option<Text<T>> {
    fn of(value: Option<T>) -> Self {
        value.map(Text)
    }

    fn value(self) -> Option<T> {
        self.map(|value| value.0)
    }
}

impl Form<Vec<u8>> for OpBytes {
    fn of(value: Vec<u8>) -> Self {
        Self(Cow::Owned(value))
    }

    fn value(self) -> Vec<u8> {
        self.0.into_owned()
    }
}

/// Bytes that the caller owns.
#[derive(Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, description = ""))]
pub(super) struct Data(
    #[cfg_attr(
        test,
        schemars(with = "meshwork_node::internals::values::bytes::DataForm")
    )]
    pub(super) Vec<u8>,
);

impl<'de> Deserialize<'de> for Data {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        OpBytes::deserialize(deserializer).map(|bytes| Self(bytes.value()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn parse(text: &str) -> Result<Question, serde_json::Error> {
        serde_json::from_str::<JsonOp>(text).map(Question::from)
    }

    /// Every operation in its released form, which programs use.
    const FORMS: &[&str] = &[
        r#"{"op":"put","value":"é"}"#,
        r#"{"op":"put","value":{"base64":"/w=="}}"#,
        r#"{"op":"put_fenced","token":18446744073709551615,"value":"v"}"#,
        r#"{"op":"add","amount":-3}"#,
        r#"{"op":"increase","amount":18446744073709551615}"#,
        r#"{"op":"deposit","amount":3}"#,
        r#"{"op":"withdraw","amount":3}"#,
        r#"{"op":"give_rights","to":"abababababababab","amount":3}"#,
        r#"{"op":"max","number":9223372036854775807}"#,
        r#"{"op":"min","number":-9223372036854775808}"#,
        r#"{"op":"insert","element":"e"}"#,
        r#"{"op":"remove","element":"e"}"#,
        r#"{"op":"gather","element":"e"}"#,
        r#"{"op":"admit","element":"e"}"#,
        r#"{"op":"ban","element":"e"}"#,
        r#"{"op":"enable"}"#,
        r#"{"op":"disable"}"#,
        r#"{"op":"switch","on":true}"#,
        r#"{"op":"insert_after","after":null,"value":"v"}"#,
        r#"{"op":"insert_after","after":"abababababababab:3","value":"v"}"#,
        r#"{"op":"move_after","element":"abababababababab:3","after":"abababababababab:18446744073709551615"}"#,
        r#"{"op":"write_element","element":"abababababababab:3","value":"v"}"#,
        r#"{"op":"remove_element","element":"abababababababab:3"}"#,
        r#"{"op":"merge","tag":7,"payload":"p"}"#,
        r#"{"op":"field","name":"f","kind":"map","then":{"op":"field","name":"f","kind":"custom:7","then":{"op":"merge","tag":7,"payload":"p"}}}"#,
        r#"{"op":"remove_field","name":"f","kind":"bounded-counter"}"#,
        r#"{"op":"merge_over","tag":7,"payload":"p","replaces":["o"]}"#,
        r#"{"op":"delete"}"#,
        r#"{"op":"take"}"#,
        r#"{"op":"beside","then":{"op":"put","value":"v"}}"#,
        r#"{"op":"expect","value":null}"#,
        r#"{"op":"expect","value":"v"}"#,
    ];

    #[test]
    fn every_operation_has_a_json_form() {
        for form in FORMS {
            let op: JsonOp = serde_json::from_str(form).unwrap();
            assert_eq!(serde_json::to_string(&op).unwrap(), *form);
            if let Question::Do(op) = Question::from(op) {
                let json: Json = serde_json::from_str(form).unwrap();
                assert_eq!(op_to_json(op), Some(json), "{form}");
            }
        }
        let without = parse(r#"{"op":"insert_after","value":"v"}"#);
        let (after, value) = (None, b"v".to_vec());
        let insert = Question::Do(Op::InsertAfter { after, value });
        assert_eq!(without.unwrap(), insert);
    }

    #[test]
    fn operations_on_the_present_value_apply_to_fields() {
        let within = |then: &str, kind| {
            let field = format!(r#"{{"op":"field","name":"f","kind":"{kind}","then":{then}}}"#);
            parse(&field).unwrap()
        };
        let take = Question::Take(vec![(b"f".to_vec(), Kind::Set)]);
        assert_eq!(within(r#"{"op":"take"}"#, Kind::Set), take);
        let beside = r#"{"op":"beside","then":{"op":"put","value":"v"}}"#;
        let put = Question::Beside(Op::Put(b"v".to_vec()));
        assert_eq!(parse(beside).unwrap(), put);
        let put = put.within(b"f".to_vec(), Kind::Register);
        assert_eq!(within(beside, Kind::Register), put);
        let none = Question::Expect(Vec::new(), None);
        assert_eq!(parse(r#"{"op":"expect"}"#).unwrap(), none);
    }

    #[test]
    fn every_operation_is_described() {
        let json = |text: &str| serde_json::from_str::<Json>(text).unwrap();
        let described = json(crate::http::node::OPENAPI);
        let schemas = described["components"]["schemas"]["Op"]["oneOf"].as_array();
        let described: BTreeSet<String> = schemas
            .unwrap()
            .iter()
            .map(|schema| schema["properties"]["op"]["const"].to_string())
            .collect();
        let tried = FORMS.iter().map(|form| json(form));
        let tried: BTreeSet<String> = tried.map(|form| form["op"].to_string()).collect();
        assert_eq!(described, tried);
    }

    #[test]
    fn mistakes_are_refused_and_not_guessed_at() {
        for text in [
            "{}",
            r#"{"op":"explode"}"#,
            r#"{"op":"add","amount":"3"}"#,
            r#"{"op":"add","amount":1.5}"#,
            r#"{"op":"put","value":3}"#,
            r#"{"op":"put","value":{"base64":"!"}}"#,
            r#"{"op":"put","value":{"base64":"","hex":""}}"#,
            r#"{"op":"put","value":"x","ttl":3}"#,
            r#"{"op":"put","value":"x","value":"y"}"#,
            r#"{"op":"put","op":"delete","value":"x"}"#,
            r#"{"op":"put","value":{"base64":"","base64":""}}"#,
            r#"{"op":"enable","amount":3}"#,
            r#"{"op":"remove_field","name":"f","kind":"number"}"#,
            r#"{"op":"remove_field","name":"f","kind":"unknown:77"}"#,
            r#"{"op":"increase","amount":-1}"#,
            r#"{"op":"max","number":9223372036854775808}"#,
            r#"{"op":"switch","on":1}"#,
            r#"{"op":"give_rights","to":"me","amount":1}"#,
            r#"{"op":"insert_after","after":"first","value":"v"}"#,
            r#"{"op":"insert_after","after":3,"value":"v"}"#,
            r#"{"op":"move_after","after":"abababababababab:3"}"#,
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
        let mut deep = String::from(r#"{"op":"enable"}"#);
        for _ in 0..1_000 {
            deep = format!(r#"{{"op":"field","name":"f","kind":"map","then":{deep}}}"#);
        }
        assert!(parse(&deep).is_err());
    }
}
