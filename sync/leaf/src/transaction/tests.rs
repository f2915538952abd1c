//! Transactions in the queue and in uploads.

use meshwork_crdt::{Hlc, Op};

use crate::fold::tests::{grants, key, open, put, write};
use crate::*;

fn stage(leaf: &mut LeafCore, names: &[&str]) -> Vec<Record> {
    let (replica, keys) = (
        &mut leaf.replica,
        Vec::from_iter(names.iter().map(|it| key(it))),
    );
    let mut staged = StagedTransaction::begin(replica, &keys);
    for key in keys {
        let change = replica
            .prepare(key, vec![put("new")], Hlc::default())
            .unwrap();
        staged.add(replica, change).unwrap();
    }
    staged.end(replica)
}

fn commit(leaf: &mut LeafCore, names: &[&str]) {
    for record in stage(leaf, names) {
        leaf.replica.record(record);
    }
}

fn welcome(leaf: &mut LeafCore) {
    let welcome = Welcome {
        grants: grants(),
        addresses: Vec::new(),
        wall_ms: 0,
        has_majority: true,
    };
    leaf.handle_disconnected();
    leaf.handle_message(0, ToLeaf::Welcome(welcome)).unwrap();
}

/// Answers the next upload, and returns its length.
fn answer(leaf: &mut LeafCore, outcomes: &[Outcome]) -> usize {
    welcome(leaf);
    leaf.handle_message(0, TAKES_TRANSACTIONS).unwrap();
    let Ok(Some(ToMember::Upload(upload))) = leaf.poll_message(0) else {
        return 0;
    };
    leaf.handle_message(0, ToLeaf::Outcomes(outcomes.into()))
        .unwrap();
    upload.changes.len()
}

#[test]
fn staging_leaves_no_trace() {
    let mut leaf = open(1, []);
    write(&mut leaf, "a", 0, put("old"));
    let before = format!("{:?}", leaf.replica);
    assert_eq!(stage(&mut leaf, &["a", "b", "a", "b"]).len(), 5);
    assert!(stage(&mut leaf, &[]).is_empty());
    assert_eq!(format!("{:?}", leaf.replica), before);
}

#[test]
fn no_upload_splits_a_transaction_even_after_a_fork() {
    let mut leaf = open(1, []);
    write(&mut leaf, "a", 0, put("old"));
    commit(&mut leaf, &["a"; TRANSACTION_CHANGES_MAX]);
    write(&mut leaf, "a", 0, put("later"));
    answer(&mut leaf, &[Outcome::Forked]);
    let lengths = [(); 4].map(|()| answer(&mut leaf, &[Outcome::Saved; CHANGES_MAX]));
    assert_eq!(lengths, [1, CHANGES_MAX, 1, 0]);
    assert!(leaf.replica.transactions.is_empty() && leaf.replica.refused.is_empty());
}

#[test]
fn a_refusal_spreads_through_keys_and_transactions_and_outlasts_a_snapshot() {
    let mut leaf = open(1, []);
    write(&mut leaf, "a", 0, put("old"));
    write(&mut leaf, "b", 0, put("old"));
    commit(&mut leaf, &["b", "a"]);
    commit(&mut leaf, &["other"]);
    commit(&mut leaf, &["c", "b"]);
    write(&mut leaf, "c", 0, Op::Delete);
    answer(&mut leaf, &[Outcome::Refused(Refusal::Invalid)]);
    answer(&mut leaf, &[Outcome::Saved; CHANGES_MAX]);
    let mut replica = open(2, leaf.replica.snapshot()).replica;
    let refused = Vec::from_iter(replica.refused().map(|it| it.number));
    assert_eq!(refused, [1, 4, 5, 9, 10, 11]);
    assert_eq!(replica.transactions, [3..=5, 8..=10]);
    assert!(
        replica
            .keys(&"k/".parse().unwrap())
            .eq(&[key("b"), key("other")])
    );
    refused
        .into_iter()
        .for_each(|it| replica.apply(Record::Dismissed(it)));
    assert_eq!((replica.transactions.len(), replica.bytes), (0, 0));
}

#[test]
fn a_full_queue_drops_a_held_transaction_as_a_whole() {
    let mut leaf = open(1, []);
    commit(&mut leaf, &["a"; 200]);
    answer(&mut leaf, &[Outcome::Held; CHANGES_MAX]);
    write(&mut leaf, "b", 0, put("x".repeat(50_000)));
    assert_eq!(leaf.replica.queued().count(), 1);
}

#[test]
fn a_transaction_waits_for_a_member_that_merges_it_as_one() {
    let mut leaf = open(1, []);
    commit(&mut leaf, &["a", "b"]);
    welcome(&mut leaf);
    assert!(matches!(
        leaf.poll_message(0),
        Ok(Some(ToMember::Compare(_)))
    ));
    let compared = ToLeaf::Compared {
        unknown: Vec::new(),
        is_complete: true,
    };
    leaf.handle_message(0, compared).unwrap();
    assert_eq!(leaf.poll_message(0), Ok(None));
    assert_eq!(
        leaf.poll_message(leaf.poll_timeout().unwrap()),
        Err(LinkEnd::Degraded)
    );
    assert_eq!(answer(&mut leaf, &[Outcome::Saved; 3]), 3);
}
