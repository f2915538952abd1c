//! Renewals that an expiry has missed.
//!
//! A write to an expired counter or collection deletes the old parts, and leaves a *mark* that lists
//! them. A replica with a concurrent renewal still has these parts when the mark arrives, and writes
//! them again. Each part keeps its counter under a replica id that follows from its old one, so
//! several replicas write the same dots, and nothing counts twice.
//!
//! A leaf or the source of a link cannot do this. For them, a mark may contain the expired object,
//! so that the receiver of their renewal writes the parts.

use alloc::vec::Vec;

use crate::fork::{Fork, of_live};
use crate::kinds::expiry::MARK;
use crate::wire::{Reader, Writer};
use crate::{
    ApplyOp, Causal, CausalContext, Dot, DotMap, DotStore, Draft, Edit, Expiry, Kind, Limits,
    Object, Op, Receipt, Receipts, ReplicaId, Value,
};

/// The record of an expiry, which is stored among the deadlines.
struct ExpiryMark {
    dot: Dot,
    /// The deadline that had passed.
    at_ms: u64,
    /// The writes that the expired object had seen, and the live ones among them.
    seen: CausalContext,
    live: CausalContext,
    /// The first dot of each sum, which also identifies its later entries.
    sums: CausalContext,
    /// The encoded object, or nothing.
    object: Vec<u8>,
}

/// The parts that an expiry has deleted although they were renewed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MissedParts {
    delta: Object,
    /// The deadline of the renewal, and the new dots of the parts that it covers.
    at_ms: u64,
    covers: CausalContext,
}

/// The number of marks that an object keeps.
const MARKS_MAX: usize = 8;
/// The size up to which a mark contains its object.
const OBJECT_BYTES_MAX: usize = 32 << 10;

/// Like [`Draft::begin_anew`], but marks the deletion of a counter or collection as an expiry.
///
/// # Errors
/// The errors of [`Object::apply`].
pub fn begin_after_expiry(
    draft: &mut Draft<'_>,
    keeps_object: impl FnOnce() -> bool,
) -> Result<(), ApplyOp> {
    if !is_renewable(draft.object()) {
        return draft.begin_anew();
    }
    draft.begin_with(|object, stamp, merges| {
        let mut earlier = marks(object);
        earlier.sort_unstable_by_key(|it| it.at_ms);
        let kept =
            CausalContext::from_dots(earlier.iter().rev().take(MARKS_MAX - 1).map(|it| it.dot));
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
        let expired = keeps_object().then(|| {
            let store = object
                .0
                .store()
                .kept(&mut |dot| earlier.iter().all(|it| it.dot != dot));
            Object(Causal::new(
                store,
                object.version().clone(),
                object.removed().clone(),
            ))
            .encode()
        });
        writer.string(
            &expired
                .filter(|it| it.len() <= OBJECT_BYTES_MAX)
                .unwrap_or_default(),
        );
        let bytes = [&[MARK], writer.into_bytes().as_slice()].concat();
        let mark = Expiry::of(stamp.dot, object.expires_ms().unwrap_or(0), bytes);
        let store = DotMap::of(Kind::Expiry, Value::Expiry(mark));
        Ok(Object(Causal::new(store, deletion.version().clone(), live)))
    })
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

/// Returns the parts that `object` has lost by an expiry, although `delta` has renewed them.
/// `written_ms` is the time of a delta whose writer does not check deadlines itself.
///
/// # Errors
/// The mark of that expiry does not have the parts.
pub fn overtaken_parts(
    object: &Object,
    delta: &Object,
    written_ms: u64,
    now_ms: u64,
) -> Result<Option<MissedParts>, PartsLost> {
    // A leaf writes with one id. Deltas of members show a renewal by themselves.
    let leaf = || {
        Object::deleted(delta.version().clone())
            .remains()
            .0
            .replicas()
            .next()
            .filter(|_| written_ms > 0)
    };
    let has_seen = |it: &ExpiryMark| {
        !(it.seen.is_disjoint(delta.removed()) && it.seen.is_disjoint(delta.version()))
    };
    // Such a leaf has missed the deadline of its own write, or has a clock that is behind.
    let may_have_seen = |it: &ExpiryMark| {
        delta.removed().is_empty() && leaf().is_some_and(|leaf| it.live.max_of(leaf) > 0)
    };
    let is_missed = |it: &ExpiryMark| {
        written_ms < it.at_ms
            && !delta.version().contains(it.dot)
            && (has_seen(it) || may_have_seen(it))
    };
    let missed = marks(object)
        .into_iter()
        .filter(is_missed)
        .min_by_key(|it| it.at_ms);
    let Some(mark) = missed.filter(|_| !object.version().has_writes_of(delta.version())) else {
        return Ok(None);
    };
    let renews = delta.has_value()
        && delta.expires_ms().is_none_or(|it| it > now_ms)
        && marks(delta).iter().all(|it| mark.seen.contains(it.dot));
    let expired = Object::decode(&mark.object, &Limits::DEFAULT).ok();
    let Some(mut renewed) = expired.filter(|it| has_seen(&mark) && !it.values().any(has_rights))
    else {
        return if renews { Err(PartsLost) } else { Ok(None) };
    };
    renewed.join(delta);
    let parts = missed_parts(&renewed, object, leaf(), now_ms);
    Ok(parts.filter(|it| {
        let mut after = object.clone();
        after.join(&it.delta);
        after != *object
    }))
}

/// The older parts of a renewed value cannot be written again.
#[derive(Debug)]
pub struct PartsLost;

/// Whether `delta` has the mark of an expiry that is new to `object`.
#[must_use]
pub fn brings_expiry(object: &Object, delta: &Object) -> bool {
    marks(delta)
        .iter()
        .any(|it| !object.version().contains(it.dot))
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
    let mut arriving = marks(delta);
    arriving.retain(|it| !object.version().contains(it.dot));
    if arriving.is_empty() || object.values().any(has_rights) {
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
            .contains(Dot::new(successor(sum.replica), sum.counter));
        if run.end() - run.start() <= 1
            && !is_moved
            && (removed.contains(sum) || !expired.contains(sum))
        {
            removed.insert_run(replica, run);
        }
    }
    let mut missed = parts.has_value().then(|| moved(&parts, removed, object))?;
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
            covers.insert_run(successor(replica), run);
        }
    }
    let mut replaces = Edit::over(Expiry::default(), parts.0.store()).replaces;
    let receipts = Receipts::take(&mut replaces);
    let mut delta = Object(Causal::new(DotMap::default(), receipts, replaces));
    removed.subtract(parts.version());
    for replica in object.remains().0.replicas() {
        let fork = Fork {
            after: Dot::new(replica, 0),
            to: successor(replica),
        };
        let mut dead = fork.context(&removed.common(&fork.moved_dots()));
        dead.subtract(object.version());
        delta.join(&fork.relabelled(parts.0.store().kept(&mut |dot| dot.replica == replica)));
        delta.has_seen(&dead);
    }
    MissedParts {
        delta,
        at_ms,
        covers,
    }
}

fn successor(replica: ReplicaId) -> ReplicaId {
    let hash = blake3::derive_key("meshwork 2027 renewed parts", &replica.to_bytes());
    ReplicaId::from_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
}

fn start_of(sum: &Receipt) -> Dot {
    Dot::new(sum.dot.replica, sum.start())
}

/// Under another id, the withdrawals of a replica would no longer use up its rights.
fn has_rights(value: &Value) -> bool {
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
            object: reader.payload().ok()?.to_vec(),
        })
    });
    marks.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Hlc, Merges, Stamp};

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
                begin_after_expiry(it, || true).unwrap();
                it.apply(op).unwrap();
            })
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
    fn the_receiver_of_a_renewal_takes_the_parts_from_its_mark() {
        for [first, second, _, renewal, _, anew, _] in histories() {
            for (deadline, written_ms) in [(Some(300), 0), (None, 40)] {
                let mut server = empty();
                [&first, &second]
                    .iter()
                    .for_each(|it| drop(server.write(it, Some(50))));
                let mut source = server.copy(2);
                let delta = source.write(&renewal, deadline);
                server.begin_anew(&anew);
                let later = server.copy(3).write(&first, Some(300));
                assert_eq!(
                    overtaken_parts(&server.0, &later, written_ms, NOW).unwrap(),
                    None
                );
                assert_eq!(overtaken_parts(&server.0, &delta, 60, NOW).unwrap(), None);
                let parts = overtaken_parts(&server.0, &delta, written_ms, NOW)
                    .unwrap()
                    .unwrap();
                source.receive(&server.0).unwrap();
                server.0.join(&delta);
                server.change(None, |it| write_parts(it, &parts).unwrap());
                assert_eq!(server.0.rewrite(), source.0.rewrite());
                server.0.join(&source.0);
                assert_eq!(server.0.rewrite(), source.0.rewrite());
            }
        }
    }

    #[test]
    fn a_renewal_that_has_missed_a_later_deadline_keeps_the_parts() {
        for [first, second, renewal, .., anew, _] in histories() {
            for (deadline, written_ms) in [(Some(300), 0), (None, 40)] {
                let mut server = empty();
                server.write(&first, Some(50));
                let mut source = server.copy(2);
                let delta = source.write(&renewal, deadline);
                server.write(&second, Some(55));
                server.begin_anew(&anew);
                let parts = overtaken_parts(&server.0, &delta, written_ms, NOW).unwrap();
                assert!(
                    parts.is_some_and(|it| it.delta.has_value()),
                    "{renewal:?} until {deadline:?}"
                );
            }
        }
    }

    #[test]
    fn a_leaf_that_has_seen_no_deadline_causes_a_warning() {
        let (mut server, mut leaf) = (empty(), empty().copy(2));
        let [first, second] = [1, 2].map(|it| leaf.write(&Op::Insert([it].into()), None));
        server.0.join(&first);
        server.change(Some(50), |_| ());
        server.begin_anew(&Op::Insert([3].into()));
        assert!(overtaken_parts(&server.0, &second, 40, NOW).is_err());
        assert_eq!(overtaken_parts(&server.0, &second, 60, NOW).unwrap(), None);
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
