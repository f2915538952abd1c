//! Undoes a peer's change to a [decided claim](crate::decided).

use crate::decided::{decided_count, decided_value};
use crate::io::tasks::Task;
use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;

/// The state of a write-once key before a join.
#[derive(Debug)]
pub(super) struct DecidedClaim {
    /// `None` if the key was undecided.
    decision: Option<Vec<u8>>,
}

impl DecidedClaim {
    /// Remembers the decision before a peer's delta can overwrite it. Returns `None` if this node has
    /// nothing to guard.
    pub(super) fn before_join(arrival: Arrival<'_>, node: &mut LocalNode) -> Option<Self> {
        // The coordinator has checked a write of this node already.
        if !arrival.origin.may_be_concurrent() {
            return None;
        }

        // Only a node that may write the claim can restore it.
        if !node.policies.may_claim(&node.io.me, arrival.key) {
            return None;
        }

        let entry = node.storage.entry(&arrival.key.position(), &node.io);
        let decided = entry.and_then(|it| decided_value(&it.object));
        let decision = decided.map(<[u8]>::to_vec);
        Some(Self { decision })
    }

    /// Schedules a write that leaves the key with exactly one decision, if the join has spoilt it.
    pub(super) fn after_join(self, arrival: Arrival<'_>, node: &mut LocalNode) {
        let position = arrival.key.position();
        let Some(entry) = node.storage.entry(&position, &node.io) else {
            return;
        };

        let must_restore = match decided_count(&entry.object) {
            // The key has a value that is no decision.
            None => true,
            // A decision must never disappear.
            Some(0) => self.decision.is_some(),
            Some(1) => false,
            // Several proposers have published the decision. Only the first replica replaces these
            // duplicates, because the writes of several replicas would be duplicates again.
            Some(_) => node.holdings.replicas(&position).first() == Some(&node.io.me),
        };

        if must_restore {
            let restoration = Task::RestoreClaim(arrival.key.clone(), self.decision);
            node.io.add_task(restoration);
        }
    }
}
