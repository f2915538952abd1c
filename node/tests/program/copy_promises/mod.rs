//! Tests each promise about the copies of files by the loss that it covers.
//!
//! Real processes run seeded steps. After a successful wait, a status that says "survive", or a removal
//! without a warning, the test freezes all nodes. It then looks for each promised file on the disks of the
//! machines that the promise does not declare dispensable. Each run ends with the real loss of a machine.
//!
//! `MESHWORK_FOLDER_SEED` is the first seed, and `MESHWORK_COPY_SEEDS` their number.

mod machine;
mod world;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use self::machine::Role::{self, Cold, Laptop, Plain, Roomless, Server, SmallLaptop};
use self::world::{Step, World};

const LAYOUTS: [&[Role]; 8] = [
    &[Plain, Plain, Plain],
    &[Laptop, Laptop, Plain],
    &[Laptop, SmallLaptop, Roomless],
    &[Server, Laptop, Laptop],
    &[Server, Laptop, SmallLaptop, Roomless],
    &[Server, Cold, SmallLaptop, Laptop],
    &[Server, Server, Server, Laptop, Roomless],
    &[Roomless, Plain, Roomless],
];
const STEPS: usize = 30;

fn draw_step(rng: &mut ChaCha8Rng) -> Step {
    match rng.random_range(0..32) {
        0..6 => Step::Write,
        6..8 => Step::Edit,
        8 => Step::Rename,
        9 => Step::Delete,
        10..12 => Step::Free,
        12..16 => Step::Wait,
        16..20 => Step::Status,
        20 => Step::Stop,
        21 => Step::Kill,
        22 => Step::Sleep,
        23..25 => Step::Restart,
        25..29 => Step::TurnOn,
        29 => Step::Wipe,
        30 => Step::Snapshot,
        _ => Step::Remove(rng.random_range(0..5)),
    }
}

fn run_seed(seed: u64) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let roles = LAYOUTS[rng.random_range(0..LAYOUTS.len())];
    let mut world = World::new(format!("seed {seed}"), roles);
    for _ in 0..STEPS {
        world.step(rng.random_range(0..roles.len()), draw_step(&mut rng));
    }

    world.heal();
    world.lose_for_good(rng.random_range(0..roles.len()));
}

#[test]
#[ignore = "long"]
fn each_promise_holds_when_its_machines_are_lost() {
    let number = |name, usual: u64| std::env::var(name).map_or(usual, |it| it.parse().unwrap());
    let first = number("MESHWORK_FOLDER_SEED", 0);
    for seed in first..first + number("MESHWORK_COPY_SEEDS", 2) {
        run_seed(seed);
    }
}

#[test]
fn a_restart_forgets_no_missing_copy() {
    let mut world = World::new("a restart".into(), &[Plain, Plain, Plain]);
    for (machine, step) in [
        (1, Step::Stop),
        (2, Step::Stop),
        (0, Step::Write),
        (0, Step::Restart),
        (0, Step::Status),
        (1, Step::TurnOn),
        (2, Step::TurnOn),
        (0, Step::Status),
        (0, Step::Wait),
    ] {
        world.step(machine, step);
    }

    world.heal();
    world.lose_for_good(0);
}

#[test]
#[ignore = "long"]
fn a_removal_names_the_files_of_which_the_member_has_the_last_copy() {
    let mut world = World::new("a removal".into(), &[Roomless, Plain, Roomless]);
    for (machine, step) in [
        (2, Step::Write),
        (2, Step::Wait),
        (0, Step::Remove(2)),
        (0, Step::Status),
        (1, Step::Stop),
        (0, Step::Remove(1)),
    ] {
        world.step(machine, step);
    }
    assert!(
        world.machines[0]
            .site
            .ok(&["status"])
            .contains("files are LOST")
    );
}
