//! Lookups of providers, and members with a partial list.

use meshwork_dht::kademlia::internals::KademliaBug;
use meshwork_sim::internals::{count_directory_frames, run_customers, run_providers};

use super::check_seeds;

#[test]
#[ignore = "long"]
fn each_running_provider_is_found_under_churn_and_splits() {
    check_seeds("MESHWORK_PROVIDER_SEEDS", "1..3", |seed| {
        Some(format!("seed {seed}: {}", run_providers(seed).err()?))
    });
}

#[test]
#[ignore = "long"]
fn a_lookup_that_stops_early_is_found() {
    let found =
        KademliaBug::LookupStopsEarly.with(|| (1..4).find_map(|it| run_providers(it).err()));
    let found = found.unwrap().to_string();
    assert!(found.contains("instead of"), "{found}");
}

#[test]
fn a_gateway_learns_nothing_about_other_customers() {
    check_seeds("MESHWORK_CUSTOMER_SEEDS", "1..2", |seed| {
        Some(format!("seed {seed}: {}", run_customers(seed).err()?))
    });
}

#[test]
fn a_household_sends_no_frame_of_the_directory() {
    assert_eq!(count_directory_frames(4).unwrap(), 0);
}

#[test]
#[ignore = "long"]
fn a_mesh_of_more_than_32_members_uses_the_directory() {
    assert!(count_directory_frames(33).unwrap() > 0);
}
