//! The guarantees for an application in a simulated world.

use std::time::Duration;

use futures::future::join_all;
use meshwork::sim::{Distance, Setup, Simulation, Violation, World};
use meshwork::{Options, RequestError};
use meshwork_sync::Level;

use super::{at, on, run, secs, start_all};

async fn add(world: &World, machine: usize) {
    let visits = on(world, machine, "stats").counter("visits");
    visits.add(1).await.unwrap();
}

async fn visits(world: &World, machine: usize) -> i128 {
    let here = at(Level::Local, world, machine, "stats");
    here.counter("visits").get().await.unwrap()
}

#[test]
fn both_sides_of_a_split_write_and_have_both_afterwards() {
    let (apart, together) = run(7, 3, |world| async move {
        start_all(&world, secs(10)).await;
        world.split(&[&[0], &[1, 2]]);
        add(&world, 0).await;
        add(&world, 2).await;
        world.sleep(secs(30)).await;
        let apart = [visits(&world, 0).await, visits(&world, 1).await];
        world.heal();
        world.sleep(secs(60)).await;
        (apart, [visits(&world, 0).await, visits(&world, 1).await])
    });
    assert_eq!((apart, together), ([1, 1], [2, 2]));
}

#[test]
fn a_killed_node_answers_nothing_and_comes_back_with_what_it_acknowledged() {
    run(8, 1, |world| async move {
        start_all(&world, secs(10)).await;
        let before = world.mesh(0).unwrap();
        add(&world, 0).await;
        world.kill(0);
        assert!(world.mesh(0).is_none());
        let stats = before.namespace("stats").unwrap();
        let gone = stats.counter("visits").get().await.unwrap_err();
        let stopped = RequestError::<std::fmt::Error>::Stopped.to_string();
        assert!(gone.to_string().contains(&stopped));
        world.start(0);
        assert_eq!(visits(&world, 0).await, 1);
    });
}

#[test]
fn a_machine_that_joins_takes_the_place_of_one_that_is_dead_until_that_is_back() {
    run(10, 3, |world| async move {
        start_all(&world, secs(10)).await;
        add(&world, 0).await;
        let write_to_all = async |machine: usize| {
            let all = Options {
                timeout: secs(5),
                ..Options::level(Level::All)
            };
            let stats = on(&world, machine, "stats").with(all);
            stats.counter("visits").add(1).await
        };
        let held = async |machine: usize| -> Vec<usize> {
            let status = world.mesh(machine).unwrap().status().await.unwrap();
            let members = status.members.iter();
            let mut held: Vec<usize> = members.map(|member| member.partitions).collect();
            held.sort_unstable();
            held
        };
        world.kill(2);
        world.sleep(secs(20)).await;
        write_to_all(0).await.unwrap_err();
        let new = world.add_machine(Distance::lan());
        world.start(new);
        world.sleep(secs(30)).await;
        write_to_all(0).await.unwrap();
        write_to_all(new).await.unwrap();
        assert_eq!(held(0).await, [0, 4096, 4096, 4096]);

        // The new node keeps its partitions across a restart, and hands them back.
        world.stop(new);
        world.sleep(secs(1)).await;
        world.start(new);
        world.sleep(secs(10)).await;
        write_to_all(1).await.unwrap();
        world.start(2);
        world.sleep(secs(30)).await;
        assert!(held(1).await.iter().all(|held| *held > 0));
        write_to_all(2).await.unwrap();
        for machine in 0..4 {
            let quorum = at(Level::Quorum, &world, machine, "stats");
            assert_eq!(quorum.counter("visits").get().await.unwrap(), 5);
        }
    });
}

#[test]
fn a_frozen_node_answers_once_it_goes_on() {
    let waited = run(9, 1, |world| async move {
        start_all(&world, secs(10)).await;
        world.pause(0, secs(40));
        let begun = world.now();
        assert_eq!(visits(&world, 0).await, 0);
        world.now() - begun
    });
    assert_eq!(waited, secs(40));
}

#[test]
fn a_node_that_leaves_hands_over_all_it_has() {
    let (handed_over, left) = run(10, 4, |world| async move {
        start_all(&world, secs(10)).await;
        for machine in 0..4 {
            add(&world, machine).await;
        }
        let handed_over = world.mesh(3).unwrap().leave(secs(30)).await;
        world.sleep(secs(5)).await;
        assert!(world.mesh(3).is_none());
        (handed_over, visits(&world, 0).await)
    });
    assert_eq!((handed_over, left), (Some(true), 4));
}

#[test]
fn writes_that_arrive_during_a_flush_are_durable_with_the_next_one() {
    const FLUSH: Duration = Duration::from_millis(100);
    let setup = Setup {
        flush_us: 100_000..100_001,
        ..Setup::lan(12, 1)
    };
    let took = Simulation::new(setup).run(|world| async move {
        start_all(&world, secs(10)).await;
        let (begun, world) = (world.now(), &world);
        let writes = (0..10).map(|number| async move {
            world.sleep(FLUSH / 10 * number).await;
            add(world, 0).await;
        });
        join_all(writes).await;
        world.now() - begun
    });
    assert_eq!(took.unwrap().as_millis(), 2 * FLUSH.as_millis());
}

#[test]
fn an_application_that_waits_for_nothing_is_told_so() {
    let simulation = Simulation::new(Setup::lan(11, 1));
    let ran = simulation.run(|_| std::future::pending::<()>());
    assert!(matches!(ran, Err(Violation::Unanswered { .. })));
}

#[test]
fn tasks_run_beside_each_other_in_virtual_time() {
    let began = std::time::Instant::now();
    let order = run(12, 0, |world| async move {
        let order = std::rc::Rc::new(std::cell::RefCell::new(Vec::new()));
        for seconds in [30, 10, 20] {
            let (world, order) = (world.clone(), std::rc::Rc::clone(&order));
            world.clone().spawn(async move {
                world.sleep(secs(seconds)).await;
                order.borrow_mut().push(seconds);
            });
        }
        world.sleep(secs(86_400)).await;
        order.take()
    });
    assert_eq!(order, [10, 20, 30]);
    assert!(began.elapsed() < secs(10), "a day takes no day");
}
