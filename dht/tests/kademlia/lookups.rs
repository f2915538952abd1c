//! Lookups, compared with the true `k` nearest routers.

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_dht::kademlia::{Config, Mode, RecordKey};
use meshwork_membership::NodeId;
use proptest::prelude::*;
use proptest::test_runner::{TestCaseResult, TestError, TestRunner};
use rand::RngExt;

use crate::network::{Network, ROUND_TRIP};
use crate::without_refresh;

#[derive(Clone, Debug)]
struct Case {
    routers: usize,
    k: usize,
    alpha: usize,
    /// The most leading zeros that are forced on an id. They unbalance the tree of ids.
    skew_bits: u32,
    /// The longest delay of a message. Above 250 ms, some requests become slow.
    delay_ms_max: u64,
    seed: u64,
}

fn cases() -> impl Strategy<Value = Case> {
    let skews = prop_oneof![Just(0), 1..40_u32];
    let parts = (
        1..150_usize,
        1..=20_usize,
        1..=4_usize,
        skews,
        1..600_u64,
        any::<u64>(),
    );

    parts.prop_map(|(routers, k, alpha, skew_bits, delay_ms_max, seed)| Case {
        routers,
        k,
        alpha,
        skew_bits,
        delay_ms_max,
        seed,
    })
}

fn skewed_id(network: &mut Network, skew_bits: u32) -> NodeId {
    let mut bytes: [u8; 32] = network.rng.random();
    let head = network.rng.random::<u64>() >> network.rng.random_range(0..=skew_bits);

    bytes[..8].copy_from_slice(&head.to_be_bytes());
    NodeId::from_bytes(bytes)
}

fn compare_lookups(case: Case) -> TestCaseResult {
    let mut config = without_refresh();
    config.k = case.k;
    config.alpha = case.alpha;
    config.lookup_timeout = Duration::from_mins(10);

    let mut network = Network::new(config, case.seed);
    network.delay_us = 0..=case.delay_ms_max * 1_000;
    for _ in 0..case.routers {
        let id = skewed_id(&mut network, case.skew_bits);
        network.add(id, Mode::Router);
    }
    network.fill_buckets();

    for _ in 0..3 {
        let asker = network.random_running();
        let other = network.random_running();
        let anywhere = skewed_id(&mut network, case.skew_bits);

        for target in [
            anywhere,
            network.nodes[asker].id(),
            network.nodes[other].id(),
        ] {
            let found = network.find_nodes(asker, target.into()).result.nearest;
            prop_assert_eq!(found, network.nearest(target.into(), asker));
        }
    }
    Ok(())
}

fn run_cases(count: u32) -> Result<(), TestError<Case>> {
    let config = ProptestConfig {
        failure_persistence: None,
        max_shrink_iters: 32,
        ..ProptestConfig::with_cases(count)
    };
    TestRunner::new(config).run(&cases(), compare_lookups)
}

#[test]
fn each_lookup_finds_the_true_nearest_routers() {
    run_cases(48).unwrap();
}

#[test]
#[ignore = "long"]
fn each_lookup_finds_the_true_nearest_routers_in_many_networks() {
    run_cases(1_000).unwrap();
}

#[test]
#[cfg(feature = "planted")]
fn the_comparison_catches_a_lookup_that_stops_early() {
    use meshwork_dht::kademlia::internals::KademliaBug;

    let result = KademliaBug::LookupStopsEarly.with(|| run_cases(48));

    let Err(TestError::Fail(reason, _)) = result else {
        panic!("the bug is not caught: {result:?}");
    };
    assert!(reason.message().contains("left == right"), "{reason}");
}

#[test]
fn routers_that_join_through_one_contact_find_the_true_nearest_routers() {
    let mut network = Network::joined(100, Config::default(), 1);

    for asker in 0..100 {
        let key = network.random_key();
        let found = network.find_nodes(asker, key).result.nearest;
        assert_eq!(found, network.nearest(key, asker));
    }
}

#[test]
fn a_lookup_without_contacts_ends_at_once() {
    let mut network = Network::filled(1, without_refresh(), 1);
    let key = network.random_key();

    let outcome = network.find_providers(0, key);

    assert_eq!(outcome.result, Default::default());
    assert_eq!(outcome.ended_after, Duration::ZERO);
}

#[test]
fn a_silent_router_delays_the_end_of_a_lookup_but_no_provider() {
    let config = without_refresh();
    let mut network = Network::filled(100, config.clone(), 2);
    let key = network.random_key();
    network.announce(0, key);

    let silent = network.nearest(key, 0)[0];
    network.asleep.insert(network.number_of(silent));
    let outcome = network.find_providers(1, key);

    assert_eq!(outcome.result.nearest, network.nearest(key, 1));
    assert!(outcome.found_after.unwrap() <= 3 * ROUND_TRIP);
    assert!(outcome.ended_after >= config.request_timeout);
}

#[test]
fn lookups_find_providers_while_half_of_the_routers_sleep() {
    let mut network = Network::filled(200, without_refresh(), 3);
    let keys = Vec::from_iter((0..100).map(|_| network.random_key()));
    for (provider, key) in keys.iter().enumerate() {
        network.announce(provider, *key);
    }

    network.asleep.extend(100..200);
    let mut found = 0;
    for (provider, key) in keys.iter().enumerate() {
        let result = network.find_providers((provider + 1) % 100, *key).result;

        assert!(result.nearest.iter().all(|it| network.number_of(*it) < 100));
        found += result.providers.len();
    }

    assert!(found >= 99, "{found} of 100");
}

#[test]
fn a_lookup_ends_at_its_timeout_if_no_router_answers() {
    let mut config = without_refresh();
    config.lookup_timeout = Duration::from_secs(2);
    let mut network = Network::filled(50, config.clone(), 4);
    network.asleep.extend(1..50);

    let outcome = network.find_nodes(0, RecordKey::from_bytes([1; 32]));

    assert_eq!(outcome.result.nearest, []);
    assert_eq!(outcome.ended_after, config.lookup_timeout);
    assert_eq!(network.nodes[0].counters().lookups_timed_out, 1);
}

#[test]
fn a_lookup_sends_no_more_requests_than_its_bound() {
    let mut config = without_refresh();
    config.requests_per_lookup_max = 5;
    let mut network = Network::filled(50, config, 5);

    let result = network.find_nodes(0, RecordKey::from_bytes([1; 32])).result;

    assert_eq!(result.requests, 5);
    assert_eq!(BTreeSet::from_iter(result.nearest).len(), 5);
}

#[test]
fn a_cancelled_lookup_sends_nothing_more_and_frees_its_slot() {
    let mut config = without_refresh();
    config.lookups_max = 1;
    let mut network = Network::filled(50, config.clone(), 6);
    let key = network.random_key();

    let lookup = network.start(0, |core, now| core.find_nodes(now, key).unwrap());
    network.run_for(ROUND_TRIP / 4);
    let refused = network.call(0, |core, now| core.find_nodes(now, key));
    assert_eq!(refused.unwrap_err().lookups_max, 1);

    network.call(0, |core, _| core.cancel(lookup));
    network.deliver_all();
    assert_eq!(
        network.nodes[0].counters().requests_sent,
        config.alpha as u64
    );
    assert_eq!(network.nodes[0].poll_timeout(), None);

    assert_eq!(network.find_nodes(0, key).result.nearest.len(), config.k);
}
