//! Keeps the accounts of quotas equal to the stored objects.

use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;
use crate::quota::weight::Weight;

/// The weight of an object that may belong to an account.
#[derive(Debug)]
pub(super) struct AccountedWeight(Weight);

impl AccountedWeight {
    pub(super) fn before_join(arrival: Arrival<'_>, node: &mut LocalNode) -> Option<Self> {
        if !node.io.ledger.covers(arrival.key) {
            return None;
        }

        let position = arrival.key.position();
        Some(Self(node.storage.weight_at(&position, &node.io)))
    }

    pub(super) fn after_join(self, arrival: Arrival<'_>, node: &mut LocalNode) {
        let LocalNode { io, storage, .. } = node;
        let position = arrival.key.position();

        let before = self.0;
        let after = storage.weight_at(&position, io);
        io.ledger.note(arrival.key, &position, after - before);

        // Removed values have left the account, so they must leave the disk, too.
        let has_shrunk = after.bytes < before.bytes;
        let is_wasteful = has_shrunk && storage.has_replaced_registers(&position)
            || !arrival.delta.has_value() && storage.has_removals_in_full_account(&position, io);
        if is_wasteful {
            storage.rewrite(&position, io);
        }
    }
}
