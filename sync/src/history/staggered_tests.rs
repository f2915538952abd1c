//! Tests of the latest states of a key, of their thinning, and of late versions of files.

use meshwork_crdt::{Object, Op};

use super::tests::{ask, at_second};
use crate::coordinator::incoming::receive_push;
use crate::file_seal::sealed_file;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::Message;
use crate::message::history::HistoryOf;
use crate::store::Space;
use crate::tests::{TestNode, delta, id, item, key};

/// A value of this length that begins with its number.
fn value(number: u64, bytes: usize) -> Vec<u8> {
    let mut value = number.to_be_bytes().to_vec();
    value.resize(bytes, 0);
    value
}

fn file(number: u64, bytes: usize) -> Op {
    Op::Put(sealed_file(&key("a/x"), &value(number, bytes)))
}

/// The numbers of the restorable states, the latest first.
fn kept(here: &mut TestNode) -> Vec<u64> {
    let node = &mut here.node;
    node.history.store_all_pending(&mut node.io, &node.policies);
    let (key, before_ms) = (key("a/x"), u64::MAX);
    let listed = ask(
        here,
        &HistoryOf::Key {
            key: key.clone(),
            before_ms,
        },
    );
    let number_of = |id| {
        let whole = ask(
            here,
            &HistoryOf::Version {
                key: key.clone(),
                id,
            },
        );
        let state = whole[0].object().unwrap();
        let value = state.as_register().unwrap().latest().unwrap();
        let body = crate::file_seal::file_body(&key, value).unwrap_or(value);
        u64::from_be_bytes(*body.first_chunk().unwrap())
    };
    listed.iter().map(|it| it.id).map(number_of).collect()
}

fn collect(here: &mut TestNode) {
    for _ in 0..12 {
        here.outputs();
        let node = &mut here.node;
        node.history.collect_history(&mut node.io, &node.policies);
    }
}

#[test]
fn the_last_ten_versions_of_a_file_stay_at_any_rate_and_size() {
    for (bytes, saves, pause) in [
        (200, 6, 1),
        (30_000, 40, 1),
        (5_000, 400, 0),
        (200, 30, 600),
    ] {
        let mut here = TestNode::new(1, 1..=1);
        for number in 0..=saves {
            at_second(&mut here, number * pause);
            here.merge("a/x", (2, number + 1), &file(number, bytes));
        }
        let kept = kept(&mut here);
        let latest = Vec::from_iter((0..saves).rev().take(10));
        assert!(kept.starts_with(&latest), "{bytes} bytes: {kept:?}");
        assert_eq!(kept.last(), Some(&0), "the state before the burst stays");
        assert!(pause == 600 || kept.len() <= 22, "{kept:?}");
    }
}

#[test]
fn a_file_is_stored_in_the_batch_of_its_overwrite() {
    let mut here = TestNode::new(1, 1..=1);
    for number in 0..30 {
        here.merge("a/x", (2, number + 1), &file(number, 30_000));
    }
    here.outputs();
    let kept = kept(&mut here.crashed(1, 1..=1));
    assert_eq!(kept, Vec::from_iter((0..29).rev()));
}

#[test]
fn old_versions_are_thinned_out_as_they_age() {
    let mut here = TestNode::new(1, 1..=1);
    let last = 2 * 24 * 120;
    for number in 0..=last {
        at_second(&mut here, 30 * number);
        here.merge("a/x", (2, number + 1), &file(number, 100));
    }
    let kept = kept(&mut here);
    let within = |minutes: core::ops::Range<u64>| {
        let ages = kept.iter().map(|it| (last - it) / 2);
        ages.filter(|it| minutes.contains(it)).count()
    };
    assert_eq!(within(10..50), 40);
    assert_eq!(within(120..1_320), 120);
    assert_eq!(within(1_560..2_760), 20);
}

#[test]
fn the_state_before_the_latest_overwrite_stays_and_a_busy_key_costs_little() {
    for bytes in [100, 10_000, 100_000] {
        let mut here = TestNode::new(1, 1..=1);
        for number in 0..=300 {
            here.merge("a/x", (2, number + 1), &Op::Put(value(number, bytes)));
            here.outputs();
        }
        let kept = kept(&mut here);
        assert_eq!((kept.first(), kept.last()), (Some(&299), Some(&0)));
        assert!(kept.len() <= 11, "{kept:?}");
        assert!(here.written(Space::Meta) < 14 * (bytes + 500));
    }
}

#[test]
fn a_pending_state_is_stored_after_a_pause_and_not_after_its_purge() {
    for is_purged in [false, true] {
        let mut here = TestNode::new(1, 1..=1);
        for number in 0..=50 {
            here.merge("a/x", (2, number + 1), &Op::Put(value(number, 100)));
        }
        if is_purged {
            ask(&mut here, &HistoryOf::Purge { key: key("a/x") });
        }
        at_second(&mut here, 6);
        let node = &mut here.node;
        node.history.store_paused(&mut node.io, &node.policies);
        here.outputs();
        let kept = kept(&mut here.crashed(1, 1..=1));
        assert_eq!(kept.first().copied(), (!is_purged).then_some(49));
    }
}

#[test]
fn versions_that_arrive_after_their_successor_join_the_history_once_and_in_order() {
    let (mut here, mut author) = (TestNode::new(1, 1..=1), Object::new());
    let deltas = Vec::from_iter((0..4).map(|number| {
        let change = delta(&author, (2, number + 1), &file(number, 30_000));
        author.join(&change);
        change
    }));
    author.join(&delta(&author, (3, 1), &file(4, 30_000)));

    here.node
        .merge(Arrival::new(
            &key("a/x"),
            &deltas[0],
            DeltaOrigin::Submission,
        ))
        .unwrap();
    here.node
        .merge(Arrival::new(&key("a/x"), &author, DeltaOrigin::Submission))
        .unwrap();
    for _ in 0..2 {
        for late in &deltas {
            here.node
                .merge(Arrival::new(&key("a/x"), late, DeltaOrigin::Submission))
                .unwrap();
        }
        collect(&mut here);
        assert_eq!(kept(&mut here), [3, 2, 1, 0]);
    }
    assert_eq!(here.object("a/x"), author);
}

#[test]
fn acknowledged_late_versions_survive_a_crash_unless_their_key_is_purged() {
    for is_purged in [false, true] {
        let (mut here, mut author) = (TestNode::new(1, 1..=2), Object::new());
        let originals = Vec::from_iter((0..60).map(|number| {
            let change = delta(&author, (2, number + 1), &file(number, 30_000));
            author.join(&change);
            item("a/x", &change)
        }));
        author.join(&delta(&author, (3, 1), &file(60, 30_000)));

        here.connect(2);
        for (number, items) in [(1, vec![item("a/x", &author)]), (2, originals)] {
            receive_push(id(2), number, items, &mut here.node);
            let sent = here.sent_to(2);
            assert!(sent.iter().any(|it| matches!(it, Message::PushAck { .. })));
        }
        if is_purged {
            ask(&mut here, &HistoryOf::Purge { key: key("a/x") });
            here.outputs();
        }

        let mut here = here.crashed(1, 1..=2);
        (0..6).for_each(|_| collect(&mut here));
        assert_eq!(kept(&mut here).first().copied(), (!is_purged).then_some(59));
        assert!(here.crashed(1, 1..=2).node.history.late_versions.is_empty());
    }
}

#[test]
fn a_mirror_keeps_the_versions_of_a_file_while_no_replica_answers() {
    let mut here = TestNode::new(1, 2..=4);
    for number in 0..3 {
        here.merge("a/x", (1, number + 1), &file(number, 100));
    }
    assert_eq!(kept(&mut here), [1, 0]);

    here.connect(2);
    here.merge("a/x", (1, 4), &file(3, 100));
    assert_eq!(kept(&mut here), [1, 0]);
}
