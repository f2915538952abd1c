//! Tests of queues in a simulated mesh. The tests choose the time of day.

use meshwork_node::Mesh;
use meshwork_node::internals::queues::Turn;
use meshwork_node::queues::{Job, JobWorker, Schedule};

use crate::queue::secs;
use crate::{Setup, Simulation, World};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// Midnight of 1 October 2026, UTC.
const MIDNIGHT_MS: u64 = 1_790_812_800_000;

/// Starts some machines with a strong group.
async fn meshes(world: &World) -> Vec<Mesh> {
    (0..world.machines()).for_each(|machine| world.start(machine));
    loop {
        world.sleep(secs(5)).await;
        let meshes = (0..world.machines()).map(|machine| world.mesh(machine).unwrap());
        let meshes: Vec<Mesh> = meshes.collect();
        if meshes[0].queue("ready").unwrap().push("now").await.is_ok() {
            return meshes;
        }
    }
}

async fn taken(worker: &mut JobWorker, now_ms: u64) -> Option<Job> {
    match worker.turn(now_ms).await.unwrap() {
        Turn::Work(job) => Some(*job),
        Turn::Nothing => None,
    }
}

#[test]
fn workers_of_several_nodes_begin_jobs_in_their_order() {
    let simulation = Simulation::new(Setup::lan(1, 3));
    let order = simulation.run(|world| async move {
        let meshes = meshes(&world).await;
        let queue = meshes[0].queue("mail").unwrap();
        for number in 1..=8_u8 {
            queue.push([number]).await.unwrap();
        }
        let (mut workers, mut held, mut order) = (Vec::new(), Vec::new(), Vec::new());
        let mut now_ms = MIDNIGHT_MS;
        for mesh in &meshes {
            workers.push(mesh.queue("mail").unwrap().worker().await.unwrap());
        }
        // Each job begins 0.4 s after the previous one, and takes long.
        for turn in 0..8 {
            let worker = &mut workers[turn % 3];
            let job = taken(worker, now_ms).await.unwrap();
            order.extend(job.payload().iter().copied());
            held.push(job);
            now_ms += 400;
        }
        order
    });
    assert_eq!(order.unwrap(), [1, 2, 3, 4, 5, 6, 7, 8]);
}

/// Returns the payload of the job that a schedule has produced by some time, and finishes the job.
async fn ran(worker: &mut JobWorker, now_ms: u64) -> Option<String> {
    let job = taken(worker, now_ms).await?;
    let said = String::from_utf8(job.payload().to_vec()).unwrap();
    job.done().await.unwrap();
    Some(said)
}

async fn scheduled(mesh: &Mesh, cron: &str) -> JobWorker {
    let worker = mesh.queue("nightly").unwrap().worker().await.unwrap();
    worker.on_schedule(Schedule::parse(cron, "UTC").unwrap())
}

#[test]
fn a_schedule_that_is_changed_counts_from_the_change() {
    let simulation = Simulation::new(Setup::lan(2, 1));
    let ended = simulation.run(|world| async move {
        let meshes = meshes(&world).await;
        let (day, next) = (MIDNIGHT_MS, MIDNIGHT_MS + DAY_MS);
        let mut worker = scheduled(&meshes[0], "0 14 * * *").await;
        assert_eq!(ran(&mut worker, day + 10 * HOUR_MS).await, None);
        let at = |day: u32, hour: u32, missed: u32| {
            Some(format!(
                r#"{{"at":"2026-10-{day:02} {hour:02}:00:00 UTC","missed":{missed}}}"#
            ))
        };
        assert_eq!(ran(&mut worker, day + 14 * HOUR_MS).await, at(1, 14, 0));

        // All workers of the schedule share one run.
        let mut other = scheduled(&meshes[0], "0 14 * * *").await;
        assert_eq!(ran(&mut other, day + 14 * HOUR_MS).await, None);

        // At noon of the next day, the schedule is changed to 9:00.
        let mut changed = scheduled(&meshes[0], "0 9 * * *").await;
        assert_eq!(ran(&mut changed, next + 12 * HOUR_MS).await, None);
        // A worker with the old schedule follows it until the worker ends.
        assert_eq!(ran(&mut worker, next + 14 * HOUR_MS).await, at(2, 14, 0));
        assert_eq!(ran(&mut changed, next + 33 * HOUR_MS).await, at(3, 9, 0));

        // With the same schedule, a worker makes up for missed times after a restart.
        let mut again = scheduled(&meshes[0], "0 9 * * *").await;
        assert_eq!(ran(&mut again, next + 84 * HOUR_MS).await, at(5, 9, 1));
    });
    ended.unwrap();
}

#[test]
fn a_clock_that_is_corrected_after_the_start_runs_what_is_due_once() {
    let simulation = Simulation::new(Setup::lan(3, 1));
    let ended = simulation.run(|world| async move {
        let meshes = meshes(&world).await;
        let mut worker = scheduled(&meshes[0], "0 3 * * *").await;
        assert_eq!(ran(&mut worker, MIDNIGHT_MS).await, None);
        assert!(ran(&mut worker, MIDNIGHT_MS + 3 * HOUR_MS).await.is_some());
        // The machine starts with the time of last night, and is corrected later.
        let mut worker = scheduled(&meshes[0], "0 3 * * *").await;
        assert_eq!(ran(&mut worker, MIDNIGHT_MS + 22 * HOUR_MS).await, None);
        let morning = MIDNIGHT_MS + 32 * HOUR_MS;
        assert!(ran(&mut worker, morning).await.is_some());
        assert_eq!(ran(&mut worker, morning + 1_000).await, None);

        // The clock is a year ahead, and is then corrected. The schedule must not wait for a year.
        assert!(ran(&mut worker, morning + 365 * DAY_MS).await.is_some());
        assert_eq!(ran(&mut worker, morning + 2_000).await, None);
        assert!(ran(&mut worker, morning + DAY_MS).await.is_some());
    });
    ended.unwrap();
}
