//! The placement, republication, repair and expiry of records.

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_dht::kademlia::{Config, Mode, RecordKey};
use meshwork_membership::NodeId;

use crate::network::Network;
use crate::without_refresh;

const KEY: RecordKey = RecordKey::from_bytes([42; 32]);
const PROVIDER: usize = 0;
const READER: usize = 1;

fn with_record(config: Config) -> Network {
    let mut network = Network::filled(60, config, 1);
    network.announce(PROVIDER, KEY);
    network
}

/// Returns the running routers that store any record.
fn holders(network: &Network) -> BTreeSet<NodeId> {
    let nodes = network.nodes.iter().enumerate();
    let holders =
        nodes.filter(|(node, core)| core.stored_records() > 0 && !network.asleep.contains(node));
    holders.map(|(_, core)| core.id()).collect()
}

fn nearest(network: &Network) -> BTreeSet<NodeId> {
    network.nearest(KEY, PROVIDER).into_iter().collect()
}

fn providers(network: &mut Network, key: RecordKey) -> Vec<usize> {
    let reader = (READER..).find(|it| !network.asleep.contains(it)).unwrap();
    let found = network.find_providers(reader, key).result.providers;
    found.iter().map(|it| network.number_of(it.id)).collect()
}

#[test]
fn a_record_is_stored_on_exactly_the_nearest_routers() {
    let mut network = with_record(without_refresh());

    let confirmed = Vec::from_iter(network.nodes[PROVIDER].confirmed_by(KEY));
    assert_eq!(confirmed, network.nearest(KEY, PROVIDER));
    assert_eq!(providers(&mut network, KEY), [PROVIDER]);

    // The lookup has left no copy along its path.
    assert_eq!(holders(&network), nearest(&network));
}

#[test]
fn republication_keeps_a_record_beyond_its_lifetime() {
    let mut network = with_record(without_refresh());

    for _ in 0..24 {
        network.run_for(Duration::from_hours(1));
        assert_eq!(holders(&network), nearest(&network));
    }

    // The jitter shortens a period by up to a quarter.
    let republications = network.nodes[PROVIDER].counters().lookups - 1;
    assert!((24..=32).contains(&republications), "{republications}");
}

#[test]
fn republication_replaces_routers_that_have_left_unnoticed() {
    let config = without_refresh();
    let mut network = with_record(config.clone());

    for id in holders(&network) {
        network.asleep.insert(network.number_of(id));
    }
    assert_eq!(providers(&mut network, KEY), []);

    network.run_for(config.republish_period + config.lookup_timeout);
    assert_eq!(providers(&mut network, KEY), [PROVIDER]);
}

#[test]
fn the_record_of_a_silent_provider_expires_after_its_lifetime() {
    let config = without_refresh();
    let mut network = with_record(config.clone());
    network.asleep.insert(PROVIDER);

    network.run_for(config.record_lifetime - Duration::from_secs(1));
    assert_eq!(holders(&network).len(), config.k);

    network.run_for(Duration::from_secs(1));
    assert_eq!(holders(&network), [].into());
    assert_eq!(providers(&mut network, KEY), []);
}

#[test]
fn a_withdrawn_record_leaves_all_routers_at_any_stage_of_its_announcement() {
    for elapsed_ms in (0..150).step_by(5) {
        let mut network = Network::filled(30, without_refresh(), 1);
        network
            .call(PROVIDER, |core, now| core.announce(now, KEY))
            .unwrap();
        network.run_for(Duration::from_millis(elapsed_ms));

        network.call(PROVIDER, |core, now| core.withdraw(now, KEY));
        network.deliver_all();

        assert_eq!(holders(&network), [].into(), "after {elapsed_ms} ms");
        assert_eq!(network.nodes[PROVIDER].poll_timeout(), None);
    }
}

#[test]
fn a_new_router_near_the_key_gets_the_record_without_a_lookup() {
    let config = without_refresh();
    let mut network = with_record(config.clone());
    let id = NodeId::from_bytes(*KEY.as_bytes());
    let new = network.add(id, Mode::Router);

    network.call(PROVIDER, |core, now| core.add_contact(now, id));
    network.run_for(config.repair_delay + Duration::from_secs(1));

    assert_eq!(network.nodes[new].stored_records(), 1);
    assert_eq!(network.nodes[PROVIDER].counters().lookups, 1);
}

#[test]
fn a_record_is_repaired_once_fewer_than_half_of_its_routers_remain() {
    let config = without_refresh();
    let mut network = with_record(config.clone());

    for (lost, id) in (1..=5).zip(network.nearest(KEY, PROVIDER)) {
        network.asleep.insert(network.number_of(id));
        for node in 0..network.nodes.len() {
            network.call(node, |core, now| core.remove_contact(now, id));
        }
        network.run_for(config.repair_delay + Duration::from_secs(1));

        let expected = if lost < 5 { config.k - lost } else { config.k };
        assert_eq!(holders(&network).len(), expected);
    }
    assert_eq!(holders(&network), nearest(&network));
}

#[test]
fn an_announcement_during_an_outage_is_retried_with_backoff() {
    let mut network = Network::filled(20, without_refresh(), 1);
    network.asleep.extend(1..20);
    network.announce(PROVIDER, KEY);

    network.run_for(Duration::from_mins(10));
    let attempts = network.nodes[PROVIDER].counters().lookups;
    assert!((4..=8).contains(&attempts), "{attempts}");

    network.asleep.clear();
    network.run_for(Duration::from_mins(25));
    assert_eq!(holders(&network), nearest(&network));
}

#[test]
fn a_provider_at_its_bound_is_refused_and_does_not_affect_others() {
    let mut config = without_refresh();
    config.records_per_provider_max = 3;
    let mut network = Network::filled(6, config, 1);
    let key = |byte| RecordKey::from_bytes([byte; 32]);

    for byte in 0..5 {
        network.announce(PROVIDER, key(byte));
    }
    network.announce(2, key(9));

    let confirmations = |node: usize, byte| network.nodes[node].confirmed_by(key(byte)).count();
    assert_eq!(
        [0, 1, 2, 3, 4].map(|it| confirmations(PROVIDER, it)),
        [5, 5, 5, 0, 0]
    );
    assert_eq!(confirmations(2, 9), 5);
    assert_eq!(network.nodes[READER].stored_records(), 3 + 1);

    // A refused record is offered again with its republication, not sooner.
    network.run_for(Duration::from_mins(40));
    assert_eq!(network.nodes[PROVIDER].counters().refusals_received, 2 * 5);
}

#[test]
fn a_node_announces_no_more_keys_than_its_bound() {
    let mut config = without_refresh();
    config.announced_max = 1;
    let mut network = with_record(config);
    let other = network.random_key();

    network.call(PROVIDER, |core, now| {
        assert_eq!(core.announce(now, KEY), Ok(()));
        assert_eq!(core.announce(now, other).unwrap_err().announced_max, 1);

        core.withdraw(now, KEY);
        assert_eq!(core.announce(now, other), Ok(()));
    });
}

#[test]
fn providers_of_the_own_network_come_first() {
    let mut network = Network::filled(60, without_refresh(), 1);
    for node in [READER, 33] {
        network.call(node, |core, now| core.set_network(now, 7));
    }

    for node in 2..60 {
        network.announce(node, KEY);
    }

    assert_eq!(providers(&mut network, KEY)[0], 33);
}
