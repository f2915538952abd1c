//! The simulator finds every planted bug, which proves that its checks work.

use std::io::{self, Write};
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use meshwork::sim::{Bug, FaultKind, Keep, Plan, Setup, Simulation, Violation, World, hunt};
use meshwork_membership::planted;
use meshwork_sync::Level;

use crate::{at, secs, start_all};

/// The seeds that find each bug, if the first seed does not. Other seeds may do so after a change
/// of the code. The test then looks for them, and names them.
const FOUND_BY: [(Bug, u64); 35] = [
    (Bug::AckBeforeDurable, 2),
    (Bug::ReadBeforeDurable, 2),
    (Bug::FullDiskForgets, 2),
    (Bug::RefusedWriteKept, 2),
    (Bug::OutboxDroppedOnReconnect, 3),
    (Bug::OutboxNotRetargeted, 23),
    (Bug::AheadRefused, 3),
    (Bug::NewWordsToAll, 29),
    (Bug::AckCountedTwice, 28),
    (Bug::StandInVotes, 176),
    (Bug::LateAnswerTaken, 40),
    (Bug::AwayForgotten, 3),
    (Bug::ReplicaIdReused, 3),
    (Bug::LostJournalUnnoticed, 26),
    (Bug::TombstoneForgottenByClock, 2),
    (Bug::SeenOutlivesData, 19),
    (Bug::SeenNotDurable, 6),
    (Bug::DeadHoldUp, 23),
    (Bug::RestoredCountsAsComplete, 3),
    (Bug::IsolatedIsCurrent, 2),
    (Bug::SessionForgotten, 3),
    (Bug::ExpiredStays, 5),
    (Bug::OneClockBelieved, 89),
    (Bug::FirstAnswerWins, 15),
    (Bug::DamageTakenForAbsence, 55),
    (Bug::DeadNotProbed, 10),
    (Bug::StrongReadUnasked, 3),
    (Bug::StrongRetryApplied, 2),
    (Bug::JobTakenUnasked, 7),
    (Bug::PackDeletedEarly, 3),
    (Bug::SagaTakenUnasked, 2),
    (Bug::DecidedApart, 4),
    (Bug::UndoneForward, 2),
    (Bug::SuspicionNotRefuted, 2),
    (Bug::TokenForgotten, 2),
];

/// Bugs that take hundreds of seeds. The tests of the engine, or those of one fault here and in
/// [`files`](crate::files), prove that they are detected.
const TOO_RARE: [Bug; 10] = [
    Bug::CopyDroppedEarly,
    Bug::GapCovered,
    Bug::OldCopyBelieved,
    Bug::DisplacedCounts,
    Bug::RecoveryCountsAgain,
    Bug::StrongReadAsleep,
    Bug::FileBeforeReference,
    Bug::UnseenReferenceRemoved,
    Bug::MapBeforeBytes,
    Bug::PromiseWhileFreeing,
];

/// The seeds among which a new one is sought, and the number of bugs for which this is done. If
/// more bugs are missed, examine them with `meshwork sim --planted`.
const SEEDS: std::ops::Range<u64> = 1..60;
const SOUGHT_MAX: usize = 4;

/// The plan of a seed, as `meshwork sim --planted` runs it.
fn plan(seed: u64) -> Plan {
    Plan::of_seed(seed, 5, Duration::from_secs(120), &FaultKind::ALL)
}

/// Whether a seed fails with a bug, and passes without it.
fn finds(seed: u64, bug: Bug) -> bool {
    let fails = |bug| {
        let plan = Plan { bug, ..plan(seed) };
        plan.run(None, Keep::Timeline).violation.is_some()
    };
    fails(Some(bug)) && !fails(None)
}

#[test]
#[ignore = "long"]
fn every_planted_bug_is_found() {
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let bugs = Bug::ALL.iter().copied();
    let bugs = bugs.filter(|bug| !TOO_RARE.contains(bug));
    let (left, missed) = (Mutex::new(bugs), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                let next = || left.lock().unwrap().next();
                while let Some(bug) = next() {
                    let known = FOUND_BY.iter().find(|(known, _)| *known == bug);
                    if !finds(known.map_or(1, |(_, seed)| *seed), bug) {
                        missed.lock().unwrap().push(bug);
                    }
                }
            });
        }
    });
    let missed = missed.into_inner().unwrap();
    assert!(missed.len() <= SOUGHT_MAX, "not found: {missed:?}");
    for bug in missed {
        let found = hunt(bug, SEEDS, threads, plan).caught;
        let seed = found.map(|caught| caught.seed);
        assert!(seed.is_some(), "{bug:?} is not found");
        // The harness would hide `println!`, and each run would repeat this search unnoticed.
        let advice = format!("{bug:?} is found by {seed:?} now: update `FOUND_BY`");
        writeln!(io::stderr(), "{advice}").unwrap();
    }
}

/// Asserts that a seed with only these kinds of faults fails with a bug, and passes without it.
fn assert_found(bug: Bug, kinds: &[FaultKind], mut seeds: std::ops::Range<u64>) {
    let fails = |seed, bug| {
        let plan = Plan::of_seed(seed, 5, Duration::from_secs(120), kinds);
        let ran = Plan { bug, ..plan }.run(None, Keep::Timeline);
        ran.violation.is_some()
    };

    let found = seeds.find(|seed| fails(*seed, Some(bug)));
    let seed = found.expect("one of the seeds finds the bug");
    assert!(!fails(seed, None), "seed {seed} is good without the bug");
}

#[test]
#[ignore = "long"]
fn counts_that_come_again_after_a_recovery_are_found() {
    assert_found(Bug::RecoveryCountsAgain, &[FaultKind::LostVoters], 2..12);
}

#[test]
#[ignore = "long"]
fn a_copy_that_is_dropped_before_all_replicas_have_it_is_found() {
    let kinds = [FaultKind::Join, FaultKind::Leave];
    assert_found(Bug::CopyDroppedEarly, &kinds, 1..30);
}

/// A calm run suffices, because the leader fails after the load.
#[test]
#[ignore = "long"]
fn a_sleeping_leader_that_answers_alone_is_found() {
    let fails = |seed, bug| {
        let plan = Plan::of_seed(seed, 5, Duration::from_secs(5), &[]);
        let ran = Plan { bug, ..plan }.run(None, Keep::Timeline);
        ran.violation.is_some()
    };
    let mut seeds = (2..20).step_by(2);
    let found = seeds.find(|seed| fails(*seed, Some(Bug::StrongReadAsleep)));
    let seed = found.expect("one of nine seeds finds the bug");
    assert!(!fails(seed, None), "seed {seed} is good without the bug");
}

/// Kills node 0 during the flush of a put that only node 1 has received. Node 0 returns while node 1
/// is down, and writes the key again.
async fn lose_put(world: World) {
    let put = |world: World, value: &'static str| async move {
        let namespace = at(Level::Quorum, &world, 0, "a");
        namespace.put("x", value).await.is_ok()
    };
    start_all(&world, secs(10)).await;
    for _ in 0..3 {
        assert!(put(world.clone(), "acknowledged").await);
    }
    world.sleep(secs(1)).await;
    world.split(&[&[0, 1], &[2]]);
    let lost = put(world.clone(), "lost");
    world.spawn(async move { assert!(!lost.await) });
    world.sleep(Duration::from_millis(20)).await;
    world.kill(0);
    world.sleep(secs(1)).await;
    world.kill(1);
    world.heal();
    world.start(0);
    world.sleep(secs(5)).await;
    assert!(put(world.clone(), "later").await);
}

#[test]
fn a_lost_put_that_its_coordinator_reports_as_seen_is_found() {
    let run = |seed| {
        let mut setup = Setup::lan(seed, 3);
        setup.flush_us = 50_000..60_000;
        Simulation::new(setup).run(lose_put)
    };
    // In half of the crashes, the flush in progress reaches the disk.
    let found = (1..10).find(|seed| {
        let ran = planted::with(Bug::GapCovered, || run(*seed));
        matches!(ran, Err(Violation::LostPutCovered { holder: 1, .. }))
    });
    assert_eq!(run(found.expect("one of nine seeds finds the bug")), Ok(()));
}
