//! Handles a peer's expiry that has missed a [renewal](crate::history::renewals) of its key.
//!
//! A write to a counter or a collection moves the deadline, but does not repeat the older parts. A
//! replica that lacks this write deletes these parts at the old deadline. This node writes them
//! again if the expiry has a mark. Otherwise, it keeps them in its history, and reports the loss.
//!
//! * The *parts* of a key are the elements of its collection, or the sums of its counter.
//! * The *mark* of an expiry lists the dots of the parts that it deletes. It is stored among the
//!   deadlines of the delta.
//! * A renewal is *late* if the replicas have not acknowledged it shortly before the old deadline.

use std::sync::Arc;

use meshwork_crdt::Object;
use meshwork_crdt::internals::{MissedParts, missed_parts};

use crate::bundle::is_bundle;
use crate::history::effects::may_miss_renewal;
use crate::history::renewals::deadline_of_parts;
use crate::io::tasks::Task;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;
use crate::message::policy::is_own;
use crate::output::Output;
use crate::policy::tokens::Right;
use crate::terms::Terms;

/// The effect of a delta on the renewed parts of an object. The default is no effect.
#[derive(Debug, Default)]
pub(super) struct MissedRenewal {
    /// The parts that a marked expiry deletes, as far as this store can write them again.
    parts: Option<MissedParts>,
    /// Whether the delta may delete renewed parts that cannot be written again.
    pub(super) may_lose_parts: bool,
    /// Whether the delta is a deletion that may stem from a linked mesh.
    is_linked_deletion: bool,
}

/// The fate of the state before the delta in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EarlierState {
    Kept,
    Dropped,
}

impl MissedRenewal {
    /// Finds the renewed parts that a delta is about to delete.
    pub(super) fn find(arrival: Arrival<'_>, node: &mut LocalNode) -> Self {
        if !may_be_premature_expiry(arrival, node) {
            return Self::default();
        }

        let entry = node.storage.entry(&arrival.key.position(), &node.io);
        let Some(object) = entry.map(|it| Arc::clone(&it.object)) else {
            return Self::default();
        };

        let parts = parts_of_marked_expiry(&object, arrival.delta, node);
        let loses_marked_parts = parts.as_ref().is_some_and(|it| it.is_lost);

        Self {
            parts,
            may_lose_parts: loses_marked_parts || may_lose_unmarked_parts(arrival, &object, node),
            is_linked_deletion: is_linked_deletion(arrival, node),
        }
    }

    /// Writes the deleted parts again, or reports their loss.
    pub(super) fn rewrite_or_report(self, key: &Key, earlier: EarlierState, node: &mut LocalNode) {
        let must_report = self.end_lost_renewal(key, earlier, node);
        let loss = || Output::LateRenewal {
            key: key.clone(),
            is_kept: earlier == EarlierState::Kept,
        };
        let may_write =
            || node.io.takes_writes && node.policies.rights.allow(&node.io.me, Right::Write, key);

        if let Some(parts) = self.parts.filter(|_| may_write()) {
            // The task reports the loss only if it fails to write the parts.
            let renewal = Task::Renew(key.clone(), parts.into(), loss().into());
            node.io.add_task(renewal);
        } else if must_report {
            node.late_renewals.report(loss(), &mut node.io);
        }
    }

    /// Stops waiting for the acknowledgement of this node's renewal, if the delta may delete its parts.
    /// Returns whether the user has to learn of the loss.
    fn end_lost_renewal(&self, key: &Key, earlier: EarlierState, node: &mut LocalNode) -> bool {
        if !self.may_lose_parts || !self.may_be_expiry(key, node) {
            return false;
        }

        // The first reason for a report: the renewal was late, so the replicas have expired the key.
        let was_late = node.renewals.end(&key.position(), &mut node.io);

        // The second reason: a linked mesh has deleted the key. It acknowledges no renewal, so each
        // deletion would count. The history skips most states of a busy key, which limits the reports.
        let is_kept_for_linked_mesh = self.is_linked_deletion && earlier == EarlierState::Kept;
        was_late || is_kept_for_linked_mesh
    }

    /// Whether the delta may be an expiry, and not the deletion of a client.
    fn may_be_expiry(&self, key: &Key, node: &LocalNode) -> bool {
        let has_mark = self.parts.is_some();

        // Replicas wait a week for renewals. After it, they delete the key without a mark.
        let has_waited = node.renewals.is_overdue(&key.position(), &node.io);

        // Release 0.2.0 neither marks nor waits, and a linked mesh may run that release.
        let may_be_old_release =
            !node.io.peers.common.speaks(Terms::V6) || may_be_linked(key, node);

        has_mark || has_waited || may_be_old_release
    }
}

/// Whether a delta may stem from a node that has expired the key without knowing its renewal. This
/// test reads no object, and most deltas fail it.
fn may_be_premature_expiry(arrival: Arrival<'_>, node: &LocalNode) -> bool {
    let Arrival { key, delta, origin } = arrival;
    if !origin.may_be_concurrent() {
        return false;
    }

    let may_have_mark = delta.as_expiry().is_some();
    let has_late_renewal = node.renewals.is_late(&key.position(), &node.io);
    let is_suspect = may_have_mark || has_late_renewal || is_linked_deletion(arrival, node);

    is_suspect && protects_renewals(key, node)
}

/// Returns the renewed parts that the mark of an expiry names as deleted.
fn parts_of_marked_expiry(
    object: &Object,
    delta: &Object,
    node: &LocalNode,
) -> Option<MissedParts> {
    let may_have_mark = delta.as_expiry().is_some();
    if !may_have_mark {
        return None;
    }

    let writer = node.storage.replica_id();
    missed_parts(object, delta, Some(writer), node.io.day_ms())
}

/// Whether a delta may delete renewed parts that no mark lists. An expiry without a mark looks like
/// an ordinary removal, so this test errs on the side of keeping the state.
fn may_lose_unmarked_parts(arrival: Arrival<'_>, object: &Object, node: &LocalNode) -> bool {
    let io = &node.io;
    let is_unknown_to_replicas = node.renewals.is_late(&arrival.key.position(), io);
    let has_expiring_parts = || deadline_of_parts(object, io).is_some();
    let is_unknown_to_linked_mesh = is_linked_deletion(arrival, node) && has_expiring_parts();

    (is_unknown_to_replicas || is_unknown_to_linked_mesh)
        && !io.is_expired(object)
        && may_miss_renewal(object, arrival.delta)
}

/// Whether a replica receives a deletion in a namespace that a linked mesh writes. That mesh cannot
/// know of a renewal in this one.
fn is_linked_deletion(arrival: Arrival<'_>, node: &LocalNode) -> bool {
    let Arrival { key, delta, .. } = arrival;
    delta.is_deleted()
        && node.holdings.is_replica(key.position().partition())
        && may_be_linked(key, node)
}

/// Whether a linked mesh may write a key. A link makes its namespace keep all tombstones.
fn may_be_linked(key: &Key, node: &LocalNode) -> bool {
    node.policies.keeps_all_tombstones(key.namespace())
}

/// Whether the renewed parts of a key deserve protection. Clients write neither bundles nor the keys
/// of the mesh itself, and an erased key must lose its values.
fn protects_renewals(key: &Key, node: &LocalNode) -> bool {
    !is_own(key.namespace()) && !is_bundle(key) && !node.policies.is_erased(key)
}
