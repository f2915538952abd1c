//! Whole nodes with a voter that is rolled back without a sign on its disk.

use crate::queue::secs;
use crate::{Setup, Simulation, World};

async fn claim(world: &World, machine: usize, value: &str) -> Option<Vec<u8>> {
    let names = world.mesh(machine).unwrap().claims("names").unwrap();
    names.claim("ann", value).await.ok().map(|it| it.value)
}

/// Machine 2 misses a write and a claim, and machine 1 forgets them. Only machine 0 keeps running.
async fn forget(world: &World) {
    (0..3).for_each(|machine| world.start(machine));
    world.sleep(secs(10)).await;
    let mesh = world.mesh(0).unwrap();
    let bank = mesh.strong("bank").unwrap();
    bank.create().await.unwrap();
    mesh.claims("names").unwrap().create().await.unwrap();
    bank.put("x", "4").await.unwrap();
    world.sleep(secs(5)).await;
    world.kill(2);
    let image = world.inner.borrow().machines[1].disk.image(1);
    bank.put("x", "7").await.unwrap();
    claim(world, 0, "first").await.unwrap();
    world.sleep(secs(1)).await;
    world.kill(1);
    world.inner.borrow_mut().machines[1].disk.replace(image);
    world.inner.borrow_mut().machines[1].is_rolled_back = true;
}

#[test]
fn a_rolled_back_acceptor_gets_its_votes_again() {
    let ended = Simulation::new(Setup::lan(1, 3)).run(|world| async move {
        forget(&world).await;
        world.start(1);
        world.sleep(secs(10)).await;
        world.kill(1);
        world.split(&[&[0], &[1, 2]]);
        (1..3).for_each(|machine| world.start(machine));
        world.sleep(secs(5)).await;
        assert_ne!(claim(&world, 2, "second").await, Some(b"second".into()));
        world.heal();
        world.sleep(secs(30)).await;
        world.kill(0);
        assert_eq!(claim(&world, 2, "second").await.unwrap(), b"first");
        let names = world.mesh(2).unwrap().claims("names").unwrap();
        assert_eq!(names.claim("bob", "first").await.unwrap().value, b"first");
    });
    ended.unwrap();
}

#[test]
fn every_node_explains_a_fork_until_the_recovery() {
    let ended = Simulation::new(Setup::lan(1, 3)).run(|world| async move {
        forget(&world).await;
        world.split(&[&[0], &[1, 2]]);
        (1..3).for_each(|machine| world.start(machine));
        world.sleep(secs(10)).await;
        world.heal();
        world.sleep(secs(20)).await;
        let bank = |machine| world.mesh(machine).unwrap().strong("bank").unwrap();
        for machine in 0..3 {
            let error = bank(machine).get("x").await.unwrap_err().to_string();
            assert!(error.contains("was rolled back"), "{error}");
            let status = world.mesh(machine).unwrap().status().await.unwrap();
            assert_eq!(status.strong.no_majority, Some(error));
        }
        let names = world.mesh(2).unwrap().claims("names").unwrap();
        names.claim("bob", "first").await.unwrap_err();
        world.mesh(0).unwrap().recover_strong().await.unwrap();
        world.sleep(secs(20)).await;
        world.kill(0);
        assert_eq!(bank(2).get("x").await.unwrap().unwrap().value, b"7");
        assert_eq!(claim(&world, 2, "second").await.unwrap(), b"first");
        assert_eq!(names.claim("bob", "first").await.unwrap().value, b"first");
    });
    ended.unwrap();
}
