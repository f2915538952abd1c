//! Repairs two states with equal versions and different values, which only reused dots can cause.
//!
//! A join would drop each value that one side lacks. The repair instead removes the disputed dots,
//! and writes their values again under ids that follow from the values. It has the same result on
//! both sides, and when it is repeated.

use alloc::vec::Vec;

use crate::fork::{Fork, of_live};
use crate::internals::live_dots;
use crate::replica_ids::of_repairs;
use crate::{CausalContext, Dot, DotMap, DotStore, Kind, Limits, Object, Value};

type Stores<'a> = [&'a DotMap<Kind, Value>; 2];

/// Returns the [`repair`] if an object and a delta have different values under one dot, of which a
/// join would drop one or both. A retry with a corrected timestamp has the same value.
#[must_use]
pub fn repair_before_join(object: &Object, delta: &Object) -> Option<Object> {
    let within =
        |it: &Object, dots: &CausalContext| it.0.store().kept(&mut |dot| dots.contains(dot));
    let repeated = within(delta, object.version());
    (!object.0.store().has_entries_of(&repeated)).then_some(())?;
    let own = of_live(within(object, &live_dots(delta)));
    let other = Some(of_live(within(delta, own.version()))).filter(|it| *it != own)?;

    // The encoding of a part has no receipts, of which one side may know more.
    let [own, other] = [own, other].map(|it| Object::decode(&it.encode(), &Limits::LOCAL).ok());
    let contents = |part: &Object| Vec::from_iter(part.shown_values().map(Value::content));
    // Each dot is repaired alone, because replicas receive the same writes in different groups.
    let mut repaired: Option<Object> = None;
    visit_disputed([own?.0.store(), other?.0.store()], &mut |_, parts| {
        let [own, other] = parts.map(|it| of_live(it.clone()));
        if contents(&own) != contents(&other) {
            repaired
                .get_or_insert_default()
                .join(&repair([&own, &other]));
        }
    });
    repaired
}

/// Returns the delta that keeps the values of both states, and the sums of one of them.
#[must_use]
pub fn repair(states: [&Object; 2]) -> Object {
    let (stores, mut disputed) = (states.map(|it| it.0.store()), CausalContext::new());
    visit_disputed(stores, &mut |dot, _| disputed.insert(dot));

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
    for replica in disputed.replicas() {
        for (side, to) in [&first, &second].into_iter().zip(of_repairs(replica)) {
            let fork = Fork {
                after: Dot::new(replica, 0),
                to,
            };
            delta.join(&fork.renamed(&side.kept(&mut |dot| dot.replica == replica)));
        }
    }
    delta
}

/// Halves the live dots of two stores until their parts are equal, or have a single dot.
fn visit_disputed(stores: Stores<'_>, found: &mut dyn FnMut(Dot, Stores<'_>)) {
    let mut dots = Vec::new();
    if stores[0] != stores[1] {
        stores
            .iter()
            .for_each(|it| it.visit(&mut |dot| dots.push(dot)));
    }
    dots.sort_unstable();
    dots.dedup();
    if let [dot] = *dots {
        return found(dot, stores);
    }
    for half in dots.chunks(dots.len().div_ceil(2).max(1)) {
        let parts = stores.map(|it| it.kept(&mut |dot| half.binary_search(&dot).is_ok()));
        visit_disputed(parts.each_ref(), found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReplicaId;
    use crate::{Hlc, Merges, Op, RecordUpdate, Stamp};

    fn stamp(replica: u8, counter: u64, wall_ms: u64) -> Stamp {
        Stamp {
            dot: Dot::new(ReplicaId::from_bytes([replica; 8]), counter),
            claim_after: None,
            hlc: Hlc::new(wall_ms, 0),
        }
    }

    fn apply(object: &Object, stamp: Stamp, op: Op) -> Object {
        object.apply(&stamp, &op, &Merges::default()).unwrap()
    }

    #[test]
    fn two_values_under_one_dot_both_stay_and_two_timestamps_need_no_repair() {
        let writes: [fn(Stamp, Vec<u8>) -> Object; 4] = [
            |at, value| apply(&Object::new(), at, Op::Put(value)),
            |at, value| apply(&Object::new(), at, Op::Insert(value)),
            |at, value| apply(&Object::new(), at, Op::InsertAfter { after: None, value }),
            |at, value| {
                let update = RecordUpdate::of_merge_patch(&value).unwrap();
                Object::new()
                    .apply_update(&at, &update, &Default::default())
                    .unwrap()
            },
        ];
        for write in writes {
            let [mut one, retry, other] = [(5, r#"{"a":1}"#), (6, r#"{"a":1}"#), (5, r#"{"a":2}"#)]
                .map(|(ms, value)| write(stamp(1, 1, ms), value.into()));
            assert_eq!(repair_before_join(&one, &retry), None);
            let repaired = repair_before_join(&one, &other).unwrap();
            assert_eq!(repair_before_join(&other, &one).as_ref(), Some(&repaired));
            one.join(&other);
            one.join(&repaired);
            assert_eq!(one.rewrite_merged().unwrap().len(), 2, "{one:?}");
        }
    }

    #[test]
    fn a_repair_does_not_depend_on_the_grouping_of_deltas() {
        let [mut own, mut together, mut singly] = <[Object; 3]>::default();
        for (counter, elements) in [(1, [1, 2]), (2, [4, 3])] {
            let [one, other] = elements.map(|it| {
                apply(
                    &Object::new(),
                    stamp(1, counter, 0),
                    Op::Insert([it].into()),
                )
            });
            own.join(&one);
            together.join(&other);
            singly.join(&repair_before_join(&own, &other).unwrap());
        }
        assert_eq!(repair_before_join(&together, &own), Some(singly));
    }

    #[test]
    fn a_sum_needs_no_repair_after_a_concurrent_deletion() {
        let mut object = apply(&Object::new(), stamp(1, 1, 0), Op::Add(1));
        let later = apply(&object, stamp(1, 2, 0), Op::Add(1));
        object.join(&apply(&object, stamp(2, 1, 0), Op::Delete));
        object.join(&later);
        assert_eq!(repair_before_join(&object, &later), None);
    }
}
