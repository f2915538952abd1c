//! The coordinator of writes.
//!
//! 1. [`Coordinator::change`] runs the [checks](super::write_checks) that need no object.
//! 2. If this node may lack a part of the key, it fetches that part from the replicas.
//! 3. An operation becomes a delta in a [draft](super::drafts). A submission brings its own delta.
//! 4. The delta is checked, [merged](crate::merge), and queued for the other replicas, in one batch.
//! 5. The answer waits for their [acknowledgements](super::acknowledgements).
//!
//! The [writes of the node itself](super::own_writes) have no client, and take only the steps 3 and 4.

use core::time::Duration;

use meshwork_crdt::{CausalContext, Dot, Object};
use meshwork_membership::NodeId;

use crate::cache::Cache;
use crate::coordinator::admission::check_schema_and_quota;
use crate::coordinator::drafts::{DraftedWrite, KeyKnowledge, draft_write};
use crate::coordinator::reads::pending::{FetchOutcome, PendingRead, ReadPurpose};
use crate::coordinator::waiting::Postponed;
use crate::coordinator::write_checks::{check_request, check_submission};
use crate::coordinator::{Coordinator, room};
use crate::history::renewals::deadline_of_parts;
use crate::key::Key;
use crate::local_node::{CopyQuality, LocalNode};
use crate::merge::FailedMerge;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::Item;
use crate::quota::verdict::Author;
use crate::request::lifetime::Expires;
use crate::request::work::Work;
use crate::request::{KeyChange, Level, RequestId, WriteError};
use crate::storage::objects::CachedObject;

/// A write that this node has merged.
#[derive(Clone, Copy, Debug)]
pub(super) struct AppliedWrite {
    /// The dot of the last operation. Its counter is 0 if this store has drawn no dot.
    pub(super) dot: Dot,
    /// The number of the delta in the outbox, unless there is nothing to send or no other replica.
    pub(super) queued: Option<u64>,
}

impl Coordinator {
    /// Begins a write. Its result leaves as an `Output::Written` with this `id`.
    pub(crate) fn change(
        &mut self,
        id: RequestId,
        mut write: KeyChange,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        if let Err(error) = check_request(&write, self.requests(), node) {
            return self.refuse_write(id, write, error, node);
        }

        let position = write.key.position();
        write.level = node.write_level(write.level, &position);

        if fetches_from_quorum(&write, node) && node.holdings.is_replica(position.partition()) {
            let timeout = node.quorum_patience(&position).min(write.timeout);
            return self.fetch_before(id, write, timeout, node, cache);
        }

        let quality = node.quality(position.partition());
        let reaches_replica = node.reaches_any(&position);

        if reaches_replica && needs_fetch(&write, quality, node, cache) {
            // The fetch has a short limit of its own, so that a slow replica delays a put only briefly.
            let replicas = node.holdings.replicas(&position);
            let fetch_timeout = node.io.long_enough(node.io.config.fetch_timeout, replicas);
            let timeout = fetch_timeout.min(write.timeout);
            return self.fetch_before(id, write, timeout, node, cache);
        }

        // A node that reaches a replica and needs no fetch is a replica itself, or a complete mirror.
        // The call has no effect on a replica.
        if reaches_replica {
            cache.mark_copy_complete(&position, node);
        }

        match self.apply(&write, &self.author(id, &write), quality, node, cache) {
            // The write has found nothing to change here, so it cannot succeed without the state of
            // the replicas. This fetch may therefore take the whole timeout.
            Err(WriteError::NotHere) if reaches_replica => {
                let timeout = write.timeout;
                self.fetch_before(id, write, timeout, node, cache);
            }
            applied => self.answer_write(id, write, applied, node),
        }
    }

    /// Runs the checks of the request, the size and the room for a submission to a key with the state
    /// `object`, and changes nothing. It checks neither schemas nor quotas. The upload of a leaf uses it
    /// to judge a change before the merge.
    pub(crate) fn precheck_submission(
        &self,
        write: &KeyChange,
        object: &Object,
        node: &LocalNode,
    ) -> Result<(), WriteError> {
        check_request(write, self.requests(), node)?;

        // An operation has no delta before it runs.
        let Work::Merge(delta) = &write.work else {
            return Ok(());
        };

        // The object need not be the stored one, so its size is unknown.
        let stored_bytes = None;
        check_submission(&write.key, object, stored_bytes, delta, node)
    }

    /// Asks the replicas for the writes that this node lacks. [`Self::fetched`] continues the write.
    fn fetch_before(
        &mut self,
        id: RequestId,
        write: KeyChange,
        timeout: Duration,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        let key = write.key.clone();
        let position = key.position();

        // An unreadable object is fetched whole.
        let shown = cache.shown(&position, node);
        let have = match shown {
            Ok((object, _batch)) => object.version().clone(),
            Err(_unreadable) => CausalContext::new(),
        };

        let needs_quorum = fetches_from_quorum(&write, node);
        let purpose = ReadPurpose::BeforeWrite {
            id,
            deadline: node.io.now + write.timeout,
            write: Box::new(write),
        };

        // One answer from a current replica is enough. Without such a replica, a majority has to answer,
        // and a complete replica counts as the first answer itself.
        let current_answers = 1;
        let mut fetch = PendingRead::new(key, have, purpose, current_answers);
        fetch.quorum = node.quorum(&position);
        if needs_quorum {
            fetch.await_quorum(node);
        }
        fetch.answered = usize::from(node.holdings.is_whole(position.partition()));
        self.ask(fetch, timeout, node);
    }

    /// Continues a write after its fetch has ended. `found` has the writes that this node lacked.
    pub(super) fn fetched(
        &mut self,
        id: RequestId,
        write: KeyChange,
        (found, outcome): (&Object, FetchOutcome),
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        if let Err(full) = room::check_fetched(found, node) {
            return self.refuse_write(id, write, full.into(), node);
        }

        // A cached copy becomes the stored object first, so that the answers are joined with it. A
        // failure of the store recurs in `apply`, which reports it.
        let position = write.key.position();
        drop(cache.wake_copy(&position, node));
        if !found.version().is_empty() {
            drop(node.merge(Arrival::new(&write.key, found, DeltaOrigin::Answer)));
        }

        let quality = match outcome {
            FetchOutcome::Complete => {
                cache.mark_copy_complete(&position, node);
                CopyQuality::Current
            }
            // The answers lack writes that the client has seen.
            FetchOutcome::Stale => CopyQuality::Incomplete,
            FetchOutcome::Partial | FetchOutcome::Unanswered => node.quality(position.partition()),
        };

        // Rights, room and connections may have changed during the fetch.
        if let Err(error) = check_request(&write, self.requests(), node) {
            return self.refuse_write(id, write, error, node);
        }

        // A replica that has not answered yet is waited for until the timeout of the write ends.
        let may_wait = outcome == FetchOutcome::Unanswered && !write.timeout.is_zero();
        match self.apply(&write, &self.author(id, &write), quality, node, cache) {
            Err(WriteError::NotHere) if may_wait && node.reaches_any(&position) => {
                let timeout = write.timeout;
                self.fetch_before(id, write, timeout, node, cache);
            }
            applied => self.answer_write(id, write, applied, node),
        }
    }

    /// Merges a write on this node, and queues it for the other replicas.
    ///
    /// Fails with [`WriteError::NotHere`] if the write finds nothing to change, although other nodes
    /// may have the value or the element that it changes.
    pub(super) fn apply(
        &mut self,
        write: &KeyChange,
        author: &Author,
        quality: CopyQuality,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) -> Result<AppliedWrite, WriteError> {
        let position = write.key.position();

        // A client's function can trust an old state of the key, but not the lack of any state.
        let reads_known_state = write.work.reads_value() && cache.is_here(&position, node);

        // The write builds on the cached copy of its key, if there is one.
        cache.wake_copy(&position, node)?;

        if let Work::Merge(delta) = &write.work {
            return submit(&write.key, delta, author, node, cache);
        }

        let knowledge = KeyKnowledge {
            quality,
            reads_known_state,
        };
        match draft_write(write, author, knowledge, &self.merges, node)? {
            Some(drafted) => commit(write, drafted, node, cache),
            None => Ok(AppliedWrite::without_effect(node)),
        }
    }

    /// Waits for the replicas of a merged write, or refuses a failed one.
    fn answer_write(
        &mut self,
        id: RequestId,
        write: KeyChange,
        applied: Result<AppliedWrite, WriteError>,
        node: &mut LocalNode,
    ) {
        match applied {
            Ok(AppliedWrite { dot, queued }) => self.await_replicas(id, &write, dot, queued, node),
            Err(error) => self.refuse_write(id, write, error, node),
        }
    }

    /// Refuses a write, or lets it wait if the cause may pass before its timeout.
    fn refuse_write(
        &mut self,
        id: RequestId,
        write: KeyChange,
        error: WriteError,
        node: &mut LocalNode,
    ) {
        self.refuse_or_wait(id, Postponed::Write(Box::new(write), error), node);
    }
}

impl AppliedWrite {
    const fn without_effect(node: &LocalNode) -> Self {
        Self {
            dot: node.storage.no_dot(),
            queued: None,
        }
    }
}

/// Whether a write has to see the writes that other servers have acknowledged.
pub(super) fn fetches_from_quorum(write: &KeyChange, node: &LocalNode) -> bool {
    !write.work.needs_no_state()
        && node.read_level(write.level, &write.key.position()) == Level::Auto
}

/// Whether a write has to see the state of the replicas first, so that it replaces their values.
fn needs_fetch(write: &KeyChange, quality: CopyQuality, node: &LocalNode, cache: &Cache) -> bool {
    if node.holdings.is_replica(write.key.position().partition()) {
        return replica_needs_fetch(write, quality, node);
    }

    // A mirror with neighbours skips the fetch if the replicas are distant or silent, so that the
    // neighbours receive the write at once.
    let serves_neighbours = write.level <= Level::Any && cache.writes_alone(&write.key, node);
    !serves_neighbours && !is_put_on_current_mirror(write, node, cache)
}

/// Whether a replica has to fetch. It receives all writes anyway, so it fetches only if it may have
/// missed some that this write depends on.
fn replica_needs_fetch(write: &KeyChange, quality: CopyQuality, node: &LocalNode) -> bool {
    let reads_key = write.work.reads_value() || write.expires == Expires::KEEP;
    let may_read_old_state = reads_key && quality < CopyQuality::Current;

    // A replica that has refused writes for lack of room would delete only a part of the key.
    let may_delete_too_little = write.work.is_deletion() && node.io.lags();
    may_read_old_state || may_delete_too_little
}

/// Whether a put may trust this node's mirror, which saves a round trip to distant replicas. Like a
/// replica, such a mirror lacks only the writes that are on their way.
fn is_put_on_current_mirror(write: &KeyChange, node: &LocalNode, cache: &Cache) -> bool {
    if !write.work.is_put() || cache.has_backlog() {
        return false;
    }

    // A near replica answers a fetch at once, so there would be nothing to save.
    let io = &node.io;
    let position = write.key.position();
    let replicas = node.holdings.replicas(&position);
    let are_all_distant = replicas.iter().all(|it| io.peers.is_distant(*it));

    // On a busy line, the reports of changes would wait behind other data.
    let is_line_idle =
        |peer: &NodeId| io.peers.flow(peer).receiving_at + io.config.patience < io.now;

    are_all_distant
        && replicas.iter().all(is_line_idle)
        && cache.mirrors_currently(&write.key, node)
}

/// Merges the delta of a drafted write, which can no longer be refused, and queues it.
fn commit(
    write: &KeyChange,
    drafted: DraftedWrite,
    node: &mut LocalNode,
    cache: &mut Cache,
) -> Result<AppliedWrite, WriteError> {
    let DraftedWrite {
        object,
        delta,
        dot,
        last_dot,
        expires_ms,
    } = drafted;
    let position = write.key.position();

    // A write to an expiring counter or collection renews its older parts. They are at risk until a
    // replica has the write, because the replicas would delete them at the old deadline.
    let old_deadline_ms =
        deadline_of_parts(&object, &node.io).filter(|_| !write.work.is_deletion());

    // If this store turns out to be rolled back, the repair needs the writes that no peer has witnessed.
    node.witnesses
        .note_write(position, [&object, &delta], last_dot, &mut node.io);

    // With a second reference, the join would have to clone the object.
    drop(object);
    let last_counter = last_dot.counter;
    let origin = DeltaOrigin::Write {
        last_dot: last_counter,
    };
    node.merge(Arrival::new(&write.key, &delta, origin))?;

    // A node without a complete copy of the partition records the write as seen (`storage::seen`).
    // After the handoff, the replicas can then tell a deleted write from a missing one.
    let partition = position.partition();
    node.storage
        .note_own(partition, last_counter, &mut node.io, &mut node.holdings);

    let queued = queue_write(&write.key, &delta, node, cache);

    // The renewal stays pending until the replicas acknowledge this delta of the outbox.
    if let (Some(old_deadline_ms), Some(seq)) = (old_deadline_ms, queued) {
        node.renewals
            .begin(position, seq, old_deadline_ms, expires_ms, &mut node.io);
    }
    Ok(AppliedWrite { dot, queued })
}

/// Merges the delta of another writer, such as a leaf, a linked mesh or a restore, and queues it.
fn submit(
    key: &Key,
    delta: &Object,
    author: &Author,
    node: &mut LocalNode,
    cache: &mut Cache,
) -> Result<AppliedWrite, WriteError> {
    node.io.follow_timestamps(delta);

    // The verdict comes first, because writes that were deleted since must not count for a limit.
    let Some(accepted) = node.judge(Arrival::new(key, delta, DeltaOrigin::Submission)) else {
        return Ok(AppliedWrite::without_effect(node));
    };
    let delta = &*accepted.delta;

    let position = key.position();
    let shown = cache.shown(&position, node);
    let (object, _) = shown.map_err(|error| FailedMerge::of_read(error, &mut node.io))?;
    let stored_bytes = node
        .storage
        .cached(&position)
        .map(CachedObject::encoded_bytes);
    check_submission(key, &object, stored_bytes, delta, node)?;
    check_schema_and_quota(author, key, [&object, delta], &mut node.io)?;

    // With a second reference, the join would have to clone the object.
    drop(object);
    node.merge_accepted(&accepted)?;

    Ok(AppliedWrite {
        dot: node.storage.no_dot(),
        queued: queue_write(key, delta, node, cache),
    })
}

/// Counts a merged write, and queues its delta for the other replicas. Returns its number in the
/// outbox, unless this node is the only replica.
fn queue_write(key: &Key, delta: &Object, node: &mut LocalNode, cache: &mut Cache) -> Option<u64> {
    let position = key.position();
    let partition = position.partition();
    node.io.counts.writes += 1;

    // A node that is no replica keeps the object for a while after each use, as a cached copy.
    if !node.holdings.is_replica(partition) {
        node.storage.index.touch(partition, node.io.now);
        cache.copy_written(&position);
    }

    let others = node.holdings.others(partition);
    if others.is_empty() {
        return None;
    }

    let item = Item {
        key: key.clone(),
        object: delta.encode(),
    };
    let seq = node.delivery.queue(item, others, &mut node.io);

    // Hinted handoff: other nodes hold the delta for a replica that is offline.
    node.delivery.lend(seq, &node.io, &node.holdings);
    Some(seq)
}

#[cfg(test)]
mod tests;
