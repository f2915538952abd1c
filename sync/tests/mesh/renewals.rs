//! Tests of renewals that arrive after the older parts of their value have expired.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_crdt::{Object, Op};
use meshwork_sync::internals::late_renewals;
use meshwork_sync::{
    Config, Expires, HistoryOf, KeyChange, Level, Lifetime, Output, Space, Store, Work,
    WorkFunction,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::chaos::local;
use crate::claims::key;
use crate::expiry::write_for;
use crate::history::{ask, versions};
use crate::offline::{self, DEVICE, elements, sum};
use crate::sim::{Sim, secs};

const MONTH: Duration = secs(30 * 86_400);

/// The role of the device for a key.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    Client,
    Replica,
}

const ROLES: [Role; 2] = [Role::Client, Role::Replica];

fn name(sim: &Sim, role: Role) -> String {
    let mut names = (0..).map(|n| format!("a/{n}"));
    names
        .find(|it| sim.holds(DEVICE, &key(it)) == (role == Role::Replica))
        .unwrap()
}

fn change(name: &str, work: Work, lifetime: Option<Lifetime>) -> KeyChange {
    KeyChange {
        key: key(name),
        work,
        expires: lifetime.map_or(Expires::Never, Expires::After),
        level: Level::Local,
        timeout: secs(1),
    }
}

fn kept(sim: &mut Sim, n: usize, name: &str) -> Vec<Object> {
    versions(sim, n, name)
        .iter()
        .map(|it| it.object().unwrap())
        .collect()
}

fn has_pending(sim: &Sim) -> bool {
    let mut records = sim.nodes.iter().flat_map(|it| it.disk.keys(Space::Meta));
    records.any(|it| it.starts_with(b"renewed/"))
}

/// Writes a sum of 5, which the device then renews offline by adding 1.
fn renewed_offline(config: Config, role: Role) -> (Sim, String) {
    let mut sim = offline::mesh(config);
    let name = name(&sim, role);
    for (n, amount) in [(0, 2), (DEVICE, 3)] {
        write_for(&mut sim, n, &name, Op::Add(amount), secs(30));
        sim.run_for(secs(1));
    }
    offline::cut_off(&mut sim);
    write_for(&mut sim, DEVICE, &name, Op::Add(1), MONTH);
    sim.run_for(secs(60));
    (sim, name)
}

/// Connects the device again. Returns the number of its warnings about the key.
fn deliver(sim: &mut Sim, name: &str) -> usize {
    offline::join_again(sim);
    sim.run_for(secs(90));
    assert!(!has_pending(sim));
    warnings(sim, DEVICE, name)
}

fn warnings(sim: &Sim, n: usize, name: &str) -> usize {
    sim.outputs_of(
        n,
        &Output::LateRenewal {
            key: key(name),
            is_kept: true,
        },
    )
}

#[test]
fn a_renewal_keeps_the_whole_value_after_the_key_was_started_anew() {
    for case in 0..8 {
        let [restarts, caches] = [2, 4].map(|bit| case & bit != 0);
        let config = Config {
            copies_bytes_max: usize::from(caches) << 20,
            ..offline::config()
        };
        let (mut sim, name) = renewed_offline(config, ROLES[case % 2]);
        write_for(&mut sim, 0, &name, Op::Add(100), MONTH);
        sim.run_for(secs(1));
        if restarts {
            sim.crash(DEVICE);
            sim.start(DEVICE);
        }
        assert_eq!(deliver(&mut sim, &name), 0, "case {case}");
        let found = offline::read(&mut sim, 0, &key(&name), Level::All).unwrap();
        assert_eq!(sum(&found.object), 106, "case {case}");
        assert!(found.object.expires_ms().is_some());
        assert!(
            kept(&mut sim, DEVICE, &name).iter().any(|it| sum(it) == 6),
            "case {case}"
        );
        let purged = ask(&mut sim, 0, HistoryOf::Purge { key: key(&name) });
        assert!(purged.unwrap().silent.is_empty());
        assert_eq!(kept(&mut sim, DEVICE, &name), []);
    }
}

#[test]
fn a_member_that_was_switched_off_for_more_than_a_week_keeps_the_whole_value() {
    for (has_mark, warned, expected) in [(true, 0, 6), (false, 1, 1)] {
        let (mut sim, name) = renewed_offline(offline::config(), Role::Client);
        for n in 0..6 {
            sim.crash(n);
            sim.nodes[n].clock_ahead = MONTH / 2;
        }
        (0..DEVICE).for_each(|n| sim.start(n));
        sim.connect_all();
        sim.run_for(secs(900));
        if !has_mark {
            sim.write(0, 1, change(&name, Op::Delete.into(), None));
            sim.run_for(secs(5));
        }
        sim.start(DEVICE);
        assert_eq!(deliver(&mut sim, &name), warned);
        let found = offline::read(&mut sim, 0, &key(&name), Level::All).unwrap();
        assert_eq!(sum(&found.object), expected);
        assert!(kept(&mut sim, DEVICE, &name).iter().any(|it| sum(it) == 6));
    }
}

#[test]
fn the_writer_is_told_of_parts_that_cannot_return() {
    for (op, expiries) in [(Op::Deposit(1), 1), (Op::Add(1), 9)] {
        let mut meshes = [1, 2].map(crate::claims::mesh);
        let [writer, other] = &mut meshes;
        write_for(writer, 0, "a/a", op.clone(), secs(5));
        writer.run_for(secs(1));
        other.write(
            1,
            1,
            change("a/a", Work::Merge(local(writer, 0, &key("a/a"))), None),
        );
        write_for(writer, 0, "a/a", op.clone(), MONTH);
        for _ in 0..expiries {
            other.run_for(secs(20));
            write_for(other, 1, "a/a", op.clone(), secs(5));
        }
        other.run_for(secs(1));
        writer.run_for(secs(200));
        let whole = local(writer, 0, &key("a/a"));
        writer.write(
            0,
            1,
            change("a/a", Work::Merge(local(other, 1, &key("a/a"))), None),
        );
        writer.run_for(secs(5));
        assert_eq!(warnings(writer, 0, "a/a"), 1, "{op:?}");
        writer.crash(0);
        writer.start(0);
        assert!(kept(writer, 0, "a/a").contains(&whole));
        writer.on(0, |core| assert_eq!(late_renewals(core), [key("a/a")]));
        let erased = meshwork_sync::ErasureState::Erased;
        writer.on(0, |core| {
            core.administer().set_erasure("a/", erased).unwrap()
        });
        writer.run_for(secs(5));
        let record = writer.nodes[0].disk.get(Space::Meta, b"late-renewals");
        assert!(!record.unwrap().unwrap().contains(&b'a'));
    }
}

#[test]
fn a_write_that_has_never_seen_an_expired_value_does_not_bring_it_back() {
    for role in ROLES {
        for [old, new] in [[5, 1].map(Op::Add), [5, 1].map(|it| Op::Put(vec![it]))] {
            let mut sim = offline::mesh(offline::config());
            let name = name(&sim, role);
            offline::cut_off(&mut sim);
            write_for(&mut sim, 0, &name, old, secs(10));
            sim.run_for(secs(20));
            write_for(&mut sim, DEVICE, &name, new, MONTH);
            sim.run_for(secs(1));
            let written = local(&mut sim, DEVICE, &key(&name));
            assert_eq!(deliver(&mut sim, &name), 0);
            let found = offline::read(&mut sim, 0, &key(&name), Level::All).unwrap();
            assert!(found.object.values().eq(written.values()), "{found:?}");
            assert_eq!(found.object.expires_ms(), written.expires_ms());
        }
    }
}

#[test]
fn replicas_keep_a_renewed_value_that_an_offline_member_has_started_anew() {
    let mut sim = offline::mesh(offline::config());
    let name = name(&sim, Role::Client);
    write_for(&mut sim, DEVICE, &name, Op::Add(5), secs(30));
    sim.run_for(secs(1));
    offline::cut_off(&mut sim);
    write_for(&mut sim, 0, &name, Op::Add(1), MONTH);
    sim.run_for(secs(40));
    write_for(&mut sim, DEVICE, &name, Op::Add(100), MONTH);
    deliver(&mut sim, &name);
    let found = offline::read(&mut sim, 0, &key(&name), Level::All).unwrap();
    assert_eq!(sum(&found.object), 106);
}

#[test]
fn a_late_renewal_for_which_the_replicas_have_waited_leaves_no_history() {
    for role in ROLES {
        let (mut sim, name) = renewed_offline(offline::config(), role);
        assert_eq!(deliver(&mut sim, &name), 0);
        assert_eq!(sum(&local(&mut sim, DEVICE, &key(&name))), 6);
        assert_eq!(kept(&mut sim, DEVICE, &name), []);
    }
}

#[test]
#[ignore = "long"]
fn renewals_of_a_busy_counter_cause_no_warning_even_without_one_replica() {
    for case in 0..4 {
        let mut sim = offline::mesh(offline::config());
        let name = name(&sim, ROLES[case % 2]);
        let replicas = Vec::from_iter((0..DEVICE).filter(|n| sim.holds(*n, &key(&name))));
        sim.disk_us_max = 500;
        sim.side[replicas[1]] = u32::from(case >= 2);
        sim.cut();
        for n in [DEVICE, replicas[0]].repeat(1_500) {
            write_for(&mut sim, n, &name, Op::Add(1), secs(1));
            sim.run_for(Duration::from_millis(1));
        }
        assert_eq!(deliver(&mut sim, &name), 0, "case {case}");
    }
}

#[test]
fn one_acknowledgement_ends_the_renewal_of_a_replica() {
    let mut sim = crate::claims::mesh(3);
    sim.crash(2);
    for lifetime in [secs(30), MONTH] {
        write_for(&mut sim, 0, "a/a", Op::Add(1), lifetime);
        sim.run_for(secs(1));
    }
    assert!(!has_pending(&sim));
}

#[test]
fn a_backlog_with_passed_deadlines_keeps_few_states() {
    let (mut sim, name) = renewed_offline(offline::config(), Role::Client);
    write_for(&mut sim, 0, &name, Op::Add(1), MONTH);
    (0..300).for_each(|_| write_for(&mut sim, DEVICE, &name, Op::Add(1), secs(10)));
    sim.run_for(secs(20));
    deliver(&mut sim, &name);
    assert!((1..20).contains(&kept(&mut sim, 0, &name).len()));
}

#[test]
fn the_target_of_a_link_reports_an_expiry_that_has_missed_its_renewal() {
    let mut sim = crate::claims::mesh(1);
    sim.on(0, |core| core.administer().recall_deleted("a"));
    write_for(&mut sim, 0, "a/a", Op::Insert(vec![1]), secs(30));
    sim.run_for(secs(1));
    let expiry = Object::deleted(local(&mut sim, 0, &key("a/a")).version().clone());
    write_for(&mut sim, 0, "a/a", Op::Insert(vec![2]), MONTH);
    sim.run_for(secs(60));
    sim.write(0, 1, change("a/a", Work::Merge(expiry), None));
    assert_eq!(warnings(&sim, 0, "a/a"), 1);
    assert_eq!(elements(&kept(&mut sim, 0, "a/a")[0]).len(), 2);
}

#[test]
fn a_write_keeps_the_deadline_on_request_and_reports_that_it_ends_it() {
    let mut sim = crate::claims::mesh(1);
    write_for(&mut sim, 0, "a/a", Op::Add(1), secs(30));
    sim.run_for(secs(5));
    let deadline = local(&mut sim, 0, &key("a/a")).expires_ms();
    for (expires, expected) in [
        (Expires::KEEP, deadline),
        (Expires::AsItsNamespace, None),
        (Expires::KEEP, None),
    ] {
        sim.write(
            0,
            1,
            KeyChange {
                expires,
                ..change("a/a", Op::Add(1).into(), None)
            },
        );
        sim.run_for(secs(1));
        let is_told = sim
            .answers
            .iter()
            .any(|it| matches!(it.1, Output::LifetimeEnded { .. }));
        assert_eq!(is_told, expires != Expires::KEEP);
        assert_eq!(local(&mut sim, 0, &key("a/a")).expires_ms(), expected);
    }
}

#[test]
fn a_renewal_in_a_linked_mesh_keeps_the_value_that_the_other_has_started_anew() {
    let mut meshes = [1, 2].map(crate::claims::mesh);
    // The node `n` of each mesh writes, so that the replica ids differ.
    let pass = |meshes: &mut [Sim; 2], from: usize| {
        meshes[from].run_for(secs(1));
        let (state, to) = (local(&mut meshes[from], from, &key("a/a")), 1 - from);
        meshes[to].write(to, 1, change("a/a", Work::Merge(state), None));
        meshes[to].run_for(secs(1));
    };
    meshes[0].on(0, |core| core.administer().recall_deleted("a"));
    write_for(&mut meshes[0], 0, "a/a", Op::Add(7), secs(30));
    pass(&mut meshes, 0);
    write_for(&mut meshes[1], 1, "a/a", Op::Add(3), MONTH);
    meshes.iter_mut().for_each(|it| it.run_for(secs(45)));
    write_for(&mut meshes[0], 0, "a/a", Op::Add(1), MONTH);
    pass(&mut meshes, 1);
    [0, 1].into_iter().for_each(|from| pass(&mut meshes, from));
    assert_eq!(
        meshes.map(|mut it| sum(&local(&mut it, 0, &key("a/a")))),
        [11, 11]
    );
}

#[test]
fn an_ordinary_removal_during_a_split_is_not_reported_as_an_expiry() {
    let mut sim = offline::mesh(offline::config());
    let name = name(&sim, Role::Replica);
    (1..3).for_each(|it| write_for(&mut sim, DEVICE, &name, Op::Insert(vec![it]), secs(30)));
    sim.run_for(secs(1));
    offline::cut_off(&mut sim);
    write_for(&mut sim, DEVICE, &name, Op::Insert(vec![3]), MONTH);
    write_for(&mut sim, 0, &name, Op::Remove(vec![1]), secs(30));
    sim.run_for(secs(60));
    assert_eq!(deliver(&mut sim, &name), 0);
    assert_eq!(elements(&local(&mut sim, DEVICE, &key(&name))).len(), 2);
}

/// Writes sets during random splits and crashes. Returns the elements that the writers of each key
/// had seen when they gave it a long lifetime.
fn renew_sets(sim: &mut Sim, rng: &mut ChaCha8Rng) -> BTreeMap<usize, BTreeSet<Vec<u8>>> {
    let (report, reports) = std::sync::mpsc::channel();
    let mut renewed = BTreeMap::<_, BTreeSet<_>>::new();
    for step in 0..24_u8 {
        let n = rng.random_range(0..6);
        if rng.random_bool(0.3) {
            sim.crash(n);
            sim.start(n);
        }
        match rng.random_range(0..5) {
            0 => sim.side.fill(0),
            1 | 2 => sim.side.fill_with(|| rng.random_range(0..3)),
            _ => sim.side[n] = 3 + u32::from(step),
        }
        sim.cut();
        sim.connect_all();
        for at in (10 * usize::from(step)..).take(50) {
            let n = [at % 6, rng.random_range(0..6)][rng.random_range(0..2)];
            let (name, op) = (format!("a/{at}"), Op::Insert(vec![step]));
            // After a renewal, a short lifetime would end the elements on purpose.
            if !renewed.contains_key(&at) && rng.random_bool(0.6) {
                write_for(sim, n, &name, op, secs(20));
                continue;
            }
            let report = report.clone();
            let insert = WorkFunction::new(move |draft| {
                // Only a write that replaces a deadline renews the older elements.
                let older = draft.object().as_expiry().map(|_| elements(draft.object()));
                draft.apply(&op)?;
                report
                    .send((at, &older.unwrap_or_default() | &[vec![step]].into()))
                    .unwrap();
                Ok(())
            });
            let lifetime = rng.random_bool(0.7).then(|| Lifetime::new(MONTH).unwrap());
            sim.write(n, 1, change(&name, insert.into(), lifetime));
        }
        sim.run_for(secs(rng.random_range(2..25)));
        for (at, seen) in reports.try_iter() {
            renewed.entry(at).or_default().extend(seen);
        }
    }
    renewed
}

/// `MESHWORK_RENEWAL_SEEDS=1000` runs more seeds.
#[test]
#[ignore = "long"]
fn renewed_elements_stay_in_their_set() {
    let mut restored = 0;
    let seeds = std::env::var("MESHWORK_RENEWAL_SEEDS").map_or(5, |it| it.parse().unwrap());
    // In seed 41, parts expire by a deadline that the last writer has never seen.
    for seed in (0..seeds).chain([41]) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let config = Config {
            outbox_entries_max: [2, 1_000][rng.random_range(0..2)],
            copies_bytes_max: [0, 1 << 20][rng.random_range(0..2)],
            ..offline::config()
        };
        let mut sim = offline::mesh_of_seed(seed, config);
        sim.disk_us_max = 2_000;
        let renewed = renew_sets(&mut sim, &mut rng);
        offline::join_again(&mut sim);
        sim.run_for(secs(180));
        assert!(!has_pending(&sim), "seed {seed}");
        for (at, renewed) in renewed {
            let name = format!("a/{at}");
            let found = offline::read(&mut sim, 0, &key(&name), Level::All).unwrap();
            let lost = &renewed - &elements(&found.object);
            restored += usize::from(found.object.version().replicas().len() > 6);

            assert!(lost.is_empty(), "seed {seed}: {name} has lost {lost:?}");
        }
    }
    assert!(restored > 0, "no expiry has missed a renewal");
}
