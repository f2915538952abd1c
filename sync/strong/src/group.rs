//! One voter or learner: the Raft core, its log, and the state that results from the log.
//!
//! Sources: Ongaro and Ousterhout, "In search of an understandable consensus algorithm" (2014);
//! Ongaro, "Consensus: bridging theory and practice" (2014) for membership changes (4), reads
//! (6.4), pre-vote (9.6) and the leader's parallel write (10.2.1). The crate `raft` implements the
//! protocol. Where we differ:
//!
//! * All commands that have arrived together form one entry, which takes one record, one flush and
//!   one broadcast.
//! * A change of the voters and its commit index are on disk before any message leaves that depends
//!   on them. Raft takes the voters from the applied entries, so a voter that forgot the change
//!   could count an old majority.
//! * Voters take turns in asking for an election, instead of waiting for a random time. Chance
//!   decides only within a turn, and comes from our own seed.

mod apply;
mod copies;
mod disk;
mod lines;
mod outputs;
mod sleep;
mod snapshots;
mod turns;
mod witness;
mod written;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Batch, Gate, LinkFlows, Store};

use raft::{RawNode, StateRole};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use self::disk::DiskPace;
use self::snapshots::{Incoming, Making, encode_snapshot, put_parts, read_snapshot};
use self::turns::{ELECTION_TICKS, tick};
use self::witness::Witness;
use super::change::VotersChange;
use super::command::Command;
use super::frames::Lane;
use super::freshness::Freshness;
use super::log::Log;
use super::records::{Base, Config, Hard, Head, OpenGroup, SnapshotHead, VoterId};
use super::sessions::Answer;
use super::state::State;
use super::wire::{Kind, RaftMessage, RejectRaft};

pub(crate) use self::copies::read_copy;
pub(crate) use self::written::{WallAt, last_written};

/// The timing and size limits of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// A voter that has not heard from a leader for this time, or for up to twice as long, asks for
    /// an election. Default 1 s.
    ///
    /// A lower value replaces a failed leader sooner. If it comes close to the round-trip time
    /// between the voters or to the duration of a flush, leaders change without need.
    pub election_timeout: Duration,
    /// A snapshot is created when the log has grown by this many bytes, or by the size of the last
    /// snapshot if that is greater. Default 8 MiB.
    ///
    /// A higher value costs disk space, memory, and time at the start. A lower value costs writes.
    pub snapshot_after_bytes: usize,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            election_timeout: Duration::from_secs(1),
            snapshot_after_bytes: 8 << 20,
        }
    }
}

/// An action that the group requests. Actions must be carried out in order.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Effect {
    /// Send a message, which may be lost.
    Send(NodeId, Lane, Box<RaftMessage>),
    /// Store a batch durably, and then report its number.
    Store(u64, Arc<Batch>),
    /// Commands were applied. Contains their answers.
    Applied {
        index: u64,
        term: u64,
        answers: Vec<Option<Answer>>,
    },
    /// All entries that were committed when this read began have been applied.
    Read(u64),
    /// The leader or the term has changed.
    Turned,
    /// The voters have changed.
    Reconfigured,
    /// Fetch a part of a snapshot from a node. Contains the node, the index of the snapshot, and
    /// the number of the part.
    Fetch(NodeId, u64, u32),
    /// Compare the logs with a node.
    Testify(NodeId),
    /// This voter has lost entries that were on its disk.
    RolledBack,
    /// A node has committed other entries than this voter, which has stopped.
    Forked(NodeId),
}

/// The identity and settings of a voter or learner.
#[derive(Clone, Debug)]
pub(crate) struct Who {
    pub(crate) head: Head,
    pub(crate) config: GroupConfig,
    pub(crate) seed: u64,
}

/// Whether a leader has heard from a member since its last check. It checks once per election
/// timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    Lately,
    Not,
}

/// The term and the leader of a group, as seen by one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) term: u64,
    pub(crate) leader: Option<VoterId>,
    /// Whether this node is the leader, and has applied all entries that were committed before its
    /// term.
    pub(crate) leads: bool,
}

/// An entry that this leader has proposed.
struct ProposedEntry {
    index: u64,
    term: u64,
    commands: Vec<Command>,
}

/// The Raft core with its state, its log, and the messages and batches in progress.
pub(crate) struct Group {
    raft: RawNode<Log>,
    state: State,
    store: Arc<dyn Store + Send + Sync>,
    rng: ChaCha8Rng,
    config: GroupConfig,
    next_tick: Time,
    tick: Duration,
    flows: LinkFlows,
    sent: BTreeMap<VoterId, lines::SentTo>,
    /// Whether the ticks have stopped, because the group sleeps.
    asleep: bool,
    /// When this run of the voter began.
    opened: Time,
    /// The time of the latest call. There is at least one call for every tick.
    ran: Time,
    /// The wall clock, if known.
    wall: Option<WallAt>,
    /// The last wall-clock time that was stored, in milliseconds since 1970.
    written_ms: u64,
    /// When each voter and learner last sent a message in this run.
    heard: BTreeMap<VoterId, Time>,
    /// Batches with the parts of a fetched snapshot. They are written before the open batch, which
    /// activates the snapshot.
    ahead: VecDeque<Batch>,
    open: Batch,
    /// Whether the open batch contains parts of a new snapshot.
    open_has_parts: bool,
    /// The number of the last `Ready` with changes in the open batch.
    open_ready: u64,
    /// Holds effects back until their batches are durable. Each batch carries the number of its
    /// last `Ready`.
    gate: Gate<u64, Effect>,
    effects: VecDeque<Effect>,
    /// The batch with the latest change of the voters. No effect is released before it is durable.
    barrier: u64,
    /// The reads in progress, each with the entry that must be applied before the answer.
    reads: BTreeMap<u64, u64>,
    next_read: u64,
    applied: u64,
    /// The entries that this leader has proposed and not applied yet. They need not be decoded
    /// again.
    proposed: VecDeque<ProposedEntry>,
    stood: Standing,
    fresh: Freshness,
    /// The election timeout, in ticks. Raft draws its own after each change, and this value then
    /// replaces it.
    timeout: usize,
    /// Bytes of the entries that were applied since the last snapshot.
    since_snapshot: usize,
    /// The last entry that earlier releases cannot read. Snapshots replace it as soon as possible,
    /// so that nodes of these releases can still join the group.
    compact_through: u64,
    /// The nodes from which messages have arrived. A new member needs them to answer before it
    /// knows the voters.
    answering: BTreeMap<VoterId, NodeId>,
    making: Option<Making>,
    incoming: Option<Incoming>,
    /// A fetch without answers. It continues if the same snapshot is offered again.
    interrupted: Option<Incoming>,
    /// Voters and learners that fetch a snapshot from this node, with the time of their last
    /// message.
    fetching: BTreeMap<VoterId, Time>,
    witness: Witness,
    disk: DiskPace,
    halted: Option<String>,
}

impl core::fmt::Debug for Group {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Group")
            .field("standing", &self.stood)
            .field("applied", &self.applied)
            .finish_non_exhaustive()
    }
}

/// Maximum size of the entries in one message, in bytes. A longer entry travels alone.
const APPEND_BYTES_MAX: u64 = 64 << 10;

/// Maximum number of append messages to a follower without an answer.
const APPENDS_IN_FLIGHT_MAX: usize = 64;

/// Maximum size of the uncommitted entries, in bytes.
const UNCOMMITTED_BYTES_MAX: u64 = 32 << 20;

impl Group {
    /// Forms a group with this node as its only voter.
    pub(crate) fn form(
        store: Arc<dyn Store + Send + Sync>,
        who: Who,
        node: NodeId,
        now: Time,
    ) -> Self {
        let me = who.head.me;
        let config = Config {
            index: 1,
            voters: [me].into(),
            nodes: [(me, node)].into(),
            ..Config::default()
        };
        let hard = Hard {
            term: 1,
            vote: 0,
            commit: 1,
        };
        let (snapshot, parts) = encode_snapshot(&State::new(), Base { index: 1, term: 1 }, config);
        let mut group = Self::begin(store, who, (hard, snapshot), now);
        put_parts(&mut group.open, 1, parts);
        group.pump(now);
        group
    }

    /// Starts to follow a group. Its leader decides about the role of this node.
    pub(crate) fn follow(store: Arc<dyn Store + Send + Sync>, who: Who, now: Time) -> Self {
        let nothing = SnapshotHead::default();
        let mut group = Self::begin(store, who, (Hard::default(), nothing), now);
        group.pump(now);
        group
    }

    fn begin(
        store: Arc<dyn Store + Send + Sync>,
        who: Who,
        (hard, snapshot): (Hard, SnapshotHead),
        now: Time,
    ) -> Self {
        let mut batch = Batch::default();
        let log = Log::begin(who.head, hard, snapshot, &mut batch);
        let mut group = Self::start(store, log, State::new(), who, now);
        group.open = batch;
        // No message leaves before the identity of this voter is on disk, because a crash could
        // otherwise erase it.
        group.barrier = group.open_id();
        group
    }

    /// Continues from the records of an earlier run.
    ///
    /// # Errors
    /// [`OpenGroup`] if the snapshot cannot be read.
    pub(crate) fn resume(
        store: Arc<dyn Store + Send + Sync>,
        log: Log,
        who: Who,
        now: Time,
    ) -> Result<Self, OpenGroup> {
        let state = read_snapshot(&*store, log.snapshot())?;
        let (mut log, mut tidied) = (log, Batch::default());
        log.tidy_up(&mut tidied);
        let mut group = Self::start(store, log, state, who, now);
        group.open = tidied;
        group.pump(now);
        Ok(group)
    }

    fn start(
        store: Arc<dyn Store + Send + Sync>,
        log: Log,
        state: State,
        who: Who,
        now: Time,
    ) -> Self {
        let Who { config, seed, .. } = who;
        let applied = log.snapshot().index;
        let since_snapshot = log.bytes_behind_snapshot();
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raft = RawNode::new(&settings(log.head.me, applied), log, &logger);
        let raft = raft.expect("a log that was checked is one to begin with");
        let mut group = Self {
            witness: Witness::open(&*store, raft.store().head.group),
            raft,
            state,
            store,
            rng: ChaCha8Rng::seed_from_u64(seed),
            next_tick: now + tick(&config),
            tick: tick(&config),
            flows: LinkFlows::default(),
            sent: BTreeMap::new(),
            asleep: false,
            opened: now,
            ran: now,
            wall: None,
            written_ms: 0,
            heard: BTreeMap::new(),
            config,
            ahead: VecDeque::new(),
            open: Batch::default(),
            open_has_parts: false,
            open_ready: 0,
            gate: Gate::new(),
            effects: VecDeque::new(),
            barrier: 0,
            reads: BTreeMap::new(),
            next_read: 0,
            applied,
            proposed: VecDeque::new(),
            stood: Standing::default(),
            fresh: Freshness::default(),
            timeout: ELECTION_TICKS,
            since_snapshot,
            compact_through: 0,
            answering: BTreeMap::new(),
            making: None,
            incoming: None,
            interrupted: None,
            fetching: BTreeMap::new(),
            disk: DiskPace::default(),
            halted: None,
        };
        group.timeout = group.draw_timeout();
        if group.raft.raft.prs().is_singleton() && group.raft.raft.promotable() {
            // There is no other voter to wait for.
            drop(group.raft.campaign());
        }
        group
    }

    /// Handles a message from a voter or learner. The caller has checked that `from` is the node of
    /// the sender.
    ///
    /// # Errors
    /// [`RejectRaft`]. Raft has not seen the message in this case.
    pub(crate) fn handle_message(
        &mut self,
        now: Time,
        from: NodeId,
        mut message: RaftMessage,
    ) -> Result<(), RejectRaft> {
        message.check(self.log().head.me)?;
        if !message.kind.is_answer() || message.term > self.stood.term {
            self.wake(now);
        }
        let is_usable = self.examine(from, &mut message);
        let in_range = message.check_range(self.log());
        if !is_usable || in_range.is_err() {
            self.pump(now);
            return if is_usable { in_range } else { Ok(()) };
        }
        self.answering.insert(message.from, from);
        self.heard.insert(message.from, now);
        if message.kind == Kind::Snapshot && !self.is_at_hand(&message) {
            self.fetch(now, from, message);
        } else {
            let said = (message.kind, message.from, message.term);
            let committed = message.committed();
            if self.screen(now, from, &message) {
                self.step(message);
            }
            self.note_fresh(now, said, committed);
        }
        self.pump(now);
        Ok(())
    }

    /// Advances the time. It is safe to call this too often.
    pub(crate) fn handle_timeout(&mut self, now: Time) {
        let tick = self.stretched_tick(now);
        self.tick = tick;
        let mut left = ELECTION_TICKS;
        while self.next_tick <= now && left > 0 {
            self.next_tick = self.next_tick + tick;
            left -= 1;
            self.count_tick();
        }
        // After a long pause of the process, the remaining ticks are skipped.
        if self.next_tick <= now {
            self.next_tick = now + tick;
        }
        self.give_up_transfers(now);
        self.yield_to_faster_disk(now);
        self.note_commit();
        self.pump(now);
    }

    /// Returns when to call [`Group::handle_timeout`] next, or `None` if the ticks have stopped.
    pub(crate) fn poll_timeout(&self) -> Option<Time> {
        (!self.asleep && !self.witness.is_stopped).then_some(self.next_tick)
    }

    /// Handles the report that a batch and all earlier ones are durable.
    pub(crate) fn handle_stored(&mut self, now: Time, id: u64) {
        let persisted = self.gate.stored(id);
        self.disk.note_stored(now, self.gate.under_way_len());
        if let Some(ready) = persisted.into_iter().max() {
            self.raft.on_persist_ready(ready);
            self.advance();
        }
        while let Some(effect) = self.gate.release() {
            self.effects.push_back(effect);
        }
        self.pump(now);
    }

    pub(crate) fn has_effects(&self) -> bool {
        !self.effects.is_empty()
    }

    pub(crate) fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Proposes commands as one entry, and returns the index of the entry. Wakes the group.
    ///
    /// # Errors
    /// Returns the unchanged commands if this node is not the leader, or if too many entries are
    /// uncommitted.
    pub(crate) fn propose(
        &mut self,
        now: Time,
        commands: Vec<Command>,
    ) -> Result<u64, Vec<Command>> {
        self.wake(now);
        let taken = postcard::to_vec(&commands)
            .ok()
            .and_then(|data| self.raft.propose(Vec::new(), data).ok());
        if taken.is_none() {
            return Err(commands);
        }
        let index = self.raft.raft.raft_log.last_index();
        let term = self.raft.raft.term;
        self.proposed.push_back(ProposedEntry {
            index,
            term,
            commands,
        });
        self.pump(now);
        Ok(index)
    }

    /// Proposes a change of the voters. It takes effect when it is committed, which may never
    /// happen.
    pub(crate) fn propose_change(&mut self, now: Time, change: &VotersChange) {
        self.wake(now);
        if let Ok(context) = postcard::to_vec(change) {
            // If raft refuses the change, the next check of the voters proposes it again.
            drop(self.raft.propose_conf_change(context, change.to_raft()));
            self.pump(now);
        }
    }

    /// Starts a linearizable read, and returns its number. [`Effect::Read`] reports the end of the
    /// read with this number, unless this node stops leading.
    pub(crate) fn read(&mut self, now: Time) -> u64 {
        self.wake(now);
        self.next_read += 1;
        self.raft.read_index(self.next_read.to_be_bytes().to_vec());
        self.pump(now);
        self.next_read
    }

    /// Transfers the leadership to another voter.
    pub(crate) fn transfer(&mut self, now: Time, to: VoterId) {
        self.wake(now);
        self.raft.transfer_leader(to);
        self.pump(now);
    }

    pub(crate) const fn state(&self) -> &State {
        &self.state
    }

    pub(crate) fn log(&self) -> &Log {
        self.raft.store()
    }

    pub(crate) const fn standing(&self) -> Standing {
        self.stood
    }

    /// Returns the interval between two ticks. A leader that is not paused works at least this
    /// often.
    pub(crate) const fn tick(&self) -> Duration {
        self.tick
    }

    pub(crate) const fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns when the applied state last contained everything that the group had committed, as
    /// far as this node can know. `None` if this has not been the case in this run.
    pub(crate) fn current(&self, now: Time) -> Option<Time> {
        let (me, config) = (self.log().head.me, self.log().config());
        let alone = config.voters.iter().eq([&me]) && config.outgoing.is_empty();
        if alone && self.stood.leads {
            return Some(now);
        }
        self.fresh.current()
    }

    /// Returns why this node can no longer take part in the group.
    pub(crate) fn halted(&self) -> Option<&str> {
        self.halted.as_deref()
    }

    /// Returns the last entry that each voter and learner has confirmed to this leader, and whether
    /// the leader has heard from it lately.
    pub(crate) fn progress(&self) -> impl Iterator<Item = (VoterId, u64, Heard)> + '_ {
        let ids = self.log().config().members().into_iter();
        ids.filter_map(|id| {
            let progress = self.raft.raft.prs().get(id)?;
            let heard = if progress.recent_active {
                Heard::Lately
            } else {
                Heard::Not
            };
            Some((id, progress.matched, heard))
        })
    }

    /// Returns the size of the uncommitted entries in bytes, the number of effects that wait for
    /// the disk, and the number of batches that are being written.
    #[cfg(test)]
    pub(crate) fn queued(&self) -> (usize, usize, usize) {
        let log = self.log();
        let committed = self.raft.raft.raft_log.committed;
        let context = raft::GetEntriesContext::empty(false);
        let entries = raft::Storage::entries(log, committed + 1, log.last() + 1, None, context);
        let bytes = entries.unwrap().into_iter().map(|entry| entry.data.len());
        (
            bytes.sum(),
            self.gate.held().len(),
            self.gate.under_way_len(),
        )
    }

    fn step(&mut self, message: RaftMessage) {
        if message.kind == Kind::TimeoutNow && self.is_installing() {
            return;
        }
        // Raft refuses only messages that are of no use to it. Their senders find out by
        // themselves.
        drop(self.raft.step(message.into_raft()));
        self.keep_timeout();
    }

    /// Records how far the group has committed, according to a message that raft has accepted.
    fn note_fresh(&mut self, now: Time, (kind, from, term): (Kind, VoterId, u64), committed: u64) {
        let raft = &self.raft.raft;
        match kind {
            _ if raft.term != term => {}
            Kind::Append | Kind::Heartbeat if raft.leader_id == from && self.incoming.is_none() => {
                self.fresh.told(now, committed);
            }
            Kind::AppendResponse | Kind::HeartbeatResponse if raft.state == StateRole::Leader => {
                self.fresh.answered(now, term, from);
                if self.stood.leads {
                    let log = self.raft.store();
                    self.fresh.leads(now, (log.head.me, term), log.config());
                }
            }
            Kind::Append
            | Kind::Heartbeat
            | Kind::AppendResponse
            | Kind::HeartbeatResponse
            | Kind::Vote
            | Kind::VoteResponse
            | Kind::PreVote
            | Kind::PreVoteResponse
            | Kind::Snapshot
            | Kind::TimeoutNow => {}
        }
    }
}

fn settings(me: VoterId, applied: u64) -> raft::Config {
    raft::Config {
        id: me,
        election_tick: ELECTION_TICKS,
        heartbeat_tick: 1,
        applied,
        max_size_per_msg: APPEND_BYTES_MAX,
        max_inflight_msgs: APPENDS_IN_FLIGHT_MAX,
        check_quorum: true,
        pre_vote: true,
        // Followers learn about a commit from the next append message or heartbeat.
        skip_bcast_commit: true,
        max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
        max_committed_size_per_ready: 8 * APPEND_BYTES_MAX,
        ..raft::Config::default()
    }
}
