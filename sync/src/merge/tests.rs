//! The verdict and its effects, for each origin.

use std::collections::BTreeSet;

use meshwork_crdt::{Op, ReplicaId};

use crate::gc::tombstones::Tombstones;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::deletions::KnownDeleted;
use crate::storage::seen::ReportedSeen;
use crate::tests::{TestNode, delta, id, key};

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
    let accepted = here.node.judge(Arrival::new(&key, &old, pushed)).unwrap();
    assert!(accepted.had_collected_writes && !accepted.delta.has_value());

    // A write that the deletion did not see survives.
    let newer = delta(&old, (2, 2), &Op::Put("new".into()));
    let accepted = here.node.judge(Arrival::new(&key, &newer, pushed)).unwrap();
    assert!(!accepted.had_collected_writes && accepted.delta.has_value());
}
