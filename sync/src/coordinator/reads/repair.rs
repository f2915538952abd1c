//! Read repair: the update of replicas that a read found outdated.

use meshwork_crdt::{CausalContext, Object};
use meshwork_dht::Position;
use meshwork_membership::NodeId;

use crate::coordinator::reads::pending::PendingRead;
use crate::delivery::transit::PushPurpose;
use crate::local_node::LocalNode;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::Item;
use crate::message::flags::BRIEF_BYTES_MAX;
use crate::policy::tokens::Right;

/// Sends each replica that has answered, including this node, the part that it lacks. Returns
/// the batch for which the answer has to wait.
pub(super) fn repair_after_read(
    position: &Position,
    pending: &PendingRead,
    node: &mut LocalNode,
) -> u64 {
    let mut batch = pending.batch;
    if node.io.store_failure().is_some() {
        // The other replicas have this state independently of this node's disk.
        return batch;
    }
    // The answer omits the writes that the client has, but removes the values that these replaced.
    // A copy without those writes would be left with neither.
    let mut omitted = CausalContext::new();
    pending
        .versions
        .values()
        .for_each(|it| omitted.join(&pending.have.common(it)));
    omitted.subtract(pending.merged.version());
    let fits_here = omitted.is_empty()
        || node
            .storage
            .entry(position, &node.io)
            .is_some_and(|it| it.object.version().is_superset(&omitted));
    if node.holdings.is_replica(position.partition())
        && !pending.merged.version().is_empty()
        && fits_here
    {
        let arrival = Arrival::new(&pending.key, &pending.merged, DeltaOrigin::Answer);
        let Some(accepted) = node.judge(arrival) else {
            return batch;
        };
        if let Ok(applied) = node.merge_accepted(&accepted) {
            batch = batch.max(applied.batch);
            node.io.counts.read_repairs += u64::from(applied.changed());
        }
    }
    let may_write = node
        .policies
        .rights
        .allow(&node.io.me, Right::Write, &pending.key);
    if node.io.journal.failure().is_some() || !may_write {
        return batch;
    }
    let pushes: Vec<(NodeId, Object)> = match node.storage.load(position, &node.io) {
        Ok(Some(entry)) => pending
            .versions
            .iter()
            .filter_map(|(node, version)| Some((*node, entry.object.delta_since(version)?)))
            .collect(),
        // This node has no copy. The merged answer contains only the part that the client
        // lacked, so the repair is limited to this part.
        Ok(None) | Err(_) => pending
            .versions
            .iter()
            .filter(|(_, version)| version.is_superset(&omitted))
            .filter_map(|(node, version)| Some((*node, pending.merged.delta_since(version)?)))
            .collect(),
    };
    for (peer, object) in pushes {
        // A long write is probably on its way to the replica. Otherwise, anti-entropy brings it.
        if node.io.peers.is_distant(peer) && object.encode().len() > BRIEF_BYTES_MAX {
            continue;
        }
        node.io.counts.read_repairs += 1;
        for part in object.split(node.io.config.push_bytes_max) {
            let item = Item {
                key: pending.key.clone(),
                object: part.encode(),
            };
            node.delivery
                .push(peer, PushPurpose::ReadRepair, vec![item], &mut node.io);
        }
    }
    batch
}
