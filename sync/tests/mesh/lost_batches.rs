//! Tests of a store that has lost the batches of some period, and has kept the later ones.

use std::collections::BTreeMap;

use meshwork_crdt::Op;
use meshwork_sync::{Batch, Config, Level, Space, Store, stored_object};

use crate::offline::{name, write};
use crate::sim::{Sim, secs};

const DAMAGED: usize = 2;

fn records(sim: &Sim) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let disk = &sim.nodes[DAMAGED].disk;
    let records = disk.scan(Space::Objects, &[], None, usize::MAX);
    records.unwrap().into_iter().collect()
}

/// Writes a long set in three periods, loses the second one on one node, and awaits the repair.
fn lose_second(periods: [&[Op]; 3]) {
    let mut sim = Sim::connected(1, 3, Config::default());
    sim.run_for(secs(3));
    write(&mut sim, 0, &name(0), insert(3_000), Level::All).unwrap();
    let [before, lost, after] = periods.map(|ops| {
        for op in ops {
            write(&mut sim, 0, &name(0), op.clone(), Level::All).unwrap();
        }
        records(&sim)
    });
    sim.crash(DAMAGED);
    let mut batch = Batch::default();
    let keys = before.keys().chain(lost.keys());
    for key in keys.filter(|key| lost.get(*key) == after.get(*key)) {
        match before.get(key) {
            Some(value) => batch.put(Space::Objects, key.clone(), value.clone()),
            None => batch.delete(Space::Objects, key.clone()),
        };
    }
    sim.nodes[DAMAGED].disk.commit(&batch);
    assert!(records(&sim).len() > 1 && records(&sim) != after);
    sim.restore(DAMAGED);
    sim.start(DAMAGED);
    sim.connect_all();
    sim.run_for(secs(10));

    let position = name(0).position();
    let stored = |n: usize| stored_object(&*sim.nodes[n].disk, &position).unwrap();
    assert!(stored(DAMAGED) == stored(0), "the value was not repaired");
    assert!(sim.core(DAMAGED).is_current(position.partition()));
    write(&mut sim, 0, &name(0), insert(9), Level::All).unwrap();
    let differences = |sim: &Sim| [0, 1, 2].map(|n| sim.core(n).counts().differences);
    let repaired = differences(&sim);
    sim.run_for(secs(70));
    assert_eq!(differences(&sim), repaired);
}

fn insert(bytes: usize) -> Op {
    Op::Insert(vec![b'x'; bytes])
}

#[test]
fn a_lost_delta_is_repaired() {
    lose_second([&[insert(1)], &[insert(2)], &[insert(3)]]);
}

#[test]
fn a_lost_first_delta_is_repaired() {
    lose_second([&[], &[insert(1)], &[insert(2)]]);
}

#[test]
fn deltas_behind_an_outdated_base_are_repaired() {
    lose_second([&[insert(1)], &[insert(4_000)], &[insert(2)]]);
}

#[test]
fn outdated_deltas_behind_a_later_base_are_removed() {
    lose_second([&[insert(1), insert(2)], &[insert(4_000)], &[insert(9_000)]]);
}
