//! Paths in documents, and changes by JSON Patch (RFC 6902) and JSON Merge Patch (RFC 7396).
//!
//! Each step of a patch becomes the automerge operations that an application would use for it. An
//! insertion into a list therefore merges with concurrent ones. A string is replaced as a whole.

use std::collections::VecDeque;

use meshwork_crdt::Text;
use meshwork_crdt::automerge::transaction::Transactable;
use meshwork_crdt::automerge::{
    AutomergeError, ObjId, ObjType, Prop, ROOT, ReadDoc, ScalarValue, Value,
};
use meshwork_node::internals::values::contents::{DEPTH_MAX, object, shown_member};
use serde::Deserialize;
use serde_json::{Map, Value as Json};

use super::JsonBody;
use super::contents::{scalar, update};
use crate::failure::DoorFailure;

/// The changes of some fields.
#[derive(Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(untagged))]
pub(super) enum DocumentPatch {
    /// A JSON Merge Patch: the new values of fields. `null` removes a field.
    Merge(Map<String, Json>),
    /// A JSON Patch: steps that are applied in their order.
    Steps(Vec<PatchStep>),
}

/// A step of a JSON Patch. Paths are JSON Pointers, such as `/items/0/done`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "op", rename_all = "lowercase")]
pub(super) enum PatchStep {
    /// Sets a field, or inserts into a list. The position `-` is the end of the list.
    Add { path: String, value: Json },
    /// Removes a field or an element.
    Remove { path: String },
    /// Sets a field or an element that exists.
    Replace { path: String, value: Json },
    /// Removes a value, and adds it elsewhere.
    Move { from: String, path: String },
    /// Adds a copy of a value.
    Copy { from: String, path: String },
    /// Refuses the whole patch unless the path has this value.
    Test { path: String, value: Json },
}

/// The place of a value in a map or a list. The value may be absent.
#[derive(Clone)]
struct FieldSlot {
    parent: ObjId,
    prop: Prop,
    /// The number of maps and lists around the value.
    depth: usize,
}

/// A document during a patch.
struct Patched<'a, D> {
    doc: &'a mut D,
    /// The number of values and characters that the patch may still read, write or remove.
    room: usize,
}

/// The largest number of objects in a patch that merge with concurrently created ones.
const SHARED_MAX: usize = 64;
/// The largest number of steps in a patch.
const STEPS_MAX: usize = 500;
/// The largest number of values and characters in a patch. Each is an operation of automerge, and a
/// change can have four times as many.
const WORK_MAX: usize = 1 << 18;

impl DocumentPatch {
    /// Parses a body. An array is a JSON Patch, whatever the `Content-Type` is.
    pub(super) fn parse(body: &JsonBody) -> Result<Self, DoorFailure> {
        match body.parse()? {
            Json::Object(fields) => Ok(Self::Merge(fields)),
            Json::Array(steps) if steps.len() > STEPS_MAX => Err(DoorFailure::too_large(format!(
                "a patch can have at most {STEPS_MAX} steps: send several patches"
            ))),
            Json::Array(steps) => {
                // The second pass finds repeated fields, and must not double the memory.
                drop(steps);
                body.parse().map(Self::Steps)
            }
            Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {
                let message = "a patch is an object with new values, or an array of steps";
                Err(DoorFailure::bad("bad_json", message))
            }
        }
    }

    /// Creates the absent objects of a merge patch, the outer ones first, so that they merge with
    /// those of concurrent patches.
    pub(super) fn create_maps(&self, text: &mut Text) {
        let Self::Merge(fields) = self else {
            return;
        };
        let (mut open, mut room) = (VecDeque::from([(ROOT, fields)]), SHARED_MAX);
        while let Some((parent, fields)) = open.pop_front() {
            let objects = fields
                .iter()
                .filter_map(|(name, it)| Some((name, it.as_object()?)));
            for (name, inner) in objects.take(room) {
                open.extend(text.shared_map(&parent, name).map(|map| (map, inner)));
                room -= 1;
            }
        }
    }

    /// Applies the patch. After an error, the document must not be committed.
    pub(super) fn apply(&self, doc: &mut impl Transactable) -> Result<(), DoorFailure> {
        let room = WORK_MAX;
        let mut patched = Patched { doc, room };
        match self {
            Self::Merge(fields) => patched.merge(&ROOT, fields, 1),
            Self::Steps(steps) => (1..).zip(steps).try_for_each(|(number, step)| {
                patched.step(step).map_err(|failure| {
                    let why = &failure.message;
                    let message =
                        format!("nothing was changed, because step {number} was refused: {why}");
                    DoorFailure { message, ..failure }
                })
            }),
        }
    }
}

/// Returns the value at a JSON Pointer.
pub(super) fn value_at(doc: &impl ReadDoc, path: &str) -> Result<Json, DoorFailure> {
    if path.is_empty() {
        return Ok(object(doc, &ROOT, ObjType::Map, 0));
    }
    FieldSlot::of(doc, path)?
        .value(doc)
        .ok_or_else(|| no_field(path))
}

impl FieldSlot {
    /// Finds the place of a JSON Pointer (RFC 6901). All maps and lists on the way must exist.
    fn of(doc: &impl ReadDoc, path: &str) -> Result<Self, DoorFailure> {
        let names = path.strip_prefix('/').ok_or_else(|| {
            let message = format!("{path:?} is not the path of a field: write it like /items/0");
            DoorFailure::bad("bad_path", message)
        })?;
        let (mut inner, mut last) = (Some((ROOT, ObjType::Map)), None);
        for (depth, name) in (1..).zip(names.split('/')) {
            let (parent, kind) = inner.take().ok_or_else(|| no_field(path))?;
            let prop = match kind {
                ObjType::Map | ObjType::Table => Some(unescaped(name).into()),
                ObjType::List => position(name, doc.length(&parent)).map(Prop::Seq),
                ObjType::Text => None,
            };
            let prop = prop.ok_or_else(|| no_field(path))?;
            if let Ok(Some((Value::Object(kind), id))) = doc.get(&parent, prop.clone()) {
                inner = Some((id, kind));
            }
            last = Some(Self {
                parent,
                prop,
                depth,
            });
        }
        last.ok_or_else(|| no_field(path))
    }

    fn value(&self, doc: &impl ReadDoc) -> Option<Json> {
        let found = doc.get(&self.parent, self.prop.clone()).ok()??;
        Some(shown_member(doc, found, self.depth))
    }

    /// Returns the place of a member of the map or list that was created at this place.
    fn below(&self, parent: &ObjId, prop: impl Into<Prop>) -> Self {
        Self {
            parent: parent.clone(),
            prop: prop.into(),
            depth: self.depth + 1,
        }
    }
}

impl<D: Transactable> Patched<'_, D> {
    fn step(&mut self, step: &PatchStep) -> Result<(), DoorFailure> {
        match step {
            PatchStep::Add { path, value } => self.add(path, value),
            PatchStep::Remove { path } => self.remove(path),
            PatchStep::Replace { path, value } => {
                let slot = self.existing(path)?;
                self.set(&slot, value)
            }
            PatchStep::Move { from, path } if from == path => self.existing(from).map(drop),
            PatchStep::Move { from, path } => {
                if path
                    .strip_prefix(from)
                    .is_some_and(|it| it.starts_with('/'))
                {
                    let message = format!("{from} cannot be moved into itself");
                    return Err(DoorFailure::bad("bad_path", message));
                }
                let value = value_at(self.doc, from)?;
                self.remove(from)?;
                self.add(path, &value)
            }
            PatchStep::Copy { from, path } => self.add(path, &value_at(self.doc, from)?),
            PatchStep::Test { path, value } => match is_same(&value_at(self.doc, path)?, value) {
                true => Ok(()),
                false => {
                    let message = format!("{path} has another value");
                    Err(DoorFailure::conflict("not_as_expected", message))
                }
            },
        }
    }

    fn merge(
        &mut self,
        map: &ObjId,
        fields: &Map<String, Json>,
        depth: usize,
    ) -> Result<(), DoorFailure> {
        for (name, value) in fields {
            let slot = FieldSlot {
                parent: map.clone(),
                prop: name.as_str().into(),
                depth,
            };
            self.spend(&slot, 1)?;
            match (value, self.doc.get(map, name.as_str()).map_err(refused)?) {
                (Json::Null, None) => {}
                (Json::Null, Some(_)) => self.doc.delete(map, name.as_str()).map_err(refused)?,
                (Json::Object(inner), Some((Value::Object(ObjType::Map | ObjType::Table), id))) => {
                    self.merge(&id, inner, depth + 1)?;
                }
                (Json::Object(inner), _) => {
                    let id = self.doc.put_object(map, name.as_str(), ObjType::Map);
                    self.merge(&id.map_err(refused)?, inner, depth + 1)?;
                }
                (_, _) => self.set(&slot, value)?,
            }
        }
        Ok(())
    }

    fn existing(&self, path: &str) -> Result<FieldSlot, DoorFailure> {
        let slot = FieldSlot::of(self.doc, path)?;
        match self.doc.get(&slot.parent, slot.prop.clone()) {
            Ok(Some(_)) => Ok(slot),
            Ok(None) | Err(_) => Err(no_field(path)),
        }
    }

    fn add(&mut self, path: &str, value: &Json) -> Result<(), DoorFailure> {
        let slot = FieldSlot::of(self.doc, path)?;
        match slot.prop {
            Prop::Map(_) => self.set(&slot, value),
            Prop::Seq(at) => self.insert(&slot, at, value),
        }
    }

    fn remove(&mut self, path: &str) -> Result<(), DoorFailure> {
        let slot = self.existing(path)?;
        self.doc.delete(&slot.parent, slot.prop).map_err(refused)
    }

    /// Writes a value in the place of another one. The field keeps its type if the value fits it.
    fn set(&mut self, slot: &FieldSlot, value: &Json) -> Result<(), DoorFailure> {
        let before = slot.value(self.doc);
        if before.as_ref().is_some_and(|it| is_same(it, value)) {
            return Ok(());
        }
        let characters = |it: &Json| it.as_str().map_or(0, |text| text.chars().count());
        self.spend(
            slot,
            1 + before.as_ref().map_or(0, characters) + characters(value),
        )?;
        let FieldSlot { parent, prop, .. } = slot.clone();
        if update(self.doc, &parent, prop.clone(), value).map_err(refused)? {
            return Ok(());
        }
        match kind_of(value) {
            Ok(kind) => {
                let id = self.doc.put_object(&parent, prop, kind).map_err(refused)?;
                self.fill(slot, &id, value)
            }
            Err(plain) => self.doc.put(&parent, prop, plain).map_err(refused),
        }
    }

    fn insert(&mut self, slot: &FieldSlot, at: usize, value: &Json) -> Result<(), DoorFailure> {
        self.spend(slot, 1 + value.as_str().map_or(0, |it| it.chars().count()))?;
        match kind_of(value) {
            Ok(kind) => {
                let id = self.doc.insert_object(&slot.parent, at, kind);
                self.fill(slot, &id.map_err(refused)?, value)
            }
            Err(plain) => self.doc.insert(&slot.parent, at, plain).map_err(refused),
        }
    }

    /// Writes the content of a new map, list or text.
    fn fill(&mut self, slot: &FieldSlot, id: &ObjId, value: &Json) -> Result<(), DoorFailure> {
        match value {
            Json::String(text) => self.doc.splice_text(id, 0, 0, text).map_err(refused),
            Json::Array(elements) => (0..)
                .zip(elements)
                .try_for_each(|(at, element)| self.insert(&slot.below(id, at), at, element)),
            Json::Object(fields) => fields
                .iter()
                .try_for_each(|(name, field)| self.set(&slot.below(id, name.as_str()), field)),
            Json::Null | Json::Bool(_) | Json::Number(_) => Ok(()),
        }
    }

    /// Counts work at a place against the limits.
    fn spend(&mut self, slot: &FieldSlot, work: usize) -> Result<(), DoorFailure> {
        if slot.depth > DEPTH_MAX {
            let message =
                format!("a document can have at most {DEPTH_MAX} levels of maps and lists");
            return Err(DoorFailure::conflict("too_deep", message));
        }
        self.room = self.room.checked_sub(work).ok_or_else(|| {
            DoorFailure::too_large(format!(
                "a patch can write or replace at most {WORK_MAX} values and characters: send several patches, or splices for a long text"
            ))
        })?;
        Ok(())
    }
}

/// Returns the type of object that a new value becomes, or else the value itself. A string becomes
/// a text, as it does in automerge for JavaScript.
fn kind_of(value: &Json) -> Result<ObjType, ScalarValue> {
    match value {
        Json::Object(_) => Ok(ObjType::Map),
        Json::Array(_) => Ok(ObjType::List),
        Json::String(_) => Ok(ObjType::Text),
        Json::Null | Json::Bool(_) | Json::Number(_) => {
            Err(scalar(&ScalarValue::Null, value).unwrap_or(ScalarValue::Null))
        }
    }
}

/// Compares as RFC 6902 does, for which 1 and 1.0 are the same number.
fn is_same(one: &Json, other: &Json) -> bool {
    match (one, other) {
        (Json::Number(a), Json::Number(b)) if a.is_f64() || b.is_f64() => a.as_f64() == b.as_f64(),
        (Json::Array(a), Json::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b))
        }
        (Json::Object(a), Json::Object(b)) => {
            let has = |(name, a): (&String, &Json)| b.get(name).is_some_and(|b| is_same(a, b));
            a.len() == b.len() && a.iter().all(has)
        }
        (_, _) => one == other,
    }
}

fn unescaped(name: &str) -> String {
    name.replace("~1", "/").replace("~0", "~")
}

/// Parses a position in a list, which may be its end.
fn position(name: &str, length: usize) -> Option<usize> {
    let at = match name {
        "-" => length,
        _ => name
            .parse()
            .ok()
            .filter(|at: &usize| at.to_string() == name)?,
    };
    (at <= length).then_some(at)
}

fn no_field(path: &str) -> DoorFailure {
    DoorFailure::conflict("no_field", format!("the document has no field {path}"))
}

fn refused(error: AutomergeError) -> DoorFailure {
    DoorFailure::bad("bad_field", error)
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::automerge::AutoCommit;
    use serde_json::json;

    use super::*;

    fn patch(doc: &mut AutoCommit, patch: &Json) -> Result<Json, &'static str> {
        let patch = DocumentPatch::parse(&JsonBody::of(patch));
        let applied = patch.and_then(|patch| patch.apply(doc));
        applied.map_err(|failure| failure.code)?;
        Ok(value_at(doc, "").unwrap())
    }

    fn document(fields: &Json) -> AutoCommit {
        let mut doc = AutoCommit::new();
        assert_eq!(patch(&mut doc, fields).as_ref(), Ok(fields));
        doc
    }

    #[test]
    fn merge_patches_have_the_results_of_their_standard() {
        // RFC 7396, appendix A.
        let cases = json!([
            [{"a": "b"}, {"a": "c"}, {"a": "c"}],
            [{"a": "b"}, {"b": "c"}, {"a": "b", "b": "c"}],
            [{"a": "b", "b": "c"}, {"a": null}, {"b": "c"}],
            [{"a": ["b"]}, {"a": "c"}, {"a": "c"}],
            [{"a": "c"}, {"a": ["b"]}, {"a": ["b"]}],
            [{"a": {"b": "c"}}, {"a": {"b": "d", "c": null}}, {"a": {"b": "d"}}],
            [{"a": [{"b": "c"}]}, {"a": [1]}, {"a": [1]}],
            [{}, {"a": {"bb": {"ccc": null}}}, {"a": {"bb": {}}}],
        ]);
        for case in cases.as_array().unwrap() {
            let patched = patch(&mut document(&case[0]), &case[1]);
            assert_eq!(patched.as_ref(), Ok(&case[2]), "{case}");
        }
    }

    #[test]
    fn steps_have_the_results_of_their_standard() {
        let before = json!({"a/b": 1, "m~n": [1, 2, 3], "x": {"y": "z"}});
        let cases = json!([
            [{"op": "add", "path": "/m~0n/1", "value": 9}, "/m~0n", [1, 9, 2, 3]],
            [{"op": "add", "path": "/m~0n/-", "value": [null]}, "/m~0n", [1, 2, 3, [null]]],
            [{"op": "add", "path": "/x/", "value": null, "more": 1}, "/x", {"": null, "y": "z"}],
            [{"op": "remove", "path": "/m~0n/0"}, "/m~0n", [2, 3]],
            [{"op": "replace", "path": "/m~0n/2", "value": "c"}, "/m~0n", [1, 2, "c"]],
            [{"op": "move", "from": "/m~0n/0", "path": "/m~0n/2"}, "/m~0n", [2, 3, 1]],
            [{"op": "copy", "from": "/x", "path": "/x/x"}, "/x/x", {"y": "z"}],
            [{"op": "test", "path": "/a~1b", "value": 1.0}, "/a~1b", 1],
        ]);
        for case in cases.as_array().unwrap() {
            let mut doc = document(&before);
            patch(&mut doc, &json!([case[0]])).unwrap();
            let value = value_at(&doc, case[1].as_str().unwrap()).unwrap();
            assert_eq!(value, case[2], "{case}");
        }
        let refusals = json!([
            [{"op": "add", "path": "/no/a", "value": 1}, "no_field"],
            [{"op": "add", "path": "/m~0n/4", "value": 1}, "no_field"],
            [{"op": "add", "path": "/m~0n/01", "value": 1}, "no_field"],
            [{"op": "add", "path": "/x/y/0", "value": 1}, "no_field"],
            [{"op": "remove", "path": "/m~0n/-"}, "no_field"],
            [{"op": "replace", "path": "/no", "value": 1}, "no_field"],
            [{"op": "replace", "path": "x", "value": 1}, "bad_path"],
            [{"op": "move", "from": "/x", "path": "/x/y"}, "bad_path"],
            [{"op": "test", "path": "/a~1b", "value": "1"}, "not_as_expected"],
            [{"op": "add", "path": "/a"}, "bad_json"],
        ]);
        for case in refusals.as_array().unwrap() {
            let refused = patch(&mut document(&before), &json!([case[0]]));
            assert_eq!(refused.err(), case[1].as_str(), "{case}");
        }
    }

    #[test]
    fn concurrent_patches_merge() {
        let mut one = document(&json!({"title": "green tea", "items": ["a", "b"]}));
        one.put(ROOT, "stars", ScalarValue::counter(3)).unwrap();
        let mut other = one.fork();
        let first = json!([
            {"op": "add", "path": "/items/0", "value": "first"},
            {"op": "replace", "path": "/title", "value": "hot green tea"},
            {"op": "replace", "path": "/stars", "value": 4},
        ]);
        patch(&mut one, &first).unwrap();
        patch(&mut other, &json!([{"op": "remove", "path": "/items/1"}])).unwrap();
        patch(&mut other, &json!({"title": "green tea!", "stars": 5})).unwrap();
        one.merge(&mut other).unwrap();
        let title = value_at(&one, "/title").unwrap();
        assert!(title == "hot green tea" || title == "green tea!", "{title}");
        let both = json!({"title": title, "items": ["first", "a"], "stars": 6});
        assert_eq!(value_at(&one, "").unwrap(), both);
    }

    #[test]
    fn a_short_patch_cannot_make_a_huge_or_deep_document() {
        let doubles = json!({"op": "copy", "from": "/a", "path": "/a/-"});
        let mut doc = document(&json!({"a": ["x".repeat(WORK_MAX / 3)]}));
        assert_eq!(patch(&mut doc, &json!(vec![doubles; 40])), Err("too_large"));
        let deepens = json!({"op": "copy", "from": "/a", "path": "/a/a"});
        let mut doc = document(&json!({"a": {}}));
        assert_eq!(patch(&mut doc, &json!(vec![deepens; 200])), Err("too_deep"));
    }
}
