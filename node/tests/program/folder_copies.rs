//! The file in a synced folder is a copy of its current version, so a laptop stores it once.

use std::fs;

use crate::folder_household::{now, server};
use crate::site::{Site, eventually};
use crate::synced_folders::{Desk, until_equal};

const FILM: &str = "photos/album/film";

/// Moves a complete file with an old date into a folder.
pub(crate) fn add_film(desk: &Desk) -> Vec<u8> {
    desk.sh("seq 3000000 >../film; touch -t 202001010000 ../film; mv ../film .");
    fs::read(desk.album.join("film")).unwrap()
}

pub(crate) fn holds(site: &Site, bytes: &[u8]) -> bool {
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
fn without_a_server_a_folder_stores_the_original_of_a_deleted_file() {
    let desks = Desk::two();
    let film = add_film(&desks[0]);
    desks[0].wait();
    desks[0].sh("rm film");
    until_equal("the deletion arrives", &desks, &[]);
    assert!(holds(&desks[1].site, &film));
    desks[0].site.ok(&["undelete", FILM]);
    until_equal("the file returns", &desks, &["film"]);
    assert!(fs::read(desks[1].album.join("film")).unwrap() == film);
}

#[test]
#[ignore = "long"]
fn without_a_server_a_version_that_is_edited_in_place_can_be_restored() {
    let desks = Desk::two();
    let film = add_film(&desks[0]);
    desks[0].wait();
    desks[0]
        .sh("echo edit | dd of=film bs=1 seek=22000000 conv=notrunc; touch -t 202001010000 film");
    desks[0].wait();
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
fn two_folders_are_both_copies_of_a_burst_of_files() {
    let desks = Desk::two();
    desks[0].sh("mkdir ../new; for n in $(seq 100); do seq $n 20000 >../new/$n; done; mv ../new .");
    desks[0].wait();
    let files = desks[0].tree();
    assert!(desks[1].tree() == files);

    eventually("no data folder has a file", || {
        let is_held = |file: &Vec<u8>| desks.iter().any(|it| holds(&it.site, file));
        (!files.values().any(is_held)).then_some(())
    });
    desks[1]
        .site
        .until_shown(&["status"], "files survive the loss of any one machine");
    desks[1]
        .site
        .shows(&["where", "photos/album/new/1"], "copies: safe, on ");
}

#[test]
fn a_last_copy_is_freed_only_after_the_server_has_it() {
    let mut server = server();
    let desk = Desk::new(Site::joined("ann", &server.invite()), &["--on-demand"]);
    let film = add_film(&desk);
    desk.wait();
    assert!(!holds(&desk.site, &film));

    server.stop();
    desk.folder("free");
    desk.site.until_shown(
        &["folder", "status", desk.path()],
        "stays until a server has stored it",
    );
    assert!(desk.album.join("film").exists());

    server.up();
    desk.until_only("the file is freed", "film.meshwork");
    server.until_shown(&["status"], "contents with only one copy: 1");
    desk.wait();
    assert!(!holds(&desk.site, &film));
}

#[test]
fn a_subfolder_that_is_left_out_leaves_only_this_disk() {
    let desks = Desk::two();
    let choose = |options: &[&str]| {
        let sync = [
            "folder",
            "sync",
            desks[1].path(),
            "photos/album",
            "--wait",
            "1m",
        ];
        desks[1].site.ok(&[&sync[..], options].concat())
    };
    desks[0].sh(
        "mkdir -p films/empty notes; seq 30000 >films/long; echo 1 >films/short; echo 2 >notes/a",
    );
    until_equal(
        "all files arrive",
        &desks,
        &["films/long", "films/short", "notes/a"],
    );
    desks[1].wait();

    choose(&["--without", "films/"]);
    desks[1].site.shows(&["folder", "status"], "without films/");
    assert_eq!(desks[1].sh("ls"), "notes\n");
    desks[0].sh("seq 40000 >films/new");
    desks[0].wait();
    assert_eq!(desks[0].tree().len(), 4);

    choose(&["--only", "films"]);
    assert_eq!(
        desks[1].sh("ls; ls films"),
        "films\nempty\nlong\nnew\nshort\n"
    );
    choose(&[]);
    until_equal(
        "all files return",
        &desks,
        &["films/long", "films/new", "films/short", "notes/a"],
    );

    // Ignored files stay on the disk, and do not count as unsent.
    desks[1].sh("echo .env >films/.meshignore");
    desks[1].wait();
    desks[1].sh("echo secret >films/.env");
    choose(&["--only", "."]);
    assert_eq!(desks[1].sh("ls; ls films"), "films\n");
    choose(&["--only", "notes"]);
    desks[0].sh("mv notes letters");
    eventually("the status names the renamed subfolder", || {
        let notes = desks[1].site.run(&["folder", "status"]).stderr;
        String::from_utf8_lossy(&notes)
            .contains("no subfolder notes")
            .then_some(())
    });
}

#[test]
fn links_arrive_as_links_and_are_never_followed() {
    let desks = Desk::two();
    let until = |script: &str, wanted: &str| {
        eventually(script, || {
            (desks[1].sh(&format!("({script}) || true")) == wanted).then_some(())
        });
    };
    desks[0].sh("mkdir ../outside dir; echo 1 >../outside/secret; echo 2 >dir/a");
    desks[0].sh("ln -s ../outside out; ln -s dir/a near; ln -s /no/such/file broken");
    until(
        "readlink out near broken",
        "../outside\ndir/a\n/no/such/file\n",
    );
    desks[0].wait();
    assert!(
        !desks[0]
            .site
            .ok(&["files", "ls", "photos/"])
            .contains("secret")
    );

    desks[0].sh("ln -sfn dir out; rm near; echo 3 >near; rm broken");
    until(
        "ls; readlink out near; cat near dir/a",
        "dir\nnear\nout\ndir\n3\n2\n",
    );

    // A directory that has moved to another disk is no deletion, until the user says so.
    desks[0].sh("mv dir ../moved; ln -s ../moved dir");
    desks[0]
        .site
        .until_shown(&["folder", "status"], "asks about deleted files");
    desks[1].wait();
    assert_eq!(desks[1].sh("cat dir/a"), "2\n");
    desks[0].folder("confirm");
    until("readlink dir", "../moved\n");
}

#[test]
#[ignore = "long"]
fn a_rewind_of_a_link_leaves_its_target_alone() {
    let desk = Desk::new(Site::founded("ann"), &[]);
    desk.sh("mkdir v1 v2; echo 1 >v1/a; ln -s v1 current");
    desk.wait();
    let before = now();
    desk.sh("echo 2 >v2/a; ln -sfn v2 current");
    desk.wait();

    let link = format!("{}/current", desk.path());
    desk.site
        .ok(&["folder", "rewind", &link, "--to", &before, "--yes"]);
    desk.wait();
    assert_eq!(desk.sh("readlink current; cat v2/a"), "v1\n2\n");
}

#[test]
#[ignore = "long"]
fn a_move_into_a_subfolder_that_is_left_out_deletes_nothing_unasked() {
    let desks = Desk::two();
    let sync = ["folder", "sync", desks[1].path(), "photos/album"];
    desks[0].sh("mkdir trip; echo 1 >trip/a; echo 2 >b; echo 3 >c");
    until_equal("all files arrive", &desks, &["b", "c", "trip/a"]);
    desks[1]
        .site
        .ok(&[&sync[..], &["--only", "trip", "--wait", "1m"]].concat());

    desks[1].sh("mv trip trip-2026");
    desks[1]
        .site
        .until_shown(&["folder", "status"], "asks about deleted files");
    desks[1]
        .site
        .shows(&["folder", "status"], "trip-2026/a: this machine leaves");
    assert_eq!(desks[0].sh("cat trip/a"), "1\n");

    desks[1].site.ok(&sync);
    until_equal("the move arrives", &desks, &["b", "c", "trip-2026/a"]);
}

#[test]
#[ignore = "long"]
fn two_laptops_without_a_server_leave_the_same_subfolder_out() {
    let desks = Desk::two();
    desks[0].sh("mkdir films; seq 30000 >films/long");
    until_equal("the file arrives", &desks, &["films/long"]);
    let film = fs::read(desks[0].album.join("films/long")).unwrap();

    for desk in &desks {
        desk.folder("pause");
    }
    for desk in &desks {
        desk.site.ok(&[
            "folder",
            "sync",
            desk.path(),
            "photos/album",
            "--without",
            "films",
        ]);
    }
    desks.iter().for_each(Desk::wait);
    assert!(desks.iter().all(|it| it.tree().is_empty()));
    assert!(desks.iter().any(|it| holds(&it.site, &film)));
}
