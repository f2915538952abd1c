//! Reads the contents of a store without an engine, for tools and simulators.

use std::collections::BTreeSet;
use std::sync::Arc;

use meshwork_crdt::{CausalContext, Limits, Object};
use meshwork_dht::{Partition, Position};
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::cache::copies;
use crate::delivery::hints;
use crate::key::Key;
use crate::partitions::PartitionSet;
use crate::records;
use crate::records::{HintRecord, OutboxRecord};
use crate::storage::objects;
use crate::storage::seen::stored_seen;
use crate::store::{Batch, Change, ReadStore, Space, Store, all_slots};

/// Returns the durable object at `position`, with its key.
///
/// # Errors
/// As [`Store::get`].
pub fn stored_object(
    store: &dyn Store,
    position: &Position,
) -> Result<Option<(Key, Arc<Object>)>, ReadStore> {
    let entry = objects::read(store, position)?;
    Ok(entry.map(|entry| (entry.key, entry.object)))
}

/// Returns the durable version of the key at `position`: the writes that this store has seen of it.
///
/// They include those of its object, and those that were deleted and no longer have a tombstone.
///
/// # Errors
/// As [`Store::get`].
pub fn stored_version(store: &dyn Store, position: &Position) -> Result<CausalContext, ReadStore> {
    let entry = objects::read(store, position)?;
    let mut version = entry.map_or_else(CausalContext::new, |entry| entry.object.version().clone());
    let forgotten = stored_seen(store, position.partition())?;
    version.join(&forgotten.unwrap_or_default());
    Ok(version)
}

/// Returns the cached copy of a key, which a node stores beside its objects because the key was
/// used on this node and is placed on others.
///
/// # Errors
/// As [`Store::get`].
pub fn stored_copy(
    store: &dyn Store,
    position: &Position,
) -> Result<Option<(Key, Object)>, ReadStore> {
    copies::stored(store, position)
}

/// Returns the positions of all stored objects in order, including those with damaged records.
///
/// # Errors
/// [`ReadStore::Engine`] if the store cannot be read.
pub fn stored_positions(store: &dyn Store) -> Result<Vec<Position>, ReadStore> {
    let mut positions: Vec<Position> = Vec::new();
    for slot in all_slots(store, Space::Objects, &[], PAGE) {
        positions.extend(records::parse_object_key(&slot?.0).map(|(position, _)| position));
    }
    positions.dedup();
    Ok(positions)
}

/// Counts the keys of a namespace that have a value in this store, among its first `records_max`
/// records.
///
/// The order of records does not depend on namespaces, so that all of them have to be read.
///
/// # Errors
/// [`ReadStore::Engine`] if the store cannot be read.
pub fn stored_keys(
    store: &dyn Store,
    namespace: &str,
    records_max: usize,
) -> Result<u64, ReadStore> {
    let mut count = 0;
    // The last page is read to its end.
    let records_max = records_max
        .checked_next_multiple_of(PAGE)
        .unwrap_or(usize::MAX);
    for slot in all_slots(store, Space::Objects, &[], PAGE).take(records_max) {
        let (key, value) = slot?;
        let Some((position, 0)) = records::parse_object_key(&key) else {
            continue;
        };
        let found = value.and_then(|bytes| records::decode::<Key>(&bytes).ok());
        if found.is_none_or(|key| key.namespace() != namespace) {
            continue;
        }
        let has_value = match stored_object(store, &position) {
            Ok(found) => found.is_some_and(|(_, object)| object.has_value()),
            // The value is damaged, but may be repaired from a peer.
            Err(ReadStore::Damaged { .. }) => true,
            Err(error @ ReadStore::Engine { .. }) => return Err(error),
        };
        count += u64::from(has_value);
    }
    Ok(count)
}

/// Returns the partitions of which the store has a complete copy, which counts towards quorums.
///
/// # Errors
/// As [`Store::get`].
pub fn stored_complete(store: &dyn Store) -> Result<BTreeSet<Partition>, ReadStore> {
    let recorded = store.get(Space::Meta, records::meta::COMPLETE)?;
    let set = recorded.and_then(|bytes| records::decode::<PartitionSet>(&bytes).ok());
    Ok(set.map(|set| set.partitions()).unwrap_or_default())
}

/// Marks all copies in a copied or restored store as incomplete, because it may lack writes that
/// were acknowledged later.
///
/// This must become durable together with the new replica id. Only the run that detects the
/// restored store opens it as [`Origin::Restored`](crate::identity::Origin::Restored), and this run may be
/// killed before it has written anything.
pub fn forget_complete(batch: &mut Batch) {
    claim_nothing(batch, &Partition::all().collect());
}

/// Like [`forget_complete`], for the store of another member that continues under a new id.
///
/// No node relied on the new member for the writes that the store may lack. The member is therefore
/// like one that has just joined, except that it already has some data.
pub fn forget_owner(batch: &mut Batch) {
    claim_nothing(batch, &BTreeSet::new());
}

fn claim_nothing(batch: &mut Batch, doubted: &BTreeSet<Partition>) {
    // Planted bug: see `Replication::open`.
    if !planted(Bug::RestoredCountsAsComplete) {
        let doubted = records::encode(&PartitionSet::from(doubted));
        batch.put(Space::Meta, records::meta::DOUBTED, doubted);
        batch.delete(Space::Meta, records::meta::COMPLETE);
    }
}

/// Returns the changes in a store's outbox that wait for `peer` under `position`, joined into one
/// object.
///
/// Damaged entries are omitted.
///
/// If a hint has replaced the deltas, the result contains the hint's writes from the store's
/// object.
///
/// # Errors
/// As [`Store::get`] for the object, and otherwise [`ReadStore::Engine`].
pub fn stored_outbox(
    store: &dyn Store,
    peer: &NodeId,
    position: &Position,
) -> Result<Object, ReadStore> {
    let mut waiting = stored_hinted(store, peer, position)?;
    for slot in all_slots(store, Space::Outbox, &[], PAGE) {
        let (key, value) = slot?;
        let value = value.filter(|_| key.len() == size_of::<u64>());
        let record = value.and_then(|bytes| records::decode::<OutboxRecord>(&bytes).ok());
        let is_meant = |record: &OutboxRecord| {
            record.key.position() == *position && record.waiting.contains(peer)
        };
        if let Some(record) = record.filter(is_meant) {
            let delta = Object::decode(&record.delta, &Limits::LOCAL);
            waiting.join(&delta.unwrap_or_default());
        }
    }
    Ok(waiting)
}

/// Returns the part of a store's object that `peer` lacks under `position` according to the hints.
fn stored_hinted(
    store: &dyn Store,
    peer: &NodeId,
    position: &Position,
) -> Result<Object, ReadStore> {
    let get = |position| store.get(Space::Outbox, &hints::record_key(peer, position));
    let partitions = get(None)?.and_then(|bytes| records::decode::<PartitionSet>(&bytes).ok());
    let is_marked = |set: PartitionSet| set.partitions().contains(&position.partition());
    let dots = if partitions.is_some_and(is_marked) {
        None
    } else {
        let mark = get(Some(position))?;
        let mark = mark.and_then(|bytes| records::decode::<HintRecord>(&bytes).ok());
        match mark.map(|mark| CausalContext::decode(&mark.dots, &Limits::LOCAL)) {
            Some(Ok(dots)) => Some(dots),
            Some(Err(_)) | None => return Ok(Object::new()),
        }
    };
    let object = objects::read(store, position)?.map(|entry| entry.object);
    let object = object.unwrap_or_default();
    let mut seen = CausalContext::new();
    if let Some(dots) = dots {
        seen.join(object.version());
        seen.subtract(&dots);
    }
    Ok(object.delta_since(&seen).unwrap_or_default())
}

/// Whether a batch changes the result of [`stored_complete`].
#[must_use]
pub fn says_complete(batch: &Batch) -> bool {
    let is_that = |change: &Change| match change {
        Change::Put { space, key, .. } => *space == Space::Meta && key == records::meta::COMPLETE,
        Change::Delete { .. } => false,
    };
    batch.changes.iter().any(is_that)
}

/// The positions of objects that a batch deletes without writing them again.
#[must_use]
pub fn dropped_in(batch: &Batch) -> BTreeSet<Position> {
    let mut dropped = BTreeSet::new();
    for change in &batch.changes {
        let (Change::Put { space, key, .. } | Change::Delete { space, key }) = change;
        match (space, records::parse_object_key(key)) {
            (Space::Objects, Some((position, 0))) => match change {
                Change::Put { .. } => dropped.remove(&position),
                Change::Delete { .. } => dropped.insert(position),
            },
            _ => false,
        };
    }
    dropped
}

const PAGE: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryStore;

    #[test]
    fn keys_are_counted_without_a_limit() {
        let store = MemoryStore::default();
        assert_eq!(stored_keys(&store, "notes", usize::MAX), Ok(0));
    }

    #[test]
    fn a_restored_store_takes_back_what_it_claimed_in_the_batch_that_makes_it_another() {
        let mut batch = Batch::default();
        batch.put(Space::Meta, b"replica", [1; 8]);
        assert!(!says_complete(&batch));
        forget_complete(&mut batch);
        let taken_back = Change::Delete {
            space: Space::Meta,
            key: records::meta::COMPLETE.to_vec(),
        };
        assert_eq!(batch.changes.last(), Some(&taken_back));
    }
}
