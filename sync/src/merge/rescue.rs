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
    /// Reports the rescue of a verdict, and queues its writes for the other replicas. Returns the delta
    /// to join, which includes these writes.
    pub(super) fn carry_out_rescue<'a>(&mut self, accepted: &'a Accepted<'_>) -> Cow<'a, Object> {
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
        let is_kept = self.keep_in_history(&key);
        self.io.output(Output::DoubtfulKey { key, is_kept });
    }

    /// Keeps the state of a key in the history, and warns that its dots were used twice. `peer` has
    /// the other state, or is this node if the sender is unknown.
    pub(crate) fn report_difference(&mut self, key: &Key, peer: NodeId) {
        self.note_reused_dots(key);

        let is_kept = self.keep_in_history(key);
        let key = key.clone();
        self.io.output(Output::Differed { key, peer, is_kept });
    }

    /// Counts a key with reused dots. Returns whether this call has added it to the list of such keys
    /// that `meshwork doctor` shows.
    pub(crate) fn note_reused_dots(&mut self, key: &Key) -> bool {
        self.io.counts.divergent_keys += 1;

        let may_name = self.differing.len() < NAMED_MAX && !self.policies.is_erased(key);
        may_name && self.differing.insert(key.clone())
    }
}
