//! Three servers of which one hangs, or with slow disks.

use std::time::Duration;

use meshwork::sim::{Fault, Setup, Simulation, World};
use meshwork_node::internals::mesh::node_stalls;
use meshwork_sync::Level;

use super::{at, run, secs, start_all};

async fn start(world: &World) {
    (0..3).for_each(|it| world.set_role(it, meshwork_membership::MemberRole::Server));
    start_all(world, secs(120)).await;
    let bank = world.mesh(0).unwrap().strong("bank").unwrap();
    bank.within(secs(30)).create().await.unwrap();
}

async fn term(world: &World) -> u64 {
    world.mesh(1).unwrap().status().await.unwrap().strong.term
}

async fn failure(world: &World, machine: usize) -> Option<String> {
    let status = world.mesh(machine).unwrap().status().await.unwrap();
    status.store_failure
}

#[test]
fn a_healthy_majority_works_while_any_disk_hangs() {
    for (seed, machine) in (0..9).zip([0, 1, 2].into_iter().cycle()) {
        run(seed, 3, move |world| async move {
            start(&world).await;
            let healthy = (machine + 1) % 3;
            let mesh = world.mesh(healthy).unwrap();
            let lock = mesh.lock_named("jobs/a").unwrap().acquire().await.unwrap();
            let bank = mesh.strong("bank").unwrap();
            let notes = at(Level::Quorum, &world, healthy, "notes");

            let lasts = secs(100);
            world.inflict(Fault::StalledDisk { machine, lasts });
            let began = world.now();
            while world.now() - began < secs(60) {
                let may_fail = world.now() - began < secs(6);
                assert!(bank.put("ann", "1").await.is_ok() || may_fail);
                notes.register("a").put("1").await.unwrap();
                assert_eq!(notes.register("a").siblings().await.unwrap(), [b"1"]);
                world.sleep(Duration::from_millis(500)).await;
            }
            assert!(!lock.is_lost());

            let local = at(Level::Local, &world, machine, "notes");
            let refusal = local.register("b").put("1").await.unwrap_err();
            assert!(refusal.to_string().contains("hangs"), "{refusal}");
            assert!(local.register("b").siblings().await.unwrap().is_empty());

            world.sleep(secs(60)).await;
            assert_eq!(failure(&world, machine).await, None);
            let all = at(Level::All, &world, machine, "notes");
            all.register("c").put("1").await.unwrap();
            assert!(all.register("b").siblings().await.unwrap().is_empty());
        });
    }
}

#[test]
fn a_member_that_answers_only_probes_is_named_and_stops_no_other() {
    for machine in 0..3 {
        run(machine as u64, 3, move |world| async move {
            start(&world).await;
            let healthy = (machine + 1) % 3;
            let mesh = world.mesh(healthy).unwrap();
            let bank = mesh.strong("bank").unwrap();
            let notes = at(Level::Quorum, &world, healthy, "notes");

            let lasts = secs(50);
            world.inflict(Fault::OnlyProbes { machine, lasts });
            let began = world.now();
            while world.now() - began < secs(45) {
                let may_fail = world.now() - began < secs(6);
                assert!(bank.put("ann", "1").await.is_ok() || may_fail);
                notes.register("a").put("1").await.unwrap();
                assert_eq!(notes.register("a").siblings().await.unwrap(), [b"1"]);
                world.sleep(Duration::from_millis(500)).await;
            }
            let silent = node_stalls(&mesh).await.unwrap().silent;
            let names = Vec::from_iter(silent.into_iter().map(|it| it.0));
            assert_eq!(names, [format!("n{machine}")]);

            world.sleep(secs(60)).await;
            assert_eq!(node_stalls(&mesh).await.unwrap().silent, []);
        });
    }
}

#[test]
fn a_waiting_client_queues_again_after_its_node_was_frozen() {
    run(1, 3, |world| async move {
        start(&world).await;
        let lock = |machine| world.mesh(machine).unwrap().lock_named("jobs/a").unwrap();
        let held = lock(0).acquire().await.unwrap();

        let operator = world.clone();
        world.spawn(async move {
            operator.sleep(secs(2)).await;
            let lasts = secs(40);
            operator.inflict(Fault::Pause { machine: 2, lasts });
            operator.sleep(secs(60)).await;
            drop(held);
        });
        assert!(!lock(2).acquire().await.unwrap().is_lost());
    });
}

#[test]
fn a_slow_disk_that_makes_progress_is_not_stalled() {
    run(1, 3, |world| async move {
        start(&world).await;
        world.inflict(Fault::SlowDisk {
            machine: 2,
            flush: secs(8),
            lasts: secs(200),
        });
        let notes = at(Level::Quorum, &world, 0, "notes");
        for _ in 0..150 {
            notes.register("a").put("1").await.unwrap();
            assert_eq!(failure(&world, 2).await, None);
            world.sleep(secs(1)).await;
        }
    });
}

fn assert_no_election_with_slow_disks(lasts: Duration) {
    let mut setup = Setup::lan(1, 3);
    setup.flush_us = 100..2_000_000;
    let application = move |world: World| async move {
        start(&world).await;
        let first_term = term(&world).await;
        let bank = world.mesh(1).unwrap().strong("bank").unwrap();
        let bank = bank.within(secs(30));

        let began = world.now();
        while world.now() - began < lasts {
            bank.put("ann", "1").await.unwrap();
            let pause = Duration::from_millis(world.random() % 4_000);
            world.sleep(pause).await;
        }
        assert_eq!(term(&world).await, first_term);
    };
    Simulation::new(setup).run(application).unwrap();
}

#[test]
fn slow_disks_cause_no_election_in_ten_minutes() {
    assert_no_election_with_slow_disks(secs(600));
}

#[test]
#[ignore = "long"]
fn slow_disks_cause_no_election_in_an_hour() {
    assert_no_election_with_slow_disks(secs(3_600));
}
