//! Tests of pushes, syncs and questions over a thin line between a laptop and three servers.

use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_sync::{Config, ExportOf, ExportQuestion, Key, Level, LinkFlow, Output, PartitionSet};

use crate::offline::{name, read, write};
use crate::sim::{Sim, id, secs, view, write_of};

const LAPTOP: usize = 3;
const KEYS: usize = 30;
const USEFUL: usize = KEYS * 40_000;

/// A mesh in which the line needs 30 s for the useful bytes.
fn mesh() -> Sim {
    let mut sim = Sim::new(1, 4, Config::default());
    sim.line.node = Some(LAPTOP);
    sim.far.insert(LAPTOP, Duration::from_millis(100));
    for n in 0..4 {
        sim.nodes[n].view = view(0..3);
        sim.start(n);
        sim.on(n, |core| core.handle_steady((0..3).map(id).collect()));
    }
    sim.connect_all();
    sim.run_for(secs(3));
    sim
}

/// Writes the useful bytes on a node while the laptop is offline.
fn write_all(sim: &mut Sim, n: usize, keys: impl Iterator<Item = Key>) {
    (0..3).for_each(|server| sim.disconnect(LAPTOP, server));
    for key in keys.take(KEYS) {
        write(sim, n, &key, Op::Put(vec![1; 40_000]), Level::Local).unwrap();
    }
    sim.line.bytes = 0;
}

fn uploading() -> Sim {
    let mut sim = mesh();
    write_all(&mut sim, LAPTOP, (0..).map(name));
    sim.connect_all();
    sim.run_for(secs(1));
    sim
}

#[test]
fn an_upload_crosses_the_line_once_and_a_small_put_overtakes_it() {
    let mut sim = uploading();
    write(&mut sim, LAPTOP, &name(KEYS), Op::Add(1), Level::All).unwrap();
    sim.run_for(secs(33));
    assert_eq!(sim.core(LAPTOP).outbox().entries, 0);
    assert!((0..3).all(|n| sim.core(n).objects_len() == KEYS + 1));
    assert!(sim.line.bytes < USEFUL * 11 / 10, "{}", sim.line.bytes);
}

#[test]
fn the_other_replicas_get_an_upload_whose_forwarder_fails() {
    let faults: [fn(&mut Sim); 4] = [
        |sim| sim.crash(0),
        |sim| sim.nodes[0].hangs = true,
        |sim| sim.nodes[0].full = true,
        |sim| sim.disconnect(0, 1),
    ];
    for fault in faults {
        let mut sim = uploading();
        sim.disconnect(1, 2);
        fault(&mut sim);
        sim.run_for(secs(130));
        assert!(sim.core(LAPTOP).undelivered(None).is_empty());
        assert!((1..3).all(|n| sim.core(n).objects_len() == KEYS));
    }
}

#[test]
fn a_replica_that_backfills_or_returns_gets_each_object_once() {
    let mut sim = mesh();
    write_all(&mut sim, 0, (0..).map(name));
    (0..4).for_each(|n| sim.set_view(n, view(0..4)));
    for round in 1..=2 {
        let before = sim.core(LAPTOP).objects_len();
        sim.connect_all();
        sim.run_for(secs(45));
        let held = (0..round * KEYS).filter(|n| sim.holds(LAPTOP, &name(*n)));
        assert_eq!(sim.core(LAPTOP).objects_len(), held.count());
        assert_eq!(sim.core(LAPTOP).moving(), (0, 0));
        let useful = (sim.core(LAPTOP).objects_len() - before) * 40_000;
        let sent = sim.line.bytes;
        assert!(sent < useful * 12 / 10, "{round}: {sent} for {useful}");
        write_all(&mut sim, 0, (KEYS..).map(name));
    }
}

#[test]
fn a_put_in_a_current_mirror_takes_one_round_trip() {
    let mut sim = mesh();
    sim.keep(LAPTOP, "alerts");
    write(&mut sim, 0, &name(0), Op::Put(vec![1]), Level::All).unwrap();
    sim.run_for(secs(20));
    for (request, key) in (1..).zip([0, 0, 1, 0]) {
        let put = write_of(name(key), Op::Put(vec![2]), Level::One, secs(2));
        sim.write(LAPTOP, request, put);
        sim.await_output(Duration::from_millis(10), 39, |output| {
            matches!(output, Output::Written { id, result: Ok(_) } if *id == request).then_some(())
        });
        // The reports of this put arrive meanwhile.
        sim.run_for(Duration::from_millis(100));
    }
    let found = read(&mut sim, 0, &name(0), Level::All).unwrap().object;
    assert_eq!(found.as_register().unwrap().siblings().count(), 1);
}

/// Loses the questions of the laptop, and runs for two minutes in which its links have a brief
/// backlog at regular intervals.
fn after_lost_questions(ask: impl FnOnce(&mut Sim), backlog_every: u64) -> Sim {
    let mut sim = Sim::connected(7, 4, Config::default());
    sim.run_for(secs(10));
    sim.loss = 1_000;
    ask(&mut sim);
    sim.run_for(secs(1));
    sim.loss = 0;

    for _ in 0..120 / backlog_every {
        let flow = LinkFlow {
            round_trip: secs(7) / 10,
            receiving_at: sim.now,
            ..LinkFlow::default()
        };
        (0..3).for_each(|n| sim.on(LAPTOP, |core| core.handle_flow(id(n), flow)));
        sim.run_for(secs(backlog_every));
    }
    sim
}

#[test]
fn only_a_busy_line_hides_a_lost_survey() {
    for (backlog_every, is_noticed) in [(30, true), (10, true), (1, false)] {
        let sim = after_lost_questions(|sim| sim.keep(LAPTOP, "a"), backlog_every);

        let is_complete = sim.core(LAPTOP).kept()[0].missing == 0;
        assert_eq!(is_complete, is_noticed, "every {backlog_every} s");
    }
}

#[test]
fn only_a_busy_line_hides_a_lost_question_of_a_backup() {
    let ask = |sim: &mut Sim| {
        let question = ExportQuestion {
            partitions: PartitionSet::of(sim.core(0).placement().held_by(id(0))),
            of: ExportOf::Changes(None),
            bytes_max: 1_000,
        };
        let now = sim.now;
        sim.on(LAPTOP, |core| {
            core.export(now, 1, (id(0), question), secs(60))
        });
    };

    for (backlog_every, is_noticed) in [(30, true), (10, true), (1, false)] {
        let sim = after_lost_questions(ask, backlog_every);

        let mut answers = sim.answers.iter();
        let has_ended = answers.any(|it| matches!(it.1, Output::Exported { .. }));
        assert_eq!(has_ended, is_noticed, "every {backlog_every} s");
    }
}
