//! Tests of the replica that no quorum needs, which receives a stream of writes in batches.

use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_sync::{Config, Level, Output, Replication};

use crate::claims::write;
use crate::sim::{Sim, id, secs};

const STEP: Duration = Duration::from_micros(50);
const MS: Duration = Duration::from_millis(1);
/// The longest delay of a write, as the manual states it.
const INTERVAL: Duration = Duration::from_millis(5);

/// Three nodes that answer a put within a millisecond, after some puts of node 0.
fn start() -> Sim {
    let mut sim = Sim::connected(3, 3, Config::default());
    (sim.disk_us_max, sim.latency_us) = (300, (50, 100));
    sim.run_for(secs(3));
    slowest_of(&mut sim, 20, Level::Quorum);
    sim
}

/// Makes puts one after the other, and returns the longest time until an answer.
fn slowest_of(sim: &mut Sim, puts: usize, level: Level) -> Duration {
    let put = |_| {
        let began = sim.now;
        sim.answers.clear();
        write(sim, 0, "a/x", Op::Put("1".into()), level);
        let answer = sim.await_output(STEP, 200_000, |output| match output {
            Output::Written { result, .. } => Some(result.clone()),
            _ => None,
        });
        answer.unwrap();
        sim.now.since(began)
    };
    (0..puts).map(put).max().unwrap()
}

/// The number of writes that each of the two other replicas has not acknowledged.
fn backlogs(sim: &Sim) -> [u64; 2] {
    [1, 2].map(|n| sim.core(0).lag(&id(n)).entries)
}

#[test]
fn a_stream_of_writes_takes_fewer_pushes_and_no_more_time() {
    let mut sim = start();
    let before = sim.sent.messages;
    assert!(slowest_of(&mut sim, 200, Level::Quorum) < MS);
    // With a push to both replicas and two acknowledgements, there would be 800 messages.
    let messages = sim.sent.messages - before;
    assert!((400..520).contains(&messages), "{messages}");
    sim.run_for(INTERVAL + MS);
    assert_eq!(backlogs(&sim), [0, 0]);
}

#[test]
fn a_write_after_a_pause_reaches_all_replicas_at_once() {
    let mut sim = start();
    sim.run_for(3 * INTERVAL);
    slowest_of(&mut sim, 1, Level::Quorum);
    sim.run_for(MS);
    assert_eq!(backlogs(&sim), [0, 0]);
}

#[test]
fn a_write_that_needs_all_replicas_is_never_deferred() {
    let mut sim = start();
    for _ in 0..20 {
        slowest_of(&mut sim, 2, Level::Quorum);
        assert!(slowest_of(&mut sim, 1, Level::All) < 2 * MS);
    }
}

#[test]
fn a_write_that_waits_for_no_replica_still_reaches_a_majority_at_once() {
    let mut sim = start();
    for _ in 0..20 {
        slowest_of(&mut sim, 1, Level::Local);
        sim.run_for(MS);
        assert!(sim.core(0).has_arrived(None));
    }
}

#[test]
fn writes_do_not_wait_for_a_distant_replica() {
    for far in [1, 2] {
        let mut sim = start();
        sim.far.insert(far, 40 * MS);
        assert!(slowest_of(&mut sim, 30, Level::Quorum) < INTERVAL + MS);
        assert!(slowest_of(&mut sim, 300, Level::Quorum) < MS);
    }
}

#[test]
fn a_replica_that_stalls_delays_a_write_by_at_most_one_interval() {
    for stalled in [1, 2] {
        let mut sim = start();
        sim.nodes[stalled].hangs = true;
        assert!(slowest_of(&mut sim, 30, Level::Quorum) < INTERVAL + MS);
        assert!(slowest_of(&mut sim, 100, Level::Quorum) < MS);
    }
}

#[test]
fn a_replica_that_refuses_writes_quickly_is_not_chosen() {
    for full in [1, 2] {
        let mut sim = start();
        sim.nodes[full].disk.fill();
        slowest_of(&mut sim, 100, Level::Quorum);
        assert!(slowest_of(&mut sim, 100, Level::Quorum) < MS);
        assert!(sim.core(0).counts().items_refused_by_peers > 0);
    }
}

#[test]
fn a_node_that_stops_sends_its_deferred_writes() {
    let mut sim = start();
    sim.run_for(3 * INTERVAL);
    slowest_of(&mut sim, 2, Level::Quorum);
    sim.run_for(MS);
    assert_ne!(backlogs(&sim), [0, 0]);
    sim.on(0, Replication::handle_stop);
    sim.run_for(MS);
    assert_eq!(backlogs(&sim), [0, 0]);
}
