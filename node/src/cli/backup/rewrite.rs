//! Writes the saved values of a key anew, over later writes.

use std::time::{SystemTime, UNIX_EPOCH};

use data_encoding::BASE64;
use meshwork_crdt::Op;
use meshwork_sync::Key;
use serde_json::Value as Json;
use ureq::http::Method;

use super::REACH;
use super::ops::{changes, ops, ops_beside_document, values};
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};

/// Whether a key has the same values in the backup and in the mesh.
pub(super) fn is_same(then: &Json, now: &Json) -> bool {
    let texts = |shown: &Json| -> Option<Vec<_>> {
        let values = values(shown)?.into_iter();
        Some(values.map(|value| (value.kind, value.value)).collect())
    };
    let is_alike = match then.get("chunks") {
        Some(_) => {
            texts(then) == texts(now) && ops_beside_document(then) == ops_beside_document(now)
        }
        None => ops(then).is_some_and(|then| Some(then) == ops(now)),
    };
    is_alike && then.get("expires_at_ms").is_some() == now.get("expires_at_ms").is_some()
}

pub(super) fn write(door: &NodeClient, key: &Key, line: &Json) -> Result<(), Failure> {
    let expires_ms = match line.get("expires_at_ms").and_then(Json::as_u64) {
        None => "never".to_owned(),
        Some(at) => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH);
            let now = now.map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(u64::MAX));
            if at < now + 1_000 {
                let message = "it has expired since the backup";
                return Err(Failure::new(Exit::Refused, message));
            }
            (at - now).to_string()
        }
    };
    let ops = match line.get("chunks").and_then(Json::as_array) {
        Some(chunks) => {
            write_document(door, key, &expires_ms, chunks)?;
            ops_beside_document(line).unwrap_or_default()
        }
        None => {
            let mut ops = ops(line).ok_or_else(unwritable)?;
            ops.insert(0, Op::Delete);
            ops
        }
    };
    let path = REACH.path("keys", key).with("expires_ms", expires_ms);
    for change in changes(ops).ok_or_else(unwritable)? {
        if !change.is_empty() {
            door.post::<Json>(path.clone(), &Json::from(change))?;
        }
    }
    Ok(())
}

pub(super) fn unwritable() -> Failure {
    let message = "this release cannot write a value of this type, or a number this large";
    Failure::new(Exit::Refused, message)
}

/// Restores a document with its history.
fn write_document(
    door: &NodeClient,
    key: &Key,
    expires_ms: &str,
    chunks: &[Json],
) -> Result<(), Failure> {
    let decode = |chunk: &Json| BASE64.decode(chunk.as_str()?.as_bytes()).ok();
    let chunks: Option<Vec<Vec<u8>>> = chunks.iter().map(decode).collect();
    let chunks = chunks.ok_or_else(|| Failure::new(Exit::Refused, "its changes are damaged"))?;
    match door.send::<Json>(Method::DELETE, REACH.path("keys", key), b"") {
        Err(failure) if failure.exit != Exit::NotFound => return Err(failure),
        Ok(_) | Err(_) => {}
    }
    let path = REACH.path_below(key, "chunks");
    let path = path.with("expires_ms", expires_ms);
    for chunk in chunks {
        door.send::<Json>(Method::POST, path.clone(), &chunk)?;
    }
    Ok(())
}
