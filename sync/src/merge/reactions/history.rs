//! Offers the state that a join supersedes to the [history](crate::history), which decides whether
//! it stays.

use meshwork_crdt::Object;

use crate::bundle::is_bundle;
use crate::history::effects::{covers, has_file};
use crate::history::verdict::Supersession;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;
use crate::merge::reactions::renewals::{EarlierState, MissedRenewal};
use crate::message::policy::is_own;

pub(super) fn before_join(arrival: Arrival<'_>, node: &mut LocalNode) {
    let key = arrival.key;

    // An entry leaves its bundle before it is deleted, and has a history of its own.
    let has_no_history = is_own(key.namespace()) || node.policies.is_erased(key) || is_bundle(key);
    if !has_no_history {
        let missed = MissedRenewal::find(arrival, node);
        let earlier = if keep_superseded(arrival, &missed, node) {
            EarlierState::Kept
        } else {
            EarlierState::Dropped
        };
        missed.resolve(key, earlier, node);
    }

    if arrival.origin.is_foreign() && has_file(arrival.delta) {
        note_late_version(arrival, node);
    }
}

/// Returns whether the history has kept the present state.
fn keep_superseded(arrival: Arrival<'_>, missed: &MissedRenewal, node: &mut LocalNode) -> bool {
    let Arrival { key, delta, .. } = arrival;

    // Replicas keep the history. Another node keeps only a state that no replica may ever have.
    let is_responsible = node.holdings.is_replica(key.position().partition())
        || missed.may_lose_parts
        || has_unreplicated_file(key, node)
        || may_lose_undelivered_writes(arrival, node);
    if !is_responsible || node.policies.history(key.namespace()).is_zero() {
        return false;
    }

    let cause = if missed.may_lose_parts || removes_unseen_values(arrival, node) {
        Supersession::Doubtful
    } else {
        Supersession::Ordinary
    };
    node.history
        .keep_superseded(key, delta, cause, &mut node.io, &mut node.storage)
}

/// Whether a mirror has a version of a file while no replica answers.
fn has_unreplicated_file(key: &Key, node: &mut LocalNode) -> bool {
    let position = key.position();
    if !node.is_unanswered(&position) {
        return false;
    }

    let entry = node.storage.entry(&position, &node.io);
    entry.is_some_and(|it| has_file(&it.object))
}

/// Whether a forged delta could delete writes that still wait in this node's outbox.
fn may_lose_undelivered_writes(arrival: Arrival<'_>, node: &LocalNode) -> bool {
    arrival.origin.is_foreign()
        && node.delivery.holds(&arrival.key.position())
        && node.policies.may_be_forged(arrival.key)
}

/// Whether the delta removes values that its writer may never have seen. A cloned leaf and a forger
/// name such dots in their versions.
fn removes_unseen_values(arrival: Arrival<'_>, node: &mut LocalNode) -> bool {
    let Arrival { key, delta, origin } = arrival;
    if !origin.is_foreign() {
        return false;
    }
    let Some(entry) = node.storage.entry(&key.position(), &node.io) else {
        return false;
    };

    let shares_dots = !entry.object.version().is_disjoint(delta.version());
    let has_doubtful_writers =
        || node.policies.has_leaves(key.namespace()) || node.policies.may_be_forged(key);
    shares_dots && has_doubtful_writers() && covers(&entry.object, delta)
}

/// Lets the history of a replica examine a version of a file, which may arrive after its successor.
fn note_late_version(arrival: Arrival<'_>, node: &mut LocalNode) {
    let Arrival { key, delta, .. } = arrival;
    let position = key.position();

    if node.holdings.is_replica(position.partition())
        && let Some(entry) = node.storage.entry(&position, &node.io)
    {
        node.history
            .note_arrival(key, delta, &entry.object, &mut node.io);
    }
}

impl LocalNode {
    /// Keeps the present state of a key in the history, whatever its pace. Returns whether the
    /// history has taken it.
    pub(crate) fn keep_whole(&mut self, key: &Key) -> bool {
        if !self.policies.keeps_history(key) {
            return false;
        }

        let no_delta = Object::new();
        let cause = Supersession::Repair;
        self.history
            .keep_superseded(key, &no_delta, cause, &mut self.io, &mut self.storage)
    }
}
