//! No step ends the last good copy of a file because of a copy that only seems to exist.

use std::fs;
use std::process::Stdio;

use crate::folder_copies::{add_film, holds};
use crate::folder_household::server;
use crate::site::{Site, copy_folder, eventually};
use crate::synced_folders::Desk;

const FILM: &str = "photos/album/film";

#[test]
#[ignore = "long"]
fn a_damaged_copy_on_the_server_is_repaired_before_the_file_is_freed() {
    let damages: [fn(&mut Vec<u8>); 2] = [|it| it[100_000] ^= 1, |it| it.truncate(100_000)];
    for damage in damages {
        let server = server();
        let desk = Desk::new(Site::joined("ann", &server.invite()), &["--on-demand"]);
        let film = add_film(&desk);
        desk.wait();

        let name = format!("{}-{}", blake3::hash(&film), film.len());
        let path = server.folder().join("content").join(&name[..2]).join(name);
        let mut stored = fs::read(&path).unwrap();
        damage(&mut stored);
        fs::write(path, stored).unwrap();

        desk.folder("free");
        desk.until_only("the file is freed", "film.meshwork");
        assert!(server.run(&["files", "get", FILM, "-o", "-"]).stdout == film);
    }
}

#[test]
#[ignore = "long"]
fn a_paused_or_missing_folder_is_no_copy() {
    let server = server();
    let desk = Desk::new(Site::joined("ann", &server.invite()), &[]);
    let film = add_film(&desk);
    desk.wait();

    let until_copies = |text: &str| server.until_shown(&["where", FILM], text);
    until_copies("ann (synced folder)");

    desk.folder("pause");
    until_copies("copies: too few, on cellar");
    desk.site.ok(&["sync", "--wait", "1m"]);
    assert!(!holds(&desk.site, &film));
    desk.site.refuses(&["leave", "--yes"], 6, "paused");
    desk.folder("resume");
    until_copies("ann (synced folder)");

    fs::remove_dir_all(&desk.album).unwrap();
    eventually("the node stores the second copy", || {
        holds(&desk.site, &film).then_some(())
    });
}

#[test]
#[ignore = "long"]
fn of_two_holders_that_leave_at_once_one_stays() {
    let mut reader = Desk::new(Site::founded("cyd"), &[]);
    reader.folder("stop");
    reader.restart_with("room = \"0\"");
    let holders = ["ann", "bob"].map(|name| Site::joined(name, &reader.site.invite()));
    let content = vec![7; 100_000];
    fs::write(holders[0].path("film"), &content).unwrap();
    holders[0].ok(&["files", "put", FILM, &holders[0].path("film")]);
    reader.site.until_shown(&["where", FILM], "copies: safe");

    let leave = |site: &Site| {
        let mut command = site.command(&["leave", "--yes", "--patience", "20s"]);
        command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap()
    };
    let have_left = holders
        .each_ref()
        .map(leave)
        .map(|mut it| it.wait().unwrap().success());

    assert_ne!(have_left, [true, true]);
    assert!(reader.site.run(&["files", "get", FILM, "-o", "-"]).stdout == content);
}

#[test]
#[ignore = "long"]
fn the_only_server_passes_earlier_versions_on_before_it_leaves() {
    let server = server();
    let desk = Desk::new(Site::joined("ann", &server.invite()), &[]);
    let film = add_film(&desk);
    desk.wait();
    desk.sh("seq 40000 >film");
    desk.wait();

    server.ok(&["leave", "--yes"]);
    assert!(holds(&desk.site, &film));
}

#[test]
#[ignore = "long"]
fn no_wait_depends_on_a_sleeping_laptop_after_the_server_returns_from_a_snapshot() {
    let mut server = server();
    let desk = Desk::new(Site::joined("ann", &server.invite()), &[]);
    let mut sleeper = Site::joined("bob", &server.invite());
    // With a fourth member, the laptop only mirrors some partitions.
    let other = Site::joined("cyd", &server.invite());
    for site in [&sleeper, &other] {
        site.ok(&["sync", "--wait", "1m"]);
    }
    let snapshot = server.root.path().join("snapshot");
    server.stop();
    copy_folder(&server.folder(), &snapshot);
    server.up();
    let film = add_film(&desk);
    desk.sh("for n in $(seq 20); do echo $n >note$n; done");
    desk.wait();

    sleeper.stop();
    server.stop();
    fs::remove_dir_all(server.folder()).unwrap();
    fs::rename(snapshot, server.folder()).unwrap();
    server.up();

    desk.wait();
    assert!(holds(&server, &film));
    let names = server.ok(&["ls", "--level", "local", "photos/album/note"]);
    assert_eq!(names.lines().count(), 20);
}

#[test]
#[ignore = "long"]
fn a_deleted_placeholder_yields_its_room_on_a_full_server() {
    let mut server = server();
    server.stop();
    let settings = server.folder().join("settings.toml");
    let chosen = fs::read_to_string(&settings).unwrap();
    fs::write(
        settings,
        format!("room = \"128MiB\"\nfiles_cache = \"0\"\n{chosen}"),
    )
    .unwrap();
    server.up();

    let desk = Desk::new(Site::joined("ann", &server.invite()), &["--on-demand"]);
    let add = |name: &str, bytes: usize| {
        desk.sh(&format!(
            "head -c {bytes} /dev/zero >../new; touch -t 202001010000 ../new; mv ../new {name}"
        ));
        desk.wait();
    };
    add("film", 70_000_000);
    desk.folder("free");
    desk.until_only("the file is freed", "film.meshwork");
    desk.sh("rm film.meshwork");
    desk.wait();
    server.shows(&["files", "ls", "photos/"], ".meshwork/placeholders/");

    add("new", 71_000_000);
    eventually("the deleted content and its name go", || {
        let names = server.ok(&["files", "ls", "photos/"]);
        let is_named = names.contains("placeholders");
        (!is_named && !holds(&server, &vec![0; 70_000_000])).then_some(())
    });
}
