//! Handles a peer's expiry that has missed a [renewal](crate::history::renewals) of its key.
//!
//! A write to a counter or a collection moves the deadline, but does not repeat the older parts. A
//! replica that lacks this write deletes these parts at the old deadline. This node writes them
//! again if the expiry has a mark. Otherwise, it keeps them in its history, and reports the loss.

use meshwork_crdt::internals::{MissedParts, missed_parts};

use crate::history::effects::may_miss_renewal;
use crate::history::renewals::deadline_of_parts;
use crate::io::tasks::Task;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;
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
    pub(super) fn find(arrival: Arrival<'_>, node: &mut LocalNode) -> Self {
        let Arrival { key, delta, origin } = arrival;
        if !origin.is_foreign() {
            return Self::default();
        }

        let position = key.position();
        let is_renewal_late = node.renewals.is_late(&position, &node.io);
        // A linked mesh acknowledges no renewal, so any of its deletions may have missed one.
        let is_linked_deletion = delta.is_deleted()
            && node.holdings.is_replica(position.partition())
            && node.policies.keeps_all_tombstones(key.namespace());
        let may_be_marked = delta.as_expiry().is_some();
        if !is_renewal_late && !is_linked_deletion && !may_be_marked {
            return Self::default();
        }

        let writer = node.storage.no_dot().replica;
        let io = &node.io;
        let Some(entry) = node.storage.entry(&position, io) else {
            return Self::default();
        };

        let object = &entry.object;
        let parts = may_be_marked
            .then(|| missed_parts(object, delta, Some(writer), io.day_ms()))
            .flatten();
        let is_renewed =
            is_renewal_late || is_linked_deletion && deadline_of_parts(object, io).is_some();
        let may_lose_parts = parts.as_ref().is_some_and(|it| it.is_lost)
            || is_renewed && !io.is_expired(object) && may_miss_renewal(object, delta);

        Self {
            parts,
            may_lose_parts,
            is_linked_deletion,
        }
    }

    /// Writes the deleted parts again, or reports their loss.
    pub(super) fn resolve(self, key: &Key, earlier: EarlierState, node: &mut LocalNode) {
        let is_kept = earlier == EarlierState::Kept;

        let mut is_reported = false;
        if self.may_lose_parts && self.may_be_expiry(key, node) {
            let was_unacknowledged = node.renewals.end(&key.position(), &mut node.io);
            is_reported = was_unacknowledged || self.is_linked_deletion && is_kept;
        }

        let loss = || Output::LateRenewal {
            key: key.clone(),
            is_kept,
        };
        let may_write =
            || node.io.takes_writes && node.policies.rights.allow(&node.io.me, Right::Write, key);

        if let Some(parts) = self.parts.filter(|_| may_write()) {
            let renewal = Task::Renew(key.clone(), parts.into(), loss().into());
            node.io.add_task(renewal);
        } else if is_reported {
            node.late_renewals.report(loss(), &mut node.io);
        }
    }

    /// Whether the delta may be an expiry, and not the deletion of a client.
    fn may_be_expiry(&self, key: &Key, node: &LocalNode) -> bool {
        // Replicas mark each expiry that does not wait for renewals. Release 0.2.0 does neither, and
        // a linked mesh may run that release.
        let may_lack_mark = !node.io.peers.common.speaks(Terms::V6)
            || node.policies.keeps_all_tombstones(key.namespace());

        self.parts.is_some() || may_lack_mark || node.renewals.is_overdue(&key.position(), &node.io)
    }
}
