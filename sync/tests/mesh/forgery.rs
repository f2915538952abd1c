//! Tests of a limited member with a modified program, which claims dots that others have yet to draw.

use meshwork_crdt::{CausalContext, Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp};
use meshwork_sync::{Config, Expires, Grant, Item, KeyChange, Level, Message, Output, Right, Work};

use crate::claims::{key, siblings};
use crate::neighbours::{place, start, start_with, stored};
use crate::offline::{self, elements, sum};
use crate::sim::{Sim, id, replica, secs};

const LAPTOP: usize = 3;
const FORGER: usize = 5;

fn grant(sim: &mut Sim, right: Right) {
    let (wall_ms, within) = (sim.wall_ms(0), "shop/".parse().ok());
    sim.on(0, |core| {
        core.administer()
            .limit_member(wall_ms, id(FORGER), Some(&[Grant { right, within }]))
            .unwrap()
    });
    sim.run_for(secs(2));
}

fn mesh(mirrors: &[usize]) -> Sim {
    let mut sim = start(mirrors);
    grant(&mut sim, Right::Write);
    sim
}

fn seen(victim: ReplicaId, last: u64) -> Object {
    let mut dots = CausalContext::new();
    dots.insert_run(victim, 1..=last);
    Object::deleted(dots)
}

fn apply(object: &Object, dot: Dot, op: Op) -> Object {
    let stamp = Stamp {
        dot,
        claim_after: None,
        hlc: Hlc::default(),
    };
    object.apply(&stamp, &op, &Merges::default()).unwrap()
}

/// A deletion of 99 invented elements, which names their dots only as removed.
fn removed(victim: ReplicaId) -> Object {
    let mut set = Object::new();
    for n in 1..100 {
        set.join(&apply(
            &set,
            Dot::new(victim, n.into()),
            Op::Insert(vec![n]),
        ));
    }
    apply(&set, Dot::new(replica(9), 1), Op::Delete)
}

fn push(sim: &mut Sim, to: usize, name: &str, forged: &Object) {
    let items = vec![Item {
        key: key(name),
        object: forged.encode(),
    }];
    sim.deliver(to, id(FORGER), &Message::Push { id: 1, items })
        .unwrap();
}

/// Lets the forger's own engine spread a version.
fn spread(sim: &mut Sim, name: &str, forged: Object) {
    merge_at(sim, FORGER, name, forged);
}

fn merge_at(sim: &mut Sim, n: usize, name: &str, object: Object) {
    let change = KeyChange {
        key: key(name),
        work: Work::Merge(object),
        expires: Expires::Never,
        level: Level::Local,
        timeout: secs(2),
    };
    sim.write(n, 1, change);
    sim.run_for(secs(2));
}

fn write(sim: &mut Sim, n: usize, name: &str, op: Op) -> Dot {
    offline::write(sim, n, &key(name), op, Level::Local)
        .unwrap()
        .dot
}

fn agreed(sim: &Sim, name: &str) -> Object {
    let object = stored(sim, 0, name);
    (1..3).for_each(|n| assert_eq!(stored(sim, n, name), object));
    object
}

#[test]
fn writes_outlast_a_forgery_whether_or_not_their_node_has_it() {
    for (victim, side) in [(1, 0), (1, 1), (LAPTOP, 0), (LAPTOP, 1)] {
        let mut sim = mesh(&[]);
        sim.side[victim] = side;
        sim.cut();
        spread(&mut sim, "shop/put", seen(replica(victim), u64::MAX));
        spread(&mut sim, "shop/sum", seen(replica(victim), 1_000));
        spread(&mut sim, "shop/set", removed(replica(victim)));
        grant(&mut sim, Right::Read);
        for n in 1..=4 {
            write(&mut sim, victim, "shop/put", Op::Put(vec![n]));
            write(&mut sim, victim, "shop/sum", Op::Add(1));
            write(&mut sim, victim, "shop/set", Op::Insert(vec![n]));
            if n % 2 == 0 {
                offline::join_again(&mut sim);
                sim.run_for(secs(15));
                assert_eq!(
                    siblings(&agreed(&sim, "shop/put")),
                    [[n]],
                    "{victim} {side}"
                );
                assert_eq!(sum(&agreed(&sim, "shop/sum")), i128::from(n));
                assert_eq!(elements(&agreed(&sim, "shop/set")).len(), usize::from(n));
            }
        }
        write(&mut sim, 0, "shop/set", Op::Delete);
        sim.run_for(secs(15));
        assert!(
            !agreed(&sim, "shop/set").has_value(),
            "a true deletion stays"
        );
    }
}

#[test]
fn a_forgery_on_one_replica_deletes_no_write_under_any_id() {
    let (mut sim, mut writer) = (mesh(&[]), replica(1));
    // An engine accepts only answers with a number that it has used.
    write(&mut sim, FORGER, "shop/b", Op::Add(1));
    for n in 0..3 {
        push(&mut sim, 2, "shop/a", &seen(writer, 1_000));
        for element in [2 * n, 2 * n + 1] {
            writer = write(&mut sim, 1, "shop/a", Op::Insert(vec![element])).replica;
            sim.run_for(secs(15));
        }
    }
    assert_eq!(elements(&agreed(&sim, "shop/a")).len(), 6);
}

#[test]
fn a_forging_neighbour_deletes_no_write_and_still_carries_them() {
    let mut sim = mesh(&[LAPTOP, FORGER]);
    place(&mut sim, [1, 0, 2], 1);
    spread(&mut sim, "shop/a", seen(replica(LAPTOP), 1_000));
    for amount in [1, 10] {
        write(&mut sim, LAPTOP, "shop/a", Op::Add(amount));
        place(&mut sim, [1, 0, 1], 10);
    }
    place(&mut sim, [1, 0, 0], 30);
    assert_eq!(sum(&agreed(&sim, "shop/a")), 11);
}

#[test]
fn a_member_keeps_the_write_of_its_leaf_that_no_replica_ever_shows() {
    // The short outboxes replace the delta by a hint for its key, or for its partition.
    for (mirrors, meets_forger, outbox_entries_max) in [
        (&[][..], false, 999),
        (&[LAPTOP], false, 999),
        (&[LAPTOP, FORGER], true, 999),
        (&[], false, 16),
        (&[], false, 1),
    ] {
        let config = Config {
            outbox_entries_max,
            ..Config::default()
        };
        let (mut sim, dot) = (start_with(mirrors, config), Dot::new(replica(9), 1));
        grant(&mut sim, Right::Write);
        sim.on(0, |core| core.administer().admit_leaves("shop"));
        sim.run_for(secs(2));
        place(&mut sim, [1, 0, 0], 1);
        spread(&mut sim, "shop/a", seen(dot.replica, 99));
        merge_at(
            &mut sim,
            LAPTOP,
            "shop/a",
            apply(&Object::new(), dot, Op::Put(vec![1])),
        );
        write(&mut sim, LAPTOP, "shop/b", Op::Add(1));
        sim.run_for(secs(2));
        if meets_forger {
            place(&mut sim, [1, 0, 1], 10);
        }
        place(&mut sim, [0; 3], 30);
        assert!(!agreed(&sim, "shop/a").has_value());
        let kept = crate::history::versions(&mut sim, LAPTOP, "shop/a");
        let kept = kept.first().map(|it| siblings(&it.object().unwrap()));
        assert_eq!(
            kept,
            Some(vec![vec![1]]),
            "{mirrors:?} {outbox_entries_max}"
        );
    }
}

#[test]
fn a_forgery_from_a_linked_mesh_deletes_no_write() {
    let mut sim = start(&[]);
    sim.on(0, |core| core.administer().recall_deleted("shop"));
    sim.run_for(secs(2));
    merge_at(&mut sim, 0, "shop/a", seen(replica(1), u64::MAX));
    write(&mut sim, 1, "shop/a", Op::Put(vec![1]));
    sim.run_for(secs(2));
    assert_eq!(siblings(&agreed(&sim, "shop/a")), [[1]]);
}

#[test]
fn a_claim_that_the_writer_has_passed_offline_is_reported() {
    let mut sim = mesh(&[]);
    place(&mut sim, [1, 0, 0], 1);
    spread(&mut sim, "shop/a", seen(replica(LAPTOP), 1));
    write(&mut sim, LAPTOP, "shop/a", Op::Put(vec![1]));
    place(&mut sim, [0; 3], 5);
    let warning = Output::DoubtfulKey {
        key: key("shop/a"),
        is_kept: true,
    };
    assert_eq!(sim.outputs_of(LAPTOP, &warning), 1);
    let kept = crate::history::versions(&mut sim, LAPTOP, "shop/a");
    assert_eq!(siblings(&kept[0].object().unwrap()), [[1]]);
}

#[test]
fn another_value_under_the_dot_of_a_write_does_not_replace_it() {
    let mut sim = mesh(&[]);
    let dot = write(&mut sim, 1, "shop/a", Op::Insert(vec![1]));
    sim.run_for(secs(2));
    spread(
        &mut sim,
        "shop/a",
        apply(&Object::new(), dot, Op::Insert(vec![2])),
    );
    assert_eq!(elements(&agreed(&sim, "shop/a")), [vec![1], vec![2]].into());
}
