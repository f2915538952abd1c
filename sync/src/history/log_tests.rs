//! Tests of the log of overwritten states.

use std::collections::BTreeMap;

use meshwork_crdt::Op;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::segment::ChunkId;
use super::tests::{ask, at_minute};
use crate::message::history::HistoryOf;
use crate::records::meta;
use crate::store::{Space, readable_records};
use crate::tests::{TestNode, key};
use crate::{Output, StoreFailure};

/// Restarts a node, with about ten states in a segment.
fn restarted(here: TestNode) -> TestNode {
    let mut here = here.crashed(1, 1..=1);
    here.node.io.config.history_bytes_max = 160_000;
    here
}

/// Overwrites these keys, five in a batch.
fn overwritten(keys: u64) -> TestNode {
    let mut here = restarted(TestNode::new(1, 1..=1));
    for n in 0..2 * keys {
        here.merge(&format!("a/{}", n / 2), (2, n + 1), &Op::Put(vec![7]));
        if n % 10 == 9 {
            here.outputs();
        }
    }
    here
}

fn kept(here: &mut TestNode, n: u64) -> Vec<Vec<u8>> {
    let (key, before_ms) = (key(&format!("a/{n}")), u64::MAX);
    let versions = ask(here, &HistoryOf::Key { key, before_ms });
    versions.into_iter().map(|it| it.object).collect()
}

fn purge(here: &mut TestNode, n: u64) -> Option<u64> {
    let (node, key) = (&mut here.node, key(&format!("a/{n}")));
    let (io, of) = (&mut node.io, HistoryOf::Purge { key });
    let page = node
        .history
        .history_here(&of, io, &node.policies, &node.holdings);
    page.unwrap().map(|it| it.purged)
}

fn collect(here: &mut TestNode) {
    for _ in 0..8 {
        let node = &mut here.node;
        node.history.collect_history(&mut node.io, &node.policies);
        here.outputs();
    }
}

fn records(here: &TestNode, prefix: &[u8]) -> usize {
    readable_records(&*here.disk, Space::Meta, prefix)
        .unwrap()
        .len()
}

#[test]
fn a_full_log_has_few_records_and_loses_its_oldest_states() {
    let mut here = restarted(overwritten(1_000));
    collect(&mut here);
    let counts = Vec::from_iter((0..1_000).map(|n| kept(&mut here, n).len()));
    assert!(counts.is_sorted() && counts[200] == 0 && counts[500] == 1);
    assert!((155_000..=160_000).contains(&here.node.history.log.bytes));
    assert!(records(&here, b"past") < 300 && records(&here, meta::AGED) == 0);
}

#[test]
fn a_damaged_index_costs_no_state_and_a_damaged_chunk_only_its_own() {
    let here = overwritten(50);
    for id in [ChunkId(0, 1), ChunkId(1, 0)] {
        assert!(here.disk.records.damage(Space::Meta, &id.key()));
    }
    assert!(here.lose(Space::Meta, &ChunkId(2, 0).key()));
    let mut here = restarted(here);
    assert!((0..50).all(|n| kept(&mut here, n).len() == usize::from(n >= 5)));
    collect(&mut here);
    let has = |id: ChunkId| here.lose(Space::Meta, &id.key());
    assert!(!has(ChunkId(0, 1)) && has(ChunkId(1, 0)) && has(ChunkId(2, 0)));
}

#[test]
fn a_purge_without_room_is_not_confirmed_and_costs_no_other_state() {
    let mut here = overwritten(5);
    here.leave_room(0);
    assert_eq!(purge(&mut here, 2), None);
    here.leave_room(10_000);
    assert_eq!(purge(&mut here, 2), Some(1));
    assert!((0..5).all(|n| kept(&mut here, n).len() == usize::from(n != 2)));
}

#[test]
fn the_history_matches_a_model_through_purges_crashes_and_refused_batches() {
    for seed in 0..10 {
        let (mut here, mut rng) = (overwritten(0), ChaCha8Rng::seed_from_u64(seed));
        let mut durable = BTreeMap::<u64, Vec<Vec<u8>>>::new();
        for step in 1..60 {
            at_minute(&mut here, 5 * step);
            let mut model = durable.clone();
            for n in 0..8 {
                let (name, states) = (format!("a/{n}"), model.entry(n).or_default());
                let before = here.object(&name);
                let op = match rng.random_range(0..12) {
                    0 => {
                        assert_eq!(purge(&mut here, n), Some(states.drain(..).len() as u64));
                        continue;
                    }
                    1 => Op::Delete,
                    _ => Op::Put(vec![7]),
                };
                here.merge(&name, (2, 8 * step + n), &op);
                states.splice(..0, before.has_value().then(|| before.encode()));
            }
            let (node, fate) = (&mut here.node, rng.random_range(0..5));
            node.history.collect_history(&mut node.io, &node.policies);
            if fate == 0 {
                (here, model) = (restarted(here), durable);
            } else if fate == 1
                && let Some(Output::Store { id, .. }) = node.io.journal.next_batch()
            {
                node.io.journal.failed(id, StoreFailure::Full);
                node.io.journal.retry();
            }
            for (n, states) in &model {
                assert_eq!(kept(&mut here, *n), *states, "seed {seed}, step {step}");
            }
            durable = model;
        }
        at_minute(&mut here, 50_000);
        collect(&mut here);
        assert_eq!(
            (records(&here, b"past"), here.node.history.log.bytes),
            (0, 0)
        );
    }
}
