//! Merges the changes that peers push to this node.

use meshwork_crdt::Object;
use meshwork_dht::Position;
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::local_node::{LocalNode, MERGED_FACTOR};
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::{Item, Message, Refusal, TAKEN};
use crate::output::{Output, Refuser};
use crate::policy::tokens::Right;
use crate::storage::objects::CachedObject;
use crate::terms::Terms;

/// An item that was merged.
struct TakenItem {
    /// The batch that makes the item durable.
    batch: u64,
    /// Whether the item contains timestamps that are ahead of this node's clock.
    is_ahead: bool,
    /// Whether a part of the item was deleted here, and its tombstone collected.
    is_deleted: bool,
    /// Whether a version that may be forged has deleted a value of the item before its arrival.
    is_covered: bool,
}

impl TakenItem {
    /// An item that contains nothing new. Its contents are known since this batch.
    const fn known_since(batch: u64) -> Self {
        Self {
            batch,
            is_ahead: false,
            is_deleted: false,
            is_covered: false,
        }
    }
}

/// Merges the items that a peer has pushed. The acknowledgement is sent once all accepted items
/// are durable.
pub(crate) fn receive_push(from: NodeId, id: u64, items: Vec<Item>, node: &mut LocalNode) {
    let mut refused = Vec::new();
    let mut batch = 0;
    for (at, item) in (0u32..).zip(&items) {
        match receive_item(from, item, node) {
            Ok(taken) => {
                batch = batch.max(taken.batch);
                node.io.counts.items_received += 1;
                if taken.is_ahead {
                    node.io.counts.clock_ahead += 1;
                    refused.push((at | TAKEN, Refusal::ClockAhead));
                }
                // With `TAKEN`, this reason asks the sender to examine the version of the key.
                if taken.is_covered && node.io.peers.speaks(from, Terms::V6) {
                    refused.push((at | TAKEN, Refusal::NotAllowed));
                }
                if taken.is_deleted {
                    refused.push((at | TAKEN, Refusal::Deleted));
                }
            }
            Err(refusal) => {
                node.io.counts.items_refused += 1;
                node.io.lose_contact(from, item.key.position().partition());
                node.io
                    .note_refused(from, item.key.clone(), Refuser::Us, refusal);
                refused.push((at, refusal));
            }
        }
    }
    // Planted bug: the coordinator counts this copy and deletes its delta, although a crash of
    // this node can undo the merge.
    if planted(Bug::AckBeforeDurable) {
        batch = 0;
    }
    let reasons = refused
        .iter()
        .filter(|(at, reason)| at & TAKEN == 0 || *reason == Refusal::ClockAhead);
    let reasons = reasons.map(|(_, reason)| *reason);
    node.io.tell_refusals(from, Refuser::Us, reasons);
    // The other replicas check only the rights of this node, so it passes on no refused item.
    let is_accepted = refused.iter().all(|(at, _)| at & TAKEN != 0);
    let accepted = if is_accepted { items.as_slice() } else { &[] };
    let (io, holdings) = (&mut node.io, &node.holdings);
    node.delivery.forward((from, id), accepted, io, holdings);
    let ack = Output::Send {
        to: from,
        message: Message::PushAck { id, refused },
    };
    node.io.journal.hold_until(batch, ack);
}

/// Merges one item.
fn receive_item(from: NodeId, item: &Item, node: &mut LocalNode) -> Result<TakenItem, Refusal> {
    if !node.policies.rights.allow(&from, Right::Write, &item.key) {
        node.policies.rights.note_refused(from);
        return Err(Refusal::NotAllowed);
    }
    if node.io.journal.is_full() || super::room::check_item(item, node).is_err() {
        node.io.note_missed();
        return Err(Refusal::Storage);
    }
    if node.policies.is_strong(item.key.namespace()) {
        return Err(Refusal::Strong);
    }
    let delta = node
        .io
        .decode_object(&item.object)
        .ok_or(Refusal::Malformed)?;
    let position = item.key.position();
    check_growth(&position, item, &delta, node)?;
    let is_ahead = node.io.is_ahead(&delta);
    let Some(accepted) = node.judge(Arrival::new(&item.key, &delta, DeltaOrigin::Push(from)))
    else {
        // The record of the deletion may not be durable yet.
        return Ok(TakenItem::known_since(node.io.journal.latest()));
    };
    // Planted bug: the item waits until all clocks have reached its timestamp.
    if is_ahead && planted(Bug::AheadRefused) {
        return Err(Refusal::ClockAhead);
    }
    let applied = node
        .merge_accepted(&accepted)
        .ok()
        .ok_or(Refusal::Storage)?;
    // Planted bug: the sketches contain the writes of this node, but lack those that peers
    // push.
    if planted(Bug::PeersNotIndexed) {
        let after = Some(&applied.after);
        let index = &mut node.storage.index;
        index.replace(&position, after, applied.before.as_ref());
    }
    let partition = position.partition();
    if applied.changed() && !node.holdings.is_replica(partition) {
        // This is a hinted handoff, or one of the two nodes has an outdated view. The change is
        // forwarded to the replicas, and not lost.
        node.storage.index.touch(partition, node.io.now);
        node.forward(item.clone());
    }
    Ok(TakenItem {
        batch: applied.batch,
        is_ahead: is_ahead && applied.changed(),
        is_deleted: accepted.had_collected_writes,
        is_covered: accepted.is_covered,
    })
}

/// Refuses an item that would grow an object beyond all limits, unless the object already
/// contains it.
fn check_growth(
    position: &Position,
    item: &Item,
    delta: &Object,
    node: &mut LocalNode,
) -> Result<(), Refusal> {
    let here = node
        .storage
        .entry(position, &node.io)
        .map_or(0, CachedObject::encoded_bytes);
    if here + item.object.len() <= MERGED_FACTOR * node.io.config.object_bytes_max {
        return Ok(());
    }
    match node.storage.entry(position, &node.io) {
        Some(entry) if delta.delta_since(entry.object.version()).is_none() => Ok(()),
        _ => Err(Refusal::TooLarge),
    }
}
