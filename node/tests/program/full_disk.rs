//! Tests a node on a disk that becomes full, as its user sees it.
//!
//! The disk is a tmpfs in a mount namespace of the test. If that is not permitted, the test prints
//! that it was skipped.

use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use meshwork_leaf::{Leaf, LeafError, LeafLimit, LeafTicket, UploadRefusal};
use meshwork_sync::{Grant, Right};

use crate::site::{PATIENCE, Site, eventually, within};
use crate::synced_folders::Desk;

const FOLDER: &str = "MESHWORK_TEST_SMALL_DISK";
const LOG: &str = "MESHWORK_TEST_LOG";
/// The exit code of the shell if the disk cannot be created.
const NO_MOUNT: i32 = 77;
const SKIPPED: &str = "SKIPPED: making a small disk is not permitted here";

#[test]
#[ignore = "long"]
fn a_full_disk_refuses_writes_says_so_and_takes_them_again() {
    if !run_on_small_disk("child_fills_the_disk", 96) {
        eprintln!("{SKIPPED}");
    }
}

#[test]
#[ignore = "long"]
fn deletions_free_a_disk_that_another_program_has_filled() {
    if !run_on_small_disk("child_deletes_on_a_full_disk", 320) {
        eprintln!("{SKIPPED}");
    }
}

#[test]
fn a_file_without_room_passes_through_to_its_reader() {
    if !run_on_small_disk("child_gets_a_large_file", 224) {
        eprintln!("{SKIPPED}");
    }
}

#[test]
fn a_leaf_on_a_nearly_full_disk_takes_small_writes() {
    if !run_on_small_disk("child_fills_the_disk_of_a_leaf", 4) {
        eprintln!("{SKIPPED}");
    }
}

#[test]
#[ignore = "long"]
fn the_upload_of_a_leaf_waits_for_room_on_its_member() {
    if !run_on_small_disk("child_uploads_to_a_full_disk", 224) {
        eprintln!("{SKIPPED}");
    }
}

#[test]
#[ignore = "long"]
fn deletions_free_a_disk_without_inodes() {
    if !run_on_small_disk("child_uses_all_inodes", 600) {
        eprintln!("{SKIPPED}");
    }
}

#[test]
#[ignore = "long"]
fn deletions_free_a_disk_that_strong_keys_have_filled() {
    if !run_on_small_disk("child_fills_the_disk_with_strong_keys", 48) {
        eprintln!("{SKIPPED}");
    }
}

#[test]
#[ignore = "long"]
fn a_download_into_a_folder_outlasts_a_full_disk() {
    if !run_on_small_disk("child_fills_the_disk_of_a_folder", 160) {
        eprintln!("{SKIPPED}");
    }
}

#[test]
#[ignore = "long"]
fn a_folder_downloads_no_file_that_cannot_fit() {
    if !run_on_small_disk("child_gets_a_file_that_cannot_fit", 32) {
        eprintln!("{SKIPPED}");
    }
}

/// Runs a test of this module with all temporary folders on a disk of this size. Returns `false`
/// if the disk cannot be created.
fn run_on_small_disk(child: &str, mib: u32) -> bool {
    let folder = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let script = format!(
        "mount -t tmpfs -o size={mib}m,nr_inodes=2000 none \"${FOLDER}\" || exit {NO_MOUNT}\n\
         exec \"$0\" --exact --nocapture full_disk::{child}"
    );
    let ran = Command::new("unshare")
        .args(["-m", "sh", "-c", &script])
        .arg(std::env::current_exe().unwrap())
        .env(FOLDER, folder.path())
        .env("TMPDIR", folder.path())
        .env(LOG, elsewhere.path().join("log"))
        .status();
    let may_mount = Command::new("unshare").args(["-m", "true"]).status();
    match (ran, may_mount) {
        (Ok(ran), Ok(may)) if may.success() && ran.code() != Some(NO_MOUNT) => {
            assert!(ran.success());
            true
        }
        _ => false,
    }
}

/// Not a test by itself: it needs the small disk.
#[test]
fn child_gets_a_large_file() {
    if std::env::var_os(FOLDER).is_none() {
        return;
    }
    let elsewhere = PathBuf::from(std::env::var(LOG).unwrap());
    let film = elsewhere.with_file_name("film");
    // Contents can take 96 MiB of the disk, which has room for one copy and not for two.
    std::fs::write(&film, vec![7; 56 << 20]).unwrap();
    let one = Site::founded("one");
    one.ok(&["files", "put", "films/", film.to_str().unwrap()]);
    let two = Site::joined("two", &one.invite());
    eventually("the second node knows the file", || {
        let list = two.run(&["files", "ls", "films/"]);
        (!list.stdout.is_empty()).then_some(())
    });
    let read = two.run(&["files", "get", "films/film", "-o", "-"]);
    assert!(read.status.success() && read.stdout == vec![7; 56 << 20]);
    two.ok(&["put", "notes/after", "stored"]);
}

/// Not a test by itself: it needs the small disk.
#[test]
fn child_fills_the_disk() {
    let Ok(folder) = std::env::var(FOLDER) else {
        return;
    };
    let log = PathBuf::from(std::env::var(LOG).unwrap());
    let mut site = Site::founded("one");
    site.stop();
    site.log = Some(log.clone());
    site.up();
    site.ok(&["put", "notes/first", "kept"]);
    let album = log.with_file_name("Album");
    site.ok(&[
        "folder",
        "sync",
        album.to_str().unwrap(),
        "photos/",
        "--wait",
        "1m",
    ]);
    let ticket = site.ok(&["invite", "--leaf", "--write", "notes/"]);
    let leaf = Leaf::open_or_join(log.with_file_name("leaf"), ticket.trim()).unwrap();
    leaf.sync(PATIENCE).unwrap();
    let mut ballast = Vec::new();
    let (code, said) = loop {
        let path = format!("{folder}/ballast{}", ballast.len());
        std::fs::write(&path, vec![1; 4 << 20]).unwrap();
        ballast.push(path);
        let put = site.run(&["put", "notes/more", "x"]);
        if !put.status.success() {
            let said = String::from_utf8(put.stderr).unwrap();
            break (put.status.code(), said);
        }
    };
    assert_eq!(code, Some(6), "{said}");
    assert!(said.contains("disk") && said.contains("free"), "{said}");
    assert_eq!(site.ok(&["get", "notes/first"]), "kept", "reads go on");
    let status = site.ok(&["status"]);
    assert!(status.contains("WRITES ARE REFUSED"), "{status}");
    site.refuses(
        &["folder", "status", "--wait", "1m"],
        5,
        "cannot store changes",
    );
    leaf.register("notes/leaf").put("waits").unwrap();
    eventually("the leaf names the cause", || {
        let error = leaf.sync(Duration::from_secs(1)).err()?;
        error.to_string().contains("disk").then_some(())
    });
    // Repeated warnings would fill the disk of the log as well.
    sleep(Duration::from_secs(4));
    let logged = std::fs::read_to_string(&log).unwrap();
    let count = |what: &str| logged.lines().filter(|line| line.contains(what)).count();
    assert_eq!(count("refuses writes"), 1, "{logged}");

    for path in ballast {
        std::fs::remove_file(path).unwrap();
    }
    site.until_ok(
        "writes are taken again",
        &["put", "notes/last", "kept as well"],
    );
    leaf.sync(PATIENCE).unwrap();
    site.kill();
    site.up();
    assert_eq!(site.ok(&["get", "notes/first"]), "kept");
    assert_eq!(site.ok(&["get", "notes/last"]), "kept as well");
}

/// Not a test by itself: it needs the small disk.
#[test]
fn child_fills_the_disk_of_a_leaf() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else {
        return;
    };
    let (right, within) = (Right::Write, "a/".parse().ok());
    let ticket = LeafTicket {
        grants: vec![Grant { right, within }],
        ..LeafTicket::default()
    };
    let open = || Leaf::open_or_join(folder.join("leaf"), ticket.to_string()).unwrap();
    let leaf = open();
    leaf.upload_bytes("a/photo", &[0; 300_000]).unwrap();
    for number in 0..50 {
        leaf.put(&format!("a/{number}"), "x".repeat(10_000))
            .unwrap();
    }
    std::fs::write(folder.join("small"), vec![0; 200_000]).unwrap();
    let refusal = (0..).find_map(|_| leaf.log("a/air").append("x".repeat(1_000)).err());
    assert!(matches!(refusal, Some(LeafError::ReadingsFull)));
    assert_eq!(leaf.status().near_limits, [LeafLimit::Disk]);
    leaf.put("a/alarm", true).unwrap();

    let refusal = leaf.upload_bytes("a/photo", &[1; 100_000]);
    assert!(matches!(refusal, Err(LeafError::UploadsFull { .. })));

    std::fs::write(folder.join("large"), vec![0; 4 << 20]).unwrap_err();
    let added = (0..).take_while(|_| leaf.counter("a/n").add(1).is_ok());
    let added = added.count() as i128;
    // There is room for a change now, but not for a snapshot.
    std::fs::remove_file(folder.join("small")).unwrap();
    leaf.counter("a/n").add(1).unwrap();
    let readings = leaf.status().readings_waiting;
    drop(leaf);
    let leaf = open();
    assert_eq!(leaf.counter("a/n").get().unwrap(), added + 1);
    assert_eq!(leaf.status().readings_waiting, readings);

    // The refused upload has not replaced the earlier one, and a cancelled upload frees its space.
    assert_eq!(leaf.uploads()[0].bytes, 300_000);
    assert!(leaf.cancel_upload("a/photo").unwrap());
    std::fs::write(folder.join("small"), vec![0; 250_000]).unwrap();
}

/// Not a test by itself: it needs the small disk.
#[test]
fn child_uploads_to_a_full_disk() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else {
        return;
    };
    let site = Site::founded("one");
    let ticket = site.ok(&["invite", "--leaf", "--write", "photos/"]);
    let elsewhere = PathBuf::from(std::env::var(LOG).unwrap()).with_file_name("leaf");
    let leaf = Leaf::open_or_join(elsewhere, ticket.trim()).unwrap();

    // Only the part of the disk that is reserved for keys stays free.
    std::fs::write(folder.join("ballast"), vec![1; 96 << 20]).unwrap();
    leaf.upload_bytes("photos/a", &vec![7; 2_000_000]).unwrap();
    let refusal = leaf.sync(PATIENCE).unwrap_err();
    assert!(matches!(
        refusal,
        LeafError::RefusedUpload(_, UploadRefusal::DiskFull)
    ));

    std::fs::remove_file(folder.join("ballast")).unwrap();
    eventually("the file arrives", || leaf.sync(PATIENCE).ok());
    assert!(site.run(&["files", "get", "photos/a", "-o", "-"]).stdout == vec![7; 2_000_000]);
}

/// Not a test by itself: it needs the small disk.
#[test]
fn child_deletes_on_a_full_disk() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else {
        return;
    };
    let log = PathBuf::from(std::env::var(LOG).unwrap());
    let (film, mut value) = (log.with_file_name("film"), vec![0; 1_000_000]);
    std::fs::write(&film, vec![7; 40 << 20]).unwrap();
    let mut site = Site::founded("one");
    site.ok(&["files", "put", "films/", film.to_str().unwrap()]);
    let mut noise = blake3::Hasher::new().finalize_xof();
    for number in 0..80 {
        noise.fill(&mut value);
        let key = format!("app/{number}");
        assert!(site.given(&["put", &key, "-"], &value).status.success());
    }
    site.ok(&["put", "notes/first", "kept"]);
    let ticket = site.ok(&["invite", "--leaf", "--read", "notes/", "--write", "notes/"]);
    let leaf = Leaf::open_or_join(log.with_file_name("leaf"), ticket.trim()).unwrap();
    leaf.put("notes/leaf", "x").unwrap();
    leaf.sync(PATIENCE).unwrap();
    let mut ballast = std::fs::File::create(folder.join("ballast")).unwrap();
    let mut fill = || std::io::copy(&mut std::io::repeat(1), &mut ballast).unwrap_err();
    let is_writable = |site: &Site| site.run(&["put", "notes/more", "x"]).status.success();
    fill();
    leaf.delete("notes/leaf").unwrap();
    eventually("the leaf deletes", || {
        (!site.run(&["get", "notes/leaf"]).status.success()).then_some(())
    });
    site.log = Some(log);
    let deletions: [&[&str]; 3] = [
        &["del", "app/", "--all", "--yes"],
        &["files", "rm", "films/film"],
        &["erase", "notes/more", "--yes"],
    ];
    for deletion in deletions {
        site.kill();
        fill();
        site.up();
        // A start deletes replaced tables, which may make room.
        eventually("writes are refused", || {
            fill();
            (!is_writable(&site)).then_some(())
        });
        site.ok(deletion);
        if deletion[0] != "erase" {
            within(2 * PATIENCE, deletion[0], || {
                let bytes = meshwork_base::platform::folder_bytes(&site.folder().join("store"));
                (bytes < 30 << 20 && is_writable(&site)).then_some(())
            });
        }
    }
    site.ok(&["history", "notes/first", "--purge", "--yes"]);
    assert_eq!(site.ok(&["get", "notes/first"]), "kept");
}

/// Not a test by itself: it needs the small disk.
#[test]
fn child_uses_all_inodes() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else {
        return;
    };
    let (site, film) = (Site::founded("one"), folder.join("film"));
    for number in 150..meshwork_base::platform::free_inodes(&folder).unwrap() {
        std::fs::write(folder.join(number.to_string()), "").unwrap();
    }
    let put = |number: u8| {
        std::fs::write(&film, vec![number; 100_000]).unwrap();
        site.run(&[
            "files",
            "put",
            &format!("films/{number}/"),
            film.to_str().unwrap(),
        ])
    };
    let refused = (0..200).map(put).find(|it| !it.status.success()).unwrap();
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("inodes"),
        "{refused:?}"
    );
    for number in 0..6 {
        site.ok(&["files", "rm", &format!("films/{number}/film")]);
    }
    within(3 * PATIENCE, "uploads work", || {
        put(200).status.success().then_some(())
    });
}

/// Not a test by itself: it needs the small disk.
#[test]
fn child_fills_the_disk_with_strong_keys() {
    if std::env::var_os(FOLDER).is_none() {
        return;
    }
    let site = Site::voter();
    site.ok(&["namespace", "create", "k", "--strong"]);
    let put = |number: u8| {
        let mut value = vec![0; 200_000];
        blake3::Hasher::new()
            .update(&[number])
            .finalize_xof()
            .fill(&mut value);
        site.given(&["put", &format!("k/{number}"), "-"], &value)
    };
    let refused = (0..250).map(put).find(|it| !it.status.success()).unwrap();
    assert_eq!(refused.status.code(), Some(6), "{refused:?}");
    site.ok(&["del", "k/0"]);
    site.ok(&["del", "k/", "--all", "--yes"]);
    within(2 * PATIENCE, "puts work", || {
        (0..20).all(|it| put(it).status.success()).then_some(())
    });
}

/// Returns two synced folders. Only that of Bob is on the small disk, and it fetches at this rate.
fn desks_with_a_small_folder(kib_per_second: u32) -> Option<[Desk; 2]> {
    let folder = std::env::var_os(FOLDER).map(PathBuf::from)?;
    let log = PathBuf::from(std::env::var(LOG).unwrap());
    tempfile::env::override_temp_dir(log.parent().unwrap()).unwrap();

    let ann = Desk::new(Site::founded("ann"), &[]);
    let mut bob = Desk {
        site: Site::joined("bob", &ann.site.invite()),
        album: folder.join("Album"),
    };
    bob.restart_with(&format!(
        "room = \"0\"\nfiles_fetch_kib_per_second = {kib_per_second}"
    ));
    bob.site
        .ok(&["folder", "sync", bob.path(), "photos/album", "--wait", "1m"]);

    Some([ann, bob])
}

fn until_space_is_missing(desk: &Desk) {
    eventually("the status names the cause", || {
        let status = desk.site.run(&["folder", "status", desk.path()]).stdout;
        let status = String::from_utf8_lossy(&status);
        (status.contains("No space") || status.contains("free space")).then_some(())
    });
}

/// Not a test by itself: it needs the small disk.
#[test]
fn child_fills_the_disk_of_a_folder() {
    let Some([ann, bob]) = desks_with_a_small_folder(1_000) else {
        return;
    };
    ann.write("film", b"seventeen letters".repeat(400_000));
    eventually("the download begins", || {
        bob.sh("ls .meshwork/new || true")
            .contains("part-")
            .then_some(())
    });
    bob.sh("cat /dev/zero >../ballast || true");
    until_space_is_missing(&bob);
    assert!(bob.tree().is_empty());
    bob.sh("rm ../ballast");
    bob.until_only("the download ends", "film");
    assert!(bob.tree() == ann.tree());
}

/// Not a test by itself: it needs the small disk.
#[test]
fn child_gets_a_file_that_cannot_fit() {
    // At this rate, a download would need more than ten minutes to fill the disk.
    let Some([ann, mut bob]) = desks_with_a_small_folder(16) else {
        return;
    };
    std::fs::write(bob.album.with_file_name("ballast"), vec![1; 20 << 20]).unwrap();

    ann.write("film", b"seventeen letters".repeat(1_000_000));
    until_space_is_missing(&bob);
    ann.write("note", "fits");
    bob.until_only("a smaller file arrives", "note");

    bob.sh("rm ../ballast");
    bob.restart_with("room = \"0\"");
    eventually("the film arrives", || {
        (bob.tree() == ann.tree()).then_some(())
    });
}
