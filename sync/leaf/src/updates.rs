//! Updates of records among the operations of a change.
//!
//! A change keeps the paths that its author has written, so that it can be made again. They are
//! wrapped in an operation that no value accepts, and a `put` of the resulting record follows it.

use meshwork_crdt::{Kind, Op, RecordUpdate};

use crate::message::{decode, encode};

const WRAPPED: &[u8] = b"\xff\0update";

/// Returns the operation with which [`Replica::prepare`](crate::Replica::prepare) makes an update.
pub fn wrap_update(update: &RecordUpdate) -> Op {
    Op::Field {
        name: WRAPPED.into(),
        kind: Kind::Flag,
        op: Op::Put(encode(update)).into(),
    }
}

/// Returns the update of a change, which an earlier release may have stored.
pub fn update_of(operations: &[Op]) -> Option<RecordUpdate> {
    unwrap_update(operations.first()?).or_else(|| RecordUpdate::of_edits(operations))
}

pub(crate) fn unwrap_update(operation: &Op) -> Option<RecordUpdate> {
    let Op::Field { name, op, .. } = operation else {
        return None;
    };
    (name == WRAPPED).then(|| decode(op.payload()))?
}
