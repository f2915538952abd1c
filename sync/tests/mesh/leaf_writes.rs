//! Tombstone collection in a namespace that leaves write.

use std::time::Duration;

use meshwork_crdt::{CausalContext, Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp};
use meshwork_sync::{
    Expires, Grant, KeyChange, Level, Message, Output, Right, SeenRecord, Space, Terms, Work,
    settled_register,
};

use crate::claims::{key, siblings, write};
use crate::forgetting::{records, start};
use crate::sim::{Sim, id, read_of, replica, secs, view};

const LEAF: ReplicaId = ReplicaId::from_bytes(*b"leaf-one");

fn with_leaves(count: usize) -> Sim {
    let mut sim = start(count);
    sim.on(0, |core| core.administer().admit_leaves("a"));
    sim.run_for(secs(1));
    sim
}

fn change(before: &Object, counter: u64, op: &Op) -> Object {
    let stamp = Stamp {
        dot: Dot::new(LEAF, counter),
        claim_after: Some(before.version().max_of(LEAF)).filter(|it| *it > 0),
        hlc: Hlc::default(),
    };
    before.apply(&stamp, op, &Merges::default()).unwrap()
}

fn put(counter: u64) -> Object {
    change(
        &Object::new(),
        counter,
        &Op::Put(counter.to_string().into()),
    )
}

fn upload(sim: &mut Sim, n: usize, name: &str, delta: Object) {
    let change = KeyChange {
        key: key(name),
        work: Work::Merge(delta),
        expires: Expires::Never,
        level: Level::Local,
        timeout: secs(2),
    };
    sim.write(n, 1, change);
    sim.run_for(Duration::from_millis(20));
}

fn create_and_delete(sim: &mut Sim, name: &str, counter: u64) {
    upload(sim, 0, name, put(counter));
    upload(
        sim,
        0,
        name,
        change(&put(counter), counter + 1, &Op::Delete),
    );
}

fn settle(sim: &mut Sim, run: std::ops::RangeInclusive<u64>) {
    let (mut settled, name) = (
        CausalContext::new(),
        settled_register(LEAF).unwrap().to_string(),
    );
    settled.insert_run(LEAF, run);
    write(sim, 0, &name, Op::Put(settled.encode()), Level::Local);
    sim.run_for(secs(120));
}

/// Reads a key from a quorum, for a client that has seen these writes.
fn read_after(sim: &mut Sim, n: usize, name: &str, seen: &Object) -> Vec<Vec<u8>> {
    let (now, read) = (sim.now, read_of(key(name), Level::Quorum, secs(5)));
    sim.on(n, |core| {
        core.read_after(now, 7, read, seen.version().clone())
    });
    sim.await_output(Duration::from_millis(5), 1_100, |it| match it {
        Output::Found { id: 7, result } => Some(siblings(
            &result
                .as_ref()
                .unwrap_or_else(|it| panic!("{name} at {n}: {it}"))
                .object,
        )),
        _ => None,
    })
}

fn read(sim: &mut Sim, n: usize, name: &str) -> Vec<Vec<u8>> {
    read_after(sim, n, name, &Object::new())
}

fn tombstones(sim: &Sim) -> usize {
    (0..sim.nodes.len())
        .filter(|n| sim.is_up(*n))
        .map(|n| records(sim, n).1)
        .sum()
}

fn of_one_partition() -> impl Iterator<Item = String> {
    let partition = |name: &str| key(name).position().partition();
    (0..)
        .map(|n| format!("a/{n}"))
        .filter(move |it| partition(it) == partition("a/0"))
}

fn disconnect_all(sim: &mut Sim) {
    for a in 0..sim.nodes.len() {
        (0..a).for_each(|b| sim.disconnect(a, b));
    }
}

fn set_members(sim: &mut Sim, members: &[usize]) {
    for n in 0..sim.nodes.len() {
        sim.nodes[n].view = view(members.to_vec());
        if sim.is_up(n) {
            sim.set_view(n, view(members.to_vec()));
        }
    }
}

#[test]
fn tombstones_wait_for_the_leaf_and_then_leave_a_record_of_constant_size() {
    for nodes in [1, 3, 5] {
        let (mut sim, mut names, mut sizes) = (with_leaves(nodes), of_one_partition(), Vec::new());
        for first in [200, 400, 600] {
            for counter in (first..first + 40).step_by(2) {
                create_and_delete(&mut sim, &names.next().unwrap(), counter);
            }
            sim.run_for(secs(120));
            assert_eq!(tombstones(&sim), 20 * nodes.min(3));
            settle(&mut sim, 1..=first + 40);
            assert_eq!(tombstones(&sim), 0);
            let holder = (0..nodes).rfind(|n| sim.holds(*n, &key("a/0"))).unwrap();
            sizes.push(sim.nodes[holder].disk.bytes(Space::Meta));
        }
        assert!(sizes[2] <= sizes[0] + 16, "{sizes:?}");
        for n in 0..nodes {
            assert!(read_after(&mut sim, n, "a/0", &put(200)).is_empty());
            upload(&mut sim, n, "a/0", put(200));
            assert!(read(&mut sim, n, "a/0").is_empty());
        }
        sim.run_for(secs(120));
        assert_eq!(tombstones(&sim), 0);
    }
}

#[test]
fn a_write_that_is_not_settled_survives_the_collection_of_later_ones() {
    let (mut sim, names) = (with_leaves(3), Vec::from_iter(of_one_partition().take(2)));
    create_and_delete(&mut sim, &names[0], 2);
    settle(&mut sim, 2..=3);
    assert_eq!(tombstones(&sim), 0);
    upload(&mut sim, 1, &names[1], put(1));
    assert_eq!(read(&mut sim, 2, &names[1]), [b"1"]);
}

#[test]
fn old_copies_stay_deleted_after_all_replicas_were_replaced() {
    let (mut sim, name) = (with_leaves(8), |n| format!("a/{n}"));
    set_members(&mut sim, &[0, 1, 7]);
    sim.run_for(secs(60));
    // Over new connections, the other nodes learn that they have lost their partitions.
    disconnect_all(&mut sim);
    sim.connect_all();
    sim.keep(6, "a");
    (1..=60).for_each(|n| upload(&mut sim, 0, &name(n), put(n)));
    sim.run_for(secs(60));
    // A mirror and a replica miss the deletions.
    sim.crash(6);
    sim.crash(7);
    set_members(&mut sim, &[0, 1, 2]);
    (1..=40).for_each(|n| upload(&mut sim, 0, &name(n), change(&put(n), 100 + n, &Op::Delete)));
    settle(&mut sim, 1..=140);
    assert_eq!(tombstones(&sim), 0);
    (1..=10).for_each(|n| upload(&mut sim, 0, &name(n), put(200 + n)));
    for members in [[3, 1, 2], [3, 4, 2], [3, 4, 5]] {
        set_members(&mut sim, &members);
        disconnect_all(&mut sim);
        sim.connect_all();
        sim.run_for(secs(60));
    }
    let of_leaves = |it: &Vec<u8>| it.starts_with(b"leaf-writes/");
    assert!(!sim.nodes[0].disk.keys(Space::Meta).iter().any(of_leaves));
    (3..6).for_each(|n| sim.crash(n));
    (3..6).for_each(|n| sim.start(n));
    sim.connect_all();
    sim.run_for(secs(10));
    set_members(&mut sim, &[3, 4, 5, 7]);
    (6..8).for_each(|n| sim.start(n));
    sim.connect_all();
    for pause in [20, 300] {
        sim.run_for(secs(pause));
        for (n, node) in (1..=60).flat_map(|n| [0, 3, 6, 7].map(|node| (n, node))) {
            let counter = (n <= 10).then_some(200 + n).or((n > 40).then_some(n));
            let expected = Vec::from_iter(counter.map(|it| it.to_string().into_bytes()));
            assert_eq!(read(&mut sim, node, &name(n)), expected, "a/{n} at {node}");
        }
    }
    assert_eq!(tombstones(&sim), 0);
}

#[test]
fn sums_documents_and_earlier_releases_keep_their_tombstones() {
    let mut sim = with_leaves(1);
    sim.on(0, |core| core.administer().recall_deleted("docs"));
    sim.on(0, |core| core.administer().admit_leaves("docs"));
    let earlier = Terms {
        version: Terms::V4,
        ..Terms::default()
    };
    sim.on(0, |core| core.handle_common_terms(earlier));
    let sum = change(&Object::new(), 1, &Op::Add(5));
    upload(&mut sim, 0, "a/sum", change(&sum, 2, &Op::Delete));
    create_and_delete(&mut sim, "a/ann/4NMNnkMhL8jXrdJ9jamS58PAVdXu", 3);
    create_and_delete(&mut sim, "docs/a", 5);
    create_and_delete(&mut sim, "a/plain", 7);
    settle(&mut sim, 1..=8);
    assert_eq!(tombstones(&sim), 4);
    sim.on(0, |core| core.handle_common_terms(Terms::default()));
    sim.run_for(secs(120));
    assert_eq!(tombstones(&sim), 3);
}

/// Such an answer omits the writes that the reader has, but removes the values that they replaced.
#[test]
fn a_read_since_a_version_repairs_no_replica_that_lacks_this_version() {
    let mut sim = crate::claims::mesh(3);
    upload(&mut sim, 0, "a/0", put(1));
    sim.run_for(secs(1));
    sim.disconnect(0, 2);
    let second = change(&put(1), 2, &Op::Put("2".into()));
    upload(&mut sim, 0, "a/0", second.clone());
    upload(&mut sim, 0, "a/0", put(3));
    sim.run_for(Duration::from_millis(300));
    let mut read = read_of(key("a/0"), Level::Quorum, secs(1));
    read.since = second.version().clone();
    sim.read(2, 7, read);
    sim.run_for(Duration::from_millis(300));
    let values = siblings(&crate::chaos::local(&mut sim, 2, &key("a/0")));
    assert!(values.iter().any(|it| it != b"3"), "{values:?}");
}

#[test]
fn replicas_in_backfill_do_not_stand_for_the_majority_that_has_a_settled_write() {
    let mut sim = with_leaves(5);
    let moves = |name: &String| [0, 3, 4].iter().all(|n| sim.holds(*n, &key(name)));
    let mut names = (0..).map(|n| format!("a/{n}")).filter(moves);
    let (missed, partition) = (names.next().unwrap(), |name: &str| {
        key(name).position().partition()
    });
    let deleted = names
        .find(|it| partition(it) == partition(&missed))
        .unwrap();
    set_members(&mut sim, &[0, 1, 2]);
    sim.run_for(secs(60));
    disconnect_all(&mut sim);
    sim.connect_all();
    create_and_delete(&mut sim, &deleted, 2);
    sim.run_for(secs(10));
    disconnect_all(&mut sim);
    sim.connect(1, 2);
    upload(&mut sim, 1, &missed, put(1));
    set_members(&mut sim, &[0, 1, 2, 3, 4]);
    [(0, 3), (0, 4), (3, 4)]
        .into_iter()
        .for_each(|(a, b)| sim.connect(a, b));
    settle(&mut sim, 1..=3);
    sim.connect_all();
    sim.run_for(secs(120));
    assert_eq!(
        (read(&mut sim, 0, &missed), tombstones(&sim)),
        (vec![b"1".to_vec()], 0)
    );
}

const GATEWAY: usize = 3;

fn limit(sim: &mut Sim, prefixes: &[&str]) {
    let grants = prefixes.iter().map(|it| Grant {
        right: Right::Write,
        within: it.parse().ok(),
    });
    let reads = Grant {
        right: Right::Read,
        within: None,
    };
    let (grants, wall_ms) = (Vec::from_iter(grants.chain([reads])), sim.wall_ms(0));
    sim.on(0, |core| {
        core.administer()
            .limit_member(wall_ms, id(GATEWAY), Some(&grants))
            .unwrap()
    });
    sim.run_for(secs(1));
}

fn with_gateway() -> Sim {
    let mut sim = with_leaves(4);
    set_members(&mut sim, &[0, 1, 2]);
    sim.run_for(secs(60));
    limit(&mut sim, &["a/", "meshwork.fleet/settled/"]);
    sim
}

fn on_replicas(sim: &Sim) -> usize {
    (0..3).map(|n| records(sim, n).0).sum()
}

#[test]
fn the_deleted_writes_of_a_gateway_leave_nothing() {
    for mirrors in [false, true] {
        let mut sim = with_gateway();
        if mirrors {
            sim.keep(GATEWAY, "a");
        }
        for name in (0..20).map(|n| format!("a/{n}")) {
            write(&mut sim, GATEWAY, &name, Op::Put(vec![1]), Level::Local);
            sim.run_for(secs(1));
            write(&mut sim, 0, &name, Op::Delete, Level::Local);
        }
        sim.run_for(secs(300));
        assert_eq!(on_replicas(&sim), 0, "mirrors: {mirrors}");
    }
}

#[test]
fn a_gateway_that_never_rests_reports_its_writes_each_hour() {
    let (mut sim, names) = (with_gateway(), Vec::from_iter(of_one_partition().take(2)));
    write(&mut sim, GATEWAY, &names[0], Op::Put(vec![1]), Level::Local);
    write(&mut sim, GATEWAY, &names[0], Op::Delete, Level::Local);
    for expected in [6, 3] {
        for _ in 0..500 {
            write(&mut sim, GATEWAY, &names[1], Op::Add(1), Level::Local);
            sim.run_for(secs(4));
        }
        assert_eq!(on_replicas(&sim), expected);
    }
    let counter = crate::chaos::local(&mut sim, 0, &key(&names[1]));
    assert_eq!(counter.as_counter().unwrap().value(), 1_000);
}

#[test]
fn a_gateway_cannot_call_the_writes_of_others_seen() {
    let (mut sim, mut forged) = (with_gateway(), CausalContext::new());
    [LEAF, replica(1)]
        .into_iter()
        .for_each(|it| forged.insert_run(it, 1..=1_000));
    let record = SeenRecord {
        partition: key("a/0").position().partition().number(),
        context: forged.encode().into(),
        has_forgotten: true,
    };
    let report = Message::Held {
        records: vec![record],
    }
    .encode();
    for n in 0..3 {
        let (now, wall_ms) = (sim.now, sim.wall_ms(n));
        sim.on(n, |core| {
            core.handle_message(now, wall_ms, id(GATEWAY), &report)
                .unwrap()
        });
    }
    write(&mut sim, 1, "a/0", Op::Put(vec![1]), Level::Local);
    upload(&mut sim, 0, "a/0", put(1));
    sim.run_for(secs(60));
    assert_eq!(read(&mut sim, 2, "a/0").len(), 2);
}

#[test]
fn a_refused_write_of_a_gateway_is_not_taken_for_a_deleted_one() {
    let (mut sim, names) = (with_gateway(), Vec::from_iter(of_one_partition().take(2)));
    (0..3).for_each(|n| sim.disconnect(n, GATEWAY));
    for name in &names {
        write(&mut sim, GATEWAY, name, Op::Put(vec![1]), Level::Local);
    }
    limit(&mut sim, &[&names[1], "meshwork.fleet/settled/"]);
    sim.connect_all();
    sim.run_for(secs(60));
    write(&mut sim, 0, &names[1], Op::Delete, Level::Local);
    sim.run_for(secs(300));
    limit(&mut sim, &["a/", "meshwork.fleet/settled/"]);
    sim.run_for(secs(600));
    assert_eq!(
        (read(&mut sim, 0, &names[0]), on_replicas(&sim)),
        (vec![vec![1]], 3)
    );
}

#[test]
fn a_damaged_record_of_leaves_returns_from_the_other_replicas() {
    let (mut sim, names) = (with_leaves(3), Vec::from_iter(of_one_partition().take(2)));
    create_and_delete(&mut sim, &names[0], 1);
    settle(&mut sim, 1..=2);
    let record = |sim: &Sim, n: usize| {
        let keys = sim.nodes[n].disk.keys(Space::Meta).into_iter();
        keys.enumerate()
            .find(|it| it.1.starts_with(b"leaf-writes/"))
            .unwrap()
    };
    sim.nodes[1].disk.damage(Space::Meta, record(&sim, 1).0);
    write(
        &mut sim,
        0,
        &settled_register(LEAF).unwrap().to_string(),
        Op::Delete,
        Level::Local,
    );
    create_and_delete(&mut sim, &names[1], 4);
    settle(&mut sim, 4..=5);
    disconnect_all(&mut sim);
    upload(&mut sim, 1, &names[0], put(1));
    assert!(!crate::chaos::local(&mut sim, 1, &key(&names[0])).has_value());
}
