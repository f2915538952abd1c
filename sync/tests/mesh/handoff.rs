//! The handoff of many keys, and over a thin line.

use meshwork_sync::LinkFlow;

use crate::claims::{mesh, put};
use crate::sim::{id, secs, view};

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
