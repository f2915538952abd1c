//! The reports of late renewals.

use crate::key::Key;
use crate::output::Output;
use crate::replication::Replication;

/// Returns the keys that have lost parts despite a renewal in the last week, the latest first.
#[must_use]
pub fn late_renewals(engine: &Replication) -> Vec<Key> {
    let node = &engine.node;
    let keys = node.late_renewals.recent(node.io.day_ms());
    keys.filter(|it| !node.policies.is_erased(it))
        .cloned()
        .collect()
}

/// Reports a renewal that the target of a link could not keep whole. Each comparison finds it again.
pub fn note_late_renewal(engine: &mut Replication, key: Key) {
    if !engine.node.policies.is_erased(&key) && !late_renewals(engine).contains(&key) {
        let node = &mut engine.node;
        let is_kept = node.keep_in_history(&key);
        node.late_renewals
            .report(Output::LateRenewal { key, is_kept }, &mut node.io);
    }
}
