//! Small disks in front of cold storage keep their limits and the promised copies.

use meshwork_sim::internals::run_tiers;
use meshwork_sync::internals::HouseholdBug;

use super::check_seeds;

#[test]
fn small_disks_keep_their_limits_and_nothing_moves_in_a_quiet_week() {
    check_seeds("MESHWORK_TIER_SEEDS", "0..1", |seed| {
        Some(format!("seed {seed}: {}", run_tiers(seed).err()?))
    });
}

#[test]
fn two_members_that_drop_a_content_at_once_and_an_ignored_room_are_found() {
    for (bug, words) in [
        (HouseholdBug::BothEvict, "is on no server"),
        (HouseholdBug::RoomIgnored, "beyond its limits"),
    ] {
        // Every third seed has too little room for the album.
        let mut seeds = (2..30).step_by(3);
        let found = bug.with(|| seeds.find_map(|seed| run_tiers(seed).err()));
        let found = found.map(|it| it.to_string()).unwrap_or_default();
        assert!(found.contains(words), "{bug:?}: {found}");
    }
}
