//! Protects writes from versions that claim dots before their store has drawn them.
//!
//! A limited member carries the writes of its neighbours, so a replica cannot tell its forged
//! versions from true ones. The store that owns the dots can. It writes such a key under an *alias*:
//! a replica id for this key alone, with the counters of the store.

use meshwork_crdt::internals::{Fork, live_dots, repair_before_join};
use meshwork_crdt::{CausalContext, Dot, Object, Receipt, ReplicaId};

use crate::key::Key;

const ALIAS_PREFIX: [u8; 3] = [0xa1, 0x1a, 0x5e];

pub(crate) fn is_alias(id: ReplicaId) -> bool {
    id.to_bytes().starts_with(&ALIAS_PREFIX)
}

fn alias(parts: &[&[u8]]) -> ReplicaId {
    let ([a, b, c], [d, e, f, g, h, ..]) =
        (ALIAS_PREFIX, *blake3::hash(&parts.concat()).as_bytes());
    ReplicaId::from_bytes([a, b, c, d, e, f, g, h])
}

/// Whether an object names `free` or a later dot of its replica: as seen, as removed, or in a receipt.
#[must_use]
pub fn claims(object: &Object, free: Dot) -> bool {
    let receipts = Receipt::sum_of(free).replica;
    [object.version(), object.removed()].iter().any(|it| {
        let sum = Receipt::sum_of(Dot::new(receipts, it.max_of(receipts)));
        it.max_of(free.replica).max(sum.counter) >= free.counter
    })
}

/// Whether [`rescued`] has to examine a delta.
pub(crate) fn is_suspect(delta: &Object, free: Dot) -> bool {
    claims(delta, free)
        || delta
            .version()
            .replicas()
            .chain(delta.removed().replicas())
            .any(is_alias)
}

/// Returns the `free` dot of a store under the first of its ids that an object does not claim.
pub(crate) fn unclaimed(key: &Key, object: &Object, free: Dot) -> Dot {
    let (mut dot, mut number) = (free, 0_u64);
    while claims(object, dot) {
        number += 1;
        dot.replica = alias(&[
            &free.replica.to_bytes(),
            &number.to_be_bytes(),
            key.namespace().as_bytes(),
            b"/",
            key.name(),
        ]);
    }
    dot
}

/// Returns the live dots of `object` that a join with `other` deletes.
pub(crate) fn deleted_by(object: &Object, other: &Object) -> CausalContext {
    let mut dots = object.version().common(other.version());
    dots.join(&object.version().common(other.removed()));
    if !dots.is_empty() {
        dots = dots.common(&live_dots(object));
        dots.subtract(&live_dots(other));
    }
    dots
}

/// Whether an object with the dots of a delta has its values, and none that the delta removes.
#[must_use]
pub fn shows_effect(object: &Object, delta: &Object) -> bool {
    deleted_by(delta, object).is_empty()
        && deleted_by(object, delta).is_empty()
        && repair_before_join(object, delta).is_none()
}

/// Returns the writes of a store that a forged delta deletes, under a new id.
///
/// Later states repeat the forged claim, and their deletions are true. Only a claim on the id that
/// the store still uses for the key therefore counts.
pub(crate) fn rescued(key: &Key, [object, delta]: [&Object; 2], free: Dot) -> Option<Object> {
    let free = Some(unclaimed(key, object, free)).filter(|it| claims(delta, *it))?;
    let mut own = CausalContext::new();
    own.insert_run(free.replica, 1..=free.counter);
    let (lost, mut others) = (
        deleted_by(object, delta).common(&own),
        object.version().clone(),
    );
    others.subtract(&lost);
    let fork = Fork {
        after: Dot::new(free.replica, lost.runs().next()?.1.start() - 1),
        to: alias(&[&free.replica.to_bytes(), &object.digest(), &delta.digest()]),
    };
    Some(fork.apply(&object.delta_since(&others)?, &[])?.0)
}
