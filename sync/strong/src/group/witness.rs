//! The comparison of logs, with which voters notice rollbacks. It runs before raft sees a message.
//!
//! | evidence | consequence |
//! | --- | --- |
//! | a peer has committed an entry that this log lacks | no vote for any log without that entry |
//! | the leader counts on such an entry | a new term, in which the leader probes the log again |
//! | a follower has an entry of this leader's term that this log lacks | the leader steps down |
//! | uncommitted entries contradict the leader or a commit | these entries are discarded |
//! | committed entries contradict each other | the group stops |
//!
//! The first row also applies to a voter that is merely behind. It takes nothing from a healthy
//! group, in which such a log cannot win (Ongaro and Ousterhout, 2014, section 5.4.1). The last row
//! is a violation of state machine safety, so no delay, crash or repetition can cause it.

use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Space, Store};
use raft::StateRole;

use super::{Effect, Group};
use crate::position::{LogMatch, LogPosition, Seal, Testimony};
use crate::records::{self, Base, GroupId, REQUIRED, VoterId};
use crate::wire::{Kind, RaftMessage};

/// A voter's evidence about its own log and the logs of its peers.
#[derive(Debug, Default)]
pub(super) struct Witness {
    /// The least index and term at which the log of a leader must end.
    required: Base,
    /// The voter id of each peer, and its greatest [`Seal::durable`].
    durable: BTreeMap<NodeId, (VoterId, u64)>,
    /// Whether this voter was rolled back, and has not caught up since.
    is_rolled_back: bool,
    /// Since when this voter lacks both the required entry and a leader.
    stranded: Option<Time>,
    pub(super) is_stopped: bool,
}

impl Witness {
    pub(super) fn open(store: &dyn Store, group: GroupId) -> Self {
        // Peers report the entry again if its record is damaged.
        let stored: Option<(GroupId, Base)> = records::read(store, REQUIRED).ok().flatten();
        let required = stored.filter(|it| it.0 == group).map(|it| it.1);
        Self {
            required: required.unwrap_or_default(),
            ..Self::default()
        }
    }

    const fn rules_out(&self, index: u64, term: u64) -> bool {
        index < self.required.index || term < self.required.term
    }
}

impl Group {
    /// Returns the report for a peer.
    pub(crate) fn testimony(&self, to: NodeId) -> Testimony {
        Testimony {
            commit: self.commit(),
            required: self.witness.required,
            witnessed: self.witness.durable.get(&to).copied(),
            is_answer: false,
        }
    }

    pub(crate) fn handle_testimony(&mut self, now: Time, from: NodeId, testimony: &Testimony) {
        let log = self.log();
        let is_lost = |(id, durable)| id == log.head.me && durable > log.last();
        if testimony.witnessed.is_some_and(is_lost) {
            self.note_rollback();
        }
        self.share_origin(testimony.commit);
        self.learn_commit(from, testimony.commit);
        self.require(testimony.required);
        self.pump(now);
    }

    /// Ends all elections and commits for good. The log and the state stay readable.
    pub(crate) fn stop(&mut self, now: Time) {
        self.freeze();
        self.pump(now);
    }

    pub(crate) const fn is_rolled_back(&self) -> bool {
        self.witness.is_rolled_back
    }

    /// Returns whether no voter with the required entry has been elected for a long time.
    pub(crate) fn is_stranded(&self) -> bool {
        let since = self.witness.stranded;
        since.is_some_and(|since| self.ran.since(since) > self.tick * STRANDED_TICKS)
    }

    pub(super) fn seal(&self, message: &RaftMessage) -> Seal {
        let log = &self.raft.raft.raft_log;
        let index = match message.kind == Kind::HeartbeatResponse {
            true => self.log().last(),
            false => named_position(message).index,
        };
        Seal {
            position: self.log().position(index),
            durable: log.committed.min(log.persisted),
        }
    }

    /// Compares the sender's log with this one. Returns whether raft may see the message.
    pub(super) fn examine(&mut self, from: NodeId, message: &mut RaftMessage) -> bool {
        let position = message
            .seal
            .map_or_else(|| named_position(message), |it| it.position);
        if let Some(seal) = message.seal {
            let known = self.witness.durable.entry(from).or_default();
            let before = if known.0 == message.from { known.1 } else { 0 };
            *known = (message.from, seal.durable.max(before));
        }
        self.share_origin(position);
        let raft = &self.raft.raft;
        let (term, leads) = (raft.term, raft.state == StateRole::Leader);
        let found = self.log().find(position);
        if position.index <= message.commit || message.kind == Kind::Snapshot {
            self.learn_commit(from, position);
        }
        let is_usable = match message.kind {
            _ if self.witness.is_stopped => false,
            Kind::Append if message.term >= term => self.examine_entries(from, message, found),
            Kind::Heartbeat if message.term >= term && found != LogMatch::Fits => {
                // Raft never lowers its record of a follower's log within a term. It answers this
                // heartbeat with the new term, which makes the leader step down.
                self.note_rollback();
                self.raft.raft.become_follower(message.term + 1, 0);
                self.effects.push_back(Effect::Testify(from));
                message.commit = 0;
                true
            }
            Kind::AppendResponse | Kind::HeartbeatResponse
                if leads && message.term == term && found != LogMatch::Fits =>
            {
                if position.term == term {
                    self.note_rollback();
                    self.discard_from_term(term);
                }
                // Until its first append arrives, a follower may have entries of earlier leaders.
                message.kind == Kind::HeartbeatResponse
                    && position.term < term
                    && position.index > message.commit
            }
            Kind::Vote | Kind::PreVote
                if self.witness.rules_out(message.index, message.log_term) =>
            {
                // Raft refuses a candidate with an empty log, unless its own log is empty too.
                (message.index, message.log_term) = (0, 0);
                self.effects.push_back(Effect::Testify(from));
                self.log().last() > 0
            }
            // This voter keeps asking for votes, so that the others know that it runs.
            Kind::VoteResponse | Kind::PreVoteResponse | Kind::TimeoutNow => {
                message.reject || !self.is_behind()
            }
            Kind::Snapshot => found != LogMatch::OtherContent,
            Kind::Append
            | Kind::AppendResponse
            | Kind::Heartbeat
            | Kind::HeartbeatResponse
            | Kind::Vote
            | Kind::PreVote => true,
        };
        if !is_usable {
            self.effects.push_back(Effect::Testify(from));
        }
        self.keep_timeout();
        is_usable
    }

    /// Raft skips an entry with a known index and term, and acknowledges committed indexes unseen.
    fn examine_entries(&mut self, from: NodeId, append: &RaftMessage, found: LogMatch) -> bool {
        let mut entries = (append.index + 1..).zip(&append.entries);
        let (index, term) = match found {
            LogMatch::Missing => return true,
            LogMatch::OtherTerm | LogMatch::OtherContent => (append.index, append.log_term),
            LogMatch::Fits => match entries.find(|(at, entry)| self.log().differs_at(*at, entry)) {
                Some((index, entry)) => (index, entry.term),
                None => return true,
            },
        };
        let committed = self.commit().index;
        if index <= committed.min(append.commit) {
            self.note_fork(from);
        } else if index > committed && self.log().position(index).term != term {
            return true;
        } else if index > committed && (term < append.term || index <= append.commit) {
            self.discard_from_term(term);
        }
        false
    }

    /// Handles an entry that a peer has committed.
    fn learn_commit(&mut self, from: NodeId, position: LogPosition) {
        let LogPosition { index, term, .. } = position;
        let (found, own) = (self.log().find(position), self.commit());
        if found == LogMatch::Fits {
            return;
        }
        if index <= own.index || (1..own.term).contains(&term) {
            return self.note_fork(from);
        }
        if found == LogMatch::OtherContent {
            self.discard_from_term(term);
        } else if term > 0 {
            // Valid entries of later terms would come after the missing one.
            self.discard_from_term(term.saturating_add(1));
        }
        self.require(Base { index, term });
    }

    fn require(&mut self, entry: Base) {
        let known = self.witness.required;
        let required = Base {
            index: known.index.max(entry.index),
            term: known.term.max(entry.term),
        };
        self.witness.required = required;
        if required != known && self.is_behind() {
            let record = records::encode(&(self.log().head.group, required));
            self.open.put(Space::Strong, REQUIRED, record);
            self.step_down();
        }
    }

    /// Deletes the uncommitted entries of this term and later ones.
    fn discard_from_term(&mut self, term: u64) {
        let log = self.log();
        let tail = (self.commit().index + 1..=log.last()).rev();
        let Some(first) = tail.take_while(|it| log.position(*it).term >= term).last() else {
            return;
        };
        self.step_down();
        let log = &mut self.raft.raft.raft_log;
        // Raft tracks a flush by its last entry, and would miss the flush of the remaining ones. The
        // next message repeats the evidence.
        if log.persisted + 1 >= first {
            // `pump` leaves no unstable entries behind.
            (log.persisted, log.unstable.offset) = (first - 1, first);
            log.store.replace_from(first, Vec::new(), &mut self.open);
        }
    }

    fn share_origin(&mut self, position: LogPosition) {
        if let Some(checksum) = position.checksum
            && checksum.origin <= self.raft.raft.raft_log.committed
        {
            self.raft
                .mut_store()
                .raise_origin(checksum.origin, &mut self.open);
        }
    }

    pub(super) fn note_catching_up(&mut self) {
        let (is_behind, is_led) = (self.is_behind(), self.stood.leader.is_some());
        let witness = &mut self.witness;
        witness.is_rolled_back &= is_behind || !is_led;
        witness.stranded = (is_behind && !is_led).then(|| witness.stranded.unwrap_or(self.ran));
    }

    fn note_rollback(&mut self) {
        self.step_down();
        if !core::mem::replace(&mut self.witness.is_rolled_back, true) {
            self.effects.push_back(Effect::RolledBack);
        }
    }

    fn note_fork(&mut self, peer: NodeId) {
        self.freeze();
        self.effects.push_back(Effect::Forked(peer));
    }

    fn freeze(&mut self) {
        self.witness.is_stopped = true;
        self.incoming = None;
        self.raft.raft.become_follower(self.raft.raft.term, 0);
    }

    fn step_down(&mut self) {
        if self.raft.raft.state != StateRole::Follower {
            self.raft.raft.become_follower(self.raft.raft.term, 0);
            self.keep_timeout();
        }
    }

    fn commit(&self) -> LogPosition {
        self.log().position(self.raft.raft.raft_log.committed)
    }

    fn is_behind(&self) -> bool {
        let last = self.log().position(self.log().last());
        self.witness.rules_out(last.index, last.term)
    }
}

/// Returns the entry of the sender's log on which a message relies, as far as its fields tell.
fn named_position(message: &RaftMessage) -> LogPosition {
    let (index, term) = match message.kind {
        Kind::Append => (message.index, message.log_term),
        Kind::AppendResponse if !message.reject => (message.index, 0),
        Kind::Snapshot => message
            .snapshot
            .as_ref()
            .map_or((0, 0), |it| (it.index, it.term)),
        Kind::AppendResponse
        | Kind::Heartbeat
        | Kind::HeartbeatResponse
        | Kind::Vote
        | Kind::VoteResponse
        | Kind::PreVote
        | Kind::PreVoteResponse
        | Kind::TimeoutNow => (message.commit, message.commit_term),
    };
    LogPosition {
        index,
        term,
        checksum: None,
    }
}

/// Ten election timeouts, in which every voter has had several turns.
const STRANDED_TICKS: u32 = 100;
