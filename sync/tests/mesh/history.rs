//! Tests of deleted and overwritten values, which the replicas keep, list, collect and purge.

use std::time::Duration;

use meshwork_crdt::{Object, Op};
use meshwork_sync::{
    Config, ErasureState, HistoryOf, HistoryPage, Level, NamespaceSetting, Output, PastVersion,
    Prefix, ReadError, Space,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_bytes::ByteBuf;

use crate::claims::{key, mesh, put, siblings, write};
use crate::sim::{Sim, id, secs};

const MINUTE: Duration = secs(60);
const DAY: Duration = secs(24 * 3_600);

pub(crate) fn ask(sim: &mut Sim, n: usize, of: HistoryOf) -> Result<HistoryPage, ReadError> {
    sim.answers.clear();
    let now = sim.now;
    sim.on(n, |core| core.history(now, 7, of, secs(2)));
    sim.run_for(secs(3));
    let mut answers = sim.answers.iter();
    let answer = answers.find_map(|(node, answer)| match answer {
        Output::History { id: 7, result } if *node == n => Some(result.clone()),
        _ => None,
    });
    answer.unwrap()
}

pub(crate) fn versions(sim: &mut Sim, n: usize, name: &str) -> Vec<PastVersion> {
    let (key, before_ms) = (key(name), u64::MAX);
    ask(sim, n, HistoryOf::Key { key, before_ms })
        .unwrap()
        .versions
}

/// The values that were kept of a register, the latest first. Each says whether it was deleted.
fn kept(sim: &mut Sim, n: usize, name: &str) -> Vec<(String, bool)> {
    let versions = versions(sim, n, name).into_iter();
    let shown = |object: Option<Object>| {
        let values = siblings(&object.unwrap());
        values.concat().into_iter().map(char::from).collect()
    };
    versions
        .map(|version| (shown(version.object()), version.deleted))
        .collect()
}

fn deleted(sim: &mut Sim, n: usize, prefix: &str) -> HistoryPage {
    let prefix = Prefix::parse(prefix).unwrap();
    let after = None;
    ask(sim, n, HistoryOf::Deleted { prefix, after }).unwrap()
}

fn delete(sim: &mut Sim, n: usize, name: &str) {
    write(sim, n, name, Op::Delete, Level::Local);
}

/// Sets the time for which earlier values of a namespace are kept.
fn set(sim: &mut Sim, namespace: &str, time: Option<Duration>) {
    let wall_ms = sim.wall_ms(0);
    let setting = [NamespaceSetting::History(time)];
    sim.on(0, |core| {
        core.administer()
            .set_namespace(wall_ms, namespace, &setting)
            .unwrap();
    });
    sim.run_for(secs(1));
}

fn texts(kept: &[(&str, bool)]) -> Vec<(String, bool)> {
    let kept = kept.iter();
    kept.map(|(text, deleted)| ((*text).to_owned(), *deleted))
        .collect()
}

#[test]
fn a_deleted_value_is_kept_by_every_replica_with_its_concurrent_values() {
    let mut sim = mesh(3);
    sim.side[2] = 1;
    sim.cut();
    put(&mut sim, 0, "notes/paper", b"a");
    put(&mut sim, 2, "notes/paper", b"b");
    sim.side.fill(0);
    sim.connect_all();
    sim.run_for(secs(60));
    delete(&mut sim, 1, "notes/paper");
    sim.run_for(secs(1));
    for n in 0..3 {
        let page = ask(
            &mut sim,
            n,
            HistoryOf::Key {
                key: key("notes/paper"),
                before_ms: u64::MAX,
            },
        );
        let page = page.unwrap();
        assert!(page.silent.is_empty());
        let version = page.versions.first().unwrap();
        assert!(version.deleted);
        let mut values = siblings(&version.object().unwrap());
        values.sort();
        assert_eq!(values, [b"a", b"b"], "node {n}");
    }
    // Tombstone collection and the versions of keys do not depend on the history.
    sim.run_for(secs(600));
    let graves = |n: usize| sim.nodes[n].disk.keys(Space::Objects).len();
    assert_eq!([0, 1, 2].map(graves), [0; 3]);
    assert_eq!(versions(&mut sim, 0, "notes/paper").len(), 1);
}

#[test]
fn of_a_burst_the_first_and_the_last_states_are_kept_and_then_one_a_minute() {
    let mut sim = mesh(3);
    put(&mut sim, 0, "notes/a", b"old");
    sim.run_for(MINUTE);
    let empty = sim.nodes[0].disk.bytes(Space::Meta);
    for n in 0..100_u8 {
        put(&mut sim, usize::from(n % 3), "notes/a", &[b'0' + n % 10]);
        sim.run_for(Duration::from_millis(100));
    }
    let first = [("2", false), ("1", false), ("0", false), ("old", false)];
    let burst = kept(&mut sim, 1, "notes/a");
    assert!(burst.starts_with(&texts(&[("8", false)])) && burst.ends_with(&texts(&first)));
    let more = sim.nodes[0].disk.bytes(Space::Meta) - empty;
    assert!(more < 4_500, "a hot key costs {more} bytes");
    delete(&mut sim, 0, "notes/a");
    sim.run_for(secs(1));
    let all = [texts(&[("9", true)]), burst].concat();
    assert_eq!(kept(&mut sim, 2, "notes/a"), all);
    for _ in 0..10 {
        put(&mut sim, 0, "notes/b", b"x");
        sim.run_for(MINUTE);
    }
    assert_eq!(versions(&mut sim, 0, "notes/b").len(), 9);
    // A restart costs no state.
    put(&mut sim, 0, "notes/c", b"1");
    put(&mut sim, 0, "notes/c", b"2");
    sim.run_for(secs(1));
    for n in 0..3 {
        sim.crash(n);
        sim.start(n);
    }
    sim.connect_all();
    sim.run_for(secs(5));
    for value in *b"34567" {
        put(&mut sim, 0, "notes/c", &[value]);
        sim.run_for(secs(1));
    }
    let first = ["6", "5", "4", "3", "2", "1"].map(|it| (it, false));
    assert_eq!(kept(&mut sim, 0, "notes/c"), texts(&first));
}

#[test]
fn an_edited_value_is_kept_once_an_hour_and_when_it_is_emptied() {
    let mut sim = mesh(1);
    let edit = |sim: &mut Sim, op| write(sim, 0, "tags/a", op, Level::Local);
    for n in 0..6_u8 {
        edit(&mut sim, Op::Insert(vec![n]));
        sim.run_for(20 * MINUTE);
    }
    assert_eq!(versions(&mut sim, 0, "tags/a").len(), 2);
    for n in 0..6_u8 {
        edit(&mut sim, Op::Remove(vec![n]));
    }
    sim.run_for(secs(1));
    let versions = versions(&mut sim, 0, "tags/a");
    let last = versions.first().unwrap();
    assert!(last.deleted);
    assert_eq!(last.object().unwrap().as_set().unwrap().len(), 1);
}

#[test]
fn deleted_keys_are_listed_until_they_are_written_anew_or_their_time_is_over() {
    let mut sim = mesh(3);
    set(&mut sim, "notes", Some(60 * MINUTE));
    set(&mut sim, "notes-2", Some(60 * MINUTE));
    let names = ["notes/a", "notes/b", "notes/c", "notes-2/a"];
    for name in names {
        put(&mut sim, 0, name, b"x");
    }
    sim.run_for(secs(1));
    for name in names {
        delete(&mut sim, 1, name);
    }
    sim.run_for(secs(1));
    put(&mut sim, 2, "notes/b", b"again");
    sim.run_for(secs(1));
    let found = |sim: &mut Sim, prefix: &str| -> Vec<Vec<u8>> {
        let page = deleted(sim, 0, prefix);
        page.deleted.into_iter().map(|key| key.name).collect()
    };
    assert_eq!(found(&mut sim, "notes/"), [b"a", b"c"]);
    assert_eq!(found(&mut sim, "notes/c"), [b"c"]);
    let behind = HistoryOf::Deleted {
        prefix: Prefix::parse("notes/").unwrap(),
        after: Some(ByteBuf::from(b"a")),
    };
    let page = ask(&mut sim, 0, behind).unwrap();
    assert_eq!(page.deleted.len(), 1);
    sim.run_for(125 * MINUTE);
    assert!(found(&mut sim, "notes/").is_empty());
    assert!(versions(&mut sim, 0, "notes/a").is_empty());
    let left = |n: usize| {
        let keys = sim.nodes[n].disk.keys(Space::Meta).into_iter();
        keys.filter(|key| {
            [b"past", b"aged", b"gone"]
                .iter()
                .any(|begin| key.starts_with(*begin))
        })
        .count()
    };
    assert_eq!([0, 1, 2].map(left), [0; 3], "the records are collected");
}

#[test]
fn a_namespace_says_for_how_long_and_zero_deletes_what_is_kept() {
    let mut sim = mesh(3);
    set(&mut sim, "notes", Some(90 * MINUTE));
    put(&mut sim, 0, "notes/a", b"secret");
    sim.run_for(secs(1));
    delete(&mut sim, 0, "notes/a");
    sim.run_for(80 * MINUTE);
    assert_eq!(kept(&mut sim, 2, "notes/a"), texts(&[("secret", true)]));
    set(&mut sim, "notes", Some(Duration::ZERO));
    assert!(versions(&mut sim, 1, "notes/a").is_empty());
    sim.run_for(secs(5));
    put(&mut sim, 0, "notes/b", b"secret");
    sim.run_for(secs(1));
    delete(&mut sim, 0, "notes/b");
    sim.run_for(secs(600));
    for (n, node) in sim.nodes.iter().enumerate() {
        assert!(!node.disk.has_text(b"secret"), "node {n}");
    }
    set(&mut sim, "notes", None);
    assert_eq!(sim.core(2).policies().policy("notes").history(), None);
    let wall_ms = sim.wall_ms(0);
    let setting = [NamespaceSetting::History(None)];
    sim.on(0, |core| {
        let refused = core
            .administer()
            .set_namespace(wall_ms, "meshwork.ids", &setting);
        assert!(refused.is_err());
    });
}

#[test]
fn erasure_and_retention_remove_only_their_states_from_a_segment() {
    let (mut sim, names) = (mesh(1), ["erased", "brief", "notes"]);
    for name in names {
        let (key, old) = (format!("{name}/a"), format!("old {name}"));
        put(&mut sim, 0, &key, old.as_bytes());
        put(&mut sim, 0, &key, b"new");
    }
    set(&mut sim, "brief", Some(Duration::ZERO));
    sim.on(0, |core| {
        core.administer()
            .set_erasure("erased/", ErasureState::Erased)
            .unwrap();
    });
    sim.run_for(secs(5));
    let has = |name| sim.nodes[0].disk.has_text(format!("old {name}").as_bytes());
    assert_eq!(names.map(has), [false, false, true]);
    assert_eq!(kept(&mut sim, 0, "notes/a"), texts(&[("old notes", false)]));
}

#[test]
fn a_purge_leaves_nothing_on_the_replicas_that_answer_and_names_the_others() {
    let mut sim = mesh(3);
    put(&mut sim, 0, "notes/a", b"password");
    sim.run_for(secs(1));
    put(&mut sim, 0, "notes/a", b"x");
    sim.run_for(secs(1));
    sim.side[2] = 1;
    sim.cut();
    let purge = || HistoryOf::Purge {
        key: key("notes/a"),
    };
    let page = ask(&mut sim, 0, purge()).unwrap();
    assert_eq!((page.purged, page.silent), (1, [id(2)].into()));
    let has = |sim: &Sim, n: usize| sim.nodes[n].disk.has_text(b"password");
    assert_eq!([0, 1, 2].map(|n| has(&sim, n)), [false, false, true]);
    sim.side.fill(0);
    sim.connect_all();
    let page = ask(&mut sim, 0, purge()).unwrap();
    assert!(page.purged == 1 && page.silent.is_empty());
    assert!(!has(&sim, 2));
    assert!(versions(&mut sim, 1, "notes/a").is_empty());
}

#[test]
fn the_oldest_states_leave_where_there_are_too_many_and_overwritten_ones_before_deleted_ones() {
    let config = Config {
        history_bytes_max: 20_000,
        ..Config::default()
    };
    let mut sim = Sim::new(1, 1, config);
    sim.nodes[0].view = crate::sim::view([0]);
    sim.start(0);
    put(&mut sim, 0, "notes/deleted", b"x");
    delete(&mut sim, 0, "notes/deleted");
    for n in 0..100 {
        let name = format!("notes/{n:03}");
        put(&mut sim, 0, &name, &[b'x'; 200]);
        put(&mut sim, 0, &name, b"y");
        sim.run_for(secs(1));
    }
    put(&mut sim, 0, "notes/large", &[b'x'; 6_000]);
    put(&mut sim, 0, "notes/large", b"y");
    sim.run_for(secs(60));
    assert_eq!(kept(&mut sim, 0, "notes/deleted"), texts(&[("x", true)]));
    assert!(versions(&mut sim, 0, "notes/000").is_empty());
    assert_eq!(versions(&mut sim, 0, "notes/099").len(), 1);
    assert!(versions(&mut sim, 0, "notes/large").is_empty());
}

#[test]
fn a_long_value_comes_whole_only_when_it_is_asked_for() {
    let mut sim = mesh(3);
    let long = vec![b'x'; 100_000];
    put(&mut sim, 0, "notes/long", &long);
    sim.run_for(secs(1));
    delete(&mut sim, 0, "notes/long");
    sim.run_for(secs(1));
    let listed = versions(&mut sim, 1, "notes/long").remove(0);
    assert!(listed.object().is_none() && listed.bytes > 100_000);
    let (key, id) = (key("notes/long"), listed.id);
    let page = ask(&mut sim, 1, HistoryOf::Version { key, id }).unwrap();
    let object = page.versions.first().unwrap().object().unwrap();
    assert_eq!(siblings(&object), [long]);
}

#[test]
fn a_node_that_has_just_joined_asks_the_members_that_it_reaches() {
    let mut sim = Sim::new(1, 3, Config::default());
    for n in 0..2 {
        sim.nodes[n].view = crate::sim::view([0, 1]);
        sim.start(n);
    }
    sim.connect(0, 1);
    sim.run_for(secs(2));
    put(&mut sim, 0, "notes/a", b"x");
    sim.run_for(secs(1));
    delete(&mut sim, 0, "notes/a");
    sim.run_for(secs(1));
    sim.nodes[2].view = crate::sim::view([2]);
    sim.start(2);
    let notes = || HistoryOf::Deleted {
        prefix: Prefix::parse("notes/").unwrap(),
        after: None,
    };
    assert_eq!(ask(&mut sim, 2, notes()), Err(ReadError::NotHere));
    sim.connect(0, 2);
    assert_eq!(deleted(&mut sim, 2, "notes/").deleted.len(), 1);
    assert_eq!(kept(&mut sim, 2, "notes/a"), texts(&[("x", true)]));
}

#[test]
fn thirty_days_are_kept_where_nothing_else_is_said() {
    let mut sim = Sim::new(1, 1, Config::default());
    sim.nodes[0].view = crate::sim::view([0]);
    sim.start(0);
    put(&mut sim, 0, "notes/a", b"x");
    delete(&mut sim, 0, "notes/a");
    sim.run_for(29 * DAY);
    assert_eq!(kept(&mut sim, 0, "notes/a"), texts(&[("x", true)]));
    sim.run_for(DAY);
    assert!(versions(&mut sim, 0, "notes/a").is_empty());
}

#[test]
#[ignore = "long"]
fn kept_states_of_a_long_set_stay_the_same_through_splits_crashes_and_tight_disks() {
    for seed in 0..3 {
        let (mut sim, mut rng) = (mesh(3), ChaCha8Rng::seed_from_u64(seed));
        let mut known = std::collections::BTreeMap::new();
        for step in 0..40 {
            let n = rng.random_range(0..3);
            match rng.random_range(0..8) {
                0 => {
                    sim.crash(n);
                    sim.start(n);
                }
                1 => sim.disconnect(n, (n + 1) % 3),
                2 | 3 => sim.nodes.iter().for_each(|it| it.disk.leave_room(100_000)),
                _ => sim.run_for(60 * MINUTE),
            }
            let op = match rng.random_range(0..12) {
                0 => Op::Delete,
                1..4 => Op::Remove(vec![rng.random_range(0..=step); 9_000]),
                _ => Op::Insert(vec![step; 9_000]),
            };
            write(&mut sim, n, "a/set", op, Level::Local);
            sim.run_for(secs(1));
            sim.nodes.iter().for_each(|it| it.disk.make_room());
            sim.connect_all();
            for listed in versions(&mut sim, n, "a/set") {
                known.entry(listed.id).or_insert(None);
            }
            for (id, first) in &mut known {
                let of = HistoryOf::Version {
                    key: key("a/set"),
                    id: *id,
                };
                let state = ask(&mut sim, n, of).unwrap().versions.pop();
                let state =
                    state.unwrap_or_else(|| panic!("seed {seed} loses a state in step {step}"));
                assert_eq!(*first.get_or_insert(state.object.clone()), state.object);
            }
        }
        assert!(known.len() > 10);
    }
}
