//! Tests event logs from the command line.

use std::fs::{File, read_to_string};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::{Value as Json, json};

use crate::fleet::does;
use crate::recovery::words;
use crate::site::{Site, eventually};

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
    site.refuses(&[&consume[..], &["true"]].concat(), 1, "without reading");
    site.refuses(&consume, 2, "the output is a pipe");
    let line = site.ok(&[&consume[..], &["cat"]].concat());
    assert_eq!(line.lines().count(), 1);
    assert_eq!(line.parse::<Json>().unwrap()["value"], json!({"paid": 12}));
    assert_eq!(site.ok(&[&consume[..], &["cat"]].concat()), "");
}

#[test]
fn a_following_consumer_outlasts_a_crash_of_its_node() {
    let mut site = Site::founded("one");
    let mut follow = site.command(&words("log consume orders/ --as jobs/a --follow -- cat"));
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

/// Runs a consumer with a file as its output. Returns the exit code, the last character of each
/// entry, and the notes.
fn consume(site: &Site, options: &str) -> (i32, String, String) {
    let path = site.path("consumed");
    let mut command = site.command(&words(&format!("log consume orders/ --as {options}")));
    let ran = command
        .stdout(File::create(&path).unwrap())
        .output()
        .unwrap();

    let printed = read_to_string(path).unwrap();
    let values = printed.lines().flat_map(|line| line.chars().last());
    let notes = String::from_utf8(ran.stderr).unwrap();
    (ran.status.code().unwrap(), values.collect(), notes)
}

#[test]
fn a_consumer_peeks_and_skips_one_entry() {
    let site = Site::founded("one");
    for value in ["1", "2", "3"] {
        site.ok(&["log", "append", "orders/7", value]);
    }

    assert_eq!(
        does(&site, "log consume orders/ --as jobs/a --peek")
            .lines()
            .count(),
        3
    );
    assert_eq!(consume(&site, "jobs/a --batch 1 --once").1, "1");
    assert_eq!(consume(&site, "jobs/a"), (0, "23".into(), String::new()));
}

#[test]
fn only_a_new_consumer_skips_the_past_and_it_confirms_none_of_it() {
    let site = Site::founded("one");
    does(&site, "log append orders/7 1");
    assert_eq!(consume(&site, "jobs/old").1, "1");
    assert_eq!(consume(&site, "jobs/new --peek").1, "1");
    assert_eq!(consume(&site, "jobs/new --since 0s").1, "");

    // A service restarts with the same command line.
    does(&site, "log append orders/7 2");
    assert_eq!(consume(&site, "jobs/new --since 0s").1, "2");
    let (_, values, notes) = consume(&site, "jobs/old --since 0s");
    assert_eq!(values, "2");
    assert!(notes.contains("has run before"), "{notes}");

    does(&site, "log append orders/7 3");
    assert_eq!(consume(&site, "jobs/new").1, "3");
    assert_eq!(consume(&site, "jobs/new --since 1h").1, "1");
}

#[test]
fn a_batch_that_does_not_fit_into_its_file_leaves_no_cut_line() {
    let site = Site::founded("one");
    site.ok(&[
        "log",
        "append",
        "orders/7",
        &json!("7".repeat(3_000)).to_string(),
    ]);

    let (program, folder, path) = (
        env!("CARGO_BIN_EXE_meshwork"),
        site.folder(),
        site.path("out"),
    );
    let consume = format!("{program:?} --dir {folder:?} log consume orders/ --as jobs/a --json");
    let script = format!("trap '' XFSZ; (ulimit -f 1; ! {consume} >>{path}) && {consume} >>{path}");
    crate::site::run_script(std::process::Command::new("sh").args(["-c", &script]));

    let printed = read_to_string(path).unwrap();
    assert_eq!(printed.matches("orders/7").count(), 1, "{printed}");
}

#[test]
fn a_reset_during_a_batch_lets_the_consumer_begin_anew() {
    let site = Site::founded("one");
    does(&site, "log append orders/7 1");
    assert_eq!(consume(&site, "jobs/a").1, "1");
    does(&site, "log append orders/7 2");

    let (program, folder) = (env!("CARGO_BIN_EXE_meshwork"), site.folder());
    let reset = format!("cat; {program:?} --dir {folder:?} del jobs/a/ --all --yes");
    site.ok(&[
        &words("log consume orders/ --as jobs/a --once -- sh -c")[..],
        &[&reset],
    ]
    .concat());
    assert_eq!(consume(&site, "jobs/a").1, "1");
}

#[test]
fn a_consumer_reports_entries_that_have_expired_unread() {
    let site = Site::founded("one");
    assert_eq!(consume(&site, "jobs/a").0, 0);
    does(&site, "log append orders/7 1 --expires 1s");
    eventually("the entry expires", || {
        does(&site, "log read orders/7").is_empty().then_some(())
    });

    for options in ["jobs/a --peek", "jobs/a"] {
        let (code, _, notes) = consume(&site, options);
        assert!(code == 9 && notes.contains("may have expired"), "{notes}");
    }
    assert_eq!(consume(&site, "jobs/a"), (0, String::new(), String::new()));
}

#[cfg(unix)]
#[test]
fn ctrl_c_lets_the_loader_finish_and_a_second_one_ends_it() {
    use std::os::unix::process::CommandExt;

    use crate::site::is_running;

    let site = Site::founded("one");
    let (started, gate) = (site.path("started"), site.path("gate"));
    let loader = format!("echo $$ > {started}; until [ -e {gate} ]; do sleep 0.05; done; cat");
    let interrupt = |value, times| {
        site.ok(&["log", "append", "orders/7", value]);
        std::fs::write(&started, "").unwrap();
        let mut command = site.command(&words("log consume orders/ --as jobs/a --follow -- sh -c"));
        command.arg(&loader).process_group(0);
        let mut consumer = command
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let loader = eventually("the loader starts", || {
            read_to_string(&started)
                .ok()
                .filter(|it| it.ends_with('\n'))
        });

        // A terminal signals the whole foreground group.
        let mut notes = BufReader::new(consumer.stderr.take().unwrap()).lines();
        let group = format!("kill -INT -{}", consumer.id());
        for _ in 0..times {
            let sent = std::process::Command::new("sh")
                .args(["-c", &group])
                .status();
            assert!(sent.unwrap().success());
            notes.next();
        }
        (consumer, loader)
    };

    let (mut consumer, loader) = interrupt("1", 2);
    assert_eq!(consumer.wait().unwrap().code(), Some(130));
    eventually("the loader ends", || {
        (!is_running(loader.trim())).then_some(())
    });
    assert_eq!(consume(&site, "jobs/a --peek").1, "1");

    let (mut consumer, _) = interrupt("2", 1);
    File::create(&gate).unwrap();
    assert!(consumer.wait().unwrap().success());
    assert_eq!(consume(&site, "jobs/a").1, "");
}

#[cfg(unix)]
#[test]
fn a_stopped_consumer_confirms_its_running_batch() {
    let site = Site::founded("one");
    site.ok(&["log", "append", "orders/7", "1"]);
    let follow = words("log consume orders/ --as jobs/a --follow -- sh -c");

    // The loader stops the consumer in the middle of its batch.
    let printed = site.ok(&[&follow[..], &["kill $PPID; cat"]].concat());
    assert!(printed.ends_with("1\n"));
    assert_eq!(consume(&site, "jobs/a").1, "");
}
