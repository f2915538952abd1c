//! Rewinds with a history that has gaps, and old files that return to a folder.

use crate::folder_household::{now, server, text};
use crate::folder_neighbours::{desks, photo};
use crate::site::{Site, eventually};
use crate::synced_folders::{Desk, until_equal};

const INCOMPLETE: i32 = 9;

impl Desk {
    pub(crate) fn until_asking(&self) {
        self.site
            .until_shown(&["folder", "status"], "asks about old files");
    }

    fn rewind<'a>(&'a self, time: &'a str) -> [&'a str; 6] {
        ["folder", "rewind", self.path(), "--to", time, "--yes"]
    }

    fn change(&self, script: &str) {
        self.sh(script);
        self.wait();
    }

    fn names(&self) -> String {
        self.sh("ls").replace('\n', " ")
    }
}

#[test]
fn a_restarted_server_lets_a_new_laptop_delete_new_files() {
    let mut server = server();
    let [mut ann] = desks(&server, &[]);
    ann.change("echo good >letter; echo 1 >other");
    let before = now();
    ann.change("echo bad >letter; echo pay >ransom");
    ann.site.stop();

    server.stop();
    server.up();
    let bob = Desk::new(Site::joined("bob", &server.invite()), &[]);
    bob.site.ok(&bob.rewind(&before));
    eventually("the folder is as before", || {
        (bob.names() == "letter other " && text(&bob, "letter") == "good\n").then_some(())
    });
}

#[test]
fn a_file_with_a_purged_history_does_not_count_as_new() {
    let desk = Desk::new(Site::founded("ann"), &[]);
    desk.change("echo good >purged; echo good >spoilt");
    let before = now();
    desk.change("echo edited >purged; echo bad >spoilt");
    desk.site
        .ok(&["history", "photos/album/purged", "--purge", "--yes"]);

    let rewind = desk.rewind(&before);
    desk.site
        .refuses(&rewind, INCOMPLETE, "not rewound: purged");
    eventually("the other file returns", || {
        (text(&desk, "spoilt") == "good\n").then_some(())
    });
    assert_eq!(text(&desk, "purged"), "edited\n");
}

#[test]
#[ignore = "long"]
fn a_rewind_deletes_a_later_concurrent_version_and_leaves_the_patterns() {
    let ann = Desk::new(Site::founded("ann"), &[]);
    ann.change("echo good >letter; echo '*.log' >.meshignore");
    let before = now();
    ann.change("echo secret >>.meshignore; echo 1 >secret");

    let site = Site::joined("bob", &ann.site.invite());
    let album = site.root.path().join("Album");
    ann.sh(&format!("mkdir {album:?}; echo spoilt >{album:?}/letter"));
    let bob = Desk::new(site, &[]);
    eventually("both versions are shown", || {
        ann.names().contains("letter (").then_some(())
    });

    let with_both = now();
    ann.site
        .refuses(&ann.rewind(&before), INCOMPLETE, "not rewound: .meshignore");
    eventually("only the good version remains", || {
        (bob.names() == "letter " && text(&bob, "letter") == "good\n").then_some(())
    });
    ann.wait();
    assert!(!ann.site.ok(&["files", "ls", "photos/"]).contains("secret"));

    ann.site.ok(&ann.rewind(&with_both));
    eventually("a second rewind returns the deleted version", || {
        bob.names().contains("letter (").then_some(())
    });
}

#[test]
fn a_period_without_a_history_is_a_gap_after_a_restart() {
    let mut desk = Desk::new(Site::founded("ann"), &[]);
    desk.change("echo good >letter");
    let before = now();
    let set = ["namespace", "set", "photos", "--yes", "--history"];
    desk.site.ok(&[&set[..], &["0"]].concat());
    desk.change("echo edited >letter");
    desk.site.ok(&[&set[..], &["7d"]].concat());
    desk.site.stop();
    desk.site.up();
    desk.change("echo again >letter");

    let undelete = ["undelete", "photos/album/letter", "--replace", "--at"];
    desk.site
        .refuses(&[&undelete[..], &[&before]].concat(), 4, "earlier value");
    desk.site
        .refuses(&desk.rewind(&before), INCOMPLETE, "not rewound: letter");
    assert_eq!(text(&desk, "letter"), "again\n");
}

#[test]
fn a_replica_that_has_joined_since_deletes_no_file() {
    let mut ann = Desk::new(Site::founded("ann"), &[]);
    ann.change("echo good >letter");
    let before = now();
    ann.change("echo edited >letter");
    let bob = Desk::new(Site::joined("bob", &ann.site.invite()), &[]);
    ann.site.stop();

    bob.site
        .refuses(&bob.rewind(&before), INCOMPLETE, "not rewound: letter");
    assert_eq!(text(&bob, "letter"), "edited\n");
}

#[test]
fn a_rewind_of_a_subfolder_keeps_a_file_that_was_moved_into_it() {
    let desk = Desk::new(Site::founded("ann"), &[]);
    desk.write("photo", photo(1));
    desk.change("mkdir trip; echo 1 >trip/plan");
    let before = now();
    desk.change("mv photo trip/; echo 2 >trip/new");

    let trip = format!("{}/trip", desk.path());
    let rewind = ["folder", "rewind", &trip, "--to", &before, "--yes"];
    desk.site
        .refuses(&rewind, INCOMPLETE, "trip/photo: it was moved here");
    eventually("only the new file is deleted", || {
        (desk.sh("ls trip") == "photo\nplan\n").then_some(())
    });
}

#[test]
#[ignore = "long"]
fn files_that_a_user_copies_back_with_their_dates_stay() {
    let mut desks = Desk::two();
    let names = ["1", "2", "3", "4", "5"];
    desks[0].change("for n in 1 2 3 4 5; do echo good $n >$n; done; mkdir ../old; cp -a * ../old");
    desks[0].change("for n in 1 2 3 4 5; do echo spoilt $n >$n; done");
    until_equal("the damage arrives", &desks, &names);

    // A running node would send the first file at once if the others came much later.
    desks[0].site.stop();
    desks[0].sh("cp -a ../old/* .");
    let good = desks[0].tree();
    for _ in 0..2 {
        desks[0].site.up();
        desks[0].until_asking();
        assert_eq!(desks[0].status()["old_files"]["count"], 5);
        desks[0].site.stop();
    }
    assert_eq!(desks[0].tree(), good);
    assert_eq!(text(&desks[1], "1"), "spoilt 1\n");

    desks[0].site.up();
    desks[0].until_asking();
    desks[0].folder("confirm");
    until_equal("the good files arrive", &desks, &names);
    desks[0].wait();
    assert_eq!(desks[1].tree(), good);
}

#[test]
#[ignore = "long"]
fn a_folder_that_is_restored_with_its_hidden_folder_keeps_its_old_files() {
    for is_stopped in [false, true] {
        let mut ann = Desk::new(Site::founded("ann"), &[]);
        ann.change("for n in 1 2 3 edited deleted; do echo $n >$n; done");
        ann.sh("cp -a . ../backup");
        ann.change("echo spoilt >edited; rm deleted");

        if is_stopped {
            ann.site.stop();
        }
        ann.sh("cd ..; mv Album spoilt; cp -a backup Album");
        if is_stopped {
            ann.site.up();
        }

        ann.until_asking();
        assert_eq!(ann.sh("cat edited deleted"), "edited\ndeleted\n");
        ann.folder("confirm");
        ann.wait();
        assert_eq!(ann.names(), "1 2 3 deleted edited ");
        assert_eq!(ann.sh("cat edited deleted"), "edited\ndeleted\n");
    }
}

#[test]
fn a_new_laptop_asks_about_files_that_are_older_than_the_history() {
    let ann = Desk::new(Site::founded("ann"), &[]);
    ann.change("echo 1 >shared");

    for (name, answer, expected) in [
        ("bob", "undo", "recent shared "),
        ("cyd", "confirm", "ancient recent shared "),
    ] {
        let site = Site::joined(name, &ann.site.invite());
        let album = site.root.path().join("Album");
        let desk = Desk { site, album };
        desk.write("recent", "of this week");
        desk.write("ancient", "deleted long ago");
        desk.sh("touch -t 202001010000 ancient");

        let sync = ["folder", "sync", desk.path(), "photos/album", "--wait"];
        desk.site
            .refuses(&[&sync[..], &["1m"]].concat(), 5, "asks about old files");
        assert_eq!(desk.status()["old_files"]["files"][0], "ancient");
        assert!(!ann.site.ok(&["files", "ls", "photos/"]).contains("ancient"));

        desk.folder(answer);
        eventually(answer, || {
            (desk.names() == expected && ann.names() == expected).then_some(())
        });
    }
}

#[test]
fn a_purge_takes_only_the_earlier_versions_of_its_file_out_of_each_trash() {
    let ann = Desk::new(Site::founded("ann"), &[]);
    let bob = Desk::new(Site::joined("bob", &ann.site.invite()), &[]);
    let trash = || bob.sh("cat .meshwork/trash/*/* | sort | tr -d '\\n'");
    for (script, wanted) in [
        ("echo secret >letter; echo a >other", "secret\n"),
        ("echo public >letter; echo b >other", "public\n"),
    ] {
        ann.change(script);
        eventually("the files arrive", || {
            (text(&bob, "letter") == wanted).then_some(())
        });
    }
    bob.wait();
    assert_eq!(trash(), "asecret");

    ann.site
        .ok(&["history", "photos/album/letter", "--purge", "--yes"]);
    eventually("the secret leaves the trash", || {
        bob.wait();
        (trash() == "a").then_some(())
    });

    for version in ["later\n", "last\n"] {
        ann.change(&format!("printf '{version}' >letter"));
        eventually("the edit arrives", || {
            (text(&bob, "letter") == version).then_some(())
        });
    }
    bob.wait();
    assert!(trash().starts_with("alater"), "{}", trash());
}
