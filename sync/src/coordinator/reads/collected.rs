//! Keeps deleted writes out of an answer after their tombstones were collected.
//!
//! A replica sends the seen writes of members with each answer. Of the writes of leaves, it sends
//! only those that the question has named. If an old copy turns up later, the read asks again.

use meshwork_crdt::{CausalContext, Object};
use meshwork_dht::Partition;
use meshwork_membership::NodeId;

use crate::cache::Cache;
use crate::coordinator::Coordinator;
use crate::coordinator::reads::pending::PendingRead;
use crate::local_node::LocalNode;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::merge::collected::{collected_writes, tombstone_version, without_deleted};
use crate::merge::verdict::{KeyState, judge};
use crate::message::flags::{COLLECTED, without_flags};
use crate::message::{Message, RejectMessage};

impl Coordinator {
    /// Handles the seen writes of a partition, which a replica sends with its answer or on request.
    pub(crate) fn receive_forgotten(
        &mut self,
        from: NodeId,
        id: u64,
        seen: &[u8],
        node: &mut LocalNode,
        cache: &mut Cache,
    ) -> Result<(), RejectMessage> {
        let seen = node.io.decode_context(seen)?;
        // The answer may belong to a read that has ended, which is not an error.
        let pending = self.reads.get_mut(&without_flags(id));
        let Some(pending) = pending.filter(|pending| pending.asked.contains(&from)) else {
            return Ok(());
        };
        if id & COLLECTED == 0 {
            pending.forgotten.insert(from, seen);
        } else if let Some(asked) = pending.checking.remove(&from) {
            pending.forgotten.entry(from).or_default().join(&seen);
            pending.checked.entry(from).or_default().join(&asked);
            self.continue_read(without_flags(id), node, cache);
        }
        Ok(())
    }
}

impl PendingRead {
    /// Asks the replicas that lack writes of leaves whether they have collected them. Returns
    /// whether the read waits for such an answer.
    pub(super) fn ask_collected(&mut self, id: u64, node: &mut LocalNode, cache: &Cache) -> bool {
        if self.forgotten.is_empty() || !node.policies.has_leaves(self.key.namespace()) {
            return false;
        }
        let mut known = self.merged_version();
        known.join(&self.seen);
        known.join(&cache.resting_version(&self.key, node).unwrap_or_default());
        // Each complete replica has either the tombstone or the seen writes, so one verdict is enough.
        let answered = self
            .forgotten
            .keys()
            .filter(|it| self.versions.contains_key(it));
        let mut open = known.clone();
        for peer in answered.clone() {
            let judged = self
                .versions
                .get(peer)
                .into_iter()
                .chain(self.checked.get(peer));
            judged.for_each(|it| open.subtract(it));
        }
        if open.replicas().all(|it| node.io.peers.has_store(&it)) {
            self.checking.clear();
            return false;
        }
        for peer in answered {
            if node.io.is_connected(peer) && !self.checking.contains_key(peer) {
                let (id, key, have) = (id | COLLECTED, self.key.clone(), known.encode());
                node.io.send(*peer, Message::Get { id, key, have });
                self.checking.insert(*peer, open.clone());
            }
        }
        !self.checking.is_empty()
    }
}

/// The writes in a client's version that were deleted since, and that no longer have a
/// tombstone on this node.
pub(super) fn gone_since(
    partition: Partition,
    since: &CausalContext,
    version: &CausalContext,
    node: &LocalNode,
) -> CausalContext {
    if version.is_superset(since) || !node.holdings.is_whole(partition) {
        return CausalContext::new();
    }
    let mut gone = node.storage.forgotten_among(partition, since, &node.io);
    gone.subtract(version);
    gone
}

/// Returns the part that a client lacks, together with the deletion of writes that only the client
/// still has.
pub(super) fn with_gone(missing: Option<Object>, gone: CausalContext) -> Object {
    let mut missing = missing.unwrap_or_default();
    if !gone.is_empty() {
        missing.join(&Object::deleted(gone));
    }
    missing
}

/// Removes deleted writes from the answer, because some of the merged copies may be old.
pub(super) fn take_out_deleted(pending: &mut PendingRead, node: &mut LocalNode, cache: &mut Cache) {
    for deleted in pending.deleted() {
        let deletion = tombstone_version(&pending.key, &pending.merged, &deleted, &node.policies);
        if let Some(left) = without_deleted(&pending.merged, &deletion) {
            pending.merged = left;
        }
        cache.bury_copy(&pending.key, &deleted, node);
    }

    // This node may be a replica that has seen more deletions than the replicas that were asked.
    let arrival = Arrival::new(&pending.key, &pending.merged, DeltaOrigin::Answer);
    let state = KeyState {
        object: None,
        is_stored: false,
        collected: collected_writes(arrival, node),
    };
    if let Some(accepted) = judge(arrival, state, &node.mesh_view())
        && accepted.had_collected_writes
    {
        pending.merged = accepted.delta.into_owned();
    }
}
