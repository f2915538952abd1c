//! Servers, sleeping laptops and ephemeral workers, on the command line.

use crate::site::{PATIENCE, Site, eventually, free_address, within};

fn until_settled(sites: &[&Site]) {
    for site in sites {
        eventually("all members have their partitions", || {
            let is_filled =
                || site.json(&["status", "--json"])["status"]["partitions_filling"] == 0;
            (site.alive() == sites.len() && is_filled()).then_some(())
        });
    }
}

#[test]
#[ignore = "long"]
fn a_server_without_its_laptops_takes_the_keys_and_files_of_a_worker_that_stops() {
    let server = Site::with(&["init", "--mesh", "home", "--name", "nas", "--server"]);
    let mut laptop = Site::joined("laptop", &server.invite());
    until_settled(&[&server, &laptop]);
    laptop.stop();
    server.until_shown(&["status"], "all keys can be read");

    let ticket = server.ok(&["invite", "--ephemeral"]);
    Site::empty().refuses(&["join", &ticket, "--server"], 2, "ephemeral");
    let mut worker = Site::joined("worker", &ticket);
    server.until_shown(&["status"], "alive, ephemeral");
    let (_, message) = server.fails(&["members", "role", "worker", "server"]);
    assert!(message.contains("ticket"), "{message}");
    let film = vec![7; 200_000];
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("film");
    std::fs::write(&path, &film).unwrap();
    worker.ok(&["files", "put", "out/", path.to_str().unwrap()]);
    worker.ok(&["put", "results/1", "done", "--level", "local"]);
    worker.signal("-TERM");
    assert!(worker.ended().success());

    let read = server.run(&["get", "results/1"]);
    assert_eq!(read.stdout.trim_ascii_end(), b"done");
    assert!(
        String::from_utf8_lossy(&read.stderr).contains("1 of 2"),
        "{read:?}"
    );
    assert!(server.run(&["files", "get", "out/film", "-o", "-"]).stdout == film);
    server.ok(&["put", "results/2", "done"]);
    assert_eq!(server.json(&["sync", "--json"])["copies"], 1);
    server.shows(&["backup", "-", "results/"], "results/2");
    server.shows(&["members"], "left");
    worker.up();
    server.until_shown(&["status"], "alive, ephemeral");
    worker.ok(&["leave", "--yes"]);
    worker.ended();
    assert!(worker.join("lasting", &server.invite()).status.success());
}

#[test]
fn the_removal_of_the_last_replica_is_announced_and_reported() {
    let mut nas = Site::founded("nas");
    let worker = Site::joined("worker", &nas.ok(&["invite", "--ephemeral"]));
    until_settled(&[&nas, &worker]);
    worker.ok(&["members", "role", "nas", "server"]);
    worker.until_shown(&["status"], "alive, server");
    nas.stop();
    worker.until_shown(
        &["status"],
        "100 % of the keys have no running replica: they are on nas",
    );
    worker.refuses(
        &["members", "remove", "nas"],
        2,
        "4096 of 4096 partitions (100 % of the keys) would lose every replica",
    );
    let removed = worker.json(&["members", "remove", "nas", "--yes", "--json"]);
    assert_eq!(removed["lost_partitions"], 4_096);
}

#[test]
#[ignore = "long"]
fn sync_waits_for_the_content_of_files_and_the_only_server_goes_with_a_warning() {
    let mut server = Site::with(&["init", "--mesh", "home", "--name", "nas", "--server"]);
    let laptop = Site::joined("laptop", &server.invite());
    until_settled(&[&server, &laptop]);
    let film = vec![7; 4_000_000];
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("film");
    std::fs::write(&path, &film).unwrap();
    eventually("the laptop offers room", || {
        server.json(&["members", "--json"])[1]
            .get("room_bytes")
            .map(drop)
    });
    server.ok(&["files", "put", "out/", path.to_str().unwrap()]);
    server.ok(&["sync", "--wait", "40s"]);
    server.kill();
    laptop.until_shown(&["status"], "No server is running");
    assert!(
        laptop
            .ok(&["files", "get", "out/film", "-o", "-"])
            .as_bytes()
            == film
    );
    laptop.refuses(&["members", "remove", "nas"], 2, "its only server");
    let removed = laptop.json(&["members", "remove", "nas", "--yes", "--json"]);
    assert_eq!(removed["was_sole_server"], true);
}

#[test]
#[ignore = "long"]
fn new_members_continue_after_the_removal_of_an_issuer_that_they_never_met() {
    let mut founder = Site::founded("laptop");
    let mut new = ["a", "b"].map(|name| {
        let (site, address) = (Site::empty(), free_address().to_string());
        site.ok(&[
            "join",
            &founder.invite(),
            "--name",
            name,
            "--voter",
            "--listen",
            &address,
            "--http",
            "127.0.0.1:0",
        ]);
        (site, address)
    });
    founder.kill();
    new.iter_mut().for_each(|(site, _)| site.up());
    let [(one, _), (two, address)] = &new;
    one.ok(&["connect", address]);
    let issuer = eventually("the status names the issuer", || {
        let status = one.json(&["status", "--json"]);
        let command = status["availability"]["problems"][0]["command"].as_str()?;
        Some(command.rsplit(' ').next()?.to_owned())
    });
    one.ok(&["members", "remove", &issuer, "--yes"]);
    within(4 * PATIENCE, "a quorum exists", || {
        two.run(&["put", "notes/a", "1", "--level", "quorum"])
            .status
            .success()
            .then_some(())
    });
    two.until_ok(
        "a group exists",
        &["namespace", "create", "bank", "--strong"],
    );
}

#[test]
#[ignore = "long"]
fn no_laptop_stands_in_for_a_server_without_room() {
    let mut server = Site::with(&["init", "--mesh", "home", "--name", "nas", "--server"]);
    server.stop();
    server.up_with(&["--room", "1M"]);
    let [mut asleep, mut laptop] = ["a", "b"].map(|name| Site::joined(name, &server.invite()));
    until_settled(&[&server, &asleep, &laptop]);
    eventually("both laptops offer room", || {
        (laptop
            .ok(&["members", "--json"])
            .matches("room_bytes")
            .count()
            >= 2)
            .then_some(())
    });
    asleep.stop();
    laptop.until_shown(&["status"], "down");
    let path = &laptop.path("film");
    std::fs::write(path, vec![7; 200_000]).unwrap();
    laptop.ok(&["files", "put", "out/", path]);
    laptop.stop();
    laptop.up();
    assert_eq!(laptop.fails(&["sync", "--wait", "8s"]).0, 5);
    asleep.up();
    laptop.refuses(&["sync", "--wait", "8s"], 5, "to nas");

    server.stop();
    server.up_with(&["--room", "1G"]);
    laptop.ok(&["sync", "--wait", "1m"]);
}

#[test]
#[ignore = "long"]
fn the_only_server_is_replaced_while_a_laptop_sleeps() {
    let mut server = Site::with(&["init", "--mesh", "home", "--name", "first", "--server"]);
    let mut laptop = Site::joined("laptop", &server.invite());
    until_settled(&[&server, &laptop]);
    laptop.stop();
    server.ok(&["put", "notes/a", "kept"]);
    for name in ["second", "third"] {
        let next = Site::with(&["join", &server.invite(), "--name", name, "--server"]);
        next.until_ok(
            "the new server has the key",
            &["get", "notes/a", "--level", "local"],
        );
        server.ok(&["leave", "--yes", "--patience", "8s"]);
        server = next;
    }
    laptop.up();
    let members = server.json(&["members", "--json"]);
    let own = members
        .as_array()
        .unwrap()
        .iter()
        .find(|it| it["me"] == true)
        .unwrap();
    laptop.ok(&["connect", own["addresses"][0].as_str().unwrap()]);
    within(4 * PATIENCE, "the first server counts as departed", || {
        let status = laptop.json(&["status", "--json"]);
        let present = status["availability"]["members"].as_object()?;
        (present.len() == 2 && present.contains_key(own["id"].as_str()?)).then_some(())
    });
}

#[test]
fn a_limited_worker_first_starts_without_its_issuer_and_delivers_its_early_writes() {
    let mut issuer = Site::founded("issuer");
    let other = Site::joined("other", &issuer.invite());
    until_settled(&[&issuer, &other]);
    let ticket = issuer.ok(&["invite", "--ephemeral", "--write", "out/"]);
    let mut worker = Site::empty();
    assert!(worker.join("worker", &ticket).status.success());
    issuer.ok(&["leave", "--yes"]);
    issuer.ended();
    other.signal("-STOP");
    worker.up();
    worker.ok(&["put", "out/early", "done", "--level", "local"]);
    other.signal("-CONT");
    other.until_ok("the write arrives", &["get", "out/early"]);
}

#[test]
fn commands_without_a_level_write_to_two_servers_or_say_that_they_could_not() {
    let first = Site::with(&["init", "--mesh", "home", "--name", "a", "--server"]);
    let second = Site::with(&["join", &first.invite(), "--name", "b", "--server"]);
    until_settled(&[&first, &second]);

    // A busy machine may take longer than the half second.
    eventually("both disks have a write", || {
        let answer = first.json(&["put", "conf/x", "1", "--json"]);
        (answer["acknowledged"] == 2).then_some(())
    });

    second.signal("-STOP");
    let put = first.run(&["put", "conf/x", "2"]);
    let get = first.run(&["get", "conf/x"]);
    second.signal("-CONT");

    assert!(put.status.success(), "{put:?}");
    assert!(
        String::from_utf8_lossy(&put.stderr).contains("saved on this node"),
        "{put:?}"
    );
    assert_eq!(get.stdout.trim_ascii_end(), b"2");
    assert!(
        String::from_utf8_lossy(&get.stderr).contains("may be outdated"),
        "{get:?}"
    );
}
