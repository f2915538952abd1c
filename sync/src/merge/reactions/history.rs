//! Offers the state that a join supersedes to the [history](crate::history), which decides whether
//! it stays.

use meshwork_crdt::Object;

use crate::bundle::is_bundle;
use crate::history::effects::{deletes_by_version, has_file};
use crate::history::verdict::Supersession;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;
use crate::merge::reactions::renewals::{EarlierState, MissedRenewal};

/// Lets the history keep the present state of the key, if this node is responsible for it.
pub(super) fn before_join(
    arrival: Arrival<'_>,
    missed: &MissedRenewal,
    node: &mut LocalNode,
) -> EarlierState {
    let Arrival { key, delta, .. } = arrival;

    // A bundle packs many log entries into one key. A log entry leaves its bundle before it is deleted,
    // and has a history of its own.
    if is_bundle(key) {
        return EarlierState::Dropped;
    }
    if !node.policies.keeps_history(key) {
        let gaps = &mut node.history.gaps;
        gaps.note_omission(key.namespace(), &mut node.io);
        return EarlierState::Dropped;
    }

    // Replicas keep the history. Another node keeps only a state that no replica may ever have.
    let is_responsible = node.holdings.is_replica(key.position().partition())
        || missed.may_lose_parts
        || has_unreplicated_file(key, node)
        || may_lose_undelivered_writes(arrival, node);
    if !is_responsible {
        return EarlierState::Dropped;
    }

    // The history skips most overwrites of a busy key, but keeps a state that may be lost by mistake.
    let is_doubtful = missed.may_lose_parts || may_delete_by_mistake(arrival, node);
    let cause = if is_doubtful {
        Supersession::Doubtful
    } else {
        Supersession::Ordinary
    };

    let LocalNode {
        io,
        storage,
        history,
        ..
    } = node;
    if history.keep_superseded(key, delta, cause, io, storage) {
        EarlierState::Kept
    } else {
        EarlierState::Dropped
    }
}

/// Whether the object is a file, and no replica answers. This node may then have the only copy of that
/// version.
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
    arrival.origin.may_be_concurrent()
        && node.delivery.holds(&arrival.key.position())
        && node.policies.may_be_forged(arrival.key)
}

/// Whether a delta deletes values only by naming their dots in its version.
///
/// A cloned leaf or a forger does so without having seen the values. An ordinary write lists the dots
/// that it replaces as removed.
fn may_delete_by_mistake(arrival: Arrival<'_>, node: &mut LocalNode) -> bool {
    let Arrival { key, delta, origin } = arrival;
    if !origin.may_be_concurrent() {
        return false;
    }
    let Some(entry) = node.storage.entry(&key.position(), &node.io) else {
        return false;
    };

    // Most deltas bring only new dots, so this test comes first.
    if entry.object.version().is_disjoint(delta.version()) {
        return false;
    }

    let policies = &node.policies;
    let has_such_writers = policies.has_leaves(key.namespace()) || policies.may_be_forged(key);
    has_such_writers && deletes_by_version(&entry.object, delta)
}

/// Offers an arriving version of a file to the history of a replica. The history records the version if
/// the object has its successor already, because the join then drops it.
pub(super) fn offer_file_version(arrival: Arrival<'_>, node: &mut LocalNode) {
    let Arrival { key, delta, origin } = arrival;
    let position = key.position();
    if !has_file(delta) || !node.holdings.is_replica(position.partition()) {
        return;
    }

    node.history.gaps.note_file(key.namespace(), &mut node.io);
    if origin.may_be_concurrent()
        && let Some(entry) = node.storage.entry(&position, &node.io)
    {
        node.history
            .note_arrival(key, delta, &entry.object, &mut node.io);
    }
}

impl LocalNode {
    /// Keeps the present state of a key in the history, however many states were kept lately. Returns
    /// whether the history has taken it.
    pub(crate) fn keep_in_history(&mut self, key: &Key) -> bool {
        if !self.policies.keeps_history(key) {
            return false;
        }

        // With `Supersession::Repair`, the history needs no delta for its decision.
        let no_delta = Object::new();
        let cause = Supersession::Repair;
        self.history
            .keep_superseded(key, &no_delta, cause, &mut self.io, &mut self.storage)
    }
}
