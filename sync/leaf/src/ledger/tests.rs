//! The dot ledger in examples, and under the law kit.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;

use meshwork_crdt::laws::proptest::prelude::*;
use meshwork_crdt::laws::{By, Effort, Law, Sketch, Write, hunt};

use super::*;

impl DotLedger {
    fn judge_untagged(&self, writer: u64, change: &SentChange) -> LeafVerdict {
        self.judge(writer, change, &UploadTags::default())
    }
}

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
    let mut ledger = DotLedger::default();
    (1..=1_000).for_each(|run| ledger.record(0, &change(run, run)));
    assert!(crate::encode(&ledger).len() < 200);
    let judged = [(999, 999), (7, 999), (7, 7), (7, 1_001)]
        .map(|(run, at)| ledger.judge_untagged(0, &change(run, at)));
    assert_eq!(
        judged,
        [
            WriterVerdict::Retries,
            WriterVerdict::Forked(LeafFork::OtherRun),
            WriterVerdict::Unknown(LeafDoubt::NoOwner),
            WriterVerdict::Continues
        ]
    );
}

#[test]
fn a_writer_belongs_to_a_clone_once_an_older_one_continues() {
    let mut ledger = DotLedger::default();
    for writer in [0, 1, 0] {
        ledger.record(writer, &change(writer, 1));
    }
    assert_eq!(
        ledger.judge_untagged(1, &change(1, 2)),
        WriterVerdict::Continues
    );
    ledger.record(0, &change(0, 2));
    assert_eq!(
        [1, 2].map(|at| ledger.judge_untagged(1, &change(1, at))),
        [
            WriterVerdict::Retries,
            WriterVerdict::Forked(LeafFork::Clone)
        ]
    );
}

#[test]
fn dots_of_two_runs_have_no_owner() {
    let [mut one, mut two] = [DotLedger::default(), DotLedger::default()];
    one.record(0, &change(1, 1));
    two.record(0, &change(2, 1));
    one.join(two);
    assert_eq!(
        one.judge_untagged(0, &change(1, 1)),
        WriterVerdict::Unknown(LeafDoubt::NoOwner)
    );
}

#[test]
fn a_long_run_still_contests_its_dots_when_old_runs_are_dropped() {
    let [mut one, mut two] = [DotLedger::default(), DotLedger::default()];
    (1..=30).for_each(|at| one.record(0, &change(at, at)));
    (1..=30).for_each(|at| two.record(0, &change(99, at)));
    one.join(two);
    for (run, at) in [(99, 1), (99, 20), (20, 20)] {
        assert_eq!(
            one.judge_untagged(0, &change(run, at)),
            WriterVerdict::Unknown(LeafDoubt::NoOwner)
        );
    }
}

/// Changes of a writer, each as its run with its first and last counter.
#[derive(Clone, Debug)]
struct Sent {
    writer: u64,
    changes: Vec<(u64, u64, u64)>,
}

/// Records unused dots as a member does. The delta is the whole record.
///
/// Writer 1 follows writer 0, so that the model knows the younger one.
fn upload(ledger: &mut DotLedger, _: &By, sent: &Sent) -> Option<DotLedger> {
    let mut next = (sent.writer == 0 || ledger.has_writer(0)).then(|| ledger.clone())?;
    for &(run, first, last) in &sent.changes {
        let change = SentChange {
            last,
            ..change(run, first)
        };
        (next.judge_untagged(sent.writer, &change) == WriterVerdict::Continues)
            .then(|| next.record(sent.writer, &change))?;
    }
    ledger.clone_from(&next);
    Some(next)
}

/// The model keeps every dot. A run owns the counters from its first to its last.
fn model(ledger: &DotLedger, received: &[Write<Sent>], all: &[Write<Sent>]) -> Result<(), String> {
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
                    0 if counter > last && writer == 1 && has_clone => {
                        WriterVerdict::Forked(LeafFork::Clone)
                    }
                    0 if counter > last => WriterVerdict::Continues,
                    1.. if !owners.contains(&run) => WriterVerdict::Forked(LeafFork::OtherRun),
                    1 => WriterVerdict::Retries,
                    _ => WriterVerdict::Unknown(LeafDoubt::NoOwner),
                };
                let found = ledger.judge_untagged(writer, &change(run, counter));
                let later_runs = || runs.values().filter(|it| it.last() >= Some(&counter));
                if found != expected
                    && (found != WriterVerdict::Unknown(LeafDoubt::NoOwner)
                        || later_runs().count() <= RUNS_MAX)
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
fn the_ledger_keeps_the_laws() {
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
    let record = |ledger: &mut DotLedger, _: &By, &(writer, run, at): &(u64, u64, u64)| {
        ledger.record(writer, &change(run, at));
        crate::decode(&crate::encode(ledger))
    };
    let subject = Sketch::<_, _>::new(ops, record, |a, b| a.join(b.clone()));
    let effort = Effort {
        histories: 60,
        ..Effort::default()
    };
    hunt(&subject, Law::JOINS, &effort).unwrap_or_else(|broken| panic!("{broken}"));
}

#[test]
fn writers_keep_their_order_through_release_0_2_0() {
    let mut ledger = DotLedger::default();
    for writer in [0, 9, 4] {
        ledger.record(writer, &change(1, 1));
    }
    let released: Vec<Writer> = crate::decode(&crate::encode(&ledger)).unwrap();
    assert_eq!(crate::decode(&crate::encode(&released)), Some(ledger));
}
