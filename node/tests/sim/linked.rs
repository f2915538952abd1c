//! Linked meshes under one oracle.

use meshwork::sim::internals::LinkedPlan;
use meshwork_node::internals::planted::{NodeBug, with};

use crate::secs;

const PLAIN: LinkedPlan = LinkedPlan {
    seed: 0,
    meshes: 2,
    nodes: 1,
    lasts: secs(0),
};

/// `MESHWORK_LINKED_SEEDS=0..100` runs other seeds.
#[test]
#[ignore = "long"]
fn linked_meshes_agree_after_faults_and_restores() {
    crate::check_seeds("MESHWORK_LINKED_SEEDS", "1..2", |seed| {
        let meshes = if seed % 4 == 2 { 3 } else { 2 };
        let nodes = if seed % 3 == 0 { 5 } else { 3 };
        let plan = LinkedPlan {
            seed,
            meshes,
            nodes,
            lasts: secs(40),
        };
        plan.run().err().map(|it| format!("seed {seed}: {it}"))
    });
}

#[test]
fn a_ring_of_three_has_no_echoes() {
    LinkedPlan { meshes: 3, ..PLAIN }.run().unwrap();
}

#[test]
fn collected_foreign_dots_and_an_ignored_gap_are_found() {
    for (bug, subject) in [
        (NodeBug::LinkedTombstonesCollected, "a late write"),
        (NodeBug::LinkIgnoresGap, "deleted in an outage"),
    ] {
        let found = with(Some(bug), || PLAIN.run()).unwrap_err().to_string();
        assert!(found.contains(subject), "{bug:?}: {found}");
    }
}

#[test]
#[ignore = "long"]
fn damaged_messages_crash_no_node_and_write_no_other_key() {
    LinkedPlan {
        lasts: secs(30),
        ..PLAIN
    }
    .garble()
    .unwrap();
}
