//! Tests that data folders of every released version open with all their data.
//!
//! `tests/released/` contains the folders, by release and storage engine, and the script that
//! created them. Each archive has the folders of two members. `b` was offline, so `a` has a backlog
//! for it. The archive also has the output of `a` for each key.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

use meshwork_leaf::Leaf;

use crate::bridge::Bridge;
use crate::fleet::logged;
use crate::site::{PATIENCE, Site, eventually};

/// An unpacked archive.
struct Released {
    a: Site,
    b: Site,
    /// Each key with its expected output.
    expected: Vec<(String, String)>,
    has_tombstones: bool,
    root: tempfile::TempDir,
}

pub(crate) fn extract(archive: &str) -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/released")
        .join(archive);
    let unpacked = Command::new("tar")
        .arg("-xzf")
        .arg(archive)
        .arg("-C")
        .arg(root.path())
        .status();
    assert!(unpacked.unwrap().success());
    root
}

/// Moves a data folder of an extracted archive to a new site.
pub(crate) fn site_of(root: &tempfile::TempDir, name: &str) -> Site {
    // Tokens and the history expire, so the nodes run an hour after the archive was made.
    let made = fs::metadata(root.path().join("expected.txt"))
        .unwrap()
        .modified();
    let back = made
        .unwrap()
        .elapsed()
        .unwrap_or_default()
        .as_secs()
        .saturating_sub(3_600);

    let mut site = Site::empty();
    site.variables = vec![("MESHWORK_TEST_SECONDS_BACK", back.to_string())];
    fs::rename(root.path().join(name), site.folder()).unwrap();
    site
}

fn unpack(archive: &str) -> Released {
    let has_tombstones = !archive.starts_with("2a263308");
    let root = extract(archive);
    let a = site_of(&root, "a");
    let mut b = site_of(&root, "b");

    let key = root.path().join("b.key");
    if key.exists() {
        b.variables
            .push(("MESHWORK_KEY_FILE", key.display().to_string()));
    }
    let expected = fs::read_to_string(root.path().join("expected.txt")).unwrap();
    // Some archives also contain the notes from standard error.
    let lines = expected.split_inclusive('\n');
    let expected: String = lines.filter(|line| !line.starts_with("# ")).collect();
    let expected = expected.split("== ").filter_map(|one| one.split_once('\n'));
    let owned = |(key, shown): (&str, &str)| (key.to_owned(), shown.to_owned());
    Released {
        a,
        b,
        expected: expected.map(owned).collect(),
        has_tombstones,
        root,
    }
}

/// Makes an unpacked folder pass for the one on which its node was stopped. The marker has to name
/// the present files, in the format of 0.1.0.
pub(crate) fn stayed_here(folder: &Path) {
    let marker = folder.join("marker");
    let bytes = fs::read(&marker).unwrap();
    let (generation, _): (u64, _) = postcard::take_from_bytes(&bytes).unwrap();
    let found = marker.metadata().unwrap();
    let born = found.created().ok();
    let born = born.map(|at| u64::try_from(at.duration_since(UNIX_EPOCH).unwrap().as_nanos()));
    let born = born.map(Result::unwrap);
    let file = (found.ino(), born, born.is_none().then(|| found.dev()));
    let witness = folder.join("witness").metadata().unwrap();
    let changed = (witness.ctime(), witness.ctime_nsec());
    let written = (generation, file, changed, None::<u64>);
    fs::write(marker, postcard::to_vec(&written).unwrap()).unwrap();
}

/// Lets the system choose the ports if the test has no network of its own.
pub(crate) fn any_ports(folder: &Path) {
    let settings = folder.join("settings.toml");
    let text = fs::read_to_string(&settings).unwrap();
    let lines = text.lines().map(|line| match line.split_once(" = ") {
        Some((name @ ("listen" | "http"), _)) => format!("{name} = \"127.0.0.1:0\"\n"),
        _ => format!("{line}\n"),
    });
    fs::write(&settings, lines.collect::<String>()).unwrap();
}

fn shows_values(a: &Site, expected: &[(String, String)]) {
    assert!(expected.len() > 15);
    for (key, shown) in expected {
        let command: &[&str] = match key.as_str() {
            "notes/paper" => &["doc", "cat", key],
            _ => &["get", key],
        };
        // The final line end may differ.
        assert_eq!(a.ok(command).trim_end(), shown.trim_end(), "{key}");
    }
    // `expected` has notes/n49.
    for n in 1..49 {
        let (key, value) = (format!("notes/n{n}"), format!("value {n}"));
        assert_eq!(a.ok(&["get", &key]).trim_end(), value);
    }
}

fn shows_all(released: &Released) {
    let a = &released.a;
    shows_values(a, &released.expected);
    // Without a tombstone, a node cannot tell alone whether the key exists elsewhere.
    let code = if released.has_tombstones { 4 } else { 5 };
    assert_eq!(a.fails(&["get", "notes/n50"]).0, code, "it was deleted");
    let notes = released.expected.iter().map(|(key, _)| key.clone());
    let notes = notes.filter(|key| key.starts_with("notes/"));
    let mut notes: Vec<String> = notes
        .chain((1..50).map(|n| format!("notes/n{n}")))
        .collect();
    notes.sort_unstable();
    notes.dedup();
    eventually("all names are there, which 0.1.0 did not write", || {
        let listed = a.ok(&["ls", "notes/"]);
        listed.lines().eq(notes.iter()).then_some(())
    });
    let lock = ["lock", "jobs/x", "--", "sh", "-c", "echo $FENCING_TOKEN"];
    let token = fs::read_to_string(released.root.path().join("token")).unwrap();
    let number = |text: &str| text.trim().parse::<u64>().unwrap();
    assert!(number(&a.ok(&lock)) > number(&token));
    assert_eq!(a.ok(&["strong", "sequence", "bank/seq"]), "2\n");
}

fn opens_whole(archive: &str) {
    let mut released = unpack(archive);
    // Each folder has the address of the other node, so both continue at their old addresses.
    let apart = Bridge::build(1);
    for site in [&mut released.a, &mut released.b] {
        stayed_here(&site.folder());
        match &apart {
            Some(bridge) => site.namespace = Some(bridge.namespace(0)),
            None => any_ports(&site.folder()),
        }
    }
    released.a.up();
    shows_all(&released);
    let waits = released.a.json(&["status", "--json"])["status"]["outbox_deltas"].clone();
    assert!(waits.as_u64().unwrap() >= 20, "{waits}");
    if apart.is_none() {
        // Without a network of their own, the nodes would look for each other at ports where
        // another test may listen.
        return;
    }
    released.b.up();
    for n in 1..=20 {
        let key = format!("late/l{n}");
        eventually("the other member has what waited for it", || {
            let found = released.b.run(&["get", &key, "--level", "local"]);
            let found = String::from_utf8(found.stdout).unwrap();
            (found.trim_end() == format!("late {n}")).then_some(())
        });
    }
    eventually("the deleted key is absent", || {
        (released.a.fails(&["get", "notes/n50"]).0 == 4).then_some(())
    });
    // The node also has to open the folder that this release has written.
    released.a.signal("-INT");
    assert!(released.a.ended().success());
    released.a.up();
    assert_eq!(released.a.ok(&["get", "bank/alice"]).trim_end(), "70");
}

#[test]
fn a_folder_of_0_1_0_opens_whole() {
    opens_whole("0.1.0-fjall.tar.gz");
}

#[test]
#[cfg(feature = "sled")]
#[ignore = "long"]
fn a_folder_of_0_1_0_with_the_other_engine_opens_whole() {
    opens_whole("0.1.0-sled.tar.gz");
}

/// Opens a folder that also has expiring keys, settings of a namespace, a mirrored namespace,
/// tokens, jobs, and a saga that waits for a person.
fn opens_with_all_records(archive: &str) -> Released {
    opens_whole(archive);
    let mut released = unpack(archive);
    for site in [&mut released.a, &mut released.b] {
        stayed_here(&site.folder());
        any_ports(&site.folder());
    }
    released.a.up();
    let a = &released.a;
    a.until_ok("the strong group leads", &["queue", "show", "mail"]);
    let jobs = a.json(&["queue", "show", "mail", "--json"]);
    assert_eq!(jobs["waiting"], 3, "{jobs}");
    let saga = a.ok(&["saga", "show", "order/7"]);
    assert!(saga.contains("Ship it?"), "{saga}");
    a.ok(&["saga", "resume", "order/7"]);
    let logs = a.ok(&["namespace", "show", "logs"]);
    assert!(logs.contains('5'), "{logs}");
    a.shows(&["token", "list"], "write notes/, read later/");
    let token = fs::read_to_string(released.root.path().join("app-token")).unwrap();
    let address = fs::read_to_string(a.folder().join("door.addr")).unwrap();
    let status = |path: &str| {
        let url = format!("{}/v1/keys/{path}", address.trim().trim_end_matches('/'));
        let request = ureq::get(url).header("authorization", format!("Bearer {}", token.trim()));
        match request.call() {
            Ok(answer) => answer.status().as_u16(),
            Err(ureq::Error::StatusCode(code)) => code,
            Err(error) => panic!("{error}"),
        }
    };
    assert_eq!((status("later/x"), status("k/set")), (200, 403));
    released.b.up();
    released.b.shows(&["keep"], "notes/");
    released
}

fn shows_files_and_views(a: &Site, root: &tempfile::TempDir) {
    let saved = |name: &str| fs::read(root.path().join(name)).unwrap();

    // In the data of 0.4.0, the letter was moved.
    let mut places = ["album/letter.txt", "album/2026/letter.txt"].into_iter();
    let letter = places.find(|it| root.path().join(it).exists()).unwrap();

    for (command, expected) in [
        (
            &["files", "get", "photos/film.bin", "-o", "-"][..],
            "film.bin",
        ),
        (&["files", "get", letter, "-o", "-"], letter),
        (
            &["query", "todo", "SELECT name, due FROM todo ORDER BY due"],
            "query.txt",
        ),
        (&["log", "read", "orders/7"], "log.txt"),
    ] {
        eventually(expected, || {
            (a.run(command).stdout == saved(expected)).then_some(())
        });
    }
}

/// Opens a folder that also has files, a view, an event log and a deleted value.
fn opens_with_files_and_views(archive: &str) -> Released {
    let released = opens_with_all_records(archive);
    shows_files_and_views(&released.a, &released.root);
    released.a.shows(&["history", "notes/n50"], "value 50");
    released
}

/// Opens a folder that also has a delta log, an erased prefix, a link token and tickets for leaves.
fn opens_with_deltas_and_tickets(archive: &str) -> Released {
    let released = opens_with_files_and_views(archive);
    let a = &released.a;

    a.ok(&["set", "rm", "k/long", "element-30-1", "--level", "local"]);
    assert_eq!(a.ok(&["get", "k/long"]).lines().count(), 298);
    a.shows(&["erase", "--list"], "gone/");
    a.refuses(&["put", "gone/x", "again"], 6, "erased");
    a.shows(&["token", "list"], "link notes/");
    a.shows(&["invite", "--list"], "fleet/{id}/");
    released
}

/// Opens a folder that also has a schema, a quota, a second mesh key and a history log.
fn opens_with_rules_and_history(archive: &str) -> Released {
    let released = opens_with_deltas_and_tickets(archive);
    let a = &released.a;
    has_rules_and_second_key(a, &released);

    // Overwritten values are in the log, and deleted values in records of their own.
    a.ok(&["undelete", "notes/n49", "--replace"]);
    assert_eq!(a.ok(&["get", "notes/n49"]), "value 49");
    a.ok(&["undelete", "past/x"]);
    assert_eq!(a.ok(&["get", "past/x"]), "first");
    released
}

/// Opens a folder that also has versions of a file, a consumer, and a ticket for a partial list.
fn opens_with_versions_and_consumer(archive: &str) {
    let released = opens_with_rules_and_history(archive);
    let a = &released.a;
    has_consumer_and_newer_rules(a);
    a.shows(&["invite", "--list"], "shops/3/");

    let saved = fs::read_to_string(released.root.path().join("versions.txt")).unwrap();
    let history = a.ok(&["history", "album/draft.txt", "--json"]);
    let versions = |text: &str| {
        let lines = text.lines().map(serde_json::from_str::<serde_json::Value>);
        Vec::from_iter(lines.map(|it| it.unwrap()["values"].take()))
    };
    assert_eq!(versions(&saved).len(), 2);
    assert_eq!(versions(&history), versions(&saved));
}

fn has_consumer_and_newer_rules(site: &Site) {
    let unread = site.ok(&[
        "log",
        "consume",
        "orders/",
        "--as",
        "collectors/billing",
        "--peek",
    ]);
    assert_eq!(unread.lines().count(), 1, "{unread}");
    assert!(unread.contains("unread"), "{unread}");

    site.refuses(
        &["update", "trees/oak", r#"{"parts":[{"parts":1}]}"#],
        6,
        "parts",
    );
    site.shows(&["quota", "list"], "teams/");
}

fn has_rules_and_second_key(site: &Site, released: &Released) {
    site.refuses(&["update", "shop/tea", r#"{"price":-1}"#], 6, "minimum");
    site.ok(&["update", "shop/tea", r#"{"price":4}"#, "--level", "local"]);

    let listed = site.json(&["quota", "list", "--json"]);
    let mut quotas = listed["quotas"].as_array().unwrap().iter();
    let quota = quotas.find(|it| it["prefix"] == "users/{sub}/").unwrap();
    assert_eq!(quota["bytes"], 1 << 30);
    site.until_shown(&["usage"], "users/ann/");

    let first = released.a.folder().join("mesh.key");
    let second = released.root.path().join("second.key");
    site.refuses(
        &["mesh-key", "check", first.to_str().unwrap()],
        6,
        "revoked",
    );
    site.shows(&["mesh-key", "check", second.to_str().unwrap()], "is valid");
}

fn accepts_readings(a: &Site, root: &tempfile::TempDir) {
    let ticket = fs::read_to_string(root.path().join("named-leaf-ticket")).unwrap();
    let address = &a.json(&["status", "--json"])["listen"][0];
    let options = Leaf::options().address(address.as_str().unwrap());
    let folder = a.path("till");
    let leaf = options.device("till").open_or_join(folder, ticket.trim());
    let leaf = leaf.unwrap();
    leaf.log("readings/till/air").append(7).unwrap();
    leaf.sync(PATIENCE).unwrap();
    assert_eq!(logged(a, "readings/till/air"), [7]);
}

fn restores_whole(released: &Released, backup: &str, mesh_key: &Path) -> Site {
    let path = |name| released.root.path().join(name).display().to_string();
    let key = mesh_key.to_str().unwrap();
    let site = Site::with(&["init", "--restore", &path(backup), "--mesh-key", key]);
    site.until_led();

    // Both hold the replicated state, so that a merge adds nothing twice.
    site.ok(&["restore", &path("backup.json.gz"), "--merge"]);

    // The backlog was written after the backups.
    let mut expected = released.expected.clone();
    expected.retain(|(key, _)| key != "late/l20");
    shows_values(&site, &expected);

    shows_files_and_views(&site, &released.root);
    site.shows(&["erase", "--list"], "gone/");
    site.shows(&["saga", "show", "order/7"], "Ship it?");
    accepts_readings(&site, &released.root);
    site
}

#[test]
#[ignore = "long"]
fn a_folder_of_0_4_0_opens_whole() {
    opens_with_versions_and_consumer("0.4.0-fjall.tar.gz");
    #[cfg(feature = "sled")]
    opens_with_versions_and_consumer("0.4.0-sled.tar.gz");
}

#[test]
#[ignore = "long"]
fn the_archive_and_the_backup_of_0_4_0_restore_the_mesh() {
    let released = unpack("0.4.0-fjall.tar.gz");
    let key = released.root.path().join("second.key");

    for backup in ["archive", "backup.json.gz"] {
        let site = restores_whole(&released, backup, &key);
        has_rules_and_second_key(&site, &released);
        has_consumer_and_newer_rules(&site);
    }
}

#[test]
#[ignore = "long"]
fn a_folder_of_0_3_0_opens_whole() {
    opens_with_rules_and_history("0.3.0-fjall.tar.gz");
    #[cfg(feature = "sled")]
    opens_with_rules_and_history("0.3.0-sled.tar.gz");
}

#[test]
#[ignore = "long"]
fn the_archive_and_the_backup_of_0_3_0_restore_the_mesh() {
    let released = unpack("0.3.0-fjall.tar.gz");
    let key = released.root.path().join("second.key");

    for backup in ["archive", "backup.json.gz"] {
        let site = restores_whole(&released, backup, &key);
        has_rules_and_second_key(&site, &released);
    }
}

#[test]
#[ignore = "long"]
fn a_folder_of_0_2_0_opens_whole() {
    opens_with_deltas_and_tickets("0.2.0-fjall.tar.gz");
    #[cfg(feature = "sled")]
    opens_with_deltas_and_tickets("0.2.0-sled.tar.gz");
}

#[test]
#[ignore = "long"]
fn the_archive_and_the_backup_of_0_2_0_restore_the_mesh() {
    let released = unpack("0.2.0-fjall.tar.gz");
    let key = released.a.folder().join("mesh.key");

    for backup in ["archive", "backup.json.gz"] {
        restores_whole(&released, backup, &key);
    }
}

#[test]
#[ignore = "long"]
fn a_folder_of_2a263308_opens_whole() {
    opens_with_files_and_views("2a263308-fjall.tar.gz");
}

#[test]
#[cfg(feature = "sled")]
#[ignore = "long"]
fn a_folder_of_2a263308_with_the_other_engine_opens_whole() {
    opens_with_files_and_views("2a263308-sled.tar.gz");
}

#[test]
#[ignore = "long"]
fn a_folder_of_63929f4b_opens_with_its_record() {
    let mut released = unpack("63929f4b-fjall.tar.gz");
    stayed_here(&released.a.folder());
    any_ports(&released.a.folder());
    released.a.up();
    shows_all(&released);
    let (a, patch) = (&released.a, r#"{"place":{"room":7}}"#);
    a.ok(&["update", "records/roof", patch, "--merge"]);
    assert_eq!(
        a.ok(&["get", "records/roof", "--siblings"]).trim_end(),
        r#"{"done":true,"place":{"floor":2,"room":7},"tags":["a"],"title":"roof"}"#
    );
}

#[test]
#[ignore = "long"]
fn a_folder_of_0_2_0_dev_opens_whole() {
    opens_with_all_records("0.2.0-dev-fjall.tar.gz");
}

#[test]
#[cfg(feature = "sled")]
#[ignore = "long"]
fn a_folder_of_0_2_0_dev_with_the_other_engine_opens_whole() {
    opens_with_all_records("0.2.0-dev-sled.tar.gz");
}

/// An unpacked folder may be one of two copies. So the node sets its state of the strong group
/// aside until an operator confirms it.
#[test]
fn a_copy_of_an_old_folder_keeps_its_strong_keys_until_it_is_told_that_it_is_the_newest() {
    let mut released = unpack("0.1.0-fjall.tar.gz");
    any_ports(&released.a.folder());
    released.a.up();
    let a = &released.a;
    a.shows(&["strong", "status"], "strong resume --yes");
    assert_ne!(a.fails(&["get", "bank/alice", "--timeout", "300ms"]).0, 0);
    assert_eq!(a.fails(&["strong", "resume"]).0, 6);
    a.ok(&["strong", "resume", "--yes"]);
    assert_eq!(a.ok(&["get", "bank/alice"]).trim_end(), "70");
    let status = a.ok(&["strong", "status"]);
    assert!(!status.contains("resume"), "{status}");
}
