//! Merges the changes that peers push to this node.

use meshwork_crdt::Object;
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::coordinator::room;
use crate::local_node::{LocalNode, MERGED_FACTOR};
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::{CONFLICT, Item, Message, Refusal, TAKEN};
use crate::output::{Output, Refuser};
use crate::policy::tokens::Right;
use crate::terms::Terms;

/// An item that was merged, with the facts that its sender has to learn.
#[derive(Debug, Default)]
struct TakenItem {
    /// The batch that makes the item durable.
    batch: u64,
    /// Whether the item contains timestamps that are ahead of this node's clock.
    is_ahead: bool,
    /// Whether a part of the item was deleted here, and its tombstone collected.
    had_collected_writes: bool,
    /// Whether a version that may be forged has deleted a value of the item before its arrival.
    was_deleted_in_advance: bool,
    /// Whether the item is from a server, and has left a concurrent value in a register.
    has_conflict: bool,
}

/// The contents of the acknowledgement of a push.
#[derive(Debug, Default)]
struct PushAnswer {
    /// The batch that makes all taken items durable.
    batch: u64,
    /// The refusals by the numbers of their items. With [`TAKEN`] in the number, the item was merged,
    /// and the reason is only a remark.
    remarks: Vec<(u32, Refusal)>,
    /// The reasons that the log of this node shows.
    logged: Vec<Refusal>,
    has_refusal: bool,
}

/// The remark on a merged item that asks its sender to examine the key for a forged version.
const EXAMINE_VERSION: Refusal = Refusal::NotAllowed;

/// Merges the items that a peer has pushed, and acknowledges them once they are durable.
pub(crate) fn receive_push(from: NodeId, id: u64, items: Vec<Item>, node: &mut LocalNode) {
    let mut answer = PushAnswer::default();
    for (at, item) in (0..).zip(&items) {
        match receive_item(from, item, node) {
            Ok(taken) => answer.add_taken(at, &taken, from, node),
            Err(refusal) => answer.add_refused(at, item, refusal, from, node),
        }
    }
    node.io.tell_refusals(from, Refuser::Us, answer.logged);

    // A distant sender may have asked this node to relay the push. The other replicas would check only
    // the rights of this node, so a push with a refused item is not relayed.
    let relayed = if answer.has_refusal { &[] } else { &items[..] };
    node.delivery
        .forward((from, id), relayed, &mut node.io, &node.holdings);

    // A version of a file that arrives after its successor changes only the history, so the
    // acknowledgement waits for the batch of the history, too.
    let mut batch = answer.batch.max(node.history.batch_of_late_versions());

    // Planted bug: the sender deletes its delta, although a crash of this node can undo the merge.
    if planted(Bug::AckBeforeDurable) {
        batch = 0;
    }

    let refused = answer.remarks;
    let message = Message::PushAck { id, refused };
    let ack = Output::Send { to: from, message };
    node.io.journal.hold_until(batch, ack);
}

impl PushAnswer {
    /// Notes a merged item, with the remarks that its sender needs.
    fn add_taken(&mut self, at: u32, taken: &TakenItem, from: NodeId, node: &mut LocalNode) {
        self.batch = self.batch.max(taken.batch);
        node.io.counts.items_received += 1;

        if taken.is_ahead {
            node.io.counts.clock_ahead += 1;
            self.remarks.push((at | TAKEN, Refusal::ClockAhead));
            self.logged.push(Refusal::ClockAhead);
        }

        // An older sender would take this remark for a lack of rights.
        let understands_remark = node.io.peers.speaks(from, Terms::V6);
        if taken.was_deleted_in_advance && understands_remark {
            self.remarks.push((at | TAKEN, EXAMINE_VERSION));
        }
        if taken.has_conflict {
            self.remarks.push((at | TAKEN, CONFLICT));
        }
        if taken.had_collected_writes {
            self.remarks.push((at | TAKEN, Refusal::Deleted));
        }
    }

    fn add_refused(
        &mut self,
        at: u32,
        item: &Item,
        refusal: Refusal,
        from: NodeId,
        node: &mut LocalNode,
    ) {
        self.remarks.push((at, refusal));
        self.logged.push(refusal);
        self.has_refusal = true;

        // This node now lacks a write of the sender, so the partition is no longer current.
        let io = &mut node.io;
        io.counts.items_refused += 1;
        io.lose_contact(from, item.key.position().partition());
        io.note_refused(from, item.key.clone(), Refuser::Us, refusal);
    }
}

/// Checks and merges one item.
fn receive_item(from: NodeId, item: &Item, node: &mut LocalNode) -> Result<TakenItem, Refusal> {
    let delta = admit_item(from, item, node)?;

    // The clock follows the timestamps unless they are too far ahead. The item is merged in both cases.
    let is_ahead = node.io.observe_timestamps(&delta);

    let arrival = Arrival::new(&item.key, &delta, DeltaOrigin::Push(from));
    let Some(accepted) = node.judge(arrival) else {
        // The item repeats a known deletion, of which the record may not be durable yet.
        let batch = node.io.journal.latest();
        return Ok(TakenItem {
            batch,
            ..TakenItem::default()
        });
    };

    // Planted bug: the item waits until all clocks have reached its timestamp.
    if is_ahead && planted(Bug::AheadRefused) {
        return Err(Refusal::ClockAhead);
    }

    let Ok(applied) = node.merge_accepted(&accepted) else {
        return Err(Refusal::Storage);
    };

    // Planted bug: the sketches for anti-entropy lack the writes that peers push.
    let position = item.key.position();
    if planted(Bug::PeersNotIndexed) {
        let index = &mut node.storage.index;
        index.replace(&position, Some(&applied.after), applied.before.as_ref());
    }

    // A node that is no replica holds a hint, or the sender has an outdated placement. In both cases,
    // the change still has to reach the replicas.
    let partition = position.partition();
    if applied.changed() && !node.holdings.is_replica(partition) {
        node.storage.index.touch(partition, node.io.now);
        node.queue_for_replicas(item.clone());
    }

    Ok(TakenItem {
        batch: applied.batch,
        is_ahead: is_ahead && applied.changed(),
        had_collected_writes: accepted.had_collected_writes,
        was_deleted_in_advance: accepted.was_deleted_in_advance,
        has_conflict: applied.had_value && applied.has_siblings && node.is_server(&from),
    })
}

/// Checks the sender's rights, the room and the limits for an item, and returns its delta.
fn admit_item(from: NodeId, item: &Item, node: &mut LocalNode) -> Result<Object, Refusal> {
    if !node.policies.rights.allow(&from, Right::Write, &item.key) {
        node.policies.rights.note_refused(from);
        return Err(Refusal::NotAllowed);
    }
    if node.io.journal.is_full() || room::check_item(item, node).is_err() {
        node.io.note_missed();
        return Err(Refusal::Storage);
    }
    if node.policies.is_strong(item.key.namespace()) {
        return Err(Refusal::Strong);
    }

    let delta = node.io.decode_object(&item.object);
    let delta = delta.ok_or(Refusal::Malformed)?;
    check_growth(item, &delta, node)?;
    Ok(delta)
}

/// Refuses an item that would grow an object beyond [`MERGED_FACTOR`] times the size limit. This margin
/// leaves room for concurrent writes, which each passed the limit on their own node.
fn check_growth(item: &Item, delta: &Object, node: &mut LocalNode) -> Result<(), Refusal> {
    let entry = node.storage.entry(&item.key.position(), &node.io);
    let stored_bytes = entry.map_or(0, |it| it.encoded_bytes());
    let fits = stored_bytes + item.object.len() <= MERGED_FACTOR * node.io.config.object_bytes_max;

    // A repeated item adds nothing, and its refusal would keep it in the sender's outbox for good.
    let is_repeated = || entry.is_some_and(|it| delta.delta_since(it.object.version()).is_none());
    if fits || is_repeated() {
        Ok(())
    } else {
        Err(Refusal::TooLarge)
    }
}
