//! Some seeds of the simulator's checks, few enough for a build without optimization.

use std::time::Duration;

use meshwork::sim::{Fault, FaultKind, Keep, Plan, Planned};

fn plan(seed: u64) -> Plan {
    Plan::of_seed(seed, 3, Duration::from_secs(30), &FaultKind::ALL)
}

#[test]
fn meshes_keep_their_promises_under_faults() {
    for seed in 1..=8 {
        let outcome = plan(seed).run(None, Keep::Timeline);
        for line in &outcome.timeline {
            println!("{line}");
        }
        assert_eq!(
            outcome.violation, None,
            "meshwork sim --seed {seed} --nodes 3"
        );
        assert!(outcome.tally.acknowledged > 20, "seed {seed} did little");
    }
}

/// Partitions moved while the tombstones of deleted keys were about to be collected. The new
/// replicas had yet to learn of the deletions.
#[test]
fn a_key_is_forgotten_once_those_know_who_hold_it_then() {
    let plan = Plan::of_seed(2_817, 5, Duration::from_secs(120), &FaultKind::ALL);
    assert_eq!(plan.run(None, Keep::Timeline).violation, None);
}

/// A member was restored while another one was offline, and then died for good. Only the members
/// that knew its new store accepted its successor.
#[test]
fn members_agree_on_the_place_of_a_dead_member() {
    let plan = Plan::of_seed(140, 3, Duration::from_secs(120), &FaultKind::ALL);
    let plan = plan.keeping(&[1, 3, 5, 6, 9, 11]);
    assert_eq!(plan.run(None, Keep::Timeline).violation, None);
}

/// The replica had no neighbour with the same partition, and the writer had lost its disk.
#[test]
fn a_distant_replica_gets_the_writes_that_its_full_disk_has_missed() {
    let plan = Plan::of_seed(691, 5, Duration::from_secs(120), &FaultKind::ALL);
    assert_eq!(plan.run(None, Keep::Timeline).violation, None);
}

#[test]
fn a_worker_that_wakes_gets_no_job_under_its_lost_lease() {
    let plan = Plan::of_seed(767, 5, Duration::from_secs(120), &FaultKind::ALL);
    assert_eq!(plan.run(None, Keep::Timeline).violation, None);
}

#[test]
fn a_plan_keeps_only_the_faults_that_are_named() {
    let plan = plan(5);
    assert!(plan.faults.len() > 1);
    let last = plan.faults.len() - 1;
    let less = plan.keeping(&[last, 1_000]);
    assert_eq!(less.faults, [plan.faults[last].clone()]);
}

#[test]
fn the_end_of_all_faults_starts_what_was_killed() {
    let (at, pause) = (Duration::from_secs(1), Duration::from_secs(100_000));
    let storm = Planned {
        at,
        fault: Fault::Storm { pause },
    };
    let plan = Plan {
        faults: vec![storm],
        ..plan(3)
    };
    let outcome = plan.run(None, Keep::Timeline);
    assert_eq!(outcome.violation, None);
    assert!(outcome.converged.is_some());
}
