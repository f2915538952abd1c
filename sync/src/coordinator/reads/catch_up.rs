//! Reads and writes for clients that have seen a later version of a key than this node has.
//!
//! They have seen it on another node, or before this node lost its copy. All replicas are asked
//! repeatedly until one of them has the writes that the client has seen. These writes may still be
//! on their way to the replicas and to this node. This node may also have started a moment ago, and
//! have no connections yet.
//!
//! A read that needs a replica in backfill is repeated in the same way.

use meshwork_crdt::CausalContext;
use meshwork_membership::planted::{Bug, planted};

use crate::cache::Cache;
use crate::coordinator::Coordinator;
use crate::coordinator::reads::merge_own;
use crate::coordinator::reads::pending::{PendingRead, ReadPurpose};
use crate::coordinator::writes::fetches_from_quorum;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::request::{KeyChange, RequestId};

impl Coordinator {
    pub(crate) fn write_after(
        &mut self,
        id: RequestId,
        mut write: KeyChange,
        seen: CausalContext,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        let has = CausalContext::new();
        let is_strong = node.policies.is_strong(write.key.namespace());
        if is_strong || !lacks(&write.key, &has, &seen, node, cache) {
            return self.change(id, write, node, cache);
        }

        let position = write.key.position();
        write.level = node.write_level(write.level, &position);
        let needs_quorum = fetches_from_quorum(&write, node);

        let (key, timeout) = (write.key.clone(), write.timeout);
        let patience = timeout.min(node.io.config.patience);
        let purpose = ReadPurpose::BeforeWrite {
            id,
            deadline: node.io.now + timeout,
            write: Box::new(write),
        };
        let mut pending = PendingRead::new(key, has, purpose, 1);
        pending.seen = seen;
        if needs_quorum {
            pending.await_quorum(node);
        }
        merge_own(&mut pending, node, cache);
        self.ask(pending, patience, node);
    }

    /// Checks the read again. By now, this node or the replicas that have answered may have the
    /// writes that the client has seen, or complete copies.
    pub(super) fn look_again(&mut self, id: u64, node: &mut LocalNode, cache: &mut Cache) {
        let is_early = |read: &PendingRead| !read.seen.is_empty() || read.waits_for_backfill();
        if !self.reads.get(&id).is_some_and(is_early) {
            return;
        }
        let Some(mut pending) = self.reads.remove(&id) else {
            return;
        };
        let answered = core::mem::take(&mut pending.versions);
        pending.asked.retain(|node| !answered.contains_key(node));
        pending.answered = 0;
        merge_own(&mut pending, node, cache);
        let wait = node.io.config.hedge_after;
        pending.hedge_at = node.io.set_timer_in(wait, Timer::Hedge(id));
        let is_answered = pending.is_answered();
        self.reads.insert(id, pending);
        if is_answered {
            self.end_read(id, node, cache);
        }
    }
}

/// Whether this node lacks writes of a key that the client has seen.
pub(super) fn lacks(
    key: &Key,
    has: &CausalContext,
    seen: &CausalContext,
    node: &mut LocalNode,
    cache: &mut Cache,
) -> bool {
    // Planted bug: a client that comes from another node is shown the present copy, even if it
    // is older.
    if seen.is_empty() || has.is_superset(seen) || planted(Bug::SessionForgotten) {
        return false;
    }
    let position = key.position();
    let shown = cache.shown(&position, node);
    !shown.is_ok_and(|(object, _)| {
        let mut has = has.clone();
        has.join(object.version());
        let partition = position.partition();
        if node.holdings.is_whole(partition) {
            has.join(&node.storage.forgotten_among(partition, seen, &node.io));
        }
        has.join(&cache.seen.of(&key.into(), partition));
        has.has_writes_of(seen)
    })
}
