//! Validates cached copies, and drops those of deleted keys.

use meshwork_crdt::{CausalContext, Object};
use meshwork_dht::Position;

use crate::cache::Cache;
use crate::cache::copies::{KEPT, Resting};
use crate::io::tasks::{Fetch, FetchPurpose, Task};
use crate::key::Key;
use crate::local_node::LocalNode;

/// Number of copies that are validated at once whenever one turns out to belong to a deleted key.
/// An application that deletes many keys leaves many such copies behind. The series ends by itself
/// when fewer than one in this many belongs to a deleted key.
const AHEAD: usize = 8;

/// No such series continues while more validations are in progress.
pub(super) const ASKED_MAX: usize = 64;

impl Cache {
    /// Asks replicas for the changes that the next copies lack, and drops those without a value. A
    /// node on battery does nothing here.
    pub(crate) fn refresh_copies(&mut self, node: &mut LocalNode) {
        if node.io.peers.spared.is_everybody() {
            return;
        }
        let due = self.copies.due();
        for position in self.copies.take_turns(due) {
            if !self.refresh_copy(&position, node) {
                self.copies.drop_copy(&mut node.io.journal, &position);
            }
        }
    }

    /// Asks a replica for the changes that a copy lacks. Returns false without asking if the copy
    /// has no value.
    fn refresh_copy(&mut self, position: &Position, node: &mut LocalNode) -> bool {
        let is_reached = node.reaches_any(position);
        let record = self.copies.read(node.io.store(), position);
        let Some(record) = record.filter(|_| is_reached) else {
            return true;
        };
        let object = record.object();
        if object.has_value() {
            self.validate(record.key, object.version().clone(), 1, node);
        }
        object.has_value()
    }

    /// Asks this number of replicas for the changes that a copy with the version `have` lacks.
    pub(super) fn validate(
        &mut self,
        key: Key,
        have: CausalContext,
        replicas: usize,
        node: &mut LocalNode,
    ) {
        self.copies.turns.asked += 1;
        node.io.add_task(Task::Fetch(Fetch {
            key,
            have,
            purpose: FetchPurpose::Validate,
            replicas,
        }));
    }

    /// Counts a validation that has ended, with or without an answer.
    pub(crate) const fn validation_ended(&mut self) {
        self.copies.turns.asked -= 1;
    }

    /// Merges the answer of a replica into a cached copy. This does not count as a use, so the copy
    /// is evicted as early as before.
    pub(crate) fn refreshed_copy(&mut self, key: &Key, found: &Object, node: &mut LocalNode) {
        let position = key.position();
        let before = self.copies.resting.get(&position).copied();
        if !found.is_empty()
            && (before.is_some() || node.storage.entry(&position, &node.io).is_some())
        {
            self.keep_found(key, found, node);
            let copy = self.copies.resting.get(&position).copied();
            let copy = copy.filter(|copy| copy.used < KEPT);
            if let (Some(before), Some(copy)) = (before, copy) {
                let bytes = copy.bytes;
                let copy = Resting { bytes, ..before };
                self.copies.insert(position, copy);
            }
        }
        let is_gone = self.copies.gone.contains(&position);
        if is_gone && self.copies.turns.asked < ASKED_MAX && !node.io.journal.is_full() {
            for position in self.copies.take_turns(AHEAD) {
                self.refresh_copy(&position, node);
            }
        }
    }
}
