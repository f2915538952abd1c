//! The rules for JSON that members, leaves and browsers share.
//!
//! Browsers download the code for each type that is serialized or sorted here, so the types are few.

use std::collections::BinaryHeap;

use data_encoding::BASE64;
use meshwork_crdt::{ApplyOp, EditSequence, MvRegister, Object, OrMap, ReplicaId, Value};
use serde::de::DeserializeOwned;
use serde::ser::SerializeMap;
use serde::{Serialize, Serializer};

/// Reads a stored value as JSON. Text that is no JSON of this type counts as a string.
pub fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    let as_string = || serde_json::from_value(str::from_utf8(bytes).ok()?.into()).ok();
    parse_json(bytes).or_else(|error| as_string().ok_or(error))
}

/// Reads a stored value as JSON, after any byte order mark.
pub fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    serde_json::from_slice(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes))
}

/// Returns the error code of a refused operation.
pub const fn refusal_code(error: &ApplyOp) -> &'static str {
    match error {
        ApplyOp::WrongKind { .. } | ApplyOp::NoRecord => "wrong_kind",
        ApplyOp::TooLarge { .. } | ApplyOp::TooMany { .. } | ApplyOp::Overflow => "too_large",
        ApplyOp::MissingRecord => "not_found",
        ApplyOp::MergeRefused(_) => "payload_refused",
        ApplyOp::FencedOff(_) => "fenced_off",
        ApplyOp::NoRights(_) => "no_rights",
        ApplyOp::Sequence(EditSequence::NoElement(_)) => "no_element",
        ApplyOp::Sequence(EditSequence::TooDeep) => "too_deep",
        ApplyOp::DotUsed(_) | ApplyOp::BadStamp(_) | _ => "internal",
    }
}

/// Bytes: a string if they are valid UTF-8, and otherwise `{"base64": "…"}`.
#[derive(Debug)]
pub struct JsonBytes<'a>(pub &'a [u8]);

impl Serialize for JsonBytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Ok(text) = str::from_utf8(self.0) {
            return serializer.serialize_str(text);
        }
        let mut out = serializer.serialize_map(Some(1))?;
        if cfg!(target_family = "wasm") {
            out.serialize_entry("base64", &BASE64.encode(self.0))?;
        } else {
            // A node encodes the bytes while it writes the answer, because there may be many.
            out.serialize_entry("base64", &format_args!("{}", BASE64.encode_display(self.0)))?;
        }
        out.end()
    }
}

/// The replica that shows a value.
pub trait Viewer: Copy {
    /// The id for which rights on a bounded counter are shown.
    fn replica(self) -> ReplicaId;

    /// The content of a document or a custom value, if this replica has the code to compute it.
    fn computed(self, value: &Value, within: &Object) -> Option<impl Serialize>;
}

/// A replica without automerge and without merge functions.
impl Viewer for ReplicaId {
    fn replica(self) -> Self {
        self
    }

    fn computed(self, value: &Value, _: &Object) -> Option<impl Serialize> {
        single_payload(value)
    }
}

/// Returns the payload of a custom value that has no other, and so needs no merge function.
pub fn single_payload(value: &Value) -> Option<JsonBytes<'_>> {
    let Value::Custom(_, custom) = value else {
        return None;
    };
    let mut payloads = custom.payloads();
    let (_, first) = payloads.next()?;
    payloads.next().is_none().then_some(JsonBytes(first))
}

/// A value in the form of the HTTP API.
#[derive(Debug)]
pub struct JsonValue<'a, V> {
    value: &'a Value,
    object: &'a Object,
    /// For a field of a map: the values of other kinds under the same name.
    also: Option<Vec<Self>>,
    viewer: V,
}

/// Returns the values of a key.
pub fn shown_values<V: Viewer>(object: &Object, viewer: V) -> Vec<JsonValue<'_, V>> {
    let show = |value| JsonValue {
        value,
        object,
        also: None,
        viewer,
    };
    object.shown_values().map(show).collect()
}

impl<V: Viewer> Serialize for JsonValue<'_, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut out = serializer.serialize_map(None)?;
        out.serialize_entry("kind", &self.value.kind().to_string())?;
        if let Some(computed) = self.viewer.computed(self.value, self.object) {
            out.serialize_entry("value", &computed)?;
        }
        self.content(&mut out)?;
        unless_empty(&mut out, "also", self.also.as_deref().unwrap_or_default())?;
        out.end()
    }
}

impl<V: Viewer> JsonValue<'_, V> {
    fn content<M: SerializeMap>(&self, out: &mut M) -> Result<(), M::Error> {
        match self.value {
            Value::Flag(flag) => out.serialize_entry("value", &flag.is_enabled()),
            Value::DwFlag(flag) => out.serialize_entry("value", &flag.is_enabled()),
            Value::Counter(counter) => number(out, "value", Some(counter.value())),
            Value::GCounter(counter) => number(out, "value", counter.value().try_into().ok()),
            Value::BoundedCounter(counter) => {
                number(out, "value", counter.value().try_into().ok())?;
                let rights = counter.rights(self.viewer.replica());
                number(out, "rights", Some(rights.into()))
            }
            Value::Max(max) => number(out, "value", max.value().map(i128::from)),
            Value::Min(min) => number(out, "value", min.value().map(i128::from)),
            Value::Expiry(expiry) => number(out, "value", expiry.latest_ms().map(i128::from)),
            Value::Register(register) => self.register(register, out),
            Value::Fenced(fenced) => {
                let (token, value) = fenced.value().unzip();
                out.serialize_entry("value", &value.map(|it| JsonBytes(it)))?;
                token.map_or(Ok(()), |it| number(out, "token", Some(it.into())))
            }
            Value::Set(set) => out.serialize_entry("value", &list(set.iter())),
            Value::GSet(set) => out.serialize_entry("value", &list(set.iter())),
            Value::RwSet(set) => out.serialize_entry("value", &list(set.iter())),
            Value::Sequence(sequence) => {
                let elements = sequence.elements().into_iter().map(|(id, it)| JsonElement {
                    element: id.to_string(),
                    value: JsonBytes(it),
                });
                out.serialize_entry("value", &Vec::from_iter(elements))
            }
            Value::Map(map) => self.fields(map, out),
            Value::Custom(_, custom) => {
                let payloads = custom.payloads().map(|it| JsonBytes(it.1));
                unless_empty(out, "payloads", &Vec::from_iter(payloads))
            }
            Value::Document(_) | Value::Unknown(..) => Ok(()),
        }
    }

    fn register<M: SerializeMap>(
        &self,
        register: &MvRegister<Vec<u8>>,
        out: &mut M,
    ) -> Result<(), M::Error> {
        if self.also.is_none()
            && let Some(versions) = self.object.record_versions()
        {
            out.serialize_entry("value", &versions.first().map(|it| JsonBytes(it)))?;
            return unless_empty(out, "siblings", &list(versions.iter()));
        }
        let siblings = list(register.siblings().map(|it| it.2));
        out.serialize_entry("value", &register.latest().map(|it| JsonBytes(it)))?;
        unless_empty(out, "siblings", &siblings)?;
        if siblings.len() < 2 {
            return Ok(());
        }
        let origins = register.siblings().map(|(dot, hlc, _)| JsonOrigin {
            replica: dot.replica.to_string(),
            at_ms: hlc.wall_ms().into(),
        });
        out.serialize_entry("written", &Vec::from_iter(origins))
    }

    /// In JSON each name occurs once and is valid UTF-8. So values of other kinds under the same
    /// name follow the first, and fields with binary names stand apart.
    fn fields<M: SerializeMap>(&self, map: &OrMap, out: &mut M) -> Result<(), M::Error> {
        let (mut text, mut binary) = (JsonFields(Vec::new()), JsonFields(Vec::new()));
        let mut names = BinaryHeap::new();
        map.fields().for_each(|it| names.push((it.1, it.0)));
        for (name, kind) in names.into_sorted_vec() {
            let Some(value) = map.get(kind, name) else {
                continue;
            };
            let (JsonFields(fields), name) = match str::from_utf8(name) {
                Ok(name) => (&mut text, name.to_owned()),
                Err(_) => (&mut binary, BASE64.encode(name)),
            };
            let field = JsonValue {
                value,
                also: Some(Vec::new()),
                ..*self
            };
            match fields.last_mut().filter(|it| it.0 == name) {
                Some((_, first)) => first.also.get_or_insert_default().push(field),
                None => fields.push((name, field)),
            }
        }
        out.serialize_entry("value", &text)?;
        if binary.0.is_empty() {
            return Ok(());
        }
        out.serialize_entry("fields_base64", &binary)
    }
}

struct JsonFields<'a, V>(Vec<(String, JsonValue<'a, V>)>);

impl<V: Viewer> Serialize for JsonFields<'_, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, it)| (name, it)))
    }
}

#[derive(Serialize)]
struct JsonElement<'a> {
    element: String,
    value: JsonBytes<'a>,
}

#[derive(Serialize)]
struct JsonOrigin {
    replica: String,
    at_ms: i128,
}

fn number<M: SerializeMap>(out: &mut M, name: &str, value: Option<i128>) -> Result<(), M::Error> {
    out.serialize_entry(name, &value)
}

fn list<'a>(values: impl Iterator<Item = &'a Vec<u8>>) -> Vec<JsonBytes<'a>> {
    values.map(|it| JsonBytes(it)).collect()
}

fn unless_empty<M: SerializeMap>(
    out: &mut M,
    name: &str,
    items: &[impl Serialize],
) -> Result<(), M::Error> {
    match items {
        [] => Ok(()),
        _ => out.serialize_entry(name, items),
    }
}
