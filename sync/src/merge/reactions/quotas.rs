//! Keeps the accounts of quotas equal to the stored objects.

use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;
use crate::quota::weight::Weight;

/// The size with which an object counts towards quotas, if it may belong to the account of one.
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

    /// Books the change of the object's size on its accounts.
    pub(super) fn after_join(self, arrival: Arrival<'_>, node: &mut LocalNode) {
        let position = arrival.key.position();
        let before = self.0;
        let after = node.storage.weight_at(&position, &node.io);
        node.io.ledger.note(arrival.key, &position, after - before);

        if wastes_disk(arrival, after - before, node) {
            node.storage.rewrite(&position, &mut node.io);
        }
    }
}

/// Whether an object should be rewritten as one record, after its weight has changed by `growth`.
///
/// Its records keep replaced and removed values until then, so the disk would hold more than the
/// account shows.
fn wastes_disk(arrival: Arrival<'_>, growth: Weight, node: &mut LocalNode) -> bool {
    let position = arrival.key.position();

    // A shorter value has replaced a longer one, which the records still contain.
    let has_shrunk = growth.bytes < 0;
    if has_shrunk && node.storage.has_replaced_registers(&position) {
        return true;
    }

    // An account near its limit needs the room of each removed element at once.
    let is_removal = !arrival.delta.has_value();
    is_removal
        && node
            .storage
            .has_removals_in_full_account(&position, &node.io)
}
