//! Updates and merges the fields of records. `crdt/src/record.rs` describes their two parts.
//!
//! An edit is the JSON of a field, or empty for its removal. The mark of an update is its *origin*:
//! the timestamp and the replica of the last write of the whole record that the update has seen.
//! Concurrent objects with one origin differ only in their edits. A write of the whole record does
//! not tell which fields it has changed, so with several origins every difference is a conflict.

use std::borrow::Cow;
use std::collections::BTreeMap;

use meshwork_crdt::{ApplyOp, Draft, EDIT_MARK, Kind, Object, Op, Value};
use serde_json::value::RawValue;

use crate::identity::derive;

/// The fields of a JSON object, unparsed.
pub type JsonFields<'a> = BTreeMap<String, &'a RawValue>;

/// A record after the merge.
#[derive(Debug, Default)]
pub struct RecordFields<'a> {
    fields: BTreeMap<String, RecordField<'a>>,
    origin: Vec<u8>,
}

#[derive(Debug, Default)]
struct RecordField<'a> {
    /// The concurrent values. The first is shown, and an empty one is a removal.
    values: Vec<&'a [u8]>,
    /// The number of values that are among the edits.
    edited: usize,
}

/// Separates several values in one edit. JSON has no such byte.
const BETWEEN: u8 = 0;
/// The concurrent values of a field that are listed. Each costs a copy of the record.
const VALUES_MAX: usize = 16;
/// With this number of removed fields, an update begins as a write of the whole record.
const REMOVED_MAX: usize = 512;

pub fn json_fields(json: &[u8]) -> Option<JsonFields<'_>> {
    serde_json::from_str(str::from_utf8(json).ok()?.trim_start_matches('\u{feff}')).ok()
}

/// Returns the merged versions of a record that has edits, the shown one first. The others have the
/// further values of fields in conflict.
pub fn record_versions(object: &Object) -> Option<Vec<Vec<u8>>> {
    object.record_edits()?;
    let record = RecordFields::of(object)?;
    let count = record.fields.values().map(|it| it.values.len()).max();
    Some(
        (0..count.unwrap_or(1))
            .map(|rank| record.json(rank))
            .collect(),
    )
}

/// Returns the value that a register shows, which for a record is the merged one.
pub fn shown_register(object: &Object) -> Option<Cow<'_, [u8]>> {
    let register = object.as_register()?;
    let is_merged = register.siblings().nth(1).is_some() && object.record_edits().is_some();
    match is_merged.then(|| RecordFields::of(object)).flatten() {
        Some(record) => Some(record.json(0).into()),
        None => register.latest().map(Cow::from),
    }
}

/// Returns the value of a key that is only a register, without concurrent values or edits.
pub fn only_value(found: &Object) -> Option<&Vec<u8>> {
    let has_conflict = |(_, name, edit): (_, &[u8], &Value)| {
        let Value::Register(edit) = edit else {
            return false;
        };
        let mut ranked = edit.siblings().zip(0..);
        name != EDIT_MARK && ranked.any(|(it, rank)| rank > 0 || it.2.contains(&BETWEEN))
    };
    let mut siblings = found.as_register()?.siblings();
    let (.., only) = siblings.next().filter(|_| siblings.next().is_none())?;
    match found.values().count() {
        1 => Some(only),
        2 if !found.record_edits()?.fields().any(has_conflict) => Some(only),
        _ => None,
    }
}

/// Returns the fields that the operations of a change edit, or `None` if it is not an update.
pub fn edited_fields(operations: &[Op]) -> Option<Vec<(&str, &[u8])>> {
    let mut edits = operations.iter().filter_map(as_edit).peekable();
    edits.peek()?;
    // Several values are a conflict that the update has only carried along.
    let written = edits.filter(|it| !it.1.contains(&BETWEEN));
    let fields = written.filter_map(|(name, it)| Some((str::from_utf8(name.get(1..)?).ok()?, it)));
    Some(fields.collect())
}

/// Whether an operation writes to the edits of a record.
pub fn is_edit(operation: &Op) -> bool {
    as_edit(operation).is_some()
}

/// Returns the operations that write an object again. Those of a record write its merged versions.
pub fn rewrite_merged(object: &Object) -> Option<Vec<Op>> {
    match record_versions(object).filter(|_| object.shown_values().count() == 1) {
        Some(versions) => Some(versions.into_iter().rev().map(Op::Put).collect()),
        None => object.rewrite(),
    }
}

/// Writes the fields of a JSON object to a record.
pub fn update_record(draft: &mut Draft<'_>, json: &[u8]) -> Result<(), ApplyOp> {
    let (record, fields) = RecordFields::of(draft.object())
        .zip(json_fields(json))
        .ok_or(ApplyOp::NoRecord)?;
    let operations = record.update(
        fields
            .into_iter()
            .map(|(name, it)| (name, it.get().as_bytes())),
    );
    operations
        .iter()
        .try_for_each(|it| draft.apply(it).map(drop))
}

impl<'a> RecordFields<'a> {
    /// Returns `None` if the key has a value that is not a JSON object.
    pub fn of(object: &'a Object) -> Option<Self> {
        let Some(register) = object.as_register() else {
            return (!object.has_value()).then(Self::default);
        };
        let (mut record, mut siblings) = (Self::default(), Vec::new());
        for (dot, hlc, json) in register.siblings() {
            let own = || [hlc.to_bits().to_be_bytes(), dot.replica.to_bytes()].concat();
            let origin = object.update_mark(dot).map_or_else(own, Vec::from);
            let fields = json_fields(json)?;
            fields
                .keys()
                .for_each(|name| drop(record.fields.insert(name.clone(), RecordField::default())));
            insert_descending(&mut siblings, (origin, hlc, dot), fields);
        }
        record.origin.clone_from(&siblings.first()?.0.0);
        let has_one_origin = siblings.iter().all(|it| it.0.0 == record.origin);
        // Earlier releases write a whole record without replacing its edits.
        let is_updated = register
            .siblings()
            .any(|it| object.update_mark(it.0).is_some());
        for (_, name, edit) in object
            .record_edits()
            .filter(|_| is_updated)
            .iter()
            .flat_map(|it| it.fields())
        {
            if let (Some([b'.', name @ ..]), Value::Register(edit)) =
                (name.strip_prefix(EDIT_MARK), edit)
            {
                let (mut latest, mut field) = (Vec::new(), RecordField::default());
                edit.siblings().for_each(|(dot, hlc, it)| {
                    // A conflict that an update has only carried along comes after a written value.
                    insert_descending(&mut latest, (!it.contains(&BETWEEN), hlc, dot), it);
                });
                let values = latest
                    .into_iter()
                    .flat_map(|it| it.1.split(|byte| *byte == BETWEEN));
                values
                    .filter(|it| it.is_empty() || is_json(it))
                    .for_each(|it| field.add(it));
                field.edited = field.values.len();
                record
                    .fields
                    .insert(String::from_utf8_lossy(name).into_owned(), field);
            }
        }
        for (name, field) in &mut record.fields {
            let mut written = siblings
                .iter()
                .map(|it| it.1.get(name).map_or(&[][..], |it| it.get().as_bytes()));
            if field.edited == 0 || !has_one_origin {
                written.for_each(|it| field.add(it));
            } else if let (Some(only), None) = (written.next(), written.next()) {
                field
                    .values
                    .truncate(VALUES_MAX - usize::from(!field.values.contains(&only)));
                field.add(only);
                let at = field.values.iter().position(|it| *it == only)?;
                field.values.swap(0, at);
            }
        }
        Some(record)
    }

    /// Returns the name of each field, and its concurrent values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[&'a [u8]])> {
        self.fields
            .iter()
            .map(|(name, it)| (name.as_str(), it.values.as_slice()))
    }

    /// Returns the operations that write these fields. An empty value removes its field.
    pub fn update(mut self, changes: impl IntoIterator<Item = (String, &'a [u8])>) -> Vec<Op> {
        let edit = |name: &str, value: Vec<u8>| Op::Field {
            name: [EDIT_MARK, name.as_bytes()].concat(),
            kind: Kind::Register,
            op: Op::Put(value).into(),
        };
        let mut operations = Vec::new();
        if self.iter().filter(|it| it.1 == [b""]).count() >= REMOVED_MAX {
            operations.push(Op::Put(b"{}".into()));
            self.fields.values_mut().for_each(|it| it.edited = 0);
            let hash: [u8; 8] = derive(
                "meshwork 2026 record origin",
                &[&self.origin, &self.json(0)],
            );
            self.origin.resize(8, 0);
            self.origin.extend(hash);
        }
        for (name, value) in changes {
            operations.push(edit(&format!(".{name}"), value.into()));
            self.fields.insert(
                name,
                RecordField {
                    values: vec![value],
                    edited: 1,
                },
            );
        }
        // The conflicts of other fields have to outlast the objects that this update replaces.
        let open = self
            .fields
            .iter()
            .filter(|(_, it)| it.values.len() > it.edited.max(1));
        operations
            .extend(open.map(|(name, it)| edit(&format!(".{name}"), it.values.join(&BETWEEN))));
        let whole = Op::Put(self.json(0));
        operations.extend([edit("", self.origin), whole]);
        operations
    }

    fn json(&self, rank: usize) -> Vec<u8> {
        let fields = self.iter().filter_map(|(name, values)| {
            let value = values
                .get(rank)
                .or(values.first())
                .filter(|it| !it.is_empty())?;
            Some([&serde_json::to_vec(name).ok()?, *value].join(&b':'))
        });
        [&b"{"[..], &Vec::from_iter(fields).join(&b','), b"}"].concat()
    }
}

impl<'a> RecordField<'a> {
    fn add(&mut self, value: &'a [u8]) {
        if self.values.len() < VALUES_MAX && !self.values.contains(&value) {
            self.values.push(value);
        }
    }
}

fn as_edit(operation: &Op) -> Option<(&[u8], &[u8])> {
    let Op::Field { name, op, .. } = operation else {
        return None;
    };
    Some((name.strip_prefix(EDIT_MARK)?, op.payload()))
}

fn is_json(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|it| serde_json::from_str::<&RawValue>(it).is_ok())
}

fn insert_descending<K: Ord, V>(list: &mut Vec<(K, V)>, key: K, value: V) {
    list.insert(list.partition_point(|it| it.0 > key), (key, value));
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{Dot, Hlc, Merges, ReplicaId, Stamp};

    use super::*;

    /// Each change has a replica of its own, and its number as its time.
    fn changed(before: &Object, number: u8, operations: &[Op]) -> Object {
        let dot = Dot::new(ReplicaId::from_bytes([number; 8]), 1);
        let (hlc, merges) = (Hlc::new(number.into(), 0), Merges::default());
        let mut draft = Draft::new(
            before,
            Stamp {
                dot,
                claim_after: None,
                hlc,
            },
            &merges,
        );
        operations
            .iter()
            .for_each(|it| assert_eq!(draft.apply(it).err(), None));
        draft.object().clone()
    }

    fn put(before: &Object, number: u8, json: &str) -> Object {
        changed(before, number, &[Op::Put(json.into())])
    }

    fn update(before: &Object, number: u8, name: &str, json: &str) -> Object {
        let operations = RecordFields::of(before)
            .unwrap()
            .update([(name.into(), json.as_bytes())]);
        changed(before, number, &operations)
    }

    fn joined(mut one: Object, other: &Object) -> Object {
        one.join(other);
        one
    }

    fn shown(object: &Object) -> String {
        let versions = record_versions(object).unwrap();
        assert_eq!(shown_register(object).unwrap(), versions[0]);
        String::from_utf8(versions.join(&b' '))
            .unwrap()
            .replace('"', "")
    }

    fn base() -> Object {
        put(
            &Object::new(),
            1,
            "\u{feff}{ \"\\u0061\": 0,\r\n \"b\": 0 }",
        )
    }

    #[test]
    fn different_fields_merge() {
        let one = update(&update(&base(), 2, "a", "1"), 3, "c", "null");
        assert_eq!(
            shown(&joined(one, &update(&base(), 4, "b", ""))),
            "{a:1,c:null}"
        );
        let [one, two] =
            [(1, "a"), (2, "b")].map(|(at, name)| update(&Object::new(), at, name, "1"));
        assert_eq!(shown(&joined(one, &two)), "{a:1,b:1}");
    }

    #[test]
    fn a_conflict_stays_until_its_field_is_written() {
        let both = joined(update(&base(), 2, "a", "1"), &update(&base(), 3, "a", "2"));
        let later = update(&both, 4, "b", "5");
        assert_eq!(shown(&later), "{a:2,b:5} {a:1,b:5}");
        assert_eq!(shown(&update(&later, 5, "a", "1")), "{a:1,b:5}");
        assert_eq!(put(&later, 5, "{}").kinds().count(), 1);
    }

    #[test]
    fn a_concurrent_write_of_the_whole_record_loses_no_value() {
        let whole = update(&put(&base(), 2, r#"{"a":7,"b":7}"#), 3, "b", "8");
        let both = joined(whole, &update(&base(), 4, "a", "1"));
        assert_eq!(shown(&both), "{a:1,b:8} {a:7,b:0}");
        assert_eq!(shown(&update(&both, 5, "b", "9")), "{a:1,b:9} {a:7,b:9}");
    }

    #[test]
    fn a_value_stays_when_only_its_rival_is_replaced() {
        let [one, two] = [(2, "1"), (3, "2")].map(|(at, json)| update(&base(), at, "a", json));
        let later = update(&joined(one, &two), 4, "b", "5");
        assert!(shown(&joined(later, &put(&two, 5, r#"{"a":9}"#))).contains("a:1"));
    }

    #[test]
    fn removed_fields_do_not_accumulate() {
        let record = (2..8).fold(base(), |before, number| {
            let removals = (0..300).map(|it| (format!("{number}.{it}"), &b""[..]));
            changed(
                &before,
                number,
                &RecordFields::of(&before).unwrap().update(removals),
            )
        });
        assert_eq!(
            (&*shown(&record), record.record_edits().unwrap().len()),
            ("{a:0,b:0}", 601)
        );
    }

    #[test]
    fn an_update_keeps_the_whole_record_against_a_deletion() {
        let before = update(&base(), 2, "b", "1");
        let both = joined(
            update(&before, 3, "a", "1"),
            &changed(&before, 4, &[Op::Delete]),
        );
        assert_eq!(shown(&both), "{a:1,b:1}");
    }
}
