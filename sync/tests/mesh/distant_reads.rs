//! Tests of a node without partitions, which reads from three replicas over a long line.

use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_membership::Time;
use meshwork_sync::{Config, Level, LinkFlow, List, Output, Prefix, Silence, stored_names};

use crate::offline::{name, read};
use crate::sim::{Sim, id, read_of, secs, view, write_of};

const LAPTOP: usize = 3;
const ROUND_TRIP: Duration = Duration::from_millis(200);

fn start(keys: usize, bytes: usize) -> Sim {
    let mut sim = Sim::connected(1, 4, Config::default());
    sim.disk_us_max = 101;
    (0..4).for_each(|n| sim.set_view(n, view(0..3)));
    sim.run_for(secs(3));
    put(&mut sim, 0, 0..keys, bytes);
    sim.far.insert(LAPTOP, ROUND_TRIP / 2);
    report_backlog(&mut sim, Time::ZERO);
    sim
}

fn put(sim: &mut Sim, on: usize, keys: std::ops::Range<usize>, bytes: usize) {
    for n in keys {
        sim.write(
            on,
            1,
            write_of(name(n), Op::Put(vec![7; bytes]), Level::Local, secs(2)),
        );
    }
    sim.run_for(secs(2));
    sim.answers.clear();
}

fn report_backlog(sim: &mut Sim, receiving_at: Time) {
    let flow = LinkFlow {
        round_trip: ROUND_TRIP,
        receiving_at,
        ..LinkFlow::default()
    };
    sim.on(LAPTOP, |core| {
        (0..3).for_each(|n| core.handle_flow(id(n), flow))
    });
}

/// Returns the number of keys on the laptop when its mirror claims to have all.
fn mirror_within(sim: &mut Sim, round_trips: usize) -> usize {
    sim.keep(LAPTOP, "alerts");
    sim.on(LAPTOP, |core| core.refresh_mirror("alerts"));
    assert!((0..round_trips).any(|_| {
        sim.run_for(ROUND_TRIP);
        sim.core(LAPTOP).mirrors_behind().is_empty()
    }));
    (0..3).for_each(|n| sim.disconnect(LAPTOP, n));
    let laptop = sim.nodes.get(LAPTOP).expect("the mesh has four nodes");
    stored_names(&*laptop.disk).expect("the disk works").len()
}

#[test]
fn a_long_value_travels_once_at_every_level_and_from_any_replica() {
    let mut sim = start(3, 50_000);
    (0..2).for_each(|n| sim.disconnect(2, n));
    put(&mut sim, 2, 3..9, 50_000);
    let levels = [Level::Any, Level::One, Level::Quorum].into_iter();
    for (n, level) in levels.chain([Level::All; 6]).enumerate() {
        for _ in 0..2 {
            assert!(
                read(&mut sim, LAPTOP, &name(n), level)
                    .unwrap()
                    .object
                    .has_value()
            );
        }
        assert_eq!(sim.sent.answer_bytes / 50_000, n + 1);
    }
}

#[test]
fn the_default_timeout_measures_silence_and_an_explicit_one_the_total() {
    for (timeout, is_busy, succeeds) in [
        (Silence::DEFAULT, true, true),
        (Silence::DEFAULT, false, false),
        (secs(5), true, false),
    ] {
        let mut sim = start(1, 10);
        sim.far.insert(LAPTOP, secs(4));
        sim.read(LAPTOP, 1, read_of(name(0), Level::One, timeout));
        sim.write(
            LAPTOP,
            2,
            write_of(name(1), Op::Add(1), Level::Quorum, timeout),
        );
        for _ in 0..if succeeds { 100 } else { 30 } {
            let at = if is_busy { sim.now } else { Time::ZERO };
            report_backlog(&mut sim, at);
            sim.run_for(ROUND_TRIP);
        }
        let results = sim.answers.iter().filter_map(|(_, output)| match output {
            Output::Found { result, .. } => Some(result.is_ok()),
            Output::Written { result, .. } => Some(result.is_ok()),
            _ => None,
        });
        assert_eq!(results.collect::<Vec<_>>(), [succeeds; 2]);
    }
}

#[test]
fn a_mirror_streams_and_is_behind_until_it_has_the_writes_of_its_absence() {
    let mut sim = start(1_500, 10);
    assert_eq!(mirror_within(&mut sim, 4), 1_500);
    put(&mut sim, 0, 1_500..1_600, 10_000);
    sim.connect_all();
    report_backlog(&mut sim, Time::ZERO);
    sim.sent.answer_bytes = 0;
    assert_eq!(mirror_within(&mut sim, 5), 1_600);
    assert!(sim.sent.answer_bytes < 1_050_000);
}

#[test]
fn only_replicas_with_other_names_send_their_page() {
    let mut sim = start(1_500, 1);
    (0..2).for_each(|n| sim.disconnect(2, n));
    for (names, pages) in [(1_500, 1), (1_501, 3)] {
        let list = List {
            prefix: Some(Prefix::whole("alerts")),
            after: None,
            names_max: usize::MAX,
            level: Level::All,
            timeout: secs(1),
        };
        let now = sim.now;
        sim.on(LAPTOP, |core| core.list(now, 1, list));
        let listed = sim.await_output(ROUND_TRIP, 5, |output| match output {
            Output::Listed { result, .. } => result.clone().ok(),
            _ => None,
        });
        assert_eq!(
            (listed.names.len(), sim.sent.answer_bytes / 6_000),
            (names, pages)
        );
        put(&mut sim, 2, 1_500..1_501, 1);
    }
}
