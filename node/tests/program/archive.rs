//! Tests archives: `meshwork backup --to` and `meshwork restore --from`.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Output, Stdio};
use std::time::{Duration, Instant, SystemTime};

use age::secrecy::ExposeSecret;
use serde_json::Value as Json;

use crate::site::{Site, eventually, kill};

/// A process that ends with the test.
pub(crate) struct Background(pub(crate) Child);

impl Drop for Background {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Runs a command line, in which paths are relative to the site.
fn output(site: &Site, line: &str) -> Output {
    let mut command = site.command(&Vec::from_iter(line.split(' ')));
    command.current_dir(site.root.path()).output().unwrap()
}

pub(crate) fn ok(site: &Site, line: &str) -> String {
    let output = output(site, line);
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub(crate) fn fails(site: &Site, line: &str, code: i32, text: &str) {
    let output = output(site, line);
    let is_named = String::from_utf8_lossy(&output.stderr).contains(text);
    assert!(
        output.status.code() == Some(code) && is_named,
        "{line}: {output:?}"
    );
}

pub(crate) fn start(site: &Site, line: &str) -> Background {
    let mut command = site.command(&Vec::from_iter(line.split(' ')));
    Background(
        command
            .current_dir(site.root.path())
            .stdout(Stdio::null())
            .spawn()
            .unwrap(),
    )
}

/// Creates a file that cannot be compressed.
fn noise(site: &Site, name: &str, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    getrandom::fill(&mut bytes).unwrap();
    fs::write(site.root.path().join(name), &bytes).unwrap();
    bytes
}

pub(crate) fn put_photo(site: &Site, length: usize) -> Vec<u8> {
    let bytes = noise(site, "photo", length);
    ok(site, "files put photos/ photo");
    bytes
}

pub(crate) fn photo(site: &Site) -> Vec<u8> {
    output(site, "files get photos/photo -o -").stdout
}

fn status(site: &Site) -> Json {
    site.json(&["status", "--json"])["archives"][0].clone()
}

/// Waits until the node reports that the archive has all earlier writes.
pub(crate) fn until_saved(site: &Site) {
    let written = Instant::now();
    eventually("the archive has the writes", || {
        let (waited, status) = (written.elapsed(), status(site));
        let lag = Duration::from_millis(status["lag_ms"].as_u64()? + 100);
        (status["problem"].is_null() && lag < waited).then_some(())
    });
}

fn path(site: &Site) -> PathBuf {
    site.root.path().join("nas")
}

fn objects(site: &Site, folder: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(path(site).join(folder)).unwrap();
    let mut paths: Vec<_> = entries.map(|it| it.unwrap().path()).collect();
    paths.sort();
    paths
}

fn now() -> String {
    humantime::format_rfc3339_millis(SystemTime::now()).to_string()
}

#[test]
fn a_further_run_adds_the_difference_and_each_state_can_be_restored() {
    let site = Site::voter();
    ok(&site, "namespace create config --strong");
    for key in ["notes/long", "config/a", "config/b", "config/c"] {
        noise(
            &site,
            "value",
            if key == "notes/long" { 200_000 } else { 50_000 },
        );
        ok(&site, &format!("put {key} --file value"));
    }
    let bytes = put_photo(&site, 5 << 20);
    ok(&site, "put notes/a first");
    ok(&site, "backup --to nas");
    let between = now();
    ok(&site, "put notes/a second");
    ok(&site, "put config/a1 on");
    let report: Json = serde_json::from_str(&ok(&site, "backup --to nas --json")).unwrap();
    assert!(
        report["added_bytes"].as_u64().unwrap() < 120_000,
        "{report}"
    );
    ok(
        &site,
        &format!("restore --from nas --at {between} notes/ --yes"),
    );
    assert_eq!(ok(&site, "get notes/a"), "first");
    fails(&site, "restore --from nas --at 1h", 4, "goes back only to");

    let (other, nas) = (Site::voter(), path(&site));
    fails(
        &other,
        &format!("backup --to {}", nas.display()),
        6,
        "another mesh",
    );
    let report = other.json(&["restore", "--from", nas.to_str().unwrap(), "--json"]);
    assert_eq!(report["content_bytes"], 5 << 20);
    assert_eq!(ok(&other, "get notes/a"), "second");
    assert_eq!(ok(&other, "get config/a1"), "on");
    assert!(photo(&other) == bytes);
}

#[test]
fn damage_changes_nothing_and_a_further_backup_replaces_lost_objects() {
    let site = Site::founded("one");
    put_photo(&site, 100_000);
    ok(&site, "put notes/a saved");
    ok(&site, "backup --to nas");
    ok(&site, "put notes/a later");
    for object in ["snapshots", "segments", "contents"]
        .iter()
        .flat_map(|it| objects(&site, it))
    {
        let intact = fs::read(&object).unwrap();
        fs::write(&object, &intact[1..]).unwrap();
        fails(&site, "restore --from nas --yes", 6, "is damaged");
        assert_eq!(ok(&site, "get notes/a"), "later");
        fs::write(&object, intact).unwrap();
    }
    fs::write(path(&site).join("owner/Thumbs.db"), "foreign").unwrap();
    fs::write(&objects(&site, "contents")[0], "cut off").unwrap();
    ok(&site, "backup --to nas");
    ok(&site, "restore --from nas");
    for object in ["segments", "contents"]
        .iter()
        .flat_map(|it| objects(&site, it))
    {
        fs::remove_file(object).unwrap();
    }
    fails(&site, "restore --from nas", 6, "--partial");
    ok(&site, "backup --to nas");
    ok(&site, "restore --from nas");
    assert_eq!(objects(&site, "contents").len(), 1);

    fails(&site, "backup --to unmounted/nas", 1, "cannot be created");
    fails(&site, "backup --to ftp://nas", 2, "s3://");
    fails(&site, "backup file.json --follow", 2, "--follow");
    fs::remove_dir_all(path(&site).join("owner")).unwrap();
    fails(&site, "backup --to nas", 6, "is not an archive");
}

#[test]
fn retention_waits_for_other_writers_and_keeps_the_last_complete_snapshot() {
    let mut site = Site::founded("one");
    put_photo(&site, 100_000);
    ok(&site, "backup --to nas");
    put_photo(&site, 100_001);
    let lock = File::create(path(&site).join("locks/write-1")).unwrap();
    ok(&site, "backup --to nas --keep 0s --yes");
    assert_eq!(objects(&site, "contents").len(), 2);
    lock.set_modified(SystemTime::now() - Duration::from_secs(61))
        .unwrap();
    ok(&site, "backup --to nas --keep 0s --yes");
    assert_eq!(objects(&site, "contents").len(), 1);

    let bytes = put_photo(&site, 100_002);
    for mut writer in [(); 3].map(|()| start(&site, "backup --to nas --keep 0s --yes")) {
        assert!(writer.0.wait().unwrap().success());
    }
    let complete = now();
    put_photo(&site, 100_003);
    site.stop();
    fs::remove_dir_all(site.folder().join("content")).unwrap();
    site.up();
    for _ in 0..2 {
        fails(&site, "backup --to nas --keep 0s --yes", 9, "photos/photo");
    }
    ok(&site, &format!("restore --from nas --at {complete} --yes"));
    assert!(photo(&site) == bytes);
}

#[test]
#[expect(deprecated, reason = "`age-keygen` creates X25519 keys by default")]
fn a_node_follows_by_its_settings_and_saves_its_last_writes() {
    let mut site = Site::voter();
    ok(&site, "namespace create config --strong");
    ok(&site, "incr stock/tea 10");
    site.stop();
    let (identity, nas) = (age::x25519::Identity::generate(), path(&site));
    let settings = format!(
        "backup_to = {nas:?}\nbackup_encrypt_to = [\n  '{}',\n] # Büro\n",
        identity.to_public()
    );
    let file = site.folder().join("settings.toml");
    fs::write(&file, settings + &fs::read_to_string(&file).unwrap()).unwrap();
    // Commands that change other settings keep these.
    meshwork::Settings::read(&site.folder())
        .unwrap()
        .write(&site.folder())
        .unwrap();
    site.up();
    until_saved(&site);
    site.shows(&["status"], "s behind");
    fails(&site, "backup --to nas", 6, "--encrypt-to");
    let bytes = put_photo(&site, 100_000);
    ok(&site, "incr stock/tea 1");
    ok(&site, "put config/mode on");
    assert!(site.stop().success());
    for object in ["segments", "logs", "contents"]
        .iter()
        .flat_map(|it| objects(&site, it))
    {
        assert!(fs::read(object).unwrap().starts_with(b"age-encryption"));
    }

    let other = Site::voter();
    fs::write(
        other.root.path().join("key"),
        identity.to_string().expose_secret(),
    )
    .unwrap();
    let restore = format!("restore --from {}", nas.display());
    fails(&other, &restore, 6, "--identity");
    ok(&other, &format!("{restore} --identity key"));
    assert_eq!(ok(&other, "get stock/tea"), "11\n");
    assert_eq!(ok(&other, "get config/mode"), "on");
    assert!(photo(&other) == bytes);
}

#[test]
#[ignore = "long"]
fn a_follower_outlasts_an_outage_and_pruning_and_its_log_is_checked() {
    let site = Site::founded("one");
    let mut follower = start(&site, "backup --to nas --follow --keep 30d");
    until_saved(&site);
    let away = site.root.path().join("away");
    fs::rename(path(&site), &away).unwrap();
    ok(&site, "put notes/a first");
    eventually("the node shows the problem", || {
        status(&site)["problem"].as_str().map(drop)
    });
    site.shows(&["doctor"], "cannot be written");
    fs::rename(away, path(&site)).unwrap();
    until_saved(&site);
    let between = now();
    for _ in 0..2 {
        ok(&site, "backup --to nas --keep 0s --yes");
    }
    ok(&site, "put notes/a second");
    kill("-INT", &follower.0.id().to_string());
    assert!(follower.0.wait().unwrap().success());
    let lag = status(&site)["lag_ms"].as_u64();

    ok(&site, &format!("restore --from nas --at {between} --yes"));
    assert_eq!(ok(&site, "get notes/a"), "first");
    fs::remove_file(&objects(&site, "logs")[0]).unwrap();
    fails(&site, "restore --from nas", 6, "is missing");
    fails(&site, "restore --from nas --partial --yes", 9, "is missing");
    assert_eq!(ok(&site, "get notes/a"), "second");
    assert!(status(&site)["lag_ms"].as_u64() > lag);
}

#[test]
#[ignore = "long"]
fn a_server_that_was_restored_after_a_fire_continues_the_archive() {
    let mut burnt = Site::founded("one");
    ok(&burnt, "incr stock/tea 10");
    let follower = start(&burnt, "backup --to nas --follow");
    until_saved(&burnt);
    ok(&burnt, "incr stock/tea 1");
    until_saved(&burnt);
    drop(follower);
    burnt.kill();
    let [nas, key] =
        [path(&burnt), burnt.folder().join("mesh.key")].map(|it| it.display().to_string());
    let site = Site::with(&["init", "--restore", &nas, "--mesh-key", &key]);
    assert_eq!(ok(&site, "get stock/tea"), "11\n");
    ok(&site, "incr stock/tea 1");
    ok(&site, &format!("backup --to {nas}"));
    assert_eq!(ok(&site, &format!("restore --from {nas} --dry-run")), "");
    ok(&site, &format!("restore --from {nas} --drill"));
}

#[test]
#[ignore = "long"]
fn a_log_without_its_snapshot_is_restored_and_its_erasure_holds() {
    let site = Site::founded("one");
    ok(&site, "put users/ann secret");
    ok(&site, "backup --to nas");
    let follower = start(&site, "backup --to nas --follow");
    until_saved(&site);
    ok(&site, "put notes/a later");
    ok(&site, "erase users/ --yes");
    until_saved(&site);
    drop(follower);
    fs::remove_file(objects(&site, "snapshots").last().unwrap()).unwrap();
    let [nas, key] =
        [path(&site), site.folder().join("mesh.key")].map(|it| it.display().to_string());
    let mut new = Site::empty();
    let restored = new.set_up(&["init", "--restore", &nas, "--mesh-key", &key]);
    assert_eq!(restored.status.code(), Some(9), "{restored:?}");
    drop(site);
    new.up();
    assert_eq!(ok(&new, "get notes/a"), "later");
    assert!(!output(&new, "get users/ann").status.success());
}

/// Returns a stopped copy of a node. The archive does not rely on the marker of the folder.
fn clone_of(site: &Site) -> Site {
    let clone = Site::empty();
    site.signal("-STOP");
    crate::site::copy_folder(&site.folder(), &clone.folder());
    site.signal("-CONT");
    clone
}

/// Returns a node that follows into its archive.
fn following() -> Site {
    let mut site = Site::founded("one");
    site.stop();
    let file = site.folder().join("settings.toml");
    let settings = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("backup_to = {:?}\n{settings}", path(&site))).unwrap();
    site.up();
    until_saved(&site);
    site
}

#[test]
#[ignore = "long"]
fn no_copy_of_a_node_overwrites_its_archive_until_it_takes_over() {
    let mut site = following();
    let nas = path(&site);
    let mut clone = clone_of(&site);
    fails(&clone, "up", 6, "this node is a clone");
    // A crash is no copy.
    site.kill();
    site.up();
    ok(&site, "put orders/real 1");
    until_saved(&site);
    site.stop();

    clone.up();
    ok(&clone, "put orders/test 1");
    clone.until_shown(&["status"], "was cloned or rolled back");
    let nas = nas.display();
    fails(&clone, &format!("backup --to {nas}"), 6, "--take-over");
    let other = Site::founded("other");
    ok(&other, &format!("restore --from {nas}"));
    assert_eq!(ok(&other, "ls orders/"), "orders/real\n");

    ok(&clone, &format!("restore --from {nas} --merge"));
    assert_eq!(ok(&clone, "ls orders/"), "orders/real\norders/test\n");
    ok(&clone, &format!("backup --to {nas} --take-over"));
    until_saved(&clone);
    clone.stop();
    site.up();
    site.until_shown(&["status"], "was cloned or rolled back");
}

#[test]
#[ignore = "long"]
fn an_original_that_hears_of_its_clone_late_takes_the_archive_back() {
    let mut site = following();
    ok(&site, "put orders/real 1");
    until_saved(&site);

    // The clone gets no answer, and continues the archive.
    let mut clone = clone_of(&site);
    site.signal("-STOP");
    clone.up();
    ok(&clone, "put orders/test 1");
    until_saved(&clone);
    let snapshots = objects(&site, "snapshots").len();

    // The original is idle, so no write of its own reveals the clone.
    site.signal("-CONT");
    eventually("the original saves a snapshot", || {
        (objects(&site, "snapshots").len() > snapshots).then_some(())
    });
    ok(&clone, "put orders/later 1");
    clone.until_shown(&["status"], "was cloned or rolled back");
    let nas = path(&site).display().to_string();
    let other = Site::founded("other");
    ok(&other, &format!("restore --from {nas}"));
    assert_eq!(ok(&other, "ls orders/"), "orders/real\n");

    // The decision of an operator stands.
    ok(&clone, &format!("backup --to {nas} --take-over"));
    ok(&site, "put orders/last 1");
    site.until_shown(&["status"], "was cloned or rolled back");
    until_saved(&clone);
    site.kill();
}

#[test]
#[ignore = "long"]
fn a_follower_reports_and_replaces_deleted_contents() {
    let site = Site::founded("one");
    let _follower = start(&site, "backup --to nas --follow");
    until_saved(&site);
    let bytes = put_photo(&site, 2 << 20);
    until_saved(&site);

    let parts = objects(&site, "contents");
    assert!(!parts.is_empty());
    parts.iter().for_each(|it| fs::remove_file(it).unwrap());
    crate::site::within(Duration::from_secs(90), "the parts return", || {
        (objects(&site, "contents") == parts).then_some(())
    });
    until_saved(&site);

    let other = Site::founded("other");
    ok(&other, &format!("restore --from {}", path(&site).display()));
    assert_eq!(photo(&other), bytes);
}

#[test]
#[ignore = "long"]
fn a_follower_replaces_deleted_segments() {
    let site = Site::founded("one");
    ok(&site, "put notes/a saved");
    let _follower = start(&site, "backup --to nas --follow");
    until_saved(&site);

    for segment in objects(&site, "segments") {
        fs::remove_file(segment).unwrap();
    }
    crate::site::within(Duration::from_secs(90), "a further snapshot", || {
        (objects(&site, "snapshots").len() > 1).then_some(())
    });
    ok(&site, "restore --from nas notes/a");
}

#[test]
#[ignore = "long"]
fn a_follower_replaces_a_log_that_has_lost_a_segment() {
    let site = Site::founded("one");
    let _follower = start(&site, "backup --to nas --follow");
    until_saved(&site);
    ok(&site, "put notes/a saved");
    until_saved(&site);
    fs::remove_file(objects(&site, "logs").last().unwrap()).unwrap();
    crate::site::within(Duration::from_secs(90), "a further snapshot", || {
        (objects(&site, "snapshots").len() > 1).then_some(())
    });
    ok(&site, "restore --from nas notes/a");
}

#[test]
#[ignore = "long"]
fn a_restored_mesh_and_its_running_original_are_never_joined() {
    let mut site = Site::voter();
    ok(&site, "put notes/a real");
    ok(&site, "backup --to nas");
    site.stop();
    let [nas, key] =
        [path(&site), site.folder().join("mesh.key")].map(|it| it.display().to_string());
    let mut test = Site::with(&["init", "--restore", &nas, "--mesh-key", &key]);
    ok(&test, "del notes/a");
    ok(&test, &format!("backup --to {nas}"));
    test.stop();
    site.up();
    site.until_led();
    ok(&site, "backup --to nas");
    ok(&site, "restore --from nas notes/a");
    let id = site.json(&["status", "--json"])["id"].take();
    site.stop();
    test.up();
    test.until_led();
    ok(&test, &format!("backup --to {nas}"));
    let advice = "original mesh instead, add --follower";
    fails(&site, "restore --from nas --drill", 9, advice);
    assert!(
        ok(
            &site,
            &format!(
                "restore --from nas --drill --follower {}",
                id.as_str().unwrap()
            )
        )
        .contains("Restored 1 key")
    );
}
