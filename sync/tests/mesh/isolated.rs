//! Tests of a mesh with three replicas, one of which is cut off.

use meshwork_crdt::Op;
use meshwork_sync::{Config, Key, Level, Listed, Output, ReadError, Space, WriteError};

use crate::gathered;
use crate::offline::{self, name, read, sum, write};
use crate::sim::{Sim, id, read_of, secs, view, write_of};

/// The node that is cut off.
const ALONE: usize = 2;

fn mesh() -> Sim {
    let mut sim = Sim::connected(1, 3, meshwork_sync::Config::default());
    sim.run_for(secs(5));
    sim
}

fn cut_off(sim: &mut Sim) {
    sim.side[ALONE] = 1;
    sim.cut();
}

fn connect(sim: &mut Sim) {
    sim.side.fill(0);
    sim.connect_all();
}

pub(crate) fn list(sim: &mut Sim, n: usize, level: Level) -> Listed {
    gathered::list(sim, n, "alerts/", level)
}

#[test]
fn an_isolated_replica_says_what_its_answers_are_worth() {
    let mut sim = mesh();
    write(&mut sim, 0, &name(0), Op::Add(1), Level::All).unwrap();
    let found = read(&mut sim, ALONE, &name(0), Level::Any).unwrap();
    assert_eq!((sum(&found.object), found.stale), (1, false));
    let nothing = read(&mut sim, ALONE, &name(9), Level::Any).unwrap();
    assert!(nothing.object.is_empty() && !nothing.stale);
    assert!(!list(&mut sim, ALONE, Level::Any).stale);
    let done = write(&mut sim, ALONE, &name(0), Op::Add(1), Level::Any).unwrap();
    assert_eq!(done.acknowledged, 1);
    sim.run_for(secs(1));

    cut_off(&mut sim);
    write(&mut sim, 0, &name(0), Op::Add(1), Level::Quorum).unwrap();
    write(&mut sim, 0, &name(1), Op::Add(1), Level::Quorum).unwrap();
    for level in [Level::Any, Level::Local, Level::One] {
        let found = read(&mut sim, ALONE, &name(0), level).unwrap();
        assert_eq!((sum(&found.object), found.stale), (2, true), "{level}");
    }
    for level in [Level::Any, Level::One] {
        let unseen = read(&mut sim, ALONE, &name(1), level);
        assert_eq!(unseen, Err(ReadError::NotHere), "{level}");
    }
    let own = read(&mut sim, ALONE, &name(1), Level::Local).unwrap();
    assert!(own.object.is_empty() && own.stale);
    let listed = list(&mut sim, ALONE, Level::Any);
    assert!(listed.stale && listed.names.len() == 1);
    let alone = write(&mut sim, ALONE, &name(0), Op::Add(1), Level::Any).unwrap();
    assert_eq!(alone.acknowledged, 0, "no other node has it");
    // The two other replicas are a majority.
    for n in [0, 1] {
        assert!(!read(&mut sim, n, &name(0), Level::Any).unwrap().stale);
        assert!(!read(&mut sim, n, &name(7), Level::Any).unwrap().stale);
        assert!(!list(&mut sim, n, Level::Any).stale);
    }
}

#[test]
fn a_removal_of_what_an_isolated_replica_has_not_seen_is_refused() {
    let mut sim = mesh();
    let insert = |element: &str| Op::Insert(element.into());
    write(&mut sim, 0, &name(0), insert("seen"), Level::All).unwrap();
    cut_off(&mut sim);
    write(&mut sim, 0, &name(0), insert("late"), Level::Quorum).unwrap();
    write(&mut sim, 0, &name(1), insert("late"), Level::Quorum).unwrap();
    for (key, op) in [(0, Op::Remove(b"late".to_vec())), (1, Op::Delete)] {
        let refused = write(&mut sim, ALONE, &name(key), op, Level::Any);
        assert_eq!(refused, Err(WriteError::NotHere));
    }
    let remove = Op::Remove(b"seen".to_vec());
    write(&mut sim, ALONE, &name(0), remove, Level::Any).unwrap();
    connect(&mut sim);
    sim.run_for(secs(10));
    let found = read(&mut sim, 0, &name(0), Level::Quorum).unwrap();
    let left: Vec<_> = found.object.as_set().unwrap().iter().cloned().collect();
    assert_eq!(left, [b"late".to_vec()]);
}

#[test]
fn a_replica_that_is_back_shows_nothing_old_as_current() {
    let mut sim = mesh();
    write(&mut sim, 0, &name(0), Op::Add(1), Level::All).unwrap();
    cut_off(&mut sim);
    write(&mut sim, 0, &name(0), Op::Add(1), Level::Quorum).unwrap();
    write(&mut sim, 0, &name(1), Op::Add(1), Level::Quorum).unwrap();
    sim.run_for(secs(1));
    // The coordinator, which has deltas for the isolated replica, is offline.
    sim.crash(0);
    connect(&mut sim);
    for (key, value) in [(0, 2), (1, 1)] {
        let found = read(&mut sim, ALONE, &name(key), Level::Any).unwrap();
        assert_eq!((sum(&found.object), found.stale), (value, false));
    }
    sim.run_for(secs(10));
    let partition = name(0).position().partition();
    assert!((1..3).all(|n| sim.core(n).is_current(partition)));
}

#[test]
fn a_request_waits_for_replicas_for_as_long_as_it_was_given() {
    let mut sim = mesh();
    write(&mut sim, 0, &name(0), Op::Insert(b"a".to_vec()), Level::All).unwrap();
    sim.crash(ALONE);
    sim.start(ALONE);
    let timeout = secs(20);
    for (request, level) in (1..).zip([Level::One, Level::Quorum, Level::All]) {
        sim.write(
            ALONE,
            request,
            write_of(name(1), Op::Add(1), level, timeout),
        );
        sim.read(ALONE, 10 + request, read_of(name(0), level, timeout));
    }
    sim.write(
        ALONE,
        20,
        write_of(name(2), Op::Delete, Level::Any, timeout),
    );
    sim.run_for(secs(2));
    connect(&mut sim);
    sim.run_for(secs(3));
    let mut done = Vec::new();
    for (_, output) in std::mem::take(&mut sim.answers) {
        match output {
            Output::Written { id, result } => done.push((id, result.is_ok())),
            Output::Found { id, result } => done.push((id, result.is_ok())),
            _ => {}
        }
    }
    done.sort_unstable();
    let expected = [1, 2, 3, 11, 12, 13, 20].map(|id| (id, true));
    assert_eq!(done, expected);
}

/// A program that works offline does not wait for each missing key.
#[test]
fn a_node_that_has_been_offline_for_long_answers_at_once() {
    let mut sim = mesh();
    cut_off(&mut sim);
    sim.run_for(secs(60));
    let read = |timeout| read_of(Key::parse("notes/none").unwrap(), Level::Any, timeout);
    sim.answers.clear();
    sim.read(ALONE, 1, read(secs(5)));
    sim.read(ALONE, 2, read(secs(20)));
    let refused = |id| Output::Found {
        id,
        result: Err(ReadError::NotHere),
    };
    assert_eq!(sim.outputs_of(ALONE, &refused(1)), 1);
    assert_eq!(sim.outputs_of(ALONE, &refused(2)), 0);
    sim.run_for(secs(21));
    assert_eq!(sim.outputs_of(ALONE, &refused(2)), 1);
}

#[test]
fn an_answer_from_a_replica_that_is_cut_off_says_that_it_may_be_old() {
    let mut sim = offline::mesh(Config::default());
    sim.run_for(secs(5));
    let (key, placement) = (name(0), sim.core(0).placement());
    let replicas = placement.replicas(key.position().partition());
    let (held, others): (Vec<usize>, Vec<usize>) = (0..6).partition(|n| replicas.contains(&id(*n)));
    write(&mut sim, held[0], &key, Op::Add(1), Level::All).unwrap();
    let asker = others[0];
    for (is_cut_off, shown) in [(false, 1), (true, 1), (false, 2)] {
        for n in [held[1], asker] {
            sim.side[n] = u32::from(is_cut_off);
        }
        sim.cut();
        sim.connect_all();
        sim.run_for(secs(40));
        if is_cut_off {
            write(&mut sim, held[0], &key, Op::Add(1), Level::Quorum).unwrap();
        }
        for level in [Level::One, Level::Any] {
            let found = read(&mut sim, asker, &key, level).unwrap();
            let expected = (shown, is_cut_off);
            assert_eq!((sum(&found.object), found.stale), expected, "{level}");
        }
    }
}

#[test]
fn a_listing_from_a_replica_that_is_cut_off_says_that_it_may_be_old() {
    const ASKER: usize = 3;
    let mut sim = Sim::new(1, 4, Config::default());
    (0..4).for_each(|n| sim.set_view(n, view(0..3)));
    (0..4).for_each(|n| sim.start(n));
    sim.connect_all();
    sim.run_for(secs(40));
    write(&mut sim, 0, &name(0), Op::Add(1), Level::All).unwrap();
    for is_cut_off in [false, true, false] {
        for n in [ALONE, ASKER] {
            sim.side[n] = u32::from(is_cut_off);
        }
        sim.cut();
        sim.connect_all();
        sim.run_for(secs(40));
        for level in [Level::One, Level::Any] {
            let listed = list(&mut sim, ASKER, level);
            assert_eq!(
                (listed.names.len(), listed.stale),
                (1, is_cut_off),
                "{level}"
            );
        }
    }
}

#[test]
fn a_damaged_key_is_not_absent_because_an_isolated_replica_lacks_it() {
    let mut sim = mesh();
    cut_off(&mut sim);
    // The outbox with the delta for the isolated replica is on the node that stays down.
    write(&mut sim, 1, &name(0), Op::Add(1), Level::Quorum).unwrap();
    sim.crash(0);
    sim.crash(1);
    sim.nodes[0].disk.damage(Space::Objects, 0).unwrap();
    sim.start(0);
    connect(&mut sim);
    let found = read(&mut sim, 0, &name(0), Level::Any);
    assert_eq!(found.map(|found| found.object), Err(ReadError::Damaged));
}
