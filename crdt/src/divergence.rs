//! Repairs two states with equal versions and different values, which only reused dots can cause.
//!
//! A join would drop each value that one side lacks. The repair instead removes the disputed dots,
//! and writes their values again under ids that follow from the values. It has the same result on
//! both sides, and when it is repeated.

use alloc::vec::Vec;

use crate::fork::{Fork, of_live};
use crate::{CausalContext, Dot, DotMap, DotStore, Kind, Object, ReplicaId, Value};

/// Returns the delta that keeps the values of both states, and the sums of one of them.
#[must_use]
pub fn repair(states: [&Object; 2]) -> Object {
    let (stores, mut live) = (states.map(|it| it.0.store()), Vec::new());
    stores
        .iter()
        .for_each(|it| it.visit(&mut |dot| live.push(dot)));
    live.sort_unstable();
    live.dedup();
    let mut disputed = CausalContext::new();
    find_disputed(stores, &live, &mut disputed);

    let [one, other] = stores.map(|store| {
        let (part, mut sums) = (
            store.kept(&mut |dot| disputed.contains(dot)),
            CausalContext::new(),
        );
        part.show_sums(&mut |sum| sums.insert(sum.dot));
        (
            (!sums.is_empty(), of_live(part.clone()).encode()),
            part,
            sums,
        )
    });
    let [(_, first, _), (_, mut second, sums)] = if one.0 > other.0 {
        [one, other]
    } else {
        [other, one]
    };
    // Both sums include the amounts from before the states parted.
    second.retain(&mut |dot| !sums.contains(dot));
    let mut removed = disputed.clone();
    first.show_sums(&mut |sum| sum.write(&mut removed));

    let mut delta = Object::deleted(removed);
    for (side, replica) in disputed
        .replicas()
        .flat_map(|it| [(&first, it), (&second, it)])
    {
        let (part, mut to) = (
            of_live(side.kept(&mut |dot| dot.replica == replica)),
            [0; 8],
        );
        blake3::Hasher::new()
            .update(&part.encode())
            .finalize_xof()
            .fill(&mut to);
        let fork = Fork {
            after: Dot::new(replica, 0),
            to: ReplicaId::from_bytes(to),
        };
        delta.join(&fork.renamed(part.0.store()));
    }
    delta
}

/// Halves the sorted live dots of two stores until their parts are equal, or have a single dot.
fn find_disputed(stores: [&DotMap<Kind, Value>; 2], dots: &[Dot], disputed: &mut CausalContext) {
    match dots {
        _ if stores[0] == stores[1] => {}
        [] => {}
        [dot] => disputed.insert(*dot),
        _ => {
            for half in dots.chunks(dots.len().div_ceil(2)) {
                let parts = stores.map(|it| it.kept(&mut |dot| half.binary_search(&dot).is_ok()));
                find_disputed(parts.each_ref(), half, disputed);
            }
        }
    }
}
