//! Tests of puts that are sent to the replicas before the coordinator's disk has them.

use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_sync::{
    Batch, Config, Level, Output, Replication, Space, Store, StoreFailure, WriteError, Written,
};

use crate::chaos::local;
use crate::claims::{key, siblings, write};
use crate::sim::{Sim, secs, view};

/// The coordinator. It has the greatest id, so that it starts no syncs without a reason.
const HERE: usize = 2;
/// The replica that receives the put which the coordinator loses, and the remaining replica.
const WITNESS: usize = 1;
const THIRD: usize = 0;

const STEP: Duration = Duration::from_millis(1);

/// Three nodes with fast disks and links.
fn start() -> Sim {
    start_with(Config::default().anti_entropy_period)
}

fn start_with(anti_entropy_period: Duration) -> Sim {
    let config = Config {
        history_bytes_max: 0,
        anti_entropy_period,
        ..Config::default()
    };
    let mut sim = Sim::connected(3, 3, config);
    (sim.disk_us_max, sim.latency_us) = (500, (100, 500));
    sim.run_for(secs(3));
    sim
}

/// Writes at the coordinator, and waits for the answer.
fn answer(sim: &mut Sim, name: &str, op: Op) -> Result<Written, WriteError> {
    sim.answers.clear();
    write(sim, HERE, name, op, Level::Quorum);
    sim.await_output(STEP, 3_000, |output| match output {
        Output::Written { result, .. } => Some(result.clone()),
        _ => None,
    })
}

fn put(sim: &mut Sim, name: &str, value: &str) {
    answer(sim, name, Op::Put(value.into())).unwrap();
}

/// Makes the coordinator reserve dots.
fn reserve(sim: &mut Sim) {
    put(sim, "a/warm", "1");
    put(sim, "a/warm", "2");
    sim.run_for(10 * STEP);
}

fn has_record(sim: &Sim) -> bool {
    let record = sim.nodes[HERE].disk.get(Space::Meta, b"reserved");
    record.unwrap().is_some()
}

fn values(sim: &mut Sim, n: usize, name: &str) -> Vec<String> {
    let values = siblings(&local(sim, n, &key(name))).into_iter();
    values.map(|it| String::from_utf8(it).unwrap()).collect()
}

/// Overwrites `a/x` with a put that only the witness has after both nodes have crashed.
fn lose_put(sim: &mut Sim) {
    put(sim, "a/x", "acknowledged");
    reserve(sim);
    sim.disconnect(HERE, THIRD);
    sim.nodes[HERE].hangs = true;
    write(sim, HERE, "a/x", Op::Put("lost".into()), Level::Quorum);
    sim.run_for(10 * STEP);
    assert_eq!(values(sim, WITNESS, "a/x"), ["lost"]);
    sim.fail_disk(HERE, |_, _| {});
    sim.crash(HERE);
    sim.crash(WITNESS);
    sim.nodes[HERE].hangs = false;
}

fn restart(sim: &mut Sim, n: usize) {
    sim.start(n);
    sim.connect_all();
}

#[test]
fn a_put_waits_for_one_flush_and_an_addition_for_two() {
    const FLUSH: Duration = Duration::from_millis(100);
    let mut sim = start();
    reserve(&mut sim);
    sim.slow.extend((0..3).map(|n| (n, FLUSH)));
    let flushes = [("a/x", Op::Put("1".into())), ("a/n", Op::Add(1))].map(|(name, op)| {
        let began = sim.now;
        answer(&mut sim, name, op).unwrap();
        let taken = sim.now.since(began);
        sim.run_for(5 * FLUSH);
        taken.as_millis() / FLUSH.as_millis()
    });
    assert_eq!(flushes, [1, 2]);
}

#[test]
fn a_put_that_both_other_replicas_have_is_not_acknowledged_without_the_coordinator() {
    let mut sim = start();
    reserve(&mut sim);
    sim.nodes[HERE].hangs = true;
    let result = answer(&mut sim, "a/x", Op::Put("1".into()));
    assert!(
        matches!(result, Err(WriteError::Store(StoreFailure::Late))),
        "{result:?}"
    );
    for n in [WITNESS, THIRD] {
        assert_eq!(values(&mut sim, n, "a/x"), ["1"]);
    }
}

#[test]
fn a_put_after_a_crash_neither_repeats_nor_covers_the_dot_of_a_lost_one() {
    let mut sim = start();
    lose_put(&mut sim);
    restart(&mut sim, HERE);
    sim.run_for(secs(40));
    put(&mut sim, "a/x", "later");
    restart(&mut sim, WITNESS);
    sim.run_for(secs(70));
    for n in 0..3 {
        assert_eq!(values(&mut sim, n, "a/x"), ["lost", "later"], "node {n}");
    }
}

/// The lost put has removed the acknowledged value. If it counted as deleted, no value would be left.
#[test]
fn a_lost_put_does_not_count_as_deleted_when_its_replica_returns_late() {
    let mut sim = start();
    lose_put(&mut sim);
    restart(&mut sim, HERE);
    for n in [HERE, THIRD] {
        sim.set_view(n, view([HERE, THIRD]));
    }
    sim.run_for(secs(5));
    let partition = |name: &str| key(name).position().partition();
    let mut names = (0..).map(|n| format!("a/{n}"));
    let neighbour = names.find(|it| partition(it) == partition("a/x")).unwrap();
    put(&mut sim, &neighbour, "1");
    answer(&mut sim, &neighbour, Op::Delete).unwrap();
    sim.run_for(secs(120));
    assert!(local(&mut sim, THIRD, &key(&neighbour)).is_empty());
    restart(&mut sim, WITNESS);
    (0..3).for_each(|n| sim.set_view(n, view(0..3)));
    sim.run_for(secs(70));
    for n in 0..3 {
        assert_eq!(values(&mut sim, n, "a/x"), ["lost"], "node {n}");
    }
}

#[test]
fn a_lost_put_reaches_all_replicas_without_regular_syncs() {
    for overwritten in [false, true] {
        let mut sim = start_with(secs(100_000));
        lose_put(&mut sim);
        restart(&mut sim, HERE);
        sim.run_for(secs(1));
        sim.start(WITNESS);
        if overwritten {
            write(
                &mut sim,
                WITNESS,
                "a/x",
                Op::Put("later".into()),
                Level::Local,
            );
        }
        sim.connect_all();
        sim.run_for(secs(2));
        let expected = if overwritten { "later" } else { "lost" };
        for n in 0..3 {
            assert_eq!(values(&mut sim, n, "a/x"), [expected], "node {n}");
        }
        assert_eq!(sim.core(HERE).open_gaps(), 0);
    }
}

#[test]
fn syncs_that_cannot_close_a_gap_become_rare() {
    let mut sim = start();
    lose_put(&mut sim);
    sim.crash(THIRD);
    sim.restore(WITNESS);
    restart(&mut sim, HERE);
    sim.start(WITNESS);
    sim.set_view(WITNESS, view([THIRD, WITNESS]));
    sim.connect_all();
    let [_, early, .., late] = [secs(60); 8].map(|minute| {
        let before = sim.core(HERE).counts().comparisons;
        sim.run_for(minute);
        sim.core(HERE).counts().comparisons - before
    });
    assert_eq!(sim.core(HERE).open_gaps(), 1);
    assert!(early < 12 && late < 12, "{early} and {late} syncs");
}

#[test]
fn a_gap_closes_once_all_recipients_are_synced_and_then_leaves_nothing() {
    let mut sim = start();
    lose_put(&mut sim);
    restart(&mut sim, HERE);
    sim.run_for(secs(70));
    assert!(has_record(&sim));
    assert_eq!(sim.core(HERE).open_gaps(), 1);
    restart(&mut sim, WITNESS);
    sim.run_for(secs(3));
    assert!(!has_record(&sim));
    assert_eq!(sim.core(HERE).open_gaps(), 0);
    put(&mut sim, "a/x", "later");
    assert_eq!(values(&mut sim, HERE, "a/x"), ["later"]);
    answer(&mut sim, "a/x", Op::Delete).unwrap();
    sim.run_for(secs(120));
    for n in 0..3 {
        assert!(local(&mut sim, n, &key("a/x")).is_empty(), "node {n}");
    }
}

#[test]
fn a_reservation_ends_with_a_stop_or_without_use() {
    let mut sim = start();
    put(&mut sim, "a/x", "1");
    assert!(!has_record(&sim), "a single put reserves nothing");
    reserve(&mut sim);
    assert!(has_record(&sim));
    sim.run_for(secs(41));
    assert!(!has_record(&sim));
    reserve(&mut sim);
    let before = answer(&mut sim, "a/x", Op::Put("2".into())).unwrap();
    sim.on(HERE, Replication::handle_stop);
    sim.run_for(10 * STEP);
    assert!(!has_record(&sim));
    sim.crash(HERE);
    restart(&mut sim, HERE);
    let after = answer(&mut sim, "a/x", Op::Put("3".into())).unwrap();
    assert_eq!(after.dot.counter, before.dot.counter + 1);
}

#[test]
fn a_reservation_grows_before_its_dots_run_out() {
    let mut sim = start();
    reserve(&mut sim);
    for n in 0..20_000 {
        write(&mut sim, HERE, "a/many", Op::Max(n), Level::Local);
    }
    sim.run_for(secs(2));
    let before = sim.core(HERE).counts().writes_sent_early;
    let sent = answer(&mut sim, "a/x", Op::Put("1".into())).unwrap();
    assert_eq!(sim.core(HERE).counts().writes_sent_early, before + 1);
    let reserved = meshwork_sync::stored_dots(&*sim.nodes[HERE].disk).unwrap();
    assert!(sent.dot.counter < reserved);
}

#[test]
fn a_node_that_crashes_repeatedly_reserves_nothing_until_its_gaps_have_closed() {
    let mut sim = start();
    let sends_early = |sim: &mut Sim| {
        reserve(sim);
        put(sim, "a/x", "1");
        sim.core(HERE).counts().writes_sent_early > 0
    };
    // This replica completes no sync.
    sim.nodes[THIRD].hangs = true;
    for crashes in 0..10 {
        assert_eq!(sends_early(&mut sim), crashes < 8, "{crashes} crashes");
        sim.crash(HERE);
        restart(&mut sim, HERE);
    }
    sim.crash(THIRD);
    sim.nodes[THIRD].hangs = false;
    restart(&mut sim, THIRD);
    sim.run_for(secs(3));
    assert!(sends_early(&mut sim));
}

#[test]
fn a_store_with_an_unreadable_reservation_covers_none_of_its_earlier_dots() {
    let mut sim = start();
    lose_put(&mut sim);
    let mut damage = Batch::default();
    damage.put(Space::Meta, *b"reserved", [0xff]);
    sim.nodes[HERE].disk.commit(&damage);
    restart(&mut sim, HERE);
    sim.run_for(secs(40));
    put(&mut sim, "a/x", "later");
    restart(&mut sim, WITNESS);
    sim.run_for(secs(70));
    assert_eq!(values(&mut sim, THIRD, "a/x"), ["lost", "later"]);
}

#[test]
fn a_store_that_has_lost_its_reservation_continues_behind_its_last_write() {
    let mut sim = start();
    reserve(&mut sim);
    let before = answer(&mut sim, "a/x", Op::Put("1".into())).unwrap();
    sim.crash(HERE);
    let mut loss = Batch::default();
    loss.delete(Space::Meta, *b"reserved");
    loss.delete(Space::Meta, *b"dots");
    sim.nodes[HERE].disk.commit(&loss);
    sim.restore(HERE);
    restart(&mut sim, HERE);
    sim.run_for(secs(3));
    let after = answer(&mut sim, "a/x", Op::Put("2".into())).unwrap();
    assert!(after.dot.counter > before.dot.counter);
    assert_eq!(sim.nodes[HERE].disk.get(Space::Meta, b"drawn"), Ok(None));
}
