//! The operations that restore a value from its JSON.

use std::collections::BTreeMap;

use data_encoding::BASE64;
use meshwork_crdt::{Content, Draft, Kind, Op};
use meshwork_node::internals::values::bytes::Bytes;
use meshwork_node::internals::values::{KeyValue, Question};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::source::from_json;

/// The maximum size of a change. Even if JSON needs six bytes for each of these, the change is
/// below the limit of a node.
const BYTES_MAX: usize = 3 << 20;

/// Returns the operations that write the values of a key to an empty key. Returns `None` if a value
/// cannot be written with operations.
///
/// `shown` is the key in the form of the HTTP API.
pub(super) fn ops(shown: &Json) -> Option<Vec<Op>> {
    of_values(values(shown)?.iter())
}

/// Like [`ops`], for a key that already holds its document. Documents are restored as chunks.
pub(super) fn ops_beside_document(shown: &Json) -> Option<Vec<Op>> {
    of_values(values(shown)?.iter().filter(|value| !is_document(value)))
}

/// Reads the values of a key.
pub(super) fn values(shown: &Json) -> Option<Vec<KeyValue<'static>>> {
    Vec::deserialize(shown.get("values")?).ok()
}

pub(super) fn is_document(value: &KeyValue<'_>) -> bool {
    value.kind == "document"
}

/// Divides operations into changes that a node accepts.
///
/// An operation keeps the existing values if they are of another kind, or siblings of the register
/// that it writes. Only these operations are sent in a form that older nodes refuse.
pub(super) fn changes(ops: Vec<Op>) -> Vec<Vec<Question>> {
    let is_beside = |(at, op): (usize, &Op)| match at.checked_sub(1).and_then(|at| ops.get(at)) {
        None => *op != Op::Delete,
        Some(Op::Delete) => false,
        Some(before) => before.kind() != op.kind() || write_one_register(before, op),
    };
    let beside: Vec<bool> = ops.iter().enumerate().map(is_beside).collect();
    let mut beside = beside.into_iter();
    let mut question = |op| match beside.next() {
        Some(true) => Question::Beside(op),
        Some(false) | None => Question::Do(op),
    };
    let changes = Draft::divide(ops, BYTES_MAX).into_iter();
    let changes = changes.map(|ops| ops.into_iter().map(&mut question).collect());
    changes.collect()
}

fn write_one_register(one: &Op, other: &Op) -> bool {
    match (one, other) {
        (Op::Put(_), Op::Put(_)) => true,
        (
            Op::Field { name, kind, op },
            Op::Field {
                name: n,
                kind: k,
                op: o,
            },
        ) => (name, kind) == (n, k) && write_one_register(op, o),
        (_, _) => false,
    }
}

fn of_values<'a>(values: impl Iterator<Item = &'a KeyValue<'static>>) -> Option<Vec<Op>> {
    let ops = values.map(|value| {
        let (kind, content) = content(value)?;
        content.rewrite(kind)
    });
    let ops: Option<Vec<Vec<Op>>> = ops.collect();
    Some(ops?.concat())
}

/// Returns the kind and the content of a value.
fn content(shown: &KeyValue<'_>) -> Option<(Kind, Content)> {
    let bytes = |json: &Json| {
        // An element of a list has an id beside its value.
        from_json(json.get("value").unwrap_or(json))
    };
    let several = |values: &[Bytes<'_>]| values.iter().map(|value| value.0.to_vec()).collect();
    let (kind, value) = (shown.kind.parse().ok()?, shown.value.as_ref());
    let content = match (kind, value) {
        // The text of a document lacks its history.
        (Kind::Document, _) => return None,
        // Without the application's merge function, a node returns payloads and no value.
        (Kind::Custom(_), _) => Content::Several(several(&shown.payloads)),
        (Kind::Map, _) => Content::Fields(fields(shown)?),
        (Kind::Fenced, value) => Content::Fenced(shown.token?, bytes(value?)?),
        (Kind::Register, value) => {
            // The order of the siblings differs between nodes. The value that is shown first has to
            // be written last.
            let first = bytes(value?)?;
            let mut siblings: Vec<Vec<u8>> = several(&shown.siblings);
            siblings.sort_by_cached_key(|sibling| (*sibling == first, sibling.clone()));
            if siblings.is_empty() {
                siblings.push(first);
            }
            Content::Several(siblings)
        }
        (_, Some(Json::Bool(on))) => Content::On(*on),
        // Integers that need more than 64 bits are parsed as floating-point numbers, and refused.
        (_, Some(Json::Number(number))) => match number.as_u64() {
            Some(number) => Content::Number(number.into()),
            None => Content::Number(number.as_i64()?.into()),
        },
        (_, elements) => {
            let elements = elements?.as_array()?.iter();
            Content::Several(elements.map(bytes).collect::<Option<_>>()?)
        }
    };
    Some((kind, content))
}

/// Returns the fields of a map. A name can have values of several kinds, and can be binary.
fn fields(shown: &KeyValue<'_>) -> Option<Vec<(Kind, Vec<u8>, Content)>> {
    type Fields = BTreeMap<String, KeyValue<'static>>;
    let text = Fields::deserialize(shown.value.as_ref()?).ok()?;
    let other = shown.fields_base64.as_ref().map(Fields::deserialize);
    let other = other.transpose().ok()?.unwrap_or_default().into_iter();
    let other = other.map(|(name, field)| (BASE64.decode(name.as_bytes()).ok(), field));
    let text = text
        .into_iter()
        .map(|(name, field)| (Some(name.into_bytes()), field));
    let mut fields = Vec::new();
    for (name, field) in text.chain(other) {
        let name = name?;
        for value in core::iter::once(&field).chain(&field.also) {
            let (kind, content) = content(value)?;
            fields.push((kind, name.clone(), content));
        }
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use meshwork_server::http::op_to_json;
    use serde_json::json;

    use super::*;

    #[test]
    fn each_kind_is_written_by_its_own_operations() {
        let element = |value: &str| json!({"element": "0123456789abcdef:1", "value": value});
        let insert = |value: &str| json!({"op": "insert_after", "after": null, "value": value});
        let put = |value: &str| json!({"op": "put", "value": value});
        let beside = |op: Json| json!({"op": "beside", "then": op});
        for (shown, expected) in [
            (
                json!([{"kind": "counter", "value": -3}]),
                json!([{"op": "add", "amount": -3}]),
            ),
            (
                json!([{"kind": "sequence", "value": [element("a"), element("b")]}]),
                json!([insert("b"), insert("a")]),
            ),
            (
                json!([{"kind": "map", "value": {"f": {"kind": "flag", "value": true, "also": [{"kind": "max", "value": 2}]}},
                    "fields_base64": {"/w==": {"kind": "set", "value": ["e"]}}}]),
                json!([
                    {"op": "field", "name": "f", "kind": "flag", "then": {"op": "enable"}},
                    {"op": "field", "name": "f", "kind": "max", "then": {"op": "max", "number": 2}},
                    {"op": "field", "name": {"base64": "/w=="}, "kind": "set", "then": {"op": "insert", "element": "e"}},
                ]),
            ),
            (
                json!([{"kind": "custom:7", "value": "b", "payloads": ["a", "b"]}]),
                json!([{"op": "merge", "tag": 7, "payload": "a"}, {"op": "merge", "tag": 7, "payload": "b"}]),
            ),
            (
                json!([
                    {"kind": "counter", "value": 2},
                    {"kind": "register", "value": "b", "siblings": ["c", "b", "a"]},
                ]),
                json!([{"op": "add", "amount": 2}, beside(put("a")), beside(put("c")), beside(put("b"))]),
            ),
            (
                json!([{"kind": "custom:8", "payloads": ["a"]}]),
                json!([{"op": "merge", "tag": 8, "payload": "a"}]),
            ),
        ] {
            let mut ops = ops(&json!({"values": shown})).unwrap();
            ops.insert(0, Op::Delete);
            let to_json = |it| match it {
                Question::Do(op) => op_to_json(op).unwrap(),
                Question::Beside(op) => beside(op_to_json(op).unwrap()),
                Question::MergeOver(..) | Question::Take(_) | Question::Expect(..) => {
                    unreachable!()
                }
            };
            let mut found = Vec::from_iter(changes(ops).into_iter().flatten().map(to_json));
            assert_eq!(found.remove(0), json!({"op": "delete"}));
            assert_eq!(Json::from(found), expected);
        }
        let beyond = r#"{"values":[{"kind":"counter","value":27670116110564327421}]}"#;
        assert_eq!(ops(&serde_json::from_str(beyond).unwrap()), None);
        for value in [
            json!({"kind": "unknown:77"}),
            json!({"kind": "document", "value": "text"}),
        ] {
            assert_eq!(ops(&json!({"values": [value]})), None);
        }
    }
}
