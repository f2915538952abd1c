//! Finds out whether a mirror may still carry writes of a store that has left the mesh.
//!
//! The version of a tombstone also covers dots of other keys, and the sums of its writers. If it
//! were collected, a carried write could count as deleted, or bring a deleted sum back.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::ReplicaId;
use meshwork_membership::{NodeId, Time};

use crate::io::Io;

#[derive(Debug, Default)]
pub(crate) struct Carriers {
    /// The members with mirrors, each with the time up to which it has delivered all that it carried.
    heard: BTreeMap<NodeId, Option<Time>>,
    /// When stores have left, until all mirrors were heard. Any other store left before `floor`.
    left: BTreeMap<ReplicaId, Time>,
    floor: Time,
}

/// The time within which a member begins to deliver its backlog on a new connection.
const BACKLOG_WAIT: Duration = Duration::from_secs(60);
const LEFT_MAX: usize = 4_096;

impl Carriers {
    pub(crate) fn set(&mut self, mirrors: &BTreeSet<NodeId>) {
        self.heard.retain(|it, _| mirrors.contains(it));
        for mirror in mirrors {
            self.heard.entry(*mirror).or_default();
        }
    }

    pub(crate) fn note_left(&mut self, store: ReplicaId, now: Time) {
        match self.left.len() < LEFT_MAX {
            true => drop(self.left.insert(store, now)),
            false => self.floor = now,
        }
    }

    pub(crate) fn may_carry(&self, store: &ReplicaId) -> bool {
        let time = self.left.get(store).copied().unwrap_or(self.floor);
        self.heard.values().any(|it| *it < Some(time))
    }
}

impl Io {
    /// Whether a member has had the time to deliver its backlog to this node.
    pub(crate) fn is_heard(&self, member: &NodeId) -> bool {
        let link = self.peers.links.get(member);
        link.is_some_and(|it| it.since.max(it.flow.receiving_at) + BACKLOG_WAIT <= self.now)
    }

    pub(crate) fn review_carriers(&mut self) {
        let mut carriers = core::mem::take(&mut self.peers.carriers);
        for (_, until) in carriers.heard.iter_mut().filter(|it| self.is_heard(it.0)) {
            *until = Some(self.now - BACKLOG_WAIT);
        }
        let all = carriers.heard.values().copied().min();
        carriers
            .left
            .retain(|_, at| all.is_some_and(|all| all < Some(*at)));
        self.peers.carriers = carriers;
    }
}
