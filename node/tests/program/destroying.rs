//! Commands that destroy show their loss first, and a backup gives up no protection unasked.

use std::fs;
use std::path::PathBuf;

use serde_json::Value as Json;

use crate::archive::{fails, ok, start, until_saved};
use crate::site::{Site, eventually};

const DAY_MS: u64 = 24 * 3_600_000;

fn objects(site: &Site, folder: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(site.root.path().join("nas").join(folder)).unwrap();
    let mut paths = Vec::from_iter(entries.map(|it| it.unwrap().path()));
    paths.sort();
    paths
}

/// Writes a snapshot of each age in days, the oldest first.
fn save_old_snapshots(site: &Site, options: &str, ages: &[u64]) {
    for age in ages {
        ok(site, &format!("put notes/a {age}"));
        ok(site, format!("backup --to nas {options}").trim());
    }

    for (file, age) in objects(site, "snapshots").iter().zip(ages) {
        let name = file.file_name().unwrap().to_str().unwrap();
        let mut parts = Vec::from_iter(name.split('-').map(str::to_owned));
        for time in &mut parts[1..3] {
            *time = (time.parse::<u64>().unwrap() - age * DAY_MS).to_string();
        }

        // The checksum of an object covers its path.
        let path = format!("snapshots/{}", parts.join("-"));
        let mut bytes = fs::read(file).unwrap();
        bytes.truncate(bytes.len() - blake3::OUT_LEN);
        let checksum = blake3::keyed_hash(blake3::hash(path.as_bytes()).as_bytes(), &bytes);
        bytes.extend(checksum.as_bytes());

        fs::remove_file(file).unwrap();
        fs::write(site.root.path().join("nas").join(path), bytes).unwrap();
    }
}

/// Gives the archive the form that release 0.4.0 has written.
fn remove_retention(site: &Site) {
    for file in objects(site, "owner") {
        if file
            .file_name()
            .unwrap()
            .to_str()
            .unwrap()
            .starts_with("keep-")
        {
            fs::remove_file(file).unwrap();
        }
    }
}

fn retention_days(site: &Site) -> Option<u64> {
    let listed: Json = serde_json::from_str(&ok(site, "backup --list nas --json")).unwrap();
    listed["keep_ms"].as_u64().map(|it| it / DAY_MS)
}

fn value_at(site: &Site, days_ago: u64) -> String {
    ok(site, &format!("restore --from nas --at {days_ago}d --yes"));
    ok(site, "get notes/a")
}

fn restart_with(site: &mut Site, settings: &str) {
    site.stop();
    let file = site.folder().join("settings.toml");
    let present = fs::read_to_string(&file).unwrap();
    let others = present.lines().filter(|it| !it.starts_with("backup_"));
    let others = Vec::from_iter(others).join("\n");

    let nas = site.path("nas");
    fs::write(file, format!("backup_to = {nas:?}\n{settings}\n{others}\n")).unwrap();
    site.up();
}

#[test]
fn only_a_confirmed_keep_shortens_the_retention() {
    let site = Site::founded("one");
    save_old_snapshots(&site, "--keep 365d", &[200, 120, 60]);

    ok(&site, "backup --to nas");
    assert_eq!(value_at(&site, 199), "200");

    // The backup is saved although the question stays open.
    fails(&site, "backup --to nas --keep 30d", 2, "delete 2 snapshots");
    assert_eq!(objects(&site, "snapshots").len(), 5);
    assert_eq!(retention_days(&site), Some(365));

    ok(&site, "backup --to nas --keep 30d --yes");
    fails(
        &site,
        "restore --from nas --at 100d",
        4,
        "goes back only to",
    );
    assert_eq!(value_at(&site, 30), "60");

    // Neither of these deletes a snapshot.
    for days in [90, 40] {
        ok(&site, &format!("backup --to nas --keep {days}d"));
        assert_eq!(retention_days(&site), Some(days));
    }
}

#[test]
fn a_follower_lengthens_the_retention_and_never_shortens_it() {
    let mut site = Site::founded("one");
    save_old_snapshots(&site, "", &[200, 120]);
    assert_eq!(retention_days(&site), Some(30));

    restart_with(&mut site, "backup_keep = '365d'");
    until_saved(&site);
    assert_eq!(retention_days(&site), Some(365));

    restart_with(&mut site, "backup_keep = '7d'");
    until_saved(&site);
    site.shows(&["doctor"], "--keep '7days'");
    ok(&site, "backup --to nas");
    assert_eq!(value_at(&site, 199), "200");
}

#[test]
fn an_unknown_retention_deletes_nothing() {
    let site = Site::founded("one");
    save_old_snapshots(&site, "", &[200, 120, 60]);
    remove_retention(&site);

    fails(&site, "backup --to nas", 0, "no stored retention");
    fails(&site, "backup --to nas --keep 30d", 2, "delete 2 snapshots");
    let _follower = start(&site, "backup --to nas --follow --keep 30d");
    until_saved(&site);
    site.shows(&["status"], "no stored retention");
    assert_eq!(retention_days(&site), None);
    assert_eq!(value_at(&site, 199), "200");

    // The archive has no state beyond this time, so it takes the retention of its former writer.
    ok(&site, "backup --to nas --keep 365d");
    assert_eq!(retention_days(&site), Some(365));
}

#[test]
fn a_restore_asks_only_before_it_replaces_later_changes() {
    let site = Site::voter();
    ok(&site, "namespace create bank --strong");
    ok(&site, "namespace set notes --history 1d");
    let keys = ["notes/a", "notes/b", "bank/a", "bank/b"];
    for key in keys {
        ok(&site, &format!("put {key} saved"));
    }
    ok(&site, "backup saved");

    for line in [
        "del notes/b",
        "del bank/b",
        "put notes/new 1",
        "put notes/a saved",
    ] {
        ok(&site, line);
    }
    assert!(ok(&site, "restore saved").contains("Restored 2 keys"));

    for line in ["put notes/a later", "put bank/a later", "del notes/b"] {
        ok(&site, line);
    }
    fails(&site, "restore saved", 2, "2 keys:\n  bank/a\n  notes/a\n");
    fails(&site, "restore saved notes/", 2, "1 key:\n  notes/a\n");
    ok(&site, "restore saved --merge");
    assert_eq!(ok(&site, "get notes/a"), "later");
    fails(&site, "get notes/b", 4, "");

    ok(&site, "restore saved --yes");
    for key in keys {
        assert_eq!(ok(&site, &format!("get {key}")), "saved");
    }

    ok(&site, "namespace set notes --history 90d");
    fails(&site, "restore saved", 2, "the settings of notes");
}

#[test]
fn a_restore_brings_schemas_and_quotas() {
    let site = Site::founded("one");
    let schema = r#"{"properties": {"price": {"minimum": 0}}}"#;
    fs::write(site.path("schema"), schema).unwrap();
    for line in [
        // These keys break both rules, and still belong to the backup.
        r#"put shop/ann/1 {"price":-1}"#,
        r#"put shop/ann/2 {"price":1}"#,
        "schema set shop/*/ schema",
        "schema set other/ schema",
        "quota set shop/*/ --keys 1",
        "backup whole",
        "backup part shop/",
        "backup --to nas",
    ] {
        ok(&site, line);
    }
    let has_rules = |site: &Site| {
        site.until_shown(&["schema", "show"], "shop/*/");
        fails(site, r#"put shop/bob/1 {"price":-1}"#, 6, "minimum");
        assert_eq!(
            site.json(&["quota", "list", "--json"])["quotas"][0]["keys"],
            1
        );
        assert_eq!(ok(site, "ls shop/ann/").lines().count(), 2);
    };

    for (source, selection, is_whole) in [
        ("whole", "", true),
        ("part", "", false),
        ("nas", "shop/", false),
    ] {
        let other = Site::founded("two");
        ok(
            &other,
            format!("restore {} {selection}", site.path(source)).trim(),
        );
        has_rules(&other);
        assert_eq!(ok(&other, "schema show").contains("other/"), is_whole);
    }

    ok(&site, "schema remove shop/*/");
    ok(&site, "quota set shop/*/ --keys 5");
    fails(&site, "restore whole", 2, "the settings of shop/");
    ok(&site, "restore whole --yes");
    has_rules(&site);
}

#[test]
fn an_encrypted_node_writes_a_plain_backup_only_on_request() {
    let mut site = Site::empty();
    site.variables
        .push(("MESHWORK_KEY_COMMAND", "printf %064d 7".into()));
    let set_up = site.set_up(&["init", "--mesh", "home", "--voter"]);
    assert!(set_up.status.success(), "{set_up:?}");
    site.up();
    site.until_led();
    ok(&site, "put notes/a secret");

    let lines = [
        "backup file",
        "backup -",
        "strong backup strong",
        "backup --to disk",
    ];
    for line in lines.into_iter().chain(["backup --to disk --follow"]) {
        fails(&site, line, 2, "--plain");
    }
    restart_with(&mut site, "");
    site.until_shown(&["status"], "backup_plain");
    site.shows(&["doctor"], "backup_plain");
    for name in ["file", "strong", "disk", "nas"] {
        assert!(!site.root.path().join(name).exists(), "{name}");
    }

    restart_with(&mut site, "backup_plain = true");
    until_saved(&site);
    for line in lines {
        ok(&site, &format!("{line} --plain"));
    }
}

#[test]
fn a_file_with_the_ending_of_age_is_not_written_plain() {
    let site = Site::founded("one");
    fails(&site, "backup home.gz.age", 2, "--encrypt-to");
    assert!(!site.root.path().join("home.gz.age").exists());
}

#[test]
fn a_script_sees_each_loss_and_has_to_confirm_it() {
    let site = Site::voter();
    ok(&site, "namespace set empty --history 0 --expires 1h");
    for line in [
        "put notes/a first",
        "put notes/a second",
        "put gone/a 1",
        "del gone/a",
    ] {
        ok(&site, line);
    }
    ok(&site, "namespace set notes --history 1year");

    ok(&site, "queue push mail letter");
    let worker = start(&site, "queue work mail --attempts 1 -- false");
    site.until_shown(&["queue", "show", "mail"], "1 failed");
    drop(worker);

    let album = site.root.path().join("album");
    let trashed = album.join(".meshwork/trash/2027-01-01/photo");
    fs::create_dir_all(trashed.parent().unwrap()).unwrap();
    fs::write(&trashed, "pixels").unwrap();
    fails(
        &site,
        "folder trash album/2026 --empty --yes",
        2,
        "whole trash",
    );

    let commands = [
        ("history notes/a --purge", "1 earlier value"),
        ("namespace set notes --history usual", "instead of 1year"),
        ("namespace set gone --history 0", "instead of 30days"),
        ("namespace set notes --expires 1h", "deleted 1h later"),
        ("queue drop mail 1", "letter"),
        ("folder trash album --empty", "photo"),
        ("erase notes/", "1 key now"),
    ];
    for (line, loss) in commands {
        // The second run finds the same loss, so the first has changed nothing.
        fails(&site, line, 2, loss);
        fails(&site, line, 2, loss);
        ok(&site, &format!("{line} --yes"));
    }
    assert!(!trashed.exists());
    eventually("the key is erased", || {
        (!site.run(&["get", "notes/a"]).status.success()).then_some(())
    });

    fails(&site, "leave", 2, "--yes");
}
