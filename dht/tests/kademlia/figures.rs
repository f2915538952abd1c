//! Counts the rounds of lookups, and their successes while half of the routers sleep.
//!
//! `cargo run --release -p meshwork-dht-tests --example kademlia_figures`
//!
//! The argument `all` adds 100,000 routers that join by lookups, which takes minutes.
//!
//! All messages have the same delay, and a *round* is the time of a request with its answer. A
//! lookup ends when all `k` nearest routers have answered. The figures are the same in each run.
#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a program that prints a table, and stops where it cannot go on"
)]

#[expect(dead_code, reason = "the tests use the rest")]
mod network;

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_dht::kademlia::Config;

use crate::network::{Network, ROUND_TRIP};

type Build = fn(usize, Config, u64) -> Network;

const FILLED: (&str, Build) = ("member list", Network::filled);
const JOINED: (&str, Build) = ("joins", Network::joined);

const LOOKUPS: usize = 2_000;
const SLEEP_SEEDS: u64 = 10;

fn main() {
    println!("Each cell has the mean and the 99th percentile of {LOOKUPS} lookups.");
    println!(
        "routers  buckets from   rounds to end   to a provider            hops        requests   exact"
    );
    print_rounds(1_000, FILLED);
    print_rounds(1_000, JOINED);
    print_rounds(100_000, FILLED);
    if std::env::args().any(|argument| argument == "all") {
        print_rounds(100_000, JOINED);
    }

    println!(
        "\nHalf of 1,000 routers sleep, in {SLEEP_SEEDS} networks with {LOOKUPS} lookups each."
    );
    println!("buckets from     found  within 10 s  ms to a provider");
    print_successes(FILLED);
    print_successes(JOINED);
}

/// Without refreshes, the buckets stay as the joins have left them.
fn config() -> Config {
    let mut config = Config::default();
    config.refresh_period = None;
    config
}

fn print_rounds(routers: usize, (name, build): (&str, Build)) {
    let mut network = build(routers, config(), 1);
    let rounds = |time: Duration| time.div_duration_f64(ROUND_TRIP);
    let mut columns = [const { Vec::new() }; 4];
    let mut exact = 0;

    for _ in 0..LOOKUPS {
        let key = network.random_key();
        let provider = network.random_running();
        network.announce(provider, key);

        let reader = other_than(provider, &mut network);
        let outcome = network.find_providers(reader, key);
        exact += usize::from(outcome.result.nearest == network.nearest(key, reader));

        let row = [
            rounds(outcome.ended_after),
            outcome.found_after.map_or(f64::INFINITY, rounds),
            outcome.result.hops.into(),
            outcome.result.requests.into(),
        ];
        for (column, value) in columns.iter_mut().zip(row) {
            column.push(value);
        }
    }

    let cells = columns.map(summary).concat();
    println!("{routers:7}  {name:12}{cells}{exact:8}");
}

/// The routers fall asleep after the announcements, and no node is told. All lookups start at that
/// moment, so that no repair or republication helps them.
fn print_successes((name, build): (&str, Build)) {
    let mut times_ms = Vec::new();

    for seed in 0..SLEEP_SEEDS {
        let mut network = build(1_000, config(), seed);
        let mut sleepers = BTreeSet::new();
        while sleepers.len() < 500 {
            sleepers.insert(network.random_running());
        }

        let mut records = Vec::new();
        while records.len() < LOOKUPS {
            let key = network.random_key();
            let provider = network.random_running();
            if !sleepers.contains(&provider) {
                network.announce(provider, key);
                records.push((provider, key));
            }
        }

        network.asleep = sleepers;
        let mut lookups = Vec::new();
        for (provider, key) in records {
            let reader = other_than(provider, &mut network);
            let lookup = network.start(reader, |core, now| core.find_providers(now, key).unwrap());
            lookups.push((reader, lookup));
        }

        for (reader, lookup) in lookups {
            let found_after = network.finish(reader, lookup).found_after;
            times_ms.extend(found_after.map(|time| time.as_secs_f64() * 1e3));
        }
    }

    let percent = |count: usize| 100.0 * count as f64 / (SLEEP_SEEDS as f64 * LOOKUPS as f64);
    let found = percent(times_ms.len());
    let in_time = percent(times_ms.iter().filter(|ms| **ms <= 10_000.0).count());
    println!(
        "{name:12}  {found:6.2} %     {in_time:6.2} %  {}",
        summary(times_ms)
    );
}

fn other_than(provider: usize, network: &mut Network) -> usize {
    loop {
        let node = network.random_running();
        if node != provider {
            return node;
        }
    }
}

fn summary(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    let mean = values.iter().sum::<f64>() / values.len() as f64;
    let high = values[(values.len() * 99).div_ceil(100) - 1];

    format!("{mean:10.2} {high:5.0}")
}
