//! The records of members that are down.

use std::collections::BTreeSet;

use meshwork_membership::{Claim, Config, Event, Message, Meta, Purpose, State};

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

fn with_short_week(seed: u64) -> Sim {
    let config = Config {
        forget_after: secs(700),
        ..Config::lan()
    };
    Sim::settled(seed, 5, config)
}

#[test]
fn a_node_that_was_switched_off_does_not_bring_an_expired_member_back() {
    for (seed, first) in [(1, 2), (2, 4), (3, 2), (4, 4)] {
        let mut sim = with_short_week(seed);
        kill(&mut sim, first);
        sim.run_for(secs(10));
        kill(&mut sim, 6 - first);
        sim.run_for(secs(800));
        sim.crash(0);
        sim.start(0, 0);
        sim.events.clear();
        sim.start(4, 0);
        sim.run_until(secs(60), |sim| {
            sim.all_hold(2, &[None]) && sim.all_hold(4, &[Some(State::Alive)])
        });
        assert_eq!(sim.events_of(|e| *e == Event::Expired(id(2))), 1);
    }
}

#[test]
fn a_node_that_was_switched_off_ends_the_week_with_the_others() {
    let mut sim = with_short_week(3);
    kill(&mut sim, 2);
    sim.run_for(secs(10));
    sim.crash(4);
    sim.run_for(secs(400));
    sim.start(4, 0);
    sim.run_until(secs(400), |sim| sim.state(2, 0).is_none());
    sim.run_until(secs(4), |sim| sim.all_hold(2, &[None]));
}

#[test]
fn a_renewal_on_one_node_keeps_a_dead_member_on_all_until_it_returns() {
    let mut sim = with_short_week(3);
    kill(&mut sim, 2);
    for _ in 0..3 {
        sim.run_until(secs(800), |sim| {
            sim.core(1).expiring(sim.now + secs(5)).count() == 1
        });
        sim.act(1, |core, now| core.renew(now, id(2)));
    }
    assert_eq!(sim.events_of(|e| *e == Event::Expired(id(2))), 0);
    sim.start(2, 0);
    sim.run_until(secs(30), |sim| sim.all_hold(2, &[Some(State::Alive)]));
}

#[test]
fn a_node_learns_of_a_dead_member_although_it_missed_every_report() {
    let mut sim = Sim::settled(1, 5, Config::lan());
    kill(&mut sim, 2);
    sim.run_for(secs(60));
    sim.crash(4);
    sim.disks.get_mut(&id(4)).unwrap().remove(&id(2));
    sim.start(4, 0);
    sim.run_until(secs(120), |sim| sim.state(2, 4) == Some(State::Down));
}

#[test]
fn newer_metadata_do_not_lower_the_incarnation_of_a_dead_member() {
    let mut sim = Sim::settled(1, 5, Config::lan());
    let meta = Some(Meta {
        replica: [7; 8],
        ..sim.core(2).me().meta.clone()
    });
    let tell = |sim: &mut Sim, state, incarnation, meta| {
        let claims = vec![Claim {
            id: id(2),
            incarnation,
            state,
            gone_secs: 0,
            accusers: Vec::new(),
            described: 0,
            meta,
        }];
        let bytes = Message {
            purpose: Purpose::Gossip,
            claims,
        }
        .encode();
        sim.act(0, |core, now| core.handle_message(now, id(1), &bytes))
            .unwrap();
    };
    tell(&mut sim, State::Suspect, 90, None);
    kill(&mut sim, 2);
    tell(&mut sim, State::Down, 50, meta.clone());
    assert!(stores_of(&sim, 2).contains(&Some([7; 8])));
    tell(&mut sim, State::Alive, 70, meta);
    assert_eq!(sim.state(2, 0), Some(State::Down));
}

#[test]
fn a_pinned_member_stays_in_a_full_list() {
    let config = Config {
        dead_remembered_max: 1,
        ..Config::lan()
    };
    let mut sim = Sim::settled(1, 3, config);
    kill(&mut sim, 1);
    sim.act(0, |core, _| core.set_pinned([id(1)].into()));
    sim.crash(2);
    sim.run_until(secs(120), |sim| sim.state(2, 0).is_none());
    assert_eq!(sim.state(1, 0), Some(State::Down));
}
