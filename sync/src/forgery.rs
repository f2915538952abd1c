//! Protects writes from versions that name dots before their store has drawn them.
//!
//! A limited member carries the writes of its neighbours, so a replica cannot tell its forged
//! versions from true ones. The store that owns the dots can. It writes such a key under an *alias*:
//! a replica id for this key alone, with the counters of the store.
//!
//! The *free* dot is the next one that the store draws. It and all later ones are *future* dots.

use meshwork_crdt::internals::{Fork, live_dots, repair_before_join, replica_ids};
use meshwork_crdt::{CausalContext, Dot, Object, Receipt};

use crate::key::Key;

/// Whether an object names `free` or a later dot of the same replica id, as seen or as removed.
#[must_use]
pub fn names_future_dot(object: &Object, free: Dot) -> bool {
    // The removal of a counter leaves a receipt for the last addition of each writer. A receipt is a
    // dot of a derived id that encodes the dot of this addition, so it can name a future dot, too.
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
    names_future_dot(delta, free) || writers.any(replica_ids::is_alias)
}

/// Returns the next dot with which this store can write a key.
///
/// It tries the store's own id and then its aliases in order, and takes the first id of which the
/// object names no future dot.
pub(crate) fn unforged_dot(key: &Key, object: &Object, free: Dot) -> Dot {
    let mut dot = free;
    let mut number = 0;
    while names_future_dot(object, dot) {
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

/// Whether an object reflects a delta that its version already covers. A forged version covers the dots
/// without their effect, so the delta is no harmless repetition then.
#[must_use]
pub fn shows_effect(object: &Object, delta: &Object) -> bool {
    let has_added_values = lost_in_join(delta, object).is_empty();
    let lacks_removed_values = lost_in_join(object, delta).is_empty();
    let has_equal_values = || repair_before_join(object, delta).is_none();

    has_added_values && lacks_removed_values && has_equal_values()
}

/// Returns the writes of this store that a forged delta deletes, under a new id.
pub(crate) fn rescue_own_writes(
    key: &Key,
    object: &Object,
    delta: &Object,
    free: Dot,
) -> Option<Object> {
    // The object may contain a forged version already, which honest deltas then repeat. Only a future
    // dot of the id that the store uses for the key at present is a new forgery.
    let next = unforged_dot(key, object, free);
    if !names_future_dot(delta, next) {
        return None;
    }

    // Other writers rescue their own writes.
    let mut drawn = CausalContext::new();
    drawn.insert_run(next.replica, 1..=next.counter);
    let lost = lost_in_join(object, delta).common(&drawn);
    let (_, first_run) = lost.runs().next()?;

    // `delta_since` omits the given dots, so only the lost writes remain.
    let mut others = object.version().clone();
    others.subtract(&lost);
    let lost_writes = object.delta_since(&others)?;

    // A fork gives all dots of a writer after a point another replica id. The forged version does not
    // name that id, so the moved writes survive the join.
    let fork = Fork {
        after: Dot::new(next.replica, first_run.start() - 1),
        to: replica_ids::of_rescue(next.replica, &object.digest(), &delta.digest()),
    };
    let (moved, _) = fork.apply(&lost_writes, &[])?;
    Some(moved)
}
