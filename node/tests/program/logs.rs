//! Tests event logs from the command line.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::{Value as Json, json};

use crate::site::Site;

fn lines(site: &Site, from: &str) -> Vec<Json> {
    let read = site.ok(&["log", "read", "orders/7", "--from", from, "--json"]);
    let lines = read.lines().map(serde_json::from_str);
    lines.map(Result::unwrap).collect()
}

#[test]
fn a_reader_continues_from_its_cursor_and_a_view_sums_the_entries() {
    let mut site = Site::founded("one");
    let id = site.ok(&["log", "append", "orders/7", "{\"paid\":\n12}"]);
    let first = lines(&site, "start");
    assert_eq!(first[0]["id"], id.trim());
    assert_eq!(first[0]["value"], json!({"paid": 12}));
    assert!(site.stop().success());
    site.up();
    site.ok(&["log", "append", "orders/7", r#"{"paid": 30}"#]);
    let next = lines(&site, first[1]["cursor"].as_str().unwrap());
    assert_eq!((next.len(), &next[0]["value"]["paid"]), (2, &json!(30)));
    site.refuses(&["log", "append", "orders/7", "paid"], 2, "quotes");
    site.refuses(&["log", "read", "orders/7", "--from", "x"], 2, "no cursor");
    let entry = format!("orders/7/@{}", id.trim());
    site.refuses(&["put", &entry, "0"], 6, "cannot be changed");
    site.ok(&["view", "create", "orders", "--column", "paid=$.paid"]);
    let sum = "SELECT sum(paid) AS n FROM orders WHERE name GLOB '7/@0*'";
    assert_eq!(site.ok(&["query", "orders", sum]), "n\n42\n");
}

#[test]
fn a_follower_prints_each_new_entry() {
    let site = Site::founded("one");
    let mut follow = site.command(&["log", "read", "orders/7", "--follow"]);
    let mut follow = follow.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(follow.stdout.take().unwrap()).lines();
    for value in ["1", "[2]", "\"three\""] {
        site.ok(&["log", "append", "orders/7", value]);
        assert!(lines.next().unwrap().unwrap().ends_with(value));
    }
    follow.kill().unwrap();
    follow.wait().unwrap();
}

#[test]
fn a_consumer_confirms_a_batch_only_if_its_program_succeeds() {
    let site = Site::founded("one");
    site.ok(&["log", "append", "orders/7", "{\"paid\":\n12}"]);
    let consume = [
        "log", "consume", "orders/", "--as", "jobs/a", "--json", "--",
    ];

    site.refuses(&[&consume[..], &["false"]].concat(), 1, "not confirmed");
    let line = site.ok(&[&consume[..], &["cat"]].concat());
    assert_eq!(line.lines().count(), 1);
    assert_eq!(line.parse::<Json>().unwrap()["value"], json!({"paid": 12}));
    assert_eq!(site.ok(&[&consume[..], &["cat"]].concat()), "");
}

#[test]
fn a_following_consumer_outlasts_a_crash_of_its_node() {
    let mut site = Site::founded("one");
    let mut follow = site.command(&["log", "consume", "orders/", "--as", "jobs/a", "--follow"]);
    let mut follow = follow.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(follow.stdout.take().unwrap()).lines();

    site.ok(&["log", "append", "orders/7", "\"before\""]);
    assert!(lines.next().unwrap().unwrap().ends_with("\"before\""));
    site.kill();
    site.up();
    site.ok(&["log", "append", "orders/7", "\"after\""]);

    // The crash may have prevented the first confirmation.
    assert!(
        lines
            .take(2)
            .any(|line| line.unwrap().ends_with("\"after\""))
    );
    follow.kill().unwrap();
    follow.wait().unwrap();
}

#[test]
fn a_consumer_peeks_skips_one_entry_and_begins_at_a_time() {
    let site = Site::founded("one");
    for value in ["1", "2", "3"] {
        site.ok(&["log", "append", "orders/7", value]);
    }
    let consume = |name, options: &[&str]| {
        let printed = site.ok(&[&["log", "consume", "orders/", "--as", name], options].concat());
        String::from_iter(printed.lines().flat_map(|line| line.chars().last()))
    };

    assert_eq!(consume("jobs/a", &["--peek"]), "123");
    assert_eq!(consume("jobs/a", &["--batch", "1", "--once"]), "1");
    assert_eq!(consume("jobs/a", &["--since", "1h"]), "23");

    assert_eq!(consume("jobs/b", &["--since", "0s"]), "");
    site.ok(&["log", "append", "orders/7", "4"]);
    assert_eq!(consume("jobs/b", &[]), "4");
}

#[cfg(unix)]
#[test]
fn a_stopped_consumer_confirms_its_running_batch() {
    let site = Site::founded("one");
    site.ok(&["log", "append", "orders/7", "1"]);
    let consume = ["log", "consume", "orders/", "--as", "jobs/a"];

    // The loader stops the consumer in the middle of its batch.
    let loader = ["--follow", "--", "sh", "-c", "kill $PPID; cat"];
    assert!(site.ok(&[&consume[..], &loader].concat()).ends_with("1\n"));
    assert_eq!(site.ok(&consume), "");
}
