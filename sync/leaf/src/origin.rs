//! Lets the retry of a refused write replace only the values that its author saw.
//!
//! A retry gets new dots, but is computed on the old state and with the old time. A value that has
//! arrived since then therefore stays, as it does beside any concurrent write.

use meshwork_crdt::{Hlc, Object, Op};
use serde::{Deserialize, Serialize};

use crate::message::{CHANGE_BYTES_MAX, encode_short};

/// The state on which a write was made, and its time. The order of the fields is the stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WriteOrigin {
    pub seen: Object,
    pub hlc: Hlc,
}

impl WriteOrigin {
    /// Returns `None` unless the operations only overwrite, and the state is short enough to keep.
    /// Additions and insertions replace nothing, and have to build on the present state.
    pub fn of<'a>(
        operations: impl IntoIterator<Item = &'a Op>,
        seen: impl FnOnce() -> Object,
        hlc: Hlc,
    ) -> Option<Self> {
        let mut operations = operations.into_iter().peekable();
        if operations.peek().is_none() || !operations.all(overwrites) {
            return None;
        }

        let seen = seen();
        encode_short(&seen, 2 * CHANGE_BYTES_MAX)?;
        Some(Self { seen, hlc })
    }
}

fn overwrites(operation: &Op) -> bool {
    if let Op::Field { op, .. } = operation {
        return overwrites(op);
    }
    matches!(
        operation,
        Op::Put(_) | Op::Delete | Op::Enable | Op::Disable | Op::WriteElement { .. }
    )
}
