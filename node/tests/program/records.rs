//! Records from the command line and from leaves, in every reader.

use meshwork_leaf::LeafError;
use serde_json::{Value as Json, json};

use crate::leaves::{invite, joined, offline, online};
use crate::site::{PATIENCE, Site, eventually};

const ROOF: &str = "shared/roof";

#[test]
fn every_reader_shows_the_edits_of_a_leaf_and_of_the_command_line() {
    let site = Site::founded("hub");
    site.ok(&[
        "put",
        ROOF,
        r#"{"checks": {"gutter": false, "tiles": false}, "draft": 1}"#,
    ]);
    let folder = joined(&invite(&site, &[])).1;
    let leaf = offline(&folder);
    leaf.merge(ROOF, json!({"checks": {"tiles": true}}))
        .unwrap();
    for owner in ["a", "an", "ann"] {
        leaf.update(ROOF, json!({ "owner": owner })).unwrap();
    }
    assert!(matches!(leaf.update(ROOF, [1]), Err(LeafError::Apply(_))));
    assert_eq!(leaf.status().waiting, 1);
    drop(leaf);
    site.ok(&[
        "update",
        ROOF,
        r#"{"checks": {"gutter": true}, "draft": null}"#,
        "--merge",
    ]);
    site.ok(&["update", ROOF, r#"{"due": null}"#, "--no-create"]);

    let merged = json!({"checks": {"gutter": true, "tiles": true}, "due": null, "owner": "ann"});
    let leaf = online(&folder);
    leaf.sync(PATIENCE).unwrap();
    assert_eq!(
        leaf.watch(ROOF)
            .next()
            .unwrap()
            .get::<Json>()
            .unwrap()
            .unwrap(),
        merged
    );
    let shown = |site: &Site| site.json(&["get", ROOF, "--siblings"]);
    assert_eq!(shown(&site), merged);
    site.ok(&["view", "create", "shared"]);
    eventually("the view has the record", || {
        let rows = site.run(&[
            "query",
            "shared",
            "SELECT value FROM shared WHERE siblings IS NULL",
        ]);
        String::from_utf8_lossy(&rows.stdout)
            .contains(&merged.to_string())
            .then_some(())
    });
    let (backup, other) = (folder.path().join("backup.json.gz"), Site::founded("other"));
    site.ok(&["backup", backup.to_str().unwrap()]);
    other.ok(&["restore", backup.to_str().unwrap()]);
    assert_eq!(shown(&other), merged);
    site.ok(&["del", ROOF]);
    site.ok(&["undelete", ROOF]);
    assert_eq!(shown(&site), merged);
}

#[test]
fn a_refused_update_names_its_cause_and_changes_nothing() {
    let site = Site::founded("hub");
    site.ok(&["put", "shared/tea", "green"]);
    let deep = format!("{}1{}", r#"{"a":"#.repeat(101), "}".repeat(101));
    site.refuses(&["update", "shared/tea", "{}"], 6, "only JSON objects");
    site.refuses(&["update", ROOF, "[1]"], 2, "must be a JSON object");
    site.refuses(&["update", ROOF, "{done: true}"], 2, "column 2");
    site.refuses(&["update", ROOF, &deep], 6, "the limit is 100");
    site.refuses(&["update", ROOF, "{}", "--no-create"], 4, "no record");
    assert_eq!(site.ok(&["ls", "shared/"]), "shared/tea\n");

    let utf16 = "\u{feff}{\"by\":\r\n\"Zoë\"}\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes);
    site.given(&["update", ROOF, "-"], &Vec::from_iter(utf16));
    assert_eq!(site.json(&["get", ROOF]), json!({"by": "Zoë"}));
}
