//! The values of keys in SQL views.

use data_encoding::HEXLOWER;
use meshwork_crdt::Object;
use meshwork_store::file_value::FileValue;
use meshwork_sync::Key;
use serde_json::{Value as Json, json};

use crate::Mesh;
use crate::values::json::values::{ValueReader, shown_values};

/// Returns the values of a key in JSON, as the answers of the API show them. A file appears with its
/// facts instead of its content.
pub(super) fn shown_in_view(mesh: &Mesh, key: &Key, object: &Object) -> String {
    let register = object.as_register();
    let versions = register.into_iter().flat_map(|register| {
        let latest = register.latest().into_iter();
        let all = register.siblings().map(|(_, _, value)| value);
        latest.chain(all).map(|value| file(key, value))
    });
    match versions.collect::<Option<Vec<Json>>>() {
        Some(versions) if !versions.is_empty() => {
            let (latest, all) = versions.split_first().unzip();
            json!([{ "kind": "file", "value": latest, "siblings": all }]).to_string()
        }
        Some(_) | None => serde_json::to_string(&shown_values(object, ValueReader::of(mesh)))
            .expect("values have no maps with keys that are not text"),
    }
}

fn file(key: &Key, value: &[u8]) -> Option<Json> {
    let file = FileValue::decode(key, value)?;
    Some(json!({
        "bytes": file.bytes,
        "hash": HEXLOWER.encode(&file.root),
        "modified_ms": file.modified_ms,
        "executable": file.executable,
        "content_type": file.content_type,
    }))
}
