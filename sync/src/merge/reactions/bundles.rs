//! A [bundle](crate::bundle) is a key that stores many entries of an event log. This module reports the
//! entries that it gains or loses, because clients watch entries.

use meshwork_crdt::Object;

use crate::bundle::{bundled_ids, is_bundle};
use crate::entry_id::EntryId;
use crate::io::tasks::{Applied, Task};
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::arrival::{Arrival, DeltaOrigin};

/// The entries of a bundle that watchers know.
#[derive(Debug)]
pub(super) struct BundleEntries(Vec<EntryId>);

impl BundleEntries {
    pub(super) fn before_join(arrival: Arrival<'_>, node: &mut LocalNode) -> Option<Self> {
        if !is_bundle(arrival.key) {
            return None;
        }

        // The entries of a cached copy were reported when it received them.
        if matches!(arrival.origin, DeltaOrigin::Wakeup { .. }) {
            return Some(Self(bundled_ids(arrival.key, arrival.delta)));
        }
        Some(Self(node.stored_entries(arrival.key)))
    }

    /// Reports the entries that the join has added or removed.
    pub(super) fn after_join(self, arrival: Arrival<'_>, applied: &Applied, node: &mut LocalNode) {
        // The node lists its bundles again only after one has changed.
        node.has_new_bundles |= applied.changed();

        // A `Wakeup` may have an own dot, too, but is no new write.
        let own_counter = if let DeltaOrigin::Write { last_dot } = arrival.origin {
            Some(last_dot)
        } else {
            None
        };
        node.note_stored_entries(arrival.key, self.0, own_counter);
    }
}

impl LocalNode {
    /// Returns the entries of a bundle among the objects. Any other key has none.
    pub(crate) fn stored_entries(&mut self, key: &Key) -> Vec<EntryId> {
        if !is_bundle(key) {
            return Vec::new();
        }

        let entry = self.storage.entry(&key.position(), &self.io);
        entry.map_or_else(Vec::new, |it| bundled_ids(key, &it.object))
    }

    /// Reports the difference between earlier entries and the stored ones. `own_counter` is the counter
    /// of the change if this store has written it.
    pub(crate) fn note_stored_entries(
        &mut self,
        key: &Key,
        before: Vec<EntryId>,
        own_counter: Option<u64>,
    ) {
        let after = self.stored_entries(key);
        if before != after {
            let report = Task::Entries(key.clone(), [before, after], own_counter);
            self.io.add_task(report);
        }
    }

    /// Reports the difference between an earlier and a later state, if the key is a bundle.
    pub(crate) fn note_entries(&mut self, key: &Key, states: [&Object; 2]) {
        if is_bundle(key) {
            let entries = states.map(|it| bundled_ids(key, it));
            self.io.add_task(Task::Entries(key.clone(), entries, None));
        }
    }
}
