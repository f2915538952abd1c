//! Tests `meshwork history` and `meshwork undelete`.

use crate::site::{Site, eventually};

#[test]
fn a_deleted_key_is_restored_and_its_neighbours_are_left_alone() {
    let site = Site::founded("one");
    let other = Site::joined("two", &site.invite());
    for key in ["notes/paper", "notes/paper-2", "notes/papers/index"] {
        site.ok(&["put", key, &format!("{key} says")]);
        site.ok(&["del", key, "--level", "all"]);
    }
    let listed = other.ok(&["history", "notes/"]);
    assert_eq!(listed.lines().count(), 3, "{listed}");
    let said = other.ok(&["undelete", "notes/paper"]);
    assert!(said.starts_with("Restored notes/paper as it was"), "{said}");
    eventually("the restored value is on the other node", || {
        (site.run(&["get", "notes/paper"]).stdout == b"notes/paper says").then_some(())
    });
    assert_eq!(site.ok(&["ls", "notes/"]), "notes/paper\n");
    assert_eq!(site.fails(&["undelete", "notes/nowhere"]).0, 4);
    assert_eq!(site.fails(&["undelete", "photso/"]).0, 4);

    // The restoration of several keys needs a confirmation, and leaves keys alone that have a value
    // again.
    let (code, said) = site.fails(&["undelete", "notes/"]);
    assert_eq!(code, 2);
    assert!(said.contains("2 keys that begin") && said.contains("--yes"));
    let said = site.ok(&["undelete", "notes/", "--yes"]);
    assert_eq!(said, "Restored 2 keys.\n");
    assert_eq!(site.ok(&["ls", "notes/", "--count"]), "3\n");
    assert_eq!(site.fails(&["history", "notes/"]).0, 4);
}

#[test]
fn an_overwritten_value_is_chosen_by_its_number_or_time_and_purged() {
    let site = Site::founded("one");
    site.ok(&["put", "notes/paper", "secret"]);
    site.ok(&["put", "notes/paper", "draft"]);
    let shown = site.ok(&["history", "notes/paper"]);
    assert!(
        shown.contains("replaced") && shown.contains("secret"),
        "{shown}"
    );
    site.refuses(&["undelete", "notes/paper"], 6, "--replace");
    assert_eq!(site.ok(&["get", "notes/paper"]), "draft");
    site.ok(&["undelete", "notes/paper", "--version", "1", "--replace"]);
    assert_eq!(site.ok(&["get", "notes/paper"]), "secret");
    let none = ["undelete", "notes/paper", "--version", "9", "--replace"];
    assert_eq!(site.fails(&none).0, 4);
    let local = ["undelete", "notes/paper", "--at", "2999-01-01 12:00:00"];
    site.refuses(&local, 2, "is read as UTC");
    // The key did not exist an hour ago.
    let too_early = ["undelete", "notes/paper", "--at", "1h", "--replace"];
    assert_eq!(site.fails(&too_early).0, 4);

    let before = humantime::format_rfc3339_millis(std::time::SystemTime::now()).to_string();
    site.ok(&["put", "notes/paper", "spoilt"]);
    site.ok(&["undelete", "notes/paper", "--at", &before, "--replace"]);
    assert_eq!(site.ok(&["get", "notes/paper"]), "secret");

    site.ok(&["put", "notes/paper", "changed"]);
    assert_eq!(site.fails(&["history", "notes/paper", "--purge"]).0, 2);
    let said = site.ok(&["history", "notes/paper", "--purge", "--yes"]);
    assert!(said.starts_with("Erased "), "{said}");
    assert_eq!(site.fails(&["history", "notes/paper"]).0, 4);
    assert_eq!(site.ok(&["get", "notes/paper"]), "changed");
}

#[test]
fn a_replaced_value_comes_back_although_a_state_was_kept_in_the_last_hour() {
    let site = Site::founded("one");
    for value in ["1", "2", "3"] {
        site.ok(&["set", "add", "a/set", value]);
        site.ok(&["incr", "a/sum", value]);
        site.ok(&["put", "a/long", &value.repeat(20_000)]);
    }
    for key in ["a/set", "a/sum", "a/long"] {
        let present = site.ok(&["get", key]);
        site.ok(&["undelete", key, "--replace"]);
        assert!(site.ok(&["get", key]) != present, "{key}");
        site.ok(&["undelete", key, "--replace"]);
        assert!(site.ok(&["get", key]) == present, "{key}");
    }
}

#[test]
fn every_kind_of_value_comes_back_from_a_deletion() {
    let site = Site::founded("one");
    let keys = [
        "stats/visits",
        "tags/x",
        "tasks/x",
        "people/ann",
        "flags/x",
        "notes/paper",
    ];
    for args in [
        &["incr", "stats/visits", "3"][..],
        &["set", "add", "tags/x", "red", "blue"],
        &["list", "add", "tasks/x", "tea", "call"],
        &["map", "set", "people/ann", "city", "Ghent"],
        &["flag", "on", "flags/x"],
        &["doc", "edit", "notes/paper", "--append", "Once upon a time"],
    ] {
        site.ok(args);
    }
    let shown = || keys.map(|key| site.ok(&["get", key]));
    let before = shown();
    keys.iter().for_each(|key| drop(site.ok(&["del", key])));
    for key in keys {
        site.ok(&["undelete", key]);
    }
    assert_eq!(shown(), before);
}

#[test]
fn a_namespace_keeps_nothing_if_it_says_so() {
    let site = Site::founded("one");
    site.ok(&["namespace", "set", "notes", "--history", "0"]);
    site.ok(&["put", "notes/a", "x"]);
    site.ok(&["del", "notes/a"]);
    assert_eq!(site.fails(&["undelete", "notes/a"]).0, 4);
    site.shows(&["namespace", "show", "notes"], "are not kept");
    site.ok(&["namespace", "set", "notes", "--history", "30d"]);
    let shown = site.ok(&["namespace", "show", "notes"]);
    assert!(
        shown.contains("restored for 1month") || shown.contains("30days"),
        "{shown}"
    );
    assert_eq!(site.ok(&["put", "notes/a", "x"]), "");
    site.ok(&["del", "notes/a"]);
    site.ok(&["undelete", "notes/a"]);
}
