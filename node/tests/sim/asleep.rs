//! Voters of an idle strong group: they cost no more than other members, and replace a lost leader
//! as soon as it matters.

use std::time::Duration;

use meshwork::sim::{FaultKind, Keep, Plan, World};

use super::{run, secs, start_all};

const MACHINES: usize = 5;

/// Starts the machines, writes a strong key, and waits until the group sleeps. Returns the machine
/// of the leader.
async fn asleep(world: &World) -> usize {
    start_all(world, secs(60)).await;
    let bank = world.mesh(0).unwrap().strong("bank").unwrap();
    bank.create().await.unwrap();
    bank.put("alice", "1").await.unwrap();
    world.sleep(secs(40)).await;
    leader(world, 1).await
}

/// The machine that leads the group, according to the node on a machine.
async fn leader(world: &World, by: usize) -> usize {
    let status = world.mesh(by).unwrap().status().await.unwrap();
    let leader = status.strong.leader.unwrap();
    let is_it = |machine: &usize| {
        let mesh = world.mesh(*machine);
        mesh.is_some_and(|mesh| mesh.id().to_string() == leader)
    };
    (0..MACHINES).find(is_it).unwrap()
}

async fn sleeps(world: &World, machine: usize) -> bool {
    let status = world.mesh(machine).unwrap().status().await.unwrap();
    status.strong.asleep
}

#[test]
fn an_idle_leader_sends_few_frames() {
    run(21, MACHINES, |world| async move {
        let leader = asleep(&world).await;
        assert!(sleeps(&world, leader).await);
        let before = world.traffic(leader);
        world.sleep(secs(60)).await;
        // The membership protocol alone sends about two frames a second. Heartbeats to four voters
        // would be forty.
        let sent = world.traffic(leader).since(before).frames_sent;
        assert!(sent < 240, "{sent}");
        assert!(sleeps(&world, leader).await);
    });
}

#[test]
fn a_leader_that_died_in_its_sleep_delays_a_request_by_one_election() {
    run(22, MACHINES, |world| async move {
        let dead = asleep(&world).await;
        world.kill(dead);
        let asker = (dead + 1) % MACHINES;
        let bank = world.mesh(asker).unwrap().strong("bank").unwrap();
        let asked = world.now();
        bank.put("alice", "2").await.unwrap();
        let took = world.now() - asked;
        assert!(took < Duration::from_millis(1_500), "{took:?}");
    });
}

#[test]
fn a_leader_that_died_in_its_sleep_is_replaced_without_a_request() {
    run(23, MACHINES, |world| async move {
        let dead = asleep(&world).await;
        let other = (dead + 1) % MACHINES;
        world.pause(dead, secs(300));
        world.sleep(secs(8)).await;
        assert_ne!(leader(&world, other).await, dead);
        assert!(!sleeps(&world, other).await);
    });
}

/// The probes of two voters in these runs are outdated: too long after a split, and too short after
/// both voters have moved far away.
#[test]
#[ignore = "long"]
fn outdated_round_trips_do_not_move_the_leader_back_and_forth() {
    for seed in [74_822_776, 165_104_228] {
        let plan = Plan::of_seed(seed, MACHINES, secs(120), &FaultKind::ALL);
        assert_eq!(plan.run(None, Keep::Timeline).violation, None, "{seed}");
    }
}
