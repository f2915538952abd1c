//! A node's reaction to the evidence of a rollback, which `group/witness.rs` finds.
//!
//! No merge of two histories is correct. Every member therefore stores a fork and passes it on, and
//! the group stays stopped until an operator [recovers](super::recover) it from one copy.

use std::collections::BTreeSet;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Batch, Space};

use super::{Stored, Strong};
use crate::group::Group;
use crate::message::Message;
use crate::position::{Fork, Testimony};
use crate::records::{self, FORK, GroupId};

/// The reason why a group does not work, although its voters may answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standstill {
    /// These nodes have committed different entries.
    Forked([NodeId; 2]),
    /// The majority that answers lacks committed entries.
    EntriesMissing,
}

/// A node's knowledge of rollbacks.
#[derive(Debug, Default)]
pub(crate) struct Rollbacks {
    /// Connected members with a release that compares logs.
    pub(super) peers: BTreeSet<NodeId>,
    /// The latest fork. It may belong to an earlier group.
    pub(super) fork: Option<Fork>,
    /// Whether this voter was rolled back, until the driver takes the news.
    pub(crate) is_found: bool,
}

pub(super) const ROLLED_BACK: &str = "this voter was rolled back to an earlier state. Until it has caught up, it does not lead, and supports no leader that lacks its lost writes";

impl Strong {
    pub(crate) fn standstill(&self) -> Option<Standstill> {
        if let Some(fork) = self.fork() {
            return Some(Standstill::Forked(fork.nodes));
        }
        let group = self.present_group()?;
        (group.is_stranded() && group.majority_answers() == Some(true))
            .then_some(Standstill::EntriesMissing)
    }

    /// Returns the fork that has stopped the present group.
    pub(crate) fn fork(&self) -> Option<Fork> {
        self.rollbacks.fork.filter(|it| self.is_present(it.group))
    }

    fn is_present(&self, group: GroupId) -> bool {
        self.roster.as_ref().is_some_and(|it| it.group == group)
    }

    /// Reports a fork to a new peer, or compares the logs if the peer belongs to the group.
    pub(super) fn greet(&mut self, peer: NodeId) {
        self.report_fork(peer);
        let lists = |group: &&Group| {
            // Two learners have no other reason to wake their link.
            let config = group.log().config();
            let is_compared = |id| !group.is_learner() || !config.learners.contains(id);
            config
                .nodes
                .iter()
                .any(|(id, it)| *it == peer && is_compared(id))
        };
        if let Some(group) = self.group().filter(lists) {
            self.testify(peer, group.log().head.group, group.testimony(peer));
        }
    }

    pub(super) fn testify(&mut self, to: NodeId, of: GroupId, testimony: Testimony) {
        if self.rollbacks.peers.contains(&to) {
            self.send(to, &Message::Testimony(of, Box::new(testimony)));
        }
    }

    /// The sender need not be a voter any more, because the other history may have replaced it.
    pub(super) fn hear_testimony(
        &mut self,
        now: Time,
        from: NodeId,
        of: GroupId,
        heard: &Testimony,
    ) {
        let group = self.group().filter(|it| it.log().head.group == of);
        let Some(mut own) = group
            .filter(|_| self.fork().is_none())
            .map(|it| it.testimony(from))
        else {
            return;
        };
        self.guarded(|group| group.handle_testimony(now, from, heard));
        if !heard.is_answer {
            own.is_answer = true;
            self.testify(from, of, own);
        }
    }

    pub(super) fn note_rollback(&mut self) {
        tracing::warn!("{ROLLED_BACK}");
        self.rollbacks.is_found = true;
        // A session from restored memory would use the numbers of its requests again.
        self.client.lose_sessions();
    }

    pub(super) fn hear_fork(&mut self, now: Time, fork: Fork) {
        if self.fork().is_some() || !self.is_present(fork.group) {
            return;
        }
        self.rollbacks.fork = Some(fork);
        let mut batch = Batch::default();
        batch.put(Space::Strong, FORK, records::encode(&fork));
        self.store(batch, Stored::Roster);
        self.guarded(|group| group.stop(now));
        for peer in self.connected.clone() {
            self.report_fork(peer);
        }
    }

    pub(super) fn report_fork(&mut self, to: NodeId) {
        if let Some(fork) = self.fork()
            && self.rollbacks.peers.contains(&to)
        {
            self.send(to, &Message::Forked(Box::new(fork)));
        }
    }
}
