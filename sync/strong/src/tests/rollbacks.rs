//! Voters that are rolled back without any sign on their disks.
//!
//! To run more seeds: `MESHWORK_ROLLBACK_SEEDS=1000 cargo test -p meshwork-strong rollbacks`.

use std::collections::BTreeMap;

use meshwork_sync::Terms;
use rand::RngExt;

use super::group::{create, put, read};
use super::net::{Net, Rollback, ms};
use super::recover::{recover, status};
use crate::*;

const ALL: [Rollback; 3] = [Rollback::Disk, Rollback::Memory, Rollback::Connections];
/// The node that does not vote.
const CLIENT: usize = 3;

/// Returns a group in which `a/a` is 4. Node 0 leads it, and the last node does not vote.
fn at_four(seed: u64, voters: usize, prepare: impl Fn(&mut Net)) -> Net {
    let mut net = Net::new(seed, voters + 1).asks_only(voters);
    prepare(&mut net);
    net.start_all();
    net.get(0, create("a")).unwrap();
    assert!(net.run_until(ms_later(&net, 20_000), |net| net.voters(0).len() == voters));
    write(&mut net, voters, 4..5);
    net
}

fn ms_later(net: &Net, time: u64) -> meshwork_membership::Time {
    net.now + ms(time)
}

fn write(net: &mut Net, n: usize, values: std::ops::Range<u8>) {
    for value in values {
        net.get(n, put("a/a", &[value])).unwrap();
    }
    net.run_for(ms(300));
}

/// Returns a group in which node 2 has missed that `a/a` became 7, and node `n` has forgotten it.
/// No nodes are connected.
fn forgotten(n: usize, how: Rollback, prepare: impl Fn(&mut Net)) -> Net {
    let mut net = at_four(1, 3, &prepare);
    net.split(&[&[0, 1, CLIENT]]);
    write(&mut net, CLIENT, 5..8);
    net.split(&[]);
    net.roll_back(n, at_four(1, 3, &prepare), how);
    net
}

fn is_stopped(net: &Net, n: usize) -> bool {
    status(net, n).majority == Some(false)
}

#[track_caller]
fn assert_equal(net: &mut Net, voters: usize) {
    let are_equal = |net: &Net| {
        let state = |n| net.group(n).map(|it| (it.applied(), it.state()));
        net.leader().is_some()
            && (0..voters).all(|n| state(n) == state(0) && net.voters(n).len() == voters)
    };
    assert!(
        net.run_until(ms_later(net, 20_000), are_equal),
        "the voters differ"
    );
}

#[test]
fn a_voter_catches_up_after_a_rollback() {
    for how in ALL {
        for n in [0, 1] {
            let mut net = at_four(1, 3, |_| {});
            write(&mut net, CLIENT, 5..8);
            net.roll_back(n, at_four(1, 3, |_| {}), how);
            // A leader proposes this at an index that it has used before.
            net.ask(n, put("a/b", b"1"));
            assert_eq!(read(&mut net, n, "a/a"), Ok(Some(vec![7])), "{how:?} {n}");
            assert_equal(&mut net, 3);
        }
    }
}

#[test]
fn a_follower_catches_up_from_a_leader_of_the_previous_release() {
    let older = |net: &mut Net| net.hosts[0].terms = Terms::of_version(Terms::V5);
    let mut net = forgotten(1, Rollback::Disk, older);
    net.split(&[&[0, 1]]);
    net.run_for(ms(5_000));
    assert_eq!(read(&mut net, 1, "a/a"), Ok(Some(vec![7])));
}

#[test]
fn a_voter_that_has_met_a_witness_forms_no_majority_with_an_outdated_one() {
    for (n, how) in [
        (1, Rollback::Disk),
        (0, Rollback::Disk),
        (0, Rollback::Memory),
    ] {
        let mut net = forgotten(n, how, |_| {});
        net.connect(0, 1);
        net.run_for(ms(2));
        net.crash(1 - n);
        net.run_for(ms(20));
        net.crash(n);
        net.start(n);
        net.heal();
        net.run_for(ms(15_000));
        assert_eq!(read(&mut net, 2, "a/a"), Err(StrongError::Unavailable));
        assert!(is_stopped(&net, n) && is_stopped(&net, 2));
        if how == Rollback::Memory {
            recover(&mut net, 2).unwrap();
            assert_eq!(read(&mut net, 2, "a/a"), Ok(Some(vec![4])));
        } else {
            net.start(1 - n);
            assert_equal(&mut net, 3);
            assert_eq!(read(&mut net, 2, "a/a"), Ok(Some(vec![7])));
        }
    }
}

/// The leader with its memory continues in the same term, so only checksums show that fork.
#[test]
fn a_fork_stops_the_group_until_an_operator_chooses_a_history() {
    for (n, how) in [(1, Rollback::Disk), (0, Rollback::Memory)] {
        for (writes, chosen, value) in [(1, 1 - n, 7), (2, 2, 11), (9, 1 - n, 7)] {
            let mut net = forgotten(n, how, |_| {});
            net.connect(n, 2);
            write(&mut net, 2, 10..10 + writes);
            net.heal();
            net.run_for(ms(20));
            assert!((0..4).all(|n| is_stopped(&net, n)), "{how:?} {writes}");
            (0..4).for_each(|n| net.crash(n));
            [n, 2].into_iter().for_each(|n| net.start(n));
            assert_eq!(read(&mut net, 2, "a/a"), Err(StrongError::Unavailable));
            [1 - n, CLIENT].into_iter().for_each(|n| net.start(n));
            recover(&mut net, chosen).unwrap();
            assert_equal(&mut net, 3);
            assert_eq!(read(&mut net, CLIENT, "a/a"), Ok(Some(vec![value])));
        }
    }
}

#[test]
fn terms_show_a_fork_after_one_history_has_compacted_its_log() {
    let mut net = forgotten(1, Rollback::Disk, |net| {
        net.config.snapshot_after_bytes = 1_000
    });
    net.connect(1, 2);
    write(&mut net, 2, 10..200);
    let end = net.group(0).unwrap().log().last();
    assert_eq!(net.group(2).unwrap().log().position(end).term, 0);
    (0..3).for_each(|n| net.crash(n));
    (0..3).for_each(|n| net.start(n));
    net.heal();
    net.run_for(ms(1_000));
    assert!((0..3).all(|n| is_stopped(&net, n)));
}

#[test]
fn terms_show_a_fork_beside_a_voter_of_the_previous_release() {
    // Node 0 has the lost writes, and must be able to report the fork.
    for older in 1..3 {
        let mut net = forgotten(1, Rollback::Disk, |net| {
            net.hosts[older].terms = Terms::of_version(Terms::V5)
        });
        net.connect(1, 2);
        write(&mut net, 2, 10..11);
        net.heal();
        net.run_for(ms(5_000));
        assert_eq!(read(&mut net, 2, "a/a"), Err(StrongError::Unavailable));
    }
}

#[test]
fn voters_agree_on_one_checksum_after_an_upgrade() {
    let mut net = at_four(1, 3, |net| net.config.snapshot_after_bytes = 100);
    for n in 0..3 {
        write(&mut net, CLIENT, 0..30);
        net.crash(n);
        assert!(
            net.hosts[n]
                .engine
                .damage(meshwork_sync::Space::Strong, records::CHECKSUM)
        );
        net.start(n);
    }
    write(&mut net, CLIENT, 0..30);
    let ends = [0, 1, 2]
        .map(|n| net.group(n).unwrap().log())
        .map(|it| it.position(it.last()));
    assert_eq!(ends, [ends[0]; 3]);
    assert!((30..ends[0].index - 29).contains(&ends[0].checksum.unwrap().origin));
}

/// Random faults and writes, with an observer that sees the states of all voters.
struct Observed {
    net: Net,
    voters: usize,
    states: BTreeMap<u64, State>,
    /// Whether two states have ever differed at the same entry.
    has_forked: bool,
}

impl Observed {
    fn after(seed: u64, steps: u64) -> Self {
        let voters = if seed.is_multiple_of(4) { 5 } else { 3 };
        let net = at_four(seed, voters, |net| {
            if seed.is_multiple_of(5) {
                net.config.snapshot_after_bytes = 100;
            }
        });
        let mut run = Self {
            net,
            voters,
            states: BTreeMap::new(),
            has_forked: false,
        };
        (0..steps).for_each(|_| run.step());
        run
    }

    fn step(&mut self) {
        let net = &mut self.net;
        let n = net.rng.random_range(0..self.voters);
        match net.rng.random_range(0..12) {
            0..3 => {
                let apart = (0..self.voters / 2).map(|it| (n + it) % self.voters);
                let apart = Vec::from_iter(apart);
                let rest = Vec::from_iter((0..=self.voters).filter(|it| !apart.contains(it)));
                net.split(&[&apart, &rest]);
            }
            3 => {
                net.crash(n);
                net.start(n);
            }
            4 => net.loss = net.rng.random_range(0..100),
            _ => {}
        }
        for n in [n, self.voters] {
            net.ask(n, put("a/a", &net.now.0.to_be_bytes()));
        }
        let time = [2, 30, 300, 2_000][net.rng.random_range(0..4)];
        self.run_for(time);
    }

    fn run_for(&mut self, time: u64) {
        let mut seen = vec![0; self.voters];
        self.net.run_until(ms_later(&self.net, time), |net| {
            for (n, seen) in seen.iter_mut().enumerate() {
                let group = net.group(n).expect("no voter fails");
                if std::mem::replace(seen, group.applied()) != group.applied() {
                    let first = self
                        .states
                        .entry(*seen)
                        .or_insert_with(|| group.state().clone());
                    self.has_forked |= first != group.state();
                }
            }
            false
        });
    }
}

#[test]
fn voters_never_stay_different_and_stop_only_after_a_fork() {
    let seeds = std::env::var("MESHWORK_ROLLBACK_SEEDS").map_or(24, |it| it.parse().unwrap());
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut run = Observed::after(seed, 7 + seed % 7);
        for _ in 0..=u8::from(seed.is_multiple_of(11)) {
            let n = run.net.rng.random_range(0..run.voters);
            let how = ALL[run.net.rng.random_range(0..3)];
            if run.net.rng.random() {
                // The voter meets only the most outdated voters.
                let mut side = Vec::from_iter(0..run.voters);
                side.sort_by_key(|it| (*it != n, run.net.group(*it).unwrap().applied()));
                run.net.split(&[&side[..=run.voters / 2]]);
            }
            run.net.roll_back(n, Observed::after(seed, 6).net, how);
            (0..6).for_each(|_| run.step());
        }
        run.net.loss = 0;
        run.net.heal();
        run.run_for(8_000);
        let Observed {
            mut net, voters, ..
        } = run;
        if (0..voters).any(|n| is_stopped(&net, n)) {
            println!("stopped");
            assert!(run.has_forked && (0..voters).all(|n| is_stopped(&net, n)));
            recover(&mut net, 1).unwrap();
        }
        assert_equal(&mut net, voters);
        read(&mut net, voters, "a/a").unwrap();
    }
}
