//! Writes the saved values of a key anew, over later writes.

use std::collections::BTreeSet;

use data_encoding::BASE64;
use meshwork_crdt::{Document, Kind, Object, Op};
use meshwork_node::internals::backup::{BackupRequest, ImportError};
use meshwork_node::internals::values::Question;
use meshwork_sync::{Key, Level, Lifetime};
use serde_json::Value as Json;

use super::ops::{changes, ops, ops_beside_document, values};
use super::revert::reverting_chunk;
use crate::error::{BackupError, FailureKind};
use crate::source::call;
use crate::transport::BackupNode;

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

/// Writes the saved `line` over the present values of the key.
pub(super) fn write(
    node: &BackupNode,
    key: &Key,
    line: &Json,
    present: &Object,
    level: Level,
) -> Result<(), BackupError> {
    let left = |at: u64| Lifetime::try_from(at.saturating_sub(meshwork_base::wall_clock::now_ms()));
    let lifetime = line
        .get("expires_at_ms")
        .and_then(Json::as_u64)
        .map(left)
        .transpose();
    let lifetime = lifetime.map_err(|_short| {
        BackupError::new(FailureKind::Refused, "it has expired since the backup")
    })?;
    let write = |change| node.transport.write(key, change, lifetime, level);
    let ops = match line.get("chunks").and_then(Json::as_array) {
        Some(chunks) => {
            let decode = |chunk: &Json| BASE64.decode(chunk.as_str()?.as_bytes()).ok();
            let chunks: Option<Vec<Vec<u8>>> = chunks.iter().map(decode).collect();
            let chunks = &chunks
                .ok_or_else(|| BackupError::new(FailureKind::Refused, "its changes are damaged"))?;
            write_document(node, key, &write, present, chunks)?;
            ops_beside_document(line).unwrap_or_default()
        }
        None => {
            let mut ops = ops(line).ok_or_else(unwritable)?;
            ops.insert(0, Op::Delete);
            ops
        }
    };
    changes(ops)
        .into_iter()
        .filter(|it| !it.is_empty())
        .try_for_each(write)
}

pub(super) fn unwritable() -> BackupError {
    let message = "this release cannot write a value of this type, or a number this large";
    BackupError::new(FailureKind::Refused, message)
}

/// Gives a key the saved document, and no other value. The present history of the document stays.
fn write_document(
    node: &BackupNode,
    key: &Key,
    write: &dyn Fn(Vec<Question>) -> Result<(), BackupError>,
    present: &Object,
    saved: &[Vec<u8>],
) -> Result<(), BackupError> {
    let reverting = reverting_chunk(present, saved)?;
    let stored = present.as_document().into_iter().flat_map(Document::chunks);
    let stored: BTreeSet<&[u8]> = stored.map(|(_, chunk)| chunk).collect();
    if present
        .values()
        .any(|value| !matches!(value.kind(), Kind::Document | Kind::Expiry))
    {
        let kept: Result<(), ImportError> =
            call(node, BackupRequest::KeepOnlyDocument(key.clone()))?;
        kept?;
    }
    let chunks = saved.iter().chain(&reverting).map(Vec::as_slice);
    let mut chunks = Vec::from_iter(chunks.filter(|it| !stored.contains(it)));
    if chunks.is_empty() {
        // A repeated chunk changes only the deadline.
        chunks.extend(saved.last().map(Vec::as_slice));
    }
    chunks
        .into_iter()
        .try_for_each(|it| write(vec![Question::Do(Op::Chunk(it.to_vec()))]))
}
