//! Snapshots: their creation, their transfer in parts, and their installation in place of the log
//! and the state.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Batch, Space, Store};
use raft::{ProgressState, SnapshotStatus, Storage};

use super::{Effect, Group};
use crate::records::{self, Base, Config, OpenGroup, SnapshotHead, VoterId, part_key};
use crate::state::State;
use crate::wire::RaftMessage;

/// A snapshot that is being written to disk.
pub(super) struct Making {
    pub(super) head: SnapshotHead,
    pub(super) parts: VecDeque<(u32, Bytes)>,
}

/// A snapshot that is being fetched from the leader.
pub(super) struct Incoming {
    pub(super) from: NodeId,
    pub(super) offer: Box<RaftMessage>,
    pub(super) bytes: Vec<u8>,
    pub(super) next: u32,
    /// The parts from `next` on that were requested, with the bytes of those that have arrived.
    window: BTreeMap<u32, Option<Vec<u8>>>,
    pub(super) asked: Time,
    /// When the offer or the latest part arrived.
    heard: Time,
    /// The decoded state, once the last part has arrived. Raft is asked to accept the snapshot
    /// next.
    pub(super) state: Option<State>,
}

impl Group {
    /// Returns a part of the snapshot for a member that fetches it, or `None` if this snapshot is
    /// not available.
    pub(crate) fn part(
        &mut self,
        now: Time,
        to: VoterId,
        snapshot: u64,
        part: u32,
    ) -> Option<Vec<u8>> {
        if snapshot < self.log().snapshot().index {
            // A newer snapshot has replaced this one, and is offered instead.
            if self.fetching.remove(&to).is_some() {
                self.raft.report_snapshot(to, SnapshotStatus::Failure);
            }
            return None;
        }
        self.fetching.entry(to).and_modify(|heard| *heard = now);
        let key = part_key(snapshot, part);
        self.store.get(Space::Strong, &key).ok().flatten()
    }

    /// Handles a part of the snapshot that this node fetches.
    pub(crate) fn handle_part(
        &mut self,
        now: Time,
        from: NodeId,
        snapshot: u64,
        part: u32,
        bytes: &[u8],
    ) {
        let Some(incoming) = &mut self.incoming else {
            return;
        };
        let Some(head) = &incoming.offer.snapshot else {
            return;
        };
        let is_expected =
            (from, snapshot) == (incoming.from, head.index) && bytes.len() <= PART_BYTES;
        let Some(place) = incoming.window.get_mut(&part).filter(|_| is_expected) else {
            return;
        };
        *place = Some(bytes.to_vec());
        while let Some(bytes) = incoming
            .window
            .get_mut(&incoming.next)
            .and_then(Option::take)
        {
            if (incoming.bytes.len() + bytes.len()) as u64 > head.bytes {
                return;
            }
            incoming.window.remove(&incoming.next);
            incoming.bytes.extend(bytes);
            incoming.next += 1;
        }
        (incoming.asked, incoming.heard) = (now, now);
        if incoming.next < head.parts {
            return self.ask_parts();
        }
        match State::from_snapshot(&incoming.bytes) {
            Ok(state) => {
                incoming.state = Some(state);
                let offer = (*incoming.offer).clone();
                self.step(offer);
                self.pump(now);
            }
            Err(error) => {
                tracing::warn!(%error, peer = %from, "a snapshot cannot be read");
            }
        }
        self.incoming = None;
    }

    /// Returns the number of parts and bytes that were fetched so far.
    #[cfg(test)]
    pub(crate) fn fetched(&self) -> Option<(u32, usize)> {
        let incoming = self.incoming.as_ref()?;
        Some((incoming.next, incoming.bytes.len()))
    }

    pub(super) fn make_snapshot(&mut self) {
        if let Some(making) = &mut self.making {
            // Each batch contains only a few parts. No other record then waits for long, and no
            // batch exceeds the limit of the store.
            if core::mem::replace(&mut self.open_has_parts, true) {
                return;
            }
            let few = making.parts.len().min(PARTS_AT_ONCE);
            put_parts(&mut self.open, making.head.index, making.parts.drain(..few));
            if making.parts.is_empty()
                && let Some(making) = self.making.take()
            {
                self.raft.mut_store().compact(making.head, &mut self.open);
            }
            return;
        }
        let last = usize::try_from(self.log().snapshot().bytes).unwrap_or(usize::MAX);
        let enough = self.config.snapshot_after_bytes.max(last);
        // Members that fetch the current snapshot would have to start again with the new one.
        let wait = !self.fetching.is_empty() && self.since_snapshot / FETCH_PATIENCE < enough;
        let is_urgent = self.log().base().index < self.compact_through;
        let due = (is_urgent || self.is_worth_its_room(enough)) && !wait;
        // A second snapshot at the same entry would have the same keys for its parts, and these are
        // deleted when it replaces the first one.
        let new = self.applied > self.log().snapshot().index;
        // Only the next snapshot frees the log. It needs another entry, and a full disk takes no put.
        let is_idle =
            self.stood.leads && !new && self.applied == self.raft.raft.raft_log.last_index();
        if is_idle && self.has_log_to_free() && self.raft.propose(Vec::new(), Vec::new()).is_ok() {
            return;
        }
        if self.halted.is_some() || !new || !(due || self.somebody_needs_one()) {
            return;
        }
        let Ok(term) = self.log().term(self.applied) else {
            return;
        };
        let base = Base {
            index: self.applied,
            term,
        };
        let config = self.log().config().clone();
        let (head, parts) = encode_snapshot(&self.state, base, config);
        self.since_snapshot = 0;
        self.making = Some(Making { head, parts });
    }

    /// Returns whether the log is long enough for a snapshot. A snapshot that fills the disk would
    /// stop the group, but a small snapshot frees the space of deleted keys.
    fn is_worth_its_room(&self, enough: usize) -> bool {
        let bytes = self.state.stored_bytes();
        let fits = || bytes <= SMALL_BYTES || self.store.bytes_free() / 3 >= bytes as u64;
        (self.since_snapshot >= enough && fits()) || self.has_log_to_free()
    }

    fn has_log_to_free(&self) -> bool {
        self.state.stored_bytes() <= SMALL_BYTES
            && self.log().bytes() > 4 * SMALL_BYTES
            && self.store.bytes_free() / 3 < SMALL_BYTES as u64
    }

    /// Returns whether a member has joined after the last snapshot, and lacks entries from before
    /// the beginning of the log.
    fn somebody_needs_one(&self) -> bool {
        let log = self.log();
        if !self.stood.leads || log.config().index <= log.snapshot().index {
            return false;
        }
        let known = log.snapshot().config.members();
        let mut new = self.progress().filter(|(id, _, _)| !known.contains(id));
        new.any(|(_, matched, _)| matched < log.base().index)
    }

    /// Returns whether an offered snapshot contains nothing new. Raft can then answer the offer
    /// without it.
    pub(super) fn is_at_hand(&self, offer: &RaftMessage) -> bool {
        let raft = &self.raft.raft;
        let index = offer.snapshot.as_ref().map_or(0, |head| head.index);
        offer.term < raft.term || index <= raft.raft_log.committed
    }

    pub(super) fn fetch(&mut self, now: Time, from: NodeId, offer: RaftMessage) {
        let same = |incoming: &Incoming| {
            let index = |message: &RaftMessage| message.snapshot.as_ref().map(|head| head.index);
            incoming.from == from && index(&incoming.offer) == index(&offer)
        };
        let begun = self
            .incoming
            .take()
            .or(self.interrupted.take())
            .filter(same);
        let (bytes, next, window) = begun
            .map(|old| (old.bytes, old.next, old.window))
            .unwrap_or_default();
        self.incoming = Some(Incoming {
            from,
            offer: Box::new(offer),
            bytes,
            next,
            window,
            asked: now,
            heard: now,
            state: None,
        });
        self.ask_parts();
    }

    /// Requests as many parts as keep the line full.
    fn ask_parts(&mut self) {
        if let Some(incoming) = &mut self.incoming
            && let Some(head) = &incoming.offer.snapshot
        {
            let window = self.flows.of(&incoming.from).receive_window() / PART_BYTES + 2;
            for part in (incoming.next..head.parts).take(window.min(PARTS_AT_ONCE)) {
                incoming.window.entry(part).or_insert_with(|| {
                    self.effects
                        .push_back(Effect::Fetch(incoming.from, head.index, part));
                    None
                });
            }
        }
    }

    /// Repeats the open requests for parts to a node.
    pub(crate) fn fetch_again(&mut self, now: Time, from: NodeId) {
        if let Some(incoming) = self.incoming.as_mut().filter(|it| it.from == from) {
            incoming.asked = now;
            incoming.window.retain(|_, bytes| bytes.is_some());
            self.ask_parts();
        }
    }

    /// Requests missing parts again, or ends a fetch that gets no answers. If a member has stopped
    /// fetching a snapshot, lets raft offer a new one.
    pub(super) fn give_up_transfers(&mut self, now: Time) {
        let patience = self.config.election_timeout;
        if let Some(incoming) = &mut self.incoming {
            let (from, flow) = (incoming.from, self.flows.of(&incoming.from));
            incoming.heard = incoming.heard.max(flow.receiving_at);
            if now > flow.silent_at(incoming.heard, patience * SILENCE_MAX) {
                incoming.window.clear();
                self.interrupted = self.incoming.take();
            } else if now > flow.silent_at(incoming.asked, patience) {
                self.fetch_again(now, from);
            }
        }
        let is_applied = |head: &SnapshotHead| head.index <= self.applied;
        self.interrupted
            .take_if(|it| it.offer.snapshot.iter().all(is_applied));
        let raft = &mut self.raft;
        self.fetching.retain(|id, heard| {
            let progress = raft.raft.prs().get(*id);
            if progress.is_none_or(|progress| progress.state != ProgressState::Snapshot) {
                return false;
            }
            let node = raft.store().config().nodes.get(id);
            let flow = node.map(|it| self.flows.of(it)).unwrap_or_default();
            let gone = now > flow.silent_at(*heard, patience * 4);
            if gone {
                raft.report_snapshot(*id, SnapshotStatus::Failure);
            }
            !gone
        });
    }

    /// Returns whether a snapshot has replaced the log, but is not durable yet.
    ///
    /// Until then, raft does not count the snapshot as applied. If raft asked for an election, it
    /// would look for the entries before the snapshot, and panic.
    pub(super) fn is_installing(&self) -> bool {
        self.raft.raft.raft_log.applied() < self.log().base().index
    }

    /// Replaces the log and the state with the fetched snapshot, which raft has accepted.
    pub(super) fn install(&mut self) {
        let Some(incoming) = self.incoming.take() else {
            return;
        };
        let (Some(head), Some(state)) = (incoming.offer.snapshot, incoming.state) else {
            return;
        };
        self.applied = head.index;
        self.since_snapshot = 0;
        self.making = None;
        self.state = state;
        let mut parts = split(&Bytes::from(incoming.bytes));
        // No record refers to the parts before the open batch is durable, so they can be written in
        // separate batches.
        while !parts.is_empty() {
            let few = parts.len().min(PARTS_AT_ONCE);
            let mut batch = Batch::default();
            put_parts(&mut batch, head.index, parts.drain(..few));
            self.ahead.push_back(batch);
        }
        let checksum = incoming.offer.seal.and_then(|it| it.position.checksum);
        self.raft
            .mut_store()
            .install(head, checksum, &mut self.open);
        self.note_reconfigured();
    }
}

pub(super) fn encode_snapshot(
    state: &State,
    Base { index, term }: Base,
    config: Config,
) -> (SnapshotHead, VecDeque<(u32, Bytes)>) {
    let bytes = Bytes::from(state.snapshot());
    let parts = split(&bytes);
    let head = SnapshotHead {
        index,
        term,
        config,
        parts: u32::try_from(parts.len()).unwrap_or(u32::MAX),
        bytes: bytes.len() as u64,
    };
    (head, parts)
}

fn split(bytes: &Bytes) -> VecDeque<(u32, Bytes)> {
    let starts = (0..bytes.len()).step_by(PART_BYTES);
    let parts = starts.map(|start| bytes.slice(start..bytes.len().min(start + PART_BYTES)));
    (0..).zip(parts).collect()
}

pub(super) fn put_parts(
    batch: &mut Batch,
    snapshot: u64,
    parts: impl IntoIterator<Item = (u32, Bytes)>,
) {
    for (part, bytes) in parts {
        batch.put(Space::Strong, part_key(snapshot, part), bytes);
    }
}

pub(super) fn read_snapshot(store: &dyn Store, head: &SnapshotHead) -> Result<State, OpenGroup> {
    // A node that has only begun to follow the group has an empty snapshot.
    if head.index == 0 {
        return Ok(State::new());
    }
    let mut bytes = Vec::new();
    for part in 0..head.parts {
        let key = part_key(head.index, part);
        let part = records::get(store, &key)?;
        bytes.extend(part.ok_or_else(|| records::damaged(&key))?);
    }
    State::from_snapshot(&bytes).map_err(|error| OpenGroup::Damaged(error.to_string()))
}

/// Maximum number of snapshot parts in one batch, and of requested parts.
pub(super) const PARTS_AT_ONCE: usize = 16;

/// The size of a state that fits into the reserve of a full disk.
const SMALL_BYTES: usize = 1 << 20;

/// While members fetch the snapshot, the log may grow to this multiple of its usual size before a
/// new snapshot is created.
const FETCH_PATIENCE: usize = 8;

/// Maximum size of a snapshot part, in bytes.
pub(crate) const PART_BYTES: usize = 256 << 10;

/// Number of election timeouts without a part after which a fetch ends. The source never answers a
/// learner that the group has removed. Any other member is offered the snapshot again.
const SILENCE_MAX: u32 = 30;
