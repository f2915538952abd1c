//! A household's folders: the last good version comes back, and "in sync" means safe.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::SystemTime;

use crate::folder_neighbours::{desks, has, photo, set_up};
use crate::site::{Site, eventually};
use crate::synced_folders::{Desk, until_equal};

/// Starts a server that keeps a history and its address.
pub(crate) fn server() -> Site {
    let mut server = set_up(&["init", "--mesh", "home", "--name", "cellar", "--server"]);
    server.up();
    server
}

/// Returns a save of a document that its value contains.
fn save(number: usize) -> String {
    format!("{number:>10}").repeat(3_000)
}

pub(crate) fn text(desk: &Desk, name: &str) -> String {
    fs::read_to_string(desk.album.join(name)).unwrap_or_default()
}

pub(crate) fn now() -> String {
    humantime::format_rfc3339_millis(SystemTime::now()).to_string()
}

#[test]
fn the_last_save_returns_after_a_program_has_emptied_the_file() {
    let server = server();
    let [desk] = desks(&server, &[]);
    for number in 1..=12 {
        desk.write("thesis", save(number));
        desk.wait();
    }
    desk.write("thesis", "");
    desk.wait();

    let listed = desk.site.ok(&["history", "photos/album/thesis", "--json"]);
    assert!(listed.lines().count() >= 10, "{listed}");
    desk.site
        .ok(&["undelete", "photos/album/thesis", "--replace"]);
    eventually("the last save returns", || {
        (text(&desk, "thesis") == save(12)).then_some(())
    });
}

#[test]
fn a_wait_names_the_server_and_a_neighbour_delivers_the_lent_photo() {
    let mut server = server();
    let [mut author, neighbour] = desks(&server, &[]);
    author.write("film", vec![9; 2_000_000]);
    author.site.ok(&["sync", "--wait", "1m"]);
    // A laptop that receives the film after the stop cannot learn that the server has it.
    eventually("the film reaches the neighbour", || {
        neighbour.album.join("film").exists().then_some(())
    });
    neighbour.wait();
    server.stop();
    author.write("cat.jpg", photo(1));
    eventually("the photo reaches the neighbour", || {
        neighbour.album.join("cat.jpg").exists().then_some(())
    });

    for desk in [&author, &neighbour] {
        let wait = ["folder", "status", desk.path(), "--wait", "3s"];
        eventually("the failed wait names the server and the bytes", || {
            let (_, message) = desk.site.fails(&wait);
            message.contains("KiB to cellar (offline)").then_some(())
        });
    }

    author.site.kill();
    server.up();
    neighbour.wait();
    assert!(has(&server, 1));
}

#[test]
fn a_wait_names_a_server_that_has_just_died() {
    let mut server = server();
    let [desk] = desks(&server, &[]);
    desk.write("cat.jpg", photo(1));
    desk.wait();

    // The check of the first photo now waits for an answer of the server.
    server.kill();
    desk.write("dog.jpg", photo(2));
    let wait = ["folder", "status", desk.path(), "--wait", "8s"];
    let (_, message) = desk.site.fails(&wait);
    assert!(message.contains("KiB to cellar"), "{message}");
}

#[test]
fn no_wait_depends_on_a_sleeping_laptop() {
    let server = server();
    let ann = Desk::new(Site::joined("ann", &server.invite()), &[]);
    let mut bob = Desk::new(Site::joined("bob", &server.invite()), &[]);
    bob.site.kill();

    ann.write("cat.jpg", photo(2));
    ann.write("note", "short");
    ann.wait();
    ann.site.ok(&["sync", "--wait", "1m"]);
    assert!(has(&server, 2));
}

#[test]
fn restored_files_are_not_taken_for_an_old_backup() {
    let desks = Desk::two();
    let [ann, bob] = &desks;
    let chapters = ["thesis/1", "thesis/2", "thesis/3", "thesis/4"];
    (0..10).for_each(|it| ann.write(&format!("other/{it}"), it.to_string()));
    for version in ["good", "spoilt"] {
        chapters
            .iter()
            .for_each(|it| ann.write(it, format!("{version} {it}")));
        ann.wait();
        eventually(version, || (bob.tree() == ann.tree()).then_some(()));
    }

    bob.sh("rm -r thesis");
    let thesis = bob.album.join("thesis");
    bob.site
        .ok(&["folder", "restore", thesis.to_str().unwrap()]);
    bob.wait();

    eventually("the good versions reach the author", || {
        let is_good = |it: &&str| text(ann, it).starts_with("good");
        (chapters.iter().all(is_good) && bob.tree() == ann.tree()).then_some(())
    });
}

#[test]
fn a_folder_returns_from_the_trash_although_its_name_was_a_file_before() {
    let desks = Desk::two();
    let [ann, bob] = &desks;
    for (script, names) in [
        ("echo a >test", &["test"][..]),
        ("rm test", &[]),
        ("mkdir test; echo b >test/in", &["test/in"]),
        ("rm -r test", &[]),
    ] {
        ann.sh(script);
        until_equal(script, &desks, names);
    }
    bob.wait();

    // The command also reports the older file, for which the folder is now in the way.
    bob.site
        .run(&["folder", "restore", &format!("{}/test", bob.path())]);
    until_equal("the folder returns", &desks, &["test/in"]);
}

#[test]
fn a_folder_returns_to_a_time_after_a_preview_and_back() {
    let desks = Desk::two();
    let [ann, bob] = &desks;
    ann.sh("echo good >spoilt; echo kept >deleted; echo same >same");
    ann.write("photo", photo(1));
    ann.wait();
    let (good, before) = (ann.tree(), now());

    ann.sh("echo bad >spoilt; rm deleted; echo ransom >new");
    ann.write("photo", photo(2));
    ann.wait();
    until_equal(
        "the damage arrives",
        &desks,
        &["new", "photo", "same", "spoilt"],
    );
    let (damaged, after) = (ann.tree(), now());

    bob.site.shows(
        &["history", "photos/album/photo"],
        "a file of 97.66 KiB, saved",
    );
    let rewind = ["folder", "rewind", bob.path(), "--to", &before];
    let preview = bob.site.ok(&[&rewind[..], &["--dry-run"]].concat());
    for line in [
        "replace  photo",
        "replace  spoilt",
        "restore  deleted",
        "delete   new",
    ] {
        assert!(preview.contains(line), "{preview}");
    }
    assert!(!preview.contains("same"), "{preview}");
    bob.site.refuses(&rewind, 2, "--yes");
    assert_eq!(bob.tree(), damaged);

    bob.site.ok(&[&rewind[..], &["--yes"]].concat());
    eventually("both folders are as before", || {
        desks.iter().all(|it| it.tree() == good).then_some(())
    });

    bob.site
        .ok(&["folder", "rewind", bob.path(), "--to", &after, "--yes"]);
    eventually("a second rewind undoes the first", || {
        desks.iter().all(|it| it.tree() == damaged).then_some(())
    });
}

#[test]
fn a_rewind_returns_files_whose_deletion_waits_for_an_answer() {
    let desk = Desk::new(Site::founded("ann"), &[]);
    (0..12).for_each(|it| desk.write(&format!("notes/{it}"), it.to_string()));
    desk.wait();
    let (good, before) = (desk.tree(), now());

    desk.sh("rm -r notes; echo pay >ransom");
    desk.site
        .ok(&["folder", "rewind", desk.path(), "--to", &before, "--yes"]);
    eventually("the files return", || (desk.tree() == good).then_some(()));

    let typo = format!("{}/nots", desk.path());
    let rewind = ["folder", "rewind", &typo, "--to", &before];
    desk.site.refuses(&rewind, 4, "neither now nor");
}

#[test]
fn a_rewind_without_a_history_is_refused() {
    let desk = Desk::new(Site::founded("ann"), &[]);
    desk.site
        .ok(&["namespace", "set", "photos", "--history", "0"]);
    desk.write("note", "only version");
    desk.wait();

    let rewind = ["folder", "rewind", desk.path(), "--to", "1h", "--yes"];
    let (_, message) = desk.site.fails(&rewind);
    assert!(message.contains("history"), "{message}");
    assert_eq!(text(&desk, "note"), "only version");
}

#[test]
fn small_files_move_on_the_other_disk_and_leave_no_trash() {
    let desks = Desk::two();
    let [ann, bob] = &desks;
    (0..300).for_each(|it| ann.write(&format!("2026/{it}"), save(it)));
    ann.wait();
    eventually("the files arrive", || {
        (bob.tree() == ann.tree()).then_some(())
    });
    let inode = |path: &str| fs::metadata(bob.album.join(path)).unwrap().ino();
    let before = inode("2026/299");

    ann.sh("mv 2026 archive");
    eventually("the files move", || {
        (bob.tree() == ann.tree()).then_some(())
    });
    bob.wait();

    assert_eq!(inode("archive/299"), before);
    assert_eq!(bob.site.ok(&["folder", "trash", bob.path(), "--json"]), "");
}

#[test]
fn a_new_date_arrives_and_yields_to_an_edit() {
    let desks = Desk::two();
    let [ann, bob] = &desks;
    ann.write("note", "first");
    ann.write("photo", photo(1));
    until_equal("the files arrive", &desks, &["note", "photo"]);

    ann.sh("TZ=UTC touch -t 200109090146.40 note photo");
    eventually("the dates arrive", || {
        let date = |name| fs::metadata(bob.album.join(name)).unwrap().mtime();
        (["note", "photo"].map(date) == [1_000_000_000; 2]).then_some(())
    });
    assert_eq!(bob.site.ok(&["folder", "trash", bob.path(), "--json"]), "");

    bob.folder("pause");
    bob.write("note", "edited");
    ann.sh("touch note");
    ann.wait();
    bob.folder("resume");
    until_equal("the edit arrives alone", &desks, &["note", "photo"]);
    assert_eq!(text(ann, "note"), "edited");
}

#[test]
fn a_concurrent_copy_does_not_change_the_date_of_its_original() {
    let mut desks = Desk::two();
    let dates = ["200109090146.40", "201707140240.00"];
    for desk in &mut desks {
        desk.site.stop();
    }

    for (desk, date) in desks.iter_mut().zip(dates) {
        desk.write("photo", photo(1));
        desk.sh(&format!("TZ=UTC touch -t {date} photo"));
        desk.site.up();
        eventually("the node has a version of its own", || {
            let keys = desk.site.run(&["ls", "photos/", "--level", "local"]).stdout;
            String::from_utf8_lossy(&keys)
                .contains("album/photo")
                .then_some(())
        });
        desk.site.stop();
    }
    for desk in &mut desks {
        desk.site.up();
    }
    desks.iter().chain(&desks).for_each(Desk::wait);

    let date = |desk: &Desk| fs::metadata(desk.album.join("photo")).unwrap().mtime();
    assert_eq!(desks.each_ref().map(date), [1_000_000_000, 1_500_000_000]);
}
