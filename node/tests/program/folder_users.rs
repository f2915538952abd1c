//! People and their programs in synced folders, on real disks.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::site::{Site, eventually};
use crate::synced_folders::{Desk, until_equal};
use crate::webdav::has;

impl Desk {
    /// Runs a script in the folder, and returns its output.
    pub(crate) fn sh(&self, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", script])
            .current_dir(&self.album)
            .env("HOME", self.site.root.path());
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn wait(&self) {
        self.site
            .ok(&["folder", "status", self.path(), "--wait", "1m"]);
    }

    pub(crate) fn until_text(&self, name: &str, text: &str) {
        eventually(text, || {
            (fs::read_to_string(self.album.join(name)).ok()? == text).then_some(())
        });
    }
}

fn until_same(desks: &[Desk; 2]) {
    eventually("the folders are equal", || {
        let mut diff = Command::new("diff");
        diff.args(["-r", "-x", ".meshwork", desks[0].path(), desks[1].path()]);
        diff.output().unwrap().status.success().then_some(())
    });
    desks.iter().for_each(Desk::wait);
}

#[test]
#[ignore = "long"]
fn directories_private_modes_and_changes_with_the_old_date_arrive() {
    let desks = Desk::two();
    let [one, two] = &desks;
    let until_private = |name: &str| {
        eventually(name, || {
            (fs::metadata(two.album.join(name)).ok()?.mode() & 0o77 == 0).then_some(())
        })
    };
    one.sh("mkdir -p a/b empty c; mkdir -m 700 keys; echo 1 >c/f; echo 2 >keys/id; echo 3 >later");
    until_same(&desks);
    until_private("keys");
    two.sh("echo finder >a/b/.DS_Store");
    one.sh("rm -r a c/f empty; echo 4 >empty; chmod 600 later");
    until_same(&desks);
    until_private("later");
    assert_eq!(two.sh("ls -F"), "c/\nempty\nkeys/\nlater\n");
    one.sh("touch -r later ../date; echo 5 >later; touch -r ../date later");
    two.until_text("later", "5\n");
    one.sh("echo 6 >later; touch -r ../date later; mv later moved");
    two.until_text("moved", "6\n");
    two.wait();
    two.sh("touch -r moved ../date; : >moved; touch -r ../date moved");
    two.until_text("moved", "6\n");
}

#[test]
#[ignore = "long"]
fn a_restore_and_an_old_copy_undo_no_work() {
    let one = Desk::new(Site::founded("ann"), &[]);
    one.sh("for n in 1 2 3 edited deleted; do echo $n >$n; done");
    one.wait();
    one.sh("cp -a . ../backup; echo later >edited; echo new >new; rm deleted");
    one.wait();
    let expected = one.tree();
    for restore in ["rm *; cp -a ../backup/* .", "rm *; cp -a ../backup/. ."] {
        one.sh(restore);
        one.until_asking();
        one.folder("undo");
        eventually(restore, || (one.tree() == expected).then_some(()));
        one.wait();
        one.site
            .shows(&["folder", "status"], "a backup was restored");
    }
    let two = Site::joined("bob", &one.site.invite());
    let album = two.root.path().join("Album");
    one.sh(&format!(
        "cd ../backup; rm -r .meshwork; echo unknown >1; touch -t 200001021200 1; cp -a . {album:?}"
    ));
    let desks = [one, Desk::new(two, &[])];
    until_equal(
        "only the unknown file is added",
        &desks,
        &["1", "1 (old copy, 2 Jan)", "2", "3", "edited", "new"],
    );
    assert_eq!(desks[0].sh("cat 1 edited"), "1\nlater\n");
}

#[test]
#[ignore = "long"]
fn users_that_each_keep_their_own_version_lose_neither() {
    let mut desks = Desk::two();
    for work in ["pwd >a; pwd >b", "rm a?*"] {
        for at in [0, 1] {
            desks[1 - at].site.stop();
            if at == 1 {
                desks[1].site.up();
            }
            let desk = &desks[at];
            desk.sh(work);
            if work.starts_with("rm") {
                let kept = desk.album.join("b");
                desk.site.until_ok(
                    "a conflict ends",
                    &["folder", "resolve", kept.to_str().unwrap()],
                );
            }
            eventually("the node has the changes", || {
                let status = desk.status();
                (status["files"] == 2 && status["conflicts"] == serde_json::json!([])).then_some(())
            });
        }
        desks[0].site.up();
        eventually("both folders show all versions", || {
            desks.iter().all(|it| it.tree().len() == 4).then_some(())
        });
        desks.iter().for_each(Desk::wait);
    }
}

#[test]
fn the_patterns_of_the_mesh_apply_before_the_first_upload() {
    let one = Desk::new(Site::founded("ann"), &[]);
    one.write(".meshignore", b"\xff\xfe*\0.\0[\0k\0]\0");
    one.wait();
    let two = Site::joined("bob", &one.site.invite());
    let album = two.root.path().join("Album");
    one.sh(&format!(
        "mkdir {album:?}; cd {album:?}; echo 1 >secret.k; echo 2 >plain"
    ));
    let two = Desk::new(two, &[]);
    let sent = two.site.ok(&["files", "ls", "photos/"]);
    assert!(sent.contains("plain") && !sent.contains("secret"), "{sent}");
    two.write(".meshignore", b"caf\xe9");
    two.site
        .refuses(&["folder", "status", "--wait", "1m"], 5, "UTF-8");
}

#[test]
fn a_folder_resumes_while_requests_use_it() {
    let desk = Desk::new(Site::founded("ann"), &[]);
    desk.sh("for n in $(seq 100); do echo $n >$n; done");
    std::thread::scope(|threads| {
        let resumes = threads.spawn(|| (0..40).for_each(|_| desk.folder("resume")));
        while !resumes.is_finished() {
            let status = desk.status();
            assert!(!status.to_string().contains("another node"), "{status}");
        }
    });
    desk.wait();
}

#[test]
#[ignore = "long"]
fn in_sync_means_that_the_machine_can_be_switched_off() {
    let [mut one, mut two] = Desk::two();
    two.site.stop();
    one.restart_with("files_kib_per_second = 500");
    let slides = "slide".repeat(400_000);
    one.write("slides", &slides);
    eventually("the folder waits", || {
        (one.status()["undelivered"] == true).then_some(())
    });
    two.site.up();
    one.wait();
    one.site.kill();
    two.until_only("the other machine has the file", "slides");
}

#[test]
#[ignore = "long"]
fn a_placeholder_keeps_its_content_outside_of_the_folder() {
    let one = Desk::new(Site::founded("ann"), &[]);
    let two = Desk::new(Site::joined("bob", &one.site.invite()), &["--on-demand"]);
    one.write("film", [7; 100_000]);
    two.until_only("the placeholder is there", "film.meshwork");
    two.sh("mv film.meshwork ..");
    eventually("the name is deleted", || {
        one.tree().is_empty().then_some(())
    });
    two.site
        .shows(&["files", "ls", "photos/"], ".meshwork/placeholders/");
    two.sh("mv ../film.meshwork back.meshwork");
    one.until_only("the file returns", "back");
    assert!(one.tree()[Path::new("back")] == [7; 100_000]);
    two.sh("mv back.meshwork back");
    two.wait();
    two.sh("mv back back.meshwork");
    two.wait();
    assert!(two.tree()[Path::new("back.meshwork")].starts_with(b"meshwork placeholder"));
    one.until_only("the file keeps its name", "back");
}

#[test]
#[ignore = "long"]
fn git_and_sqlite_keep_their_data() {
    if !has("git") || !has("sqlite3") {
        return;
    }
    let desks = Desk::two();
    let [one, two] = &desks;
    one.sh("git init -q; for n in $(seq 20); do echo $n >$n; done; git add 1; git -c user.name=ann -c user.email=ann@example.org commit -qm first");
    until_same(&desks);
    one.sh("git gc -q");
    until_same(&desks);
    assert_eq!(two.sh("git fsck --full; git log --format=%s"), "first\n");

    let mut program = Command::new("sqlite3");
    program
        .arg(one.album.join("db"))
        .stdin(Stdio::piped())
        .stdout(File::create(one.album.join("said")).unwrap());
    let mut program = program.spawn().unwrap();
    let mut input = program.stdin.take().unwrap();
    writeln!(
        input,
        "pragma journal_mode=wal; create table t(n); insert into t values (1); select 1;"
    )
    .unwrap();
    two.until_text("said", "wal\n1\n");
    until_same(&desks);
    two.sh("sqlite3 db 'select * from t'");
    eventually("the open files stay", || {
        one.status()
            .to_string()
            .contains("open for writing")
            .then_some(())
    });
    writeln!(input, "insert into t values (2);").unwrap();
    drop(input);
    assert!(program.wait().unwrap().success());
    assert_eq!(one.sh("sqlite3 db 'select count(*) from t'"), "2\n");
}

/// Saves, deletes and renames files with few names on two machines, which are sometimes paused.
#[test]
#[ignore = "long"]
fn random_work_leaves_every_saved_content_visible() {
    let seed = std::env::var("MESHWORK_FOLDER_SEED").unwrap_or_default();
    let mut random = blake3::Hasher::new().update(seed.as_bytes()).finalize_xof();
    let mut below = |end: usize| {
        let mut byte = [0];
        random.fill(&mut byte);
        usize::from(byte[0]) % end
    };
    let desks = Desk::two();
    desks[0].sh("mkdir other; for n in $(seq 100); do echo $n >other/$n; done");
    until_same(&desks);
    let mut saved = BTreeSet::new();
    for turn in 0..80 {
        let desk = &desks[below(2)];
        let [path, other] =
            [(); 2].map(|()| desk.album.join(["a", "b", "d/a", "d/e/a", "f/b"][below(5)]));
        // The file leaves in one step, so that its user has seen exactly this content.
        let hand = desk.site.root.path().join(turn.to_string());
        let mut content = fs::rename(&path, &hand)
            .and_then(|()| fs::read(&hand))
            .unwrap_or_default();
        let was_saved = saved.remove(&content);
        let mut is_saved = true;
        let to = match below(6) {
            0 => None,
            1 => {
                // A file that returns unchanged to its name does not undo the other user's change.
                is_saved = was_saved || other != path;
                Some(other)
            }
            _ => {
                content = format!("turn {turn};")
                    .repeat([1, 20_000][below(2)])
                    .into_bytes();
                fs::write(&hand, &content).unwrap();
                Some(path)
            }
        };
        let is_placed = to.is_some_and(|to| {
            fs::create_dir_all(to.parent().unwrap())
                .and_then(|()| fs::hard_link(&hand, to))
                .is_ok()
        });
        if is_placed && is_saved {
            saved.insert(content);
        }
        match below(8) {
            0 => desk.folder("pause"),
            1..4 => {
                desk.folder("resume");
                desk.site.run(&["folder", "status", "--wait", "1s"]);
            }
            _ => {}
        }
    }
    desks.iter().for_each(|desk| desk.folder("resume"));
    let visible = eventually("both folders show the same contents", || {
        desks.iter().for_each(Desk::wait);
        let [one, two] = desks
            .each_ref()
            .map(|desk| desk.tree().into_values().collect::<BTreeSet<_>>());
        (one == two).then_some(one)
    });
    let lost = saved
        .difference(&visible)
        .map(|it| String::from_utf8_lossy(&it[..7]));
    assert_eq!(lost.collect::<Vec<_>>(), [""; 0]);
}

#[test]
#[ignore = "long"]
fn names_can_be_used_again_after_their_tombstones_were_collected() {
    let desks = Desk::two();
    desks[0].sh("for n in $(seq 60); do echo old >$n; done");
    until_same(&desks);
    for number in 1..=16 {
        desks[0].sh(&format!("rm {number}"));
        eventually("the file is deleted", || {
            (desks[1].tree().len() == 60 - number).then_some(())
        });
    }
    desks[1].sh("for n in $(seq 16); do echo new >$n; done");
    until_same(&desks);
}
