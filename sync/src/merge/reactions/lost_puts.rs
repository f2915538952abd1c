//! Spreads a put that this node has [sent early](crate::storage::reservation), and then lost in a
//! crash.

use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;

pub(super) fn after_join(arrival: Arrival<'_>, node: &mut LocalNode) {
    let returns_lost_put =
        arrival.origin.may_be_concurrent() && node.storage.covers_lost_put(arrival.delta.version());

    // The crash has also undone the entry in the outbox, so other replicas may lack the put.
    if returns_lost_put {
        node.queue_object_for_replicas(arrival.key, arrival.delta);
    }
}
