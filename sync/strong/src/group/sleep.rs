//! The ticks of one voter, which stop while the group sleeps.
//!
//! `strong/sleep.rs` decides when the group sleeps, and explains why this is safe.

use meshwork_membership::{NodeId, Time};

use super::{Group, Heard};
use crate::records::VoterId;

impl Group {
    /// Whether the ticks of this voter have stopped.
    pub(crate) const fn is_asleep(&self) -> bool {
        self.asleep
    }

    /// Stops the ticks. The voter then neither sends heartbeats nor asks for an election.
    pub(crate) const fn fall_asleep(&mut self) {
        self.asleep = true;
    }

    /// Continues the ticks, if they had stopped. A leader sends a heartbeat at once, which wakes
    /// the other voters.
    pub(crate) fn wake(&mut self, now: Time) {
        if self.asleep {
            self.continue_ticks(now);
            self.raft.ping();
            self.pump(now);
        }
    }

    /// Continues the ticks as if no time had passed: a follower waits for the leader for a whole
    /// election timeout, and a leader for the others.
    pub(super) fn continue_ticks(&mut self, now: Time) {
        self.asleep = false;
        self.next_tick = now + self.tick();
        self.raft.raft.election_elapsed = 0;
        let slept = now.since(self.ran);
        for heard in self.heard.values_mut() {
            *heard = *heard + slept;
        }
        self.ran = now;
    }

    /// Returns whether this voter has applied its whole log, and no write, read, snapshot or change
    /// of the voters is in progress.
    pub(crate) fn is_settled(&self) -> bool {
        let (raft, log) = (&self.raft.raft, &self.raft.raft.raft_log);
        let config = self.log().config();
        let is_whole = [log.committed, log.persisted, self.applied] == [log.last_index(); 3];
        let is_stable = config.outgoing.is_empty();
        let is_writing = !self.open.is_empty()
            || !self.ahead.is_empty()
            || self.gate.under_way_len() > 0
            || self.making.is_some();
        let is_fetching = self.incoming.is_some() || !self.fetching.is_empty();
        let is_asked = !self.reads.is_empty() || raft.lead_transferee.is_some();
        let is_led = self.stood.leader.is_some() && self.halted.is_none();
        is_whole && is_stable && is_led && !is_writing && !is_fetching && !is_asked
    }

    /// Returns the other voters with their nodes.
    pub(crate) fn other_voters(&self) -> impl Iterator<Item = (VoterId, Option<NodeId>)> + '_ {
        let (me, config) = (self.log().head.me, self.log().config());
        let others = config.voters.iter().filter(move |id| **id != me);
        others.map(|id| (*id, config.nodes.get(id).copied()))
    }

    /// Returns the other voters and, on the leader, the learners.
    pub(crate) fn watched(&self) -> impl Iterator<Item = (VoterId, Option<NodeId>)> + '_ {
        let config = self.log().config();
        let learners = config.learners.iter().filter(|_| self.stood.leads);
        self.other_voters()
            .chain(learners.map(|id| (*id, config.nodes.get(id).copied())))
    }

    /// Returns whether this node has no vote, according to its own log.
    pub(crate) fn is_learner(&self) -> bool {
        !self.raft.raft.promotable()
    }

    /// Returns whether a voter has confirmed the whole log to this leader, and has answered lately.
    pub(crate) fn is_followed_by(&self, id: VoterId) -> bool {
        let last = self.log().last();
        let mut all = self.progress();
        all.any(|(other, matched, heard)| other == id && matched == last && heard == Heard::Lately)
    }
}
