//! Tests of quotas in a mesh in which each node holds half of the partitions.

use meshwork_crdt::Op;
use meshwork_sync::internals::{
    AccountUsage, Author, QuotaLimits, QuotaRule, hand_over, largest_accounts, note_author,
    poll_usage_counted, set_quota,
};
use meshwork_sync::{Config, ErasureState, Key, Level, QuotaKind, WriteError};

use crate::offline::{join_again, mesh, write};
use crate::sim::{Sim, secs};

fn limit(sim: &mut Sim, pattern: &str, [bytes, keys, projects]: [Option<u64>; 3]) {
    let mut rule = QuotaRule::parse(pattern).unwrap();
    rule.limits = QuotaLimits {
        bytes,
        keys,
        projects,
    };
    sim.on(0, |core| set_quota(core.administer(), &rule).unwrap());
    sim.run_for(secs(1));
}

fn change(sim: &mut Sim, node: usize, key: &str, op: Op) -> Result<(), QuotaKind> {
    let written = write(sim, node, &Key::parse(key).unwrap(), op, Level::Any);
    sim.run_for(secs(1) / 2);
    if let Err(WriteError::OverQuota(over)) = written {
        return Err(over.kind);
    }
    written.unwrap();
    Ok(())
}

fn put(sim: &mut Sim, node: usize, key: &str, bytes: usize) -> Result<(), QuotaKind> {
    change(sim, node, key, Op::Put(vec![7; bytes]))
}

fn usage(sim: &mut Sim, node: usize) -> Vec<AccountUsage> {
    let mut found = None;
    for _ in 0..10 {
        sim.on(node, |core| {
            found = poll_usage_counted(core).then(|| largest_accounts(core, "", 9, &[]))
        });
        if let Some(found) = found {
            return found;
        }
        sim.run_for(secs(1) / 2);
    }
    panic!("the count does not end");
}

#[test]
fn a_quota_holds_for_the_whole_mesh_and_counts_earlier_data() {
    let mut sim = mesh(Config::default());
    put(&mut sim, 0, "u/ann/early", 10_000).unwrap();
    limit(&mut sim, "u/{sub}/", [Some(105_000), None, None]);
    for n in 0..9 {
        put(&mut sim, n % 6, &format!("u/ann/{n}"), 10_000).unwrap();
    }
    for node in 0..6 {
        assert_eq!(
            put(&mut sim, node, "u/ann/more", 10_000),
            Err(QuotaKind::Bytes)
        );
        put(&mut sim, node, "u/ann/0", 10_000).unwrap();
        put(&mut sim, node, "u/bob/note", 10_000).unwrap();
    }
    change(&mut sim, 1, "u/ann/1", Op::Delete).unwrap();
    put(&mut sim, 2, "u/ann/more", 10_000).unwrap();
    limit(&mut sim, "u/ann/", [Some(200_000), None, None]);
    put(&mut sim, 3, "u/ann/most", 50_000).unwrap();
}

#[test]
fn the_running_sums_equal_a_count_after_a_restart() {
    compare_sums(mesh(Config::default()));
}

#[test]
fn the_running_sums_equal_a_count_with_a_full_history() {
    compare_sums(mesh(Config {
        history_bytes_max: 20_000,
        ..Config::default()
    }));
}

fn compare_sums(mut sim: Sim) {
    limit(&mut sim, "p/@{sub}/", [Some(1 << 30), None, None]);
    for n in 0..90_usize {
        let (key, value) = (format!("p/@{}/{}/{}", n % 2, n % 5, n % 3), vec![7; n * 97]);
        let op = match (n % 7, n % 3) {
            (0, _) => Op::Delete,
            (_, 0) => Op::Insert(value),
            _ => Op::Put(value),
        };
        change(&mut sim, n % 6, &key, op).unwrap();
    }
    sim.run_for(secs(600));
    let before = usage(&mut sim, 0);
    assert!(before.len() == 2 && before.iter().all(|it| it.history_bytes > 0));
    for node in 0..6 {
        sim.crash(node);
        sim.start(node);
    }
    sim.connect_all();
    assert_eq!(usage(&mut sim, 5), before);
}

#[test]
fn a_split_loses_no_write_and_the_quota_holds_afterwards() {
    let mut sim = Sim::connected(1, 3, Config::default());
    sim.run_for(secs(3));
    limit(&mut sim, "u/{sub}/", [None, Some(4), None]);
    sim.side[2] = 1;
    sim.cut();
    for node in [0, 2] {
        let accepted =
            (0..6).filter(|n| put(&mut sim, node, &format!("u/ann/{node}-{n}"), 1).is_ok());
        assert_eq!(accepted.count(), 4);
    }
    join_again(&mut sim);
    sim.run_for(secs(30));
    assert_eq!(usage(&mut sim, 1)[0].keys, 8);
    change(&mut sim, 1, "u/ann/2-0", Op::Delete).unwrap();
    assert_eq!(put(&mut sim, 1, "u/ann/more", 1), Err(QuotaKind::Keys));
}

#[test]
fn tombstones_and_history_have_a_bound() {
    let mut sim = Sim::connected(1, 3, Config::default());
    sim.run_for(secs(3));
    limit(&mut sim, "u/{sub}/", [Some(2_000), None, None]);
    // No tombstone is collected while a replica is away.
    sim.crash(2);
    let refused = (0..50).find_map(|n| {
        let key = format!("u/ann/{n}");
        let refused = put(&mut sim, 0, &key, 1_000).err();
        refused.or_else(|| change(&mut sim, 0, &key, Op::Delete).err())
    });
    assert_eq!(refused, Some(QuotaKind::History));
    assert!(usage(&mut sim, 0)[0].history_bytes < 7_000);
}

#[test]
fn a_removed_element_gives_room_again() {
    let mut sim = Sim::connected(1, 1, Config::default());
    limit(&mut sim, "u/{sub}/", [Some(35_000), None, None]);
    let mut edit = |op: fn(Vec<u8>) -> Op, n| change(&mut sim, 0, "u/ann/set", op(vec![n; 10_000]));
    assert_eq!(
        [0, 1, 2, 3].map(|n| edit(Op::Insert, n).is_ok()),
        [true, true, true, false]
    );
    edit(Op::Remove, 0).unwrap();
    edit(Op::Insert, 3).unwrap();
}

#[test]
fn default_quotas_apply_only_to_signed_in_users() {
    let mut sim = Sim::connected(1, 1, Config::default());
    let mut rule = QuotaRule::parse("p/@{sub}/").unwrap();
    rule.is_granted = true;
    sim.on(0, |core| set_quota(core.administer(), &rule).unwrap());
    for n in 0..=1_000 {
        let key = Key::parse(&format!("p/@ann/{n}/a")).unwrap();
        write(&mut sim, 0, &key, Op::Add(1), Level::Any).unwrap();
    }
    for (key, expected) in [
        ("p/@ann/new/a", Err(QuotaKind::Projects)),
        ("p/@ann/7/b", Ok(())),
    ] {
        sim.on(0, |core| {
            note_author(core, 8, Author::User("user ann".into()))
        });
        assert_eq!(put(&mut sim, 0, key, 1), expected);
    }
}

#[test]
fn the_quota_of_a_folder_counts_its_earlier_keys_and_concurrent_writes() {
    let mut sim = mesh(Config::default());
    for n in 0..600 {
        let key = Key::parse(&format!("u/ann/{n}")).unwrap();
        write(&mut sim, n % 6, &key, Op::Put(vec![7]), Level::Any).unwrap();
    }
    put(&mut sim, 0, "u/bob/a", 1).unwrap();
    limit(&mut sim, "u/eve/", [None, Some(1), None]);

    let mut rule = QuotaRule::parse("u/ann/").unwrap();
    rule.limits.keys = Some(603);
    sim.on(0, |core| set_quota(core.administer(), &rule).unwrap());
    for name in ["0", "00", "zz"] {
        let key = Key::parse(&format!("u/ann/{name}")).unwrap();
        write(&mut sim, 0, &key, Op::Put(vec![8]), Level::Any).unwrap();
    }
    sim.run_for(secs(2));

    let found = usage(&mut sim, 0);
    let keys = Vec::from_iter(found.iter().map(|it| (it.prefix.as_str(), it.keys)));
    assert_eq!(keys, [("u/ann/", 602)]);
    put(&mut sim, 0, "u/ann/last", 1).unwrap();
    assert_eq!(put(&mut sim, 0, "u/ann/more", 1), Err(QuotaKind::Keys));

    limit(&mut sim, "u/ann/", [None; 3]);
    put(&mut sim, 0, "u/ann/more", 1).unwrap();
    limit(&mut sim, "u/ann/", [None, Some(1_000), None]);
    assert_eq!(usage(&mut sim, 0)[0].keys, 604);
}

#[test]
fn ten_thousand_users_have_quotas_of_their_own_without_a_count() {
    let mut sim = Sim::connected(1, 1, Config::default());
    limit(&mut sim, "u/{sub}/", [None, Some(1), None]);
    put(&mut sim, 0, "u/9999/a", 1).unwrap();
    usage(&mut sim, 0);

    sim.on(0, |core| {
        for user in 0..10_000 {
            let mut rule = QuotaRule::parse(&format!("u/{user}/")).unwrap();
            rule.limits.keys = Some(2);
            set_quota(core.administer(), &rule).unwrap();
        }
        assert!(poll_usage_counted(core));
    });
    put(&mut sim, 0, "u/9999/b", 1).unwrap();
    assert_eq!(put(&mut sim, 0, "u/9999/c", 1), Err(QuotaKind::Keys));
}

#[test]
fn a_project_counts_and_is_erased_with_its_new_owner() {
    let mut sim = mesh(Config::default());
    limit(&mut sim, "p/@{sub}/", [Some(25_000), None, None]);
    for key in ["p/@ann/roof/a", "p/@ann/shed/a", "p/@bob/own/a"] {
        put(&mut sim, 0, key, 10_000).unwrap();
    }
    sim.on(0, |core| {
        hand_over(core.administer(), "p/@ann/roof/", "p/@bob/").unwrap();
    });
    sim.run_for(secs(1));

    let found = usage(&mut sim, 1);
    let projects = Vec::from_iter(found.iter().map(|it| (it.prefix.as_str(), it.projects)));
    assert_eq!(projects, [("p/@bob/", Some(2)), ("p/@ann/", Some(1))]);
    assert_eq!(
        put(&mut sim, 1, "p/@ann/roof/b", 10_000),
        Err(QuotaKind::Bytes)
    );
    put(&mut sim, 1, "p/@ann/shed/b", 10_000).unwrap();

    let erase = |sim: &mut Sim, home: &str| {
        let mut erased = [false; 2];
        sim.on(1, |core| {
            let state = ErasureState::Erased;
            core.administer().set_erasure(home, state).unwrap();
            let keys = ["p/@ann/roof/a", "p/@ann/shed/a"].map(|it| Key::parse(it).unwrap());
            erased = keys.map(|it| core.policies().erasures().covers(&it));
        });
        erased
    };
    assert_eq!(erase(&mut sim, "p/@ann/"), [false, true]);
    assert_eq!(erase(&mut sim, "p/@bob/"), [true, true]);
}
