//! Adapts the timing and the messages of Raft to slow lines. Raft is safe for any timing.

use std::cmp::Reverse;
use std::time::Duration;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::{LinkFlow, LinkFlows};
use raft::ProgressState;

use super::{Group, Heard, tick};
use crate::frames::{Lane, encoded_bytes, short_bytes_max};
use crate::records::VoterId;
use crate::wire::{Kind, RaftMessage};

/// The latest messages of this leader to one follower.
#[derive(Default)]
pub(super) struct SentTo {
    heartbeat: Time,
    /// The last entry in the bulk lane. Appends stay in this lane until the follower has it,
    /// because the follower would reject an append that overtakes it.
    bulk_through: u64,
}

impl Group {
    pub(crate) const fn flows_mut(&mut self) -> &mut LinkFlows {
        &mut self.flows
    }

    /// Returns the links for which a commit or an election waits.
    pub(crate) fn majority_flow(&self) -> LinkFlow {
        self.flows.majority(self.voter_nodes()).unwrap_or_default()
    }

    /// Returns the round trip to the nearest majority with one voter to spare, or to all connected
    /// voters if none is left to spare.
    fn round_trip_with_spare(&self) -> Duration {
        let connected = self.voter_nodes().filter_map(|it| self.flows.0.get(it));
        let mut round_trips = Vec::from_iter(connected.map(|flow| flow.round_trip));
        round_trips.sort();

        let majority = self.log().config().voters.len() / 2 + 1;
        round_trips.truncate(majority + 1);
        round_trips.pop().unwrap_or_default()
    }

    fn voter_nodes(&self) -> impl Iterator<Item = &NodeId> {
        let config = self.log().config();
        config.voters.iter().filter_map(|id| config.nodes.get(id))
    }

    /// Returns the eligible voter with the longest log. Among equal logs, the nearest voter wins,
    /// because a far one would soon pass the leadership on again.
    pub(crate) fn best_successor(
        &self,
        is_eligible: impl Fn(VoterId, Heard) -> bool,
    ) -> Option<VoterId> {
        let eligible = self.progress().filter(|it| is_eligible(it.0, it.2));
        let ranked = eligible.filter_map(|(id, matched, _)| {
            let (_, node) = self.other_voters().find(|it| it.0 == id)?;
            let round_trip = self.flows.of(&node?).round_trip;
            // A running transfer keeps its voter, because two candidates would split the votes.
            let is_new = self.raft.raft.lead_transferee != Some(id);
            Some((is_new, Reverse(matched), round_trip, id))
        });

        ranked.min().map(|(.., id)| id)
    }

    /// Returns a tick with which an election timeout covers four round trips. A backlog stretches
    /// it only by a fixed factor, because the line also delivers if the peer's voter has stopped.
    pub(super) fn stretched_tick(&self, now: Time) -> Duration {
        let (least, flow) = (tick(&self.config), self.majority_flow());
        let is_held_up = flow.round_trip >= LinkFlow::LOCAL && now < flow.busy_at() + least;
        let factor = if is_held_up { 3 } else { 1 };

        // A near voter stays connected while it hangs, and until its link times out. With its round
        // trip, each new leader would step down before a distant voter can answer.
        let wanted = (self.round_trip_with_spare() * 2 / 5).max(self.tick_for_votes());
        wanted.clamp(least * factor, least * 8)
    }

    /// Returns the lane for a message, or `None` if the message is not worth its bytes.
    pub(super) fn route(&mut self, node: NodeId, message: &mut RaftMessage) -> Option<Lane> {
        let flow = self.flows.of(&node);
        let sent = self.sent.entry(message.to).or_default();
        if message.kind == Kind::Heartbeat && message.context.is_empty() {
            if self.ran.since(sent.heartbeat) < (flow.round_trip / 3).min(tick(&self.config) * 2) {
                return None;
            }
            sent.heartbeat = self.ran;
        }
        let progress = self.raft.raft.prs().get(message.to);
        let Some(progress) = progress.filter(|_| message.kind == Kind::Append) else {
            return Some(Lane::Urgent);
        };
        let bytes = encoded_bytes(&message.entries);
        // Many short appends delay a heartbeat like a long one.
        let is_long = bytes * progress.ins.count().div_ceil(4).max(1) > short_bytes_max(flow);
        if is_long && progress.state == ProgressState::Probe {
            // Raft repeats a probe with every heartbeat.
            message.entries.clear();
        } else if is_long || progress.matched < sent.bulk_through {
            sent.bulk_through = message.index + message.entries.len() as u64;
            return Some(Lane::Bulk);
        }
        Some(Lane::Urgent)
    }

    /// Handles the answers of a follower that raft would misjudge. Returns whether raft needs the
    /// message.
    pub(super) fn screen(&mut self, now: Time, node: NodeId, message: &RaftMessage) -> bool {
        let raft = &mut self.raft.raft;
        let leads = raft.state == raft::StateRole::Leader && raft.term == message.term;
        let Some(progress) = raft.mut_prs().get_mut(message.from).filter(|_| leads) else {
            return true;
        };
        if message.kind == Kind::HeartbeatResponse && message.context.is_empty() {
            // Raft would take a full window for lost, and send beyond it.
            progress.recent_active = true;
            return !progress.ins.full() || self.flows.of(&node).busy_at() + self.tick <= now;
        }
        // Raft ends probing only with a new entry, which an emptied probe does not bring.
        let is_accepted = message.kind == Kind::AppendResponse && !message.reject;
        let is_probed =
            progress.state == ProgressState::Probe && progress.next_idx == message.index + 1;
        if is_accepted && is_probed && progress.matched == message.index {
            progress.become_replicate();
            raft.send_append(message.from);
        }
        true
    }
}
