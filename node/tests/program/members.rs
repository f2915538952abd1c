//! Tests members that leave or are removed, and meshes with new addresses.

use std::process::ExitStatus;

use serde_json::json;

use crate::site::{Site, eventually};

/// Whether there is a member with this name and state. A node that joins again is a new member with
/// the same name.
fn is(site: &Site, name: &str, state: &str) -> bool {
    let members = site.json(&["members", "--json"]);
    let mut members = members.as_array().unwrap().iter();
    members.any(|member| member["name"] == json!(name) && member["state"] == json!(state))
}

fn wait_until(site: &Site, of: &str, wanted: &str) {
    eventually(&format!("{of} is {wanted}"), || {
        is(site, of, wanted).then_some(())
    });
}

fn code(status: ExitStatus) -> Option<i32> {
    status.code()
}

#[test]
#[ignore = "long"]
fn a_burned_machine_is_removed_and_told_so_if_it_comes_back() {
    let first = Site::founded("one");
    let second = Site::joined("two", &first.invite());
    let mut third = Site::joined("three", &first.invite());
    wait_until(&second, "three", "alive");
    third.until_ok(
        "all three hold it",
        &["put", "notes/today", "kept", "--level", "all"],
    );
    second.refuses(
        &["members", "remove", "four", "--yes"],
        4,
        "meshwork members",
    );
    third.kill();
    wait_until(&second, "three", "down");
    second.refuses(&["members", "remove", "three"], 2, "--yes");
    let id = second.json(&["members", "--json"]);
    let id = id.as_array().unwrap().iter().find(|m| m["name"] == "three");
    let begins = &id.unwrap()["id"].as_str().unwrap()[..16];
    second.ok(&["members", "remove", begins, "--yes"]);
    wait_until(&first, "three", "removed");
    first.ok(&["put", "notes/today", "by two copies", "--level", "all"]);

    third.up();
    assert_eq!(code(third.ended()), Some(7));
    third.refuses(&["up"], 7, "meshwork join");
    let seen = |site: &Site| site.ok(&["status"]).contains("came back and was refused");
    assert!(seen(&first) || seen(&second));

    third.ok(&["join", &first.invite()]);
    third.up();
    third.until_ok(
        "it is a member anew",
        &["put", "notes/back", "again", "--level", "all"],
    );
    assert_eq!(third.ok(&["get", "notes/today"]), "by two copies");
}

#[test]
fn any_member_without_limits_shuts_out_one_that_runs() {
    let first = Site::founded("one");
    let second = Site::joined("two", &first.invite());
    let mut stolen = Site::joined("three", &first.invite());
    for site in [&first, &second] {
        wait_until(site, "three", "alive");
    }
    first.ok(&["members", "limit", "two", "--write", "notes/"]);
    eventually("two has heard of its limits", || {
        let (refused, said) = second.fails(&["members", "remove", "three", "--yes"]);
        (refused != 0 && said.contains("limited")).then_some(())
    });
    first.ok(&["members", "limit", "two", "--everything"]);
    second.until_ok(
        "two removes the machine that one let in",
        &["members", "remove", "three", "--yes"],
    );
    wait_until(&first, "three", "removed");
    assert_eq!(code(stolen.ended()), Some(7));
}

#[test]
#[ignore = "long"]
fn who_is_removed_and_reaches_one_member_alone_is_told_what_that_says() {
    let mut first = Site::founded("one");
    let second = Site::joined("two", &first.invite());
    let mut third = Site::joined("three", &first.invite());
    wait_until(&second, "three", "alive");
    eventually("three knows both", || {
        (is(&third, "one", "alive") && is(&third, "two", "alive")).then_some(())
    });
    third.kill();
    wait_until(&second, "three", "down");
    second.ok(&["members", "remove", "three", "--yes"]);
    // The third node would believe the member that admitted it.
    assert!(first.stop().success());

    third.up();
    eventually("its status says why it has no link", || {
        let said = third.ok(&["status"]);
        (said.contains("refuses this node: it was removed from the mesh")
            && said.contains("two says that this machine was removed"))
        .then_some(())
    });
    let (code, _) = third.fails(&["leave", "--yes", "--patience", "1s"]);
    assert_eq!(code, 5);
    third.ended();
    third.ok(&["join", &second.invite()]);
    third.up();
    wait_until(&second, "three", "alive");
}

#[test]
fn who_left_is_not_brought_back_by_a_supervisor() {
    let first = Site::founded("one");
    let mut second = Site::joined("two", &first.invite());
    second.ok(&["leave", "--patience", "20s", "--yes"]);
    assert!(second.ended().success());
    for _ in 0..2 {
        second.refuses(&["up"], 7, "meshwork invite");
    }
    assert!(is(&first, "two", "left"));
    second.ok(&["join", &first.invite()]);
    second.up();
    wait_until(&first, "two", "alive");
}

#[test]
fn the_doctor_tries_each_member_and_says_what_to_do() {
    let first = Site::founded("one");
    assert!(first.ok(&["doctor"]).contains("meshwork invite"));
    let second = Site::joined("two", &first.invite());
    wait_until(&second, "one", "alive");
    let found = second.json(&["doctor", "--json"]);
    let tried = &found["members"][0];
    assert_eq!(tried["name"], "one");
    for way in ["udp", "tcp", "linked"] {
        assert_eq!(tried[way], true, "{way}: {found}");
    }
    assert_eq!(found["behind_router"], false);
    second.shows(&["doctor"], "settings.toml");
}

#[test]
fn a_node_is_told_where_another_is_before_it_runs_and_while_it_does() {
    let mut first = Site::founded("one");
    let mut second = Site::joined("two", &first.invite());
    for site in [&mut first, &mut second] {
        assert!(site.stop().success());
        // Without this file each node listens at a new port, and the others look for it at the old
        // one.
        std::fs::remove_file(site.folder().join("listen.port")).unwrap();
    }
    first.up();
    let listen = first.json(&["status", "--json"])["listen"][0].clone();
    let port = listen
        .as_str()
        .unwrap()
        .rsplit(':')
        .next()
        .unwrap()
        .to_owned();
    let address = format!("localhost:{port}");
    second.shows(&["connect", &address], "meshwork up");
    second.up();
    wait_until(&second, "one", "alive");
    second.shows(&["connect", &address], "one");
    second.refuses(&["connect", "http://localhost"], 2, "HOST:PORT");
    second.ok(&["connect", "--forget", &address]);
}
