//! Tests SQL over mirrored namespaces from the command line.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use rusqlite::{Connection, OpenFlags};
use serde_json::{Value as Json, json};

use crate::site::Site;

const NAMES: &str = "SELECT name, due FROM notes WHERE owner = 'ann' ORDER BY due";

/// Starts a node with a view and some notes.
fn site_with_view() -> Site {
    let site = Site::founded("one");
    site.ok(&["put", "notes/a", r#"{"owner":"ann","due":"2027-01-02"}"#]);
    site.ok(&["put", "notes/b", r#"{"owner":"ann","due":"2027-01-01"}"#]);
    site.ok(&["put", "notes/c", "no document"]);
    let create = ["view", "create", "notes", "--column", "due=$.due"];
    site.ok(&[&create[..], &["--index", "owner,due"]].concat());
    site
}

#[test]
fn notes_are_found_by_their_fields_also_after_a_restart_and_a_crash() {
    let mut site = site_with_view();
    let found = "name  due\nb     2027-01-01\na     2027-01-02\n";
    assert_eq!(site.ok(&["query", "notes", NAMES]), found);
    let answer = site.json(&["query", "notes", NAMES, "--json"]);
    let first = json!({"name": "b", "due": "2027-01-01"});
    assert_eq!(answer["rows"][0], first);
    let count = "SELECT count(*) FROM notes WHERE due > ?";
    let late = ["query", "notes", count, "--param", "2027-01-01", "--json"];
    assert_eq!(site.json(&late)["rows"], json!([{"count(*)": 1}]));
    site.shows(&["view", "ls"], "current");
    assert!(site.stop().success());
    site.up();
    assert_eq!(site.ok(&["query", "notes", NAMES]), found);
    site.kill();
    site.up();
    assert_eq!(site.ok(&["query", "notes", NAMES]), found);
}

#[test]
fn other_programs_can_read_the_file() {
    let site = site_with_view();
    site.ok(&["query", "notes", NAMES]);
    let file = site.folder().join("views/notes.db");
    let file = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_ONLY).unwrap();
    let value = "SELECT value FROM notes WHERE name = 'c'";
    let value: String = file.query_row(value, [], |row| row.get(0)).unwrap();
    assert_eq!(value, r#""no document""#);
}

#[test]
fn a_wrong_query_fails_with_its_place() {
    let site = site_with_view();
    let wrong = ["query", "notes", "SELECT until FROM notes"];
    site.refuses(&wrong, 6, "no such column: until");
    site.refuses(&["query", "tasks", "SELECT 1"], 4, "meshwork view create");
    site.refuses(
        &["view", "create", "notes", "--column", "due"],
        2,
        "due='$.due'",
    );
}

#[test]
fn a_live_query_prints_the_new_rows() {
    let site = site_with_view();
    let count = "SELECT count(*) AS n FROM notes";
    let mut live = site
        .command(&["query", "notes", count, "--live", "--json"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(live.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Json>(&lines.next().unwrap().unwrap()).unwrap();
    assert_eq!(next()["rows"], json!([{"n": 3}]));
    site.ok(&["put", "notes/d", "4"]);
    assert_eq!(next()["splices"][0]["rows"], json!([{"n": 4}]));
    live.kill().unwrap();
    live.wait().unwrap();
}

#[test]
fn a_node_prints_the_output_of_the_guide() {
    crate::sessions::run_after(
        &["meshwork init --mesh home", "meshwork up"],
        "docs/queries.md",
    );
}

#[test]
fn a_spreadsheet_goes_in_and_out_and_maps_have_columns() {
    let site = Site::founded("one");
    let import = ["put", "shop/", "--from", "-", "--key", "id"];
    assert!(
        site.given(&import, b"id;zip;done\r\na;10115;TRUE\r\nb;01067;FALSE")
            .status
            .success()
    );
    site.ok(&["map", "set", "shop/m", "zip", "10115"]);
    site.ok(&[
        "view", "create", "shop", "--index", "zip,done", "--search", "zip",
    ]);
    for condition in ["zip = ?", "zip IN ('x', ?)", "NOT zip<>?"] {
        let sql = format!("SELECT zip, done FROM shop WHERE {condition} ORDER BY name");
        let file = site.ok(&["query", "shop", &sql, "--csv", "--param", "10115"]);
        assert_eq!(
            file.replace('"', ""),
            "zip,done\r\n'10115,true\r\n'10115,\r\n"
        );
    }
    let mut sqlite = std::process::Command::new("sqlite3");
    sqlite
        .arg("-readonly")
        .arg(site.folder().join("views/shop.db"));
    match sqlite
        .arg("PRAGMA integrity_check; SELECT zip FROM shop_words('01067')")
        .output()
    {
        Ok(read) => assert_eq!(read.stdout, b"ok\n01067\n", "{read:?}"),
        Err(_) => println!("SKIPPED: sqlite3 is not installed"),
    }
}

#[test]
fn a_result_that_is_cut_off_is_incomplete_in_each_format() {
    let site = Site::founded("one");
    site.ok(&["view", "create", "notes"]);
    let numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 10001) SELECT i FROM n";
    for format in [&[][..], &["--json"], &["--csv"]] {
        let query = [&["query", "notes", numbers], format].concat();
        site.refuses(&query, 9, "ends after 10000 rows");
    }
}

#[test]
fn an_answer_says_that_a_value_did_not_fit_into_its_row() {
    let site = site_with_view();
    let too_deep = "[".repeat(1_001) + &"]".repeat(1_001);
    let skipped = |namespace: &str| {
        let count = format!("SELECT count(value) FROM {namespace}");
        site.json(&["query", namespace, &count, "--json"])["skipped"] == true
    };

    // The second namespace has no view, so its keys are scanned.
    for namespace in ["notes", "drafts"] {
        site.ok(&["put", &format!("{namespace}/flat"), "[]"]);
        assert!(!skipped(namespace));
        site.ok(&["put", &format!("{namespace}/deep"), &too_deep]);
        assert!(skipped(namespace));
    }
}
