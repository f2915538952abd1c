//! Tests of listings on a node with changes that its peers or its disk have not received yet.

use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_sync::{Config, Level, stored_names};

use crate::isolated::list;
use crate::offline::{mesh, name, write};
use crate::sim::{Sim, secs};

#[test]
fn a_deleted_key_is_in_no_listing_of_its_coordinator_while_long_deltas_are_under_way() {
    // A single delta fills the window of a peer, so that the deletion waits for its
    // acknowledgement.
    let mut sim = mesh(Config {
        push_bytes_max: 1_000,
        pushes_in_flight_max: 2,
        ..Config::default()
    });
    for n in 0..6 {
        let others = (0..6).filter(|other| *other != n);
        sim.slow = others.map(|n| (n, Duration::from_millis(300))).collect();
        for op in [Op::Put(vec![7; 10_000]), Op::Delete] {
            write(&mut sim, n, &name(n), op, Level::Local).unwrap();
        }
        let listed = list(&mut sim, n, Level::Any);
        assert!(
            !listed.names.iter().any(|it| name(n).name() == it),
            "node {n} lists the key that it deleted"
        );
        sim.run_for(secs(5));
    }
}

#[test]
fn a_new_node_lists_all_of_its_keys_before_its_first_timer() {
    let mut sim = Sim::new(1, 1, Config::default());
    sim.start(0);
    assert!(sim.core(0).lists_all());
}

#[test]
fn a_restored_node_lists_all_keys_only_once_its_rewritten_names_are_durable() {
    let mut sim = Sim::connected(1, 1, Config::default());
    write(&mut sim, 0, &name(0), Op::Add(1), Level::Local).unwrap();
    sim.crash(0);
    sim.restore(0);
    sim.slow.insert(0, Duration::from_millis(100));
    sim.start(0);
    // One batch deletes the old name record, and a later one writes the new one.
    for _ in 0..100 {
        sim.run_for(Duration::from_millis(10));
        let has_name = !stored_names(&*sim.nodes[0].disk).unwrap().is_empty();
        assert!(has_name || !sim.core(0).lists_all(), "at {:?}", sim.now);
    }
    assert!(sim.core(0).lists_all());
    assert_eq!(list(&mut sim, 0, Level::Local).names, [name(0).name()]);
}
