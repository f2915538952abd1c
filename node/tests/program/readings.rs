//! Readings are stored in bundles, and each reader shows them as single entries.

use std::fs::{File, read_to_string};
use std::ops::Range;

use meshwork_leaf::Leaf;

use crate::fleet::{device, does, logged};
use crate::recovery::words;
use crate::site::{PATIENCE, Site, eventually};

pub(crate) const LOG: &str = "readings/air";

pub(crate) fn send(site: &Site, numbers: Range<u64>) {
    let ticket = does(site, "invite --leaf --append readings/");
    let (leaf, _folder) = device(Leaf::options(), &ticket);
    numbers.for_each(|it| leaf.log(LOG).append(it).unwrap());
    leaf.sync(PATIENCE).unwrap();
}

pub(crate) fn names(site: &Site) -> Vec<String> {
    does(site, "ls readings/air/")
        .lines()
        .map(Into::into)
        .collect()
}

/// Whether the widest bundle of an entry exists.
pub(crate) fn has_bundle(site: &Site, entry: &str) -> bool {
    site.run(&["get", &format!("{entry:.21}.bundle")])
        .status
        .success()
}

fn shows(site: &Site, numbers: Range<u64>) {
    let numbers = Vec::from_iter(numbers);
    assert_eq!(logged(site, LOG), numbers);
    assert_eq!(names(site).len(), numbers.len());
    let sql = "SELECT count(*) AS n FROM readings";
    let rows = site.json(&["query", "readings", sql, "--json"]);
    assert_eq!(rows["rows"][0]["n"], numbers.len());
}

#[test]
#[ignore = "long"]
fn bundled_readings_are_listed_queried_deleted_and_restored_one_by_one() {
    let site = Site::founded("hub");
    send(&site, 0..600);
    shows(&site, 0..600);
    let (all, backup) = (names(&site), site.path("backup.json"));
    assert!(has_bundle(&site, &all[0]));
    assert_eq!(does(&site, &format!("get {}", all[599])), "599");
    site.refuses(&["put", &all[7], "8"], 6, "entry");
    does(&site, "view create readings");
    site.ok(&["backup", &backup]);
    send(&site, 600..610);
    for name in &all[..3] {
        site.ok(&["del", name]);
    }
    shows(&site, 3..610);
    // Both modes keep later changes: the deletions, and the new readings.
    for mode in ["--dry-run", "--merge"] {
        site.ok(&["restore", &backup, mode]);
        site.ok(&["restore", &backup, &all[599], mode]);
        site.ok(&["restore", &backup, &all[0], mode]);
        shows(&site, 3..610);
    }
    site.ok(&["undelete", &all[2]]);
    site.ok(&["restore", &backup, &all[1]]);
    shows(&site, 1..610);
    site.ok(&["restore", &backup]);
    shows(&site, 0..610);
}

#[test]
#[ignore = "long"]
fn each_kind_of_restore_keeps_the_newer_readings_of_a_bundle() {
    let site = Site::founded("hub");
    send(&site, 0..3);
    let all = names(&site);
    let backups = [site.path("backup.json"), site.path("archive")];
    site.ok(&["backup", &backups[0]]);
    site.ok(&["backup", "--to", &backups[1]]);
    send(&site, 3..6);
    for backup in &backups {
        for only in [all[0].as_str(), "readings/air/", ""] {
            site.ok(&["del", &all[0]]);
            does(&site, format!("restore --merge {backup} {only}").trim());
            shows(&site, 1..6);
            does(&site, format!("restore {backup} {only}").trim());
            shows(&site, 0..6);
        }
        let empty = Site::founded("other");
        for (only, numbers) in [(all[1].as_str(), 1..2), ("readings/air/", 0..3)] {
            empty.ok(&["restore", backup, only, "--merge"]);
            shows(&empty, numbers);
        }
    }
}

#[test]
#[ignore = "long"]
fn a_live_query_drops_a_reading_before_its_bundle_expires() {
    let site = Site::founded("hub");
    does(&site, "namespace set readings --expires 1h");
    does(&site, "view create readings");
    send(&site, 0..2);
    let (sql, output) = ("SELECT count(*) AS n FROM readings", site.path("live"));
    let mut live = site
        .command(&["query", "readings", sql, "--live", "--json"])
        .stdout(File::create(&output).unwrap())
        .spawn()
        .unwrap();
    let counts = |count: u64| {
        eventually("the live query follows", || {
            let text = read_to_string(&output).unwrap();
            let row = format!(r#"{{"n":{count}}}"#);
            text.lines().next_back()?.contains(&row).then_some(())
        });
    };
    counts(2);
    does(&site, "namespace set readings --expires 8s --yes");
    send(&site, 2..4);
    counts(4);
    counts(2);
    live.kill().unwrap();
    live.wait().unwrap();
}

#[test]
fn sql_shows_the_time_of_a_reading_and_not_that_of_its_arrival() {
    let site = Site::founded("hub");
    let ticket = does(&site, "invite --leaf --append readings/");
    let (offline, folder) = device(Leaf::options().address("127.0.0.1:0"), &ticket);
    offline.log(LOG).append(1).unwrap();
    drop(offline);

    does(&site, "view create readings");
    Leaf::open(&folder).unwrap().sync(PATIENCE).unwrap();
    let entry = site.ok(&["log", "read", LOG, "--json"]);
    let entry: serde_json::Value = entry.lines().next().unwrap().parse().unwrap();

    let sql = "SELECT changed_ms FROM readings";
    site.until_shown(&["query", "readings", sql], &entry["at_ms"].to_string());
}

#[test]
fn a_leaf_reads_and_deletes_bundled_readings() {
    let site = Site::founded("hub");
    let (leaf, _folder) = device(
        Leaf::options(),
        &does(&site, "invite --leaf --write readings/"),
    );
    leaf.sync(PATIENCE).unwrap();
    send(&site, 0..3);
    let all = names(&site);
    let has = |names: &[String]| {
        eventually("the leaf follows", || {
            (leaf.keys("").unwrap() == names).then_some(())
        })
    };
    has(&all);
    leaf.delete(&all[0]).unwrap();
    leaf.sync(PATIENCE).unwrap();
    site.ok(&["del", &all[1]]);
    has(&all[2..]);
    shows(&site, 2..3);
}

#[test]
fn each_reading_has_its_own_deadline() {
    let site = Site::founded("hub");
    for (lifetime, numbers) in [("1h", 0..2), ("1s", 2..4)] {
        site.ok(&[
            "namespace",
            "set",
            "readings",
            "--expires",
            lifetime,
            "--yes",
        ]);
        send(&site, numbers);
    }
    eventually("two expire", || (names(&site).len() == 2).then_some(()));
    shows(&site, 0..2);
}

#[test]
fn a_reading_that_a_schema_refuses_is_set_aside() {
    let site = Site::founded("hub");
    let schema = br#"{"properties": {"c": {"minimum": 1}}}"#;
    assert!(
        site.given(&words("schema set readings/ -"), schema)
            .status
            .success()
    );
    let (leaf, _folder) = device(
        Leaf::options(),
        &does(&site, "invite --leaf --append readings/"),
    );
    for c in [1, 0, 2] {
        leaf.log(LOG).append(serde_json::json!({"c": c})).unwrap();
    }
    leaf.sync(PATIENCE).unwrap();
    let read = does(&site, "log read readings/air");
    assert!(
        read.lines()
            .filter_map(|it| it.rsplit(' ').next())
            .eq([r#"{"c":1}"#, r#"{"c":2}"#]),
        "{read}"
    );
    site.shows(&words("log read readings/air/@refused"), r#"{\"c\":0}"#);
}

#[test]
fn a_collector_continues_after_a_crash_and_gets_late_readings() {
    let mut site = Site::founded("hub");
    let consume = |site: &Site| {
        let lines = does(
            site,
            "log consume readings/ --as collectors/a --json -- cat",
        );
        let entries = lines
            .lines()
            .map(|line| line.parse::<serde_json::Value>().unwrap());
        Vec::from_iter(entries.map(|entry| entry["value"].as_u64().unwrap()))
    };

    // These readings are older than all others of their log, and arrive last.
    let ticket = does(&site, "invite --leaf --append readings/");
    let folder = tempfile::tempdir().unwrap();
    site.kill();
    let late = Leaf::open_or_join(folder.path(), ticket.trim()).unwrap();
    (1_000..1_003).for_each(|it| late.log(LOG).append(it).unwrap());
    drop(late);
    site.up();

    send(&site, 0..500);
    assert_eq!(consume(&site), Vec::from_iter(0..500));

    let late = Leaf::open_or_join(folder.path(), ticket.trim()).unwrap();
    late.sync(PATIENCE).unwrap();
    site.kill();
    site.up();
    assert_eq!(consume(&site), [1_000, 1_001, 1_002]);
    assert_eq!(consume(&site), [0_u64; 0]);
}
