//! Undoes a peer's change to a [decided claim](crate::decided).

use crate::decided::{decided_count, decided_value};
use crate::io::tasks::Task;
use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;

/// The decided value of a write-once key, or `None` if the key is undecided.
#[derive(Debug)]
pub(super) struct DecidedClaim(Option<Vec<u8>>);

impl DecidedClaim {
    pub(super) fn before_join(arrival: Arrival<'_>, node: &mut LocalNode) -> Option<Self> {
        // The coordinator refuses an own write that is no decision.
        if !arrival.origin.is_foreign() || !node.policies.may_claim(&node.io.me, arrival.key) {
            return None;
        }

        let entry = node.storage.entry(&arrival.key.position(), &node.io);
        let decided = entry.and_then(|it| decided_value(&it.object));
        Some(Self(decided.map(<[u8]>::to_vec)))
    }

    pub(super) fn after_join(self, arrival: Arrival<'_>, node: &mut LocalNode) {
        let position = arrival.key.position();
        let Some(entry) = node.storage.entry(&position, &node.io) else {
            return;
        };

        let is_sound = match decided_count(&entry.object) {
            // The key has a value that is no decision.
            None => false,
            Some(0) => self.0.is_none(),
            Some(1) => true,
            // If each replica merged the duplicates, their writes would be duplicates again.
            Some(_) => node.holdings.replicas(&position).first() != Some(&node.io.me),
        };

        if !is_sound {
            let restoration = Task::RestoreClaim(arrival.key.clone(), self.0);
            node.io.add_task(restoration);
        }
    }
}
