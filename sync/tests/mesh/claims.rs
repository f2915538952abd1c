//! Tests of single promises, in small meshes without random faults.

use meshwork_crdt::{Dot, Hlc, Kind, Limits, Merges, Object, Op, ReplicaId, Stamp};
use meshwork_membership::Spared;
use meshwork_sync::{
    Config, Item, Key, Level, Message, Output, Refusal, Refuser, Space, StoreFailure, WriteError,
};

use crate::chaos::local;
use crate::sim::{Sim, id, replica, secs, view, write_of};

pub(crate) fn key(text: &str) -> Key {
    Key::parse(text).unwrap()
}

pub(crate) fn put(sim: &mut Sim, n: usize, name: &str, value: &[u8]) {
    write(sim, n, name, Op::Put(value.to_vec()), Level::Local);
}

pub(crate) fn write(sim: &mut Sim, n: usize, name: &str, op: Op, level: Level) {
    sim.write(n, 1, write_of(key(name), op, level, secs(2)));
}

pub(crate) fn siblings(object: &Object) -> Vec<Vec<u8>> {
    let register = object.as_register();
    let values = register.into_iter().flat_map(|r| r.siblings());
    values.map(|(_, _, value)| value.clone()).collect()
}

/// A mesh of connected nodes with complete copies.
pub(crate) fn mesh(count: usize) -> Sim {
    let mut sim = Sim::connected(1, count, Config::default());
    sim.run_for(secs(2));
    for n in 0..count {
        assert_eq!(sim.core(n).moving(), (0, 0));
    }
    sim
}

#[test]
fn a_removal_that_went_missing_is_found_although_all_that_is_live_is_there() {
    let mut sim = mesh(3);
    put(&mut sim, 1, "a/a", b"first");
    sim.run_for(secs(1));
    sim.disconnect(2, 0);
    put(&mut sim, 2, "a/a", b"second");
    sim.run_for(secs(1));
    put(&mut sim, 1, "a/a", b"third");
    sim.run_for(secs(1));
    let state = local(&mut sim, 0, &key("a/a"));
    assert_eq!(
        siblings(&state).len(),
        2,
        "the removal of the first has not arrived"
    );
    sim.run_for(secs(60));
    let state = local(&mut sim, 0, &key("a/a"));
    assert_eq!(siblings(&state), [b"third".to_vec()]);
    assert_eq!(state, local(&mut sim, 1, &key("a/a")));
}

#[test]
fn a_full_disk_holds_up_neither_reads_nor_answers() {
    let mut sim = mesh(2);
    put(&mut sim, 0, "a/a", b"kept");
    sim.run_for(secs(1));
    sim.nodes[0].full = true;
    sim.answers.clear();
    put(&mut sim, 0, "a/b", b"lost");
    // Node 1 pushes the change to node 0, which cannot store it.
    put(&mut sim, 1, "a/c", b"waits");
    sim.run_for(secs(1));
    // The store had reported enough room.
    let failure = StoreFailure::Full;
    let unknown = Output::Written {
        id: 1,
        result: Err(WriteError::Unknown { failure }),
    };
    assert!(sim.answers.contains(&(0, unknown)));
    let state = local(&mut sim, 0, &key("a/a"));
    assert_eq!(siblings(&state), [b"kept".to_vec()]);
    sim.nodes[0].full = false;
    sim.run_for(secs(90));
    let state = local(&mut sim, 0, &key("a/c"));
    assert_eq!(siblings(&state), [b"waits".to_vec()]);
}

#[test]
fn a_damaged_object_is_repaired_by_its_replicas_and_counted_once() {
    let mut sim = mesh(2);
    put(&mut sim, 0, "a/a", b"one");
    put(&mut sim, 0, "a/b", b"two");
    sim.run_for(secs(1));
    for nth in 0..2 {
        sim.nodes[1].disk.damage(Space::Objects, nth).unwrap();
    }
    sim.crash(1);
    sim.start(1);
    sim.connect_all();
    sim.run_for(secs(30));
    for (name, value) in [("a/a", b"one".to_vec()), ("a/b", b"two".to_vec())] {
        let state = local(&mut sim, 1, &key(name));
        assert_eq!(siblings(&state), [value]);
    }
    assert_eq!(sim.core(1).objects_len(), 2);
    assert_eq!(sim.core(1).moving(), (0, 0));
    let before = sim.core(0).counts().differences;
    sim.run_for(secs(120));
    assert_eq!(
        sim.core(0).counts().differences,
        before,
        "nothing differs for good"
    );
}

/// Gives each node those of `keys` objects that `has` selects. The nodes are not connected, so that
/// they cannot sync.
fn fill(sim: &mut Sim, keys: u64, has: impl Fn(usize, u64) -> bool) {
    sim.disconnect(0, 1);
    for to in 0..2 {
        let items: Vec<Item> = (0..keys).filter(|n| has(to, *n)).map(item).collect();
        for items in items.chunks(1_000) {
            let items = items.to_vec();
            let push = Message::Push { id: 1, items };
            sim.deliver(to, id(1 - to), &push).unwrap();
        }
        sim.run_for(secs(1));
    }
}

fn item(n: u64) -> Item {
    let stamp = Stamp {
        dot: Dot::new(ReplicaId::from_bytes([9; 8]), n + 1),
        claim_after: None,
        hlc: Hlc::default(),
    };
    let delta = Object::new().apply(&stamp, &Op::Add(1), &Merges::default());
    Item {
        key: key(&format!("a/{n}")),
        object: delta.unwrap().encode(),
    }
}

#[test]
fn who_is_on_battery_is_compared_with_all_others_in_the_end() {
    let mut sim = mesh(3);
    for spares in 0..3 {
        let others = Spared::Members([id(spares)].into());
        for n in 0..3 {
            let spared = if n == spares {
                Spared::Everybody
            } else {
                others.clone()
            };
            sim.on(n, |core| core.spare(spared));
        }
        // The node has an object that the others lack, and no node knows this.
        let from = id((spares + 1) % 3);
        let items = vec![item(spares as u64)];
        let push = Message::Push { id: 1, items };
        sim.side = vec![0, 1, 2];
        sim.deliver(spares, from, &push).unwrap();
        sim.run_for(secs(1));
        sim.side = vec![0; 3];
        sim.run_for(secs(600));
        for n in 0..3 {
            assert_eq!(sim.core(n).objects_len(), spares + 1, "node {n}");
        }
    }
}

#[test]
fn what_only_one_replica_got_from_a_store_that_is_gone_reaches_the_others_at_once() {
    let mut sim = mesh(3);
    // Node 1 receives a change from a node that fails before the others have received it.
    let items = vec![item(0)];
    let push = Message::Push { id: 1, items };
    sim.deliver(1, id(2), &push).unwrap();
    sim.run_for(secs(1));
    let has = |sim: &Sim| [0, 1, 2].map(|n| sim.core(n).objects_len());
    assert_eq!(has(&sim), [0, 1, 0]);
    let stores = |of_it| {
        let known = (0..3).map(|n| (id(n), replica(n)));
        known.chain([(id(3), of_it)]).collect()
    };
    for store in [replica(3), replica(4)] {
        for n in 0..3 {
            sim.on(n, |core| core.handle_stores(stores(store)));
        }
    }
    sim.run_for(secs(5));
    assert_eq!(has(&sim), [1; 3]);
}

#[test]
fn a_difference_beyond_what_symbols_in_memory_show_is_settled_at_once() {
    let mut sim = mesh(2);
    fill(&mut sim, 8_000, |node, n| node == 0 || n % 8 != 0);
    sim.connect(0, 1);
    sim.run_for(secs(31));
    assert_eq!(sim.core(1).objects_len(), 8_000);
    // The next sync expects as many differences again, which must not prevent it.
    fill(&mut sim, 8_010, |_, n| n >= 8_000);
    sim.connect(0, 1);
    sim.run_for(secs(31));
    assert_eq!(sim.core(0).objects_len(), 8_010);
    let settled = sim.core(0).counts().comparisons;
    sim.run_for(secs(31));
    assert_eq!(sim.core(0).counts().comparisons, settled + 1);
}

#[test]
fn two_replicas_of_twenty_thousand_keys_settle_a_hundred_in_few_bytes() {
    let mut sim = mesh(2);
    fill(&mut sim, 20_000, |node, n| {
        n % 200 != 0 || node == usize::from(n % 400 == 0)
    });
    assert_eq!(sim.core(0).objects_len(), 19_950);
    assert_eq!(sim.core(1).objects_len(), 19_950);
    let before = sim.sent;
    sim.connect(0, 1);
    sim.run_for(secs(31));
    let messages = sim.sent.reconcile_messages - before.reconcile_messages;
    let bytes = sim.sent.reconcile_bytes - before.reconcile_bytes;
    let items = sim.sent.pushed_items - before.pushed_items;
    assert_eq!(sim.core(0).objects_len(), 20_000);
    assert_eq!(sim.core(1).objects_len(), 20_000);
    assert_eq!(items, 100, "only missing objects are pushed");
    // The sync takes two round trips of symbols, a request for the missing objects, and its end.
    // The other node then finds that nothing differs.
    assert!(messages <= 12, "{messages} messages");
    assert!(bytes <= 6_000, "{bytes} bytes");
    println!("{messages} messages, {bytes} bytes");
}

#[test]
fn what_a_newcomer_wrote_before_it_heard_of_anybody_reaches_the_replicas_at_once() {
    let mut sim = Sim::new(1, 5, Config::default());
    for n in 0..5 {
        sim.nodes[n].view = if n < 4 { view(0..4) } else { view([4]) };
        sim.start(n);
    }
    for (a, b) in [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)] {
        sim.connect(a, b);
    }
    sim.run_for(secs(2));
    let names: Vec<String> = (0..20).map(|n| format!("a/{n}")).collect();
    for name in &names {
        write(&mut sim, 4, name, Op::Put(b"alone".to_vec()), Level::One);
    }
    sim.run_for(secs(1));
    sim.connect_all();
    for n in 0..5 {
        sim.set_view(n, view(0..5));
    }
    // This is long before the sweep that looks for copies that are no longer in use.
    sim.run_for(secs(5));
    for name in &names {
        let position = key(name).position();
        let replicas = sim
            .core(0)
            .placement()
            .replicas(position.partition())
            .to_vec();
        for n in (0..5).filter(|n| replicas.contains(&id(*n))) {
            let state = local(&mut sim, n, &key(name));
            assert_eq!(siblings(&state), [b"alone".to_vec()], "{name} at node {n}");
        }
    }
}

#[test]
fn a_newcomer_that_knows_nobody_is_no_quorum() {
    let mut sim = Sim::new(1, 2, Config::default());
    sim.nodes[1].view = view([1]);
    sim.start(1);
    write(&mut sim, 1, "a/a", Op::Put(b"x".to_vec()), Level::Quorum);
    sim.run_for(secs(3));
    let refused = WriteError::Unavailable {
        reachable: 0,
        needed: 2,
    };
    assert!(sim.has_refused(1, &refused));
}

/// Node 1 has begun a write, for which it fetches the key from the only replica.
fn fetching_for_a_write() -> Sim {
    let mut sim = Sim::new(1, 2, Config::default());
    for n in 0..2 {
        sim.nodes[n].view = view([0]);
        sim.start(n);
    }
    sim.connect(0, 1);
    sim.run_for(secs(2));
    write(&mut sim, 1, "a/a", Op::Put(b"x".to_vec()), Level::One);
    sim
}

#[test]
fn a_node_that_begins_to_leave_refuses_also_the_write_that_it_fetches_for() {
    let mut sim = fetching_for_a_write();
    sim.on(1, |core| core.take_no_more_writes());
    sim.run_for(secs(5));
    assert!(sim.has_refused(1, &WriteError::Leaving));
    assert!(local(&mut sim, 0, &key("a/a")).version().is_empty());
}

#[test]
fn a_write_whose_last_replica_leaves_while_it_fetches_is_refused_and_changes_nothing() {
    let mut sim = fetching_for_a_write();
    sim.set_view(1, view([]));
    sim.disconnect(0, 1);
    sim.run_for(secs(5));
    let refused = WriteError::Unavailable {
        reachable: 0,
        needed: 1,
    };
    assert!(sim.has_refused(1, &refused));
    assert!(local(&mut sim, 1, &key("a/a")).version().is_empty());
}

#[test]
fn a_value_of_a_kind_that_nobody_here_knows_is_kept_and_passed_on() {
    let mut sim = mesh(3);
    // Node 0 runs a later release, and writes a flag with the tag of an unknown kind.
    sim.crash(0);
    let stamp = Stamp {
        dot: Dot::new(ReplicaId::from_bytes([9; 8]), 1),
        claim_after: None,
        hlc: Hlc::default(),
    };
    let delta = Object::new().apply(&stamp, &Op::Switch(true), &Merges::default());
    let mut object = delta.unwrap().encode();
    let tag = object.iter().rposition(|byte| *byte == 7).unwrap();
    object[tag] = 77;
    let later = Object::decode(&object, &Limits::DEFAULT).unwrap();
    assert!(matches!(later.kinds().next(), Some(Kind::Unknown(77, _))));
    let items = vec![Item {
        key: key("a/a"),
        object,
    }];
    let push = Message::Push { id: 1, items };
    sim.deliver(1, id(0), &push).unwrap();
    sim.run_for(secs(130));
    for n in 1..3 {
        assert_eq!(local(&mut sim, n, &key("a/a")), later, "node {n}");
    }
    sim.crash(2);
    sim.start(2);
    assert_eq!(local(&mut sim, 2, &key("a/a")), later, "from the disk");
    write(&mut sim, 2, "a/a", Op::Delete, Level::Local);
    sim.run_for(secs(1));
    assert!(local(&mut sim, 2, &key("a/a")).is_deleted());
}

#[test]
fn a_replica_that_acknowledges_twice_counts_once() {
    let mut sim = mesh(5);
    let key = (0..200)
        .map(|n| format!("a/{n}"))
        .find(|name| !replicas(&sim, name).contains(&0))
        .unwrap();
    let placed = replicas(&sim, &key);
    let outsider = (1..5).find(|n| !placed.contains(n)).unwrap();
    // Only the first replica has room.
    for n in [placed[1], placed[2], outsider] {
        sim.nodes[n].full = true;
    }
    sim.write(
        0,
        1,
        write_of(
            Key::parse(&key).unwrap(),
            Op::Put(b"x".to_vec()),
            Level::Quorum,
            secs(200),
        ),
    );
    sim.run_for(secs(1));
    // Another node replaces the last replica.
    sim.set_view(0, view((0..5).filter(|n| *n != placed[2])));
    sim.run_for(secs(1));
    let said = |sim: &Sim| {
        let ok = |(n, said): &(usize, Output)| {
            *n == 0 && matches!(said, Output::Written { result: Ok(_), .. })
        };
        sim.answers.iter().any(ok)
    };
    assert!(!said(&sim), "one replica is no quorum");
    sim.nodes[placed[1]].full = false;
    sim.run_for(secs(100));
    assert!(said(&sim), "two replicas are");
}

/// The nodes on which a key is placed.
fn replicas(sim: &Sim, name: &str) -> Vec<usize> {
    let partition = key(name).position().partition();
    let placed = sim.core(0).placement().replicas(partition).to_vec();
    (0..sim.nodes.len())
        .filter(|n| placed.contains(&id(*n)))
        .collect()
}

#[test]
fn two_that_hand_a_copy_over_to_each_other_do_not_both_let_go_of_it() {
    let mut sim = mesh(2);
    put(&mut sim, 0, "a/a", b"kept");
    sim.run_for(secs(1));
    // Each node believes that the other is the only replica, because changes of the members do not
    // arrive everywhere at the same time.
    sim.set_view(0, view([1]));
    sim.set_view(1, view([0]));
    sim.run_for(secs(3));
    sim.set_view(1, view([1]));
    sim.run_for(secs(3));
    let state = local(&mut sim, 1, &key("a/a"));
    assert_eq!(siblings(&state), [b"kept".to_vec()]);
    assert_eq!(sim.core(0).moving(), (0, 0), "and then it can go");
}

#[test]
fn a_long_value_reaches_who_was_away_by_a_comparison() {
    let mut sim = mesh(3);
    let photo = vec![7; 5_000_000];
    put(&mut sim, 0, "a/a", &photo);
    sim.run_for(secs(2));
    for n in 0..3 {
        assert!(
            siblings(&local(&mut sim, n, &key("a/a"))) == [photo.clone()],
            "node {n}"
        );
    }
    // The node loses its disk, and the outboxes of the others are empty.
    sim.crash(2);
    sim.nodes[2].disk = std::sync::Arc::default();
    sim.start(2);
    sim.connect_all();
    sim.run_for(secs(60));
    assert!(siblings(&local(&mut sim, 2, &key("a/a"))) == [photo]);
    assert_eq!(sim.core(2).moving(), (0, 0));
}

#[test]
fn a_member_of_an_earlier_release_gets_what_it_takes_and_the_rest_after_its_upgrade() {
    let mut sim = mesh(3);
    for peer in [0, 1] {
        sim.disconnect(2, peer);
    }
    sim.takes.insert(2, 1 << 20);
    sim.connect_all();
    let photo = vec![7; 3_000_000];
    put(&mut sim, 0, "a/photo", &photo);
    put(&mut sim, 0, "a/note", b"short");
    sim.run_for(secs(100));
    // The answers are checked before the first read, because a read removes them.
    let told = Output::Refused {
        peer: id(2),
        by: Refuser::Peer,
        reason: Refusal::Release,
    };
    assert_eq!(sim.outputs_of(0, &told), 1, "once a connection");
    assert_eq!(siblings(&local(&mut sim, 2, &key("a/note"))), [b"short"]);
    assert!(siblings(&local(&mut sim, 2, &key("a/photo"))).is_empty());
    assert!(siblings(&local(&mut sim, 1, &key("a/photo"))) == [photo.clone()]);
    assert!(
        sim.sent.messages < 5_000,
        "no node starts again without end"
    );
    assert_eq!(sim.core(0).lag(&id(2)).entries, 1);
    for peer in [0, 1] {
        sim.disconnect(2, peer);
    }
    sim.takes.clear();
    sim.connect_all();
    sim.run_for(secs(5));
    assert!(siblings(&local(&mut sim, 2, &key("a/photo"))) == [photo]);
    assert_eq!(sim.core(0).outbox().entries, 0);
}

#[test]
fn a_long_value_can_be_written_over_up_to_the_limit_of_its_key() {
    let config = Config {
        value_bytes_max: 10_000,
        object_bytes_max: 15_000,
        ..Config::default()
    };
    let mut sim = Sim::new(1, 1, config);
    sim.start(0);
    sim.run_for(secs(1));
    let wrote = |sim: &mut Sim, op: Op| {
        sim.answers.clear();
        write(sim, 0, "a/a", op, Level::Local);
        sim.run_for(secs(1));
        let answers = sim.answers.drain(..);
        let mut results = answers.filter_map(|(_, output)| match output {
            Output::Written { result, .. } => Some(result),
            _ => None,
        });
        results.next().unwrap()
    };
    for n in 0..10 {
        assert!(
            wrote(&mut sim, Op::Put(vec![n; 10_000])).is_ok(),
            "write {n}"
        );
    }
    let long = wrote(&mut sim, Op::Put(vec![0; 10_001]));
    assert!(matches!(
        long,
        Err(WriteError::ValueTooLarge {
            bytes_max: 10_000,
            ..
        })
    ));
    let element = |n: u8| Op::Field {
        name: vec![n],
        kind: Kind::Register,
        op: Box::new(Op::Put(vec![n; 6_000])),
    };
    assert!(wrote(&mut sim, Op::Delete).is_ok());
    assert!(wrote(&mut sim, element(1)).is_ok() && wrote(&mut sim, element(2)).is_ok());
    let full = wrote(&mut sim, element(3));
    assert!(matches!(
        full,
        Err(WriteError::ObjectTooLarge {
            bytes_max: 15_000,
            ..
        })
    ));
}
