//! Files and synced folders on laptops that reach each other, but not their server.

use std::fs;

use crate::site::{PATIENCE, Site, eventually, free_address, within};
use crate::synced_folders::{Desk, until_equal};

const FULL: &[&str] = &[];
const NAMESPACE: &[&str] = &["--write", "photos/"];
const ALBUM: &[&str] = &["--write", "photos/album/"];

/// Sets up a node that keeps its address across restarts.
pub(crate) fn set_up(args: &[&str]) -> Site {
    let (site, address) = (Site::empty(), free_address().to_string());
    site.ok(&[args, &["--listen", &address, "--http", "127.0.0.1:0"]].concat());
    site
}

/// Without a history, sweeps soon delete the contents of replaced versions.
fn server() -> Site {
    let mut server = set_up(&["init", "--mesh", "home", "--name", "cellar", "--server"]);
    server.up();
    server.ok(&["namespace", "set", "photos", "--history", "0"]);
    server
}

/// Starts a member that is no replica.
fn laptop(server: &Site, name: &str, rights: &[&str]) -> Site {
    let ticket = server.ok(&[&["invite"], rights].concat());
    let mut site = set_up(&["join", ticket.trim(), "--name", name]);
    let settings = site.folder().join("settings.toml");
    let chosen = fs::read_to_string(&settings).unwrap();
    fs::write(settings, chosen.replace("weight = 1", "weight = 0")).unwrap();
    site.up();
    eventually("the laptop connects", || (site.alive() > 1).then_some(()));
    site
}

pub(crate) fn desks<const N: usize>(server: &Site, rights: &[&str]) -> [Desk; N] {
    let desks = std::array::from_fn(|at| Desk::new(laptop(server, &format!("l{at}"), rights), &[]));
    eventually("the laptops meet", || {
        desks.iter().all(|it| it.site.alive() > N).then_some(())
    });
    desks
}

pub(crate) fn photo(number: u8) -> Vec<u8> {
    vec![number; 100_000]
}

fn put(site: &Site, name: &str, number: u8) {
    fs::write(site.path(name), photo(number)).unwrap();
    site.ok(&["files", "put", "photos/album/", &site.path(name)]);
}

/// Whether a node has a photo in its own store. A read would make it fetch the photo.
pub(crate) fn has(site: &Site, number: u8) -> bool {
    let hash = blake3::hash(&photo(number)).to_hex();
    site.folder()
        .join(format!("content/{}/{hash}-100000", &hash[..2]))
        .exists()
}

fn until_stored(site: &Site, number: u8) {
    eventually("the content arrives", || has(site, number).then_some(()));
}

#[test]
fn a_limited_member_writes_a_long_file_offline() {
    let mut server = server();
    let mut ann = laptop(&server, "ann", ALBUM);
    ann.ok(&["keep", "photos/album/", "--wait", "1m"]);
    server.stop();
    put(&ann, "cat", 1);
    ann.kill();
    // A crash has torn the last line.
    let log = ann.folder().join("owed-references");
    fs::write(&log, [fs::read(&log).unwrap(), b"\nBnBo".into()].concat()).unwrap();
    ann.up();
    put(&ann, "dog", 2);
    let waited = ann.run(&["sync", "--wait", "3s", "--json"]);
    assert!(String::from_utf8_lossy(&waited.stdout).contains(r#""synced""#));
    ann.kill();
    server.up();
    ann.up();
    ann.ok(&["sync", "photos/album/", "--wait", "1m"]);
    until_stored(&server, 1);
    until_stored(&server, 2);
    eventually("the list is empty", || {
        fs::read(&log).unwrap().is_empty().then_some(())
    });
}

#[test]
fn a_member_with_a_part_of_a_namespace_syncs_a_folder() {
    let server = server();
    put(&server, "cat", 1);
    let [ann] = desks(&server, ALBUM);
    ann.until_only("the file arrives", "cat");
    ann.sh("rm cat");
    ann.write("dog", photo(2));
    ann.wait();
    until_stored(&server, 2);
}

#[test]
#[ignore = "long"]
fn a_mirror_of_keys_carries_the_content_of_a_file_too() {
    let mut server = server();
    let [ann, bob] = ["ann", "bob"].map(|it| laptop(&server, it, NAMESPACE));
    for site in [&ann, &bob] {
        site.ok(&["keep", "photos/", "--wait", "1m"]);
    }
    ann.until_shown(&["status"], "with this node: bob");
    server.stop();
    put(&ann, "cat", 1);
    until_stored(&bob, 1);
    drop(ann);
    server.up();
    until_stored(&server, 1);
}

#[test]
#[ignore = "long"]
fn a_new_folder_begins_with_the_files_of_its_neighbour() {
    for rights in [NAMESPACE, ALBUM] {
        let mut server = server();
        put(&server, "cat", 1);
        let [ann] = desks(&server, rights);
        let site = laptop(&server, "bob", rights);
        eventually("the laptops meet", || (site.alive() > 2).then_some(()));
        server.stop();
        let bob = Desk {
            album: site.root.path().join("Album"),
            site,
        };
        bob.site.ok(&["folder", "sync", bob.path(), "photos/album"]);
        bob.until_only("the first file arrives", "cat");
        bob.write("dog", photo(2));
        let desks = [ann, bob];
        until_equal("the files pass", &desks, &["cat", "dog"]);
        server.up();
        until_stored(&server, 2);
    }
}

#[test]
#[ignore = "long"]
fn an_old_copy_that_joins_at_a_neighbour_revives_no_file() {
    let mut server = server();
    server.ok(&["namespace", "set", "photos", "--history", "1d"]);
    put(&server, "cat", 1);
    put(&server, "dog", 2);
    server.ok(&["del", "photos/album/dog"]);
    let [ann] = desks(&server, NAMESPACE);
    let site = laptop(&server, "bob", NAMESPACE);
    eventually("the laptops meet", || (site.alive() > 2).then_some(()));
    server.stop();
    site.ok(&["keep", "photos/"]);
    eventually("the mirror is complete", || {
        (site.ok(&["keep"]).trim() == "photos/").then_some(())
    });
    site.refuses(&["keep", "photos/", "--wait", "1s"], 5, "not confirmed");
    let bob = Desk {
        album: site.root.path().join("Album"),
        site,
    };
    fs::create_dir(&bob.album).unwrap();
    bob.write("dog", photo(2));
    let waited = bob
        .site
        .run(&["folder", "sync", bob.path(), "photos/album", "--wait", "5s"]);
    assert!(!waited.status.success());
    server.up();
    until_equal("the old file is deleted", &[ann, bob], &["cat"]);
}

fn work_on_a_train(rights: &[&str]) {
    let mut server = server();
    let mut desks = desks(&server, rights);
    for (number, name) in (1..).zip(["changed", "deleted", "renamed"]) {
        desks[0].write(name, photo(number));
    }
    until_equal(
        "the files arrive",
        &desks,
        &["changed", "deleted", "renamed"],
    );
    desks[0].wait();
    server.signal("-STOP");
    desks[0].write("changed", photo(4));
    desks[0].sh("rm deleted; mv renamed moved");
    desks[1].write("note", "short");
    until_equal(
        "the server is silent",
        &desks,
        &["changed", "moved", "note"],
    );
    server.kill();
    for desk in &mut desks {
        desk.restart_with("");
    }
    desks[0].write("new", photo(5));
    desks[0].sh("rm note");
    until_equal("both have restarted", &desks, &["changed", "moved", "new"]);

    let [author, mut carrier] = desks;
    drop(author);
    // The folder would supply lost contents by itself.
    carrier.folder("stop");
    carrier.site.kill();
    server.up();
    carrier.site.up();
    carrier.site.ok(&["sync", "photos/album/", "--wait", "1m"]);
    (4..=5).for_each(|number| until_stored(&server, number));
    drop(carrier);
    server.ok(&["members", "remove", "l0", "--yes"]);
    // Each start begins a sweep. The replaced contents show that the sweeps have done their work.
    eventually("the replaced contents are collected", || {
        server.stop();
        server.up();
        server.ok(&["sync", "--wait", "1m"]);
        (!has(&server, 1) && !has(&server, 2)).then_some(())
    });
    for (number, name) in (3..).zip(["moved", "changed", "new"]) {
        let read = server.run(&["files", "get", &format!("photos/album/{name}"), "-o", "-"]);
        assert!(read.stdout == photo(number), "{name}");
    }
}

#[test]
#[ignore = "long"]
fn full_members_exchange_files_and_carry_them_home() {
    work_on_a_train(FULL);
}

#[test]
#[ignore = "long"]
fn limited_members_exchange_files_and_carry_them_home() {
    work_on_a_train(ALBUM);
}

#[test]
#[ignore = "long"]
fn a_file_passes_along_a_chain_even_after_its_content_was_evicted() {
    let mut server = server();
    let [ann, mut bob, mut cy] = desks(&server, NAMESPACE);
    server.stop();
    cy.site.stop();
    ann.write("cat", photo(1));
    bob.until_only("the first neighbour has the file", "cat");
    drop(ann);
    bob.site.stop();
    bob.sh("rm -rf ../data/content");
    bob.site.up();
    let part = format!("content/{}", &blake3::hash(&photo(1)).to_hex()[..2]);
    eventually("the carried content is opened", || {
        bob.site.folder().join(&part).exists().then_some(())
    });
    cy.site.up();
    eventually("the second neighbour has the file", || {
        cy.tree().keys().eq(["cat"]).then_some(())
    });
    drop(bob);
    server.up();
    until_stored(&server, 1);
}

#[test]
#[ignore = "long"]
fn a_mirror_of_files_follows_its_neighbour_after_a_restart() {
    let mut server = server();
    let [ann, mut bob] = ["ann", "bob"].map(|name| laptop(&server, name, NAMESPACE));
    for site in [&ann, &bob] {
        site.ok(&["keep", "photos", "--files", "--wait", "1m"]);
    }
    server.stop();
    bob.stop();
    put(&ann, "cat", 1);
    bob.up();
    until_stored(&bob, 1);
    put(&ann, "dog", 2);
    until_stored(&bob, 2);
    drop(ann);
    server.up();
    until_stored(&server, 1);
    until_stored(&server, 2);
}

#[test]
#[ignore = "long"]
fn a_folder_that_was_away_revives_no_file_and_loses_no_edit() {
    let mut server = server();
    let mut desks = desks(&server, NAMESPACE);
    for name in ["deleted", "edited", "kept"] {
        put(&server, name, 0);
    }
    until_equal("the files arrive", &desks, &["deleted", "edited", "kept"]);
    desks[1].wait();
    desks[1].site.stop();
    desks[1].write("edited", photo(1));
    for key in ["photos/album/deleted", "photos/album/edited"] {
        server.ok(&["files", "rm", key]);
    }
    desks[0].until_only("the deletions arrive", "kept");
    within(6 * PATIENCE, "the tombstone is collected", || {
        (server.run(&["where", "photos/album/deleted"]).status.code() == Some(4)).then_some(())
    });
    server.stop();
    desks[0].site.stop();
    desks[1].site.up();
    until_stored(&desks[1].site, 1);
    desks[0].site.up();
    eventually("the edit arrives", || {
        desks[0].tree().keys().eq(["edited", "kept"]).then_some(())
    });
    eventually("the old key is dropped", || {
        (!desks[1].site.ok(&["ls", "photos/"]).contains("deleted")).then_some(())
    });
    until_equal("the old file is deleted", &desks, &["edited", "kept"]);
    server.up();
    desks.iter().for_each(Desk::wait);
    until_equal("the server has returned", &desks, &["edited", "kept"]);
    until_stored(&server, 1);
}
