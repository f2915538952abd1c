//! The law kit checks that merges of valid writes stay valid.

use meshwork_crdt::{
    Container, Dot, FieldEdit, Hlc, Merges, Object, Op, RecordUpdate, ReplicaId, Requeued, Stamp,
};
use meshwork_laws::{Adapter, Picker, check};
use meshwork_schema::{RecordWriter, Schema};
use serde_json::{Value, json};

use crate::parse;

struct Visits {
    schema: Schema,
    /// The planted bug: a writer checks its own result, and lets any array merge as a set.
    ignores_sets: bool,
}

struct Device {
    id: u8,
    object: Object,
    writes: u64,
}

impl Device {
    fn new(id: u8, object: Object) -> Self {
        Self {
            id,
            object,
            writes: 0,
        }
    }

    /// Returns the delta of a put, of a deletion for an empty text, or of an update for a path.
    fn delta(&mut self, path: &str, json: &str) -> Object {
        self.writes += 1;
        let stamp = Stamp {
            dot: Dot::new(ReplicaId::from_bytes([self.id + 1; 8]), self.writes * 100),
            claim_after: None,
            hlc: Hlc::new(
                self.object.hlc_max().unwrap_or_default().wall_ms() + 1 + u64::from(self.id),
                0,
            ),
        };
        if path.is_empty() {
            let op = if json.is_empty() {
                Op::Delete
            } else {
                Op::Put(json.into())
            };
            return self.object.apply(&stamp, &op, &Merges::default()).unwrap();
        }
        let step = |it: &str| {
            it.strip_prefix('#')
                .map_or((Container::Object, it.into()), |it| {
                    (Container::Set, it.into())
                })
        };
        let edits = vec![FieldEdit {
            path: path.split('.').map(step).collect(),
            json: json.into(),
        }];
        self.object
            .apply_update(
                &stamp,
                &RecordUpdate {
                    edits,
                    must_exist: false,
                },
                &Requeued::default(),
            )
            .unwrap()
    }
}

#[rustfmt::skip]
const WRITES: [(&str, &str); 31] = [
    ("", r#"{"price":1}"#), ("", r#"{"price":2,"at":{"x":1,"y":1},"one":[1],"tags":[1]}"#), ("", r#"{"price":3,"at":null}"#), ("", ""),
    ("price", "4"), ("price", "-1"), ("price", ""), ("other", "1"),
    ("at", r#"{"x":2,"y":2}"#), ("at", "null"), ("at", ""), ("at.x", "3"), ("at.y", "4"), ("at.y", ""), ("at.z", "1"),
    ("one", "[2]"), ("one.#3", "3"), ("one.#4", "4"),
    ("tags.#1", "1"), ("tags.#1", ""), ("tags.#null", "null"), ("tags", "[2,1]"),
    ("link", r#"{"n":1,"next":{"n":2,"has":[1]}}"#), ("link.n", "3"), ("link.next", "null"),
    ("link.next.n", "4"), ("link.next.has.#2", "2"), ("link.next.has.#1", ""),
    ("link.next.has.#1", "1"), ("link.next.has", "[2,1]"), ("link.next.has.#2", ""),
];

impl Adapter for Visits {
    type Replica = Device;
    type Message = Object;

    fn open(&self, id: u8, _: Option<Object>) -> Device {
        Device::new(id, Object::new())
    }

    fn write(&self, device: &mut Device, pick: &mut Picker) -> Option<Object> {
        let (path, json) = pick.of(WRITES)?;
        let delta = device.delta(path, json);
        match self.ignores_sets {
            true => self.schema.check_stored(&delta).ok()?,
            false => self
                .schema
                .judge(&device.object, &delta, RecordWriter::Administrator)
                .ok()?,
        }
        device.object.join(&delta);
        Some(delta)
    }

    fn receive(&self, device: &mut Device, delta: Object) {
        device.object.join(&delta);
    }

    fn read(&self, device: &Device) -> Value {
        json!(
            device
                .object
                .shown_register()
                .map(|it| String::from_utf8_lossy(&it).into_owned())
        )
    }

    fn check(&self, device: &Device) -> Result<(), String> {
        self.schema
            .check_stored(&device.object)
            .map_err(|it| it.to_string())
    }
}

fn schema() -> Schema {
    parse(
        &json!({"required": ["price"], "additionalProperties": false, "properties": {
            "price": {"type": "integer", "minimum": 0, "x-role": "owner"},
            "at": {"type": ["object", "null"], "required": ["x", "y"], "additionalProperties": {"type": "number"}},
            "one": {"type": "array", "maxItems": 1},
            "tags": {"type": "array", "uniqueItems": true, "items": {"type": "integer"}},
            "link": {"type": ["object", "null"], "required": ["n"], "properties": {
                "n": {"type": "integer", "not": {"const": 0}},
                "has": {"type": "array", "contains": {"type": "integer"}},
                "next": {"$ref": "#/properties/link"},
            }, "unevaluatedProperties": false},
        }}),
    )
}

#[test]
#[ignore = "long"]
fn merges_of_valid_writes_stay_valid() {
    let report = check(
        &Visits {
            schema: schema(),
            ignores_sets: false,
        },
        1,
        3_000,
    );
    assert!(
        report.failures.is_empty() && report.fault.is_none(),
        "{report}"
    );
}

#[test]
#[ignore = "long"]
fn a_bounded_array_that_merges_as_a_set_is_found() {
    let report = check(
        &Visits {
            schema: schema(),
            ignores_sets: true,
        },
        1,
        3_000,
    );
    assert!(report.to_string().contains("maxItems"), "{report}");
}

#[test]
fn the_outdated_copies_in_an_offline_update_are_not_judged() {
    let writer = RecordWriter::Client {
        user: None,
        roles: &[],
    };
    for (path, repair) in [("price", "2"), ("", r#"{"price":2}"#)] {
        let mut owner = Device::new(1, Object::new());
        owner.object = owner.delta("", r#"{"price":-1}"#);
        let mut phone = Device::new(0, owner.object.clone());
        let repair = owner.delta(path, repair);
        owner.object.join(&repair);
        let mut verdict = |path, json| {
            schema()
                .judge(&owner.object, &phone.delta(path, json), writer)
                .err()
                .map(|it| it.rule)
        };
        assert_eq!(verdict("one", "[]"), None, "{path}");
        assert_eq!(verdict("price", "0").unwrap(), "x-role");
        assert_eq!(verdict("", "").as_deref(), None);
    }
}

#[test]
fn a_bounded_array_in_a_recursive_type_is_not_edited_as_a_set() {
    let mut device = Device::new(0, Object::new());
    device.object = device.delta("", r#"{"price":1,"link":{"n":1,"next":{"n":2,"has":[1]}}}"#);
    let before = device.object.clone();

    let delta = device.delta("link.next.has.#2", "2");
    let verdict = schema().judge(&before, &delta, RecordWriter::Administrator);
    let misfit = verdict.unwrap_err();
    assert_eq!([misfit.field, misfit.rule], ["link.next.has", "contains"]);
}
