//! Keys with very many writers, and keys that a replica refuses.

use meshwork_crdt::{CausalContext, Dot, Object, Op, ReplicaId};
use meshwork_sync::{Config, Expires, KeyChange, Level, Output, Terms, Work, WriteError};

use crate::chaos::local;
use crate::claims::{key, mesh, put, siblings, write};
use crate::sim::{Sim, read_of, secs, view};

/// Gives a key the version that this many former writers leave behind.
fn add_writers(sim: &mut Sim, name: &str, writers: u64) {
    let dot = |n: u64| Dot::new(ReplicaId::from_bytes(n.to_be_bytes()), 1);
    let version = CausalContext::from_dots((0..writers).map(dot));
    let change = KeyChange {
        key: key(name),
        work: Work::Merge(Object::deleted(version)),
        expires: Expires::Never,
        level: Level::Local,
        timeout: secs(1),
    };
    sim.write(0, 2, change);
}

/// A mesh of two nodes, of which the second has not joined yet.
fn founder() -> Sim {
    let mut sim = Sim::new(1, 2, Config::default());
    sim.nodes[0].view = view([0]);
    sim.start(0);
    sim
}

fn join(sim: &mut Sim) {
    sim.run_for(secs(1));
    sim.start(1);
    sim.set_view(0, view(0..2));
    sim.connect_all();
    sim.run_for(secs(10));
}

fn has_quorum(sim: &mut Sim, n: usize, name: &str) -> bool {
    sim.read(n, 9, read_of(key(name), Level::Quorum, secs(1)));
    sim.await_output(secs(1), 5, |output| match output {
        Output::Found { id: 9, result } => Some(result.is_ok()),
        _ => None,
    })
}

#[test]
fn a_key_with_more_than_ten_thousand_writers_reaches_a_new_replica() {
    let mut sim = founder();
    add_writers(&mut sim, "a/x", 10_050);
    put(&mut sim, 0, "a/x", b"order");
    join(&mut sim);
    assert_eq!(sim.core(1).moving(), (0, 0));
    assert_eq!(siblings(&local(&mut sim, 1, &key("a/x"))), [b"order"]);
}

#[test]
fn neither_a_key_nor_seen_writes_outgrow_a_member_with_an_earlier_release() {
    let mut sim = mesh(2);
    let speak = |sim: &mut Sim, terms| {
        (0..2).for_each(|n| sim.on(n, |core| core.handle_common_terms(terms)));
    };
    speak(&mut sim, Terms::of_version(Terms::V3));
    add_writers(&mut sim, "a/x", 9_999);
    for (n, value) in [(0, b"1"), (0, b"2"), (1, b"3")] {
        put(&mut sim, n, "a/x", value);
        sim.run_for(secs(1));
        assert_eq!(sim.has_refused(n, &WriteError::NeedsUpgrade), n == 1);
    }
    assert_eq!(siblings(&local(&mut sim, 1, &key("a/x"))), [b"2"]);
    put(&mut sim, 1, "a/y", b"another key");
    write(&mut sim, 0, "a/x", Op::Delete, Level::All);
    sim.run_for(secs(100));
    assert!(local(&mut sim, 1, &key("a/x")).is_deleted());
    speak(&mut sim, Terms::NEWEST);
    sim.run_for(secs(300));
    assert!(local(&mut sim, 1, &key("a/x")).is_empty());
}

#[test]
fn a_refused_key_is_named_and_holds_back_no_other_key() {
    let mut sim = founder();
    let partition = |name: &str| key(name).position().partition();
    let mut names = (0..1 << 20).map(|n| format!("a/{n}"));
    let neighbour = names.find(|name| partition(name) == partition("a/bad"));
    let neighbour = neighbour.unwrap();
    put(&mut sim, 0, "a/bad", &[0; 2_000]);
    put(&mut sim, 0, &neighbour, b"fine");
    sim.config.object_bytes_max = 1_000;
    join(&mut sim);
    assert_eq!(sim.core(1).moving(), (1, 0));
    assert_eq!(siblings(&local(&mut sim, 1, &key(&neighbour))), [b"fine"]);
    for n in 0..2 {
        let named = sim.core(n).refused_keys().map(|it| it.key.clone());
        assert_eq!(named.collect::<Vec<_>>(), [key("a/bad")]);
        assert!(has_quorum(&mut sim, n, &neighbour));
    }
    assert!(!has_quorum(&mut sim, 0, "a/bad"));

    write(&mut sim, 0, "a/bad", Op::Delete, Level::All);
    sim.run_for(secs(70));
    for n in 0..2 {
        assert_eq!(sim.core(n).moving(), (0, 0));
        assert_eq!(sim.core(n).refused_keys().count(), 0);
    }
}
