//! Machines on battery: they are full members, but are rarely woken.

use std::time::Duration;

use meshwork::Battery;
use meshwork::sim::{Setup, Simulation, Traffic, World};
use meshwork_sync::Level;

use super::{at, on, secs, start_all};

const MACHINES: usize = 6;
const PHONE: usize = 5;

/// A mesh in which every machine is a replica of every key, so that each write concerns all of
/// them.
fn mesh_of(seed: u64, machines: usize) -> Simulation {
    let mut setup = Setup::lan(seed, machines);
    setup.config.replication.replication_factor = machines;
    Simulation::new(setup)
}

async fn begun(world: &World, on_battery: &[usize]) {
    for machine in on_battery {
        world.set_battery(*machine, Battery::InUse);
    }
    start_all(world, secs(180)).await;
}

async fn ten_quiet_minutes(world: &World, machine: usize) -> Traffic {
    let before = world.traffic(machine);
    world.sleep(secs(600)).await;
    world.traffic(machine).since(before)
}

/// The other members as a machine sees them: their number, whether they are alive, and whether
/// there is a connection.
async fn seen(world: &World, machine: usize) -> Vec<(usize, bool, bool)> {
    let members = world.mesh(machine).unwrap().status().await.unwrap().members;
    let others = members.iter().filter(|member| !member.me);
    let others = others.map(|member| {
        let number = member.name.trim_start_matches('n').parse().unwrap();
        let connected = member.connected && !member.rests;
        (number, member.state == "alive", connected)
    });
    others.collect()
}

async fn hosts(world: &World, machine: usize) -> Vec<usize> {
    let seen = seen(world, machine).await;
    let up = seen.iter().filter(|(_, _, connected)| *connected);
    up.map(|(number, ..)| *number).collect()
}

async fn text(world: &World, machine: usize) -> Option<Vec<u8>> {
    let here = at(Level::Local, world, machine, "notes");
    here.register("latest").latest().await.unwrap_or_default()
}

/// The time until a machine shows the write of another one.
async fn takes(world: &World, from: usize, to: usize, what: &str) -> Duration {
    let (begun, what) = (world.now(), what.as_bytes().to_vec());
    let latest = on(world, from, "notes").register("latest");
    latest.put(what.clone()).await.unwrap();
    while text(world, to).await.as_ref() != Some(&what) {
        assert!(world.now() - begun < secs(60), "from {from} to {to}: never");
        world.sleep(Duration::from_millis(10)).await;
    }
    world.now() - begun
}

/// Waits until a condition holds, and returns how long this took.
async fn until(world: &World, within: Duration, holds: impl AsyncFn() -> bool) -> Duration {
    let begun = world.now();
    while !holds().await {
        assert!(world.now() - begun < within, "not within {within:?}");
        world.sleep(secs(1)).await;
    }
    world.now() - begun
}

#[test]
fn a_phone_is_woken_twice_a_minute_and_by_what_is_written_for_it() {
    let run = mesh_of(3, MACHINES).run(|world| async move {
        begun(&world, &[PHONE]).await;
        let lines = world.timeline().len();
        let passed = ten_quiet_minutes(&world, PHONE).await;
        assert!(passed.wakes <= 30, "{passed:?}");
        let at_rest = &world.timeline()[lines..];
        let missed = at_rest.iter().find(|line| line.what.contains("suspected"));
        assert_eq!(missed, None);

        for other in 0..PHONE {
            world.sleep(secs(30)).await;
            let there = takes(&world, other, PHONE, &format!("to, {other}")).await;
            let back = takes(&world, PHONE, other, &format!("back, {other}")).await;
            assert!(there < secs(1) && back < secs(1), "{there:?}, {back:?}");
        }

        let phone = world.mesh(PHONE).unwrap();
        phone.set_battery(Battery::NotInUse).await;
        world.sleep(secs(30)).await;
        assert_eq!(hosts(&world, PHONE).await.len(), MACHINES - 1);
        let plugged_in = ten_quiet_minutes(&world, PHONE).await;
        assert!(plugged_in.wakes + plugged_in.frames_received > 600);
    });
    run.unwrap();
}

#[test]
fn a_phone_asks_after_a_dead_machine_without_being_awake_more_often() {
    let run = mesh_of(7, MACHINES).run(|world| async move {
        begun(&world, &[PHONE]).await;
        world.kill(0);
        world.sleep(secs(180)).await;
        let passed = ten_quiet_minutes(&world, PHONE).await;
        assert!(passed.wakes <= 30, "{passed:?}");
    });
    run.unwrap();
}

#[test]
fn phones_do_not_keep_each_other_awake_after_the_death_of_a_host() {
    let run = mesh_of(7, MACHINES).run(|world| async move {
        begun(&world, &[3, 4, PHONE]).await;
        world.kill(hosts(&world, PHONE).await[0]);
        world.sleep(secs(300)).await;
        for phone in [3, 4, PHONE] {
            assert_eq!(hosts(&world, phone).await.len(), 2, "n{phone}");
        }
    });
    run.unwrap();
}

#[test]
fn a_phone_that_dies_is_missed_and_one_whose_host_dies_is_reached_through_another() {
    let run = mesh_of(4, MACHINES).run(|world| async move {
        begun(&world, &[PHONE]).await;
        let before = hosts(&world, PHONE).await;
        assert_eq!(before.len(), 2);
        world.kill(before[0]);
        let next = async || {
            let hosts = hosts(&world, PHONE).await;
            hosts.iter().filter(|host| **host != before[0]).count() == 2
        };
        until(&world, secs(40), next).await;
        let writer = (0..PHONE).find(|other| !before.contains(other)).unwrap();
        assert!(takes(&world, writer, PHONE, "after").await < secs(1));

        world.kill(PHONE);
        let missed = async || {
            let alive = seen(&world, writer).await;
            alive.iter().any(|(who, alive, _)| *who == PHONE && !alive)
        };
        until(&world, secs(90), missed).await;
    });
    run.unwrap();
}

#[test]
fn a_phone_notices_that_its_network_is_gone_and_comes_back() {
    let run = mesh_of(5, MACHINES).run(|world| async move {
        begun(&world, &[PHONE]).await;
        let others: Vec<usize> = (0..PHONE).collect();
        world.split(&[&[PHONE], &others]);
        let alone = async || hosts(&world, PHONE).await.is_empty();
        until(&world, secs(75), alone).await;
        world.sleep(secs(300)).await;
        world.heal();
        let all_there = async || {
            let phone = seen(&world, PHONE).await;
            let other = seen(&world, 0).await;
            phone.iter().chain(&other).all(|(_, alive, _)| *alive)
        };
        until(&world, secs(60), all_there).await;
    });
    run.unwrap();
}

#[test]
fn two_phones_have_each_other() {
    let run = mesh_of(6, 2).run(|world| async move {
        begun(&world, &[0, 1]).await;
        let passed = ten_quiet_minutes(&world, 1).await;
        assert!(passed.wakes <= 30, "{passed:?}");
        assert!(takes(&world, 0, 1, "there").await < secs(1));
        world.kill(0);
        let missed = async || seen(&world, 1).await.iter().all(|(_, alive, _)| !alive);
        until(&world, secs(90), missed).await;
    });
    run.unwrap();
}
