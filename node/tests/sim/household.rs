//! A wait of a laptop means that the server has everything, and the last good version stays.

use meshwork_sim::internals::run_household;
use meshwork_sync::internals::HouseholdBug;

use super::check_seeds;

#[test]
fn each_laptop_may_be_destroyed_after_a_wait() {
    check_seeds("MESHWORK_HOUSEHOLD_SEEDS", "0..2", |seed| {
        Some(format!("seed {seed}: {}", run_household(seed).err()?))
    });
}

#[test]
fn a_laptop_that_stands_in_and_a_skipped_version_are_found() {
    for (bug, words) in [
        (HouseholdBug::LaptopStandsIn, "the server lacks"),
        (HouseholdBug::LatestVersionSkipped, "is in no history"),
    ] {
        let found = bug.with(|| (0..8).find_map(|seed| run_household(seed).err()));
        let found = found.map(|it| it.to_string()).unwrap_or_default();
        assert!(found.contains(words), "{bug:?}: {found}");
    }
}
