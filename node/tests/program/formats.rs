//! Tests that backups state the number of their format, and that readers obey it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use meshwork_test_formats::Sample;
use serde_json::{Map, Value as Json};

use crate::archive::{fails, ok};
use crate::site::Site;

#[test]
fn the_lines_of_a_backup_file_change_only_with_its_number() {
    // A restore keeps the dots and times of all writes, so each run saves the same states.
    let site = Site::voter();
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/0.3.0-fjall.tar.gz");
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(released).arg("backup.json.gz");
    assert!(tar.current_dir(&site.root).status().unwrap().success());
    ok(&site, "restore backup.json.gz");

    let saved = ok(&site, "backup -");
    let parse = |line| serde_json::from_str::<Map<String, Json>>(line).unwrap();
    let version = &parse(saved.lines().next().unwrap())["version"];
    assert_ne!(version, 1, "release 0.2.0 would count these values twice");

    let keys = [
        "k/counter",
        "k/set",
        "k/map",
        "later/x",
        "notes/paper",
        "records/roof",
        "tasks/x",
    ];
    let mut sample = Sample::new("backup_files", version);
    for key in keys {
        let line = saved
            .lines()
            .find(|it| parse(it).get("key").is_some_and(|it| it == key));
        sample = sample.text(key, line.unwrap());
    }

    // The values of the other lines depend on the mesh and on the time.
    let fields: BTreeSet<String> = saved.lines().flat_map(parse).map(|it| it.0).collect();
    sample
        .text("fields", &Vec::from_iter(fields).join(" "))
        .check();
}

#[test]
fn an_archive_of_a_later_format_is_neither_read_nor_written() {
    let site = Site::founded("one");
    ok(&site, "put notes/a then");
    ok(&site, "backup --to archive");
    ok(&site, "put notes/a now");

    let owners = site.root.path().join("archive/owner");
    let entries = fs::read_dir(&owners).unwrap().map(Result::unwrap);
    let owner = entries.min_by_key(fs::DirEntry::file_name).unwrap();
    let later = format!("9{}", owner.file_name().display());
    fs::rename(owner.path(), owners.join(later)).unwrap();

    for line in [
        "restore archive",
        "backup --list archive",
        "backup --to archive",
    ] {
        fails(&site, line, 6, "the format of a later release");
    }
    assert_eq!(ok(&site, "get notes/a").trim(), "now");
}
