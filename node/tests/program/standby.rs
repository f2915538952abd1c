//! Executes `docs/regions.md`: a standby takes over from a site that was only disconnected.

use std::collections::BTreeMap;
use std::fs;

use serde_json::Value as Json;

use crate::hangs::metric;
use crate::site::{PATIENCE, Site, free_address, within};

const GUIDE: &str = include_str!("../../../docs/regions.md");
const PRIMARY: [&str; 2] = ["e1", "e2"];
const REMOVE: [&str; 4] = ["members", "remove", "--zone=eu-a", "--zone=eu-b"];

type Sites = BTreeMap<&'static str, Site>;

/// Runs the commands in a section of the guide, with tickets from `issuer`, and returns their output.
fn follow(sites: &mut Sites, heading: &str, issuer: &str) -> String {
    let section = GUIDE.split("\n## ").find(|it| it.starts_with(heading));
    let lines = section.unwrap().lines();
    let mut shown = String::new();
    for (command, names) in lines.filter_map(|it| it.strip_prefix("meshwork ")?.split_once("# on "))
    {
        for name in names.split(", ") {
            let ticket = command.contains("TICKET").then(|| sites[issuer].invite());
            let command = command.replace("TICKET", &ticket.unwrap_or_default());
            let site = sites.entry(name).or_insert_with(Site::empty);
            let command = command.replace("FILE", &site.path("new.key"));
            let address = free_address().to_string();
            let mut args = Vec::from_iter(command.split_whitespace());
            match args[0] {
                "up" => {
                    site.up();
                    continue;
                }
                "init" | "join" => {
                    args.extend(["--name", name, "--listen", &address, "--http=127.0.0.1:0"])
                }
                "members" | "strong" => args.push("--yes"),
                _ => {}
            }
            shown += &site.ok(&args);
        }
    }
    shown
}

fn until(what: &str, mut holds: impl FnMut() -> bool) {
    within(4 * PATIENCE, what, || holds().then_some(()));
}

fn until_shown(site: &Site, args: &[&str], text: &str) {
    until(&format!("{args:?} shows {text:.40}"), || {
        String::from_utf8_lossy(&site.run(args).stdout).contains(text)
    });
}

fn backlog(site: &Site) -> Json {
    site.json(&["status", "--json"])["zones"]["us"].take()
}

fn photo(number: usize) -> (String, String) {
    (
        format!("photos/{number}"),
        format!("{number:10}").repeat(10_000),
    )
}

fn put_photo(site: &Site, number: usize) {
    let ((key, content), path) = (photo(number), site.root.path().join("photo"));
    fs::write(&path, content).unwrap();
    site.ok(&["files", "put", &key, path.to_str().unwrap()]);
}

fn check_photo(site: &Site, number: usize) {
    let (key, content) = photo(number);
    until_shown(site, &["files", "get", &key, "-o", "-"], &content);
}

fn until_protected(sites: &Sites) {
    until("the standby votes", || {
        let report = sites["u1"].json(&["doctor", "--json"]);
        let risk = &report["zones"]["us"];
        risk["if_alone"]["newest_voter"] == "u1" && risk["if_lost"]["loses_majority"] == false
    });
    for name in PRIMARY {
        until_shown(&sites[name], &["status"], "zone us: no backlog");
    }
}

fn set_up() -> Sites {
    let mut sites = Sites::new();
    follow(&mut sites, "Set up", "e1");
    until_protected(&sites);
    let (e1, u1) = (&sites["e1"], &sites["u1"]);
    e1.ok(&["namespace", "create", "bank", "--strong"]);
    for key in ["bank/ann", "notes/deleted"] {
        e1.ok(&["put", key, "early"]);
    }
    (0..10).for_each(|number| put_photo(e1, number));
    until_shown(u1, &["get", "bank/ann", "--stale"], "early");
    until_protected(&sites);

    let at_once = [&REMOVE[..], &["--yes", "--patience=1s"]].concat();
    u1.refuses(&at_once, 6, "e1, e2: still connected");
    for (zone, code, text) in [
        ("--zone=eu", 4, "eu-b"),
        ("--zone=", 4, "eu-b"),
        ("--zone=us", 6, "itself"),
    ] {
        u1.refuses(
            &["members", "remove", "--zone=eu-a", zone, "--yes"],
            code,
            text,
        );
    }
    let shown = follow(&mut sites, "Watch", "e1");
    for row in GUIDE.lines().filter(|it| it.contains("kept  kept")) {
        assert!(shown.contains(row), "{shown}");
    }
    sites
}

/// Writes in the primary site while it does not reach the standby.
fn write_alone(e1: &mut Site) {
    put_photo(e1, 10);
    e1.ok(&["put", "notes/late", "from eu"]);
    e1.ok(&["del", "notes/deleted"]);
    e1.until_ok(
        "the primary site has a leader",
        &["put", "bank/ann", "late"],
    );
    until("the backlog ages", || {
        backlog(e1)["age_ms"].as_u64() > Some(1_000)
    });
    assert_eq!(backlog(e1)["predates_start"], false);
    assert_eq!(
        metric(e1, "meshwork_zone_backlog_contents{to_zone=\"us\"}"),
        1
    );
    e1.kill();
    e1.up();
    assert_eq!(backlog(e1)["predates_start"], true);
    until_shown(
        e1,
        &["status"],
        "11 files unconfirmed, the oldest from before",
    );
}

#[test]
#[ignore = "long"]
fn the_guide_fails_over_and_brings_the_writes_of_the_old_site_back() {
    let mut sites = set_up();
    sites.get_mut("u1").unwrap().stop();
    write_alone(sites.get_mut("e1").unwrap());
    for name in PRIMARY {
        sites[name].signal("-STOP");
    }
    sites.get_mut("u1").unwrap().up();
    sites["u1"].refuses(
        &[&REMOVE[..], &["--patience=2m"]].concat(),
        2,
        "need `strong recover`",
    );
    sites["u1"].refuses(&REMOVE, 2, "`meshwork mesh-key new FILE`");
    // An interrupted failover has removed only the first zone.
    sites["u1"].shows(
        &["members", "remove", "--zone=eu-a", "--yes"],
        "Removed 1 member.",
    );
    let shown = follow(&mut sites, "Fail over", "u1");
    assert!(shown.contains("`meshwork strong recover` on u1"), "{shown}");
    let u1 = &sites["u1"];
    u1.shows(&REMOVE, "no members any more");
    until_shown(u1, &["get", "bank/ann"], "early");
    u1.until_ok(
        "quorums work",
        &["put", "notes/new", "from us", "--level=quorum"],
    );
    (0..10).for_each(|number| check_photo(u1, number));

    for name in PRIMARY {
        sites[name].signal("-CONT");
    }
    for name in PRIMARY {
        assert_eq!(sites.get_mut(name).unwrap().ended().code(), Some(7));
    }
    follow(&mut sites, "Bring", "u1");
    until_protected(&sites);
    for site in sites.values() {
        until_shown(site, &["get", "notes/late"], "from eu");
        until_shown(site, &["get", "notes/new"], "from us");
        until_shown(site, &["get", "bank/ann"], "early");
        until("the deletion arrives", || {
            site.run(&["get", "notes/deleted"]).status.code() == Some(4)
        });
        check_photo(site, 10);
    }
}
