//! Moves the latest writes of a replica to another replica id.
//!
//! A store that was rolled back draws dots that its lost history has used for other writes. Under a
//! new id, the writes of the two histories are ordinary concurrent writes. Dots keep their counters.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::wire::StoreWriter;
use crate::{
    Causal, CausalContext, Dot, DotMap, DotStore, Kind, Limits, Object, OrMap, Receipt, ReplicaId,
    Value,
};

/// The place at which two histories of a replica part.
#[derive(Clone, Copy, Debug)]
pub struct Fork {
    /// The last dot that both histories have in common.
    pub after: Dot,
    /// The new replica id of the later dots.
    pub to: ReplicaId,
}

impl Fork {
    /// Returns the object with its moved writes, and whether it will merge exactly. Returns `None`
    /// if it has no write behind the fork.
    ///
    /// `bases` are the [`replaced_sums`] of these writes. A sum that continues one from before the
    /// fork needs its base, because both histories would otherwise count that amount.
    #[must_use]
    pub fn apply(&self, object: &Object, bases: &[Object]) -> Option<(Object, bool)> {
        let mut version = self.context(object.version());
        if version == *object.version() {
            return None;
        }
        // The manifest of a record names dots. Without it, an update counts as a `put`.
        let mut manifests = CausalContext::new();
        if let Some(edits) = object.record_edits() {
            edits
                .kept(&mut |dot| self.moves(dot))
                .visit(&mut |dot| manifests.insert(dot));
        }
        let store = object.0.store();
        let moved =
            self.renamed(&store.kept(&mut |dot| self.moves(dot) && !manifests.contains(dot)));
        let mut continued = BTreeSet::new();
        moved.0.store().show_sums(&mut |sum| {
            continued.extend(Some(sum.start()).filter(|it| *it <= self.after.counter))
        });

        let mut parts = Vec::from([moved]);
        for base in bases
            .iter()
            .map(|it| it.0.store().kept(&mut |dot| !self.moves(dot)))
        {
            base.show_sums(&mut |sum| {
                let mut receipt = sum.clone();
                // The base counts again under the old id, and a receipt takes it out of the moved
                // sum. A sum that does not continue was removed, and its base with it.
                if continued.remove(&sum.start()) {
                    receipt.dot.replica = self.to;
                    parts.push(of_live(base.kept(&mut |dot| dot == sum.dot)));
                }
                receipt.write(&mut version);
            });
        }
        parts.iter().for_each(|it| version.subtract(it.version()));
        let common = store.kept(&mut |dot| !self.moves(dot));
        let mut whole = Object(Causal::new(common, version, self.context(object.removed())));
        parts.iter().for_each(|it| whole.join(it));
        let is_exact = continued.is_empty() && manifests.is_empty();
        Some((
            whole,
            is_exact && !self.has_outdated_receipts(object.version()),
        ))
    }

    /// Whether a deletion behind the fork has outdated the earlier receipts. The other history may
    /// continue their sums, so that a deleted amount counts again.
    fn has_outdated_receipts(&self, version: &CausalContext) -> bool {
        let next = Receipt::first_dot(Dot::new(self.after.replica, self.after.counter + 1));
        // A run of outdated receipts ends two dots before the receipt of its deletion.
        version.contains(Dot::new(next.replica, next.counter - 2))
    }

    /// Returns the dots behind the fork, with those of their receipts.
    #[must_use]
    pub fn moved_dots(&self) -> CausalContext {
        let (first, mut dots) = (
            Dot::new(self.after.replica, self.after.counter + 1),
            CausalContext::new(),
        );
        for from in [first, Receipt::first_dot(first)] {
            dots.insert_run(from.replica, from.counter..=u64::MAX);
        }
        dots
    }

    fn moves(&self, dot: Dot) -> bool {
        dot.replica == self.after.replica && dot > self.after
    }

    pub(crate) fn context(&self, context: &CausalContext) -> CausalContext {
        let (moved, mut all) = (context.common(&self.moved_dots()), context.clone());
        all.subtract(&moved);
        let receipts = Receipt::first_dot(Dot::new(self.to, 0)).replica;
        for (replica, run) in moved.runs() {
            all.insert_run(
                if replica == self.after.replica {
                    self.to
                } else {
                    receipts
                },
                run,
            );
        }
        all
    }

    /// Renames a store in which all dots move, and the dots that its values name.
    pub(crate) fn renamed(&self, store: &DotMap<Kind, Value>) -> Object {
        self.relabelled(DotMap::from_entries(
            store
                .iter()
                .map(|(kind, it)| (*kind, self.with_references(it))),
        ))
    }

    /// Renames only the dots. An encoding names replicas only in its context, so this works for every kind.
    pub(crate) fn relabelled(&self, store: DotMap<Kind, Value>) -> Object {
        let old = of_live(store);
        let header = |context| StoreWriter::new(context, old.removed()).writer.into_bytes();
        let (mut bytes, version) = (old.encode(), self.context(old.version()));
        bytes.splice(..header(old.version()).len(), header(&version));
        Object::decode(&bytes, &Limits::LOCAL)
            .expect("only the id of the single replica has changed")
    }

    /// Moves the dots that the contents of a value name.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other kinds name no dots")]
    fn with_references(&self, value: &Value) -> Value {
        let new_id = |id: Dot| {
            if self.moves(id) {
                Dot::new(self.to, id.counter)
            } else {
                id
            }
        };
        match value {
            Value::Sequence(list) => Value::Sequence(list.with_ids(new_id)),
            Value::Expiry(deadline) => Value::Expiry(deadline.with_covers(|it| self.context(it))),
            Value::Map(map) => {
                let fields = map
                    .0
                    .iter()
                    .map(|(name, it)| (name.clone(), self.with_references(it)));
                Value::Map(OrMap(DotMap::from_entries(fields)))
            }
            _ => value.clone(),
        }
    }
}

/// Returns the sums of a replica, up to the dot `last`, that its new write continues.
#[must_use]
pub fn replaced_sums(object: &Object, delta: &Object, last: Dot) -> Option<Object> {
    let is_meant =
        |dot: Dot| dot.replica == last.replica && dot <= last && delta.removed().contains(dot);
    let sums = sums_beside(object.0.store(), delta.0.store(), &is_meant);
    (!sums.is_empty()).then(|| of_live(sums))
}

/// Selects sums in the places that a delta writes, without visiting the other fields of a map.
fn sums_beside<K: Ord + Clone>(
    values: &DotMap<K, Value>,
    written: &DotMap<K, Value>,
    is_meant: &dyn Fn(Dot) -> bool,
) -> DotMap<K, Value> {
    DotMap::from_entries(written.iter().filter_map(|(name, written)| {
        let sums = match (values.get(name)?, written) {
            (Value::Map(map), Value::Map(written)) => {
                Value::Map(OrMap(sums_beside(&map.0, &written.0, is_meant)))
            }
            (sums @ (Value::Counter(_) | Value::GCounter(_) | Value::BoundedCounter(_)), _) => {
                sums.kept(&mut |dot| is_meant(dot))
            }
            _ => return None,
        };
        Some((name.clone(), sums))
    }))
}

/// Returns the object that has seen only its live dots.
pub(crate) fn of_live(store: DotMap<Kind, Value>) -> Object {
    Object(Causal::new(
        store,
        CausalContext::new(),
        CausalContext::new(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Hlc, Merges, Op, Stamp};

    /// Applies operations with consecutive dots, and returns the bases of their sums.
    fn write(object: &mut Object, after: Dot, ops: &[&Op]) -> Vec<Object> {
        let bases = (after.counter + 1..).zip(ops).filter_map(|(counter, op)| {
            let stamp = Stamp {
                dot: Dot::new(after.replica, counter),
                claim_after: None,
                hlc: Hlc::new(counter, 0),
            };
            let delta = object.apply(&stamp, op, &Merges::default()).unwrap();
            let base = replaced_sums(object, &delta, after);
            object.join(&delta);
            base
        });
        bases.collect()
    }

    #[test]
    fn moved_writes_merge_like_those_of_another_replica_or_are_reported() {
        let field = |name, op| Op::Field {
            name: [name].into(),
            kind: Kind::Counter,
            op: alloc::boxed::Box::new(op),
        };
        let remove = Op::RemoveField {
            name: [1].into(),
            kind: Kind::Counter,
        };
        let [old, to] = [1, 2].map(|it| ReplicaId::from_bytes([it; 8]));
        for ops in [
            [Op::Add(1), Op::Add(-30), Op::Delete],
            [Op::Deposit(1), Op::Deposit(30), Op::Delete],
            [Op::Put([1].into()), Op::Put([2].into()), Op::Delete],
            [
                Op::Insert([1].into()),
                Op::Insert([2].into()),
                Op::Remove([1].into()),
            ],
            [field(1, Op::Add(1)), field(2, Op::Add(30)), remove],
        ] {
            for number in 0..3_usize.pow(7) {
                let drawn =
                    Vec::from_iter((0..7).filter_map(|at| ops.get(number / 3_usize.pow(at) % 3)));
                let (common, rest) = drawn.split_at(2);
                let (lost_ops, later_ops) = rest.split_at(2);
                let (mut lost, after) = (Object::new(), Dot::new(old, 2));
                write(&mut lost, Dot::new(old, 0), common);
                let (mut copy, mut expected) = (lost.clone(), lost.clone());
                write(&mut lost, after, lost_ops);
                write(&mut expected, Dot::new(to, 2), later_ops);
                let bases = write(&mut copy, after, later_ops);
                let (mut moved, is_exact) = Fork { after, to }.apply(&copy, &bases).unwrap();
                assert_eq!(moved.rewrite(), copy.rewrite(), "{drawn:?}");
                let deletions = common
                    .iter()
                    .chain(later_ops)
                    .filter(|it| ***it == Op::Delete);
                assert!(is_exact || deletions.count() > 1, "{drawn:?}");
                moved = Object::decode(&moved.encode(), &Limits::DEFAULT).unwrap();
                moved.join(&lost);
                expected.join(&lost);
                assert!(
                    !is_exact || moved.rewrite() == expected.rewrite(),
                    "{drawn:?}"
                );
            }
        }
    }
}
