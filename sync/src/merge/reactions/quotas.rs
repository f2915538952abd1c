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

        // The records of an object keep its replaced and removed values until it is rewritten.
        let has_shrunk = after.bytes < before.bytes;
        let has_mostly_garbage = has_shrunk && storage.has_replaced_registers(&position);

        // An account near its limit needs the room of each removed element at once.
        let is_removal = !arrival.delta.has_value();
        let frees_scarce_room = is_removal && storage.has_removals_in_full_account(&position, io);

        if has_mostly_garbage || frees_scarce_room {
            storage.rewrite(&position, io);
        }
    }
}
