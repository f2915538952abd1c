//! Several operations on an object that become one delta.

use alloc::vec::Vec;
use core::cell::OnceCell;

use crate::{ApplyOp, Causal, CausalContext, Dot, DotMap, Merges, Object, Op, Stamp, Value};
#[cfg(feature = "records")]
use crate::{RecordUpdate, Requeued};

/// An object during a change of several operations, which become one delta.
///
/// A replica receives the whole delta or nothing of it, like any other write. Each operation has a
/// dot of its own, and the dots are consecutive.
///
/// A draft with a single operation costs no more than the operation itself. The object is copied
/// once, when it is read after the first operation, or changed again.
///
/// # Examples
/// ```
/// use meshwork_crdt::{Dot, Draft, Hlc, Merges, Object, Op, ReplicaId, Stamp};
/// let dot = Dot::new(ReplicaId::from_bytes(*b"replicaA"), 1);
/// let first = Stamp { dot, claim_after: None, hlc: Hlc::default() };
/// let (mut tags, merges) = (Object::new(), Merges::default());
/// let mut draft = Draft::new(&tags, first, &merges);
/// let mut new = 0;
/// for tag in ["sea", "hills", "sea"] {
///     let is_there = draft.object().as_set().is_some_and(|tags| tags.contains(tag.as_bytes()));
///     new += usize::from(!is_there);
///     draft.apply(&Op::Insert(tag.into()))?;
/// }
/// let delta = draft.into_delta();
/// tags.join(&delta);
/// assert_eq!((new, tags.as_set().map(|tags| tags.len())), (2, Some(2)));
/// # Ok::<(), meshwork_crdt::ApplyOp>(())
/// ```
#[derive(Debug)]
pub struct Draft<'a> {
    before: &'a Object,
    /// The object with the delta, computed when it is first needed.
    after: OnceCell<Object>,
    delta: Object,
    /// The delta before the first operation: empty, or the deletion of an expired object.
    begin: Object,
    /// The stamp of the next operation.
    next: Stamp,
    /// The dots that the first operation may claim.
    claim_after: Option<u64>,
    merges: &'a Merges,
    operations: usize,
    bytes: usize,
    has_effect: bool,
    /// Whether all previous values were deleted.
    is_cleared: bool,
}

impl<'a> Draft<'a> {
    /// Maximum number of operations in one draft.
    ///
    /// The node carries them out in one go, and all other work waits meanwhile.
    pub const OPERATIONS_MAX: usize = 500;

    /// Divides operations into as few drafts as the limits allow, and into one if there are none.
    ///
    /// A draft contains at most `bytes_max` bytes, or a single operation. It has room for one more
    /// operation, which may first have to delete the present value.
    #[must_use]
    pub fn divide(ops: Vec<Op>, bytes_max: usize) -> Vec<Vec<Op>> {
        let count_max = Self::OPERATIONS_MAX - 1;
        let (mut drafts, mut last, mut bytes) = (Vec::new(), Vec::new(), 0);
        for op in ops {
            if last.len() >= count_max || (!last.is_empty() && bytes + op.bytes() > bytes_max) {
                drafts.push(core::mem::take(&mut last));
                bytes = 0;
            }
            bytes += op.bytes();
            last.push(op);
        }
        drafts.push(last);
        drafts
    }

    /// Creates a draft of `before`.
    ///
    /// The first operation has the stamp `first`, and the following dots are for the others.
    #[must_use]
    pub fn new(before: &'a Object, first: Stamp, merges: &'a Merges) -> Self {
        Self {
            before,
            after: OnceCell::new(),
            delta: Object::new(),
            begin: Object::new(),
            next: first,
            claim_after: first.claim_after,
            merges,
            operations: 0,
            bytes: 0,
            has_effect: false,
            is_cleared: false,
        }
    }

    /// Starts with an empty object, because the previous values have expired.
    ///
    /// This does not count as an operation: without any, the draft writes nothing.
    ///
    /// # Errors
    /// The errors of [`Object::apply`].
    pub fn begin_anew(&mut self) -> Result<(), ApplyOp> {
        self.begin_with(|object, stamp, merges| object.apply(stamp, &Op::Delete, merges))
    }

    pub(crate) fn expired(&self) -> Option<&'a Object> {
        (!self.begin.is_empty()).then_some(self.before)
    }

    pub(crate) fn begin_with(
        &mut self,
        delete: impl FnOnce(&Object, &Stamp, &Merges) -> Result<Object, ApplyOp>,
    ) -> Result<(), ApplyOp> {
        let delta = delete(self.object(), &self.next, self.merges)?;
        self.take_in(delta);
        self.claim_after = self.next.claim_after;
        self.begin = self.delta.clone();
        self.is_cleared = true;
        Ok(())
    }

    /// Sets the deadline of the object.
    ///
    /// Call this after all operations. An object without values receives no deadline.
    ///
    /// # Errors
    /// The errors of [`Object::apply`].
    pub fn expire(&mut self, at_ms: u64) -> Result<(), ApplyOp> {
        let is_left = self.before.has_value() && !self.is_cleared;
        if !is_left && !self.delta.has_value() {
            return Ok(());
        }
        let mut covers = self.before.seen_to_cover();
        covers.join(self.delta.version());
        let op = Op::Expire { at_ms, covers };
        // The operations have removed the previous deadlines, so the rest of the object does not
        // matter.
        let nothing = Object::new();
        let seen = match self.delta.is_empty() {
            true => self.before,
            false => &nothing,
        };
        let delta = seen.apply(&self.next, &op, self.merges)?;
        self.take_in(delta);
        Ok(())
    }

    /// Returns the object with the operations so far.
    #[must_use]
    pub fn object(&self) -> &Object {
        if self.delta.is_empty() {
            return self.before;
        }
        self.after.get_or_init(|| {
            let mut after = self.before.clone();
            after.join(&self.delta);
            after
        })
    }

    /// Applies an operation, and returns its dot.
    ///
    /// The dot is the id of the element that [`Op::InsertAfter`] inserts.
    ///
    /// # Errors
    /// The errors of [`Object::apply`], and [`ApplyOp::TooMany`]. The draft then contains all
    /// previous operations, but not this one. To write nothing at all, drop the draft.
    pub fn apply(&mut self, op: &Op) -> Result<Dot, ApplyOp> {
        let dot = self.carry_out(op, Object::apply)?;
        self.is_cleared |= matches!(op, Op::Delete);
        Ok(dot)
    }

    /// Applies an operation of a writer that has not seen the present values.
    ///
    /// See [`Object::apply_beside`].
    ///
    /// # Errors
    /// The errors of [`Draft::apply`].
    pub fn apply_beside(&mut self, op: &Op) -> Result<Dot, ApplyOp> {
        let dot = self.carry_out(op, Object::apply_beside)?;
        self.is_cleared |= matches!(op, Op::Delete);
        Ok(dot)
    }

    /// Applies an operation of a writer that has seen only some values of a register.
    ///
    /// See [`Object::apply_over`].
    ///
    /// # Errors
    /// The errors of [`Draft::apply`].
    pub fn apply_over(&mut self, op: &Op, seen: &CausalContext) -> Result<Dot, ApplyOp> {
        self.carry_out(op, |object, stamp, op, merges| {
            object.apply_over(stamp, op, seen, merges)
        })
    }

    /// Applies an [`Op::Merge`], and replaces the payloads that the writer has joined into it.
    ///
    /// The bytes identify a payload: a join is idempotent, so it also contains an equal payload of
    /// a concurrent write.
    ///
    /// # Errors
    /// The errors of [`Draft::apply`].
    #[doc(hidden)]
    pub fn merge_over(
        &mut self,
        op: &Op,
        is_merged: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Dot, ApplyOp> {
        self.carry_out(op, |object, stamp, op, merges| {
            let mut delta = object.apply(stamp, op, merges)?;
            if let (Some(Value::Custom(_, custom)), _) = object.target(op) {
                let mut replaced = CausalContext::new();
                for (dot, _) in custom.payloads().filter(|it| is_merged(it.1)) {
                    replaced.insert(dot);
                }
                let removal = Causal::new(DotMap::default(), CausalContext::new(), replaced);
                delta.join(&Object(removal));
            }
            Ok(delta)
        })
    }

    /// Deletes the values of all other kinds.
    ///
    /// # Errors
    /// The errors of [`Draft::apply`].
    #[doc(hidden)]
    pub fn delete_except(&mut self, kept: crate::Kind) -> Result<Dot, ApplyOp> {
        self.carry_out(&Op::Delete, |object, stamp, _, _| {
            object.delete_except(stamp, kept)
        })
    }

    /// Applies an update of a record. It counts as one operation, but has several dots.
    ///
    /// # Errors
    /// The errors of [`Object::apply_update`].
    #[doc(hidden)]
    #[cfg(feature = "records")]
    pub fn update_record(&mut self, update: &RecordUpdate) -> Result<(), ApplyOp> {
        let delta = self
            .object()
            .apply_update(&self.next, update, &Requeued::default())?;
        self.has_effect = true;
        self.operations += 1;
        self.bytes += delta
            .as_register()
            .and_then(|it| it.latest())
            .map_or(0, Vec::len);
        self.bytes += update.edits.iter().map(|it| it.json.len()).sum::<usize>();
        self.next.dot.counter = delta.version().max_of(self.next.dot.replica);
        self.take_in(delta);
        Ok(())
    }

    pub(crate) fn carry_out(
        &mut self,
        op: &Op,
        apply: impl FnOnce(&Object, &Stamp, &Op, &Merges) -> Result<Object, ApplyOp>,
    ) -> Result<Dot, ApplyOp> {
        if self.operations >= Self::OPERATIONS_MAX {
            let max = self.operations;
            return Err(ApplyOp::TooMany { max });
        }
        let delta = apply(self.object(), &self.next, op, self.merges)?;
        self.has_effect |= delta.has_value() || !delta.removed().is_empty();
        self.operations += 1;
        self.bytes += op.bytes();
        Ok(self.take_in(delta))
    }

    /// Joins the delta of one dot, and advances to the next dot.
    fn take_in(&mut self, delta: Object) -> Dot {
        if let Some(after) = self.after.get_mut() {
            // Preparing the copy for further writes pays off only if there are several.
            match self.operations > 2 {
                true => after.join_own(&delta),
                false => after.join(&delta),
            }
        }
        match self.delta.is_empty() {
            true => self.delta = delta,
            false => self.delta.join(&delta),
        }
        let dot = self.next.dot;
        self.next.claim_after = Some(dot.counter);
        self.next.dot.counter = dot.counter.saturating_add(1);
        dot
    }

    /// Gives the next operations an earlier timestamp, because their author made them offline.
    #[doc(hidden)]
    pub fn backdate(&mut self, wall_ms: u64) {
        self.next.hlc = self.next.hlc.min(crate::Hlc::new(wall_ms, 0));
    }

    /// Reverts all operations.
    ///
    /// Their dots are not reused.
    pub fn clear(&mut self) {
        self.after.take();
        self.delta = self.begin.clone();
        (self.operations, self.bytes, self.has_effect) = (0, 0, false);
        self.is_cleared = !self.begin.is_empty();
        self.next.claim_after = self.claim_after;
    }

    /// Returns the number of operations.
    #[must_use]
    pub const fn operations(&self) -> usize {
        self.operations
    }

    /// Returns the number of bytes in the operations.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether any operation wrote a value or removed one.
    #[must_use]
    pub const fn has_effect(&self) -> bool {
        self.has_effect
    }

    /// Returns the first unused dot.
    #[must_use]
    pub const fn next_dot(&self) -> Dot {
        self.next.dot
    }

    /// Returns the delta, which is to be joined here and on all replicas.
    ///
    /// It is empty if there was no operation.
    #[must_use]
    pub fn into_delta(self) -> Object {
        self.delta
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Hlc, Kind, ReplicaId, Value};

    fn stamp(counter: u64) -> Stamp {
        Stamp {
            dot: Dot::new(ReplicaId::from_bytes(*b"replicaA"), counter),
            claim_after: Some(counter - 1),
            hlc: Hlc::new(counter, 0),
        }
    }

    fn field(name: &str, kind: Kind, op: Op) -> Op {
        Op::Field {
            name: name.into(),
            kind,
            op: alloc::boxed::Box::new(op),
        }
    }

    /// Histories of operations on one kind each. Some operations revert others.
    fn histories() -> Vec<Vec<Op>> {
        let bytes = |text: &str| text.as_bytes().to_vec();
        let insert = |value| Op::InsertAfter {
            after: None,
            value: bytes(value),
        };
        alloc::vec![
            alloc::vec![Op::Add(3), Op::Add(-5), Op::Add(i64::MAX)],
            alloc::vec![Op::Deposit(5), Op::Withdraw(2), Op::Deposit(1)],
            alloc::vec![
                Op::Insert(bytes("a")),
                Op::Remove(bytes("a")),
                Op::Insert(bytes("b"))
            ],
            alloc::vec![Op::Put(bytes("a")), Op::Put(bytes("b"))],
            alloc::vec![insert("a"), insert("b"), Op::RemoveElement(stamp(1).dot)],
            alloc::vec![Op::Put(bytes("a")), Op::Delete, Op::Add(2), Op::Add(3)],
            alloc::vec![
                field("n", Kind::Counter, Op::Add(3)),
                Op::RemoveField {
                    name: bytes("n"),
                    kind: Kind::Counter
                },
                field("n", Kind::Counter, Op::Add(4)),
                field("m", Kind::Max, Op::Max(4)),
            ],
        ]
    }

    #[test]
    fn long_values_are_divided_into_several_drafts() {
        let set: Vec<Op> = (0..1_200_u32)
            .map(|n| Op::Insert(n.to_be_bytes().into()))
            .collect();
        let drafts = Draft::divide(set.clone(), 8 << 20);
        let fits = |draft: &Vec<Op>| draft.len() < Draft::OPERATIONS_MAX;
        assert!(drafts.iter().all(fits) && drafts.len() == 3);
        assert_eq!(drafts.concat(), set);
        let long = alloc::vec![Op::Put(alloc::vec![0; 5]); 3];
        assert_eq!(Draft::divide(long, 8).len(), 3);
        assert_eq!(Draft::divide(Vec::new(), 8), [[]]);
    }

    #[test]
    fn one_delta_does_what_its_operations_do_one_by_one() {
        let merges = Merges::default();
        for ops in histories() {
            for cut in 0..=ops.len() {
                let (before, drafted) = ops.split_at(cut);
                let mut one_by_one = Object::new();
                for (counter, op) in (1..).zip(before) {
                    let delta = one_by_one.apply(&stamp(counter), op, &merges).unwrap();
                    one_by_one.join(&delta);
                }
                let (mut changed, from) = (one_by_one.clone(), before.len() as u64 + 1);
                let mut draft = Draft::new(&changed, stamp(from), &merges);
                for (counter, op) in (from..).zip(drafted) {
                    let stamp = Stamp {
                        hlc: stamp(from).hlc,
                        ..stamp(counter)
                    };
                    let delta = one_by_one.apply(&stamp, op, &merges).unwrap();
                    one_by_one.join(&delta);
                    assert_eq!(draft.apply(op), Ok(stamp.dot));
                    assert_eq!(draft.object(), &one_by_one, "{ops:?}");
                }
                assert_eq!(draft.next_dot().counter, ops.len() as u64 + 1);
                let delta = draft.into_delta();
                changed.join(&delta);
                changed.join(&delta);
                assert_eq!(changed, one_by_one, "{ops:?}");
                assert_eq!(changed.digest(), one_by_one.digest());
            }
        }
    }

    #[test]
    fn what_is_refused_or_taken_back_leaves_nothing() {
        let (there, merges) = (Object::new(), Merges::default());
        let mut draft = Draft::new(&there, stamp(1), &merges);
        draft.apply(&Op::Add(1)).unwrap();
        let refused = draft.apply(&Op::Put(b"a".to_vec()));
        assert!(matches!(refused, Err(ApplyOp::WrongKind { .. })));
        assert_eq!(draft.object().as_counter().unwrap().value(), 1);
        draft.clear();
        assert_eq!(draft.object(), &there);
        assert_eq!(draft.apply(&Op::Add(2)), Ok(stamp(2).dot));
        let delta = draft.into_delta();
        assert_eq!(delta.as_counter().unwrap().value(), 2);
        assert!(
            delta.version().contains(stamp(1).dot),
            "the context has no gap"
        );
    }

    #[test]
    fn values_written_beside_others_are_siblings_of_them() {
        let merges = Merges::default();
        let put = |value: &str| Op::Put(value.into());
        let values = |object: &Object| -> Vec<Vec<u8>> {
            let siblings = object.as_register().unwrap().siblings();
            siblings.map(|(_, _, value)| value.clone()).collect()
        };
        let mut there = Object::new();
        let mut draft = Draft::new(&there, stamp(1), &merges);
        draft.apply(&put("old")).unwrap();
        draft.apply(&Op::Delete).unwrap();
        draft.apply(&put("a")).unwrap();
        draft.apply_beside(&put("b")).unwrap();
        draft.apply_beside(&Op::Add(2)).unwrap();
        draft.apply_beside(&Op::Add(3)).unwrap();
        for value in ["x", "y"] {
            let field = field("f", Kind::Register, put(value));
            draft.apply_beside(&field).unwrap();
        }
        let delta = draft.into_delta();
        there.join(&delta);
        assert_eq!(values(&there), [b"a", b"b"]);
        assert_eq!(there.as_counter().unwrap().value(), 5);
        let field = there.as_map().unwrap().get(Kind::Register, b"f");
        let Some(Value::Register(field)) = field else {
            panic!("no register: {field:?}");
        };
        assert_eq!(field.siblings().count(), 2);

        // The next write has seen all of these values.
        let after = there.apply(&stamp(9), &put("c"), &merges).unwrap();
        there.join(&after);
        assert_eq!(values(&there), [b"c"]);
        assert_eq!(
            Object::decode(&there.encode(), &crate::Limits::DEFAULT),
            Ok(there)
        );
    }

    #[test]
    fn a_writer_replaces_exactly_the_values_that_it_has_seen() {
        let merges = Merges::default();
        let put = |value: &str| Op::Put(value.into());
        let values = |object: &Object| -> Vec<Vec<u8>> {
            let siblings = object.as_register().into_iter();
            let siblings = siblings.flat_map(|register| register.siblings());
            siblings.map(|(_, _, value)| value.clone()).collect()
        };
        let mut there = Object::new();
        let mut draft = Draft::new(&there, stamp(1), &merges);
        let first = draft.apply(&put("a")).unwrap();
        let second = draft.apply_beside(&put("b")).unwrap();
        draft.apply_beside(&put("c")).unwrap();
        let delta = draft.into_delta();
        there.join(&delta);

        let mut draft = Draft::new(&there, stamp(4), &merges);
        let seen = CausalContext::from_dots([first, stamp(9).dot]);
        draft.apply_over(&put("d"), &seen).unwrap();
        assert_eq!(values(draft.object()), [b"b", b"c", b"d"]);
        let seen = CausalContext::from_dots([second]);
        draft.apply_over(&Op::Delete, &seen).unwrap();
        let delta = draft.into_delta();
        there.join(&delta);
        there.join(&delta);
        assert_eq!(values(&there), [b"c", b"d"]);

        // Nothing is left to delete, but the write has a dot all the same.
        let nothing = there
            .apply_over(&stamp(6), &Op::Delete, &seen, &merges)
            .unwrap();
        there.join(&nothing);
        assert_eq!(values(&there), [b"c", b"d"]);
        assert!(there.version().contains(stamp(6).dot));
    }

    #[test]
    fn operations_have_a_bound() {
        let (there, merges) = (Object::new(), Merges::default());
        let mut draft = Draft::new(&there, stamp(1), &merges);
        let max = Draft::OPERATIONS_MAX;
        for _ in 0..max {
            draft.apply(&Op::Add(1)).unwrap();
        }
        assert_eq!(draft.apply(&Op::Add(1)), Err(ApplyOp::TooMany { max }));
        assert_eq!(draft.operations(), max);
    }

    #[test]
    fn a_draft_that_found_nothing_to_do_says_so() {
        let (there, merges) = (Object::new(), Merges::default());
        let mut draft = Draft::new(&there, stamp(1), &merges);
        draft.apply(&Op::Remove(b"a".to_vec())).unwrap();
        assert!(!draft.has_effect());
        draft.apply(&Op::Insert(b"a".to_vec())).unwrap();
        draft.apply(&Op::Remove(b"a".to_vec())).unwrap();
        assert!(draft.has_effect());
    }
}
