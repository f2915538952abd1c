//! The handoff of many keys, over a thin line, and beside reads.

use meshwork_sync::{Level, LinkFlow, Output};

use crate::claims::{key, mesh, put, siblings};
use crate::sim::{id, read_of, secs, view};

#[test]
fn a_read_counts_a_replica_whose_backfill_ends_within_its_timeout() {
    // On the slower links, the first answers arrive after the timer of the hedge.
    for latency_us in [1_000, 120_000] {
        let mut sim = mesh(4);
        let mut names = (0..100).map(|number| format!("a/{number}"));
        let moves = |name: &String| !sim.core(0).is_whole(key(name).position().partition());
        let name = names.find(moves).unwrap();
        put(&mut sim, 1, &name, b"x");
        sim.run_for(secs(1));

        sim.latency_us = (latency_us, latency_us + 100);
        (0..4).for_each(|n| sim.set_view(n, view(0..3)));
        sim.answers.clear();
        (0..3).for_each(|n| sim.read(n, 9, read_of(key(&name), Level::All, secs(5))));
        sim.run_for(secs(6));

        let values = sim.answers.iter().filter_map(|(_, output)| match output {
            Output::Found { result, .. } => Some(siblings(&result.as_ref().unwrap().object)),
            _ => None,
        });
        assert_eq!(values.collect::<Vec<_>>(), [[b"x"]; 3]);
    }
}

#[test]
#[ignore = "long"]
fn a_handoff_drops_its_keys_in_bounded_steps() {
    let mut sim = mesh(2);
    for number in 0..20_000 {
        put(&mut sim, 0, &format!("a/{number}"), b"x");
        sim.run_for(secs(1) / 10_000);
    }
    sim.run_for(secs(5));
    let (mut left, deadline) = (sim.core(0).objects_len(), sim.now + secs(5));
    assert_eq!(left, 20_000);
    for n in [1, 0] {
        sim.set_view(n, view([1]));
    }
    while left > 0 {
        sim.run_for(secs(1) / 10_000);
        let dropped = left - sim.core(0).objects_len();
        assert!(
            dropped <= 8_192 && sim.now < deadline,
            "{dropped} of {left}"
        );
        left -= dropped;
    }
    assert_eq!(sim.core(1).objects_len(), 20_000);
}

/// Loses the first step of a handoff, on a link that has a brief backlog at regular intervals.
/// Returns whether the handoff ends within three minutes.
fn hands_off_with_a_backlog_every(seconds: u64) -> bool {
    let mut sim = mesh(2);
    put(&mut sim, 0, "a/1", b"x");
    sim.run_for(secs(5));
    sim.loss = 1_000;
    for n in [1, 0] {
        sim.set_view(n, view([1]));
    }
    sim.run_for(secs(1));
    sim.loss = 0;
    for _ in 0..180 / seconds {
        let flow = LinkFlow {
            round_trip: secs(7) / 10,
            receiving_at: sim.now,
            ..LinkFlow::default()
        };
        sim.on(0, |core| core.handle_flow(id(1), flow));
        sim.run_for(secs(seconds));
    }
    assert_eq!(sim.core(1).objects_len(), 1);
    sim.core(0).objects_len() == 0
}

#[test]
fn regular_traffic_on_a_thin_line_does_not_hide_a_lost_step() {
    assert!(hands_off_with_a_backlog_every(30));
    assert!(hands_off_with_a_backlog_every(10));
}

#[test]
fn a_step_is_not_repeated_while_its_line_stays_busy() {
    assert!(!hands_off_with_a_backlog_every(1));
}
