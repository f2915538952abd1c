//! Mirrors sync with their neighbours, and their traffic follows their own site.

use meshwork::sim::World;
use meshwork_membership::MemberRole;
use meshwork_sim::internals::{knows_limits, lift_limits, run_sites, start_with_tills};
use meshwork_sync::internals::NeighbourBug;
use meshwork_sync::{Level, Terms};

use super::{at, check_seeds, run, secs};

#[test]
fn each_connected_group_converges() {
    check_seeds("MESHWORK_SITE_SEEDS", "3..4", |seed| {
        Some(format!("seed {seed}: {}", run_sites(seed).err()?))
    });
}

#[test]
#[ignore = "long"]
fn a_revived_deletion_and_a_doubled_sum_are_found() {
    for (bug, words) in [
        (NeighbourBug::DeletionRevived, "the deleted value"),
        (NeighbourBug::SumDoubled, "do not converge"),
    ] {
        let found = bug.with(|| (0..8).find_map(|seed| run_sites(seed).err()));
        assert!(
            found
                .as_ref()
                .is_some_and(|it| it.to_string().contains(words)),
            "{bug:?}: {found:?}"
        );
    }
}

/// Starts three servers, and limited members that mirror the keys of their sites.
async fn start_sites(world: &World, size: usize) {
    (0..3).for_each(|it| world.set_role(it, MemberRole::Server));
    let tills = (3..world.machines())
        .map(|it| (it, format!("shops/{}/", (it - 3) / size).parse().unwrap()));
    start_with_tills(world, &tills.collect()).await;
    world.sleep(secs(90)).await;
}

fn bytes(world: &World, machines: std::ops::Range<usize>) -> u64 {
    machines
        .map(|it| world.traffic(it))
        .map(|it| it.bytes_sent + it.bytes_received)
        .sum()
}

async fn sell(world: &World, tills: std::ops::Range<usize>) {
    for till in tills {
        let counter =
            at(Level::Any, world, till, "shops").counter(&format!("{}/sold", till / 3 - 1));
        counter.add(1).await.unwrap();
    }
}

#[test]
#[ignore = "long"]
fn an_idle_site_costs_little_more_than_with_the_previous_release() {
    let [before, now] = [Terms::V5, Terms::V6].map(|protocol| {
        run(1, 23, move |world| async move {
            (0..23).for_each(|it| world.set_protocol(it, protocol));
            start_sites(&world, 20).await;
            let before = bytes(&world, 3..23);
            world.sleep(secs(600)).await;
            bytes(&world, 3..23) - before
        })
    });
    println!("{now} bytes instead of {before}");
    assert!(now * 2 <= before * 3);
}

#[test]
#[ignore = "long"]
fn a_site_of_a_large_mesh_hears_only_its_own_sales_and_works_alone() {
    let sites: usize = std::env::var("MESHWORK_SITES").map_or(12, |it| it.parse().unwrap());
    run(1, 3 + 3 * sites, |world| async move {
        start_sites(&world, 3).await;
        let (mut costs, all) = (Vec::new(), world.machines());
        for sellers in [0..0, 6..all, 3..6] {
            let (before, until) = (bytes(&world, 3..6), world.now() + secs(60));
            for _ in 0..5 {
                sell(&world, sellers.clone()).await;
            }
            world.sleep(until.saturating_sub(world.now())).await;
            costs.push(bytes(&world, 3..6) - before);
        }
        println!("bytes when idle, beside other sites, and selling: {costs:?}");
        assert!(costs[1] * 2 <= costs[0] * 3);
        assert!(costs[0] < 20_000);

        // A limited member passes no rights on, and the servers are rarely neighbours on a ring.
        let before = bytes(&world, 3..6);
        lift_limits(&world, all - 1);
        world.sleep(secs(2)).await;
        assert_eq!((0..all).find(|it| knows_limits(&world, *it, all - 1)), None);
        world.sleep(secs(58)).await;
        assert!(bytes(&world, 3..6) - before < 2 * costs[0]);

        world.split(&[&[3, 4, 5], &Vec::from_iter((0..3).chain(6..all))]);
        for (sales, restart) in [(18, None), (21, Some(5))] {
            if let Some(till) = restart {
                world.kill(till);
                world.sleep(secs(30)).await;
                world.start(till);
            }
            sell(&world, 3..6).await;
            world
                .sleep(secs(if restart.is_some() { 10 } else { 1 }))
                .await;
            for till in 3..6 {
                assert_eq!(
                    at(Level::Local, &world, till, "shops")
                        .counter("0/sold")
                        .get()
                        .await
                        .unwrap(),
                    sales
                );
            }
        }
    });
}
