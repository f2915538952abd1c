//! Deletion of old copies.
//!
//! An old copy belongs to a key that was deleted, and that no longer has a tombstone.

use meshwork_crdt::{CausalContext, Object};
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::key::Key;
use crate::local_node::LocalNode;
use crate::storage::seen::with_removals;

/// Returns an object without its deleted writes, or `None` if it contains none of them. The result
/// includes the whole deletion `deleted`, because states with the same version have to be equal.
pub(crate) fn without_deleted(object: &Object, deleted: &CausalContext) -> Option<Object> {
    let gone = object.version().common(deleted);
    if gone.is_empty() || !object.has_value() {
        return None;
    }
    let mut left = object.clone();
    left.join(&Object::deleted(gone));
    (left != *object).then(|| {
        left.join(&Object::deleted(deleted.clone()));
        left
    })
}

/// Returns the version of the deletion that removes the `deleted` writes from an old copy.
pub(crate) fn deletion_of(
    key: &Key,
    copy: &Object,
    deleted: &CausalContext,
    node: &LocalNode,
) -> CausalContext {
    match node.policies.has_leaves(key.namespace()) {
        true => with_removals(copy.version().common(deleted)),
        false => deleted.clone(),
    }
}

/// The assessment of a peer's copy by a replica that collects tombstones.
#[derive(Debug)]
pub(crate) enum Judged {
    New(Object),
    /// Some of the writes were deleted. The object contains the rest and the deletion.
    Gone(Object),
    /// The copy contains nothing that has to be merged. All of its writes were deleted, and this
    /// node knows of the deletion.
    Known,
}

/// Removes the writes from a peer's copy that were deleted here, and that no longer have a
/// tombstone. `from` is `None` if the copy was made or found on this node.
pub(crate) fn without_forgotten(
    key: &Key,
    from: Option<NodeId>,
    delta: Object,
    node: &mut LocalNode,
) -> Judged {
    let position = &key.position();
    let partition = position.partition();
    let is_replica = node.holdings.is_replica(partition);
    let among = node.policies.has_leaves(key.namespace()).then(|| {
        node.storage
            .forgotten_among(partition, &delta.remains().0, &node.io)
    });
    let seen = node
        .storage
        .forgotten(partition)
        .map(|all| among.as_ref().unwrap_or(all));
    // Planted bug: every write in an old copy counts as new.
    let is_asked = is_replica && !planted(Bug::OldCopyBelieved);
    // The seen writes can be long, and are not copied for a write that they do not concern.
    let is_new = |seen: &CausalContext| delta.has_value() && seen.is_disjoint(delta.version());
    let Some(mut seen) = seen.filter(|seen| is_asked && !is_new(seen)).cloned() else {
        return Judged::New(delta);
    };
    let found = node.storage.load(position, &node.io);
    let is_here = match found {
        Ok(Some(entry)) => {
            seen.subtract(entry.object.version());
            true
        }
        Ok(None) => false,
        // The damaged record may have contained these writes, so they are merged.
        Err(_) => return Judged::New(delta),
    };
    let left = without_deleted(&delta, &deletion_of(key, &delta, &seen, node));
    // If the peer is a replica, it has to learn of the deletion, which is therefore merged
    // again. Other nodes drop their copies or ask a replica. For them, no tombstone has to be
    // restored.
    let placement = node.holdings.placement();
    let learns = from.is_none_or(|from| placement.holds(from, partition));
    let remaining = match &left {
        Some(left) if !learns => left,
        Some(_) | None => &delta,
    };
    if !is_here && !remaining.has_value() {
        let (dots, sums) = remaining.remains();
        if seen.is_superset(&dots) && node.all_know(partition, &dots, &sums) {
            return Judged::Known;
        }
    }
    match left {
        Some(left) => Judged::Gone(left),
        None => Judged::New(delta),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use meshwork_crdt::{Op, ReplicaId};

    use super::*;
    use crate::gc::tombstones::Tombstones;
    use crate::message::deletions::KnownDeleted;
    use crate::storage::seen::ReportedSeen;
    use crate::tests::{TestNode, delta, id, key};

    #[test]
    fn a_tombstone_stays_until_its_writes_were_seen_and_then_an_old_copy_brings_nothing_back() {
        let mut here = TestNode::new(1, 1..=3);
        here.connect(2);
        here.connect(3);
        let mut gc = Tombstones::default();
        let stores = (1..=3).map(|n| (id(n), ReplicaId::from_bytes([n; 8])));
        gc.handle_stores(stores.collect(), &mut here.node);
        let old = here.merge("notes/a", (2, 1), &Op::Put("old".into()));
        let deleted = here.merge("notes/a", (3, 1), &Op::Delete);
        here.outputs();

        let position = key("notes/a").position();
        let partition = position.partition();
        let version = here.node.storage.index.id(&position, &deleted.digest());
        let known = KnownDeleted {
            partition: partition.number(),
            replicas: (1..=3).map(id).collect(),
            versions: BTreeSet::from([version.as_u64()]),
        };
        gc.receive_known_deleted(id(2), &known, &mut here.node);
        assert!(here.object("notes/a").is_deleted());

        // The writes of both stores have arrived by syncs with them.
        let TestNode { node, .. } = &mut here;
        let mut seen = ReportedSeen::default();
        seen.members.join(deleted.version());
        node.storage.join_seen(partition, &seen, &mut node.io);
        gc.receive_known_deleted(id(2), &known, &mut here.node);
        here.outputs();
        assert!(here.object("notes/a").is_empty());

        let judged = without_forgotten(&key("notes/a"), Some(id(2)), old.clone(), &mut here.node);
        let Judged::Gone(left) = judged else {
            panic!("{judged:?}");
        };
        assert!(!left.has_value());
        // A write that the deletion did not see survives.
        let newer = delta(&old, (2, 2), &Op::Put("new".into()));
        let judged = without_forgotten(&key("notes/a"), Some(id(2)), newer, &mut here.node);
        assert!(matches!(judged, Judged::New(object) if object.has_value()));
    }
}
