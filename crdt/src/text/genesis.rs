//! The changes that all nodes write with the same bytes: they create a text, or a map.

use alloc::vec::Vec;
use core::num::NonZeroU64;

use automerge::legacy::{Key, ObjectId, Op, OpId, OpType, SortedVec};
use automerge::{ActorId, Change, ChangeHash, ExpandedChange, ObjId, ObjType};

use crate::text::chunk;
use crate::text::plain_change::GENESIS;

/// Returns the change as automerge reads it.
pub(crate) fn change() -> Option<Change> {
    chunk::parse(GENESIS)?.pop()
}

/// Returns the change that creates a map in a field. `base` is the change that has created the
/// parent, with its last operation, and `earlier` counts the maps that the field has had.
pub(crate) fn of_map(
    parent: &ObjId,
    name: &str,
    base: Option<(ChangeHash, u64)>,
    earlier: u8,
) -> Change {
    let obj = match parent {
        ObjId::Root => ObjectId::Root,
        ObjId::Id(counter, actor, _) => ObjectId::Id(OpId(*counter, actor.clone())),
    };
    let create = Op {
        action: OpType::Make(ObjType::Map),
        obj,
        key: Key::Map(name.into()),
        pred: SortedVec::new(),
        insert: false,
    };
    let by = |actor: &[u8]| {
        Change::from(ExpandedChange {
            operations: alloc::vec![create.clone()],
            actor_id: ActorId::from(actor),
            hash: None,
            seq: 1,
            start_op: NonZeroU64::MIN.saturating_add(base.map_or(0, |(_, last)| last)),
            time: 0,
            message: None,
            deps: base.iter().map(|(hash, _)| *hash).collect(),
            extra_bytes: Vec::new(),
            author: None,
        })
    };
    // The actor depends on the bytes, so a release that encodes the change in another way does not
    // give one actor two histories.
    by(by(&[0, earlier]).hash().0.split_at(16).0)
}
