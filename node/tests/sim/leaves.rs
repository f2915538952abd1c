//! Leaves under the faults of a mesh and their own.

use std::time::Duration;

use meshwork::sim::{FaultKind, Keep, Plan};
use meshwork_node::internals::planted::{NodeBug, with};

/// Runs the nth seed that has leaves, without the other clients.
fn violation(nth: u64, faults: &[FaultKind]) -> Option<String> {
    let (seed, nodes) = (16 * nth + 15, if nth.is_multiple_of(2) { 3 } else { 5 });
    let plan = Plan {
        clients: 0,
        strong_clients: 0,
        ..Plan::of_seed(seed, nodes, Duration::from_secs(40), faults)
    };
    let violation = plan.run(None, Keep::Timeline).violation?;
    Some(format!("seed {nth}: {violation}; {:?}", plan.faults))
}

#[test]
#[ignore = "long"]
fn each_change_of_a_leaf_takes_effect_once() {
    let run = |nth| violation(nth, &FaultKind::ALL);
    crate::check_seeds("MESHWORK_LEAF_SEEDS", "0..4", run);
}

/// After a crash in this run, the changes of a transaction take the bulk stream.
#[test]
#[ignore = "long"]
fn a_backlog_does_not_overtake_the_manifest_of_its_transaction() {
    let plan = Plan::of_seed(80_161_119, 3, Duration::from_secs(120), &[FaultKind::Crash]);
    assert_eq!(plan.run(None, Keep::Timeline).violation, None);
}

#[test]
#[ignore = "long"]
fn a_member_behind_a_satellite_line_waits_for_transactions_and_originals() {
    let mut plan = Plan::of_seed(2_287, 3, Duration::from_secs(120), &[]);
    plan.lasts = Duration::from_secs(30);

    assert_eq!(plan.run(None, Keep::Timeline).violation, None);
}

/// The links of this run are so slow that the member asks the original only after five seconds.
#[test]
#[ignore = "long"]
fn an_original_keeps_its_id_while_its_copy_connects_slowly() {
    let plan = Plan::of_seed(24_304_687, 3, Duration::from_secs(120), &FaultKind::ALL);
    assert_eq!(plan.run(None, Keep::Timeline).violation, None);
}

#[test]
#[ignore = "long"]
fn the_planted_bugs_of_leaves_are_found() {
    for bug in [
        NodeBug::LeafDotReused,
        NodeBug::LeafKeepsDeleted,
        NodeBug::LeafRetryDoubled,
        NodeBug::LeafBatchDoubled,
        NodeBug::LeafNameShared,
        NodeBug::LeafSettledEarly,
        NodeBug::LeafTransactionSplit,
        NodeBug::LeafManifestUnpublished,
        NodeBug::LeafTagIgnored,
        NodeBug::LeafReadingTagIgnored,
        NodeBug::LeafCloneAdmitted,
        NodeBug::LeafWriterForgotten,
    ] {
        let found = with(Some(bug), || (0..8).find_map(|nth| violation(2 * nth, &[])));
        assert!(
            found
                .as_ref()
                .is_some_and(|it| it.contains("leaf") || it.contains("of the record")),
            "{bug:?}: {found:?}"
        );
    }
}

#[test]
#[ignore = "long"]
fn an_update_that_writes_its_copies_anew_is_found() {
    let found = with(Some(NodeBug::CopyIsWrite), || {
        (0..8).find_map(|nth| violation(2 * nth, &[]))
    });
    assert!(
        found
            .as_ref()
            .is_some_and(|it| it.contains("of the record")),
        "{found:?}"
    );
}

#[test]
#[ignore = "long"]
fn a_deletion_that_is_revived_after_its_collection_is_found() {
    use meshwork_membership::planted::{Bug, with};
    let found = with(Bug::OldCopyBelieved, || violation(0, &[]));
    assert!(
        found
            .as_ref()
            .is_some_and(|it| it.contains("after a tombstone collection")),
        "{found:?}"
    );
}

#[test]
#[ignore = "long"]
fn a_rollback_in_a_full_account_is_found() {
    let found = with(Some(NodeBug::LeafObstacleRefused), || violation(2, &[]));

    // The quota also fills during the transactions, whose check comes first.
    let signs = ["full account", "a transaction of a leaf has the outcomes"];
    let is_found = found
        .iter()
        .any(|it| signs.iter().any(|sign| it.contains(sign)));
    assert!(is_found, "{found:?}");
}
