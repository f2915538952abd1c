//! An edit of a leaf against the deletions and packs of a member.

use meshwork_crdt::{Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp};

use crate::fold::tests::{key, open, write};
use crate::*;

fn member_writes(object: &mut Object, counter: u64, operation: &Op) {
    let member = ReplicaId::from_bytes([7; 8]);
    let stamp = Stamp {
        dot: Dot::new(member, counter),
        claim_after: Some(object.version().max_of(member)),
        hlc: Hlc::default(),
    };
    object.join(&object.apply(&stamp, operation, &Merges::default()).unwrap());
}

/// Returns a leaf with a saved edit of a history, and the member's copy after its deletion.
fn edited(history: &[u8]) -> (LeafCore, Object) {
    let mut object = Object::new();
    member_writes(&mut object, 1, &Op::Chunk(history.into()));
    let log = [
        Record::Joined(key("a"), object.clone()),
        Record::Position(vec![1]),
    ];
    let mut leaf = open(1, log);
    let number = write(&mut leaf, "a", 0, Op::Chunk(b"edit".into()));
    leaf.replica.record(Record::Saved(number));
    member_writes(&mut object, 2, &Op::Delete);
    (leaf, object)
}

fn shows(leaf: &LeafCore, chunk: &[u8]) -> bool {
    let document = leaf.replica.get(&key("a")).unwrap().as_document().unwrap();
    document.chunks().any(|it| it.1 == chunk)
}

#[test]
fn a_full_queue_takes_the_history() {
    let (mut leaf, deleted) = edited(b"old");
    leaf.replica.setup.queue_bytes_max = 1;
    leaf.replica.join_confirmed(&key("a"), deleted);
    assert!(shows(&leaf, b"old"));
    assert_eq!(leaf.replica.setup.queue_bytes_max, 1);
}

#[test]
fn a_history_that_is_too_large_becomes_a_durable_refusal() {
    let (mut leaf, deleted) = edited(&vec![0; 300_000]);
    leaf.replica.join_confirmed(&key("a"), deleted);
    let leaf = open(2, leaf.replica.snapshot());
    let refused = leaf
        .replica
        .refused()
        .map(|it| (it.reason, it.operations.len()));
    assert_eq!(Vec::from_iter(refused), [(Refusal::TooLarge, 2)]);
}

#[test]
fn after_a_restart_a_pack_may_hide_a_deletion_unless_the_leaf_was_current() {
    for was_current in [false, true] {
        let (mut leaf, mut object) = edited(b"old");
        if was_current {
            leaf.replica.record(Record::Position(vec![2]));
        }
        let mut leaf = open(2, leaf.replica.snapshot());
        member_writes(&mut object, 131, &Op::Chunk(b"mwp1".into()));
        leaf.replica.join_confirmed(&key("a"), object);
        assert_eq!(shows(&leaf, b"old"), !was_current);
    }
}

#[test]
fn an_edit_outlasts_a_deletion_that_has_left_no_trace() {
    let (mut leaf, _) = edited(b"old");
    write(&mut leaf, "a", 0, Op::Chunk(b"later".into()));
    leaf.replica.replace_confirmed(&key("a"), Object::new());
    assert!(shows(&leaf, b"old") && shows(&leaf, b"edit") && shows(&leaf, b"later"));
}
