//! Measures the heap and the traffic of a gateway with a partial list, in meshes of several sizes.
//!
//! Run it with `cargo run -p meshwork-sim --example partial_lists -- 100 1000`. Each mesh has three
//! servers, and one laptop of the operator for each 50 members. All other members are gateways, two
//! for each customer. The figures count bytes, so they do not depend on the build or on the machine.
#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a program that prints a table, and stops where it cannot go on"
)]

use std::alloc::System;
use std::time::Duration;

use meshwork_sim::internals::start_with_gateways;
use meshwork_sim::{Setup, Simulation, World};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const SERVERS: usize = 3;
const SECONDS: usize = 120;

fn main() {
    let chosen = Vec::from_iter(std::env::args().filter_map(|it| it.parse::<usize>().ok()));
    let sizes = if chosen.is_empty() { vec![100] } else { chosen };

    println!("members   gateway: heap   bytes a minute   laptop: heap   bytes a minute");
    for members in sizes {
        let simulation = Simulation::new(Setup::lan(1, members));
        let [gateway, laptop] = simulation.run(measure).unwrap();

        let cells = |(heap, traffic): (usize, u64)| format!("{heap:>12}   {traffic:>14}");
        println!("{members:>7}    {}   {}", cells(gateway), cells(laptop));
    }
}

/// Returns the heap and the bytes a minute of one gateway, and of one laptop with the whole list.
async fn measure(world: World) -> [(usize, u64); 2] {
    let members = world.machines();
    let first = SERVERS + members.div_ceil(50);
    let prefix = |gateway: usize| format!("shops/{}/", (gateway - first) / 2);
    let gateways = (first..members).map(|it| (it, prefix(it).parse().unwrap()));

    start_with_gateways(&world, &gateways.collect())
        .await
        .unwrap();
    world.sleep(Duration::from_secs(70)).await;

    let measured = [first, SERVERS];
    let before = measured.map(|it| world.traffic(it));
    restart_others(&world, first + 2).await;

    std::array::from_fn(|at| {
        let (machine, before) = measured.into_iter().zip(before).nth(at).unwrap();
        let traffic = world.traffic(machine).since(before);
        let bytes = (traffic.bytes_sent + traffic.bytes_received) * 60 / SECONDS as u64;
        (heap_of(&world, machine), bytes)
    })
}

/// Restarts a tenth of the gateways from `first` on, spread over the measured time.
async fn restart_others(world: &World, first: usize) {
    let restarted = Vec::from_iter((first..world.machines()).step_by(10));
    let pause = Duration::from_secs(SECONDS as u64) / u32::try_from(restarted.len()).unwrap();

    for machine in restarted {
        world.stop(machine);
        world.start(machine);
        world.sleep(pause).await;
    }
}

/// Returns the bytes that the end of a node frees.
fn heap_of(world: &World, machine: usize) -> usize {
    let region = Region::new(ALLOCATOR);
    world.kill(machine);

    let change = region.change();
    change.bytes_deallocated - change.bytes_allocated
}
