//! All kinds of replica ids, and each way to derive one.
//!
//! A dot must name one write. Each id therefore has one owner that draws its counters, or all
//! nodes compute the same write for each of its dots. The bytes of derived ids are part of the
//! stored data, so no derivation may change.
//!
//! An id stays in the version of a key until the tombstone of the key is collected. The last column
//! says when the dots of an id allow this. An id that *has ended* belongs to no present member.
//!
//! | kind | made by | owner | its dots are collected |
//! | --- | --- | --- | --- |
//! | store | chance, for a new, restored or cloned data folder | the store | when all replicas have seen them, or the id has ended |
//! | rollback | chance: one id for moved writes, one for new writes | the store | like those of a store |
//! | leaf | [`of_leaf`] | one writer of the leaf | when the leaf has reported them as settled |
//! | transaction | [`of_transactions`] | a process, which lends it to one transaction at a time | as those of an ended id, except for sums |
//! | alias | [`alias`], [`of_rescue`] | the store, for one key | never in a key that a limited member could write |
//! | repair | [`of_repairs`] | each node that finds reused dots | as those of an ended id |
//! | renewal | [`of_renewal`] | each node that finds a missed renewal | as those of an ended id |
//! | receipt | [`of_receipts`] | each node that removes a sum | when the writer of the sum is a replica, or has ended |
//! | removal | [`of_removals`] | each replica that deletes an outdated write | with the removed writes |
//! | fixed | [`BUNDLED_ENTRIES`], [`STRONG_GROUP`] | no store: only answers to clients have them | not stored |
//!
//! In a namespace that leaves write, an ended id cannot be told from that of an offline leaf. Its
//! dots then have to be seen or settled.
//!
//! The second half of an entry's id in a log has the type of a replica id, but occurs in no dot.

use crate::ReplicaId;

/// The writer in the version of each bundled entry, as readers get it.
pub const BUNDLED_ENTRIES: ReplicaId = ReplicaId::from_bytes(*b"bundled.");

/// The writer in the dots that stand for the revisions of strong keys.
pub const STRONG_GROUP: ReplicaId = ReplicaId::from_bytes(*b"\0strong\0");

const ALIAS_PREFIX: [u8; 3] = [0xa1, 0x1a, 0x5e];

/// Returns the id of one writer of a leaf. Because it is a hash, no leaf can choose that of another.
#[must_use]
pub fn of_leaf(leaf: &[u8], writer: u64) -> ReplicaId {
    let mut hasher = blake3::Hasher::new_derive_key("meshwork 2026 leaf replica");
    hasher.update(leaf);
    hasher.update(&writer.to_le_bytes());
    first_id(hasher.finalize().as_bytes())
}

/// Returns an id for transactions, from a name that no process has used before.
#[must_use]
pub fn of_transactions(unused_name: &str) -> ReplicaId {
    first_id(blake3::hash(unused_name.as_bytes()).as_bytes())
}

/// Returns the id under which a store writes a key after `number` forgeries of its version.
#[must_use]
pub fn alias(store: ReplicaId, number: u64, namespace: &str, name: &[u8]) -> ReplicaId {
    let number = number.to_be_bytes();
    alias_of(&[&store.to_bytes(), &number, namespace.as_bytes(), b"/", name])
}

/// Returns the alias for the writes that a forged delta would delete from an object, by the digests
/// of both.
#[must_use]
pub fn of_rescue(writer: ReplicaId, object: &[u8; 32], delta: &[u8; 32]) -> ReplicaId {
    alias_of(&[&writer.to_bytes(), object, delta])
}

/// Whether an id is an alias. One random id in 16 million looks like one.
#[must_use]
pub fn is_alias(id: ReplicaId) -> bool {
    id.to_bytes().starts_with(&ALIAS_PREFIX)
}

/// Returns the ids for the two values of each dot that a writer has used twice.
///
/// All repairs of a writer share them, so that the writer cannot fill a version with ids.
#[must_use]
pub(crate) fn of_repairs(writer: ReplicaId) -> [ReplicaId; 2] {
    let hash = blake3::derive_key("meshwork 2027 repaired values", &writer.to_bytes());
    let (_, rest) = hash.split_at(8);
    [first_id(&hash), first_id(rest)]
}

/// Returns the id under which the parts of a writer return after an expiry has missed their renewal.
#[must_use]
pub(crate) fn of_renewal(writer: ReplicaId) -> ReplicaId {
    let hash = blake3::derive_key("meshwork 2027 renewed parts", &writer.to_bytes());
    first_id(&hash)
}

/// Returns the id of the receipts for the removed sums of a writer. For that id, it returns the
/// writer.
#[must_use]
pub fn of_receipts(writer: ReplicaId) -> ReplicaId {
    ReplicaId::from_bytes(writer.to_bytes().map(|byte| !byte))
}

/// Returns the id of the dots that stand for the removal of a writer's outdated writes.
#[must_use]
pub fn of_removals(writer: ReplicaId) -> ReplicaId {
    ReplicaId::from_bytes(writer.to_bytes().map(|byte| byte ^ 0x55))
}

fn alias_of(parts: &[&[u8]]) -> ReplicaId {
    let hash = blake3::hash(&parts.concat());
    first_id(&[&ALIAS_PREFIX[..], hash.as_bytes()].concat())
}

fn first_id(hash: &[u8]) -> ReplicaId {
    ReplicaId::from_bytes(*hash.first_chunk().expect("a hash is longer than an id"))
}
