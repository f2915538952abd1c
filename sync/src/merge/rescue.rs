//! Carries out the rescue that a [verdict](super::verdict) demands, and reports the key.

use std::borrow::Cow;

use meshwork_crdt::Object;
use meshwork_membership::NodeId;

use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::verdict::{Accepted, RescueCause};
use crate::output::Output;

/// The number of keys with reused dots that `doctor` names.
const NAMED_MAX: usize = 100;

impl LocalNode {
    /// Returns the delta to join, which includes the rescued writes if there are any.
    pub(super) fn with_rescued_writes<'a>(
        &mut self,
        accepted: &'a Accepted<'_>,
    ) -> Cow<'a, Object> {
        let Some(rescue) = &accepted.rescue else {
            return Cow::Borrowed(&accepted.delta);
        };

        match rescue.cause {
            RescueCause::ForgedVersion => self.doubt_key(accepted.key.clone()),
            RescueCause::ReusedDots => {
                let sender = accepted.origin.sender();
                self.report_difference(accepted.key, sender.unwrap_or(self.io.me));
            }
        }

        // The rescued writes have new dots, which no other replica knows yet.
        self.queue_object_for_replicas(accepted.key, &rescue.writes);

        let mut delta = rescue.writes.clone();
        delta.join(&accepted.delta);
        Cow::Owned(delta)
    }

    /// Keeps the state of a key in the history, and warns that it may have lost a write.
    pub(crate) fn doubt_key(&mut self, key: Key) {
        let is_kept = self.keep_whole(&key);
        self.io.output(Output::DoubtfulKey { key, is_kept });
    }

    /// Keeps the state of a key in the history, and warns that its dots were used twice. `peer` has
    /// the other state, or is this node if the sender is unknown.
    pub(crate) fn report_difference(&mut self, key: &Key, peer: NodeId) {
        self.note_differing(key);

        let is_kept = self.keep_whole(key);
        let key = key.clone();
        self.io.output(Output::Differed { key, peer, is_kept });
    }

    /// Counts a key with reused dots. Returns whether `doctor` names it from now on.
    pub(crate) fn note_differing(&mut self, key: &Key) -> bool {
        self.io.counts.divergent_keys += 1;

        let may_name = self.differing.len() < NAMED_MAX && !self.policies.is_erased(key);
        may_name && self.differing.insert(key.clone())
    }
}
