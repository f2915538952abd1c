//! Tests of mirrors that sync with each other, with and without their three servers.

use std::time::Duration;

use meshwork_crdt::{Object, Op};
use meshwork_sync::{
    Config, Expires, Grant, KeyChange, Level, LinkFlow, Output, Prefix, Right, Space, WriteError,
    stored_copy, stored_names, stored_object,
};

use crate::claims::{key, put, siblings, write};
use crate::offline::{self, elements, read, sum};
use crate::sim::{Sim, id, replica, secs, view, write_of};

const A: usize = 3;
const B: usize = 4;
const C: usize = 5;

/// Starts three servers and three other members, of which the `mirrors` mirror `shop`.
pub(crate) fn start(mirrors: &[usize]) -> Sim {
    start_with(mirrors, Config::default())
}

pub(crate) fn start_with(mirrors: &[usize], config: Config) -> Sim {
    let config = Config {
        anti_entropy_period: secs(5),
        stray_idle: secs(5),
        ..config
    };
    let mut sim = Sim::new(1, 6, config);
    (sim.latency_us, sim.disk_us_max) = ((200, 1_000), 2_000);
    for n in 0..6 {
        sim.nodes[n].view = view(0..3);
        boot(&mut sim, n);
    }
    sim.run_for(secs(3));
    mirrors.iter().for_each(|n| sim.keep(*n, "shop"));
    sim.run_for(secs(12));
    sim
}

fn boot(sim: &mut Sim, n: usize) {
    sim.start(n);
    let now = sim.now;
    sim.on(n, |core| {
        core.handle_stores((0..6).map(|it| (id(it), replica(it))).collect());
        core.handle_site(
            now,
            [A, B, C]
                .into_iter()
                .filter(|it| *it != n)
                .map(id)
                .collect(),
        );
    });
    sim.connect_all();
}

/// Moves the three members to sides, of which 0 has the servers, and lets time pass.
pub(crate) fn place(sim: &mut Sim, sides: [u32; 3], seconds: u64) {
    sim.side[A..].copy_from_slice(&sides);
    sim.cut();
    sim.connect_all();
    sim.run_for(secs(seconds));
}

pub(crate) fn stored(sim: &Sim, n: usize, name: &str) -> Object {
    let (disk, position) = (&*sim.nodes[n].disk, key(name).position());
    let object = stored_object(disk, &position)
        .unwrap()
        .map(|it| (*it.1).clone());
    object
        .or(stored_copy(disk, &position).unwrap().map(|it| it.1))
        .unwrap_or_default()
}

fn names(sim: &Sim, n: usize) -> Vec<String> {
    stored_names(&*sim.nodes[n].disk)
        .unwrap()
        .iter()
        .map(ToString::to_string)
        .collect()
}

fn change(sim: &mut Sim, n: usize, name: &str, op: Op) {
    write(sim, n, name, op, Level::Local);
    sim.run_for(secs(1));
}

fn put_expiring(sim: &mut Sim, n: usize, name: &str) {
    let put = write_of(key(name), Op::Put(vec![1]), Level::Local, secs(2));
    let expires = Expires::After(meshwork_sync::Lifetime::new(secs(20)).unwrap());
    sim.write(
        n,
        1,
        KeyChange {
            expires,
            ..put.into()
        },
    );
}

fn limit(sim: &mut Sim, n: usize, grants: &[(Right, &str)]) {
    let grants = Vec::from_iter(grants.iter().map(|(right, it)| Grant {
        right: *right,
        within: it.parse().ok(),
    }));
    let wall_ms = sim.wall_ms(0);
    sim.on(0, |core| {
        core.administer()
            .limit_member(wall_ms, id(n), Some(&grants))
            .unwrap()
    });
    sim.run_for(secs(2));
}

#[test]
fn a_chain_of_carriers_brings_the_writes_of_a_lost_author_home() {
    let mut sim = start(&[A, B, C]);
    change(&mut sim, 0, "shop/old", Op::Add(1));
    place(&mut sim, [1, 1, 2], 1);
    change(&mut sim, A, "shop/sold", Op::Add(5));
    change(&mut sim, A, "shop/old", Op::Delete);
    assert_eq!(sim.core(A).neighbours(), [(id(B), true)].into());
    let one = offline::write(&mut sim, A, &key("shop/sold"), Op::Add(1), Level::One);
    assert!(
        matches!(one, Err(WriteError::Unavailable { .. })),
        "{one:?}"
    );
    assert!(!sim.core(A).has_arrived(None));
    sim.crash(A);
    place(&mut sim, [1, 2, 2], 2);
    sim.crash(C);
    place(&mut sim, [1, 2, 3], 0);
    boot(&mut sim, C);
    assert_eq!(
        (
            sim.core(C).unreplicated(),
            sim.core(C).undelivered(None).keys
        ),
        (2, 2)
    );
    for sides in [[1, 2, 0], [1, 0, 0]] {
        place(&mut sim, sides, 3);
        for server in 0..3 {
            assert_eq!(
                (names(&sim, server), sum(&stored(&sim, server, "shop/sold"))),
                (vec!["shop/sold".into()], 5)
            );
        }
    }
    assert!(
        [B, C]
            .iter()
            .all(|n| sim.core(*n).has_arrived(None) && sim.core(*n).unreplicated() == 0)
    );
}

#[test]
fn a_change_overtakes_a_long_uplink_and_crosses_it_only_from_its_author() {
    let mut sim = start(&[A, B, C]);
    for server in 0..3 {
        sim.far.insert(server, Duration::from_millis(150));
        let flow = LinkFlow {
            round_trip: Duration::from_millis(300),
            ..LinkFlow::default()
        };
        (A..=C).for_each(|n| sim.on(n, |core| core.handle_flow(id(server), flow)));
    }
    sim.on(B, |core| core.watch(Prefix::whole("shop")));
    let before = sim.sent.pushers;
    for sales in 1..=300 {
        sim.answers.clear();
        write(&mut sim, A, "shop/sold", Op::Add(1), Level::Any);
        sim.run_for(Duration::from_millis(50));
        assert_eq!(sum(&stored(&sim, B, "shop/sold")), sales);
        assert!(
            sim.answers
                .iter()
                .any(|it| matches!(it, (B, Output::Changed { .. })))
        );
    }
    sim.run_for(secs(30));
    assert_eq!(sim.sent.pushers[B..], before[B..]);
    assert_eq!(
        (
            sim.core(B).unreplicated(),
            sum(&stored(&sim, 0, "shop/sold"))
        ),
        (0, 300)
    );
    let before = sim.sent.mirror_bytes;
    sim.run_for(secs(600));
    assert_eq!(
        sim.sent.mirror_bytes, before,
        "idle neighbours send nothing"
    );
}

#[test]
fn a_silent_uplink_delays_only_the_first_write() {
    let mut sim = start(&[A, B]);
    sim.far.extend((0..3).map(|server| (server, secs(1_000))));
    sim.run_for(secs(1));
    for (sales, within_ms) in [(1, 600), (2, 50)] {
        write(&mut sim, A, "shop/sold", Op::Add(1), Level::Any);
        sim.run_for(Duration::from_millis(within_ms));
        assert_eq!(sum(&stored(&sim, B, "shop/sold")), sales);
    }
    let found = read(&mut sim, B, &key("shop/sold"), Level::Any).unwrap();
    assert!(found.stale && sum(&found.object) == 2 && sim.core(A).is_stalled(&key("shop/sold")));
}

#[test]
fn the_read_that_reveals_a_silent_uplink_finds_an_absent_key_absent() {
    let mut sim = start(&[A, B]);
    sim.far.extend((0..3).map(|server| (server, secs(1_000))));
    let found = read(&mut sim, A, &key("shop/new"), Level::Any).unwrap();
    assert!(found.stale && found.object.is_empty());
}

#[test]
fn only_a_complete_neighbour_completes_a_new_mirror() {
    let mut sim = start(&[A]);
    change(&mut sim, 0, "shop/early", Op::Add(1));
    place(&mut sim, [1, 2, 2], 1);
    change(&mut sim, 0, "shop/late", Op::Add(1));
    (B..=C).for_each(|n| sim.keep(n, "shop"));
    for (sides, missing, keys) in [([1, 2, 2], 4_096, 0), ([1, 1, 2], 0, 1), ([1, 0, 2], 0, 2)] {
        place(&mut sim, sides, 10);
        let state = sim.core(B).mirror_state("shop").unwrap();
        assert_eq!((state.missing, names(&sim, B).len()), (missing, keys));
    }
}

#[test]
fn old_copies_revive_nothing_and_keep_their_own_writes() {
    // The current mirror has seen the deletions, was away during them, or has begun afterwards.
    for (mirrors, side) in [(&[A, B, C][..], 0), (&[A, B, C], 3), (&[B, C], 0)] {
        let mut sim = start(mirrors);
        for name in ["shop/deleted", "shop/erased/1", "shop/anew"] {
            put(&mut sim, 0, name, b"old");
        }
        put_expiring(&mut sim, 0, "shop/expired");
        change(&mut sim, 0, "shop/set", Op::Insert(b"old".into()));
        change(&mut sim, B, "shop/uncollected", Op::Add(1));
        place(&mut sim, [side, 1, 2], 1);
        for name in ["shop/deleted", "shop/set", "shop/anew", "shop/uncollected"] {
            change(&mut sim, 0, name, Op::Delete);
        }
        let erased = meshwork_sync::ErasureState::Erased;
        sim.on(0, |core| {
            core.administer()
                .set_erasure("shop/erased/", erased)
                .unwrap()
        });
        change(&mut sim, B, "shop/set", Op::Insert(b"own".into()));
        sim.run_for(secs(300));
        for name in ["shop/deleted", "shop/set", "shop/expired"] {
            assert!(
                stored(&sim, 0, name).is_empty(),
                "the tombstone of {name} is collected"
            );
        }
        put(&mut sim, 0, "shop/anew", b"new");
        sim.keep(A, "shop");
        place(&mut sim, [0, 1, 2], 15);
        sim.crash(A);
        place(&mut sim, [4, 1, 2], 0);
        boot(&mut sim, A);
        // The last mirror learns of the deletions from the old one.
        for (sides, group) in [
            ([1, 1, 2], [A, B]),
            ([1, 2, 2], [B, C]),
            ([1, 2, 0], [0, C]),
            ([0; 3], [A, B]),
        ] {
            place(&mut sim, sides, 10);
            for n in group {
                assert_eq!(
                    names(&sim, n),
                    ["shop/anew", "shop/set"],
                    "{n} in {sides:?} after {side}"
                );
                assert_eq!(
                    elements(&stored(&sim, n, "shop/set")),
                    [b"own".into()].into()
                );
                assert_eq!(siblings(&stored(&sim, n, "shop/anew")), [b"new"]);
            }
        }
    }
}

#[test]
fn mirrors_collect_the_tombstones_that_the_replicas_have_collected() {
    let mut sim = start(&[A, B]);
    change(&mut sim, 0, "shop/1", Op::Put(vec![1]));
    change(&mut sim, 0, "shop/1", Op::Delete);
    assert!(stored(&sim, B, "shop/1").is_deleted());
    for sides in [[1, 1, 1], [0, 1, 1], [1, 1, 1]] {
        place(&mut sim, sides, 40);
    }
    assert!(stored(&sim, A, "shop/1").is_empty() && stored(&sim, B, "shop/1").is_empty());
}

#[test]
fn a_mirror_with_a_damaged_copy_gets_it_back_and_deletes_nothing() {
    for records in [&b"copy/"[..], b"copied/"] {
        let mut sim = start(&[A, B]);
        let partition = |name: &String| key(name).position().partition();
        let beside = (0..)
            .map(|n| format!("shop/{n}"))
            .find(|it| partition(it) == partition(&"shop/kept".into()))
            .unwrap();
        put(&mut sim, 0, "shop/kept", b"tea");
        change(&mut sim, 0, &beside, Op::Put(vec![1]));
        change(&mut sim, 0, &beside, Op::Delete);
        for sides in [[1; 3], [0; 3], [1; 3]] {
            place(&mut sim, sides, 40);
        }
        sim.crash(A);
        let disk = &sim.nodes[A].disk;
        assert!(
            disk.keys(Space::Meta)
                .iter()
                .any(|it| it.starts_with(b"mirror-seen/"))
        );
        disk.damage(
            Space::Meta,
            disk.keys(Space::Meta)
                .iter()
                .position(|it| it.starts_with(records))
                .unwrap(),
        );
        boot(&mut sim, A);
        sim.run_for(secs(3));
        drop(read(&mut sim, A, &key("shop/kept"), Level::Local));
        sim.run_for(secs(5));
        [A, B]
            .iter()
            .for_each(|n| assert_eq!(siblings(&stored(&sim, *n, "shop/kept")), [b"tea"]));
    }
}

#[test]
fn a_limited_member_gains_nothing_through_a_neighbour_that_knows_its_limits() {
    let mut sim = start(&[A, B, C]);
    place(&mut sim, [0, 1, 0], 1);
    limit(
        &mut sim,
        B,
        &[(Right::Write, "shop/own/"), (Right::Read, "shop/prices/")],
    );
    change(&mut sim, B, "shop/prices/forged", Op::Add(1));
    place(&mut sim, [1, 1, 0], 1);
    for (n, name) in [(A, "prices/tea"), (A, "secret"), (B, "own/1")] {
        change(&mut sim, n, &format!("shop/{name}"), Op::Add(1));
    }
    assert_eq!(
        names(&sim, A),
        ["shop/own/1", "shop/prices/tea", "shop/secret"]
    );
    assert_eq!(
        names(&sim, B),
        ["shop/own/1", "shop/prices/forged", "shop/prices/tea"]
    );
    place(&mut sim, [0, 1, 0], 5);
    assert_eq!(names(&sim, 0), names(&sim, A));
}

#[test]
fn carried_changes_outlive_the_mirror() {
    let mut sim = start(&[A, B]);
    place(&mut sim, [1; 3], 1);
    change(&mut sim, A, "shop/sold", Op::Add(5));
    sim.crash(A);
    let now = sim.now;
    sim.on(B, |core| assert!(core.let_go(now, "shop")));
    place(&mut sim, [0; 3], 3);
    assert_eq!(sum(&stored(&sim, 0, "shop/sold")), 5);
}

#[test]
fn neighbours_converge_after_lost_messages_a_full_disk_and_long_values() {
    let mut sim = start(&[A, B, C]);
    place(&mut sim, [1, 2, 3], 1);
    for n in [A, C] {
        change(&mut sim, n, "shop/long", Op::Put(vec![7; n << 20]));
    }
    (sim.loss, sim.nodes[B].full) = (300, true);
    place(&mut sim, [1; 3], 0);
    (0..40).for_each(|n| change(&mut sim, [A, C][n % 2], &format!("shop/{n}"), Op::Add(1)));
    assert!(!sim.core(A).neighbours()[&id(B)]);
    (sim.loss, sim.nodes[B].full) = (0, false);
    sim.run_for(secs(120));
    for n in A..=C {
        assert_eq!(
            (
                names(&sim, n).len(),
                siblings(&stored(&sim, n, "shop/long")).len()
            ),
            (41, 2)
        );
        assert_eq!(
            Vec::from_iter(sim.core(n).neighbours().into_values()),
            [true; 2]
        );
    }
}

#[test]
#[ignore = "long"]
fn the_traffic_of_a_meeting_follows_the_difference() {
    let mut sim = start(&[A, B]);
    place(&mut sim, [1, 1, 2], 1);
    for n in 0..100_000 {
        put(&mut sim, A, &format!("shop/{n}"), b"tea");
        sim.run_for(Duration::from_micros(100));
    }
    sim.run_for(secs(30));
    place(&mut sim, [1, 2, 3], 1);
    (0..100).for_each(|n| put(&mut sim, A + n % 2, &format!("shop/{n}"), &[7; 100]));
    let before = sim.sent.mirror_bytes;
    place(&mut sim, [1, 1, 3], 5);
    assert_eq!(names(&sim, B).len(), 100_000);
    (0..100).for_each(|n| {
        assert_eq!(
            siblings(&stored(&sim, B - n % 2, &format!("shop/{n}"))),
            [[7; 100]]
        )
    });
    let bytes = sim.sent.mirror_bytes - before;
    println!("{bytes} bytes");
    assert!(bytes <= 100_000);
}

#[test]
fn a_late_carrier_brings_no_deleted_sum_of_a_removed_author_back() {
    let mut sim = start(&[A, B]);
    change(&mut sim, A, "shop/sold", Op::Add(5));
    place(&mut sim, [1, 1, 0], 1);
    change(&mut sim, A, "shop/sold", Op::Add(1));
    sim.crash(A);
    for server in 0..3 {
        sim.on(server, |core| {
            core.handle_mirrors(&[id(B)].into());
            core.handle_stores([0, 1, 2, B, C].map(|it| (id(it), replica(it))).into());
        });
    }
    change(&mut sim, 0, "shop/sold", Op::Delete);
    sim.run_for(secs(120));
    place(&mut sim, [0; 3], 5);
    assert_eq!(sum(&stored(&sim, 0, "shop/sold")), 1);
    change(&mut sim, 0, "shop/sold", Op::Delete);
    sim.run_for(secs(200));
    assert!(stored(&sim, 0, "shop/sold").is_empty());
}

#[test]
fn a_deletion_that_a_prefix_has_taught_passes_between_mirrors_of_the_namespace() {
    let mut sim = start(&[B, C]);
    change(&mut sim, 0, "shop/own/1", Op::Put(vec![1]));
    place(&mut sim, [0, 1, 2], 1);
    change(&mut sim, 0, "shop/own/1", Op::Delete);
    sim.run_for(secs(60));
    let prefix: Prefix = "shop/own/".parse().unwrap();
    sim.on(A, |core| {
        core.keep_prefix(prefix.clone()).unwrap();
        core.complete_prefix(&prefix);
    });
    for sides in [[0, 1, 2], [1, 1, 2], [1, 2, 2]] {
        place(&mut sim, sides, 5);
    }
    assert!((A..=C).all(|n| names(&sim, n).is_empty()));
}

#[test]
fn a_watch_reports_the_expiry_of_a_key_from_a_neighbour() {
    let mut sim = start(&[A, B]);
    place(&mut sim, [1; 3], 1);
    put_expiring(&mut sim, A, "shop/offer");
    sim.run_for(secs(2));
    sim.answers.clear();
    sim.run_for(secs(30));
    assert!(
        sim.answers
            .iter()
            .any(|it| matches!(it, (B, Output::Changed { .. })))
    );
}

#[test]
fn a_mirror_that_begins_before_the_outage_is_noticed_becomes_complete() {
    let mut sim = start(&[A]);
    change(&mut sim, 0, "shop/early", Op::Add(1));
    sim.far.extend((0..3).map(|server| (server, secs(1_000))));
    sim.keep(B, "shop");
    sim.run_for(secs(3));
    place(&mut sim, [1; 3], 3);
    assert_eq!(sim.core(B).mirror_state("shop").unwrap().missing, 0);
}

#[test]
fn a_carrier_that_waits_for_its_writes_does_not_rely_on_their_author() {
    let mut sim = start(&[A, B]);
    place(&mut sim, [1; 3], 1);
    change(&mut sim, A, "shop/sold", Op::Add(5));
    // The author is frozen, and still looks connected.
    sim.far.insert(A, secs(1_000));
    place(&mut sim, [0; 3], 1);
    sim.on(B, |core| core.adopt_carried(None));
    assert!(!sim.core(B).has_arrived(None));
    sim.run_for(secs(2));
    assert!(sim.core(B).has_arrived(None));
    assert_eq!(sum(&stored(&sim, 0, "shop/sold")), 5);
}

#[test]
fn a_waiting_mirror_sends_the_server_the_writes_that_only_replicas_on_laptops_have() {
    let mut sim = start(&[]);
    for n in 0..6 {
        sim.on(n, |core| core.set_servers([id(0)].into()));
        sim.set_view(n, view(0..3));
    }
    sim.keep(A, "shop");
    change(&mut sim, 0, "shop/edited", Op::Put(vec![1]));
    change(&mut sim, 0, "shop/deleted", Op::Put(vec![1]));
    sim.run_for(secs(12));

    // The two other replicas are laptops, which are lost after the mirror has fetched their writes.
    sim.side[1..].fill(1);
    sim.cut();
    let names = ["shop/new", "shop/edited", "shop/deleted"];
    for (name, op) in names
        .into_iter()
        .zip([Op::Add(1), Op::Put(vec![2]), Op::Delete])
    {
        change(&mut sim, 1, name, op);
    }
    sim.run_for(secs(5));
    let mirrored = names.map(|name| stored(&sim, A, name));
    assert!(mirrored[0].has_value() && !mirrored[2].has_value());
    sim.crash(1);
    sim.crash(2);

    let shop = Prefix::whole("shop");
    let now = sim.now;
    sim.on(A, |core| core.compare_with_servers(now));
    sim.side.fill(0);
    sim.connect(0, A);
    let is_delivered = (0..100).any(|_| {
        let (now, mut is_done) = (sim.now, false);
        sim.on(A, |core| {
            is_done =
                core.has_arrived(Some(&shop)) && core.servers_behind_mirror(now, &shop).is_empty();
        });
        if !is_done {
            sim.run_for(Duration::from_millis(10));
        }
        is_done
    });

    assert!(is_delivered);
    assert_eq!(names.map(|name| stored(&sim, 0, name)), mirrored);
}
