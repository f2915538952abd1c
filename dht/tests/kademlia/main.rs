//! Tests of the Kademlia core through its public API.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "the helpers of tests may panic"
)]

mod network;

mod buckets;
mod lookups;
mod records;
mod refusals;

use meshwork_dht::kademlia::Config;

/// Returns the configuration of a driver that supplies the contacts, so that idle nodes are silent.
fn without_refresh() -> Config {
    let mut config = Config::default();
    config.refresh_period = None;
    config
}
