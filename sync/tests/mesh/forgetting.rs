//! Tests of tombstone collection. Deleted keys leave nothing behind and do not return.

use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_sync::{Batch, Config, Level, Message, SeenRecord, Space, Store};

use crate::chaos::{durable, local};
use crate::claims::{key, write};
use crate::sim::{Sim, id, replica, secs, view};

pub(crate) fn start(count: usize) -> Sim {
    start_with(count, Config::default())
}

fn start_with(count: usize, config: Config) -> Sim {
    let config = Config {
        anti_entropy_period: secs(5),
        stray_idle: secs(5),
        ..config
    };
    let mut sim = connected(count, config);
    sim.disk_us_max = 500;
    sim
}

/// Nodes that hand off copies of keys placed elsewhere a minute after their last use.
fn start_resting(count: usize) -> Sim {
    let config = Config {
        stray_idle: secs(60),
        ..Config::default()
    };
    connected(count, config)
}

fn connected(count: usize, config: Config) -> Sim {
    // The history of deleted values is disabled. It is stored beside the merged state, with which
    // these tests are concerned.
    let config = Config {
        history_bytes_max: 0,
        ..config
    };
    let mut sim = Sim::connected(7, count, config);
    sim.run_for(secs(2));
    sim
}

fn put(sim: &mut Sim, n: usize, name: &str) {
    write(sim, n, name, Op::Put(name.into()), Level::Local);
}

fn delete(sim: &mut Sim, n: usize, name: &str) {
    write(sim, n, name, Op::Delete, Level::Local);
}

/// Changes `keys` keys at `nodes` nodes in turn. After each `at_once` keys the disks get some time.
fn each(
    sim: &mut Sim,
    (keys, at_once): (usize, usize),
    nodes: usize,
    change: fn(&mut Sim, usize, &str),
) {
    for n in 0..keys {
        change(sim, n % nodes, &format!("a/{n}"));
        if n % at_once == 0 {
            sim.run_for(Duration::from_millis(100));
        }
    }
}

/// A key that is not placed on a node.
fn not_placed(sim: &Sim, n: usize) -> String {
    let is_placed = |name: &String| sim.holds(n, &key(name));
    let mut names = (0..).map(|n| format!("a/{n}"));
    names.find(|name| !is_placed(name)).unwrap()
}

/// The numbers of object records and of tombstones.
pub(crate) fn records(sim: &Sim, n: usize) -> (usize, usize) {
    let disk = &sim.nodes[n].disk;
    let graves = disk.keys(Space::Meta);
    let graves = graves.iter().filter(|key| key.starts_with(b"grave/"));
    (disk.keys(Space::Objects).len(), graves.count())
}

#[test]
fn keys_that_were_deleted_leave_nothing_once_all_replicas_know() {
    let mut sim = start(3);
    let empty: Vec<usize> = (0..3)
        .map(|n| sim.nodes[n].disk.bytes(Space::Meta))
        .collect();
    each(&mut sim, (6_000, 100), 3, put);
    sim.run_for(secs(3));
    sim.crash(2);
    each(&mut sim, (6_000, 100), 2, delete);
    sim.run_for(secs(60));
    assert_eq!(records(&sim, 0).0, 6_000, "one replica does not know");
    sim.start(2);
    sim.connect_all();
    sim.run_for(secs(60));
    for (n, empty) in empty.into_iter().enumerate() {
        assert_eq!(records(&sim, n), (0, 0), "node {n}");
        let bytes = sim.nodes[n].disk.bytes(Space::Meta) - empty;
        println!("node {n}: {bytes} bytes are left of 6,000 deleted keys");
        assert!(bytes < 4_096 * 120, "node {n} keeps {bytes} bytes");
    }
}

#[test]
fn tombstones_are_collected_although_a_round_takes_several_periods() {
    let mut sim = start(3);
    put(&mut sim, 0, "a/1");
    sim.run_for(secs(3));

    // The two syncs of a round take at least 7 s, and a period has 5 s.
    sim.latency_us = (1_800_000, 2_000_000);
    delete(&mut sim, 0, "a/1");
    sim.run_for(secs(300));
    for n in 0..3 {
        assert_eq!(records(&sim, n), (0, 0), "node {n}");
    }
}

/// The tombstone of a key that was written on a node without a replica remains until this node has
/// handed off its copies. It must not delay the collection of others.
#[test]
#[ignore = "long"]
fn deleted_keys_that_have_to_wait_hold_up_no_others() {
    const KEYS: usize = 20_000;
    let mut sim = Sim::new(7, 5, Config::default());
    sim.disk_us_max = 500;
    (0..5).for_each(|n| sim.start(n));
    sim.connect_all();
    sim.run_for(secs(2));
    for change in [put, delete] {
        each(&mut sim, (KEYS, 1_000), 5, change);
        sim.run_for(secs(3));
    }
    let mut waiting = [0; 5];
    for n in 0..KEYS {
        let partition = key(&format!("a/{n}")).position().partition();
        let placement = sim.core(0).placement();
        let holds = |node: &usize| placement.holds(id(*node), partition);
        if !holds(&(n % 5)) {
            let have = (0..5).filter(holds).chain([n % 5]);
            have.for_each(|node| waiting[node] += 1);
        }
    }
    assert!(waiting.iter().all(|keys| *keys > 4_096), "{waiting:?}");
    sim.run_for(secs(60));
    let graves: Vec<usize> = (0..5).map(|n| records(&sim, n).1).collect();
    assert_eq!(graves, waiting);
}

/// One replica finds that all others know of the deletions, and the others rely on its report. If
/// each replica decided for itself, replicas would exchange tombstones that only some of them have
/// collected.
#[test]
fn replicas_forget_together() {
    const KEYS: usize = 6_000;
    let mut sim = start(3);
    for change in [put, delete] {
        each(&mut sim, (KEYS, 100), 3, change);
        sim.run_for(secs(1));
    }
    let before = sim.sent.pushed_items;
    sim.run_for(secs(30));
    assert!((0..3).all(|n| records(&sim, n) == (0, 0)));
    let given = sim.sent.pushed_items - before;
    println!("{given} of {KEYS} deleted keys were sent once more");
    assert!(given < KEYS as u64 / 100, "{given}");
}

/// Each node writes and deletes keys that are not placed on it, and hands off the rest of them
/// later.
#[test]
#[ignore = "long"]
fn what_was_written_all_over_a_mesh_is_forgotten_at_little_cost() {
    const KEYS: usize = 15_000;
    let mut sim = start(5);
    each(&mut sim, (KEYS, 100), 5, put);
    let delete_elsewhere = |sim: &mut Sim, n: usize, name: &str| delete(sim, (n + 1) % 5, name);
    each(&mut sim, (KEYS, 100), 5, delete_elsewhere);
    let before = sim.sent.pushed_items;
    let began = sim.now;
    while (0..5).any(|n| records(&sim, n) != (0, 0)) {
        assert!(sim.now.since(began) < secs(60), "they stay");
        sim.run_for(secs(1));
    }
    let given = sim.sent.pushed_items - before;
    let took = sim.now.since(began);
    println!("{given} copies of {KEYS} deleted keys were sent within {took:?}");
    assert!(given < 2 * KEYS as u64, "{given}");
}

/// A node hands off old copies of deleted keys. If this restored their tombstones, a million of
/// them would have to be collected again.
#[test]
fn an_old_copy_that_is_handed_over_is_not_remembered_anew() {
    let mut sim = start(4);
    let placed = |sim: &Sim, name: &str| sim.holds(3, &key(name));
    let names = (0..200).map(|n| format!("a/{n}"));
    let names: Vec<String> = names.filter(|name| !placed(&sim, name)).collect();
    names.iter().for_each(|name| put(&mut sim, 3, name));
    sim.run_for(secs(2));
    sim.disconnect(3, 2);
    names.iter().for_each(|name| delete(&mut sim, 0, name));
    sim.run_for(secs(60));
    assert!((0..3).all(|n| records(&sim, n) == (0, 0)));
    assert_eq!(
        records(&sim, 3).0,
        names.len(),
        "one replica is yet to come"
    );
    sim.connect_all();
    for _ in 0..3_000 {
        sim.run_for(Duration::from_millis(10));
        assert!((0..3).all(|n| records(&sim, n) == (0, 0)));
    }
    assert_eq!(records(&sim, 3).0, 0);
}

/// A node without a replica has read the keys, and does not read them again.
#[test]
#[ignore = "long"]
fn keys_that_were_deleted_are_gone_from_every_disk_after_a_day() {
    let mut sim = start_resting(4);
    // The deleted keys of the second namespace are recorded for good.
    sim.on(1, |core| core.administer().recall_deleted("docs"));
    let placed = |name: &String| sim.holds(3, &key(name));
    let names = ["notes", "docs"].map(|space| {
        let mut names = (0..).map(|n| format!("{space}/{n}"));
        names.find(|name| !placed(name)).unwrap()
    });
    let value = |name: &String| format!("what {name} says").into_bytes();
    for name in &names {
        write(&mut sim, 3, name, Op::Put(value(name)), Level::Quorum);
    }
    sim.run_for(secs(300));
    for name in &names {
        delete(&mut sim, 0, name);
    }
    sim.run_for(secs(3_600));
    let has = |n: usize, name: &String| sim.nodes[n].disk.has_text(&value(name));
    assert!(names.iter().all(|name| has(3, name) && !has(0, name)));
    sim.run_for(secs(20 * 3_600));
    let has = |n: usize, name: &String| sim.nodes[n].disk.has_text(&value(name));
    assert!((0..4).all(|n| names.iter().all(|name| !has(n, name))));
    // For some hours this node knows that the keys have no value, even without a network.
    assert_eq!(copies(&sim, 3), 2);
    sim.run_for(secs(48 * 3_600));
    assert_eq!(copies(&sim, 3), 0);
}

/// The number of cached copies on a node.
fn copies(sim: &Sim, n: usize) -> usize {
    let records = sim.nodes[n].disk.keys(Space::Meta);
    let copies = records.iter().filter(|key| key.starts_with(b"copy/"));
    copies.count()
}

/// Each cached copy is validated once a day. If many of them turn out to be deleted, the others are
/// validated earlier.
#[test]
#[ignore = "long"]
fn copies_of_many_deleted_keys_are_soon_gone() {
    const KEYS: usize = 20_000;
    let mut sim = start_resting(5);
    each(&mut sim, (KEYS, 1_000), 5, put);
    sim.run_for(secs(300));
    let before: Vec<usize> = (0..5).map(|n| copies(&sim, n)).collect();
    assert!(
        before.iter().all(|copies| *copies > KEYS / 20),
        "{before:?}"
    );
    let delete_elsewhere = |sim: &mut Sim, n: usize, name: &str| delete(sim, (n + 1) % 5, name);
    each(&mut sim, (KEYS, 1_000), 5, delete_elsewhere);
    sim.run_for(secs(1_800));
    let after: Vec<usize> = (0..5).map(|n| copies(&sim, n)).collect();
    println!("copies on five nodes: {before:?}, and {after:?} after {KEYS} keys were deleted");
    assert!(after.iter().all(|copies| *copies < 300), "{after:?}");
}

#[test]
fn an_old_copy_does_not_bring_back_what_was_deleted_and_forgotten() {
    bring_an_old_copy();
}

/// The simulator finds this bug once in hundreds of seeds.
#[cfg(feature = "planted")]
#[test]
fn an_old_copy_that_is_believed_is_noticed() {
    use meshwork_membership::planted::{Bug, with};
    let noticed = std::panic::catch_unwind(|| with(Bug::OldCopyBelieved, bring_an_old_copy));
    assert!(noticed.is_err());
}

fn bring_an_old_copy() {
    let mut sim = start(4);
    for n in 0..200 {
        put(&mut sim, n % 4, &format!("a/{n}"));
    }
    sim.run_for(secs(3));
    // The node is offline for a long time, and others take over its partitions.
    sim.crash(3);
    for n in 0..3 {
        sim.set_view(n, view(0..3));
    }
    sim.run_for(secs(20));
    for n in 0..100 {
        delete(&mut sim, n % 3, &format!("a/{n}"));
    }
    // Some of the keys are written again.
    sim.run_for(secs(30));
    // The tombstones of keys that the offline node has written remain until it has reported its
    // seen writes.
    assert_eq!(records(&sim, 0), (125, 25));
    for n in 0..10 {
        write(
            &mut sim,
            n % 3,
            &format!("a/{n}"),
            Op::Put("new".into()),
            Level::Local,
        );
    }
    sim.run_for(secs(3));
    for n in 0..3 {
        sim.set_view(n, view(0..4));
    }
    sim.nodes[3].view = view(0..4);
    sim.start(3);
    sim.connect_all();
    sim.run_for(secs(60));
    for n in 0..200 {
        for node in 0..4 {
            let key = key(&format!("a/{n}"));
            let partition = key.position().partition();
            if !sim.core(node).placement().holds(id(node), partition) {
                continue;
            }
            let state = local(&mut sim, node, &key);
            let shown = state.as_register().map(|register| {
                let values = register.siblings().map(|(_, _, value)| value.clone());
                values.collect::<Vec<_>>()
            });
            let expected = match n {
                0..10 => Some(vec![b"new".to_vec()]),
                10..100 => None,
                _ => Some(vec![format!("a/{n}").into_bytes()]),
            };
            assert_eq!(shown, expected, "a/{n} on node {node}");
        }
    }
    for n in 0..4 {
        assert_eq!(records(&sim, n).1, 0, "node {n}");
    }
}

#[test]
fn what_a_peer_said_before_a_replica_let_go_of_its_copy_is_not_believed_once_it_is_one_again() {
    let mut sim = start(4);
    put(&mut sim, 0, "a/x");
    sim.run_for(secs(3));
    let (x, partition) = (key("a/x"), key("a/x").position().partition());
    let placement = sim.core(0).placement();
    let holders = (0..4).filter(|n| placement.holds(id(*n), partition));
    let holders: Vec<usize> = holders.collect();
    let gone = holders[1];
    let seen = local(&mut sim, gone, &x).version().encode();
    let others: Vec<usize> = (0..4).filter(|n| *n != gone).collect();
    (0..4).for_each(|n| sim.set_view(n, view(others.clone())));
    sim.run_for(secs(60));
    assert!(sim.nodes[gone].disk.keys(Space::Objects).is_empty());
    (0..4).for_each(|n| sim.set_view(n, view(0..4)));
    // This node had all writes of the peer when the peer sent the message. The message is late
    // because of the peer's disk.
    let record = SeenRecord {
        partition: partition.number(),
        context: seen.into(),
        has_forgotten: true,
    };
    let held = Message::Held {
        records: vec![record],
    };
    let from = id(others[0]);
    sim.deliver(gone, from, &held).unwrap();
    sim.run_for(secs(60));
    for n in holders {
        assert!(local(&mut sim, n, &x).has_value(), "node {n}");
    }
}

#[test]
fn what_a_store_wrote_that_is_gone_for_good_is_forgotten_too() {
    let mut sim = start(4);
    for n in 0..100 {
        put(&mut sim, 3, &format!("a/{n}"));
    }
    sim.run_for(secs(3));
    sim.crash(3);
    for n in 0..3 {
        sim.set_view(n, view(0..3));
    }
    for n in 0..100 {
        delete(&mut sim, n % 3, &format!("a/{n}"));
    }
    sim.run_for(secs(30));
    assert_eq!(records(&sim, 0), (100, 100));
    let stores = |count: usize| (0..count).map(|n| (id(n), replica(n))).collect();
    for n in 0..3 {
        sim.on(n, |core| core.handle_stores(stores(4)));
    }
    sim.run_for(secs(30));
    assert_eq!(records(&sim, 0), (100, 100), "it may be back");
    for n in 0..3 {
        sim.on(n, |core| core.handle_stores(stores(3)));
    }
    sim.run_for(secs(30));
    for n in 0..3 {
        assert_eq!(records(&sim, n), (0, 0), "node {n}");
    }
}

#[test]
fn after_a_run_of_a_release_that_knows_nothing_of_it_nothing_is_taken_for_seen() {
    let mut sim = start(3);
    put(&mut sim, 0, "a/x");
    sim.run_for(secs(3));
    delete(&mut sim, 0, "a/x");
    sim.run_for(secs(30));
    let partition = key("a/x").position().partition();
    sim.crash(1);
    sim.start(1);
    assert!(sim.core(1).forgotten(partition).is_some());
    sim.crash(1);
    // Release 0.1.0 writes this record without the marker for complete name records.
    let disk = &sim.nodes[1].disk;
    let mut record = disk.get(Space::Meta, b"complete").unwrap().unwrap();
    record.pop();
    let mut batch = Batch::default();
    batch.put(Space::Meta, b"complete", record);
    disk.commit(&batch);
    sim.start(1);
    assert!(sim.core(1).forgotten(partition).is_none());
}

#[test]
fn what_a_crash_leaves_of_a_deleted_key_is_not_the_key() {
    let mut sim = start(3);
    for n in 0..100 {
        put(&mut sim, n % 3, &format!("a/{n}"));
    }
    sim.run_for(secs(3));
    for n in 0..100 {
        delete(&mut sim, n % 3, &format!("a/{n}"));
    }
    for step in 0..60 {
        sim.run_for(Duration::from_millis(307));
        let n = step % 3;
        sim.crash(n);
        sim.start(n);
        sim.connect_all();
    }
    sim.run_for(secs(60));
    for n in 0..3 {
        assert_eq!(records(&sim, n), (0, 0), "node {n}");
    }
}

#[test]
fn a_damaged_copy_of_a_deleted_key_goes_too() {
    let mut sim = start(4);
    let name = not_placed(&sim, 3);
    put(&mut sim, 0, &name);
    sim.run_for(secs(3));
    for n in 0..3 {
        sim.disconnect(3, n);
    }
    put(&mut sim, 3, &name);
    sim.run_for(secs(1));
    sim.nodes[3].disk.damage(Space::Objects, 0).unwrap();
    sim.crash(3);
    sim.start(3);
    sim.connect_all();
    sim.run_for(secs(3));
    delete(&mut sim, 0, &name);
    sim.run_for(secs(60));
    assert_eq!(records(&sim, 3), (0, 0));
    // The other contents of the damaged record are unknown. The other nodes therefore keep the
    // tombstone of the key that its node has written.
    assert_eq!(records(&sim, 0), (1, 1));
}

#[test]
fn a_damaged_copy_of_a_collected_key_goes_when_its_node_becomes_a_replica() {
    let mut sim = start(4);
    let name = not_placed(&sim, 3);
    put(&mut sim, 0, &name);
    sim.run_for(secs(3));
    let copies = sim.nodes[0].disk.scan(Space::Objects, &[], None, 1);
    delete(&mut sim, 0, &name);
    sim.run_for(secs(60));
    assert_eq!(records(&sim, 0), (0, 0));
    sim.crash(3);
    let (mut batch, (record, value)) = (Batch::default(), copies.unwrap().remove(0));
    batch.put(Space::Objects, record, value);
    sim.nodes[3].disk.commit(&batch);
    sim.nodes[3].disk.damage(Space::Objects, 0).unwrap();
    sim.start(3);
    sim.run_for(secs(1));
    (0..4).for_each(|n| sim.set_view(n, view(1..4)));
    sim.connect_all();
    sim.run_for(secs(60));
    assert_eq!(records(&sim, 3), (0, 0));
}

#[test]
fn a_deleted_key_that_was_damaged_before_it_was_forgotten_goes_too() {
    // No object stays in memory.
    let config = Config {
        object_cache_bytes: 0,
        ..Config::default()
    };
    let mut sim = start_with(3, config);
    put(&mut sim, 0, "a/x");
    sim.run_for(secs(3));
    delete(&mut sim, 0, "a/x");
    // One of the replicas is the last to collect the tombstone.
    let last = loop {
        sim.run_for(Duration::from_millis(1));
        let remembers = |n: &usize| records(&sim, *n).0 > 0;
        let remember: Vec<usize> = (0..3).filter(remembers).collect();
        assert_ne!(remember, [0_usize; 0]);
        if let [last] = remember[..] {
            break last;
        }
    };
    sim.nodes[last].disk.damage(Space::Objects, 0).unwrap();
    sim.crash(last);
    sim.start(last);
    sim.connect_all();
    sim.run_for(secs(30));
    assert_eq!(records(&sim, last), (0, 0));
}

#[test]
fn deleted_keys_of_which_programs_outside_have_copies_are_remembered() {
    let mut sim = start(3);
    sim.on(1, |core| core.administer().recall_deleted("docs"));
    for name in ["docs/a", "notes/a"] {
        put(&mut sim, 0, name);
        sim.run_for(secs(3));
        delete(&mut sim, 0, name);
    }
    sim.run_for(secs(60));
    for n in 0..3 {
        assert_eq!(records(&sim, n), (1, 1), "node {n}");
        assert!(local(&mut sim, n, &key("docs/a")).is_deleted());
    }
}

#[test]
fn a_deleted_counter_is_not_given_back_by_a_replica_that_is_yet_to_forget_it() {
    let mut sim = start(3);
    for n in 0..3 {
        write(&mut sim, n, "a/x", Op::Add(1), Level::Local);
    }
    sim.run_for(secs(3));
    delete(&mut sim, 0, "a/x");
    sim.run_for(secs(30));
    for n in 0..3 {
        assert_eq!(records(&sim, n), (0, 0), "node {n}");
    }
}

#[test]
fn who_keeps_a_namespace_and_writes_a_key_that_was_forgotten_has_what_the_replicas_have() {
    let config = Config {
        anti_entropy_period: secs(5),
        ..Config::default()
    };
    let mut sim = Sim::connected(7, 4, config);
    sim.run_for(secs(2));
    let name = not_placed(&sim, 3);
    sim.keep(3, "a");
    put(&mut sim, 0, &name);
    sim.run_for(secs(10));
    (0..3).for_each(|n| sim.disconnect(3, n));
    delete(&mut sim, 0, &name);
    sim.run_for(secs(30));
    sim.connect_all();
    put(&mut sim, 3, &name);
    sim.run_for(secs(60));
    assert_eq!(sim.core(3).kept()[0].missing, 0);
    assert_eq!(
        local(&mut sim, 3, &key(&name)),
        local(&mut sim, 0, &key(&name))
    );
}

/// The deletion of the old copy contains all writes that the replicas have seen in the partition,
/// among them later dots of the node that wrote the key.
#[test]
fn a_key_can_be_written_again_after_its_old_copy_was_deleted() {
    let mut sim = start(3);
    put(&mut sim, 2, "a/x");
    put(&mut sim, 2, "a/y");
    sim.run_for(secs(1));
    // The replicas learn which writes node 2 has seen when they collect a tombstone beside the key.
    let partition = |name: &str| key(name).position().partition();
    let mut names = (0..).map(|n| format!("a/{n}"));
    let neighbour = names.find(|it| partition(it) == partition("a/x")).unwrap();
    put(&mut sim, 0, &neighbour);
    delete(&mut sim, 0, &neighbour);
    sim.run_for(secs(30));
    sim.crash(2);
    (0..2).for_each(|n| sim.set_view(n, view(0..2)));
    delete(&mut sim, 0, "a/x");
    sim.run_for(secs(60));
    assert!(local(&mut sim, 0, &key("a/x")).is_empty());
    sim.start(2);
    (0..2).for_each(|n| sim.set_view(n, view(0..3)));
    sim.connect_all();
    let is_deleted = (0..500).any(|_| {
        sim.run_for(Duration::from_millis(20));
        durable(&mut sim, 2, &key("a/x")).is_some_and(|object| object.is_deleted())
    });
    assert!(is_deleted);
    put(&mut sim, 2, "a/x");
    sim.run_for(secs(1));
    assert!(local(&mut sim, 0, &key("a/x")).has_value());
}
