//! The coordinator of writes.
//!
//! It merges a write, and queues the delta for the other replicas. The answer then waits for their
//! [acknowledgements](super::acknowledgements).

use core::time::Duration;

use meshwork_crdt::internals::begin_after_expiry;
use meshwork_crdt::{ApplyOp, CausalContext, Dot, Draft, EditSequence, Object, Stamp};
use meshwork_dht::Position;
use meshwork_membership::NodeId;

use crate::cache::Cache;
use crate::coordinator::admission::judge;
use crate::coordinator::reads::pending::{Asked, PendingRead, ReadPurpose};
use crate::coordinator::waiting::Postponed;
use crate::coordinator::{Coordinator, room};
use crate::entry_id::changes_entry;
use crate::forgery::{names_dot, unforged_dot};
use crate::history::renewals::deadline_of_parts;
use crate::key::Key;
use crate::local_node::{CopyQuality, LocalNode};
use crate::merge::FailedMerge;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::Item;
use crate::message::policy::is_own;
use crate::output::Output;
use crate::policy::erasures::ErasureState;
use crate::policy::namespaces::is_kept_by_nodes;
use crate::policy::tokens::Right;
use crate::quota::verdict::Author;
use crate::request::lifetime::Expires;
use crate::request::work::Work;
use crate::request::{KeyChange, Level, RequestId, WriteError};
use crate::storage::objects::CachedObject;
use crate::store::ReadStore;

/// Whether a change has no effect because its subject does not exist in this copy.
fn finds_nothing(done: &Result<(), ApplyOp>, draft: &Draft<'_>) -> bool {
    match done {
        Ok(()) => !draft.has_effect(),
        Err(ApplyOp::Sequence(EditSequence::NoElement(_)) | ApplyOp::NoRights(_)) => true,
        Err(error) => *error == ApplyOp::MissingRecord,
    }
}

impl Coordinator {
    pub(crate) fn change(
        &mut self,
        id: RequestId,
        write: KeyChange,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        if let Err(error) = self.admit(&write, node) {
            return self.refuse_write(id, write, error, node);
        }
        let position = write.key.position();
        let is_replica = node.holdings.is_replica(position.partition());
        let reaches = node.reaches_any(&position);
        let here = node.quality(position.partition());
        let is_short = (write.work.looks() || write.expires == Expires::KEEP)
            && here < CopyQuality::Current
            || write.work.is_deletion() && node.io.lags();
        let is_alone =
            write.level <= Level::Any && !is_replica && cache.writes_alone(&write.key, node);
        if reaches && (!is_replica || is_short) && !is_alone && !is_mirrored(&write, node, cache) {
            let replicas = node.holdings.replicas(&position);
            let timeout = node.io.long_enough(node.io.config.fetch_timeout, replicas);
            let timeout = timeout.min(write.timeout);
            return self.fetch_before(id, write, timeout, node, cache);
        }
        if reaches {
            cache.know_whole(&position, node);
        }
        match self.apply(&write, &self.author(id, &write), here, node, cache) {
            Err(WriteError::NotHere) if reaches => {
                let timeout = write.timeout;
                self.fetch_before(id, write, timeout, node, cache);
            }
            applied => self.applied(id, write, applied, node),
        }
    }

    /// Runs the checks for merging a delta into an object, and changes nothing.
    pub(crate) fn check_merge(
        &self,
        write: &KeyChange,
        object: &Object,
        node: &LocalNode,
    ) -> Result<(), WriteError> {
        self.admit(write, node)?;
        let Work::Merge(delta) = &write.work else {
            return Ok(());
        };
        check_fits(&write.key, object, None, delta, node)
    }

    fn admit(&self, write: &KeyChange, node: &LocalNode) -> Result<(), WriteError> {
        if !node.io.takes_writes {
            return Err(WriteError::Leaving);
        }
        let namespace = write.key.namespace();
        if node.policies.is_strong(namespace) {
            let namespace = namespace.to_owned();
            return Err(WriteError::Strong { namespace });
        }
        if node.policies.has_claims(namespace) && !write.work.is_decision() {
            let namespace = namespace.to_owned();
            return Err(WriteError::Claims { namespace });
        }
        let allowed = node
            .policies
            .rights
            .check(&node.io.me, Right::Write, &write.key);
        allowed.map_err(|may| WriteError::NotAllowed { may })?;
        check_open(write, node)?;
        // Keys that an earlier release has accepted there may still be deleted.
        let is_reserved = is_own(namespace) && !is_kept_by_nodes(namespace);
        if is_reserved && !write.work.is_deletion() {
            let namespace = namespace.to_owned();
            return Err(WriteError::Reserved { namespace });
        }
        room::check_before(write, node)?;
        if self.requests() >= node.io.config.requests_max || node.io.journal.is_full() {
            return Err(WriteError::Busy);
        }
        check_brought(write.work.bytes(), node)?;
        let position = write.key.position();
        let needed = write
            .level
            .needed(node.holdings.replicas(&position).len().max(1));
        let reachable = node.reachable(&position);
        if reachable < needed {
            return Err(WriteError::Unavailable { reachable, needed });
        }
        // A node that has just joined and knows no other member is not a quorum.
        let factor = node.io.config.replication_factor;
        let needed = write.level.needed(factor);
        if is_newcomer(&position, node) && needed > 1 {
            let reachable = 0;
            return Err(WriteError::Unavailable { reachable, needed });
        }
        Ok(())
    }

    fn fetch_before(
        &mut self,
        id: RequestId,
        write: KeyChange,
        timeout: Duration,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        let have = match cache.shown(&write.key.position(), node) {
            Ok((object, _)) => object.version().clone(),
            Err(_) => CausalContext::default(),
        };
        let key = write.key.clone();
        let purpose = ReadPurpose::BeforeWrite {
            id,
            deadline: node.io.now + write.timeout,
            write: Box::new(write),
        };
        let position = key.position();
        let replicas = node.holdings.replicas(&position).len();
        let answered = usize::from(node.holdings.is_whole(position.partition()));
        let mut pending = PendingRead::new(key, have, purpose, 1);
        pending.quorum = Level::Quorum.needed(replicas);
        pending.answered = answered;
        self.ask(pending, timeout, node);
    }

    /// Continues a write after the missing part of the key was fetched, or could not be.
    pub(super) fn fetched(
        &mut self,
        id: RequestId,
        write: KeyChange,
        (found, asked): (&Object, Asked),
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        if let Err(full) = room::check_fetched(found, node) {
            return self.refuse_write(id, write, full.into(), node);
        }
        drop(cache.wake_copy(&write.key.position(), node));
        if !found.version().is_empty() {
            drop(node.merge(Arrival::new(&write.key, found, DeltaOrigin::Answer)));
        }
        if asked == Asked::Whole {
            cache.know_whole(&write.key.position(), node);
        }
        // Conditions may have changed since the write was admitted.
        if let Err(error) = self.admit(&write, node) {
            return self.refuse_write(id, write, error, node);
        }
        let position = write.key.position();
        let here = match asked {
            Asked::Whole => CopyQuality::Current,
            Asked::Behind => CopyQuality::Incomplete,
            Asked::Some | Asked::Nobody => node.quality(position.partition()),
        };
        let again = asked == Asked::Nobody && !write.timeout.is_zero();
        match self.apply(&write, &self.author(id, &write), here, node, cache) {
            // A slow replica is waited for until the timeout ends.
            Err(WriteError::NotHere) if again && node.reaches_any(&position) => {
                let timeout = write.timeout;
                self.fetch_before(id, write, timeout, node, cache);
            }
            applied => self.applied(id, write, applied, node),
        }
    }

    fn refuse_write(
        &mut self,
        id: RequestId,
        write: KeyChange,
        error: WriteError,
        node: &mut LocalNode,
    ) {
        self.refuse_or_wait(id, Postponed::Write(Box::new(write), error), node);
    }

    fn applied(
        &mut self,
        id: RequestId,
        write: KeyChange,
        applied: Result<(Dot, Option<u64>), WriteError>,
        node: &mut LocalNode,
    ) {
        match applied {
            Ok((dot, seq)) => self.await_replicas(id, &write, dot, seq, node),
            Err(error) => self.refuse_write(id, write, error, node),
        }
    }

    /// Merges the change into this node's copy and queues it for the replicas. Returns its last
    /// dot, and its number in the outbox if there are other replicas.
    ///
    /// If this node has only a part of the key, a removal that finds nothing is refused, because
    /// other nodes may have the element.
    pub(super) fn apply(
        &mut self,
        change @ KeyChange { key, work, .. }: &KeyChange,
        author: &Author,
        here: CopyQuality,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) -> Result<(Dot, Option<u64>), WriteError> {
        let position = key.position();
        let is_here = work.looks() && cache.is_here(&position, node);
        cache.wake_copy(&position, node)?;
        if let Work::Merge(delta) = work {
            // This node's clock advances with the timestamps of the object, as it does with those
            // of peers.
            let _is_ahead: bool = node.io.is_ahead(delta);
            return submit(key, delta, author, node, cache);
        }
        let (object, written, bytes) = match node.storage.load(&position, &node.io) {
            Ok(Some(it)) => (it.object.clone(), it.mark.written, it.encoded_bytes()),
            Ok(None) => (Object::new().into(), None, 0),
            Err(error) => return Err(write_error(error, node)),
        };
        let first = first_stamp(change, &object, written, here, node);
        let expires_ms = deadline_ms(change, &object, node)?;
        let mut draft = Draft::new(&object, first, &self.merges);
        if !work.is_deletion() && node.io.is_expired(&object) {
            begin_after_expiry(&mut draft)?;
        }
        let done = work.carry_out(&mut draft);
        // A function that has read an existing value and changed nothing has succeeded, even if the
        // value may be outdated.
        let has_looked = work.looks() && done.is_ok() && draft.operations() == 0 && is_here;
        let in_vain = here < CopyQuality::Current && finds_nothing(&done, &draft) && !has_looked;
        // An inserted element of a list is named by the dot of its operation, which the dot of a
        // deadline follows.
        let counter = draft.next_dot().counter - 1;
        if let Some(expires_ms) = expires_ms.filter(|_| draft.operations() > 0) {
            draft.expire(expires_ms)?;
        }
        let dot = node.storage.draw_until(draft.next_dot());
        if in_vain {
            return Err(WriteError::NotHere);
        }
        done?;
        if draft.operations() == 0 {
            return Ok((Dot::new(dot.replica, 0), None));
        }
        if changes_entry(key, &object, &draft) && !work.is_decision() {
            return Err(WriteError::WrittenOnce);
        }
        let (brought, delta) = (draft.bytes(), draft.into_delta());
        check_write(work, [&object, &delta], [bytes, brought], node)?;
        room::check_delta(key, [&object, &delta], brought, node)?;
        judge(author, key, [&object, &delta], &mut node.io)?;
        if expires_ms.is_none() && ends_lifetime(change, &object, node) {
            node.io.output(Output::LifetimeEnded {
                dot: Dot::new(first.dot.replica, counter),
            });
        }
        let old_ms = deadline_of_parts(&object, &node.io).filter(|_| !work.is_deletion());
        node.witnesses
            .note_write(position, [&object, &delta], dot, &mut node.io);
        drop(object);
        let last_dot = dot.counter;
        node.merge(Arrival::new(key, &delta, DeltaOrigin::Write { last_dot }))?;
        node.storage.note_own(
            position.partition(),
            dot.counter,
            &mut node.io,
            &mut node.holdings,
        );
        let seq = hand_on(key, &delta, node, cache);
        if let Some((old_ms, seq)) = old_ms.zip(seq) {
            node.renewals
                .begin(position, seq, old_ms, expires_ms, &mut node.io);
        }
        Ok((Dot::new(first.dot.replica, counter), seq))
    }
}

/// Returns the stamp of the first operation, with an alias if the version is [forged](crate::forgery).
fn first_stamp(
    KeyChange { key, work, .. }: &KeyChange,
    object: &Object,
    mut written: Option<u64>,
    here: CopyQuality,
    node: &mut LocalNode,
) -> Stamp {
    let mut dot = node.storage.free_dot();
    if names_dot(object, dot) && node.policies.may_be_forged(key) {
        dot = unforged_dot(key, object, dot);
        // A partial copy may lack writes of the alias, which a claim would delete.
        let last = object.version().max_of(dot.replica);
        written = (written.is_some() && last > 0 && here == CopyQuality::Current).then_some(last);
    }
    Stamp {
        dot,
        claim_after: written.map(|written| node.storage.claim_after(written)),
        hlc: work.stamp(node.io.next_stamp()),
    }
}

/// Runs the last checks of a write. After the merge, it can no longer be refused.
fn check_write(
    work: &Work,
    [object, delta]: [&Object; 2],
    [bytes, brought]: [usize; 2],
    node: &LocalNode,
) -> Result<(), WriteError> {
    check_brought(brought, node)?;
    node.io.version_limits().check(object, delta)?;
    if bytes + brought > node.io.config.object_bytes_max && !work.is_deletion() {
        check_size(object, delta, node)?;
    }
    Ok(())
}

/// Whether a write without a deadline removes that of its key, although its caller did not ask for it.
fn ends_lifetime(change: &KeyChange, object: &Object, node: &LocalNode) -> bool {
    let unasked = || {
        if node.io.is_expired(object) {
            Expires::KEEP
        } else {
            Expires::AsItsNamespace
        }
    };
    object.expires_ms().is_some()
        && object.has_value()
        && !change.work.is_deletion()
        && change.expires == unasked()
}

/// Whether a put saves its fetch from distant replicas, because a mirror has the present value.
/// Like a replica, the mirror lacks only writes that are on their way. A backlog may delay these.
fn is_mirrored(KeyChange { key, work, .. }: &KeyChange, node: &LocalNode, cache: &Cache) -> bool {
    let (io, position) = (&node.io, key.position());
    let reports = |peer: &NodeId| {
        io.peers.is_distant(*peer) && io.peers.flow(peer).receiving_at + io.config.patience < io.now
    };
    work.is_put()
        && !cache.has_backlog()
        && node.holdings.replicas(&position).iter().all(reports)
        && !cache
            .lists_alone(key.namespace(), &[position.partition()].into(), node)
            .is_empty()
}

/// Refuses values under an erased path.
fn check_open(KeyChange { key, work, .. }: &KeyChange, node: &LocalNode) -> Result<(), WriteError> {
    let closed =
        node.policies
            .erasures()
            .covering(key.namespace(), key.name(), ErasureState::Reopening);
    let deletes = || work.is_deletion() || matches!(work, Work::Merge(it) if !it.has_value());
    match closed.filter(|_| !deletes() && !work.is_decision()) {
        Some(prefix) => Err(WriteError::Erased {
            prefix: prefix.to_owned(),
        }),
        None => Ok(()),
    }
}

/// Refuses values that exceed the size limit.
fn check_brought(bytes: usize, node: &LocalNode) -> Result<(), WriteError> {
    let bytes_max = node.io.config.value_bytes_max;
    match bytes > bytes_max {
        true => Err(WriteError::ValueTooLarge { bytes, bytes_max }),
        false => Ok(()),
    }
}

/// Whether this node knows no other replica, and cannot be sure that there is none.
fn is_newcomer(position: &Position, node: &LocalNode) -> bool {
    let partition = position.partition();
    node.holdings.others(position.partition()).is_empty() && !node.holdings.is_complete(partition)
}

/// Merges a delta of another writer, without the writes that were deleted since, and queues it.
fn submit(
    key: &Key,
    delta: &Object,
    author: &Author,
    node: &mut LocalNode,
    cache: &mut Cache,
) -> Result<(Dot, Option<u64>), WriteError> {
    let position = key.position();
    let nothing_drawn = node.storage.no_dot();
    let Some(accepted) = node.judge(Arrival::new(key, delta, DeltaOrigin::Submission)) else {
        return Ok((nothing_drawn, None));
    };
    let delta = &*accepted.delta;
    let (object, _) = cache
        .shown(&position, node)
        .map_err(|error| write_error(error, node))?;
    let stored = node
        .storage
        .cached(&position)
        .map(CachedObject::encoded_bytes);
    check_fits(key, &object, stored, delta, node)?;
    judge(author, key, [&object, delta], &mut node.io)?;
    drop(object);
    node.merge_accepted(&accepted)?;
    Ok((nothing_drawn, hand_on(key, delta, node, cache)))
}

/// Checks the limits for a merge. `stored` is the size of the object on disk, if it is known.
fn check_fits(
    key: &Key,
    object: &Object,
    stored: Option<usize>,
    delta: &Object,
    node: &LocalNode,
) -> Result<(), WriteError> {
    let brought = delta.encode().len();
    if stored.is_none_or(|it| it + brought > node.io.config.object_bytes_max) {
        check_size(object, delta, node)?;
    }
    node.io.version_limits().check(object, delta)?;
    Ok(room::check_delta(key, [object, delta], brought, node)?)
}

/// Queues a delta for the other replicas. Returns its number in the outbox, if there are any.
fn hand_on(key: &Key, delta: &Object, node: &mut LocalNode, cache: &mut Cache) -> Option<u64> {
    let position = key.position();
    node.io.counts.writes += 1;
    if !node.holdings.is_replica(position.partition()) {
        node.storage.index.touch(position.partition(), node.io.now);
        cache.copy_written(&position);
    }
    let others = node.holdings.others(position.partition());
    if others.is_empty() {
        return None;
    }
    let item = Item {
        key: key.clone(),
        object: delta.encode(),
    };
    let seq = node.delivery.queue(item, others, &mut node.io);
    node.delivery.lend(seq, &node.io, &node.holdings);
    Some(seq)
}

/// Refuses a change that would make an object too large. The size on disk is not sufficient for
/// this check, because it may include replaced values.
fn check_size(object: &Object, delta: &Object, node: &LocalNode) -> Result<(), WriteError> {
    let bytes_max = node.io.config.object_bytes_max;
    let mut written = object.clone();
    written.join(delta);
    if written.encode().len() <= bytes_max {
        return Ok(());
    }
    let bytes = object.encode().len();
    Err(WriteError::ObjectTooLarge { bytes, bytes_max })
}

fn write_error(error: ReadStore, node: &mut LocalNode) -> WriteError {
    FailedMerge::from(node.io.store_broke(error)).into()
}

/// The deadline of a key that is written now, in milliseconds since 1970. `None` if the key
/// does not expire.
fn deadline_ms(
    change: &KeyChange,
    object: &Object,
    node: &LocalNode,
) -> Result<Option<u64>, WriteError> {
    let exists =
        || (object.has_value() || object.expires_ms().is_some()) && !node.io.is_expired(object);
    let lifetime = match change.expires {
        Expires::KEEP if exists() => return Ok(object.expires_ms()),
        Expires::KEEP | Expires::AsItsNamespace => node.policies.lifetime(change.key.namespace()),
        Expires::Never => None,
        Expires::After(lifetime) => Some(lifetime),
    };
    let Some(lifetime) = lifetime.filter(|_| !change.work.is_deletion()) else {
        return Ok(None);
    };
    // A device without a battery starts with an old time, by which the key would expire at once.
    if change.level >= Level::One && node.io.awaits_clock() {
        return Err(WriteError::NoClock);
    }
    match (node.io.at_most_ms(), change.expires) {
        (Some(day_ms), _) => Ok(Some(day_ms.saturating_add(lifetime.ms()))),
        (None, Expires::After(_)) => Err(WriteError::NoClock),
        (None, Expires::AsItsNamespace | Expires::Never) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Op;

    use meshwork_crdt::{Hlc, Merges, ReplicaId};

    use super::*;
    use crate::request::Written;
    use crate::request::lifetime::Lifetime;
    use crate::store::Space;
    use crate::tests::{TestNode, WALL_MS, id, key};

    fn put(level: Level) -> KeyChange {
        KeyChange {
            key: key("notes/a"),
            work: Op::Put("new".into()).into(),
            expires: Expires::Never,
            level,
            timeout: Duration::from_secs(5),
        }
    }

    fn written(here: &mut TestNode) -> Vec<Result<Written, WriteError>> {
        let outputs = here.outputs().into_iter();
        let results = outputs.filter_map(|output| {
            let Output::Written { result, .. } = output else {
                return None;
            };
            Some(result)
        });
        results.collect()
    }

    #[test]
    fn a_refused_write_never_takes_effect() {
        let mut here = TestNode::new(1, 1..=5);
        let mut cache = Cache::open(&here.node).unwrap();
        let mut coordinator = Coordinator::new(Merges::default(), here.node.io.now);
        let change = put(Level::Quorum);
        coordinator.change(1, change, &mut here.node, &mut cache);
        assert_eq!(written(&mut here), []);
        here.node.io.now = here.node.io.now + Duration::from_secs(5);
        coordinator.try_waiting(&mut here.node, &mut cache);
        let results = written(&mut here);
        assert!(matches!(results[..], [Err(WriteError::Unavailable { .. })]));
        assert!(here.object("notes/a").is_empty());
    }

    #[test]
    fn an_element_is_named_by_the_dot_of_its_write_also_if_the_key_expires() {
        let mut here = TestNode::new(1, 1..=1);
        let mut cache = Cache::open(&here.node).unwrap();
        let mut coordinator = Coordinator::new(Merges::default(), here.node.io.now);
        let mut after = None;
        for value in ["a", "b", "c"] {
            let value = value.into();
            let change = KeyChange {
                work: Op::InsertAfter { after, value }.into(),
                expires: Expires::After(Lifetime::new(Duration::from_secs(60)).unwrap()),
                ..put(Level::Local)
            };
            coordinator.change(1, change, &mut here.node, &mut cache);
            let results = written(&mut here);
            let [Ok(done)] = &results[..] else {
                panic!("{results:?}");
            };
            after = Some(done.dot);
        }
        let object = here.object("notes/a");
        let list = object.as_sequence().unwrap();
        assert_eq!(list.last(), after.map(|dot| (dot, b"c".as_slice())));
        assert!(object.expires_ms().is_some());
    }

    #[test]
    fn a_replica_counts_once_however_often_it_acknowledges_a_write() {
        let mut here = TestNode::new(1, 1..=3);
        here.connect(2);
        here.connect(3);
        let mut cache = Cache::open(&here.node).unwrap();
        let mut coordinator = Coordinator::new(Merges::default(), here.node.io.now);
        coordinator.change(1, put(Level::All), &mut here.node, &mut cache);
        assert_eq!(written(&mut here), []);
        let seq = *coordinator.waiting_for.keys().next().unwrap();
        for _ in 0..3 {
            coordinator.write_acknowledged(id(2), seq, &mut here.node);
        }
        assert_eq!(written(&mut here), []);
        coordinator.write_acknowledged(id(3), seq, &mut here.node);
        let results = written(&mut here);
        assert!(matches!(&results[..], [Ok(done)] if done.acknowledged == 3));
    }

    /// Returns the bytes that 400 writes of a key store in its object and in the outbox, after so
    /// many replicas have written it in turn.
    fn stored(replicas: u64, op: &Op) -> [usize; 2] {
        let mut here = TestNode::new(1, 1..=3);
        for (counter, replica) in (1..).zip(0..replicas) {
            let stamp = Stamp {
                dot: Dot::new(ReplicaId::from_bytes(replica.to_be_bytes()), counter),
                claim_after: None,
                hlc: Hlc::new(WALL_MS, 0),
            };
            let before = here.object("notes/a");
            let delta = before.apply(&stamp, op, &Merges::default()).unwrap();
            here.node
                .merge(Arrival::new(
                    &key("notes/a"),
                    &delta,
                    DeltaOrigin::Push(id(2)),
                ))
                .unwrap();
        }
        here.outputs();
        let spaces = [Space::Objects, Space::Outbox];
        let before = spaces.map(|space| here.written(space));
        let mut cache = Cache::open(&here.node).unwrap();
        let mut coordinator = Coordinator::new(Merges::default(), here.node.io.now);
        for id in 0..400 {
            let change = KeyChange {
                work: op.clone().into(),
                ..put(Level::Local)
            };
            coordinator.change(id, change, &mut here.node, &mut cache);
            assert!(matches!(written(&mut here)[..], [Ok(_)]));
        }
        let after = spaces.map(|space| here.written(space));
        [0, 1].map(|space| after[space] - before[space])
    }

    #[test]
    fn a_write_sends_and_stores_no_more_after_a_thousand_writers() {
        let set = Op::Insert(b"element".to_vec());
        for op in [
            Op::Add(1),
            Op::Put(b"value".to_vec()),
            Op::Switch(true),
            set,
        ] {
            let ([few, few_sent], [many, many_sent]) = (stored(10, &op), stored(1_000, &op));
            assert!(many < 2 * few, "{op:?} stores {few} and {many} bytes");
            assert!(
                many_sent < few_sent + 400 * 24,
                "{op:?} sends {few_sent} and {many_sent}"
            );
        }
    }
}
