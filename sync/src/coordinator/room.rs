//! Decides which changes may use the reserve of a full disk: deletions, and the small records that
//! nodes write in order to accept them.

use meshwork_crdt::Object;

use crate::history::keeping::outlined_bytes;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::message::Item;
use crate::request::{KeyChange, StoreFailure};

/// The longest record of a node that may use the reserve.
const RECORD_BYTES_MAX: usize = 64 << 10;

/// Checks a write before its effect is known. Any write without a new value may be a deletion.
pub(super) fn check_before(write: &KeyChange, node: &LocalNode) -> Result<(), StoreFailure> {
    let bytes = write.work.bytes();
    match write.work.is_put() && record_margin(&write.key).is_none() {
        true => node.io.check_room(bytes),
        false => node.io.check_reserve(bytes),
    }
}

/// Checks the delta of a write. Deleting a key that never existed would only add a tombstone.
pub(super) fn check_delta(
    key: &Key,
    [object, delta]: [&Object; 2],
    bytes: usize,
    node: &LocalNode,
) -> Result<(), StoreFailure> {
    node.io.check_room(bytes).or_else(|full| {
        match object.is_empty() && record_margin(key).is_none() {
            true => Err(full),
            false => check_on_full_disk(key, delta, bytes, node),
        }
    })
}

/// Checks the object that was fetched before a write.
pub(super) fn check_fetched(found: &Object, node: &LocalNode) -> Result<(), StoreFailure> {
    node.io
        .check_room(0)
        .or_else(|_full| node.io.check_reserve(found.encode().len()))
}

/// Checks a change that a peer has pushed.
pub(super) fn check_item(item: &Item, node: &mut LocalNode) -> Result<(), StoreFailure> {
    let bytes = item.object.len();
    node.io.check_room(bytes).or_else(|full| {
        let delta = node.io.decode_object(&item.object).ok_or(full)?;
        node.storage.entry(&item.key.position(), &node.io);
        check_on_full_disk(&item.key, &delta, bytes, node)
    })
}

fn check_on_full_disk(
    key: &Key,
    delta: &Object,
    bytes: usize,
    node: &LocalNode,
) -> Result<(), StoreFailure> {
    match record_margin(key) {
        // The history has no outbox record, and thus takes half as much as a change.
        _ if !delta.has_value() => {
            let kept = node
                .storage
                .cached(&key.position())
                .map_or(0, outlined_bytes);
            node.io.check_reserve(bytes + kept / 2)
        }
        Some(margin) if bytes <= RECORD_BYTES_MAX => node.io.check_reserve(bytes + margin),
        Some(_) | None => node.io.check_room(bytes),
    }
}

/// For the records that accompany deletions, returns the size of the deletions that must still fit.
fn record_margin(key: &Key) -> Option<usize> {
    match key.namespace() {
        // The references of files, and the dots that leaves claim.
        "meshwork.content" | "meshwork.fleet" => Some(32 << 10),
        // Each request with an idempotency key adds a record, even if it is refused.
        "meshwork.answers" => Some(4 << 20),
        _ => None,
    }
}
