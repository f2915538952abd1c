//! Keeps the values of an expired key from returning with a later write of a peer.

use crate::bundle::is_bundle;
use crate::io::tasks::Task;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;
use crate::message::policy::is_own;
use crate::terms::Terms;

/// A key that was hidden by its deadline when a peer's value arrived.
#[derive(Debug)]
pub(super) struct ExpiredKey;

impl ExpiredKey {
    pub(super) fn before_join(arrival: Arrival<'_>, node: &LocalNode) -> Option<Self> {
        // A write of this node deletes the expired values itself.
        let brings_value = arrival.origin.may_be_concurrent() && arrival.delta.has_value();
        (brings_value && is_expired(arrival.key, node)).then_some(Self)
    }

    pub(super) fn after_join(self, arrival: Arrival<'_>, node: &mut LocalNode) {
        // The delta has moved the deadline, so the expired values would be shown beside its own.
        let is_revived = !is_expired(arrival.key, node);
        if is_revived && node.may_mark_expiry(arrival.key) {
            node.io.add_task(Task::Expire(arrival.key.clone()));
        }
    }
}

impl LocalNode {
    /// Whether this node may write a marked deletion for the expired writes of a key.
    ///
    /// Such a deletion has a *mark*, which lists the deleted dots. A node with a concurrent renewal of
    /// the key can then write their values again.
    pub(crate) fn may_mark_expiry(&self, key: &Key) -> bool {
        let replicas = self.holdings.replicas(&key.position());
        let is_writing_replica = replicas.contains(&self.io.me) && self.io.takes_writes;

        // A single clock may be days ahead.
        let trusts_clock = replicas.len() == 1 || self.io.has_compared_clocks();
        let all_peers_support_marks = self.io.peers.common.speaks(Terms::V6);

        // These keys must contain nothing but their values.
        let namespace = key.namespace();
        let takes_no_mark =
            is_own(namespace) || is_bundle(key) || self.policies.has_claims(namespace);

        is_writing_replica && trusts_clock && all_peers_support_marks && !takes_no_mark
    }
}

/// Whether the stored object has expired. The verdict or the join has loaded it into memory already.
fn is_expired(key: &Key, node: &LocalNode) -> bool {
    let entry = node.storage.cached(&key.position());
    entry.is_some_and(|it| node.io.is_expired(&it.object))
}
