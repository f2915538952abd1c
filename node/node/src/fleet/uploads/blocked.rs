//! The changes of a leaf that have found no room. Its member tells the leaf when one of them fits,
//! so that the leaf need not send them again and again to find out.

use meshwork_sync::internals::{WeighedChange, has_room_for};

use crate::mesh::Mesh;

/// A transaction, or the changes of one key.
#[derive(Clone, Debug)]
pub(super) struct BlockedWrite {
    pub(super) changes: Vec<WeighedChange>,
    /// The size of their deltas.
    pub(super) bytes: usize,
}

/// The blocked writes of one session.
#[derive(Clone, Debug, Default)]
pub(in crate::fleet) struct BlockedWrites(Vec<BlockedWrite>);

/// Beyond this number of changes, the leaf finds room by its own retries.
const CHANGES_MAX: usize = 256;

impl BlockedWrites {
    pub(in crate::fleet) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        let changes = self.0.iter().map(|it| it.changes.len().max(1));
        changes.sum::<usize>() < CHANGES_MAX
    }

    pub(super) fn add(&mut self, write: BlockedWrite) {
        if self.has_room() {
            self.0.push(write);
        }
    }

    /// Drops the writes that this author could make now, and returns whether there were any.
    pub(in crate::fleet) async fn take_fitting(&mut self, writer: &Mesh) -> bool {
        let (author, mut writes) = (writer.author(), self.0.clone());
        let left = writer.call(move |node, _| {
            let engine = node.replication_mut();
            writes.retain(|it| !has_room_for(engine, &author, &it.changes, it.bytes));
            writes
        });
        let Some(left) = left.await else {
            return false;
        };
        std::mem::replace(&mut self.0, left).len() > self.0.len()
    }
}
