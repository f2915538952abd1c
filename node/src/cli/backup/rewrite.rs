//! Writes the saved values of a key anew, over later writes.

use std::time::{SystemTime, UNIX_EPOCH};

use data_encoding::BASE64;
use meshwork_crdt::Op;
use meshwork_sync::Key;
use serde_json::{Value as Json, json};
use ureq::http::Method;

use super::REACH;
use super::ops::{changes, ops, ops_beside_document, values};
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::{document, fields};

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

/// Writes the saved `line` over the values that the key has `now`.
pub(super) fn write(door: &NodeClient, key: &Key, line: &Json, now: &Json) -> Result<(), Failure> {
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
            let decode = |chunk: &Json| BASE64.decode(chunk.as_str()?.as_bytes()).ok();
            let chunks: Option<Vec<Vec<u8>>> = chunks.iter().map(decode).collect();
            let chunks =
                &chunks.ok_or_else(|| Failure::new(Exit::Refused, "its changes are damaged"))?;
            // Concurrent edits depend on the later changes, so a deletion would hide them for good.
            let edited = only_document(line).zip(only_document(now));
            if let Some((saved, now)) = edited
                && edits(now, saved).is_some()
            {
                add_chunks(door, key, &expires_ms, chunks)?;
                if edit_back(door, key, &expires_ms, saved)? {
                    return Ok(());
                }
            }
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

/// Returns the text or the fields of a key that has a document and no other value.
fn only_document(shown: &Json) -> Option<&Json> {
    match shown.get("values")?.as_array()?.as_slice() {
        [only] if only.get("kind")? == "document" => only.get("value"),
        _ => None,
    }
}

/// Returns the request that edits one document into another, unless their structures differ.
fn edits(from: &Json, to: &Json) -> Option<Json> {
    Some(match (from, to) {
        (Json::String(from), Json::String(to)) => json!({"splices": document::splices(from, to)}),
        (Json::Object(_), Json::Object(_)) => json!({"fields": fields::edits(from, to).ok()?}),
        _ => return None,
    })
}

/// Edits a document until it has the saved content. Returns whether this is possible.
fn edit_back(
    door: &NodeClient,
    key: &Key,
    expires_ms: &str,
    saved: &Json,
) -> Result<bool, Failure> {
    let Some(present) = document::read_present(door, key, &REACH)? else {
        return Ok(false);
    };
    let now = present.contents.unwrap_or(present.text.into());
    let Some(Json::Object(mut body)) = edits(&now, saved) else {
        return Ok(false);
    };
    if now != *saved {
        body.insert("heads".into(), present.heads.into());
        door.post::<Json>(
            REACH.path("docs", key).with("expires_ms", expires_ms),
            &body.into(),
        )?;
    }
    Ok(true)
}

/// Replaces a document by the saved one, with its history.
fn write_document(
    door: &NodeClient,
    key: &Key,
    expires_ms: &str,
    chunks: &[Vec<u8>],
) -> Result<(), Failure> {
    match door.send::<Json>(Method::DELETE, REACH.path("keys", key), b"") {
        Err(failure) if failure.exit != Exit::NotFound => return Err(failure),
        Ok(_) | Err(_) => {}
    }
    add_chunks(door, key, expires_ms, chunks)
}

fn add_chunks(
    door: &NodeClient,
    key: &Key,
    expires_ms: &str,
    chunks: &[Vec<u8>],
) -> Result<(), Failure> {
    let path = REACH.path_below(key, "chunks");
    let path = path.with("expires_ms", expires_ms);
    for chunk in chunks {
        door.send::<Json>(Method::POST, path.clone(), chunk)?;
    }
    Ok(())
}
