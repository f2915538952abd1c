//! Protects writes from versions that name dots before their store has drawn them.
//!
//! A limited member carries the writes of its neighbours, so a replica cannot tell its forged
//! versions from true ones. The store that owns the dots can. It writes such a key under an *alias*:
//! a replica id for this key alone, with the counters of the store.

use meshwork_crdt::internals::{Fork, live_dots, repair_before_join, replica_ids};
use meshwork_crdt::{CausalContext, Dot, Object, Receipt};

use crate::key::Key;

/// Whether an object names `free` or a later dot of its replica: as seen, as removed, or in a receipt.
#[must_use]
pub fn names_dot(object: &Object, free: Dot) -> bool {
    // The receipt for a removed sum of a counter is stored as dots of a derived id.
    let receipts = replica_ids::of_receipts(free.replica);
    let last_named = |dots: &CausalContext| {
        let last_receipt = Dot::new(receipts, dots.max_of(receipts));
        let last_sum = Receipt::sum_of(last_receipt).counter;
        dots.max_of(free.replica).max(last_sum)
    };

    last_named(object.version()).max(last_named(object.removed())) >= free.counter
}

/// Whether a delta may name future dots of this store, under its id or under an alias. This test is
/// cheap, and spares most deltas the search for the alias.
pub(crate) fn may_name_own_dots(delta: &Object, free: Dot) -> bool {
    let mut writers = delta.version().replicas().chain(delta.removed().replicas());
    names_dot(delta, free) || writers.any(replica_ids::is_alias)
}

/// Returns the `free` dot of a store under the first of its ids for which an object names no future
/// dot.
pub(crate) fn unforged_dot(key: &Key, object: &Object, free: Dot) -> Dot {
    let mut dot = free;
    let mut number = 0;
    while names_dot(object, dot) {
        number += 1;
        dot.replica = replica_ids::alias(free.replica, number, key.namespace(), key.name());
    }
    dot
}

/// Returns the dots of the values that a state loses in a join with another one, because the other
/// has seen these dots and lacks their values.
pub(crate) fn lost_in_join(state: &Object, other: &Object) -> CausalContext {
    let mut dots = state.version().common(other.version());
    dots.join(&state.version().common(other.removed()));

    // Most deltas share no dot with their object, and the live dots take a walk through all values.
    if !dots.is_empty() {
        dots = dots.common(&live_dots(state));
        dots.subtract(&live_dots(other));
    }
    dots
}

/// Whether an object with the dots of a delta has its values, and none that the delta removes.
#[must_use]
pub fn shows_effect(object: &Object, delta: &Object) -> bool {
    lost_in_join(delta, object).is_empty()
        && lost_in_join(object, delta).is_empty()
        && repair_before_join(object, delta).is_none()
}

/// Returns the writes of this store that a forged delta deletes, under a new id.
pub(crate) fn rescue_own_writes(
    key: &Key,
    object: &Object,
    delta: &Object,
    free: Dot,
) -> Option<Object> {
    // Later states repeat a forged version, and their deletions are true. Only a forgery of the id
    // that the store still uses for the key therefore counts.
    let free = unforged_dot(key, object, free);
    if !names_dot(delta, free) {
        return None;
    }

    // Other writers rescue their own writes.
    let mut drawn = CausalContext::new();
    drawn.insert_run(free.replica, 1..=free.counter);
    let lost = lost_in_join(object, delta).common(&drawn);
    let (_, first_run) = lost.runs().next()?;

    // The part of the object that a reader of all other dots lacks has exactly the lost writes.
    let mut others = object.version().clone();
    others.subtract(&lost);
    let lost_writes = object.delta_since(&others)?;

    // A fork gives all dots of a writer after a point another replica id. The forged version does not
    // name that id, so the moved writes survive the join.
    let fork = Fork {
        after: Dot::new(free.replica, first_run.start() - 1),
        to: replica_ids::of_rescue(free.replica, &object.digest(), &delta.digest()),
    };
    let (moved, _) = fork.apply(&lost_writes, &[])?;
    Some(moved)
}
