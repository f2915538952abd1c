//! Strong keys, locks and claims over long and thin lines.

use std::time::Duration;

use meshwork::sim::internals::AccessLine;
use meshwork::sim::{Fault, World};

use super::{on, run, secs, start_all};

/// Starts three voters and a fourth member, and puts some of them behind a line.
async fn start(world: &World, distant: &[usize], line: AccessLine) {
    (0..3).for_each(|it| world.set_role(it, meshwork_membership::MemberRole::Server));
    (0..3).for_each(|it| world.start(it));
    world.sleep(secs(10)).await;
    let mesh = world.mesh(0).unwrap();
    mesh.strong("bank").unwrap().create().await.unwrap();
    mesh.claims("names").unwrap().create().await.unwrap();
    distant.iter().for_each(|it| world.set_line(*it, line));
    start_all(world, secs(30)).await;
}

#[test]
fn a_claim_takes_one_round_trip_at_a_laptop_and_two_at_a_voter() {
    for (machine, trips) in [(3, 1), (2, 2)] {
        run(1, 4, move |world| async move {
            start(&world, &[machine], AccessLine::FAR).await;
            let names = |at| world.mesh(at).unwrap().claims("names").unwrap();
            assert!(names(0).claim("ann", "near").await.unwrap().won);
            assert!(!names(machine).claim("ann", "far").await.unwrap().won);
            let begun = world.now();
            assert!(names(machine).claim("bob", "far").await.unwrap().won);
            assert_eq!((world.now() - begun).as_millis() / 220, trips);
            let bob = on(&world, machine, "names").register("bob");
            assert_eq!(bob.siblings().await.unwrap(), [b"far"]);
            for paused in 0..2 {
                world.pause(paused, secs(9));
                assert!(names(machine).claim("bob", "far").await.unwrap().won);
                world.sleep(secs(20)).await;
            }
        });
    }
}

#[test]
fn concurrent_puts_at_the_leader_take_one_round_trip() {
    run(1, 3, |world| async move {
        start(&world, &[1, 2], AccessLine::FAR).await;
        let bank = world.mesh(0).unwrap().strong("bank").unwrap();
        bank.put("ann", "0").await.unwrap();
        for _ in 0..16 {
            let (bank, clock, begun) = (bank.clone(), world.clone(), world.now());
            world.spawn(async move {
                bank.put("ann", "1").await.unwrap();
                assert_eq!((clock.now() - begun).as_millis() / 260, 0);
            });
            world.sleep(Duration::from_millis(2)).await;
        }
        world.sleep(secs(6)).await;
    });
}

#[test]
fn a_lock_outlasts_a_long_put_and_backup_at_64_kbit() {
    for (distant, client) in [(&[3][..], 3), (&[1, 2], 0)] {
        run(1, 4, move |world| async move {
            start(&world, distant, AccessLine::SAT).await;
            let mesh = world.mesh(client).unwrap();
            let lock = mesh.lock_named("jobs/a").unwrap().acquire().await.unwrap();
            let (bank, begun) = (mesh.strong("bank").unwrap(), world.now());
            // The line needs 25 s for each value.
            for name in ["ann", "bob"] {
                bank.put(name, vec![7; 200_000]).await.unwrap();
            }
            assert!(world.now() - begun < secs(70), "{:?}", world.now() - begun);
            let mut backup = mesh.backup_strong().await.unwrap();
            while backup.next().await.unwrap().is_some() {}
            lock.release().await.unwrap();
        });
    }
}

#[test]
fn a_distant_voter_completes_the_majority_while_a_connected_voter_hangs() {
    // An answer from this voter takes longer than the election timeout of a local network.
    const LINE: AccessLine = AccessLine::new(Duration::from_millis(1_200), [10_000, 10_000]);

    for machine in [0, 1] {
        run(1, 3, move |world| async move {
            start(&world, &[2], LINE).await;
            let bank = world.mesh(1 - machine).unwrap().strong("bank").unwrap();
            bank.put("ann", "0").await.unwrap();

            let lasts = secs(100);
            world.inflict(Fault::StalledDisk { machine, lasts });

            let begun = world.now();
            while world.now() - begun < secs(60) {
                let may_fail = world.now() - begun < secs(10);
                let put = bank.put("ann", "1").await;
                assert!(put.is_ok() || may_fail, "{put:?} while n{machine} hangs");
            }
        });
    }
}
