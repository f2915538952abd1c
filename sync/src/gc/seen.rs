//! The exchange of seen writes between two nodes, as a part of their sync.

use std::collections::BTreeMap;

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::NodeId;

use crate::gc::leaves::settled_register;
use crate::gc::tombstones::Tombstones;
use crate::local_node::LocalNode;
use crate::message::deletions::SeenRecord;
use crate::message::{Message, RejectMessage, Step};
use crate::partitions::PartitionSet;
use crate::policy::tokens::Right;
use crate::storage::seen::ReportedSeen;

/// The state of seen writes during the sync of one set of partitions.
#[derive(Debug, Default)]
pub(crate) struct SeenByPeer {
    pub(super) round: u64,
    /// The last dot of this store when the sync began.
    pub(crate) last_dot: u64,
    /// The count of damages when the sync began.
    damages: u64,
    /// The partitions for which the peer was asked for its seen writes.
    asked: Partitions,
    told: BTreeMap<Partition, ReportedSeen>,
    pub(crate) is_told: bool,
    /// The writes that this store had seen when the sync began. It contains the partitions that
    /// this node hands off, and those in which tombstones are to be collected.
    pub(crate) own: Vec<SeenRecord>,
}

impl Tombstones {
    /// Starts to sync a set of partitions. Asks the peer for its seen writes where they are needed.
    pub(crate) fn ask_seen(
        &self,
        peer: NodeId,
        session: u64,
        set: &Partitions,
        node: &mut LocalNode,
    ) -> SeenByPeer {
        let last_dot = node.storage.last_dot();
        let damages = node.io.counts.damaged;
        if !node.io.is_connected(&peer) {
            return SeenByPeer {
                last_dot,
                damages,
                ..SeenByPeer::default()
            };
        }
        let is_filling = |partition: &Partition| {
            node.holdings.is_replica(*partition) && !node.holdings.is_complete(*partition)
        };
        let filling: Partitions = set.iter().filter(is_filling).collect();
        let due = self.due_with(&peer);
        let asked = &filling | &(&due & set);
        // With the objects that it lacks, the peer also receives the seen writes of this node. It
        // can then collect the same tombstones at the same time.
        let told = set
            .iter()
            .filter(|partition| !node.holdings.is_replica(*partition) || due.contains(*partition));
        let own = told.filter_map(|partition| {
            let seen = node.storage.seen_in(partition, &node.holdings);
            (!seen.context.is_empty()).then(|| seen.record(partition))
        });
        let mut own: Vec<SeenRecord> = own.collect();
        for partition in set.iter().filter(|it| !node.holdings.is_replica(*it)) {
            own.extend(node.storage.leaf_records(partition, peer, &mut node.io));
        }
        if !asked.is_empty() {
            let partitions = PartitionSet::halves(&asked, &filling);
            node.io
                .send_step(peer, session, Step::AskSeen { partitions });
        }
        SeenByPeer {
            round: self.round(),
            last_dot,
            damages,
            is_told: asked.is_empty(),
            asked,
            told: BTreeMap::new(),
            own,
        }
    }

    /// Handles the seen writes of a peer after a complete sync. This store has everything that the
    /// peer had seen when the sync began.
    pub(crate) fn receive_held(
        &mut self,
        from: NodeId,
        records: &[SeenRecord],
        node: &mut LocalNode,
    ) -> Result<(), RejectMessage> {
        for record in records {
            let seen = ReportedSeen::default().with(record, &node.io)?;
            let partition = record.place();
            // Some data may have been removed since the peer sent this message. Other replicas will
            // send the same writes again.
            let link = node.io.peers.links.get(&from);
            let has_all = |at: &Partition| {
                node.holdings.is_replica(*at)
                    && !node.holdings.is_doubted(*at)
                    && link.is_some_and(|link| !link.unseen.contains(*at))
            };
            let Some(partition) = partition.filter(has_all) else {
                continue;
            };
            let Some(seen) = believed(from, partition, seen, node) else {
                continue;
            };
            let has_forgotten = node.storage.join_seen(partition, &seen, &mut node.io);
            // Another replica repeats this report, also with each round of tombstone collection. A
            // node that hands off its copy does not, so its report is stored.
            let hands_over = !node.holdings.placement().holds(from, partition);
            if hands_over || has_forgotten {
                node.storage.record_seen(partition, &mut node.io);
            }
            if hands_over {
                self.note_handed(partition, node);
            }
        }
        Ok(())
    }
}

/// Returns the part of a report that counts.
///
/// A limited member could have the writes of others dropped by calling them seen. Only a gateway,
/// which is trusted with the settled writes of leaves anyway, counts, and only for its own store.
fn believed(
    from: NodeId,
    partition: Partition,
    report: ReportedSeen,
    node: &LocalNode,
) -> Option<ReportedSeen> {
    let (rights, stores) = (&node.policies.rights, &node.io.peers.stores);
    if !rights.are_limited(&from) {
        return Some(report);
    }
    let store = *stores.get(&from)?;
    let is_gateway = rights.allow(&from, Right::Write, &settled_register(store)?);
    // Each member publishes the id of its store itself.
    let is_own = stores.values().filter(|it| **it == store).count() == 1;
    (is_gateway && is_own).then_some(())?;
    let mut own = ReportedSeen::default();
    for (_, run) in report.members.runs().filter(|it| it.0 == store) {
        own.members.insert_run(store, run);
    }
    let known = node.storage.seen_in(partition, &node.holdings).context;
    let fits = node.io.version_limits().admit([&known, &own.members]);
    fits.then_some(own)
}

/// Reports the present seen writes of this node to a peer. The answers that follow on this
/// connection contain all of them.
pub(crate) fn answer_seen(from: NodeId, session: u64, asked: &PartitionSet, node: &mut LocalNode) {
    let filling = asked.second_half();
    let mut records = Vec::new();
    for partition in asked.first_half() {
        let seen = node.storage.seen_in(partition, &node.holdings);
        if filling.contains(partition) {
            records.extend(node.storage.leaf_records(partition, from, &mut node.io));
        }
        // A node that backfills the partition needs the record only if tombstones were
        // collected, since nothing else shows these deletions.
        if seen.context.is_empty() || (filling.contains(partition) && !seen.has_forgotten) {
            continue;
        }
        records.push(seen.record(partition));
    }
    let pages = pages_of(records, node.io.config.push_bytes_max);
    let count = pages.len();
    for (at, records) in pages.into_iter().enumerate() {
        let last = at + 1 == count;
        let step = Step::Seen { records, last };
        let message = Message::Reconcile { session, step };
        // A dot that is lost in a crash is drawn again for another write. The message therefore
        // waits until all dots are durable, so that no peer counts such a dot as seen.
        node.io.send_durable(from, message);
    }
}

/// Divides records into at least one page, because those of all partitions may exceed a message.
pub(super) fn pages_of(records: Vec<SeenRecord>, bytes_max: usize) -> Vec<Vec<SeenRecord>> {
    let (mut pages, mut page, mut bytes) = (Vec::new(), Vec::new(), 0);
    for record in records {
        bytes += record.context.len();
        if bytes > bytes_max && !page.is_empty() {
            pages.push(core::mem::take(&mut page));
            bytes = record.context.len();
        }
        page.push(record);
    }
    pages.push(page);
    pages
}

pub(crate) fn hear_seen(
    seen: &mut SeenByPeer,
    records: &[SeenRecord],
    node: &LocalNode,
) -> Result<(), RejectMessage> {
    for record in records {
        let partition = record.place();
        let partition = partition.filter(|partition| seen.asked.contains(*partition));
        let partition = partition.ok_or(RejectMessage::Unasked)?;
        let told = seen.told.remove(&partition).unwrap_or_default();
        seen.told.insert(partition, told.with(record, &node.io)?);
    }
    Ok(())
}

/// Handles the complete sync of a set. Adds the writes that the peer had seen, and returns the
/// partitions for which the peer has not reported them.
pub(crate) fn take_seen(set: &Partitions, seen: &SeenByPeer, node: &mut LocalNode) -> Partitions {
    // A sync that began before a damage has asked neither for the lost objects nor for the seen writes.
    let damaged = &node.damaged_after(seen.damages) & set;
    for (partition, told) in seen.told.iter().filter(|it| !damaged.contains(*it.0)) {
        if !set.contains(*partition) || !node.holdings.is_replica(*partition) {
            continue;
        }
        if node.storage.join_seen(*partition, told, &mut node.io) {
            node.storage.record_seen(*partition, &mut node.io);
        }
    }
    match seen.is_told {
        true => damaged,
        false => &seen.asked | &damaged,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::object_key;
    use crate::tests::{TestNode, key};

    #[test]
    fn a_sync_repairs_only_the_damages_from_before_its_start() {
        let mut node = TestNode::new(1, 1..=3).node;
        let mut positions = (0..u32::MAX).map(|it| key(&format!("a/{it}")).position());
        let first = positions.next().unwrap();
        let second = positions.find(|it| it.partition() == first.partition());
        let set = Partitions::from_iter([first.partition()]);
        node.found_damaged(&object_key(&first, 0));
        let seen = SeenByPeer {
            damages: node.io.counts.damaged,
            ..SeenByPeer::default()
        };
        node.found_damaged(&object_key(&first, 0));
        assert!(take_seen(&set, &seen, &mut node).is_empty());
        node.found_damaged(&object_key(&second.unwrap(), 0));
        assert_eq!(take_seen(&set, &seen, &mut node), set);
    }
}
