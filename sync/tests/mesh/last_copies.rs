//! Tests of cached and mirrored copies after the loss of all replicas.

use meshwork_crdt::Op;
use meshwork_sync::{Batch, Config, Key, Level, Prefix, Space, Store, stored_object};

use crate::claims::key;
use crate::offline::{name, read, sum, write};
use crate::sim::{Sim, id, replica, secs, view};

const LAPTOP: usize = 3;
const OTHER_LAPTOP: usize = 4;
/// The first of three servers that start after the loss.
const NEW: usize = 5;

/// The nodes that hold the keys after the loss.
const SUCCESSORS: [&[usize]; 4] = [&[NEW], &[NEW, 6, 7], &[NEW, LAPTOP], &[NEW, OTHER_LAPTOP]];

/// Three servers with all keys, and two laptops without a place.
fn mesh() -> Sim {
    let config = Config {
        anti_entropy_period: secs(5),
        ..Config::default()
    };
    let mut sim = Sim::new(1, 8, config);
    for n in 0..NEW {
        sim.set_view(n, view(0..3));
        sim.start(n);
    }
    place(&mut sim, &[0, 1, 2]);
    sim
}

/// Makes the running nodes the only members, and places all keys on some of them.
fn place(sim: &mut Sim, replicas: &[usize]) {
    for n in 0..sim.nodes.len() {
        sim.set_view(n, view(replicas.iter().copied()));
        if replicas.contains(&n) && !sim.is_up(n) {
            sim.start(n);
        }
    }
    let members: Vec<usize> = (0..sim.nodes.len()).filter(|n| sim.is_up(*n)).collect();
    for n in &members {
        let stores = members.iter().map(|n| (id(*n), replica(*n))).collect();
        sim.on(*n, |core| core.handle_stores(stores));
    }
    sim.connect_all();
    sim.run_for(secs(45));
}

fn burn(sim: &mut Sim) {
    (0..3).for_each(|n| sim.crash(n));
}

/// Gives the new server the objects and seen writes of an old one, as complete partitions.
fn back_up(sim: &mut Sim) {
    let mut batch = Batch::default();
    let meta = ["complete", "seen/", "name/", "grave/"].map(|it| (Space::Meta, it));
    for (space, prefix) in meta.into_iter().chain([(Space::Objects, "")]) {
        let records = sim.nodes[0]
            .disk
            .scan(space, prefix.as_bytes(), None, usize::MAX);
        for (key, value) in records.unwrap() {
            batch.put(space, key, value);
        }
    }
    sim.nodes[NEW].disk.commit(&batch);
}

fn change(sim: &mut Sim, key: &Key, op: Op) {
    write(sim, 0, key, op, Level::All).unwrap();
}

/// Deletes a key, and waits until its tombstone is collected.
fn collect(sim: &mut Sim, key: &Key) {
    change(sim, key, Op::Delete);
    sim.run_for(secs(20));
    let stored = stored_object(&*sim.nodes[0].disk, &key.position());
    assert_eq!(stored.unwrap(), None);
}

/// The counter in a store. A read would repair the replicas.
fn stored(sim: &Sim, n: usize, key: &Key) -> i128 {
    let stored = stored_object(&*sim.nodes[n].disk, &key.position());
    stored.unwrap().map_or(0, |(_, object)| sum(&object))
}

#[test]
fn mirrors_refill_the_mesh_and_an_outdated_mirror_undoes_no_deletion() {
    for replicas in [&[LAPTOP, OTHER_LAPTOP][..], &[NEW, 6, 7]] {
        let mut sim = mesh();
        sim.keep(LAPTOP, "alerts");
        sim.keep(OTHER_LAPTOP, "alerts");
        // This value makes the mirror too large for one step.
        change(&mut sim, &name(40), Op::Put(vec![0; 1 << 20]));
        for n in 0..40 {
            change(&mut sim, &name(n), Op::Add(1));
        }
        sim.run_for(secs(10));
        sim.crash(OTHER_LAPTOP);
        collect(&mut sim, &name(0));
        burn(&mut sim);
        sim.start(OTHER_LAPTOP);
        place(&mut sim, replicas);
        for n in replicas {
            assert_eq!(stored(&sim, *n, &name(0)), 0, "{replicas:?}");
            let lost = (1..40).filter(|at| stored(&sim, *n, &name(*at)) != 1);
            assert_eq!(lost.count(), 0, "{replicas:?}");
        }
        assert_eq!(sim.core(LAPTOP).first_missing(), None);
    }
}

/// Lets a laptop return with writes that the backup lacks, and another one with a deleted key.
fn return_after_restore(keep: fn(&mut Sim, usize), learn: fn(&mut Sim, usize, &Key)) {
    // All keys share the partition of the collected tombstone.
    let partition = name(0).position().partition();
    let mut keys = (0..)
        .map(name)
        .filter(|it| it.position().partition() == partition);
    let [collected, same, changed, created, deleted] = [(); 5].map(|()| keys.next().unwrap());
    let own = key("notes/own");
    for replicas in SUCCESSORS {
        let mut sim = mesh();
        for laptop in [LAPTOP, OTHER_LAPTOP] {
            keep(&mut sim, laptop);
        }
        for key in [&collected, &same, &changed, &deleted] {
            change(&mut sim, key, Op::Add(1));
            learn(&mut sim, OTHER_LAPTOP, key);
        }
        sim.side[OTHER_LAPTOP] = 1;
        sim.cut();
        collect(&mut sim, &collected);
        back_up(&mut sim);
        for (key, op) in [
            (&changed, Op::Add(1)),
            (&created, Op::Add(3)),
            (&deleted, Op::Delete),
        ] {
            change(&mut sim, key, op);
            learn(&mut sim, LAPTOP, key);
        }
        write(&mut sim, LAPTOP, &own, Op::Add(4), Level::All).unwrap();
        burn(&mut sim);
        sim.side.fill(0);
        place(&mut sim, replicas);
        for n in replicas {
            let keys = [&collected, &same, &changed, &created, &deleted, &own];
            let sums = keys.map(|key| stored(&sim, *n, key));
            assert_eq!(sums, [0, 1, 2, 3, 0, 4], "node {n} of {replicas:?}");
        }
        assert_eq!(sim.core(LAPTOP).first_missing(), None);
        assert_eq!(sim.core(LAPTOP).outbox().entries, 0);
    }
}

fn cache(sim: &mut Sim, n: usize, key: &Key) {
    read(sim, n, key, Level::Quorum).unwrap();
}

#[test]
fn a_mirror_brings_the_writes_that_a_backup_lacks() {
    return_after_restore(
        |sim, n| sim.keep(n, "alerts"),
        |sim, _, _| sim.run_for(secs(1)),
    );
}

#[test]
fn a_mirrored_prefix_brings_the_writes_that_a_backup_lacks() {
    let keep =
        |sim: &mut Sim, n| sim.on(n, |core| core.keep_prefix(Prefix::whole("alerts")).unwrap());
    return_after_restore(keep, cache);
}

#[test]
fn cached_copies_bring_the_writes_that_a_backup_lacks() {
    return_after_restore(|_, _| {}, cache);
}

#[test]
fn a_last_copy_waits_for_room_on_the_disk() {
    let mut sim = mesh();
    change(&mut sim, &name(0), Op::Add(1));
    cache(&mut sim, LAPTOP, &name(0));
    burn(&mut sim);
    sim.nodes[LAPTOP].disk.fill();
    place(&mut sim, &[LAPTOP, NEW]);
    assert_eq!(stored(&sim, NEW, &name(0)), 0);
    sim.nodes[LAPTOP].disk.make_room();
    sim.run_for(secs(25));
    assert_eq!(stored(&sim, NEW, &name(0)), 1);
}
