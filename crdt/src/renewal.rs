//! Renewals that an expiry has missed.
//!
//! A write to an expired counter or collection deletes the old parts, and leaves a *mark* that lists
//! them. A replica with a concurrent renewal still has these parts when the mark arrives, and writes
//! them again. Each part keeps its counter under a replica id that follows from its old one, so
//! several replicas write the same dots, and nothing counts twice.
//!
//! A leaf or the source of a link cannot write these dots. The receiver of its renewal asks it for
//! its state, and applies the same rule to that state.

use alloc::vec::Vec;

use crate::fork::{Fork, of_live};
use crate::kinds::expiry::MARK;
use crate::replica_ids;
use crate::wire::{Reader, Writer};
use crate::{
    ApplyOp, Causal, CausalContext, Dot, DotMap, DotStore, Draft, Edit, Expiry, Kind, Limits,
    Merges, Object, Op, Receipt, Receipts, ReplicaId, Stamp, Value,
};

/// The record of an expiry, which is stored among the deadlines.
#[derive(Debug)]
struct ExpiryMark {
    dot: Dot,
    /// The deadline that had passed.
    at_ms: u64,
    /// The writes that the expired object had seen, and the live ones among them.
    seen: CausalContext,
    live: CausalContext,
    /// The first dot of each sum, which also identifies its later entries.
    sums: CausalContext,
}

/// The parts that an expiry has deleted although they were renewed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissedParts {
    /// The parts under their new dots.
    pub delta: Object,
    /// Whether the parts cannot return, because they have rights or their mark was dropped. The
    /// delta is then empty, and the writer must be told.
    pub is_lost: bool,
    /// The deadline of the renewal, and the new dots of the parts that it covers.
    at_ms: u64,
    covers: CausalContext,
}

/// The number of marks that an object keeps.
const MARKS_MAX: usize = 8;

/// Like [`Draft::begin_anew`], but marks the deletion of a counter or collection as an expiry.
///
/// # Errors
/// The errors of [`Object::apply`].
pub fn begin_after_expiry(draft: &mut Draft<'_>) -> Result<(), ApplyOp> {
    if !is_renewable(draft.object()) {
        return draft.begin_anew();
    }
    draft.begin_with(marked_deletion)
}

fn marked_deletion(object: &Object, stamp: &Stamp, merges: &Merges) -> Result<Object, ApplyOp> {
    let mut earlier = marks(object);
    earlier.sort_unstable_by_key(|it| it.at_ms);
    let kept = CausalContext::from_dots(earlier.iter().rev().take(MARKS_MAX - 1).map(|it| it.dot));
    let deletion = object.apply(stamp, &Op::Delete, merges)?;
    let (mut live, mut sums) = (deletion.removed().clone(), CausalContext::new());
    live.subtract(&kept);
    object
        .0
        .store()
        .show_sums(&mut |sum| sums.insert(start_of(sum)));

    let mut writer = Writer::with_version();
    [&object.remains().0, &live, &sums]
        .iter()
        .for_each(|it| it.write(&mut writer));
    let bytes = [&[MARK], writer.into_bytes().as_slice()].concat();
    let mark = Expiry::of(stamp.dot, object.expires_ms().unwrap_or(0), bytes);
    let store = DotMap::of(Kind::Expiry, Value::Expiry(mark));
    Ok(Object(Causal::new(store, deletion.version().clone(), live)))
}

/// Deletes the expired writes of an object that lives on only through writes that have seen none of
/// them. Otherwise, the draft stays empty.
///
/// # Errors
/// The errors of [`Object::apply`].
pub fn expire_unseen(draft: &mut Draft<'_>, now_ms: u64) -> Result<(), ApplyOp> {
    let (object, mut passed, mut running) =
        (draft.object(), CausalContext::new(), CausalContext::new());
    for (dot, at_ms, covers) in object.as_expiry().into_iter().flat_map(Expiry::covered) {
        let dots = if at_ms <= now_ms {
            &mut passed
        } else {
            &mut running
        };
        dots.join(&covers);
        dots.insert(dot);
    }
    let store = object
        .0
        .store()
        .kept(&mut |dot| passed.contains(dot) && !running.contains(dot));
    let old = Object(Causal::new(
        store,
        object.version().clone(),
        CausalContext::new(),
    ));
    // A put replaces the values that it has seen. An edit names them only in its deadline.
    let is_put = object.values().all(|it| it.kind() == Kind::Register);
    let is_unseen = is_put
        || is_renewable(&old) && object.expires_ms().is_some() && passed.is_disjoint(&running);
    if is_unseen && old.has_value() && !old.values().any(has_rights) {
        draft.carry_out(&Op::Delete, |_, stamp, _, _| match is_put {
            true => old.apply(stamp, &Op::Delete, &Merges::default()),
            false => marked_deletion(&old, stamp, &Merges::default()),
        })?;
    }
    Ok(())
}

/// Returns the object of a draft that has begun anew.
#[must_use]
pub fn expired_object<'a>(draft: &Draft<'a>) -> Option<&'a Object> {
    draft.expired()
}

/// Whether a renewal of the object needs its older parts, or its marks.
#[must_use]
pub fn is_renewable(object: &Object) -> bool {
    object
        .shown_values()
        .any(|it| !matches!(it.kind(), Kind::Register | Kind::Fenced))
        || !object.has_value() && !marks(object).is_empty()
}

/// Returns the deadlines of an object without its marks.
#[must_use]
pub fn deadlines(object: &Object) -> Option<Expiry> {
    object
        .as_expiry()
        .map(Expiry::without_marks)
        .filter(|it| !it.is_empty())
}

/// The expiries of an object that may have overtaken a renewal by a leaf or a linked mesh.
#[derive(Debug)]
pub struct Overtaking<'a> {
    object: &'a Object,
    delta: &'a Object,
    marks: Vec<ExpiryMark>,
    leaf: Option<ReplicaId>,
}

impl<'a> Overtaking<'a> {
    /// Finds them for a delta. A leaf checks no deadlines, so it comes with the time of its write.
    #[must_use]
    pub fn of(
        object: &'a Object,
        delta: &'a Object,
        leaf: Option<(ReplicaId, u64)>,
    ) -> Option<Self> {
        let (mut marks, version) = (marks(object), object.version());
        marks.retain(|mark| {
            let has_seen = [delta.removed(), delta.version()]
                .iter()
                .any(|it| !mark.seen.is_disjoint(it));
            let removed = mark.live.common(delta.removed());
            let removes_moved = removed
                .runs()
                .any(|(it, run)| version.overlaps(replica_ids::of_renewal(it), &run));
            // The first write of a leaf shows nothing of a value that had no deadline then.
            let may_renew = leaf.map_or(has_seen, |(leaf, written_ms)| {
                written_ms < mark.at_ms
                    && (has_seen || version.max_of(leaf) <= mark.seen.max_of(leaf))
            });
            !delta.version().contains(mark.dot) && (may_renew || removes_moved)
        });
        let leaf = leaf.map(|it| it.0);
        (!marks.is_empty() && !delta.is_empty()).then_some(Self {
            object,
            delta,
            marks,
            leaf,
        })
    }

    /// Whether the writer has seen an expired value in this version, and not its expiry.
    #[must_use]
    pub fn hits(&self, version: &CausalContext) -> bool {
        self.marks
            .iter()
            .any(|it| !version.contains(it.dot) && !version.is_disjoint(&it.seen))
    }

    /// Returns the parts in the writer's state that the object lacks.
    #[must_use]
    pub fn parts(self, mut state: Object, now_ms: u64) -> Option<MissedParts> {
        if self.leaf.is_some() {
            // A leaf must not invent dots or deadlines.
            let (known, mut ended) = (self.object.version(), CausalContext::new());
            deadlines(&state).inspect(|it| it.visit(&mut |dot| ended.insert(dot)));
            let store = state
                .0
                .store()
                .kept(&mut |dot| known.contains(dot) && !ended.contains(dot));
            state = Object(Causal::new(
                store,
                state.version().common(known),
                CausalContext::new(),
            ));
            state.join(self.delta);
        }
        parts_under(self.marks, &state, self.object, self.leaf, now_ms).filter(|it| {
            let mut after = self.object.clone();
            after.join(&it.delta);
            it.is_lost || after != *self.object
        })
    }
}

/// Returns the renewed parts of `object` that an expiry in `delta` is about to delete, for
/// [`write_parts`]. All writes of `writer` were made on this object before it expired.
#[must_use]
pub fn missed_parts(
    object: &Object,
    delta: &Object,
    writer: Option<ReplicaId>,
    now_ms: u64,
) -> Option<MissedParts> {
    parts_under(marks(delta), object, delta, writer, now_ms)
}

fn parts_under(
    mut arriving: Vec<ExpiryMark>,
    object: &Object,
    delta: &Object,
    writer: Option<ReplicaId>,
    now_ms: u64,
) -> Option<MissedParts> {
    arriving.retain(|it| !object.version().contains(it.dot));
    if arriving.is_empty() {
        return None;
    }
    let (store, mut expired) = (object.0.store(), CausalContext::new());
    marks(object).iter().for_each(|it| expired.join(&it.live));
    let mut replaced = object.version().clone();
    replaced.subtract(of_live(store.clone()).version());
    replaced.subtract(&expired);

    let (mut missed, mut removed) = (CausalContext::new(), CausalContext::new());
    for mark in &arriving {
        let mut parts = mark.live.clone();
        store.show_sums(&mut |sum| {
            if mark.sums.contains(start_of(sum)) {
                parts.insert(sum.dot);
            }
        });
        let is_concurrent = !replaced.is_disjoint(&mark.live)
            || writer.is_some_and(|it| object.version().max_of(it) > mark.seen.max_of(it));
        if is_concurrent && !has_lapsed(object, mark, now_ms) || is_renewed(object, mark, now_ms) {
            missed.join(&parts);
        }
        removed.join(&replaced.common(&mark.live));
        expired.join(&mark.live);
    }
    let values = object
        .values()
        .map(|it| (it.kind(), it.kept(&mut |dot| missed.contains(dot))));
    let parts = of_live(DotMap::from_entries(values));
    // The receipts of resets move with their sums. Those of an expiry or of a move must not.
    for (replica, run) in Receipts::take(&mut replaced).runs() {
        let sum = Receipt::sum_of(Dot::new(replica, *run.end()));
        let is_moved = object
            .version()
            .contains(Dot::new(replica_ids::of_renewal(sum.replica), sum.counter));
        if run.end() - run.start() <= 1
            && !is_moved
            && (removed.contains(sum) || !expired.contains(sum))
        {
            removed.insert_run(replica, run);
        }
    }
    // The removal of the last part also applies to its successor.
    let is_moved = |(it, run)| delta.version().overlaps(replica_ids::of_renewal(it), &run);
    let has_effect = parts.has_value() || !missed.is_empty() && removed.runs().any(is_moved);
    let lacks_mark = || {
        arriving.len() >= MARKS_MAX
            && !missed.is_empty()
            && is_renewable(object)
            && arriving
                .iter()
                .all(|it| !it.seen.is_disjoint(object.version()))
    };
    if parts.values().any(has_rights) || !has_effect && lacks_mark() {
        return Some(MissedParts {
            is_lost: true,
            ..MissedParts::default()
        });
    }
    let mut missed = has_effect.then(|| moved(&parts, removed, object))?;
    // The parts must not overtake their marks, or a replica could not apply its removals to them.
    for mark in arriving {
        let entry = delta.0.store().kept(&mut |dot| dot == mark.dot);
        missed
            .delta
            .join(&Object(Causal::new(entry, CausalContext::new(), mark.live)));
    }
    Some(missed)
}

/// Adds the result of [`missed_parts`] to a draft. The present deadlines stay.
///
/// # Errors
/// The errors of [`Draft::apply`].
pub fn write_parts(draft: &mut Draft<'_>, parts: &MissedParts) -> Result<(), ApplyOp> {
    draft
        .carry_out(&Op::Delete, |object, stamp, _, _| {
            object.check_stamp(stamp)?;
            let deadline = Value::Expiry(Expiry::of(stamp.dot, parts.at_ms, parts.covers.encode()));
            let store = DotMap::from_entries(
                (!parts.covers.is_empty()).then_some((Kind::Expiry, deadline)),
            );
            let mut delta = Object(Edit::nothing(store).at(stamp));
            delta.join(&parts.delta);
            Ok(delta)
        })
        .map(drop)
}

/// Whether the object has expired, or has a passed deadline which the expiry had not seen.
fn has_lapsed(object: &Object, mark: &ExpiryMark, now_ms: u64) -> bool {
    let mut deadlines = object.as_expiry().into_iter().flat_map(Expiry::covered);
    object.expires_ms().is_some_and(|latest_ms| {
        latest_ms <= now_ms
            || deadlines.any(|(dot, at_ms, _)| at_ms <= now_ms && !mark.seen.contains(dot))
    })
}

/// Whether a running deadline, which the expiry had not seen, covers a write of the expired object.
fn is_renewed(object: &Object, mark: &ExpiryMark, now_ms: u64) -> bool {
    let mut deadlines = object.as_expiry().into_iter().flat_map(Expiry::covered);
    deadlines.any(|(dot, at_ms, covers)| {
        // A later write may overtake the expiry. Its deadline then covers dots that have not arrived.
        at_ms > now_ms
            && !mark.seen.contains(dot)
            && object.version().is_superset(&covers)
            && !covers.is_disjoint(&mark.seen)
    })
}

/// Replaces `parts` by their successors. The delta also deletes the successors of
/// `removed`, which a replica with another renewal may write.
fn moved(parts: &Object, mut removed: CausalContext, object: &Object) -> MissedParts {
    let (mut at_ms, mut covers) = (0, CausalContext::new());
    for (_, deadline_ms, covered) in object.as_expiry().into_iter().flat_map(Expiry::covered) {
        at_ms = at_ms.max(deadline_ms);
        for (replica, run) in covered.common(parts.version()).runs() {
            covers.insert_run(replica_ids::of_renewal(replica), run);
        }
    }
    let mut replaces = Edit::over(Expiry::default(), parts.0.store()).replaces;
    let receipts = Receipts::take(&mut replaces);
    let mut delta = Object(Causal::new(DotMap::default(), receipts, replaces));
    removed.subtract(parts.version());
    for replica in object.remains().0.replicas() {
        let fork = Fork {
            after: Dot::new(replica, 0),
            to: replica_ids::of_renewal(replica),
        };
        let mut dead = fork.context(&removed.common(&fork.moved_dots()));
        dead.subtract(object.version());
        delta.join(&fork.relabelled(parts.0.store().kept(&mut |dot| dot.replica == replica)));
        delta.has_seen(&dead);
    }
    MissedParts {
        delta,
        is_lost: false,
        at_ms,
        covers,
    }
}

fn start_of(sum: &Receipt) -> Dot {
    Dot::new(sum.dot.replica, sum.start())
}

/// Whether a value has a bounded counter. The writer of a renewal may have missed withdrawals, so
/// its copy would bring back rights that are spent.
#[must_use]
pub fn has_rights(value: &Value) -> bool {
    value.kind() == Kind::BoundedCounter
        || matches!(value, Value::Map(map) if map.fields().any(|it| has_rights(it.2)))
}

fn marks(object: &Object) -> Vec<ExpiryMark> {
    let entries = object.as_expiry().into_iter().flat_map(Expiry::entries);
    let marks = entries.filter_map(|(dot, at_ms, bytes)| {
        let mut reader = Reader::with_version(bytes.strip_prefix(&[MARK])?, &Limits::LOCAL).ok()?;
        let mut next = || CausalContext::read(&mut reader).ok();
        Some(ExpiryMark {
            dot,
            at_ms,
            seen: next()?,
            live: next()?,
            sums: next()?,
        })
    });
    marks.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Hlc;

    const NOW: u64 = 100;

    #[derive(Clone)]
    struct TestReplica(Object, Dot);

    impl TestReplica {
        fn copy(&self, id: u8) -> Self {
            Self(self.0.clone(), Dot::new(ReplicaId::from_bytes([id; 8]), 1))
        }

        fn change(&mut self, deadline: Option<u64>, work: impl FnOnce(&mut Draft<'_>)) -> Object {
            let stamp = Stamp {
                dot: self.1,
                claim_after: None,
                hlc: Hlc::new(self.1.counter, 0),
            };
            let merges = Merges::default();
            let mut draft = Draft::new(&self.0, stamp, &merges);
            work(&mut draft);
            deadline.inspect(|it| draft.expire(*it).unwrap());
            self.1 = draft.next_dot();
            let delta = Object::decode(&draft.into_delta().encode(), &Limits::DEFAULT).unwrap();
            self.0.join(&delta);
            delta
        }

        fn write(&mut self, op: &Op, deadline: Option<u64>) -> Object {
            self.change(deadline, |it| it.apply(op).map(drop).unwrap())
        }

        fn begin_anew(&mut self, op: &Op) -> Object {
            self.change(Some(200), |it| {
                begin_after_expiry(it).unwrap();
                it.apply(op).unwrap();
            })
        }

        /// Merges the delta of a linked mesh, or that of a leaf with its time.
        fn take_in(&mut self, delta: &Object, writer: &Self, written_ms: Option<u64>) {
            let found = Overtaking::of(&self.0, delta, written_ms.map(|it| (writer.1.replica, it)));
            if let Some(parts) = found.and_then(|it| it.parts(writer.0.clone(), NOW)) {
                self.change(None, |it| write_parts(it, &parts).unwrap());
            }
            self.0.join(delta);
        }

        /// Returns the delta with the parts that this replica writes again.
        fn receive(&mut self, delta: &Object) -> Option<Object> {
            let parts = missed_parts(&self.0, delta, Some(self.1.replica), NOW);
            self.0.join(delta);
            parts.map(|parts| self.change(None, |it| write_parts(it, &parts).unwrap()))
        }
    }

    fn empty() -> TestReplica {
        TestReplica(Object::new(), Dot::new(ReplicaId::from_bytes([1; 8]), 1))
    }

    fn histories() -> [[Op; 7]; 4] {
        let field = |name, op| Op::Field {
            name: [name].into(),
            kind: Kind::Counter,
            op: alloc::boxed::Box::new(op),
        };
        let element = |it| Op::InsertAfter {
            after: None,
            value: [it].into(),
        };
        let (insert, remove) = (|it| Op::Insert([it].into()), |it| Op::Remove([it].into()));
        [
            [1, 10, 100, 1_000, 10_000, 100_000, 1_000_000].map(Op::Add),
            [1, 2, 3, 4, 5, 6, 7].map(|it: u8| field(it % 2, Op::Add(1 << it))),
            [
                insert(1),
                insert(2),
                insert(3),
                remove(1),
                remove(2),
                insert(4),
                insert(5),
            ],
            [1, 2, 3, 4, 5, 6, 7].map(element),
        ]
    }

    /// Two replicas renew, and two start the key anew. The model has no expiry.
    #[test]
    fn concurrent_renewals_and_expiries_keep_each_part_once_in_any_order() {
        let histories = histories();
        for (ops, seed) in histories
            .iter()
            .flat_map(|it| (0..60_u64).map(move |seed| (it, seed)))
        {
            let [first, second, third, renewals @ .., anew, again] = ops;
            let mut all = [1, 2, 3, 4, 5].map(|id| empty().copy(id));
            let mut model = Object::new();
            for (replica, op) in all.iter_mut().zip([first, second, third]) {
                replica.0.join(&model);
                model.join(&replica.write(op, Some(50)));
            }
            all.iter_mut().for_each(|it| it.0.join(&model));
            let deadline = (seed % 4 != 0).then_some(300);
            let mut deltas = Vec::from_iter(
                all.iter_mut()
                    .zip(renewals)
                    .map(|(it, op)| it.write(op, deadline)),
            );
            deltas.iter().for_each(|it| model.join(it));
            for ((replica, op), id) in all.iter_mut().skip(2).zip([anew, again]).zip(8..) {
                deltas.push(replica.begin_anew(op));
                model.join(&empty().copy(id).write(op, None));
            }
            let mut dice = blake3::Hasher::new()
                .update(&seed.to_le_bytes())
                .finalize_xof();
            for _ in 0..30 {
                let mut drawn = [0; 2];
                dice.fill(&mut drawn);
                let [to, from] = drawn.map(usize::from);
                let sent = deltas
                    .iter()
                    .chain(all.iter().map(|it| &it.0))
                    .cycle()
                    .nth(from)
                    .unwrap()
                    .clone();
                deltas.extend(all.get_mut(to % 5).unwrap().receive(&sent));
            }
            for to in (0..5).cycle().take(15) {
                for delta in deltas.clone() {
                    deltas.extend(all.get_mut(to).unwrap().receive(&delta));
                }
            }
            let sorted = |it: &Object| {
                let mut ops = it.rewrite().unwrap();
                ops.sort_by(|a, b| a.payload().cmp(b.payload()));
                ops
            };
            for replica in &all {
                assert_eq!(sorted(&replica.0), sorted(&model), "seed {seed}");
                assert_eq!(replica.0.expires_ms(), deadline, "seed {seed} of {first:?}");
            }
        }
    }

    #[test]
    fn a_stale_copy_revives_nothing_although_a_later_write_overtakes_the_expiry() {
        for [earlier, later] in [
            [Some(50), Some(300)],
            [Some(50), None],
            [Some(900), None],
            [None, Some(300)],
        ] {
            let mut server = empty();
            server.write(&Op::Add(1), earlier);
            let mut stale = server.copy(2);
            server.write(&Op::Add(1), Some(60));
            let expiry = server.begin_anew(&Op::Add(10));
            let overtaking = server.copy(3).write(&Op::Add(100), later);
            assert_eq!(stale.clone().receive(&expiry), None);
            assert_eq!(
                [&overtaking, &expiry].map(|it| stale.receive(it)),
                [None, None]
            );
        }
    }

    #[test]
    fn the_receiver_of_renewals_takes_the_parts_from_their_writer() {
        for [first, second, renewals @ .., anew, _] in histories() {
            // The writer has seen the last deadline, an earlier one, or none.
            for (seen, deadline, written_ms) in [
                (Some(50), Some(300), None),
                (Some(45), Some(300), None),
                (Some(50), None, Some(40)),
                (Some(45), None, Some(40)),
                (None, None, Some(40)),
            ] {
                let (mut server, mut writer) = (empty(), empty().copy(2));
                server.0.join(&writer.write(&first, None));
                writer.0.join(&server.write(&second, seen));
                server.change((seen != Some(50)).then_some(50), |_| ());
                server.begin_anew(&anew);
                let expired = server.0.clone();
                for (op, later_ms) in renewals.iter().zip([0, 20, 20]) {
                    let delta = writer.write(op, deadline);
                    server.take_in(&delta, &writer, written_ms.map(|it| it + later_ms));
                    // A link also compares whole states.
                    deadline.inspect(|_| server.take_in(&writer.0, &writer, None));
                    let mut member = writer.clone();
                    member.receive(&expired);
                    assert_eq!(server.0.rewrite(), member.0.rewrite(), "{op:?} {seen:?}");
                    member.0.join(&server.0);
                    assert_eq!(server.0.rewrite(), member.0.rewrite());
                }
            }
        }
    }

    #[test]
    fn a_leaf_revives_nothing_with_a_late_write_or_with_invented_dots() {
        for (written_ms, expected) in [(40, 111), (60, 110)] {
            let mut server = empty();
            server.write(&Op::Add(1), Some(50));
            let (mut leaf, mut invented) = (server.copy(2), server.clone());
            let delta = leaf.write(&Op::Add(10), None);
            invented.1.counter += 100;
            let sum = invented.write(&Op::Add(1_000), Some(900));
            leaf.0.join(&of_live(sum.0.store().clone()));
            server.begin_anew(&Op::Add(5));
            server.begin_anew(&Op::Add(100));
            server.take_in(&delta, &leaf, Some(written_ms));
            assert_eq!(server.0.as_counter().unwrap().value(), expected);
        }
    }

    #[test]
    fn marks_outlast_writes_and_stay_few_until_a_deletion() {
        let mut server = empty();
        for round in 1..20 {
            server.write(&Op::Add(1), Some(round));
            server.begin_anew(&Op::Add(1));
        }
        assert_eq!(marks(&server.0).iter().map(|it| it.at_ms).min(), Some(12));
        server.write(&Op::Add(1), None);
        assert_eq!(
            (server.0.expires_ms(), marks(&server.0).len()),
            (None, MARKS_MAX)
        );
        server.write(&Op::Delete, None);
        assert!(server.0.is_deleted());
    }
}
