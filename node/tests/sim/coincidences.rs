//! Rare coincidences of faults. Each test also checks that its coincidence has occurred.

use std::time::Duration;

use meshwork::sim::internals::AccessLine;
use meshwork::sim::{Fault, Setup, Simulation, World};
use meshwork_node::internals::queues::Turn;
use meshwork_node::queues::QueueError;
use meshwork_sync::{Key, Level};

use super::{at, run, secs, start_all};

const KEYS: usize = 100;
const DISTANT: AccessLine = AccessLine::new(Duration::from_millis(700), [100_000; 2]);

fn keys() -> impl Iterator<Item = Key> {
    (0..KEYS).map(|n| Key::new("notes", n.to_string().as_bytes()).unwrap())
}

async fn write(world: &World, machine: usize) {
    let notes = at(Level::Quorum, world, machine, "notes");
    for n in 0..KEYS {
        notes.counter(&n.to_string()).add(1).await.unwrap();
    }
}

/// The keys that machine 0 places on a machine.
fn placed_on(world: &World, machine: usize) -> impl Iterator<Item = Key> {
    keys().filter(move |key| world.replicas_of(0, key).contains(&machine))
}

fn lacking(world: &World, machine: usize) -> usize {
    placed_on(world, machine)
        .filter(|key| !world.has_object(machine, key))
        .count()
}

/// Checks a condition up to 1,000 times within `time`.
async fn until(world: &World, time: Duration, holds: impl AsyncFn() -> bool) {
    let end = world.now() + time;
    while !holds().await {
        assert!(world.now() < end, "the condition is false after {time:?}");
        world.sleep(time / 1_000).await;
    }
}

#[test]
fn a_tombstone_stays_for_a_replica_that_joins_just_before_its_collection() {
    async fn delete(world: &World) {
        world.set_line(2, DISTANT);
        (0..3).for_each(|machine| world.start(machine));
        world.sleep(secs(40)).await;
        let notes = at(Level::Quorum, world, 0, "notes");
        for n in 0..KEYS {
            let note = notes.register(&n.to_string());
            note.put("tea").await.unwrap();
            note.delete().await.unwrap();
        }
    }
    let collected_at = run(1, 4, |world| async move {
        delete(&world).await;
        until(&world, secs(100), async || lacking(&world, 0) > 0).await;
        world.now()
    });
    run(1, 4, |world| async move {
        delete(&world).await;
        world.sleep(collected_at - world.now() - secs(1) / 5).await;
        world.start(3);
        until(&world, secs(1) / 4, async || lacking(&world, 3) > 0).await;
        world.pause(3, secs(20));
        world.sleep(secs(15)).await;
        for key in placed_on(&world, 3) {
            assert!(!world.has_object(3, &key), "the new replica was too fast");
            assert!(world.has_object(0, &key) && world.has_object(1, &key));
        }
    });
}

/// A member gets a new store while another one is offline, and then dies for good.
#[test]
fn members_agree_on_the_place_of_a_dead_member() {
    run(1, 4, |world| async move {
        (0..3).for_each(|machine| world.start(machine));
        world.sleep(secs(30)).await;
        world.kill(1);
        world.inflict(Fault::LostDisk { machine: 2 });
        assert!(world.mesh(2).is_none(), "the disk was spared");
        world.sleep(secs(30)).await;
        world.kill(2);
        world.sleep(secs(30)).await;
        world.start(1);
        world.sleep(secs(10)).await;
        world.start(3);
        world.sleep(secs(60)).await;
        assert_eq!(placed_on(&world, 2).count(), 0, "there is no successor");
        assert!(keys().all(|key| world.replicas_of(1, &key) == world.replicas_of(0, &key)));
    });
}

/// Most links rest, and the hints are lost with the disk of the writer.
#[test]
fn a_distant_replica_gets_the_writes_that_its_full_disk_has_missed() {
    let mut setup = Setup::lan(1, 8);
    (
        setup.config.links.all_connected_max,
        setup.config.links.rings,
    ) = (0, 1);
    let ended = Simulation::new(setup).run(|world| async move {
        let (machine, writer, lasts) = (1, 7, secs(30));
        world.store_nothing(writer);
        start_all(&world, secs(60)).await;
        world.inflict(Fault::FullDisk { machine, lasts });
        write(&world, writer).await;
        world.sleep(secs(10)).await;
        world.inflict(Fault::LostDisk { machine: writer });
        assert!(world.mesh(writer).is_none(), "the disk was spared");
        assert!(lacking(&world, machine) > KEYS / 4);
        until(&world, secs(90), async || lacking(&world, machine) == 0).await;
    });
    ended.unwrap();
}

#[test]
fn a_worker_that_wakes_gets_no_job_under_its_lost_lease() {
    run(1, 4, |world| async move {
        world.store_nothing(3);
        world.set_line(3, AccessLine::FAR);
        start_all(&world, secs(30)).await;
        let [near, far] = [0, 3].map(|it| world.mesh(it).unwrap().queue("mail").unwrap());
        near.push("hello").await.unwrap();
        let mut sleeper = far.worker().await.unwrap();
        // The application is not polled while its machine sleeps.
        let mut taking = Box::pin(sleeper.turn(0));
        while near.status().await.unwrap().running.is_empty() {
            assert!(futures::poll!(&mut taking).is_pending());
            world.sleep(secs(1) / 100).await;
        }
        world.sleep(secs(1)).await;
        world.pause(3, secs(60));
        world.sleep(secs(59)).await;
        let mut other = near.worker().await.unwrap();
        let again = other.turn(0).await.unwrap();
        assert!(matches!(&again, Turn::Work(job) if job.attempt() == 2));
        world.sleep(secs(2)).await;
        assert!(matches!(taking.await, Err(QueueError::Lost)));
    });
}

/// A distant node joins five that sync often. All partitions must have moved within `time`.
fn join_from_afar(line_of_a_peer: Option<AccessLine>, time: Duration) {
    let mut setup = Setup::lan(3, 6);
    setup.config.replication.anti_entropy_period = secs(3);
    let ended = Simulation::new(setup).run(|world| async move {
        (0..5).for_each(|machine| world.start(machine));
        world.sleep(secs(10)).await;
        write(&world, 0).await;
        if let Some(line) = line_of_a_peer {
            world.set_line(4, line);
        }
        world.set_line(5, DISTANT);
        world.start(5);
        until(&world, secs(10), async || lacking(&world, 5) > KEYS / 4).await;
        world.sleep(time).await;
        for machine in 0..6 {
            let status = world.mesh(machine).unwrap().status().await.unwrap();
            assert_eq!(
                (status.partitions_filling, status.partitions_leaving),
                (0, 0)
            );
        }
    });
    ended.unwrap();
}

/// A peer repeats its sync with a new replica until the backfill ends, faster than a turn expires.
#[test]
fn frequent_syncs_of_one_peer_leave_turns_for_the_handoffs_of_others() {
    join_from_afar(None, secs(40));
}

#[test]
fn short_frames_from_a_congested_peer_do_not_hold_up_a_backfill() {
    join_from_afar(Some(AccessLine::SAT), secs(120));
}

#[test]
fn a_sync_that_begins_with_a_push_does_not_send_its_value_again() {
    // The ids decide which of two peers begins their syncs.
    push_beside_syncs(0, 1);
    push_beside_syncs(1, 0);
}

fn push_beside_syncs(server: usize, laptop: usize) {
    let mut setup = Setup::lan(1, 2);
    setup.config.replication.anti_entropy_period = secs(3);
    let ended = Simulation::new(setup).run(|world| async move {
        world.set_role(server, meshwork::MemberRole::Server);
        world.set_line(laptop, AccessLine::SAT);
        start_all(&world, secs(60)).await;
        let notes = at(Level::Local, &world, laptop, "notes");
        for n in 0..20 {
            let (before, mut value) = (world.bytes_on_line(laptop), vec![0; 40_000]);
            blake3::Hasher::new().finalize_xof().fill(&mut value);
            notes.register(&n.to_string()).put(value).await.unwrap();
            world.sleep(Duration::from_millis(13_300)).await;
            let bytes = world.bytes_on_line(laptop) - before;
            assert!((40_000..80_000).contains(&bytes), "value {n}: {bytes}");
        }
    });
    ended.unwrap();
}
