//! Writes of custom values that the application has merged outside of the replica.
//!
//! A change keeps the hashes of the merged payloads, so that it can be made again. They are the
//! name of an operation that no value accepts, as in an [update](crate::wrap_update).

use meshwork_crdt::{ApplyOp, Dot, Draft, Kind, Op};

use crate::identity::derive;

const WRAPPED: &[u8] = b"\xff\0merged";
const HASH_BYTES: usize = 16;

/// Returns the operation with which an [`Op::Merge`] replaces these payloads.
pub fn wrap_merge(merge: Op, replaces: impl Iterator<Item = Vec<u8>>) -> Op {
    let mut name = WRAPPED.to_vec();
    replaces.for_each(|it| name.extend_from_slice(&hash(&it)));
    Op::Field {
        name,
        kind: Kind::Flag,
        op: merge.into(),
    }
}

/// Returns the merge within a result of [`wrap_merge`], and the hashes.
pub fn unwrap_merge(operation: &Op) -> Option<(&Op, &[u8])> {
    let Op::Field { name, op, .. } = operation else {
        return None;
    };
    Some((op, name.strip_prefix(WRAPPED)?))
}

/// Applies an operation, which may be a wrapped merge.
pub(crate) fn apply(draft: &mut Draft<'_>, operation: &Op) -> Result<Dot, ApplyOp> {
    let Some((merge, hashes)) = unwrap_merge(operation) else {
        return draft.apply(operation);
    };
    draft.merge_over(merge, &|it| hashes.as_chunks().0.contains(&hash(it)))
}

fn hash(payload: &[u8]) -> [u8; HASH_BYTES] {
    derive("meshwork 2026 merged payload", &[payload])
}
