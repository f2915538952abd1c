//! The results of the fetches that keep cached and mirrored copies up to date.

use meshwork_crdt::CausalContext;
use meshwork_membership::NodeId;

use crate::cache::Cache;
use crate::cache::last_copies::CopyStanding;
use crate::coordinator::reads::pending::{PendingRead, ReadPurpose};
use crate::coordinator::reads::repair::repair_after_read;
use crate::io::tasks::Task;
use crate::local_node::LocalNode;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::terms::Terms;

/// Ends the fetch of a mirrored key.
pub(super) fn end_mirroring(
    pending: &PendingRead,
    standing: CopyStanding,
    node: &mut LocalNode,
    cache: &mut Cache,
) {
    let (key, asks_all) = (&pending.key, pending.needed > 1);
    if pending.answered > 0 {
        if asks_all {
            repair_after_read(&key.position(), pending, node);
        }
        let is_dropped = standing == CopyStanding::Outdated && drop_outdated(pending, node, cache);
        if !is_dropped || (asks_all && !pending.merged.is_empty()) {
            cache.keep_found(key, &pending.merged, node);
        }
        cache.count_fetched(key, pending.bytes, pending.merged.version(), node);
        match standing {
            CopyStanding::Covered | CopyStanding::Outdated => cache.answered_kept(key, node),
            // The copy differs from the expected version, so that the key is fetched again.
            CopyStanding::Unknown | CopyStanding::AheadOfOne => {}
            CopyStanding::AheadOfAll => {
                cache.return_copy(key, node);
                cache.accept_kept(key, node);
            }
        }
    }
    cache.fetched_kept(key, pending.needed, node);
}

/// Drops a copy with deleted writes, and returns whether it did.
///
/// A tombstone stays until a pull has brought the seen writes, because a neighbour could bring the
/// key back in between.
fn drop_outdated(pending: &PendingRead, node: &mut LocalNode, cache: &mut Cache) -> bool {
    let key = &pending.key;
    let is_collected = |(peer, version): (&NodeId, &CausalContext)| {
        version.is_empty() && node.io.peers.speaks(*peer, Terms::V6)
    };
    let is_pulled = cache.keeps_all(key.namespace()) || cache.has_prefix(&key.into());
    if is_pulled && pending.versions.iter().all(is_collected) && !cache.rests_with_value(key, node)
    {
        node.io.add_task(Task::PullFromReplicas);
        return false;
    }
    cache.unsee(key.position().partition(), &mut node.io);
    node.io.add_task(Task::LostCopy(key.position().partition()));
    cache.drop_kept(key, node)
}

/// Ends the fetch of a key with carried changes. The replicas have the `known` writes.
pub(super) fn end_carrying(
    pending: &PendingRead,
    known: &CausalContext,
    node: &mut LocalNode,
    cache: &mut Cache,
) {
    let key = &pending.key;
    if pending.answered > 0 {
        cache.keep_found(key, &pending.merged, node);
        cache.count_fetched(key, pending.bytes, pending.merged.version(), node);
        // A replica in backfill may not know yet which writes were deleted.
        if pending.has_complete_answer {
            cache.settle_carried(key, known, node);
        }
        cache.accept_kept(key, node);
    }
    cache.fetched_kept(key, pending.needed, node);
}

/// Merges the answers of the replicas into a copy with own writes.
pub(super) fn complete_copy(pending: &PendingRead, node: &mut LocalNode, cache: &mut Cache) {
    merge_forged(pending, node);
    compare_renewed(pending, node);
    cache.keep_found(&pending.key, &pending.merged, node);
}

/// Merges a forged answer into the object with the own writes, also on a node without a cache.
fn merge_forged(PendingRead { key, merged, .. }: &PendingRead, node: &mut LocalNode) {
    if node.mesh_view().suspects_forgery(key, merged)
        && node.io.store_failure().is_none()
        && node.storage.entry(&key.position(), &node.io).is_some()
    {
        drop(node.merge(Arrival::new(key, merged, DeltaOrigin::Answer)));
    }
}

/// Merges an answer into a copy with a late renewal. The renewal ends if all replicas have received
/// it, and the copy then has their states.
fn compare_renewed(pending: &PendingRead, node: &mut LocalNode) {
    let position = pending.key.position();
    if !node.renewals.is_late(&position, &node.io) || node.io.store_failure().is_some() {
        return;
    }
    let arrival = Arrival::new(&pending.key, &pending.merged, DeltaOrigin::Answer);
    if !pending.merged.is_empty() && node.merge(arrival).is_err() {
        return;
    }
    let own = node.storage.replica_id();
    let Some(entry) = node.storage.entry(&position, &node.io) else {
        return;
    };
    let copy = entry.object.version();
    let has_renewal = |it: &CausalContext| it.max_of(own) >= copy.max_of(own);
    let is_compared = |peer: &NodeId| {
        let (version, collected) = (pending.versions.get(peer), pending.forgotten.get(peer));
        version.is_some_and(|it| copy.is_superset(it))
            && version.into_iter().chain(collected).any(has_renewal)
    };
    let replicas = node.holdings.others(position.partition());
    if replicas.iter().all(is_compared) && !node.delivery.holds(&position) {
        node.renewals.end(&position, &mut node.io);
    }
}

/// Compares a cached or mirrored copy with the answers to its fetch.
pub(super) fn compare_copy(pending: &PendingRead, node: &LocalNode, cache: &Cache) -> CopyStanding {
    let key = &pending.key;
    if !matches!(pending.purpose, ReadPurpose::Fetch(_)) || !cache.rests(&key.position()) {
        return CopyStanding::Covered;
    }
    // A mirror asks several replicas for their whole states, without the version of its copy.
    let copy = match pending.needed {
        1 => pending.have.clone(),
        _ => cache.resting_version(key, node).unwrap_or_default(),
    };
    let mut lacking = copy.clone();
    lacking.subtract(&pending.known_writes());
    let is_absent =
        pending.has_complete_answer && pending.versions.values().all(CausalContext::is_empty);
    if CausalContext::new().has_writes_of(&lacking)
        || (is_absent && !cache.rests_with_value(key, node))
    {
        match pending.is_outdated(&copy) {
            true => CopyStanding::Outdated,
            false => CopyStanding::Covered,
        }
    } else if !pending.has_complete_answer {
        // A replica in backfill may not know yet which writes were deleted.
        CopyStanding::Unknown
    } else if pending.needed == 1 && node.reachable(&key.position()) > 1 {
        CopyStanding::AheadOfOne
    } else {
        CopyStanding::AheadOfAll
    }
}
