//! The coordinator of reads.
//!
//! It asks as many replicas as the consistency level requires, merges their answers, and repairs
//! outdated replicas.

mod asking;
pub(crate) mod catch_up;
mod collected;
mod fetches;
pub(crate) mod pending;
pub(crate) mod repair;
pub(super) mod windows;

use core::time::Duration;

use meshwork_crdt::{CausalContext, Object};
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::bundle::is_bundle;
use crate::cache::Cache;
use crate::coordinator::Coordinator;
use crate::coordinator::locate::located;
use crate::coordinator::reads::catch_up::lacks;
use crate::coordinator::reads::collected::{gone_since, take_out_deleted, with_gone};
use crate::coordinator::reads::fetches::{
    compare_copy, complete_copy, end_carrying, end_mirroring,
};
use crate::coordinator::reads::pending::{Announced, Part, PendingRead, ReadPurpose};
use crate::coordinator::reads::repair::repair_after_read;
use crate::coordinator::waiting::Postponed;
use crate::delivery::hinted_handoff::hint_holders;
use crate::io::journal::Due;
use crate::io::tasks::{Fetch, FetchPurpose, Task};
use crate::io::timers::Timer;
use crate::key::Key;
use crate::local_node::{CopyQuality, LocalNode};
use crate::message::flags::{BRIEF, BRIEF_BYTES_MAX, COLLECTED, without_flags};
use crate::message::{Message, Refusal, RejectMessage};
use crate::output::{Output, Refuser};
use crate::policy::tokens::Right;
use crate::request::{Found, Level, Read, ReadError, RequestId};

/// Maximum size of all answers to a read, as a multiple of the largest object. Several large
/// objects may result from concurrent writes.
const RECEIVED_FACTOR: usize = 4;

impl Coordinator {
    pub(crate) fn read_after(
        &mut self,
        id: RequestId,
        read: Read,
        seen: CausalContext,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        if let Err(error) = self.admit_read(&read.key, node) {
            return node.io.output(not_found(id, error));
        }
        let position = read.key.position();
        let partition = position.partition();
        let replicas = node.holdings.replicas(&position).len();
        let level = node.read_level(read.level, &position);
        let needs_quorum = level == Level::Auto;
        let needed = level.needed(replicas.max(1));
        let is_behind = lacks(&read.key, &read.since, &seen, node, cache);
        if !is_behind && needed <= 1 && !needs_quorum && node.is_current(partition) {
            return answer_here(id, &read, node, cache);
        }
        // If one replica suffices, this node's own copy is enough if it counts towards quorums.
        let is_own = !is_behind && needed == 1 && node.holdings.is_whole(partition);
        let alone = is_own || level < Level::One;
        if alone && !is_behind && !needs_quorum {
            let is_here = cache.is_here(&position, node);
            let is_placed = replicas == 0 || node.holdings.is_replica(partition);
            // Nodes that are not replicas may hold later changes in a hinted handoff.
            let asks = node.reaches_any(&position)
                || !hint_holders(partition, &node.io, &node.holdings).is_empty();
            let answers = match level {
                Level::Local if is_bundle(&read.key) && cache.keeps(&read.key) => true,
                Level::Local => is_placed || is_here,
                Level::Any | Level::Auto | Level::One | Level::Quorum | Level::All => {
                    !asks && is_here
                }
            };
            if answers || (!is_placed && cache.reads_alone(&read.key, node)) {
                return answer_here(id, &read, node, cache);
            }
            if !asks {
                let refused = Postponed::Read(read, seen, ReadError::NotHere);
                return self.refuse_or_wait(id, refused, node);
            }
        }
        let reachable = node.reachable(&position);
        if reachable < needed {
            let error = ReadError::Unavailable { reachable, needed };
            return self.refuse_or_wait(id, Postponed::Read(read, seen, error), node);
        }
        let purpose = ReadPurpose::Answer(id);
        let mut pending = PendingRead::new(read.key, read.since, purpose, needed.max(1));
        pending.alone = alone;
        pending.answer_by = node.io.now + read.timeout;
        if needs_quorum {
            pending.await_quorum(node);
        }
        merge_own(&mut pending, node, cache);
        let mut timeout = read.timeout;
        if is_behind {
            pending.seen = seen;
        } else if needs_quorum && node.holdings.is_replica(partition) {
            timeout = timeout.min(node.quorum_patience(&position));
        } else if alone && cache.shares(&pending.key) {
            timeout = timeout.min(node.io.config.fetch_timeout);
        } else if alone && cache.is_here(&position, node) {
            timeout = timeout.min(node.io.config.patience);
        }
        self.ask(pending, timeout, node);
    }

    fn admit_read(&self, key: &Key, node: &LocalNode) -> Result<(), ReadError> {
        if self.requests() >= node.io.config.requests_max {
            return Err(ReadError::Busy);
        }
        check_ordinary(key.namespace(), node)?;
        let allowed = node.policies.rights.check(&node.io.me, Right::Read, key);
        allowed.map_err(|may| ReadError::NotAllowed { may })
    }

    /// Asks as many replicas as are needed, and the others after silence.
    pub(super) fn ask(
        &mut self,
        mut pending: PendingRead,
        timeout: Duration,
        node: &mut LocalNode,
    ) {
        let id = node.io.next_id();
        pending.deadline = node.io.now + timeout;
        node.io.set_timer(pending.deadline, Timer::Read(id));
        (pending.since, pending.patience) = (node.io.now, timeout);
        let count = match pending.seen.is_empty() {
            true => pending.needed.saturating_sub(pending.answered).max(1),
            false => usize::MAX,
        };
        self.reads.insert(id, pending);
        self.ask_more(id, count, node);
        self.hedge_later(id, node);
    }

    /// Fetches a key for the cache.
    pub(crate) fn fetch(&mut self, fetch: Fetch, node: &mut LocalNode) {
        let purpose = ReadPurpose::Fetch(fetch.purpose);
        let pending = PendingRead::new(fetch.key, fetch.have, purpose, fetch.replicas);
        let timeout = node.io.config.push_timeout;
        self.ask(pending, timeout, node);
    }

    /// Sets the time at which the other replicas are asked, too. If a single one was asked, this is
    /// when it takes longer than usual.
    fn hedge_later(&mut self, id: u64, node: &mut LocalNode) {
        let Some(pending) = self.reads.get(&id) else {
            return;
        };
        let wait = match pending.asked.iter().next() {
            Some(alone) if pending.asked.len() == 1 => node.io.hedge_after(alone),
            Some(_) | None => node.io.config.hedge_after,
        };
        let at = node.io.now + wait;
        node.io.cancel_timer(pending.hedge_at, Timer::Hedge(id));
        node.io.set_timer(at, Timer::Hedge(id));
        if let Some(pending) = self.reads.get_mut(&id) {
            pending.hedge_at = at;
        }
    }

    /// Asks up to `count` connected replicas that were not asked yet, the nearest first. If no
    /// replica is reachable, it asks the nodes that hold changes in a hinted handoff.
    fn ask_more(&mut self, id: u64, count: usize, node: &mut LocalNode) {
        let Some(pending) = self.reads.get(&id) else {
            return;
        };
        let (position, alone) = (pending.key.position(), pending.alone);
        let replicas = node.holdings.replicas(&position).iter();
        let reached = replicas.filter(|peer| node.io.is_connected(peer));
        let mut next: Vec<NodeId> = reached.copied().collect();
        if next.is_empty() && alone {
            next = hint_holders(position.partition(), &node.io, &node.holdings);
        }
        // The node that has reported the latest change has this change.
        let teller = node.watch.teller(&pending.key);
        next.retain(|node| !pending.asked.contains(node));
        next.sort_by_cached_key(|peer| {
            let is_teller = Some(*peer) == teller;
            (
                node.io.peers.is_short_of_room(peer),
                !is_teller,
                node.io.steps_away(peer),
            )
        });
        let Some(pending) = self.reads.get_mut(&id) else {
            return;
        };
        for peer in next.into_iter().take(count) {
            if pending.source.is_none() && self.windows.admit(pending, node) {
                pending.source = Some(peer);
            }
            pending.send_get(id, peer, &mut node.io);
        }
    }

    pub(crate) fn hedge(&mut self, id: u64, node: &mut LocalNode, cache: &mut Cache) {
        self.look_again(id, node, cache);
        if let Some(pending) = self.reads.get_mut(&id)
            && pending.withholding().next().is_some()
        {
            pending.source = None;
            return self.ask_withheld(id, node);
        }
        self.ask_more(id, usize::MAX, node);
    }

    /// Asks the remaining replicas after a peer that was asked has disconnected.
    pub(crate) fn ask_instead_of(&mut self, peer: NodeId, node: &mut LocalNode, cache: &mut Cache) {
        let waiting: Vec<u64> = self
            .reads
            .iter()
            .filter(|(_, pending)| {
                pending.asked.contains(&peer) && !pending.versions.contains_key(&peer)
                    || pending.checking.contains_key(&peer)
            })
            .map(|(id, _)| *id)
            .collect();
        for id in waiting {
            if let Some(pending) = self.reads.get_mut(&id) {
                pending.announced.remove(&peer);
                pending.source.take_if(|source| *source == peer);
            }
            self.ask_withheld(id, node);
            self.ask_more(id, usize::MAX, node);
            self.end_if_nobody_is_left(id, node, cache);
        }
    }

    /// Ends a read that this node may answer alone, if no further answer can arrive.
    fn end_if_nobody_is_left(&mut self, id: u64, node: &mut LocalNode, cache: &mut Cache) {
        let Some(pending) = self.reads.get(&id) else {
            return;
        };
        let answers =
            |peer: &NodeId| node.io.is_connected(peer) && !pending.versions.contains_key(peer);
        let is_checking = pending.checking.keys().any(|it| node.io.is_connected(it));
        if pending.may_end_short() && !is_checking && !pending.asked.iter().any(answers) {
            self.read_timed_out(id, node, cache);
        }
    }

    /// Handles the report that the copy of a replica may be outdated, which the replica sends
    /// before its answer.
    pub(crate) fn receive_outdated(&mut self, from: NodeId, id: u64) {
        // The answer may belong to a read that has ended, which is not an error.
        let pending = self.reads.get_mut(&without_flags(id));
        if let Some(pending) = pending.filter(|pending| pending.asked.contains(&from)) {
            pending.outdated.insert(from);
        }
    }

    pub(crate) fn receive_got(
        &mut self,
        from: NodeId,
        id: u64,
        part: &Part,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) -> Result<(), RejectMessage> {
        let malformed = || RejectMessage::OverLimit { what: "object" };
        let object = match part.object.as_slice() {
            [] => None,
            bytes => Some(node.io.decode_object(bytes).ok_or_else(malformed)?),
        };
        let version = match part.last {
            true => Some(
                node.io
                    .decode_context(&part.version)
                    .ok()
                    .ok_or_else(malformed)?,
            ),
            false => None,
        };
        if let Some(object) = &object {
            node.io.follow_timestamps(object);
        }
        if part.last {
            node.io.note_answered(from, id);
        }
        let (is_withheld, id) = (id & BRIEF != 0 && object.is_none(), without_flags(id));
        let asked = self.reads.get(&id);
        let partition = asked.map(|pending| pending.key.position().partition());
        let is_displaced =
            partition.is_some_and(|partition| node.displaced_of(from).contains(partition));
        // The answer may belong to a read that has ended, which is not an error.
        let Some(pending) = self.reads.get_mut(&id) else {
            return Ok(());
        };
        if !pending.asked.contains(&from) || pending.versions.contains_key(&from) {
            return Err(RejectMessage::Unasked);
        }
        pending.bytes += part.object.len();
        if pending.bytes > RECEIVED_FACTOR * node.io.config.object_bytes_max {
            return Err(RejectMessage::OverLimit { what: "answer" });
        }
        if let Some(object) = object {
            pending.join_answer(from, &object, node);
        }
        if let Some(version) = version {
            let copy = match part.complete && !is_displaced {
                true if pending.outdated.contains(&from) => CopyQuality::Isolated,
                true => CopyQuality::Current,
                false => CopyQuality::Incomplete,
            };
            pending.announced.insert(
                from,
                Announced {
                    version,
                    copy,
                    is_withheld,
                },
            );
        }
        if pending.count_arrived() {
            self.continue_read(id, node, cache);
        }
        self.ask_withheld(id, node);
        Ok(())
    }

    /// Ends a read after a further answer, or asks more replicas.
    fn continue_read(&mut self, id: u64, node: &mut LocalNode, cache: &mut Cache) {
        let Some(pending) = self.reads.get_mut(&id) else {
            return;
        };
        if pending.ask_collected(id, node, cache) {
            return;
        }
        let awaited = pending.asked.len() - pending.versions.len();
        // Planted bug: the first answer ends the read, whatever the level.
        let enough = pending.is_answered() || planted(Bug::FirstAnswerWins);
        // If all replicas are still backfilling, their copies together contain everything that
        // exists, unless they wait for a former replica that is unreachable.
        let others = node.holdings.others(pending.key.position().partition());
        let everybody = others
            .iter()
            .all(|node| pending.versions.contains_key(node))
            && (pending.best.counts()
                || node.holdings.reaches_all(|peer| node.io.is_connected(peer)));
        if enough || (everybody && pending.may_end_short()) {
            if everybody {
                pending.answered = pending.answered.max(1);
                pending.best = CopyQuality::Current;
                pending.needs_quorum = false;
            }
            self.end_read(id, node, cache);
        } else if pending.may_end_short() {
            // The replicas that have answered may lack a part of the key, which the others may
            // have.
            self.ask_more(id, usize::MAX, node);
            self.end_if_nobody_is_left(id, node, cache);
        } else if !pending.seen.is_empty() || pending.answered + awaited < pending.needed {
            if pending.waits_for_backfill() {
                // No replica reports the end of its backfill, so the read has to ask again.
                self.hedge_later(id, node);
            }
            self.ask_more(id, usize::MAX, node);
        }
    }

    pub(crate) fn read_timed_out(&mut self, id: u64, node: &mut LocalNode, cache: &mut Cache) {
        let Some(pending) = self.reads.get(&id) else {
            return;
        };
        match pending.purpose {
            ReadPurpose::BeforeWrite { .. }
            | ReadPurpose::Locate(_)
            | ReadPurpose::Fetch(
                FetchPurpose::Mirror | FetchPurpose::Validate | FetchPurpose::Settled(_),
            ) => {
                self.end_read(id, node, cache);
            }
            ReadPurpose::Fetch(FetchPurpose::Complete) => {
                if let Some(pending) = self.take_read(id, node, cache) {
                    cache.completed_copy(&pending.key, node);
                }
            }
            ReadPurpose::Answer(request) => {
                let is_behind = !pending.seen.is_empty();
                if pending.alone && !is_behind {
                    let is_here = !pending.merged.is_empty()
                        || cache.is_here(&pending.key.position(), node)
                        || cache.shares(&pending.key);
                    if is_here {
                        return self.end_read(id, node, cache);
                    }
                } else {
                    node.io.counts.timeouts += 1;
                }
                let Some(pending) = self.take_read(id, node, cache) else {
                    return;
                };
                let PendingRead {
                    answered, needed, ..
                } = pending;
                let error = match pending.alone {
                    _ if is_behind => ReadError::Behind,
                    true => ReadError::NotHere,
                    false => ReadError::Timeout { answered, needed },
                };
                node.io.output(not_found(request, error));
            }
        }
    }

    fn take_read(
        &mut self,
        id: u64,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) -> Option<PendingRead> {
        let pending = self.reads.remove(&id)?;
        self.leave_window(id, &pending, node);
        node.io.cancel_timer(pending.deadline, Timer::Read(id));
        node.io.cancel_timer(pending.hedge_at, Timer::Hedge(id));
        if matches!(pending.purpose, ReadPurpose::Fetch(FetchPurpose::Validate)) {
            cache.validation_ended();
        }
        Some(pending)
    }

    fn end_read(&mut self, id: u64, node: &mut LocalNode, cache: &mut Cache) {
        let Some(mut pending) = self.take_read(id, node, cache) else {
            return;
        };
        let outcome = pending.fetch_outcome();
        let gone = pending.gone();
        let standing = compare_copy(&pending, node, cache);
        let delivered = cache.carries(&pending.key).then(|| pending.known_writes());
        take_out_deleted(&mut pending, node, cache);
        let teller = node.watch.teller(&pending.key);
        if teller.is_some_and(|teller| !pending.versions.contains_key(&teller)) {
            // The replicas that have answered may lack the latest change. They report it when they
            // receive it.
            node.watch.forget_told(&pending.key);
        }
        let (whole, shows_all) = (pending.answered > 0, pending.shows_all());
        match pending.purpose {
            ReadPurpose::Locate(id) => located(id, &pending, node, cache),
            ReadPurpose::BeforeWrite {
                id,
                deadline,
                mut write,
            } => {
                write.timeout = deadline.since(node.io.now);
                self.fetched(id, *write, (&pending.merged, outcome), node, cache);
            }
            ReadPurpose::Fetch(FetchPurpose::Complete) => {
                if whole {
                    complete_copy(&pending, node, cache);
                }
                cache.completed_copy(&pending.key, node);
            }
            ReadPurpose::Fetch(FetchPurpose::Validate) => {
                if whole {
                    cache.refreshed_copy(&pending.key, &pending.merged, node);
                }
                cache.checked_copy(&pending.key, standing, node);
            }
            ReadPurpose::Fetch(FetchPurpose::Settled(writer)) => {
                node.io
                    .add_task(Task::Settled(writer, pending.merged.into()));
            }
            ReadPurpose::Fetch(FetchPurpose::Mirror) => match delivered {
                Some(known) => end_carrying(&pending, &known, node, cache),
                None => end_mirroring(&pending, standing, node, cache),
            },
            ReadPurpose::Answer(request) if pending.hides_damage() => {
                node.io.output(not_found(request, ReadError::Damaged));
            }
            ReadPurpose::Answer(request) => {
                node.io.counts.reads += 1;
                let batch = repair_after_read(&pending.key.position(), &pending, node);
                if whole && completes_copy(&pending, node, cache) {
                    cache.keep_found(&pending.key, &pending.merged, node);
                }
                // A replica that has just returned may not know of an erasure yet.
                let is_shown =
                    !pending.merged.has_value() || !node.policies.is_erased(&pending.key);
                let answer = Output::Found {
                    id: request,
                    result: Ok(Found {
                        object: with_gone(is_shown.then_some(pending.merged), gone),
                        answered: pending.answered,
                        stale: !shows_all,
                    }),
                };
                let due = Due {
                    deadline: pending.answer_by,
                    needs: pending.batch,
                };
                node.io.answer(batch, due, answer);
            }
        }
    }
}

/// Whether this node's copy has the state of the replicas after it was merged with the answer.
fn completes_copy(pending: &PendingRead, node: &mut LocalNode, cache: &mut Cache) -> bool {
    if pending.have.is_empty() || pending.merged.is_empty() {
        return pending.have.is_empty();
    }
    let shown = cache.shown(&pending.key.position(), node);
    shown.is_ok_and(|(object, _)| object.version().is_superset(&pending.have))
}

/// Merges this node's own copy into the answer, even if the copy does not count.
fn merge_own(pending: &mut PendingRead, node: &mut LocalNode, cache: &mut Cache) {
    let position = pending.key.position();
    pending.quorum = node.quorum(&position);
    match cache.shown(&position, node) {
        Ok((object, batch)) => {
            let own = object.delta_since(&pending.have).unwrap_or_default();
            pending.merged.join(&own);
            pending.batch = pending.batch.max(batch);
            let lags = pending.needed <= 1 && node.io.lags();
            pending.best = node.quality(position.partition());
            let counts = pending.best.counts()
                || (pending.needed > 1 && node.counts_beside_refused(&position));
            pending.answered = usize::from(counts && !lags);
        }
        // This node's copy does not count, but the other replicas may have the key.
        Err(error) => pending.is_damaged = node.io.store_broke(error).is_none(),
    }
}

/// The answer to a read that has failed.
fn not_found(id: RequestId, error: ReadError) -> Output {
    let result = Err(error);
    Output::Found { id, result }
}

/// Refuses a namespace of the strong group.
fn check_ordinary(namespace: &str, node: &LocalNode) -> Result<(), ReadError> {
    let namespace = namespace.to_owned();
    match node.policies.is_strong(&namespace) {
        true => Err(ReadError::Strong { namespace }),
        false => Ok(()),
    }
}

fn answer_here(id: RequestId, read: &Read, node: &mut LocalNode, cache: &mut Cache) {
    node.io.counts.reads += 1;
    let position = read.key.position();
    match cache.shown(&position, node) {
        Ok((object, batch)) => {
            let partition = position.partition();
            let gone = gone_since(partition, &read.since, object.version(), node);
            let result = Ok(Found {
                object: with_gone(object.delta_since(&read.since), gone),
                answered: usize::from(node.holdings.is_replica(partition)),
                stale: !node.is_current(partition),
            });
            let due = Due {
                deadline: node.io.now + read.timeout,
                needs: batch,
            };
            node.io.answer(batch, due, Output::Found { id, result });
        }
        Err(error) => {
            let failure = node.io.store_broke(error);
            let error = failure.map_or(ReadError::Damaged, ReadError::Store);
            node.io.output(not_found(id, error));
        }
    }
}

/// Answers a peer's question with the part of the key that the peer lacks.
pub(crate) fn receive_get(
    from: NodeId,
    id: u64,
    key: &Key,
    have: &[u8],
    node: &mut LocalNode,
    cache: &mut Cache,
) -> Result<(), RejectMessage> {
    let have = node.io.decode_context(have)?;
    let position = key.position();
    let partition = position.partition();
    // A superseded peer does not know yet that its copy is old. It would count its own copy in
    // addition to this one.
    let counts = node.holdings.is_whole(partition) || node.counts_beside_refused(&position);
    let complete = counts && !node.displaced_of(from).contains(partition);
    if node.io.journal.held_len() >= node.io.config.requests_max {
        // The disk is slow. The peer receives no answer, and asks another replica.
        return Ok(());
    }
    let (object, batch) = match cache.shown(&position, node) {
        Ok(shown) => shown,
        Err(error) => {
            // The damaged part would be missing from the answer, so that no answer is better.
            node.io.store_broke(error);
            return Ok(());
        }
    };
    let mut gone = gone_since(partition, &have, object.version(), node);
    if id & COLLECTED != 0 {
        let seen = gone.encode();
        node.io
            .send_after(batch, from, Message::Forgotten { id, seen });
        return Ok(());
    }
    let forgotten = node.storage.forgotten(partition).filter(|_| complete);
    let forgotten_bytes = forgotten.map(|seen| {
        gone.join(seen);
        gone.encode()
    });
    let missing = object.delta_since(&have);
    let parts = missing.map_or_else(Vec::new, |part| part.split(node.io.config.push_bytes_max));
    let version = object.version().encode();
    let mut parts: Vec<Vec<u8>> = parts.iter().map(Object::encode).collect();
    let is_long = parts.iter().map(Vec::len).sum::<usize>() > BRIEF_BYTES_MAX;
    if parts.is_empty() || (is_long && id & BRIEF != 0) {
        parts = vec![Vec::new()];
    }
    let longest = parts.iter().map(Vec::len).max().unwrap_or_default();
    if !node.io.peers.takes(from, longest + version.len()) {
        // The value would be missing from the answer, so that no answer is better.
        node.io
            .tell_refusals(from, Refuser::Peer, [Refusal::Release]);
        return Ok(());
    }
    if let Some(seen) = forgotten_bytes {
        node.io
            .send_after(batch, from, Message::Forgotten { id, seen });
    }
    if complete && !node.is_current(partition) {
        node.io.send_after(batch, from, Message::Outdated { id });
    }
    let count = parts.len();
    for (at, object) in parts.into_iter().enumerate() {
        let last = at + 1 == count;
        let version = if last { version.clone() } else { Vec::new() };
        let message = Message::Got {
            id,
            complete,
            last,
            object,
            version,
        };
        node.io.send_after(batch, from, message);
    }
    Ok(())
}
