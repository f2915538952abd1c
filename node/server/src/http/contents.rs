//! Edits of single fields in documents that an application with automerge has created.

use meshwork_crdt::Text;
use meshwork_crdt::automerge::transaction::Transactable;
use meshwork_crdt::automerge::{
    AutomergeError, ObjId, ObjType, Prop, ROOT, ReadDoc, ScalarValue, Value,
};
use serde::Deserialize;
use serde_json::{Number, Value as Json};

use crate::failure::DoorFailure;

/// A new value for an existing field.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct FieldEdit {
    /// Names of fields and positions in lists, from the root of the document.
    #[cfg_attr(test, schemars(length(min = 1)))]
    path: Vec<PathStep>,
    /// A text, a number, `true`, `false` or `null`. It replaces a value of these types.
    value: Json,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(untagged)]
enum PathStep {
    Place(usize),
    Name(String),
}

impl FieldEdit {
    /// Writes the field.
    pub(super) fn carry_out(&self, text: &mut Text) -> Result<(), DoorFailure> {
        let doc = text.contents_mut();
        let none = || {
            let message = format!(
                "the document has no field {}: fields of an application's document can be edited, but not added",
                self.shown_path()
            );
            DoorFailure::conflict("no_field", message)
        };
        let (last, parents) = self.path.split_last().ok_or_else(none)?;
        let mut parent = ROOT;
        for step in parents {
            parent = match doc.get(&parent, step.prop()) {
                Ok(Some((Value::Object(ObjType::Map | ObjType::Table | ObjType::List), id))) => id,
                Ok(_) | Err(_) => return Err(none()),
            };
        }
        if !matches!(doc.get(&parent, last.prop()), Ok(Some(_))) {
            return Err(none());
        }
        let updated = update(doc, &parent, last.prop(), &self.value);
        match updated.map_err(|error| DoorFailure::bad("bad_field", error))? {
            true => Ok(()),
            false => Err(self.other_kind()),
        }
    }

    fn shown_path(&self) -> String {
        let steps = self.path.iter().map(|step| match step {
            PathStep::Place(place) => place.to_string(),
            PathStep::Name(name) => name.clone(),
        });
        steps.collect::<Vec<_>>().join("/")
    }

    fn other_kind(&self) -> DoorFailure {
        let message = format!(
            "{} cannot take this value: replace a text, number, true, false or null by another of these, and edit lists and objects field by field",
            self.shown_path()
        );
        DoorFailure::conflict("wrong_kind", message)
    }
}

impl PathStep {
    fn prop(&self) -> Prop {
        match self {
            Self::Place(place) => Prop::Seq(*place),
            Self::Name(name) => Prop::Map(name.clone()),
        }
    }
}

/// Gives an existing field a new value of its type, or returns false if the value does not fit. A
/// counter gets the difference, so that concurrent additions merge. A text is replaced by a new one,
/// because the merged characters of `done` and `blocked` would be a value that no client has written.
pub(super) fn update(
    doc: &mut impl Transactable,
    parent: &ObjId,
    prop: Prop,
    new: &Json,
) -> Result<bool, AutomergeError> {
    let before = match (doc.get(parent, prop.clone())?, new) {
        (Some((Value::Object(ObjType::Text), id)), Json::String(new)) => {
            if doc.text(&id)? != *new {
                let id = doc.put_object(parent, prop, ObjType::Text)?;
                doc.splice_text(&id, 0, 0, new)?;
            }
            return Ok(true);
        }
        (Some((Value::Scalar(before), _)), _) => before.into_owned(),
        (Some((Value::Object(_), _)) | None, _) => return Ok(false),
    };
    if let (ScalarValue::Counter(counter), Some(new)) = (&before, new.as_i64()) {
        let more = new.saturating_sub(i64::from(counter));
        return doc.increment(parent, prop, more).map(|()| true);
    }
    let put = scalar(&before, new).map(|new| doc.put(parent, prop, new));
    Ok(put.transpose()?.is_some())
}

/// Converts a value to the type that the application gave the field, if this is possible.
pub(super) fn scalar(before: &ScalarValue, new: &Json) -> Option<ScalarValue> {
    Some(match (before, new) {
        (ScalarValue::Counter(_) | ScalarValue::Bytes(_) | ScalarValue::Unknown { .. }, _) => {
            return None;
        }
        (_, Json::Null) => ScalarValue::Null,
        (_, Json::Bool(new)) => ScalarValue::Boolean(*new),
        (_, Json::String(new)) => ScalarValue::Str(new.into()),
        (ScalarValue::Timestamp(_), Json::Number(new)) => ScalarValue::Timestamp(new.as_i64()?),
        (ScalarValue::F64(_), Json::Number(new)) => ScalarValue::F64(new.as_f64()?),
        (_, Json::Number(new)) => number(new)?,
        (_, Json::Array(_) | Json::Object(_)) => return None,
    })
}

fn number(new: &Number) -> Option<ScalarValue> {
    let whole = new.as_i64().map(ScalarValue::Int);
    let whole = whole.or_else(|| new.as_u64().map(ScalarValue::Uint));
    whole.or_else(|| new.as_f64().map(ScalarValue::F64))
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::automerge::AutoCommit;
    use meshwork_crdt::{ActorSeed, Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp};
    use meshwork_node::internals::values::contents::{object, shown};
    use serde_json::json;

    use super::*;
    use crate::http::patch::DocumentPatch;

    const REPLICA: ReplicaId = ReplicaId::from_bytes(*b"replicaA");

    fn written(object: &mut Object, counter: u64, chunk: Vec<u8>) {
        let stamp = Stamp {
            dot: Dot::new(REPLICA, counter),
            claim_after: None,
            hlc: Hlc::default(),
        };
        let delta = object.apply(&stamp, &Op::Chunk(chunk), &Merges::default());
        object.join(&delta.unwrap());
    }

    fn open(object: &Object, session: u64) -> Text {
        let document = object.as_document().unwrap();
        Text::open(document, object.version(), ActorSeed::new(REPLICA, session))
    }

    #[test]
    fn an_application_s_document_is_shown_whole_and_edited_without_a_new_field() {
        let mut theirs = AutoCommit::new();
        theirs.put(ROOT, "title", "Tea").unwrap();
        theirs.put(ROOT, "stars", ScalarValue::counter(3)).unwrap();
        let items = theirs.put_object(ROOT, "items", ObjType::List).unwrap();
        let note = theirs.insert_object(&items, 0, ObjType::Text).unwrap();
        theirs.splice_text(&note, 0, 0, "green").unwrap();
        let mut object = Object::new();
        let changes = theirs.get_changes(&[]);
        written(
            &mut object,
            1,
            changes
                .iter()
                .flat_map(|it| it.raw_bytes().to_vec())
                .collect(),
        );

        let mut text = open(&object, 1);
        let whole = json!({"title": "Tea", "stars": 3, "items": ["green"]});
        assert_eq!(shown(&text), whole);
        let edit = |path, value| -> FieldEdit {
            serde_json::from_value(json!({"path": path, "value": value})).unwrap()
        };
        for (path, value) in [
            (json!(["title"]), json!("Green tea")),
            (json!(["stars"]), json!(5)),
            (json!(["items", 0]), json!("very green")),
        ] {
            edit(path, value).carry_out(&mut text).unwrap();
        }
        for (path, value) in [
            (json!(["text"]), json!("new")),
            (json!(["items", 1]), json!("new")),
            (json!(["items"]), json!([])),
            (json!([]), json!(1)),
        ] {
            assert!(edit(path, value).carry_out(&mut text).is_err());
        }
        assert!(text.splice(0, 0, "new").is_err());
        written(&mut object, 2, text.commit().unwrap());
        // The application can apply the edit, because it depends only on stored changes.
        let chunks = object.as_document().unwrap().chunks();
        let mut reader = AutoCommit::new();
        for (_, chunk) in chunks {
            reader.load_incremental(chunk).unwrap();
        }
        let read = object_of(&reader);
        assert_eq!(
            read,
            json!({"title": "Green tea", "stars": 5, "items": ["very green"]})
        );
        assert_eq!(shown(&open(&object, 2)), read);
    }

    #[test]
    fn concurrent_patches_create_one_object_also_after_it_was_removed() {
        let mut theirs = AutoCommit::new();
        theirs.put_object(ROOT, "old", ObjType::Map).unwrap();
        let mut ours = Text::open(
            &Default::default(),
            &Default::default(),
            ActorSeed::new(REPLICA, 1),
        );
        ours.contents_mut()
            .put_object(ROOT, "old", ObjType::Map)
            .unwrap();
        for first in [
            theirs.get_changes(&[])[0].raw_bytes().to_vec(),
            ours.commit().unwrap(),
        ] {
            let (mut object, mut counter) = (Object::new(), 1);
            written(&mut object, counter, first);
            let nested = |it: Json| json!({"new": {"inner": it}, "old": {"inner": it}});
            for inner in [json!({"a": 1, "b": 2}), json!({"c": 3, "d": 4})] {
                let each = inner
                    .as_object()
                    .unwrap()
                    .iter()
                    .map(|(name, it)| nested(json!({name: it})));
                for concurrent in [
                    vec![json!({"new": null, "old": {"inner": null}, "n": counter})],
                    each.collect(),
                ] {
                    let before = object.clone();
                    for fields in concurrent {
                        counter += 1;
                        let mut text = open(&before, counter);
                        let patch =
                            DocumentPatch::parse(&crate::http::JsonBody::of(&fields)).unwrap();
                        patch.create_maps(&mut text);
                        patch.apply(text.contents_mut()).unwrap();
                        written(&mut object, counter, text.commit().unwrap());
                    }
                }
                let mut reader = AutoCommit::new();
                for (_, chunk) in object.as_document().unwrap().chunks() {
                    reader.load_incremental(chunk).unwrap();
                }
                let read = object_of(&AutoCommit::load(&reader.save()).unwrap());
                assert_eq!([&read["new"]["inner"], &read["old"]["inner"]], [&inner; 2]);
                assert_eq!(shown(&open(&object, 0)), read);
            }
        }
    }

    fn object_of(doc: &AutoCommit) -> Json {
        object(doc, &ROOT, ObjType::Map, 0)
    }
}
