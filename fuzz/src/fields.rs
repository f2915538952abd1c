//! The merge of records, field by field.

use meshwork_crdt::{Dot, Draft, Hlc, Merges, Object, Op, ReplicaId, Stamp};
use meshwork_leaf_core::{RecordFields, json_fields, only_value, record_versions, shown_register};

/// Three replicas write, update, delete and merge a record. Each step takes three bytes.
pub fn record_merge(bytes: &[u8]) {
    let mut replicas: [Object; 3] = Default::default();
    for (&[action, field, value], number) in bytes.as_chunks().0.iter().zip(1..=u8::MAX) {
        let other = replicas[usize::from(field % 3)].clone();
        let object = &mut replicas[usize::from(action % 3)];
        let name = (field % 4).to_string();
        match action / 3 % 8 {
            0 => apply(object, number, &[Op::Delete]),
            1 => apply(
                object,
                number,
                &[Op::Put(format!(r#"{{"{name}":{value}}}"#).into())],
            ),
            2 => update(object, number, &name, b""),
            3 | 4 => update(object, number, &name, value.to_string().as_bytes()),
            _ => {
                let mut reversed = other.clone();
                reversed.join(object);
                object.join(&other);
                assert_eq!(record_versions(object), record_versions(&reversed));
            }
        }
        if let Some(versions) = record_versions(object) {
            assert!(versions.iter().all(|it| json_fields(it).is_some()));
            assert_eq!(shown_register(object).unwrap(), versions[0]);
            assert!(only_value(object).is_none_or(|it| *it == versions[0]));
        }
    }
}

/// An update resolves the conflict of its field, and changes no other shown field.
fn update(object: &mut Object, number: u8, name: &str, value: &[u8]) {
    let before = object.clone();
    let operations = RecordFields::of(&before)
        .unwrap()
        .update([(name.into(), value)]);
    apply(object, number, &operations);
    let [before, after] = [&before, &*object].map(|it| RecordFields::of(it).unwrap());
    assert!(after.iter().any(|it| it.0 == name && it.1 == [value]));
    let [before, after] = [&before, &after].map(|record| {
        let shown = record.iter().map(|it| (it.0, it.1[0]));
        Vec::from_iter(shown.filter(|it| it.0 != name && !it.1.is_empty()))
    });
    assert_eq!(before, after);
}

fn apply(object: &mut Object, number: u8, operations: &[Op]) {
    let stamp = Stamp {
        dot: Dot::new(ReplicaId::from_bytes(u64::from(number).to_be_bytes()), 1),
        claim_after: None,
        hlc: Hlc::new(number.into(), 0),
    };
    let (before, merges) = (object.clone(), Merges::default());
    let mut draft = Draft::new(&before, stamp, &merges);
    for operation in operations {
        draft.apply(operation).unwrap();
    }
    *object = draft.object().clone();
}
