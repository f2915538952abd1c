//! Tests of full disks. A refused write never takes effect, and a node with a full disk reads from
//! other replicas.

use std::collections::BTreeSet;

use meshwork_crdt::Op;
use meshwork_sync::{ErasureState, Level, Space, StoreFailure, WriteError};

use crate::claims::mesh;
use crate::offline::{name, read, sum, write};
use crate::sim::{Sim, id, secs};

/// The value of a counter on each node, read at level `local`.
fn sums(sim: &mut Sim, key: usize) -> Vec<i128> {
    let nodes = 0..sim.nodes.len();
    let read = |n| sum(&read(sim, n, &name(key), Level::Local).unwrap().object);
    nodes.map(read).collect()
}

#[test]
fn a_refused_write_never_takes_effect() {
    let mut sim = mesh(2);
    write(&mut sim, 0, &name(0), Op::Add(1), Level::All).unwrap();
    sim.nodes[0].disk.fill();
    for level in [Level::Any, Level::Local, Level::All] {
        let refused = write(&mut sim, 0, &name(0), Op::Add(100), level);
        assert_eq!(refused, Err(WriteError::Store(StoreFailure::Full)));
    }
    sim.nodes[0].disk.make_room();
    write(&mut sim, 0, &name(0), Op::Add(1), Level::All).unwrap();
    sim.run_for(secs(90));
    assert_eq!(sums(&mut sim, 0), [2, 2]);
}

/// The disk reports free space but refuses the batch, as it does when a quota is reached.
#[test]
fn only_writes_that_the_disk_was_given_are_left_open() {
    let mut sim = mesh(2);
    sim.nodes[0].full = true;
    let failure = StoreFailure::Full;
    let open = write(&mut sim, 0, &name(0), Op::Add(1), Level::Local);
    assert_eq!(open, Err(WriteError::Unknown { failure }));
    for _ in 0..5 {
        let refused = write(&mut sim, 0, &name(0), Op::Add(100), Level::Local);
        assert_eq!(refused, Err(WriteError::Store(StoreFailure::Full)));
        // In the meantime the node tries to store the batch again.
        sim.run_for(secs(1) / 2);
    }
    sim.nodes[0].full = false;
    sim.run_for(secs(5));
    write(&mut sim, 0, &name(0), Op::Add(10), Level::All).unwrap();
    assert_eq!(sums(&mut sim, 0), [11, 11]);
}

#[test]
fn a_replica_with_a_full_disk_reads_from_others_or_says_that_its_copy_is_old() {
    let mut sim = mesh(2);
    write(&mut sim, 1, &name(0), Op::Add(1), Level::All).unwrap();
    sim.nodes[0].disk.fill();
    for key in [0, 1] {
        write(&mut sim, 1, &name(key), Op::Add(10), Level::Any).unwrap();
    }
    for level in [Level::Any, Level::One] {
        for (key, expected) in [(0, 11), (1, 10)] {
            let found = read(&mut sim, 0, &name(key), level).unwrap();
            assert_eq!((sum(&found.object), found.stale), (expected, false));
        }
    }
    let found = read(&mut sim, 0, &name(0), Level::Local).unwrap();
    assert_eq!((sum(&found.object), found.stale), (1, true));
    sim.disconnect(0, 1);
    let found = read(&mut sim, 0, &name(0), Level::Any).unwrap();
    assert_eq!((sum(&found.object), found.stale), (1, true));
    sim.connect_all();
    sim.nodes[0].disk.make_room();
    sim.run_for(secs(90));
    assert_eq!(sums(&mut sim, 1), [10, 10]);
    let found = read(&mut sim, 0, &name(0), Level::Any).unwrap();
    assert_eq!((sum(&found.object), found.stale), (11, false));
}

#[test]
fn what_a_full_disk_refused_is_offered_as_soon_as_there_is_room() {
    let mut sim = mesh(2);
    let now = sim.now;
    sim.on(1, |core| {
        core.handle_short_of_room(now, BTreeSet::from([id(0)]));
    });
    sim.nodes[0].disk.fill();
    write(&mut sim, 1, &name(0), Op::Add(1), Level::Any).unwrap();
    sim.run_for(secs(20));
    let pushed = sim.sent.pushed_items;
    assert!(pushed <= 2, "{pushed} pushes to a full disk");
    sim.nodes[0].disk.make_room();
    let now = sim.now;
    sim.on(1, |core| core.handle_short_of_room(now, BTreeSet::new()));
    sim.run_for(secs(1));
    assert_eq!(sums(&mut sim, 0), [1, 1]);
}

#[test]
fn full_replicas_delete_and_erase_but_store_nothing_new() {
    let mut sim = mesh(3);
    let put = || Op::Put(vec![7; 100_000]);
    let fill = |sim: &Sim, node: usize| {
        sim.nodes[node].disk.fill();
        *sim.nodes[node].disk.reserve.write().unwrap() = 1 << 20;
    };
    let values = |sim: &Sim| [0, 1, 2].map(|n| sim.nodes[n].disk.bytes(Space::Objects) / 100_000);
    for key in [0, 1] {
        write(&mut sim, 0, &name(key), put(), Level::All).unwrap();
    }
    fill(&sim, 0);
    write(&mut sim, 1, &name(2), put(), Level::Quorum).unwrap();
    sim.run_for(secs(1));
    fill(&sim, 1);
    fill(&sim, 2);
    assert_eq!(values(&sim), [2, 3, 3]);
    for (key, op) in [(0, put()), (3, Op::Add(1)), (3, Op::Delete)] {
        let refused = write(&mut sim, 0, &name(key), op, Level::All);
        assert_eq!(refused, Err(WriteError::Store(StoreFailure::Full)));
    }
    // The coordinator has missed the second of these keys.
    for key in [0, 2] {
        write(&mut sim, 0, &name(key), Op::Delete, Level::All).unwrap();
    }
    assert_eq!(values(&sim), [1; 3]);
    sim.on(0, |core| {
        core.administer()
            .set_erasure("alerts/", ErasureState::Erased)
            .unwrap()
    });
    sim.run_for(secs(10));
    assert_eq!(values(&sim), [0; 3]);
}
