//! Writes that were deleted, and whose tombstone was collected.
//!
//! A replica remembers which writes it has [seen](crate::storage::seen) in each partition. A seen
//! write that its object lacks was deleted, however long ago.

use meshwork_crdt::{CausalContext, Object};
use meshwork_membership::planted::{Bug, planted};

use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;
use crate::policy::Policies;
use crate::storage::seen::with_removals;

/// Returns the seen writes that this replica's object lacks, or `None` if none of them can concern
/// the delta.
pub(crate) fn collected_writes(
    arrival: Arrival<'_>,
    node: &mut LocalNode,
) -> Option<CausalContext> {
    let Arrival { key, delta, origin } = arrival;
    let position = key.position();
    let partition = position.partition();

    // Planted bug: every outdated write counts as new.
    let is_examined = origin.may_be_outdated() && !planted(Bug::OldCopyBelieved);
    if !is_examined || !node.holdings.is_replica(partition) {
        return None;
    }

    // This is `None` until the partition has lost a tombstone, because its objects show all deletions
    // until then.
    let seen_of_members = node.storage.forgotten(partition)?;

    // The seen writes of leaves are on disk, and are read only for the writers of the delta.
    let with_leaves = node.policies.has_leaves(key.namespace()).then(|| {
        let (dots, _) = delta.remains();
        node.storage.forgotten_among(partition, &dots, &node.io)
    });
    let seen = with_leaves.as_ref().unwrap_or(seen_of_members);

    // The seen writes can be long, so they are not cloned for a new write.
    if delta.has_value() && seen.is_disjoint(delta.version()) {
        return None;
    }

    // A damaged record may have contained any seen write, so no write counts as collected.
    let mut collected = seen.clone();
    let Ok(stored) = node.storage.load(&position, &node.io) else {
        return None;
    };

    if let Some(stored) = stored {
        collected.subtract(stored.object.version());
    }
    Some(collected)
}

/// Returns the version of a tombstone that removes the `deleted` writes from an outdated object.
///
/// States with equal versions must be equal. The tombstone therefore needs a dot that the outdated
/// object lacks, or both states would have the same version.
pub(crate) fn tombstone_version(
    key: &Key,
    object: &Object,
    deleted: &CausalContext,
    policies: &Policies,
) -> CausalContext {
    // The seen writes of the whole partition include the dot of the original deletion.
    if !policies.has_leaves(key.namespace()) {
        return deleted.clone();
    }

    // With leaves, they would add thousands of replica ids to the key. The tombstone therefore names
    // only the writes of this object, with a derived dot for the removal of each.
    with_removals(object.version().common(deleted))
}

/// Returns an object without the values that a `deletion` removes, or `None` if it removes none. The
/// `deletion` is the [version of a tombstone](tombstone_version).
pub(crate) fn without_deleted(object: &Object, deletion: &CausalContext) -> Option<Object> {
    let shared_dots = object.version().common(deletion);
    if shared_dots.is_empty() || !object.has_value() {
        return None;
    }

    // This join adds no dot to the version, so it changes the object only if it removes a value.
    let mut remaining = object.clone();
    remaining.join(&Object::deleted(shared_dots));
    if remaining == *object {
        return None;
    }

    // States with equal versions must be equal, so the result needs the further dots of the deletion.
    remaining.join(&Object::deleted(deletion.clone()));
    Some(remaining)
}
