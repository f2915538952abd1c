//! The file in a synced folder replaces a cached copy, and never a required copy.

use std::fs;

use crate::site::{Site, eventually};
use crate::synced_folders::{Desk, until_equal};

const FILM: &str = "photos/album/film";

/// Moves a complete file with an old date into a folder.
fn add_film(desk: &Desk) -> Vec<u8> {
    desk.sh("seq 3000000 >../film; touch -t 202001010000 ../film; mv ../film .");
    fs::read(desk.album.join("film")).unwrap()
}

fn until_sent(desk: &Desk) {
    eventually("the version is sent", || {
        String::from_utf8_lossy(&desk.site.run(&["files", "ls", "photos/album/"]).stdout)
            .contains("film")
            .then_some(())
    });
}

fn holds(site: &Site, bytes: &[u8]) -> bool {
    let name = format!("{}-{}", blake3::hash(bytes), bytes.len());
    site.folder()
        .join("content")
        .join(&name[..2])
        .join(name)
        .exists()
}

fn laptop(server: &Site, name: &str) -> Desk {
    let mut site = Site::empty();
    assert!(site.join(name, &server.invite()).status.success());
    let path = site.folder().join("settings.toml");
    fs::write(
        &path,
        format!("room = \"0\"\n{}", fs::read_to_string(&path).unwrap()),
    )
    .unwrap();
    site.up();
    Desk::new(site, &[])
}

fn server() -> Site {
    Site::with(&["init", "--mesh", "home", "--name", "cellar", "--server"])
}

#[test]
#[ignore = "long"]
fn laptops_keep_no_duplicates_and_read_their_folders_offline() {
    let mut server = server();
    server.ok(&["namespace", "set", "photos", "--file-copies", "1"]);
    let mut desks = ["ann", "bob"].map(|name| laptop(&server, name));
    let film = add_film(&desks[0]);
    desks[0].sh("cp -p film twin");
    desks[0].wait();
    assert!(holds(&server, &film), "another folder is no holder");
    until_equal("the files arrive", &desks, &["film", "twin"]);
    eventually("the duplicates go", || {
        desks[0].wait();
        desks.iter().all(|it| !holds(&it.site, &film)).then_some(())
    });
    server.stop();
    desks[0].site.stop();
    desks[1].restart_with("");
    eventually("the folder serves its file", || {
        (desks[1].site.run(&["files", "get", FILM, "-o", "-"]).stdout == film).then_some(())
    });
    assert!(!holds(&desks[1].site, &film));
}

#[test]
#[ignore = "long"]
fn a_file_that_is_deleted_before_any_holder_has_it_stays_in_the_history() {
    let desks = Desk::two();
    let film = add_film(&desks[0]);
    until_sent(&desks[0]);
    desks[0].sh("rm film");
    desks[0].wait();
    assert!(holds(&desks[0].site, &film));
    eventually("both members hold it", || {
        desks.iter().all(|it| holds(&it.site, &film)).then_some(())
    });
    desks[0].site.ok(&["undelete", FILM]);
    until_equal("the file returns", &desks, &["film"]);
    assert!(fs::read(desks[1].album.join("film")).unwrap() == film);
}

#[test]
#[ignore = "long"]
fn a_version_that_is_edited_in_place_right_after_it_is_sent_can_be_restored() {
    let desks = Desk::two();
    let film = add_film(&desks[0]);
    until_sent(&desks[0]);
    desks[0]
        .sh("echo edit | dd of=film bs=1 seek=22000000 conv=notrunc; touch -t 202001010000 film");
    desks[0].wait();
    assert!(holds(
        &desks[1].site,
        &fs::read(desks[0].album.join("film")).unwrap()
    ));
    until_equal("the edit arrives", &desks, &["film"]);
    desks[0].site.ok(&["undelete", FILM, "--replace"]);
    let has_film = |desk: &Desk| fs::read(desk.album.join("film")).is_ok_and(|it| it == film);
    eventually("the first version returns", || {
        desks.iter().all(has_film).then_some(())
    });
}

#[test]
#[ignore = "long"]
fn a_partial_file_survives_a_restart_and_goes_with_the_sync() {
    let mut ann = Desk::new(server(), &[]);
    let mut bob = laptop(&ann.site, "bob");
    bob.restart_with("files_fetch_kib_per_second = 1000");
    add_film(&ann);
    let has_part =
        |desk: &Desk| (1..22_000_000).contains(&desk.status()["left_bytes"].as_u64().unwrap_or(0));
    eventually("a part arrives", || has_part(&bob).then_some(()));
    ann.site.stop();
    bob.restart_with("files_fetch_kib_per_second = 1");
    ann.site.up();
    eventually("the transfer continues", || has_part(&bob).then_some(()));
    assert!(bob.sh("ls .meshwork/new").contains("part-"));
    bob.folder("stop");
    assert_eq!(bob.sh("ls .meshwork/new"), "");
}

#[test]
#[ignore = "long"]
fn both_members_hold_a_burst_of_files() {
    let desks = Desk::two();
    desks[0].sh("mkdir ../new; for n in $(seq 100); do seq $n 20000 >../new/$n; done; mv ../new .");
    desks[0].wait();
    let files = desks[0].tree();
    eventually("all files arrive and are held", || {
        let is_held = files
            .values()
            .all(|file| desks.iter().all(|it| holds(&it.site, file)));
        (is_held && desks[1].tree() == files).then_some(())
    });
}
