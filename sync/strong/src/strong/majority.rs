//! Whether enough voters answer for the group to commit entries.
//!
//! A voter knows this from the messages of the others, and a learner from those of the leader.
//! Any other node, and a learner without a leader, judges by its connections. It may not see that a
//! connected voter has lost its records, and then reports a majority that does not exist.

use std::time::Duration;

use meshwork_membership::{NodeId, Time};

use super::Strong;
use crate::group::{Group, Heard};
use crate::records::VoterId;

/// When a node outside the group was last connected to a majority of the voters.
#[derive(Clone, Copy, Debug)]
pub(super) struct MajoritySeen {
    at: Time,
    now: Time,
    /// Whether the node has been without a majority since.
    lacks: bool,
}

/// Number of election timeouts without a connected majority before a node outside the group reports
/// this. The delay ignores short interruptions.
const PATIENCE: u32 = 4;

impl MajoritySeen {
    pub(super) const fn new(now: Time) -> Self {
        Self {
            at: now,
            now,
            lacks: false,
        }
    }
}

impl Strong {
    /// Returns whether a majority of the voters answers, or `None` if this is not known yet or
    /// there is no group. Voters that have stopped after a rollback form no majority.
    pub fn majority_answers(&self) -> Option<bool> {
        if self.standstill().is_some() {
            return Some(false);
        }
        if let Some(group) = self.present_group() {
            let is_connected = || group.is_learner() && is_majority(&self.voters_heard());
            return Some(group.majority_answers()? || is_connected());
        }
        let voters = self.voters_heard();
        if voters.is_empty() {
            return None;
        }
        let connected = is_majority(&voters);
        let patience = self.majority_patience();
        let sure = connected || self.majority_seen.now.since(self.majority_seen.at) >= patience;
        sure.then_some(connected)
    }

    /// Returns the node of each voter, and whether the voter answers.
    #[must_use]
    pub fn voters_heard(&self) -> Vec<(NodeId, bool)> {
        let answers = |(id, node): (VoterId, NodeId)| (node, self.answers(id, node));
        if let Some(group) = self.present_group() {
            let config = group.log().config();
            let voters = config.voters.union(&config.outgoing);
            let voters = voters.filter_map(|id| Some((*id, *config.nodes.get(id)?)));
            return voters.map(answers).collect();
        }
        let Some(roster) = &self.roster else {
            return Vec::new();
        };
        let voters = roster.voters.iter();
        let voters = voters.filter_map(|id| Some((*id, *roster.nodes.get(id)?)));
        voters.map(answers).collect()
    }

    /// Returns whether a voter or learner answers, as far as this node can tell.
    pub(crate) fn answers(&self, id: VoterId, node: NodeId) -> bool {
        let Some(group) = self.present_group() else {
            return node != self.setup.me && self.connected.contains(&node);
        };
        if id == group.log().head.me {
            return true;
        }
        if self.fork().is_some() {
            return self.connected.contains(&node);
        }
        if group.standing().leads {
            let mut heard = group.progress();
            return heard.any(|(other, _, heard)| other == id && heard == Heard::Lately);
        }
        // While there is a leader, the other members send nothing to this one. The same is true of
        // the first moments of a run. The connection must then suffice.
        let is_quiet = group.standing().leader.is_some() || !group.knows_by().is_zero();
        // Learners take no part in elections. A sole voter that works always leads.
        let config = group.log().config();
        let is_unheard =
            config.learners.contains(&id) || (group.is_learner() && config.voters.len() > 1);
        let is_quiet = is_quiet || (is_unheard && self.growth.knows(id));
        group.hears(id) || (is_quiet && self.connected.contains(&node))
    }

    /// Records the time at which a node outside the group was connected to a majority.
    pub(super) fn watch_majority(&mut self, now: Time) {
        let has_group = self.present_group().is_some() || self.roster.is_none();
        let lacks = !has_group && !is_majority(&self.voters_heard());
        if !lacks {
            self.majority_seen.at = now;
        }
        self.majority_seen.lacks = lacks;
        self.majority_seen.now = now;
    }

    /// Returns when a node outside the group must check again whether a majority is connected.
    pub(super) fn look_for_majority(&self) -> Option<Time> {
        let MajoritySeen { at, now, lacks } = self.majority_seen;
        let due = at + self.majority_patience();
        (lacks && now < due).then_some(due)
    }

    /// Returns the group, unless it has removed this node or has not sent it the first snapshot yet.
    pub(crate) fn present_group(&self) -> Option<&Group> {
        let is_listed = self
            .roster()
            .is_none_or(|it| it.nodes.contains_key(&self.voter()));
        self.group()
            .filter(|group| is_listed && group.log().last() > 0)
    }

    fn majority_patience(&self) -> Duration {
        self.setup.config.election_timeout * PATIENCE
    }
}

fn is_majority(voters: &[(NodeId, bool)]) -> bool {
    let answering = voters.iter().filter(|(_, answers)| *answers).count();
    answering > voters.len() / 2
}
