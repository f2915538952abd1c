//! Tests of offline members: their cost for the other members, and their return.

use meshwork_crdt::Op;
use meshwork_dht::Partition;
use meshwork_sync::{Config, Key, Lag, Level, Output, Prefix, Space};

use crate::chaos::local;
use crate::claims::{key, put, write};
use crate::sim::{Sim, id, read_of, secs, view};

/// Regular anti-entropy is disabled, because it would hide a missing delivery.
fn config() -> Config {
    Config {
        anti_entropy_period: secs(1_000_000),
        outbox_entries_max: 1_600,
        outbox_cache_bytes: 100_000,
        ..Config::default()
    }
}

fn start(count: usize) -> Sim {
    let mut sim = Sim::new(7, count, config());
    sim.disk_us_max = 500;
    for n in 0..count {
        sim.start(n);
    }
    sim.connect_all();
    sim.run_for(secs(2));
    sim
}

/// The number and the size of the outbox records on a node's disk.
fn waiting(sim: &Sim, n: usize) -> (usize, usize) {
    let keys = sim.nodes[n].disk.keys(Space::Outbox);
    let bytes = sim.nodes[n].disk.bytes(Space::Outbox);
    (keys.len(), bytes)
}

fn add(sim: &mut Sim, writes: u64, keys: u64) {
    for n in 0..writes {
        write(
            sim,
            0,
            &format!("a/{}", n * 7 % keys),
            Op::Add(1),
            Level::Local,
        );
        if n % 50 == 0 {
            sim.run_for(std::time::Duration::from_millis(50));
        }
        sim.answers
            .retain(|(_, said)| !matches!(said, Output::Written { result: Ok(_), .. }));
        assert!(sim.answers.is_empty(), "{:?}", sim.answers.front());
    }
    sim.run_for(secs(1));
    sim.answers.clear();
}

#[test]
fn a_member_that_is_away_costs_what_is_stored_and_not_what_is_written() {
    const KEYS: u64 = 1_000;
    let mut sim = start(3);
    sim.crash(2);
    // The backlog consists of a hundred deltas, hints for a hundred keys, and hints for the
    // partitions of the others.
    add(&mut sim, 2 * KEYS, KEYS);
    let (records, bytes) = waiting(&sim, 0);
    assert!(records <= 100 + 100 + 1, "{records} records");
    add(&mut sim, 10 * KEYS, KEYS);
    let after = waiting(&sim, 0);
    assert!(
        after.0 <= 100 + 100 + 1 && after.1 <= bytes + 2_000,
        "{bytes} and then {after:?}"
    );
    let lag = sim.core(0).lag(&id(2));
    assert!(lag.entries <= 200 && lag.partitions > 0, "{lag:?}");
    assert_eq!(sim.core(0).lag(&id(1)), Lag::default());
    println!("{} writes to {KEYS} keys: {after:?}, {lag:?}", 12 * KEYS);

    // A restart does not change the backlog.
    sim.crash(0);
    sim.start(0);
    assert_eq!(sim.core(0).lag(&id(2)), lag);
    sim.start(2);
    sim.connect_all();
    sim.run_for(secs(20));
    for n in 0..KEYS {
        let state = local(&mut sim, 2, &key(&format!("a/{n}")));
        let sum = state.as_counter().map_or(0, |counter| counter.value());
        assert_eq!(sum, 12, "a/{n}");
    }
    assert_eq!(sim.core(0).outbox(), Lag::default());
    assert_eq!(waiting(&sim, 0).0, 0);
}

#[test]
fn what_is_marked_goes_to_whoever_takes_over_from_one_that_is_away() {
    let mut sim = start(4);
    sim.crash(3);
    add(&mut sim, 600, 300);
    assert!(sim.core(0).lag(&id(3)).partitions > 0);
    for n in 0..3 {
        sim.set_view(n, view(0..3));
    }
    sim.run_for(secs(20));
    for n in 0..300 {
        let state = local(&mut sim, 2, &key(&format!("a/{n}")));
        assert_eq!(
            state.as_counter().map(|counter| counter.value()),
            Some(2),
            "a/{n}"
        );
    }
    assert_eq!(sim.core(0).outbox(), Lag::default());
}

/// The number of these keys for which a read at `quorum` returns a value.
fn readable(sim: &mut Sim, n: usize, names: &[String]) -> usize {
    read_all(sim, n, names).into_iter().flatten().count()
}

/// Reads these keys at `quorum`. Each answer says whether there is a value.
fn read_all(sim: &mut Sim, n: usize, names: &[String]) -> Vec<Option<()>> {
    sim.answers.clear();
    for (request, name) in (1..).zip(names) {
        sim.read(n, request, read_of(key(name), Level::Quorum, secs(1)));
    }
    sim.run_for(secs(3));
    let answers = sim.answers.iter().filter_map(|(_, said)| match said {
        Output::Found {
            result: Ok(found), ..
        } => Some((!found.object.is_empty()).then_some(())),
        _ => None,
    });
    answers.collect()
}

#[test]
fn a_machine_that_joins_while_another_is_dead_takes_no_quorum_away() {
    let mut sim = three_and_a_newcomer(3);
    let names: Vec<String> = (0..40).map(|n| format!("a/{n}")).collect();
    for name in &names {
        write(&mut sim, 0, name, Op::Put(b"x".to_vec()), Level::Quorum);
    }
    sim.run_for(secs(1));
    sim.crash(1);
    assert_eq!(readable(&mut sim, 0, &names), 40);
    // The dead node was not reported as gone, so it keeps its place.
    sim.nodes[3].view = view(0..4);
    sim.start(3);
    for n in [0, 2] {
        sim.set_view(n, view(0..4));
    }
    sim.connect_all();
    sim.run_for(secs(10));
    assert_eq!(sim.core(3).moving().0, 0, "it counts everywhere");
    for n in [0, 2, 3] {
        assert_eq!(readable(&mut sim, n, &names), 40, "through node {n}");
    }
    // The node still counts after a restart.
    sim.crash(3);
    sim.start(3);
    sim.connect_all();
    sim.run_for(secs(2));
    assert_eq!(readable(&mut sim, 0, &names), 40);
    // The dead node returns with a write that only it has.
    sim.start(1);
    put(&mut sim, 1, "a/late", b"y");
    sim.connect_all();
    sim.set_view(1, view(0..4));
    sim.run_for(secs(10));
    for n in 0..4 {
        assert_eq!(sim.core(n).moving(), (0, 0), "node {n}");
        assert_eq!(sim.core(n).outbox(), Lag::default(), "node {n}");
    }
}

#[test]
fn one_whose_place_was_taken_counts_only_once_it_has_what_it_missed() {
    lose_a_place();
}

/// The simulator finds this bug once in hundreds of seeds.
#[cfg(feature = "planted")]
#[test]
fn one_whose_place_was_taken_and_that_counts_at_once_is_noticed() {
    use meshwork_membership::planted::{Bug, with};
    let noticed = std::panic::catch_unwind(|| with(Bug::DisplacedCounts, lose_a_place));
    assert!(noticed.is_err());
}

fn lose_a_place() {
    let mut sim = three_and_a_newcomer(5);
    sim.crash(2);
    sim.nodes[3].view = view([0, 1, 3]);
    sim.start(3);
    for n in [0, 1] {
        sim.set_view(n, view([0, 1, 3]));
    }
    sim.connect_all();
    sim.run_for(secs(10));
    assert_eq!(sim.core(3).moving().0, 0, "it has taken the place");

    let names: Vec<String> = (0..40).map(|n| format!("a/{n}")).collect();
    let cut_off = |sim: &mut Sim, side: [u32; 4]| {
        sim.side = side.to_vec();
        sim.cut();
        sim.connect_all();
    };
    cut_off(&mut sim, [0, 1, 1, 0]);
    for name in &names {
        write(&mut sim, 0, name, Op::Put(b"x".to_vec()), Level::Quorum);
    }
    sim.run_for(secs(1));
    assert!(
        sim.answers
            .iter()
            .all(|(_, said)| matches!(said, Output::Written { result: Ok(_), .. }))
    );
    // Node 1 was cut off, so it may lack the writes. Node 2 was offline, and node 3 has taken its
    // place. Nodes 1 and 2 must not form a quorum.
    sim.start(2);
    sim.set_view(1, view(0..4));
    sim.connect_all();
    for n in [2, 1, 2] {
        let answers = read_all(&mut sim, n, &names);
        assert!(!answers.contains(&None), "through node {n}");
    }
    cut_off(&mut sim, [0; 4]);
    for n in 0..4 {
        sim.set_view(n, view(0..4));
    }
    sim.run_for(secs(20));
    for n in 0..4 {
        assert_eq!(sim.core(n).moving(), (0, 0), "node {n}");
        assert_eq!(readable(&mut sim, n, &names), 40, "through node {n}");
    }
}

/// Three nodes that hold everything, and a fourth one that has its first view and is about to join.
fn three_and_a_newcomer(seed: u64) -> Sim {
    let mut sim = Sim::new(seed, 4, config());
    for n in 0..3 {
        sim.nodes[n].view = view(0..3);
        sim.start(n);
    }
    sim.connect_all();
    sim.run_for(secs(2));
    sim
}

#[test]
fn a_newcomer_counts_nowhere_as_long_as_the_replicas_have_not_heard_of_it() {
    let mut sim = three_and_a_newcomer(3);
    sim.start(3);
    sim.connect_all();
    sim.run_for(secs(5));
    let counts = Partition::all().any(|partition| sim.core(3).is_whole(partition));
    assert!(!counts, "the others acknowledge writes without it");
    for n in 0..3 {
        sim.set_view(n, view(0..4));
    }
    sim.run_for(secs(10));
    for n in 0..4 {
        assert_eq!(sim.core(n).moving(), (0, 0), "node {n}");
    }
}

#[test]
fn one_that_was_dead_when_another_came_has_lost_its_place_although_nobody_had_noticed() {
    let mut sim = three_and_a_newcomer(3);
    // The connections of the node remain.
    sim.nodes[2].core = None;
    sim.start(3);
    for n in [0, 1] {
        sim.set_view(n, view(0..4));
    }
    sim.connect_all();
    sim.run_for(secs(10));
    assert_eq!(sim.core(3).moving().0, 0, "it has taken over");
    let placement = sim.core(0).placement();
    let lost = Partition::all().find(|partition| !placement.holds(id(2), *partition));
    let lost = lost.unwrap();

    (0..4).for_each(|n| sim.disconnect(2, n));
    sim.start(2);
    sim.connect_all();
    sim.run_for(secs(1));
    assert!(sim.core(2).placement().holds(id(2), lost));
    assert!(
        !sim.core(2).is_whole(lost),
        "it has yet to hear of the other"
    );
    sim.set_view(2, view(0..4));
    sim.run_for(secs(20));
    for n in 0..4 {
        assert_eq!(sim.core(n).moving(), (0, 0), "node {n}");
    }
}

#[test]
fn what_was_written_with_nobody_known_is_handed_over_after_a_restart_although_it_is_in_use() {
    let mut sim = Sim::connected(7, 4, Config::default());
    sim.run_for(secs(2));
    let is_placed = |name: &String| sim.holds(3, &key(name));
    let mut names = (0..).map(|n| format!("a/{n}"));
    let name = names.find(|name| !is_placed(name)).unwrap();
    sim.crash(3);
    sim.nodes[3].view = view([3]);
    sim.start(3);
    write(&mut sim, 3, &name, Op::Insert("alone".into()), Level::Local);
    sim.run_for(secs(1));
    sim.crash(3);
    sim.nodes[3].view = view(0..4);
    sim.start(3);
    sim.connect_all();
    write(&mut sim, 3, &name, Op::Insert("used".into()), Level::Local);
    sim.run_for(secs(60));
    let held = local(&mut sim, 0, &key(&name));
    let held: Vec<_> = held.as_set().unwrap().iter().cloned().collect();
    assert_eq!(held, [b"alone".to_vec(), b"used".to_vec()]);
}

#[test]
fn a_key_counts_as_delivered_whatever_the_backlog_of_others() {
    const KEYS: u64 = 400;
    let mut sim = start(2);
    let mut earlier = (0..20).map(|n| key(&format!("b/{n}")));
    for n in 0..20 {
        write(&mut sim, 0, &format!("b/{n}"), Op::Add(1), Level::Local);
    }
    sim.run_for(secs(1));
    sim.crash(1);
    // The backlog has deltas, hints for keys, and hints for partitions.
    add(&mut sim, KEYS, KEYS);
    assert!(sim.core(0).lag(&id(1)).partitions > 0);
    let later: Vec<Key> = (0..KEYS).map(|n| key(&format!("a/{n}"))).collect();
    assert!(!later.iter().any(|key| sim.core(0).has_key_arrived(key)));
    let partition = |key: &Key| key.position().partition();
    let is_apart = |key: &Key| later.iter().all(|it| partition(it) != partition(key));
    let earlier = earlier.find(is_apart).unwrap();
    assert!(sim.core(0).has_key_arrived(&earlier));
    assert!(!sim.core(0).has_arrived(Some(&Prefix::from(&earlier))));

    sim.start(1);
    sim.connect_all();
    sim.run_for(secs(20));
    assert!(later.iter().all(|key| sim.core(0).has_key_arrived(key)));
}
