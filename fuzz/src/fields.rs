//! The merge of records, also with damaged manifests. The tests of `crdt` have their model.

use meshwork_crdt::{
    Dot, Draft, EDIT_MARK, Hlc, Kind, Limits, Merges, Object, Op, RecordUpdate, ReplicaId, Stamp,
    Value, json_fields,
};

/// Three replicas write, update, delete, damage and merge a record. Each step takes three bytes.
pub fn record_merge(bytes: &[u8]) {
    let (mut replicas, mut is_damaged) = (<[Object; 3]>::default(), false);
    for (&[action, field, value], number) in bytes.as_chunks().0.iter().zip(1..=u8::MAX) {
        let other = replicas[usize::from(field % 3)].clone();
        let object = &mut replicas[usize::from(action % 3)];
        let name = (field % 4).to_string();
        let json = match value % 4 {
            0 => format!(r#"{{"{name}":null}}"#),
            1 => format!(r#"{{"{name}":{{"{}":{value}}}}}"#, field / 4 % 2),
            _ => format!(r#"{{"{name}":{value}}}"#),
        };
        match action / 3 % 8 {
            0 => change(object, number, |it| it.apply(&Op::Delete).is_ok()),
            1 => change(object, number, |it| it.apply(&Op::Put(json.into())).is_ok()),
            2..5 => {
                let (before, update) = (
                    others(object, &name),
                    RecordUpdate::of_merge_patch(json.as_bytes()),
                );
                change(object, number, |it| {
                    it.update_record(&update.unwrap()).is_ok()
                });
                assert!(is_damaged || before == others(object, &name));
            }
            5 if action > 200 => is_damaged |= damage(object, field.into(), value).is_some(),
            _ => {
                let mut reversed = other.clone();
                reversed.join(object);
                object.join(&other);
                assert_eq!(object.record_versions(), reversed.record_versions());
            }
        }
        let versions = object.record_versions().unwrap_or_default();
        assert!(versions.iter().all(|it| json_fields(it).is_some()));
    }
}

/// Returns the shown fields apart from one.
fn others(object: &Object, name: &str) -> Vec<(String, String)> {
    let shown = object.shown_register().unwrap_or_default();
    let fields = json_fields(&shown)
        .into_iter()
        .flatten()
        .filter(|it| it.0 != name);
    fields.map(|it| (it.0, it.1.get().into())).collect()
}

/// Overwrites a byte of a manifest.
fn damage(object: &mut Object, at: usize, byte: u8) -> Option<()> {
    let Value::Register(entry) = object
        .as_map()?
        .get(Kind::Register, &[EDIT_MARK, b"m"].concat())?
    else {
        return None;
    };
    let (manifest, mut bytes) = (entry.latest()?, object.encode());
    let start = bytes
        .windows(manifest.len())
        .position(|it| it == manifest)?;
    bytes[start + at % manifest.len()] = byte;
    *object = Object::decode(&bytes, &Limits::DEFAULT).ok()?;
    Some(())
}

fn change(object: &mut Object, number: u8, succeeds: impl FnOnce(&mut Draft<'_>) -> bool) {
    let stamp = Stamp {
        dot: Dot::new(ReplicaId::from_bytes(u64::from(number).to_be_bytes()), 1),
        claim_after: None,
        hlc: Hlc::new(number.into(), 0),
    };
    let merges = Merges::default();
    let mut draft = Draft::new(object, stamp, &merges);
    assert!(succeeds(&mut draft));
    *object = draft.object().clone();
}
