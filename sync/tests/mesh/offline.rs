//! Tests of reads and writes on a node that holds few of the keys and is often offline.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{Object, Op};
use meshwork_sync::{
    Config, Found, Key, Level, Output, ReadError, StoreFailure, WriteError, Written,
};
use proptest::prelude::*;

use crate::sim::{Sim, read_of, secs, view, write_of};

/// The node that is often offline.
pub(crate) const DEVICE: usize = 5;

pub(crate) fn config() -> Config {
    Config {
        stray_idle: secs(10),
        ..Config::default()
    }
}

/// Six connected nodes with three complete copies of each key.
pub(crate) fn mesh(config: Config) -> Sim {
    mesh_of_seed(1, config)
}

pub(crate) fn mesh_of_seed(seed: u64, config: Config) -> Sim {
    let mut sim = Sim::connected(seed, 6, config);
    sim.run_for(secs(3));
    sim
}

pub(crate) fn cut_off(sim: &mut Sim) {
    sim.side[DEVICE] = 1;
    sim.cut();
}

pub(crate) fn join_again(sim: &mut Sim) {
    sim.side.fill(0);
    sim.connect_all();
}

pub(crate) fn name(n: usize) -> Key {
    Key::parse(&format!("alerts/{n}")).unwrap()
}

/// Returns the answer to a request, which has to arrive before its deadline.
fn answer(sim: &mut Sim, request: u64) -> Output {
    let step = std::time::Duration::from_millis(100);
    sim.await_output(step, 26, |output| match output {
        Output::Found { id, .. } | Output::Written { id, .. } if *id == request => {
            Some(output.clone())
        }
        _ => None,
    })
}

pub(crate) fn read(sim: &mut Sim, n: usize, key: &Key, level: Level) -> Result<Found, ReadError> {
    sim.read(n, 7, read_of(key.clone(), level, secs(2)));
    match answer(sim, 7) {
        Output::Found { result, .. } => result,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn write(
    sim: &mut Sim,
    n: usize,
    key: &Key,
    op: Op,
    level: Level,
) -> Result<Written, WriteError> {
    sim.write(n, 8, write_of(key.clone(), op, level, secs(2)));
    match answer(sim, 8) {
        Output::Written { result, .. } => result,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn sum(object: &Object) -> i128 {
    object.as_counter().map_or(0, |counter| counter.value())
}

pub(crate) fn elements(object: &Object) -> BTreeSet<Vec<u8>> {
    let set = object.as_set();
    set.map_or_else(BTreeSet::new, |set| set.iter().cloned().collect())
}

#[test]
fn what_a_device_wrote_or_read_it_has_when_it_is_alone() {
    let mut sim = mesh(config());
    for n in 0..20 {
        write(&mut sim, DEVICE, &name(n), Op::Add(1), Level::Any).unwrap();
        write(&mut sim, 0, &name(100 + n), Op::Add(2), Level::All).unwrap();
        assert_eq!(
            read(&mut sim, DEVICE, &name(100 + n), Level::Any).map(|found| sum(&found.object)),
            Ok(2)
        );
        let nothing = read(&mut sim, DEVICE, &name(200 + n), Level::Any).unwrap();
        assert!(nothing.object.is_empty() && !nothing.stale);
    }
    for restarts in [false, true] {
        sim.run_for(secs(120));
        cut_off(&mut sim);
        if restarts {
            sim.crash(DEVICE);
            sim.start(DEVICE);
        }
        for level in [Level::Any, Level::Local] {
            for n in 0..20 {
                let own = read(&mut sim, DEVICE, &name(n), level).unwrap();
                assert_eq!(sum(&own.object), 1, "{n} at {level}, restarted: {restarts}");
                let others = read(&mut sim, DEVICE, &name(100 + n), level).unwrap();
                assert_eq!(sum(&others.object), 2);
                assert!(own.stale && others.stale);
                // A replica does not store the result of reading a missing key, because other nodes
                // may have written it since.
                match read(&mut sim, DEVICE, &name(200 + n), level) {
                    Ok(nothing) => assert!(nothing.object.is_empty() && nothing.stale),
                    Err(error) => assert_eq!(error, ReadError::NotHere),
                }
            }
        }
        join_again(&mut sim);
    }
    // Cached copies take no part in anti-entropy.
    sim.run_for(secs(60));
    let compared = sim.core(DEVICE).counts().differences;
    sim.run_for(secs(300));
    assert_eq!(sim.core(DEVICE).counts().differences, compared);
}

#[test]
fn what_a_device_removes_alone_is_gone_when_it_is_back() {
    let mut sim = mesh(config());
    let open = || b"window open".to_vec();
    for n in 0..20 {
        write(&mut sim, DEVICE, &name(n), Op::Insert(open()), Level::Local).unwrap();
        // Another node has written these keys, and the device has read them.
        write(&mut sim, 1, &name(20 + n), Op::Insert(open()), Level::All).unwrap();
        read(&mut sim, DEVICE, &name(20 + n), Level::Any).unwrap();
        // Another node has written these keys, and the device has never read them.
        write(&mut sim, 1, &name(40 + n), Op::Insert(open()), Level::All).unwrap();
    }
    sim.run_for(secs(120));
    cut_off(&mut sim);
    let mut refused = 0;
    for n in 0..60 {
        let op = [Op::Remove(open()), Op::Delete][n % 2].clone();
        match write(&mut sim, DEVICE, &name(n), op, Level::Any) {
            Ok(_) => {}
            Err(WriteError::NotHere) if n >= 40 => refused += 1,
            other => panic!("{n}: {other:?}"),
        }
    }
    assert!(refused > 0, "some are placed elsewhere");
    join_again(&mut sim);
    sim.run_for(secs(60));
    let mut still = 0;
    for n in 0..60 {
        let found = read(&mut sim, 0, &name(n), Level::Quorum).unwrap();
        still += usize::from(!elements(&found.object).is_empty());
    }
    assert_eq!(
        still, refused,
        "all that was acknowledged holds, and nothing else is gone"
    );
}

#[test]
fn what_is_not_here_is_said_to_be_not_here_and_can_be_written_to() {
    let mut sim = mesh(config());
    for n in 0..20 {
        write(&mut sim, 0, &name(n), Op::Add(5), Level::All).unwrap();
    }
    cut_off(&mut sim);
    let is_here = |sim: &Sim, n: usize| sim.holds(DEVICE, &name(n));
    for n in 0..20 {
        let key = name(n);
        let found = read(&mut sim, DEVICE, &key, Level::Any);
        if is_here(&sim, n) {
            assert_eq!(
                found.map(|found| (sum(&found.object), found.stale)),
                Ok((5, true))
            );
            continue;
        }
        assert_eq!(found, Err(ReadError::NotHere));
        assert_eq!(
            read(&mut sim, DEVICE, &key, Level::Local),
            Err(ReadError::NotHere)
        );
        let one = read(&mut sim, DEVICE, &key, Level::One);
        assert!(matches!(one, Err(ReadError::Unavailable { .. })), "{one:?}");
        let one = write(&mut sim, DEVICE, &key, Op::Add(1), Level::One);
        assert!(
            matches!(one, Err(WriteError::Unavailable { .. })),
            "{one:?}"
        );
        for op in [
            Op::Delete,
            Op::Withdraw(1),
            Op::RemoveElement(meshwork_crdt::Dot::new(
                meshwork_crdt::ReplicaId::from_bytes([9; 8]),
                1,
            )),
        ] {
            let refused = write(&mut sim, DEVICE, &key, op, Level::Any);
            assert_eq!(refused, Err(WriteError::NotHere));
        }
        let kept = write(&mut sim, DEVICE, &key, Op::Add(1), Level::Any).unwrap();
        assert_eq!(kept.acknowledged, 0);
        assert_eq!(
            read(&mut sim, DEVICE, &key, Level::Any).map(|found| found.stale),
            Ok(true)
        );
    }
    join_again(&mut sim);
    sim.run_for(secs(60));
    // Keys that were written without reading them are complete by now.
    cut_off(&mut sim);
    for n in (0..20).filter(|n| !is_here(&sim, *n)).collect::<Vec<_>>() {
        let found = read(&mut sim, DEVICE, &name(n), Level::Any).unwrap();
        assert_eq!(sum(&found.object), 6);
    }
}

#[test]
fn copies_take_no_more_room_than_they_may_and_the_oldest_leave() {
    let mut sim = mesh(Config {
        copies_bytes_max: 20_000,
        ..config()
    });
    for n in 0..200 {
        write(&mut sim, 0, &name(n), Op::Put(vec![7; 300]), Level::All).unwrap();
    }
    for n in 0..200 {
        read(&mut sim, DEVICE, &name(n), Level::Any).unwrap();
        read(&mut sim, DEVICE, &name(0), Level::Any).unwrap();
    }
    sim.run_for(secs(5));
    cut_off(&mut sim);
    let elsewhere = |sim: &Sim, n: &usize| !sim.holds(DEVICE, &name(*n));
    let away: Vec<usize> = (0..200).filter(|n| elsewhere(&sim, n)).collect();
    let mut here = Vec::new();
    for n in &away {
        here.extend(
            read(&mut sim, DEVICE, &name(*n), Level::Any)
                .ok()
                .map(|_| *n),
        );
    }
    assert!((15..40).contains(&here.len()), "{}", here.len());
    let often = away.first().filter(|first| **first == 0);
    let latest = away.iter().rev().take(here.len() - often.iter().count());
    let expected: BTreeSet<usize> = latest.chain(often).copied().collect();
    assert_eq!(here.into_iter().collect::<BTreeSet<_>>(), expected);
}

#[test]
fn a_restored_node_shows_what_it_has_and_says_that_it_may_be_old() {
    let mut sim = Sim::connected(1, 2, config());
    sim.run_for(secs(3));
    write(&mut sim, 0, &name(0), Op::Add(3), Level::All).unwrap();
    sim.run_for(secs(1));
    for n in 0..2 {
        sim.crash(n);
        sim.restore(n);
    }
    sim.start(0);
    let found = read(&mut sim, 0, &name(0), Level::Any).unwrap();
    assert_eq!((sum(&found.object), found.stale), (3, true));
    let one = read(&mut sim, 0, &name(0), Level::One);
    assert!(matches!(one, Err(ReadError::Timeout { .. })), "{one:?}");
    sim.start(1);
    sim.connect_all();
    sim.run_for(secs(5));
    let found = read(&mut sim, 0, &name(0), Level::Any).unwrap();
    assert_eq!((sum(&found.object), found.stale), (3, false));
    // The node is the only member, after the other one was removed.
    sim.crash(1);
    sim.crash(0);
    sim.restore(0);
    sim.nodes[0].view = view([0]);
    sim.start(0);
    let found = read(&mut sim, 0, &name(0), Level::Any);
    assert_eq!(found.map(|found| sum(&found.object)), Ok(3));
}

#[test]
fn requests_end_by_their_deadlines_whatever_the_disk_does() {
    for failure in [
        None,
        Some(StoreFailure::Full),
        Some(StoreFailure::Broken {
            reason: "EIO".into(),
        }),
    ] {
        let mut sim = Sim::connected(1, 3, config());
        sim.run_for(secs(3));
        let key = name(0);
        write(&mut sim, 1, &key, Op::Add(1), Level::All).unwrap();
        // From here on the disk does not answer, or fails.
        sim.nodes[0].hangs = true;
        if let Some(failure) = &failure {
            assert!(write(&mut sim, 0, &name(1), Op::Add(1), Level::Local).is_err());
            let now = sim.now;
            let failure = failure.clone();
            sim.fail_disk(0, move |core, batch| {
                core.handle_store_failed(now, batch, failure)
            });
        }
        sim.disconnect(0, 1);
        sim.disconnect(0, 2);
        write(&mut sim, 1, &key, Op::Add(1), Level::Quorum).unwrap();
        sim.connect_all();
        for level in [
            Level::Any,
            Level::Local,
            Level::One,
            Level::Quorum,
            Level::All,
        ] {
            let written = write(&mut sim, 0, &name(2), Op::Add(1), level);
            assert!(written.is_err(), "nothing is durable here: {written:?}");
            let found = read(&mut sim, 0, &key, level);
            if failure.is_some() {
                let least = if level >= Level::Quorum { 2 } else { 1 };
                assert!(
                    found.is_ok_and(|found| sum(&found.object) >= least),
                    "{level}"
                );
            }
        }
    }
}

/// An action of the device.
#[derive(Clone, Debug)]
enum Step {
    Write(usize, Op),
    Network(bool),
    Rest,
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let element = || prop::sample::select(vec![b"a".to_vec(), b"b".to_vec()]);
    let op = prop_oneof![
        3 => element().prop_map(Op::Insert),
        2 => element().prop_map(Op::Remove),
        1 => Just(Op::Delete),
    ];
    let step = prop_oneof![
        8 => (0..4_usize, op).prop_map(|(key, op)| Step::Write(key, op)),
        2 => any::<bool>().prop_map(Step::Network),
        1 => Just(Step::Rest),
        1 => Just(Step::Restart),
    ];
    prop::collection::vec(step, 1..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// The model is a plain set for each key. An acknowledged write has taken effect, and a refused
    /// one has not.
    #[test]
    fn a_device_alone_with_its_keys_finds_them_as_it_left_them(steps in steps()) {
        let mut sim = mesh(config());
        let mut model: BTreeMap<usize, BTreeSet<Vec<u8>>> = BTreeMap::new();
        for step in steps {
            match step {
                Step::Network(true) => join_again(&mut sim),
                Step::Network(false) => cut_off(&mut sim),
                Step::Rest => sim.run_for(secs(90)),
                Step::Restart => {
                    // Acknowledged writes are durable.
                    sim.crash(DEVICE);
                    sim.start(DEVICE);
                    if sim.side[DEVICE] == 0 {
                        sim.connect_all();
                    }
                }
                Step::Write(key, op) => {
                    let written = write(&mut sim, DEVICE, &name(key), op.clone(), Level::Any);
                    let set = model.entry(key).or_default();
                    match (written, op) {
                        (Ok(_), Op::Insert(element)) => drop(set.insert(element)),
                        (Ok(_), Op::Remove(element)) => drop(set.remove(&element)),
                        (Ok(_), _) => set.clear(),
                        (Err(WriteError::NotHere), Op::Remove(element)) => prop_assert!(!set.contains(&element)),
                        (Err(WriteError::NotHere), _) => prop_assert!(set.is_empty()),
                        (Err(error), _) => prop_assert!(false, "{error}"),
                    }
                    match read(&mut sim, DEVICE, &name(key), Level::Any) {
                        Ok(found) => prop_assert_eq!(&elements(&found.object), &*set),
                        Err(error) => prop_assert!(error == ReadError::NotHere && set.is_empty(), "{}", error),
                    }
                }
            }
        }
        join_again(&mut sim);
        sim.run_for(secs(60));
        for (key, set) in model {
            let found = read(&mut sim, 0, &name(key), Level::Quorum).unwrap();
            prop_assert_eq!(elements(&found.object), set);
        }
    }
}
