//! Values in the form of the HTTP API. A test of the client compares both for each kind.

use meshwork_crdt::{Content, Object, OrMap, ReplicaId, Value};
use meshwork_sync::Key;

use crate::json::{Json, data, list, object};

/// Appends a key and its values to a listing, each followed by a zero byte.
///
/// Most keys have a single text, and appear as they are. Any other key has an empty name,
/// and then its entry in JSON.
pub(crate) fn push_entry(listing: &mut Vec<u8>, key: &Key, found: &Object, replica: ReplicaId) {
    let is_text = |bytes: &[u8]| !bytes.contains(&0) && str::from_utf8(bytes).is_ok();
    let mut push = |parts: &[&[u8]]| parts.iter().for_each(|it| listing.extend_from_slice(it));
    let versions = found.record_versions();
    let text = match (&versions, only(found.shown_values())) {
        (Some(versions), Some(_)) => only(versions.iter()),
        (None, Some(Value::Register(register))) => only(register.siblings()).map(|it| it.2),
        _ => None,
    };
    if let Some(text) = text.filter(|it| is_text(it) && is_text(key.name())) {
        return push(&[
            key.namespace().as_bytes(),
            b"/",
            key.name(),
            b"\0",
            text,
            b"\0",
        ]);
    }
    let values = found.shown_values().map(|value| match value {
        Value::Register(_) if let Some(versions) = &versions => object(&[
            ("kind", value.kind().json()),
            ("value", versions.first().cloned().json()),
            ("siblings", list(versions.iter().map(Json::json))),
        ]),
        _ => object(&shown(value, replica)),
    });
    let entry = object(&[("key", key.json()), ("values", list(values))]);
    push(&[b"\0", entry.as_bytes(), b"\0"]);
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

fn shown(value: &Value, replica: ReplicaId) -> Vec<(&'static str, String)> {
    let mut fields = vec![("kind", value.kind().json())];
    if let Value::BoundedCounter(counter) = value {
        fields.push(("rights", counter.rights(replica).json()));
    }
    fields.extend(match value {
        Value::Register(register) => vec![
            ("value", register.latest().cloned().json()),
            ("siblings", list(register.siblings().map(|it| it.2.json()))),
        ],
        Value::Sequence(sequence) => {
            let elements = sequence.elements().into_iter();
            vec![(
                "value",
                list(
                    elements.map(|(id, it)| object(&[("element", id.json()), ("value", data(it))])),
                ),
            )]
        }
        Value::Map(map) => vec![("value", fields_of(map, replica))],
        Value::Custom(_, custom) => {
            vec![("payloads", list(custom.payloads().map(|it| data(it.1))))]
        }
        Value::Document(_) => Vec::new(),
        _ => match value.content() {
            Some(Content::On(on)) => vec![("value", on.json())],
            Some(Content::Number(number)) => vec![("value", number.to_string())],
            Some(Content::Several(all)) => vec![("value", list(all.iter().map(Json::json)))],
            Some(Content::Fenced(token, held)) => {
                vec![("value", held.json()), ("token", token.json())]
            }
            Some(Content::Fields(_)) | None => Vec::new(),
        },
    });
    fields
}

/// Values of further kinds under a name are in `also`.
fn fields_of(map: &OrMap, replica: ReplicaId) -> String {
    let mut kinds = Vec::from_iter(map.fields().map(|it| it.0));
    kinds.dedup();
    let fields = map.fields().filter_map(|(kind, name, _)| {
        let mut values = kinds.iter().filter_map(|it| map.get(*it, name)).peekable();
        let mut first = shown(values.next().filter(|it| it.kind() == kind)?, replica);
        if values.peek().is_some() {
            first.push(("also", list(values.map(|it| object(&shown(it, replica))))));
        }
        Some((str::from_utf8(name).ok()?, object(&first)))
    });
    object(&Vec::from_iter(fields))
}
