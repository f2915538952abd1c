//! The time at which a voter without a leader asks for an election.

use std::time::Duration;

use rand::RngExt;

use super::{Group, GroupConfig};
use crate::records::VoterId;

/// Number of ticks in an election timeout. A leader sends a heartbeat at every tick.
pub(super) const ELECTION_TICKS: usize = 10;

pub(super) fn tick(config: &GroupConfig) -> Duration {
    config.election_timeout / u32::try_from(ELECTION_TICKS).unwrap_or(1)
}

impl Group {
    pub(super) fn count_tick(&mut self) {
        // While a snapshot is being installed, the ticks stop at the election timeout. The voter
        // can then vote for others, which it refuses to do before this timeout, but does not stand
        // for election itself.
        if !self.is_installing() || self.raft.raft.election_elapsed < ELECTION_TICKS {
            self.raft.tick();
        }
        // Raft forgets a silent leader only in an election, which a learner never calls.
        if self.is_learner() && self.raft.raft.election_elapsed >= 2 * ELECTION_TICKS {
            self.raft.raft.leader_id = raft::INVALID_ID;
        }
        self.keep_timeout();
    }

    /// Returns how long this voter waits for a leader, in ticks.
    ///
    /// The voters take turns, in an order that changes with each term. The first voter that misses
    /// the leader has won before the second one asks for votes. A voter that cannot win delays the
    /// others only once.
    pub(super) fn draw_timeout(&mut self) -> usize {
        let (me, config) = (self.log().head.me, self.log().config());
        let voters = config.voters.union(&config.outgoing);
        let mut others: Vec<VoterId> = voters.copied().collect();
        others.retain(|voter| Some(*voter) != self.stood.leader);
        let count = others.len().max(1);
        let place = others.iter().position(|voter| *voter == me).unwrap_or(0);
        let rounds = self.stood.term % u64::try_from(count).unwrap_or(1);
        let turn = (place + usize::try_from(rounds).unwrap_or(0)) % count;
        let apart = (ELECTION_TICKS - 1) / count;
        // Voters that know different sets of voters may have the same turn.
        let late = self.rng.random_range(0..(apart / 2).max(1));
        // Other voters may have heard from the leader one tick later. They ignore requests for
        // votes until they miss the leader too.
        ELECTION_TICKS + 1 + turn * apart + late
    }

    pub(super) fn keep_timeout(&mut self) {
        self.raft.raft.set_randomized_election_timeout(self.timeout);
    }
}
