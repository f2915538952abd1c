//! Tests of keys that expire. They are hidden in time, deleted from every disk, and never expire
//! too early because of a wrong clock.

use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_sync::{Config, Expires, KeyChange, Level, Lifetime, Output, Prefix, stored_object};

use crate::chaos::local;
use crate::claims::{key, mesh, put, siblings, write};
use crate::gathered::list;
use crate::offline;
use crate::sim::{Sim, secs, view};

const DAY: Duration = secs(24 * 3_600);

fn lifetime(time: Duration) -> Lifetime {
    Lifetime::new(time).unwrap()
}

fn put_for(sim: &mut Sim, n: usize, name: &str, value: &[u8], time: Duration) {
    write_for(sim, n, name, Op::Put(value.to_vec()), time);
}

pub(crate) fn write_for(sim: &mut Sim, n: usize, name: &str, op: Op, time: Duration) {
    let change = KeyChange {
        key: key(name),
        work: op.into(),
        expires: Expires::After(lifetime(time)),
        level: Level::Local,
        timeout: secs(2),
    };
    sim.write(n, 1, change);
}

/// Whether a node's disk contains a value under a key, even if it is hidden.
fn is_on_disk(sim: &Sim, n: usize, name: &str) -> bool {
    let found = stored_object(&*sim.nodes[n].disk, &key(name).position());
    found.unwrap().is_some_and(|(_, object)| object.has_value())
}

fn shown(sim: &mut Sim, n: usize, name: &str) -> Vec<Vec<u8>> {
    siblings(&local(sim, n, &key(name)))
}

fn listed(sim: &mut Sim, n: usize, namespace: &str) -> Vec<Vec<u8>> {
    let until = sim.now + secs(2);
    let listed = list(sim, n, namespace, Level::All);
    sim.run_until(until);
    listed.names
}

#[test]
fn a_key_is_hidden_when_it_expires_and_soon_gone_from_every_disk() {
    let mut sim = mesh(3);
    put_for(&mut sim, 1, "sessions/a", b"ann", secs(30));
    put(&mut sim, 1, "sessions/b", b"bob");
    sim.run_for(secs(20));
    for n in 0..3 {
        assert_eq!(shown(&mut sim, n, "sessions/a"), [b"ann"], "node {n}");
    }
    assert_eq!(listed(&mut sim, 0, "sessions/").len(), 2);
    sim.run_for(secs(10));
    for n in 0..3 {
        assert!(shown(&mut sim, n, "sessions/a").is_empty(), "node {n}");
        assert!(is_on_disk(&sim, n, "sessions/a"), "clocks may differ");
    }
    assert_eq!(listed(&mut sim, 0, "sessions/"), [b"b"]);
    sim.run_for(secs(90));
    for n in 0..3 {
        assert!(!is_on_disk(&sim, n, "sessions/a"), "node {n}");
        assert!(is_on_disk(&sim, n, "sessions/b"), "node {n}");
    }
    let deleted: u64 = (0..3).map(|n| sim.core(n).counts().expired).sum();
    assert_eq!(deleted, 1, "one does it for all");
}

#[test]
fn watchers_on_every_node_hear_of_a_deadline_when_it_passes() {
    let mut sim = mesh(5);
    let prefix = Prefix::parse("here/").unwrap();
    for n in 0..5 {
        sim.on(n, |core| core.watch(prefix.clone()));
    }
    sim.run_for(secs(1));
    put_for(&mut sim, 0, "here/ann", b"yes", secs(30));
    put(&mut sim, 0, "here/stays", b"yes");
    sim.run_for(secs(28));
    sim.answers.clear();
    sim.run_for(secs(4));
    for n in 0..5 {
        let told = sim.answers.iter().filter(|(at, _)| *at == n);
        let keys = told.filter_map(|(_, output)| match output {
            Output::Changed { key, .. } => Some(key.to_string()),
            _ => None,
        });
        assert_eq!(keys.collect::<Vec<_>>(), ["here/ann"], "node {n}");
    }
}

#[test]
fn a_later_write_lets_a_key_stay_and_one_on_what_expired_begins_anew() {
    let mut sim = mesh(3);
    put_for(&mut sim, 0, "a/stays", b"old", secs(10));
    put_for(&mut sim, 0, "a/again", b"old", secs(10));
    sim.run_for(secs(2));
    put(&mut sim, 1, "a/stays", b"new");
    sim.run_for(secs(20));
    write(&mut sim, 2, "a/again", Op::Add(2), Level::Local);
    sim.run_for(secs(600));
    for n in 0..3 {
        assert_eq!(shown(&mut sim, n, "a/stays"), [b"new"], "node {n}");
        let sum = offline::sum(&local(&mut sim, n, &key("a/again")));
        assert_eq!(sum, 2, "node {n}");
    }
}

#[test]
fn what_was_written_at_the_same_time_survives() {
    let mut sim = mesh(3);
    put_for(&mut sim, 0, "a/a", b"old", secs(60));
    sim.run_for(secs(2));
    sim.side[2] = 1;
    sim.cut();
    put(&mut sim, 2, "a/a", b"new");
    sim.run_for(secs(300));
    assert!(!is_on_disk(&sim, 0, "a/a") && is_on_disk(&sim, 2, "a/a"));
    sim.side.fill(0);
    sim.connect_all();
    sim.run_for(secs(60));
    for n in 0..3 {
        assert_eq!(shown(&mut sim, n, "a/a"), [b"new"], "node {n}");
    }
}

#[test]
fn a_clock_that_is_a_day_ahead_takes_nothing_away_too_early() {
    for ahead in 0..3 {
        let mut sim = Sim::new(1, 3, Config::default());
        sim.nodes[ahead].clock_ahead = DAY;
        (0..3).for_each(|n| sim.start(n));
        sim.connect_all();
        // After a start, the nodes compare their clocks with the first messages.
        sim.run_for(secs(65));
        for n in 0..3 {
            put_for(&mut sim, n, &format!("a/{n}"), b"x", secs(600));
        }
        sim.run_for(secs(590));
        for n in 0..3 {
            for name in ["a/0", "a/1", "a/2"] {
                let case = format!("clock {ahead} is wrong: {name} at node {n}");
                assert_eq!(shown(&mut sim, n, name), [b"x"], "{case}");
            }
        }
        sim.run_for(secs(300));
        for n in 0..3 {
            for name in ["a/0", "a/1", "a/2"] {
                let case = format!("clock {ahead} is wrong: {name} at node {n}");
                assert!(!is_on_disk(&sim, n, name), "{case}");
            }
        }
    }
}

#[test]
fn a_quorum_write_right_after_a_start_waits_for_the_time_of_a_peer() {
    let mut sim = Sim::new(1, 3, Config::default());
    // Node 0 starts with the time of yesterday.
    (1..3).for_each(|n| sim.nodes[n].clock_ahead = DAY);
    (0..3).for_each(|n| sim.start(n));
    sim.connect_all();
    sim.run_for(secs(65));
    sim.crash(0);
    sim.start(0);
    sim.connect_all();
    let change = KeyChange {
        key: key("a/a"),
        work: Op::Put(b"x".to_vec()).into(),
        expires: Expires::After(lifetime(secs(600))),
        level: Level::Quorum,
        timeout: secs(2),
    };
    sim.write(0, 1, change);
    sim.run_for(secs(300));
    for n in 0..3 {
        assert_eq!(shown(&mut sim, n, "a/a"), [b"x"], "node {n}");
    }
}

#[test]
fn a_node_that_is_alone_hides_and_waits_for_another_clock() {
    let mut sim = mesh(3);
    put_for(&mut sim, 0, "a/a", b"x", secs(60));
    sim.run_for(secs(2));
    sim.crash(0);
    sim.nodes[0].clock_ahead = DAY;
    sim.start(0);
    // The node checks its clock when it receives a request.
    put(&mut sim, 0, "a/b", b"y");
    sim.run_for(secs(30));
    assert!(shown(&mut sim, 0, "a/a").is_empty());
    assert!(is_on_disk(&sim, 0, "a/a"));
    sim.connect_all();
    sim.run_for(secs(1));
    put(&mut sim, 0, "a/b", b"z");
    sim.run_for(secs(1));
    assert_eq!(shown(&mut sim, 0, "a/a"), [b"x"], "no trace is left");
    sim.run_for(secs(300));
    assert!((0..3).all(|n| !is_on_disk(&sim, n, "a/a")));
}

#[test]
fn a_namespace_lets_its_keys_expire_on_whichever_node_they_are_written() {
    let mut sim = mesh(3);
    let wall_ms = sim.wall_ms(0);
    let hour = Some(lifetime(secs(3_600)));
    sim.on(0, |core| {
        core.administer()
            .set_lifetime(wall_ms, "logs", hour)
            .unwrap()
    });
    sim.run_for(secs(1));
    assert_eq!(sim.core(2).policies().policy("logs").lifetime(), hour);
    put(&mut sim, 2, "logs/a", b"x");
    let stays = KeyChange {
        key: key("logs/b"),
        work: Op::Put(b"y".to_vec()).into(),
        expires: Expires::Never,
        level: Level::Local,
        timeout: secs(2),
    };
    sim.write(1, 1, stays);
    write(&mut sim, 1, "logs/none", Op::Delete, Level::Local);
    sim.run_for(secs(3_500));
    assert_eq!(listed(&mut sim, 0, "logs/").len(), 2);
    sim.run_for(secs(400));
    assert_eq!(listed(&mut sim, 0, "logs/"), [b"b"]);
    assert!((0..3).all(|n| !is_on_disk(&sim, n, "logs/a")));
    sim.on(1, |core| {
        core.administer()
            .set_lifetime(wall_ms, "logs", None)
            .unwrap()
    });
    sim.run_for(secs(1));
    assert_eq!(sim.core(0).policies().policy("logs").lifetime(), None);
    let wrong = sim.core(0).policies().policy("none");
    assert!(wrong.lifetime().is_none());
}

#[test]
fn a_copy_on_a_node_that_is_no_replica_goes_too() {
    let mut sim = offline::mesh(offline::config());
    let elsewhere = |name: &str| !sim.holds(5, &key(name));
    let names = (0..).map(|n| format!("alerts/{n}"));
    let name = names.into_iter().find(|name| elsewhere(name)).unwrap();
    put_for(&mut sim, 5, &name, b"x", secs(120));
    sim.run_for(secs(60));
    assert_eq!(shown(&mut sim, 5, &name), [b"x"]);
    sim.run_for(secs(300));
    sim.side[5] = 1;
    sim.cut();
    for n in 0..6 {
        assert!(!is_on_disk(&sim, n, &name), "node {n}");
    }
    let seen = offline::read(&mut sim, 5, &key(&name), Level::Local);
    assert!(seen.is_err(), "the copy that rested here is dropped");
}

#[test]
fn one_node_by_itself_lets_keys_go() {
    let mut sim = Sim::new(1, 1, Config::default());
    sim.nodes[0].view = view([0]);
    sim.start(0);
    put_for(&mut sim, 0, "a/a", b"x", secs(1));
    sim.run_for(secs(100));
    assert!(!is_on_disk(&sim, 0, "a/a"));
}

#[test]
fn a_counter_that_is_renewed_during_a_split_keeps_its_sum() {
    let mut sim = mesh(3);
    for name in ["a/renewed", "a/idle"] {
        write_for(&mut sim, 0, name, Op::Add(5), secs(30));
    }
    sim.run_for(secs(10));
    (1..3).for_each(|n| sim.disconnect(0, n));
    write_for(&mut sim, 0, "a/renewed", Op::Add(1), DAY);
    sim.run_for(secs(600));
    sim.connect_all();
    sim.run_for(secs(900));
    for n in 0..3 {
        assert_eq!(offline::sum(&local(&mut sim, n, &key("a/renewed"))), 6);
        assert!(!is_on_disk(&sim, n, "a/idle"));
    }
}

#[test]
fn a_counter_that_an_offline_member_without_a_replica_renews_keeps_its_sum() {
    let mut sim = offline::mesh(Config::default());
    let names = (0..).map(|n| format!("a/{n}"));
    let names = Vec::from_iter(names.filter(|it| !sim.holds(5, &key(it))).take(2));
    for name in &names {
        write_for(&mut sim, 5, name, Op::Add(5), secs(30));
    }
    sim.run_for(secs(10));
    offline::cut_off(&mut sim);
    write_for(&mut sim, 5, &names[0], Op::Add(1), DAY);
    sim.run_for(secs(600));
    sim.side.fill(0);
    sim.connect_all();
    sim.run_for(secs(900));
    for n in 0..6 {
        let found = offline::read(&mut sim, n, &key(&names[0]), Level::All).unwrap();
        assert_eq!(offline::sum(&found.object), 6);
        assert!(!is_on_disk(&sim, n, &names[1]));
    }
}

#[test]
fn an_expired_counter_of_a_linked_namespace_waits_a_week_for_a_renewal() {
    let mut sim = mesh(1);
    sim.on(0, |core| core.administer().recall_deleted("a"));
    write_for(&mut sim, 0, "a/sum", Op::Add(5), secs(30));
    put_for(&mut sim, 0, "a/text", b"v", secs(30));
    sim.run_for(7 * DAY);
    assert!(is_on_disk(&sim, 0, "a/sum") && !is_on_disk(&sim, 0, "a/text"));
    assert!(!local(&mut sim, 0, &key("a/sum")).has_value());
    sim.run_for(secs(600));
    assert!(!is_on_disk(&sim, 0, "a/sum"));
}
