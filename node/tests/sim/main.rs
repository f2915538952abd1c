//! Tests of the simulator: the guarantees for applications in it, and some seeds of its checks.
//! `meshwork sim` runs more seeds.
#![cfg(feature = "sim")]
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on fails"
)]

mod asleep;
mod auto_level;
mod battery;
mod claims;
mod coincidences;
mod directory;
mod distant_voters;
mod files;
mod fire;
mod forged;
mod household;
mod keeping;
mod leaves;
mod lines;
mod linked;
mod long_life;
mod neighbours;
mod offline;
mod old_members;
mod oracle;
#[cfg(feature = "planted")]
mod planted;
mod projects;
mod quiet;
mod recovery;
mod rest;
mod roles;
mod rollbacks;
mod schemas;
mod seeds;
mod stalls;
mod standby;
mod tiers;
mod traces;
mod turns;
mod world;

use std::time::Duration;

use meshwork::sim::{Setup, Simulation, World};
use meshwork::{Namespace, Options};
use meshwork_sync::Level;

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Runs an application in a mesh of this many machines on a local network.
fn run<T: 'static, F: Future<Output = T> + 'static>(
    seed: u64,
    machines: usize,
    application: impl FnOnce(World) -> F,
) -> T {
    let simulation = Simulation::new(Setup::lan(seed, machines));
    simulation.run(application).unwrap()
}

/// Asserts that no seed finds a violation. The variable replaces the usual range of seeds.
fn check_seeds(variable: &str, usual: &str, run: impl Fn(u64) -> Option<String>) {
    let seeds = std::env::var(variable).unwrap_or_else(|_| usual.into());
    let (first, end) = seeds.split_once("..").unwrap();
    let found = Vec::from_iter((first.parse().unwrap()..end.parse().unwrap()).filter_map(run));
    assert!(found.is_empty(), "{found:#?}");
}

/// Starts all machines, and gives them some time to find each other.
async fn start_all(world: &World, time: Duration) {
    (0..world.machines()).for_each(|machine| world.start(machine));
    world.sleep(time).await;
}

/// Opens a namespace on a machine.
fn on(world: &World, machine: usize, namespace: &str) -> Namespace {
    let mesh = world.mesh(machine).unwrap();
    mesh.namespace(namespace).unwrap()
}

/// Opens a namespace on a machine with a consistency level.
fn at(level: Level, world: &World, machine: usize, namespace: &str) -> Namespace {
    on(world, machine, namespace).with(Options::level(level))
}
