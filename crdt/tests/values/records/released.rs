//! The reader and the writer of the release without manifests, with their faults.

use std::collections::BTreeMap;

use meshwork_crdt::{Dot, Draft, EDIT_MARK, Kind, Object, Op, OrMap, Value, json_fields};
use serde_json::value::RawValue;

/// A record after the merge.
#[derive(Debug, Default)]
pub(super) struct RecordFields<'a> {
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

fn edits(object: &Object) -> Option<&OrMap> {
    let map = object.as_register().and(object.as_map());
    map.filter(|it| it.get(Kind::Register, EDIT_MARK).is_some())
}

fn mark(object: &Object, put: Dot) -> Option<&[u8]> {
    let Value::Register(marks) = edits(object)?.get(Kind::Register, EDIT_MARK)? else {
        return None;
    };
    let before = Dot::new(put.replica, put.counter - 1);
    marks
        .siblings()
        .find(|it| it.0 == before)
        .map(|it| &it.2[..])
}

pub(super) fn versions(object: &Object) -> Option<Vec<Vec<u8>>> {
    let record = edits(object).and(RecordFields::of(object))?;
    let count = record.fields.values().map(|it| it.values.len()).max();
    Some((0..count.unwrap_or(1)).map(|it| record.json(it)).collect())
}

/// Applies a `put` or a deletion, which removes only entries that have arrived.
pub(super) fn replace(draft: &mut Draft<'_>, op: &Op) -> Option<()> {
    let before = draft.object().clone();
    let map = if *op == Op::Delete {
        before.as_map()
    } else {
        RecordFields::of(&before).map(|_| edits(&before))?
    };
    for (kind, name, _) in map.into_iter().flat_map(OrMap::fields) {
        draft
            .apply_beside(&Op::RemoveField {
                name: name.into(),
                kind,
            })
            .unwrap();
    }
    draft.apply_over(op, before.version()).ok().map(drop)
}

impl<'a> RecordFields<'a> {
    /// Returns `None` if the key has a value that is not a JSON object.
    pub(super) fn of(object: &'a Object) -> Option<Self> {
        let Some(register) = object.as_register() else {
            return (!object.has_value()).then(Self::default);
        };
        let (mut record, mut siblings) = (Self::default(), Vec::new());
        for (dot, hlc, json) in register.siblings() {
            let own = || [hlc.to_bits().to_be_bytes(), dot.replica.to_bytes()].concat();
            let origin = mark(object, dot).map_or_else(own, Vec::from);
            let fields = json_fields(json)?;
            fields
                .keys()
                .for_each(|name| drop(record.fields.insert(name.clone(), RecordField::default())));
            insert_descending(&mut siblings, (origin, hlc, dot), fields);
        }
        record.origin.clone_from(&siblings.first()?.0.0);
        let has_one_origin = siblings.iter().all(|it| it.0.0 == record.origin);
        // Earlier releases write a whole record without replacing its edits.
        let is_updated = register.siblings().any(|it| mark(object, it.0).is_some());
        for (_, name, edit) in edits(object)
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
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &[&'a [u8]])> {
        self.fields
            .iter()
            .map(|(name, it)| (name.as_str(), it.values.as_slice()))
    }

    /// Returns the operations that write these fields. An empty value removes its field.
    pub(super) fn update(
        mut self,
        changes: impl IntoIterator<Item = (String, &'a [u8])>,
    ) -> Vec<Op> {
        let edit = |name: &str, value: Vec<u8>| Op::Field {
            name: [EDIT_MARK, name.as_bytes()].concat(),
            kind: Kind::Register,
            op: Op::Put(value).into(),
        };
        let mut operations = Vec::new();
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

fn is_json(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|it| serde_json::from_str::<&RawValue>(it).is_ok())
}

fn insert_descending<K: Ord, V>(list: &mut Vec<(K, V)>, key: K, value: V) {
    list.insert(list.partition_point(|it| it.0 > key), (key, value));
}
