//! Finds out whether a mirror may still carry writes of a store that has left the mesh.
//!
//! The version of a tombstone also covers dots of other keys, and the sums of its writers. If it
//! were collected, a carried write could count as deleted, or bring a deleted sum back.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::ReplicaId;
use meshwork_membership::{NodeId, Time};

#[derive(Debug, Default)]
pub(crate) struct Carriers {
    /// The members with mirrors, each with the time up to which it has delivered all that it carried.
    heard: BTreeMap<NodeId, Option<Time>>,
    /// When stores have left, until all mirrors were heard. Any other store left before `floor`.
    left: BTreeMap<ReplicaId, Time>,
    floor: Time,
}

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

    /// Records that the selected mirrors have delivered all that they carried at `until`.
    pub(super) fn note_heard(&mut self, is_heard: impl Fn(&NodeId) -> bool, until: Time) {
        for (_, heard) in self.heard.iter_mut().filter(|it| is_heard(it.0)) {
            *heard = Some(until);
        }
        let all = self.heard.values().copied().min();
        self.left
            .retain(|_, at| all.is_some_and(|all| all < Some(*at)));
    }
}
