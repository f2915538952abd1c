//! Tests of outlines, and of the states before a late expiry.

use core::time::Duration;

use meshwork_crdt::{Object, Op};

use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::history::{HistoryOf, PastVersion};
use crate::store::Space;
use crate::tests::{TestNode, WALL_MS, delta, key};

pub(super) fn at_minute(here: &mut TestNode, minute: u64) {
    at_second(here, 60 * minute);
}

pub(super) fn at_second(here: &mut TestNode, second: u64) {
    here.outputs();
    let now = meshwork_membership::Time(1_000_000) + Duration::from_secs(second);
    here.node.io.look_at_clock(now, WALL_MS + second * 1_000);
}

pub(super) fn ask(here: &mut TestNode, of: &HistoryOf) -> Vec<PastVersion> {
    here.outputs();
    let node = &mut here.node;
    let page = node
        .history
        .history_here(of, &mut node.io, &node.policies, &node.holdings);
    page.unwrap().unwrap().versions
}

/// Returns the states that can be restored, the oldest first.
fn restorable(here: &mut TestNode) -> Vec<Object> {
    let listed = ask(
        here,
        &HistoryOf::Key {
            key: key("a/x"),
            before_ms: u64::MAX,
        },
    );
    let fetched = listed.iter().rev().flat_map(|it| {
        ask(
            here,
            &HistoryOf::Version {
                key: key("a/x"),
                id: it.id,
            },
        )
    });
    fetched.map(|it| it.object().unwrap()).collect()
}

fn expire(here: &mut TestNode, counter: u64, minute: u64) -> Object {
    let (at_ms, covers) = (
        WALL_MS + minute * 60_000,
        here.object("a/x").version().clone(),
    );
    here.merge("a/x", (2, counter), &Op::Expire { at_ms, covers })
}

/// Inserts into a long set once an hour. Returns all states.
fn grown(here: &mut TestNode) -> Vec<Object> {
    let mut states = vec![here.merge("a/x", (2, 1), &Op::Insert(vec![0; 50_000]))];
    for hour in 1..=5 {
        at_minute(here, 60 * hour);
        here.merge("a/x", (2, 2 * hour), &Op::Insert(hour.to_be_bytes().into()));
        states.push(expire(here, 2 * hour + 1, 1_000 + hour));
    }
    here.outputs();
    states
}

#[test]
fn insertions_keep_outlines_that_survive_removals_and_restarts() {
    for (restarts, removal) in [false, true]
        .into_iter()
        .flat_map(|it| [(it, Op::Delete), (it, Op::Remove(vec![0; 50_000]))])
    {
        let mut here = TestNode::new(1, 1..=1);
        let states = grown(&mut here);
        assert!(here.written(Space::Meta) < 10_000);
        assert_eq!(restorable(&mut here), states[..5]);
        if restarts {
            here = here.crashed(1, 1..=1);
        }
        at_minute(&mut here, 301);
        here.merge("a/x", (2, 12), &removal);
        // A value that has lost its deadline would be kept once more.
        expire(&mut here, 13, 1_006);
        here.merge("a/x", (2, 14), &Op::Remove(1_u64.to_be_bytes().into()));
        assert_eq!(restorable(&mut here), states);
    }
}

#[test]
fn an_outline_that_has_lost_values_is_not_restored_in_part() {
    let mut here = TestNode::new(1, 1..=1);
    let states = grown(&mut here);
    // An earlier release merges a removal without regard to outlines.
    let removal = delta(&states[5], (2, 12), &Op::Remove(2_u64.to_be_bytes().into()));
    let node = &mut here.node;
    node.storage
        .join(&key("a/x"), &removal, None, &mut node.io)
        .unwrap();
    assert_eq!(restorable(&mut here), states[..2]);
}

#[test]
fn outlines_survive_a_removal_on_a_nearly_full_disk() {
    let mut here = TestNode::new(1, 1..=1);
    let states = grown(&mut here);
    at_minute(&mut here, 301);
    here.leave_room(1_000);
    here.merge("a/x", (2, 12), &Op::Delete);
    assert_eq!(restorable(&mut here), states);
}

#[test]
fn states_that_follow_a_corrected_clock_survive_a_restart() {
    let mut here = TestNode::new(1, 1..=1);
    here.merge("a/x", (2, 1), &Op::Insert(vec![0; 50_000]));
    here.merge("a/x", (2, 2), &Op::Insert(vec![1]));
    at_minute(&mut here, 10_000);
    here.merge("a/x", (2, 3), &Op::Remove(vec![1]));
    here.outputs();
    here = here.crashed(1, 1..=1);
    let state = here.merge("a/x", (2, 4), &Op::Insert(vec![2]));
    at_minute(&mut here, 100);
    here.merge("a/x", (2, 5), &Op::Insert(vec![3]));
    here.outputs();
    here = here.crashed(1, 1..=1);
    at_minute(&mut here, 101);
    here.merge("a/x", (2, 6), &Op::Remove(vec![2]));
    assert!(restorable(&mut here).contains(&state));
}

#[test]
fn outlines_survive_when_their_collection_outgrows_the_history() {
    let mut here = TestNode::new(1, 1..=1);
    here.node.io.config.history_bytes_max = 240_000;
    let states = grown(&mut here);
    for n in 12..30 {
        here.merge("a/x", (2, n.into()), &Op::Insert(vec![n; 20_000]));
    }
    here.merge("a/x", (2, 30), &Op::Delete);
    let kept = restorable(&mut here);
    assert!(states[..5].iter().all(|it| kept.contains(it)));
    assert!(here.written(Space::Meta) < 100_000);
}

#[test]
fn an_outline_without_a_deadline_survives_the_expiry_of_its_collection() {
    let mut here = TestNode::new(1, 1..=1);
    let states = grown(&mut here);
    at_minute(&mut here, 2_000);
    here.merge("a/x", (2, 12), &Op::Delete);
    assert_eq!(restorable(&mut here), states[..1]);
    assert!(
        !here.lose(Space::Meta, &super::keeping::gone_key("a", b"x")),
        "an expired key is not listed as deleted"
    );
}

#[test]
fn a_renewed_value_can_be_restored_after_an_expiry_that_missed_the_renewal() {
    for [old, new] in [
        [Op::Add(5), Op::Add(1)],
        [Op::Insert(vec![1]), Op::Insert(vec![2])],
    ] {
        for (seconds, restarts) in [(40, false), (600, false), (600, true), (8 * 86_400, false)] {
            let mut here = TestNode::new(1, 1..=1);
            let mut expiring = delta(&Object::new(), (2, 1), &old);
            let (at_ms, covers) = (WALL_MS + 30_000, expiring.version().clone());
            expiring.join(&delta(&expiring, (2, 2), &Op::Expire { at_ms, covers }));
            here.node
                .merge(Arrival::new(
                    &key("a/x"),
                    &expiring,
                    DeltaOrigin::Submission,
                ))
                .unwrap();
            here.merge("a/x", (2, 3), &new);
            let renewed = expire(&mut here, 4, 100_000);
            here.outputs();
            if restarts {
                here = here.crashed(1, 1..=1);
            }
            at_second(&mut here, seconds);
            here.node
                .merge(Arrival::new(
                    &key("a/x"),
                    &delta(&expiring, (3, 1), &Op::Delete),
                    DeltaOrigin::Submission,
                ))
                .unwrap();
            assert_eq!(restorable(&mut here), [renewed], "{old:?} at {seconds}");
        }
    }
}

#[test]
fn a_deletion_is_kept_after_a_backlog_with_passed_deadlines() {
    let mut here = TestNode::new(1, 1..=1);
    at_minute(&mut here, 10);
    here.merge("a/x", (3, 1), &Op::Add(1));
    let mut offline = Object::new();
    for n in 1..20 {
        offline.join(&delta(&offline, (2, 2 * n - 1), &Op::Add(1)));
        let (at_ms, covers) = (WALL_MS, offline.version().clone());
        offline.join(&delta(&offline, (2, 2 * n), &Op::Expire { at_ms, covers }));
        here.node
            .merge(Arrival::new(&key("a/x"), &offline, DeltaOrigin::Submission))
            .unwrap();
    }
    let last = here.object("a/x");
    here.merge("a/x", (3, 2), &Op::Delete);
    assert!(restorable(&mut here).contains(&last));
}
