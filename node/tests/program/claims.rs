//! Claims on the command line, in backups, and at leaves.

use meshwork_leaf::{Leaf, LeafError};

use crate::site::{PATIENCE, Site};

fn claimed() -> Site {
    let site = Site::voter();
    site.refuses(&["claim", "names/ann", "user-17"], 4, "--claims");
    site.ok(&["namespace", "create", "names", "--claims"]);
    site.ok(&["claim", "names/ann", "user-17"]);
    site
}

#[test]
fn the_first_claim_wins_and_no_api_changes_it() {
    let mut site = claimed();
    site.kill();
    site.up();
    site.ok(&["claim", "names/ann", "user-17"]);
    site.refuses(&["claim", "names/ann", "user-18"], 6, "user-17");
    site.ok(&["put", "notes/a", "x"]);
    let changes = "put names/ann x;put names/bob x --expires 1h;del names/ann;incr names/n;log append names/l 1;\
        doc edit names/d --append x;files put names/ Cargo.toml;namespace set names --expires 1h --yes;namespace create names --strong;\
        namespace create notes --claims;del meshwork.claims/epoch";
    for change in changes.split(';') {
        site.refuses(&change.split(' ').collect::<Vec<_>>(), 6, "claims");
    }
    let ticket = site.ok(&["invite", "--leaf", "--write", "names/"]);
    let leaf = Leaf::open_or_join(site.root.path().join("leaf"), ticket).unwrap();
    leaf.register("names/ann").put("x").unwrap();
    assert!(matches!(leaf.sync(PATIENCE), Err(LeafError::Refused(1))));
    assert_eq!(
        leaf.register("names/ann").latest().unwrap().unwrap(),
        b"user-17"
    );
    assert_eq!(site.ok(&["get", "names/ann"]), "user-17");
    site.shows(
        &["query", "names", "SELECT value FROM names LIMIT 1"],
        "user-17",
    );
}

#[test]
fn a_restore_claims_the_names_again_and_replaces_no_winner() {
    let backup = claimed().ok(&["backup", "-"]);
    let site = Site::voter();
    for _ in 0..2 {
        let restored = site.given(&["restore", "-"], backup.as_bytes());
        assert!(restored.status.success(), "{restored:?}");
    }
    let other = site.given(
        &["restore", "-"],
        backup.replace("user-17", "user-18").as_bytes(),
    );
    assert_eq!(other.status.code(), Some(6));
    site.refuses(&["claim", "names/ann", "user-18"], 6, "user-17");
}

#[test]
fn a_restored_store_answers_only_in_a_new_epoch() {
    let mut site = claimed();
    site.stop();
    std::fs::remove_file(site.folder().join("marker")).unwrap();
    site.up();
    site.ok(&["claim", "names/bob", "y"]);
    site.shows(&["strong", "status"], "epoch 2");
    site.refuses(&["claim", "names/ann", "user-18"], 6, "user-17");
}

#[test]
#[ignore = "long"]
fn a_short_bench_kills_each_acceptor() {
    let report = Site::empty().json(&[
        "bench",
        "claims",
        "--claims",
        "200",
        "--clients",
        "4",
        "--json",
    ]);
    assert_eq!(report[0]["pauses_ms"].as_array().unwrap().len(), 3);
    assert_eq!(report[0]["failed"], 0);
}
