//! The records of members that are down.

use std::collections::BTreeSet;

use meshwork_membership::{Config, Event, Meta, State};

use crate::sim::{Sim, id, secs};

fn change_store(sim: &mut Sim, n: usize) {
    let changed = Meta {
        replica: [7; 8],
        ..sim.core(n).me().meta.clone()
    };
    sim.act(n, |core, now| core.set_meta(now, changed)).unwrap();
}

fn stores_of(sim: &Sim, n: usize) -> BTreeSet<Option<[u8; 8]>> {
    let known = sim.nodes.values().map(|core| core.member(id(n)));
    known.map(|known| Some(known?.meta.replica)).collect()
}

fn kill(sim: &mut Sim, n: usize) {
    sim.crash(n);
    sim.run_until(secs(60), |sim| sim.all_hold(n, &[Some(State::Down)]));
}

#[test]
fn a_node_that_missed_the_last_metadata_of_a_dead_member_receives_them() {
    for seed in 0..10 {
        let mut sim = Sim::settled(seed, 8, Config::lan());
        kill(&mut sim, 4);
        change_store(&mut sim, 2);
        sim.run_for(secs(5));
        kill(&mut sim, 2);
        sim.run_for(secs(60));
        sim.start(4, 0);
        sim.run_until(secs(90), |sim| stores_of(sim, 2) == [Some([7; 8])].into());
        sim.run_for(secs(60));
        assert_eq!(sim.disks[&id(4)][&id(2)].meta.replica, [7; 8]);
        assert!(sim.all_hold(2, &[Some(State::Down)]));
    }
}

#[test]
fn the_halves_of_a_split_agree_on_a_member_that_changed_and_died_in_one_of_them() {
    for seed in 0..10 {
        let mut sim = Sim::settled(seed, 8, Config::lan());
        sim.side = (0..8).map(|n| (id(n), u8::from(n < 3))).collect();
        sim.run_for(secs(60));
        change_store(&mut sim, 2);
        sim.run_for(secs(5));
        kill(&mut sim, 2);
        sim.side.clear();
        sim.loss = 0.1;
        sim.run_until(secs(180), |sim| stores_of(sim, 2) == [Some([7; 8])].into());
    }
}

#[test]
fn different_metadata_at_one_incarnation_converge_and_then_stay() {
    for seed in 0..10 {
        let mut sim = Sim::settled(seed, 6, Config::lan());
        kill(&mut sim, 2);
        sim.run_for(secs(30));
        for n in [0, 1] {
            sim.crash(n);
            let entry = sim.disks.get_mut(&id(n)).unwrap().get_mut(&id(2)).unwrap();
            entry.meta.replica = [u8::try_from(n).unwrap() + 1; 8];
            sim.start(n, 0);
        }
        sim.run_until(secs(180), |sim| stores_of(sim, 2).len() == 1);
        sim.events.clear();
        sim.run_for(secs(120));
        assert_eq!(sim.events_of(|event| *event == Event::Changed(id(2))), 0);
    }
}

#[test]
fn a_node_learns_of_a_member_that_joined_and_died_during_its_absence() {
    for seed in 0..10 {
        let mut sim = Sim::settled(seed, 5, Config::lan());
        kill(&mut sim, 4);
        sim.start(9, 0);
        sim.act(9, |core, now| core.join(now, id(0)));
        sim.run_for(secs(5));
        kill(&mut sim, 9);
        sim.run_for(secs(60));
        sim.start(4, 0);
        sim.run_until(secs(30), |sim| sim.state(9, 4) == Some(State::Down));
    }
}

#[test]
fn a_node_that_was_switched_off_does_not_bring_an_expired_member_back() {
    let config = Config {
        forget_after: secs(300),
        ..Config::lan()
    };
    let mut sim = Sim::settled(3, 5, config);
    kill(&mut sim, 2);
    sim.run_for(secs(100));
    sim.crash(4);
    sim.run_for(secs(220));
    sim.start(4, 0);
    sim.run_for(secs(100));
    assert_eq!(sim.state(2, 4), Some(State::Down));
    assert!([0, 1, 3].iter().all(|at| sim.state(2, *at).is_none()));
}
