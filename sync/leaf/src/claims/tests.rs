//! Claims in examples, and under the law kit.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;

use meshwork_crdt::laws::proptest::prelude::*;
use meshwork_crdt::laws::{By, Effort, Law, Sketch, Write, hunt};

use super::*;

fn change(run: u64, counter: u64) -> SentChange {
    let key = "a/b".parse().unwrap();
    SentChange {
        key,
        delta: Vec::new().into(),
        run,
        first: counter,
        last: counter,
        wall_ms: 0,
        is_held: false,
    }
}

#[test]
fn restarts_do_not_grow_the_record() {
    let mut claims = Claims::default();
    (1..=1_000).for_each(|run| claims.claim(0, &change(run, run)));
    assert!(crate::encode(&claims).len() < 200);
    let judged = [(999, 999), (7, 999), (7, 7), (7, 1_001)]
        .map(|(run, at)| claims.judge(0, &change(run, at)));
    assert_eq!(
        judged,
        [Claim::Own, Claim::Foreign, Claim::Ambiguous, Claim::Free]
    );
}

#[test]
fn a_writer_belongs_to_a_clone_once_an_older_one_continues() {
    let mut claims = Claims::default();
    for writer in [0, 1, 0] {
        claims.claim(writer, &change(writer, 1));
    }
    assert_eq!(claims.judge(1, &change(1, 2)), Claim::Free);
    claims.claim(0, &change(0, 2));
    assert_eq!(
        [1, 2].map(|at| claims.judge(1, &change(1, at))),
        [Claim::Own, Claim::Cloned]
    );
}

#[test]
fn concurrent_claims_have_no_owner() {
    let [mut one, mut two] = [Claims::default(), Claims::default()];
    one.claim(0, &change(1, 1));
    two.claim(0, &change(2, 1));
    one.join(two);
    assert_eq!(one.judge(0, &change(1, 1)), Claim::Ambiguous);
}

#[test]
fn a_long_run_still_contests_its_dots_when_old_runs_are_dropped() {
    let [mut one, mut two] = [Claims::default(), Claims::default()];
    (1..=30).for_each(|at| one.claim(0, &change(at, at)));
    (1..=30).for_each(|at| two.claim(0, &change(99, at)));
    one.join(two);
    for (run, at) in [(99, 1), (99, 20), (20, 20)] {
        assert_eq!(one.judge(0, &change(run, at)), Claim::Ambiguous);
    }
}

/// Changes of a writer, each as its run with its first and last counter.
#[derive(Clone, Debug)]
struct Sent {
    writer: u64,
    changes: Vec<(u64, u64, u64)>,
}

/// Claims free dots as a member does. The delta is the whole record.
///
/// Writer 1 follows writer 0, so that the model knows the younger one.
fn upload(claims: &mut Claims, _: &By, sent: &Sent) -> Option<Claims> {
    let mut next = (sent.writer == 0 || claims.has_writer(0)).then(|| claims.clone())?;
    for &(run, first, last) in &sent.changes {
        let change = SentChange {
            last,
            ..change(run, first)
        };
        (next.judge(sent.writer, &change) == Claim::Free)
            .then(|| next.claim(sent.writer, &change))?;
    }
    claims.clone_from(&next);
    Some(next)
}

/// The model keeps every claim. A run owns the counters from its first to its last.
fn model(claims: &Claims, received: &[Write<Sent>], all: &[Write<Sent>]) -> Result<(), String> {
    let past = Write::with_past(received, all);
    let saw_younger = |write| {
        Write::with_past(from_ref(write), all)
            .iter()
            .any(|it| it.op.writer == 1)
    };
    let has_clone = past.iter().any(|it| it.op.writer == 0 && saw_younger(it));
    for writer in 0..2 {
        let mut runs: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
        let sent = past.iter().filter(|it| it.op.writer == writer);
        for &(run, first, last) in sent.flat_map(|it| &it.op.changes) {
            runs.entry(run).or_default().extend(first..=last);
        }
        let last = runs.values().flatten().copied().max().unwrap_or(0);
        runs.remove(&UNKNOWN_RUN);
        for counter in 1..=last + 1 {
            let owners = runs
                .iter()
                .filter(|(_, it)| (it.first()..=it.last()).contains(&Some(&counter)));
            let owners: Vec<u64> = owners.map(|(run, _)| *run).collect();
            for run in owners.iter().copied().chain([u64::MAX]) {
                let expected = match owners.len() {
                    0 if counter > last && writer == 1 && has_clone => Claim::Cloned,
                    0 if counter > last => Claim::Free,
                    1.. if !owners.contains(&run) => Claim::Foreign,
                    1 => Claim::Own,
                    _ => Claim::Ambiguous,
                };
                let found = claims.judge(writer, &change(run, counter));
                let later_runs = || runs.values().filter(|it| it.last() >= Some(&counter));
                if found != expected
                    && (found != Claim::Ambiguous || later_runs().count() <= RUNS_MAX)
                {
                    return Err(format!(
                        "counter {counter} of writer {writer} is {found:?} for run {run}, not {expected:?}"
                    ));
                }
            }
        }
    }
    Ok(())
}

fn check(ops: fn() -> BoxedStrategy<Sent>, laws: &[Law], histories: u32) {
    let subject = Sketch::<_, _>::new(ops, upload, |a, b| a.join(b.clone())).judged(model);
    let effort = Effort {
        histories,
        ..Effort::default()
    };
    hunt(&subject, laws, &effort).unwrap_or_else(|broken| panic!("{broken}"));
}

#[test]
fn claims_keep_the_laws() {
    let ops = || {
        let sent = |(writer, run, first, more)| Sent {
            writer,
            changes: vec![(run, first, first + more)],
        };
        (0..2_u64, 0..4_u64, 1..7_u64, 0..2_u64)
            .prop_map(sent)
            .boxed()
    };
    check(ops, &[Law::JOINS, Law::DELTAS, Law::REPLICAS].concat(), 60);
}

#[test]
fn dropping_old_runs_gives_no_dot_a_wrong_owner() {
    let ops = || {
        let sent = |(copy, first): (u64, u64)| {
            // One copy of the store runs without a break. The others restart after each change.
            let changes = match copy {
                0 => vec![(first, first, first + 12)],
                _ => Vec::from_iter((first..=first + 12).map(|at| (100 * copy + at, at, at))),
            };
            Sent { writer: 0, changes }
        };
        (0..3_u64, 1..30_u64).prop_map(sent).boxed()
    };
    check(ops, &[Law::Model, Law::Convergence], 20);
}

#[test]
fn concurrent_writers_join_in_any_order() {
    let ops = || (0..12_u64, 1..4_u64, 1..4_u64).boxed();
    let claim = |claims: &mut Claims, _: &By, &(writer, run, at): &(u64, u64, u64)| {
        claims.claim(writer, &change(run, at));
        crate::decode(&crate::encode(claims))
    };
    let subject = Sketch::<_, _>::new(ops, claim, |a, b| a.join(b.clone()));
    let effort = Effort {
        histories: 60,
        ..Effort::default()
    };
    hunt(&subject, Law::JOINS, &effort).unwrap_or_else(|broken| panic!("{broken}"));
}

#[test]
fn claims_keep_their_order_through_release_0_2_0() {
    let mut claims = Claims::default();
    for writer in [0, 9, 4] {
        claims.claim(writer, &change(1, 1));
    }
    let released: Vec<Writer> = crate::decode(&crate::encode(&claims)).unwrap();
    assert_eq!(crate::decode(&crate::encode(&released)), Some(claims));
}
