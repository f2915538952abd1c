//! The verdict and its effects, for each origin.

use std::collections::BTreeSet;

use meshwork_crdt::{Op, ReplicaId};

use crate::cache::Cache;
use crate::gc::tombstones::Tombstones;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::deletions::KnownDeleted;
use crate::storage::seen::ReportedSeen;
use crate::tests::{TestNode, delta, id, key, twins, values_of};

/// The origins of deltas that were made elsewhere, at any time.
fn outside_origins() -> [DeltaOrigin; 5] {
    [
        DeltaOrigin::Push(id(2)),
        DeltaOrigin::Submission,
        DeltaOrigin::Answer,
        DeltaOrigin::Pull,
        DeltaOrigin::Adoption,
    ]
}

#[test]
fn two_values_under_one_dot_survive_from_each_origin_on_replicas_and_other_nodes() {
    for members in [1..=3, 2..=4] {
        for origin in outside_origins() {
            let mut here = TestNode::new(1, members.clone());
            for twin in twins() {
                here.node
                    .merge(Arrival::new(&key("a/x"), &twin, origin))
                    .unwrap();
            }

            let values = values_of(&here.object("a/x"));
            assert_eq!(values, ["lost", "new"], "{origin:?} among {members:?}");
            assert!(here.node.delivery.holds(&key("a/x").position()));
        }
    }
}

#[test]
fn two_values_under_one_dot_survive_in_a_resting_copy() {
    let mut here = TestNode::new(1, 2..=4);
    let mut cache = Cache::open(&here.node).unwrap();
    for twin in twins() {
        assert!(here.object("a/x").is_empty());
        cache.keep_found(&key("a/x"), &twin, &mut here.node);
        here.outputs();
    }

    assert_eq!(values_of(&here.object("a/x")), ["lost", "new"]);
}

#[test]
fn a_resting_copy_keeps_its_value_when_it_wakes_for_a_push_with_the_same_dot() {
    let (mut here, key) = (TestNode::new(1, 2..=4), key("a/x"));
    let mut cache = Cache::open(&here.node).unwrap();
    let [resting, pushed] = twins();
    cache.keep_found(&key, &resting, &mut here.node);
    here.outputs();

    here.node
        .merge(Arrival::new(&key, &pushed, DeltaOrigin::Push(id(2))))
        .unwrap();
    cache.wake_copy(&key.position(), &mut here.node).unwrap();
    assert_eq!(values_of(&here.object("a/x")), ["lost", "new"]);
}

#[test]
fn a_tombstone_stays_until_its_writes_were_seen_and_then_an_old_copy_brings_nothing_back() {
    let mut here = TestNode::new(1, 1..=3);
    here.connect(2);
    here.connect(3);
    let mut gc = Tombstones::default();
    let stores = (1..=3).map(|n| (id(n), ReplicaId::from_bytes([n; 8])));
    gc.handle_stores(stores.collect(), &mut here.node);
    let old = here.merge("notes/a", (2, 1), &Op::Put("old".into()));
    let deleted = here.merge("notes/a", (3, 1), &Op::Delete);
    here.outputs();

    let position = key("notes/a").position();
    let partition = position.partition();
    let version = here.node.storage.index.id(&position, &deleted.digest());
    let known = KnownDeleted {
        partition: partition.number(),
        replicas: (1..=3).map(id).collect(),
        versions: BTreeSet::from([version.as_u64()]),
    };
    gc.receive_known_deleted(id(2), &known, &mut here.node);
    assert!(here.object("notes/a").is_deleted());

    // The writes of both stores have arrived by syncs with them.
    let TestNode { node, .. } = &mut here;
    let mut seen = ReportedSeen::default();
    seen.members.join(deleted.version());
    node.storage.join_seen(partition, &seen, &mut node.io);
    gc.receive_known_deleted(id(2), &known, &mut here.node);
    here.outputs();
    assert!(here.object("notes/a").is_empty());

    let key = key("notes/a");
    let pushed = DeltaOrigin::Push(id(2));
    for origin in outside_origins() {
        let accepted = here.node.judge(Arrival::new(&key, &old, origin)).unwrap();
        assert!(
            accepted.had_collected_writes && !accepted.delta.has_value(),
            "{origin:?}"
        );
    }

    // A write that the deletion did not see survives.
    let newer = delta(&old, (2, 2), &Op::Put("new".into()));
    let accepted = here.node.judge(Arrival::new(&key, &newer, pushed)).unwrap();
    assert!(!accepted.had_collected_writes && accepted.delta.has_value());
}
