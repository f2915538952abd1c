//! Synced files stay as closed as they were: ignore patterns, modes, groups and attributes.

use std::fs;
use std::os::unix::fs::MetadataExt;

use crate::site::{Site, eventually};
use crate::synced_folders::Desk;
use crate::webdav::has;

impl Desk {
    /// Returns the files in the mesh after the folder has sent all that it is going to send.
    fn sent(&self) -> String {
        self.wait();
        self.site.ok(&["files", "ls", "photos/"])
    }

    fn until_mode(&self, name: &str, mode: u32) {
        eventually(&format!("{name} has the mode {mode:o}"), || {
            (fs::metadata(self.album.join(name)).ok()?.mode() & 0o777 == mode).then_some(())
        });
    }

    fn until_gone(&self, name: &str) {
        eventually(name, || (!self.album.join(name).exists()).then_some(()));
    }
}

#[test]
fn patterns_in_directories_apply_as_they_come_change_and_go() {
    let one = Desk::new(Site::founded("ann"), &[]);
    one.sh(
        "mkdir -p ../p/deep; cd ../p; printf '.env\\n!keep.log\\n' >.meshignore
            touch .env deep/.env deep/keep.log deep/other.log
            echo '*.log' >../Album/.meshignore; mv ../p ../Album",
    );
    let sent = one.sent();
    assert!(sent.contains("p/deep/keep.log"), "{sent}");
    assert!(
        !sent.contains(".env") && !sent.contains("other.log"),
        "{sent}"
    );

    one.sh("echo '/.env' >p/.meshignore");
    let sent = one.sent();
    assert!(
        sent.contains("p/deep/.env") && !sent.contains("album/p/.env"),
        "{sent}"
    );
    // The file that is ignored by now stays in the mesh.
    assert!(sent.contains("p/deep/keep.log"), "{sent}");

    one.sh("rm p/.meshignore");
    assert!(one.sent().contains("album/p/.env"));

    one.write("p/.meshignore", b"caf\xe9");
    let status = ["folder", "status", "--wait", "1m"];
    one.site.refuses(&status, 5, "p/.meshignore is corrected");
}

#[test]
#[ignore = "long"]
fn ignored_files_stay_at_home_when_their_patterns_arrive_move_and_leave() {
    let one = Desk::new(Site::founded("ann"), &[]);
    one.sh("mkdir a b c; for d in a b c; do echo \"$d.key\" >$d/.meshignore; echo $d >$d/f; done");
    one.wait();

    let two = Site::joined("bob", &one.site.invite());
    let album = two.root.path().join("Album");
    one.sh(&format!(
        "mkdir {album:?}; cd {album:?}; mkdir a b; echo 1 >a/a.key; echo 2 >b/b.key"
    ));
    let mut two = Desk::new(two, &[]);
    two.until_text("c/f", "c\n");
    assert!(!two.sent().contains(".key"));

    one.sh("mv a moved; rm b/* b/.meshignore c/.meshignore");
    for gone in ["a/.meshignore", "b/.meshignore", "c/.meshignore"] {
        two.until_gone(gone);
    }
    two.site.stop();
    two.site.up();
    let sent = two.sent();
    assert!(!sent.contains(".key") && !sent.contains("kept"), "{sent}");
    let kept = two.sh("ls */.meshignore*");
    assert_eq!(
        kept,
        "a/.meshignore.kept\nb/.meshignore.kept\nmoved/.meshignore\n"
    );

    two.sh("rm b/.meshignore.kept");
    one.until_text("b/b.key", "2\n");
}

#[test]
#[ignore = "long"]
fn closed_files_and_directories_stay_closed() {
    let [one, two] = Desk::two();
    one.sh("umask 022; mkdir -p ../new/team ../new/empty; cd ../new
            for f in team/plan pay later; do echo $f >$f; done
            chmod 750 team empty; chmod 640 pay; mv * ../Album");
    for (name, mode) in [
        ("team", 0o750),
        ("empty", 0o750),
        ("pay", 0o640),
        ("later", 0o644),
    ] {
        two.until_mode(name, mode);
    }
    one.sh("chmod o= later");
    two.until_mode("later", 0o640);

    // A folder that joins later has no earlier file whose mode it could keep.
    one.sh("echo raised >../pay");
    let raised = one.album.with_file_name("pay");
    one.site
        .ok(&["files", "put", "photos/album/", raised.to_str().unwrap()]);
    Desk::new(Site::joined("cyd", &one.site.invite()), &[]).until_mode("pay", 0o640);

    one.sh("rm -r team");
    two.until_gone("team");
    let plan = two.album.join("team/plan");
    two.site.ok(&["folder", "restore", plan.to_str().unwrap()]);
    two.until_mode("team", 0o750);
    one.until_mode("team", 0o750);
}

#[test]
#[ignore = "long"]
fn a_new_version_keeps_the_owners_the_access_list_and_the_attributes() {
    if !has("setfacl") || !has("setfattr") {
        return;
    }
    let one = Desk::new(Site::founded("ann"), &[]);
    let two = Desk::new(Site::joined("bob", &one.site.invite()), &["--on-demand"]);
    if two.sh("id -u") != "0\n" {
        return println!("SKIPPED: root");
    }
    one.sh("mkdir team; echo 1 >team/plan; head -c 100000 /dev/zero >film");
    two.until_text("team/plan", "1\n");
    two.until_mode("film.meshwork", 0o644);
    two.sh("chgrp 4321 team; chmod g+s team
            for f in team/plan film.meshwork; do
              chown 1234:4321 $f; setfacl -m u:77:r,g::-,o::- $f; setfattr -n user.tag -v red $f
            done");
    let access = |name: &str| {
        two.sh(&format!(
            "getfacl -n {name} | tail -n +2; getfattr --only-values -n user.tag {name}"
        ))
    };
    let before = access("team/plan");
    one.until_mode("team/plan", 0o640);

    one.sh("echo 2 >team/plan; (umask 027; echo 3 >team/new)");
    two.until_text("team/plan", "2\n");
    assert_eq!(access("team/plan"), before);
    two.until_text("team/new", "3\n");
    assert_eq!(two.sh("stat -c '%a %g' team/new"), "640 4321\n");

    let film = two.album.join("film");
    two.site.ok(&["folder", "fetch", film.to_str().unwrap()]);
    two.until_gone("film.meshwork");
    assert_eq!(access("film"), before);
}
