//! Tests that an idle node uses no more resources than `docs/embed.md` states.

use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::site::Site;
use crate::wakes::wakes;

/// The measured quantities, as rows of the table in the document.
const ROWS: [&str; 4] = [
    "memory of its own, MB",
    "threads",
    "wake-ups a second, from the second minute on",
    "KB an hour, in and out",
];
/// The time that a node has to become idle.
const SETTLES: Duration = Duration::from_secs(150);
/// The table describes a release build. A debug build has larger tables of addresses.
const DEBUG_MB: f64 = if cfg!(debug_assertions) { 4.0 } else { 0.0 };

/// The figures in a column of the table.
fn documented(column: usize) -> [f64; 4] {
    let document = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/embed.md");
    let document = fs::read_to_string(document).unwrap();
    ROWS.map(|row| {
        let begin = format!("| {row} |");
        let line = document.lines().find_map(|line| line.strip_prefix(&begin));
        let cell = line.expect(row).split('|').nth(column).expect(row);
        cell.trim().parse().expect(row)
    })
}

/// The number of bytes that a node has exchanged with others.
fn traffic(node: &Site) -> f64 {
    let status = node.json(&["status", "--json"]);
    let bytes = ["bytes_in", "bytes_out"].map(|way| status["net"][way].as_f64().unwrap());
    bytes.iter().sum()
}

/// The number after a word in a file of the system.
fn number(file: &Path, word: &str) -> f64 {
    let found = fs::read_to_string(file).unwrap();
    let line = found.lines().find_map(|line| line.strip_prefix(word));
    let number = line.unwrap().split_whitespace().next();
    number.unwrap().parse().unwrap()
}

/// Measures an idle node until it uses no more than a column of the table states.
fn holds_to(column: usize, node: &Site, measured: Duration) {
    let pid = node.node.as_ref().unwrap().id();
    let process = Path::new("/proc").join(pid.to_string());
    let status = process.join("status");
    if !status.exists() {
        return println!("SKIPPED: the test reads the use of resources from /proc");
    }
    // `node/benches/bounds` sets the variable.
    let factor = std::env::var("MESHWORK_TIGHT_BOUNDS").map_or(2.0, |_| 1.1);
    let (limits, begun) = (documented(column), Instant::now());
    loop {
        // The request for the traffic wakes the node too, so it is not part of the measured time.
        let passed = traffic(node);
        let (at, woken) = (Instant::now(), wakes(pid));
        sleep(measured);
        // A thread that has ended takes its count with it.
        let Some(woken) = wakes(pid).checked_sub(woken) else {
            assert!(
                begun.elapsed() < SETTLES,
                "threads of an idle node keep ending"
            );
            continue;
        };
        let (woken, seconds) = (woken as f64, at.elapsed().as_secs_f64());
        let taken = [
            number(&status, "RssAnon:") * 1_024.0 / 1e6 - DEBUG_MB,
            number(&status, "Threads:"),
            woken / seconds,
            (traffic(node) - passed) / 1e3 * 3_600.0 / seconds,
        ];
        let mut both = taken.iter().zip(limits);
        if both.all(|(taken, limit)| *taken <= limit * factor) {
            return println!("{ROWS:?}: {taken:.1?}");
        }
        assert!(
            begun.elapsed() < SETTLES,
            "an idle node uses over {factor} times as much as docs/embed.md states: {ROWS:?} are {taken:.1?} and not {limits:?}; \
             remove the cause, or explain its purpose there"
        );
    }
}

#[test]
#[ignore = "long"]
fn a_node_at_rest_takes_no_more_than_the_documents_say() {
    holds_to(0, &Site::founded("rest"), Duration::from_secs(10));
}

#[test]
#[ignore = "long"]
fn a_node_at_rest_among_five_takes_no_more_than_the_documents_say() {
    let first = Site::founded("rest");
    let others = ["two", "three", "four", "five"];
    let _others = others.map(|name| Site::joined(name, &first.invite()));
    // This is long enough for every pair of nodes to sync.
    holds_to(1, &first, Duration::from_secs(30));
}
