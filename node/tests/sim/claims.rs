//! Claims under random faults, changes of the voters, and recoveries.

use std::cell::Cell;
use std::rc::Rc;

use meshwork::claims::{ClaimError, ClaimFailure};
use meshwork::sim::{FaultKind, Keep, Plan, World};
use meshwork::{Grant, Right};
use meshwork_claims::planted::{self, ClaimBug};

use super::{on, run, secs, start_all};

fn violation(nth: u64, faults: &[FaultKind]) -> Option<String> {
    let nodes = if nth.is_multiple_of(2) { 3 } else { 5 };
    let plan = Plan {
        clients: 0,
        strong_clients: 1,
        ..Plan::of_seed(16 * nth + 1, nodes, secs(80), faults)
    };
    let violation = plan.run(None, Keep::Timeline).violation?;
    Some(format!("seed {nth}: {violation}; {:?}", plan.faults))
}

async fn claim(
    world: &World,
    machine: usize,
    name: &str,
    value: &str,
) -> Result<String, ClaimFailure> {
    let claimed = world
        .mesh(machine)
        .unwrap()
        .claims("names")
        .unwrap()
        .claim(name, value)
        .await?;
    Ok(String::from_utf8(claimed.value).unwrap())
}

async fn create(world: &World) {
    assert_eq!(
        world
            .mesh(0)
            .unwrap()
            .claims("names")
            .unwrap()
            .create()
            .await,
        Ok(true)
    );
    assert_eq!(claim(world, 0, "ann", "first").await.unwrap(), "first");
}

#[test]
#[ignore = "long"]
fn no_two_clients_see_different_winners() {
    let run = |nth| violation(nth, &FaultKind::ALL);
    crate::check_seeds("MESHWORK_CLAIM_SEEDS", "0..4", run);
}

#[test]
fn an_ignored_vote_is_found() {
    let found = planted::with(ClaimBug::VoteIgnored, || {
        (0..8).find_map(|nth| violation(nth, &[FaultKind::Kill, FaultKind::Split]))
    });
    assert!(
        found.as_ref().is_some_and(|it| it.contains("was won by")),
        "{found:?}"
    );
}

#[test]
fn a_claim_outlives_its_only_acceptor_unless_the_carry_over_is_skipped() {
    let winner = || {
        run(1, 4, |world| async move {
            world.start(0);
            world.sleep(secs(5)).await;
            create(&world).await;
            (1..4).for_each(|machine| world.start(machine));
            world.sleep(secs(30)).await;
            assert_eq!(world.mesh(0).unwrap().leave(secs(60)).await, Some(true));
            claim(&world, 3, "ann", "second").await.unwrap()
        })
    };
    assert_eq!(winner(), "first");
    assert_eq!(planted::with(ClaimBug::CarryOverSkipped, winner), "second");
}

#[test]
fn a_minority_decides_nothing_and_its_recovery_keeps_replicated_claims() {
    run(2, 3, |world| async move {
        start_all(&world, secs(30)).await;
        world.split(&[&[0, 1], &[2]]);
        world.sleep(secs(30)).await;
        create(&world).await;
        world.heal();
        world.sleep(secs(60)).await;
        (0..2).for_each(|machine| world.kill(machine));
        world.sleep(secs(30)).await;
        assert_eq!(
            claim(&world, 2, "bob", "refused").await,
            Err(ClaimError::Unavailable.into())
        );
        world.mesh(2).unwrap().recover_strong().await.unwrap();
        assert_eq!(claim(&world, 2, "ann", "second").await.unwrap(), "first");
        let begun = world.now();
        assert_eq!(claim(&world, 2, "bob", "second").await.unwrap(), "second");
        assert!(
            world.now() - begun < secs(1),
            "a claim waits for lost replicas"
        );
        (0..2).for_each(|machine| world.start(machine));
        world.sleep(secs(60)).await;
        world
            .mesh(1)
            .unwrap()
            .recover_claims(secs(20))
            .await
            .unwrap();
        assert_eq!(claim(&world, 0, "bob", "third").await.unwrap(), "second");
    });
}

#[test]
fn the_writes_of_a_member_that_did_not_know_the_namespace_are_undone() {
    run(3, 3, |world| async move {
        start_all(&world, secs(30)).await;
        world.split(&[&[0, 1], &[2]]);
        world.sleep(secs(30)).await;
        create(&world).await;
        on(&world, 2, "names")
            .register("ann")
            .put("offline")
            .await
            .unwrap();
        on(&world, 2, "names").counter("bob").add(1).await.unwrap();
        world.heal();
        world.sleep(secs(60)).await;
        for names in (0..3).map(|machine| on(&world, machine, "names")) {
            assert_eq!(names.register("ann").siblings().await.unwrap(), [b"first"]);
            assert_eq!(names.counter("bob").get().await.unwrap(), 0);
        }
        assert_eq!(claim(&world, 2, "bob", "first").await.unwrap(), "first");
        assert_eq!(
            on(&world, 2, "names")
                .register("bob")
                .siblings()
                .await
                .unwrap(),
            [b"first"]
        );
    });
}

#[test]
fn a_limited_member_claims_within_its_grants() {
    run(4, 4, |world| async move {
        start_all(&world, secs(30)).await;
        create(&world).await;
        let grants = vec![Grant {
            right: Right::Write,
            within: "names/a".parse().ok(),
        }];
        world
            .mesh(0)
            .unwrap()
            .with_whole_member_lists()
            .limit_member(world.mesh(1).unwrap().id(), Some(grants))
            .await
            .unwrap();
        world.sleep(secs(30)).await;
        assert_eq!(claim(&world, 1, "ann", "second").await.unwrap(), "first");
        assert_eq!(claim(&world, 1, "amy", "second").await.unwrap(), "second");
        assert!(matches!(
            claim(&world, 1, "bob", "").await,
            Err(ClaimFailure::Refused(ClaimError::NotAllowed(_)))
        ));
    });
}

#[test]
fn a_recovery_that_is_killed_at_any_time_keeps_every_winner() {
    run(5, 3, |world| async move {
        start_all(&world, secs(30)).await;
        create(&world).await;
        // These values fill several pages of the carry-over.
        let (names, first) = (|| (0..24).map(|it| it.to_string()), "x".repeat(16_000));
        for name in names() {
            claim(&world, 0, &name, &first).await.unwrap();
        }
        for interruptions in 0.. {
            let (mesh, is_done) = (world.mesh(0).unwrap(), Rc::new(Cell::new(false)));
            let done = Rc::clone(&is_done);
            world.spawn(async move { done.set(mesh.recover_claims(secs(20)).await.is_ok()) });
            world.sleep(secs(interruptions) / 250).await;
            if is_done.get() {
                return assert!(interruptions > 3, "only {interruptions} interruptions");
            }
            assert!(interruptions < 50, "the recovery does not end");
            (0..3).for_each(|machine| world.kill(machine));
            start_all(&world, secs(20)).await;
            for name in names() {
                assert!(claim(&world, 1, &name, "second").await.unwrap() == first);
            }
        }
    });
}
