//! Servers, laptops that sleep most of the day, ephemeral workers, and the expiry of dead members.

use std::ops::Range;
use std::time::Duration;

use meshwork::MemberRole;
use meshwork::sim::{Distance, Setup, Simulation, World};
use meshwork::status::Availability;
use meshwork_sync::Level;

use super::{at, secs, start_all};

const WEEK: Duration = secs(840);
const KEYS: usize = 40;

/// Runs a mesh with a short week. Its first machines are servers.
fn run<F: Future<Output = ()> + 'static>(
    servers: usize,
    machines: usize,
    test: impl FnOnce(World) -> F + 'static,
) {
    let mut setup = Setup::lan(57, machines);
    setup.config.membership.forget_after = WEEK;
    let simulation = Simulation::new(setup);
    let ran = simulation.run(|world| async move {
        (0..servers).for_each(|machine| world.set_role(machine, MemberRole::Server));
        start_all(&world, secs(30)).await;
        test(world).await;
    });
    ran.unwrap();
}

async fn write(level: Level, world: &World, machine: usize, namespace: &str) {
    let keys = at(level, world, machine, namespace);
    for n in 0..KEYS {
        keys.put(&n.to_string(), "kept").await.unwrap();
    }
}

/// Returns the number of keys that are found, and of those that are reported as absent.
async fn read(level: Level, world: &World, machine: usize, namespace: &str) -> (usize, usize) {
    let keys = at(level, world, machine, namespace);
    let (mut found, mut absent) = (0, 0);
    for n in 0..KEYS {
        match keys.get::<String>(&n.to_string()).await {
            Ok(Some(_)) => found += 1,
            Ok(None) => absent += 1,
            Err(_) => {}
        }
    }
    (found, absent)
}

async fn seen_by(world: &World, machine: usize) -> Availability {
    world.mesh(machine).unwrap().availability().await.unwrap()
}

async fn switch_off(world: &World, machines: Range<usize>) {
    machines.for_each(|machine| world.kill(machine));
    world.sleep(secs(150)).await;
}

async fn add(world: &World, role: MemberRole) -> usize {
    let machine = world.add_machine(Distance::lan());
    world.set_role(machine, role);
    world.start(machine);
    world.sleep(secs(10)).await;
    machine
}

#[test]
fn one_server_has_all_writes_of_laptops_that_are_never_awake_together() {
    run(1, 6, |world| async move {
        switch_off(&world, 1..6).await;
        for turn in 0..10 {
            let laptop = 1 + turn % 5;
            world.start(laptop);
            world.sleep(secs(5)).await;
            write(Level::Local, &world, laptop, &format!("day{turn}")).await;
            let mesh = world.mesh(laptop).unwrap();
            let until = world.now() + secs(5);
            while let Err(waiting) = mesh.is_synced().await {
                assert!(world.now() < until, "{waiting:?}");
                world.sleep(Duration::from_millis(1)).await;
            }
            world.kill(laptop);
            world.sleep(secs(60)).await;
            assert_eq!(
                read(Level::Any, &world, 0, &format!("day{turn}")).await,
                (KEYS, 0)
            );
        }
        assert_eq!(read(Level::Any, &world, 0, "unwritten").await, (0, KEYS));
        assert_eq!(read(Level::Quorum, &world, 0, "day0").await, (0, 0));
        let found = seen_by(&world, 0).await;
        assert_eq!(
            (found.running_least, found.partitions_without_quorum),
            (1, 4_096)
        );
    });
}

#[test]
fn members_that_become_servers_keep_the_quorum_without_the_laptops_and_after_a_restart() {
    run(0, 7, |world| async move {
        write(Level::Quorum, &world, 6, "notes").await;
        let admin = world.mesh(5).unwrap();
        for server in 0..3 {
            let id = world.mesh(server).unwrap().id();
            admin.set_role(id, MemberRole::Server).await.unwrap();
        }
        assert_eq!(read(Level::Quorum, &world, 4, "notes").await.1, 0);
        world.sleep(secs(60)).await;
        switch_off(&world, 1..7).await;
        world.start(1);
        world.sleep(secs(10)).await;
        assert_eq!(read(Level::Quorum, &world, 1, "notes").await, (KEYS, 0));
    });
}

#[test]
fn only_a_server_replaces_a_dead_server_even_while_laptops_sleep() {
    run(3, 5, |world| async move {
        write(Level::Quorum, &world, 3, "notes").await;
        switch_off(&world, 2..5).await;
        for (role, found) in [(MemberRole::Member, 0), (MemberRole::Server, KEYS)] {
            add(&world, role).await;
            world.sleep(secs(60)).await;
            assert_eq!(read(Level::All, &world, 0, "notes").await, (found, 0));
        }
    });
}

#[test]
fn workers_deliver_their_writes_and_disappear() {
    run(1, 3, |world| async move {
        switch_off(&world, 1..3).await;
        for turn in 0..4 {
            let worker = add(&world, MemberRole::Ephemeral).await;
            let namespace = format!("results{turn}");
            write(Level::Local, &world, worker, &namespace).await;
            assert!(world.mesh(worker).unwrap().deliver_and_stop().await);
            assert_eq!(read(Level::Local, &world, 0, &namespace).await, (KEYS, 0));
        }
        world.start(1);
        let crashed = add(&world, MemberRole::Ephemeral).await;
        // The laptop falls asleep with the worker in its list.
        world.kill(1);
        world.kill(crashed);
        for machine in [0, 1] {
            world.start(machine);
            world.sleep(secs(240)).await;
            let status = world.mesh(machine).unwrap().status().await.unwrap();
            assert_eq!(status.members.len(), 3);
        }
    });
}

#[test]
#[ignore = "long"]
fn the_end_of_the_week_does_not_turn_unreachable_into_not_found() {
    for new_servers in [0, 3] {
        run(0, 6, move |world| async move {
            write(Level::All, &world, 5, "notes").await;
            switch_off(&world, 2..6).await;
            for _ in 0..new_servers {
                add(&world, MemberRole::Server).await;
            }
            world.sleep(WEEK + WEEK / 3).await;
            for level in [Level::Quorum, Level::Any] {
                let (found, absent) = read(level, &world, 0, "notes").await;
                assert!(found < KEYS && absent == 0, "{level:?}: {found}, {absent}");
            }
            let problems = seen_by(&world, 1).await.problems;
            assert!(
                problems[0].text.contains("no running replica"),
                "{problems:?}"
            );
            assert!(
                problems[1].command.contains("members remove"),
                "{problems:?}"
            );
            start_all(&world, secs(90)).await;
            assert_eq!(read(Level::Quorum, &world, 0, "notes").await, (KEYS, 0));
        });
    }
}

#[test]
fn a_single_dead_member_expires_also_on_a_laptop_that_slept_through_its_week() {
    run(1, 5, |world| async move {
        write(Level::Quorum, &world, 4, "notes").await;
        world.kill(4);
        world.sleep(WEEK * 3 / 4).await;
        world.kill(3);
        world.sleep(WEEK / 3).await;
        assert_eq!(seen_by(&world, 0).await.members.len(), 4);
        world.start(3);
        world.sleep(secs(60)).await;
        assert_eq!(seen_by(&world, 3).await, seen_by(&world, 1).await);
        assert_eq!(read(Level::All, &world, 3, "notes").await, (KEYS, 0));
    });
}

#[test]
fn the_last_copies_are_known_after_other_removals_and_a_restart() {
    run(0, 5, |world| async move {
        let ids = [2, 3, 4].map(|machine| world.mesh(machine).unwrap().id());
        switch_off(&world, 2..5).await;
        let stranded = seen_by(&world, 0).await.partitions_without_replica;
        assert!(stranded > 0);
        for (id, expected) in ids
            .into_iter()
            .zip([(0, stranded), (0, stranded), (stranded, 0)])
        {
            let share = seen_by(&world, 0).await.members[&id.to_string()];
            assert_eq!((share.last_copies, share.at_risk), expected);
            world.mesh(0).unwrap().remove_member(id).await.unwrap();
            world.sleep(secs(5)).await;
            world.stop(0);
            world.start(0);
            world.sleep(secs(10)).await;
        }
        assert_eq!(seen_by(&world, 0).await.problems, []);
    });
}

#[test]
fn the_only_server_stays_a_member_unless_it_has_run_beside_its_successor() {
    for overlaps in [false, true] {
        run(1, 3, move |world| async move {
            let old = world.mesh(0).unwrap().id().to_string();
            if !overlaps {
                switch_off(&world, 0..1).await;
            }
            add(&world, MemberRole::Server).await;
            world.sleep(secs(330)).await;
            if overlaps {
                world.kill(0);
            }
            world.sleep(WEEK + WEEK / 3).await;
            for machine in [1, 3] {
                let kept = seen_by(&world, machine).await.members.remove(&old);
                assert_eq!(
                    kept.map(|it| it.was_sole_server),
                    (!overlaps).then_some(true)
                );
            }
        });
    }
}

#[test]
fn a_founder_is_not_the_only_server_once_the_others_have_its_data() {
    run(1, 1, |world| async move {
        let founder = world.mesh(0).unwrap().id().to_string();
        write(Level::Any, &world, 0, "early").await;
        add(&world, MemberRole::Server).await;
        add(&world, MemberRole::Server).await;
        world.sleep(secs(10)).await;

        switch_off(&world, 0..1).await;
        for machine in [1, 2] {
            assert!(!seen_by(&world, machine).await.members[&founder].was_sole_server);
            assert_eq!(
                read(Level::Quorum, &world, machine, "early").await,
                (KEYS, 0)
            );
        }
    });
}

#[test]
fn an_empty_new_server_does_not_count_as_a_copy() {
    run(1, 1, |world| async move {
        let old = world.mesh(0).unwrap().id().to_string();
        add(&world, MemberRole::Ephemeral).await;
        switch_off(&world, 0..1).await;
        let new = add(&world, MemberRole::Server).await;
        world.sleep(secs(60)).await;
        let share = seen_by(&world, new).await.members[&old];
        assert_eq!((share.last_copies, share.was_sole_server), (4_096, true));
    });
}
