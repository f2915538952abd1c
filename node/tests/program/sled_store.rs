//! Nodes with the engine `sled`, and the check and salvage of its files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use meshwork::internals::store::{
    EngineKind, OpenStore, Outcome, StoreConfig, check_store, salvage_store,
};
use meshwork_sync::{Batch, Space};

use crate::site::{Site, copy_folder};

type Contents = BTreeMap<Vec<u8>, Vec<u8>>;
type Damage = fn(&mut Vec<u8>);

fn config() -> StoreConfig {
    StoreConfig {
        engine: EngineKind::Sled,
        ..StoreConfig::default()
    }
}

/// Opens a store, commits some batches, and returns its records as `sled` reads them.
fn commit(folder: &Path, batches: impl IntoIterator<Item = Batch>) -> Contents {
    let (sender, outcomes) = std::sync::mpsc::sync_channel(1);
    let report = move |outcome| sender.send(outcome).unwrap();
    let (store, committer) = OpenStore::open(folder, config(), report).unwrap();
    for (id, batch) in (1..).zip(batches) {
        committer.submit(id, batch).unwrap();
        assert_eq!(outcomes.recv().unwrap(), Outcome::Stored { id });
    }
    let records = store.scan(Space::Objects, b"", None, usize::MAX).unwrap();
    committer.close().unwrap();
    records.into_iter().collect()
}

/// Splits and merges pages, reuses segments, and writes blobs, before and after a snapshot.
fn fill(folder: &Path) -> Contents {
    let batch = |round: usize| {
        let mut batch = Batch::default();
        for number in (0..100).map(|it| (round * 100 + it) * 7 % 1_000) {
            let key = format!("key/{number:04}").into_bytes();
            let count = if number == 900 { 50_000 } else { 100 };
            match round >= 30 && (200..500).contains(&number) {
                true => batch.delete(Space::Objects, key),
                false => batch.put(
                    Space::Objects,
                    key,
                    format!("{round:04}").repeat(count).into_bytes(),
                ),
            }
        }
        batch
    };
    commit(folder, (0..35).map(batch));
    commit(folder, (35..40).map(batch))
}

fn files(folder: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = ["sled", "sled/blobs"].map(|it| fs::read_dir(folder.join(it)).unwrap());
    let paths = entries.into_iter().flatten().map(|it| it.unwrap().path());
    let prefix = format!("{}/sled/{prefix}", folder.display());
    paths
        .filter(|it| it.is_file() && it.to_str().unwrap().starts_with(&prefix))
        .collect()
}

fn damage(folder: &Path, prefix: &str, change: Damage) {
    for path in files(folder, prefix) {
        let mut bytes = fs::read(&path).unwrap();
        change(&mut bytes);
        fs::write(path, bytes).unwrap();
    }
}

fn flip_every(bytes: &mut [u8], first: usize, step: usize) {
    bytes
        .iter_mut()
        .skip(first)
        .step_by(step)
        .for_each(|it| *it ^= 4);
}

#[test]
#[ignore = "long"]
fn damage_is_found_and_costs_only_the_records_near_it() {
    let root = tempfile::tempdir().unwrap();
    let original = root.path().join("original");
    let written = fill(&original);
    let remains = check_store(&original).unwrap();
    assert!(remains.is_whole() && remains.sound == 700, "{remains:?}");
    let cases: [(&str, Damage, usize); 7] = [
        ("conf", |it| it.fill(7), 0),
        ("snap.", |it| it.truncate(30), 0),
        ("db", |it| flip_every(it, 9, 512 << 10), 0),
        ("db", |it| flip_every(it, 3_000, 512 << 10), 50),
        ("db", |it| it.truncate(100_000), 700),
        ("blobs/", |it| flip_every(it, 100_000, 1 << 20), 1),
        ("blobs/", Vec::clear, 30),
    ];
    for (case, (file, change, lost_max)) in cases.into_iter().enumerate() {
        let folder = root.path().join(case.to_string());
        copy_folder(&original, &folder);
        damage(&folder, file, change);
        let log = fs::read(folder.join("sled/db")).unwrap();
        assert!(
            OpenStore::open(&folder, config(), drop).is_err(),
            "case {case}"
        );
        assert!(!check_store(&folder).unwrap().is_whole(), "case {case}");
        let aside = salvage_store(&folder).unwrap().set_aside.unwrap();
        assert!(fs::read(aside.join("db")).unwrap() == log);
        assert!(check_store(&folder).unwrap().is_whole(), "case {case}");
        let left = commit(&folder, []);
        let lost = written
            .iter()
            .filter(|it| left.get(it.0) != Some(it.1))
            .count();
        assert!(lost <= lost_max, "case {case} lost {lost}");
        assert!(lost_max > 0 || left == written, "case {case}");
    }
}

#[test]
fn a_torn_last_batch_is_no_damage_and_is_left_out_as_a_whole() {
    let folder = tempfile::tempdir().unwrap();
    let batches = [b"old", b"new"].map(|value| {
        let mut batch = Batch::default();
        batch.put(Space::Objects, b"a", value);
        batch.put(Space::Objects, b"b", value);
        batch
    });
    commit(folder.path(), batches);
    damage(folder.path(), "db", |it| {
        it.truncate(it.windows(3).rposition(|it| it == b"new").unwrap());
    });
    // Only a crash can tear a batch.
    assert!(!check_store(folder.path()).unwrap().is_whole());
    fs::remove_file(folder.path().join("sled/closed-at")).unwrap();
    assert!(salvage_store(folder.path()).unwrap().is_whole());
    assert_eq!(
        Vec::from_iter(commit(folder.path(), []).into_values()),
        [b"old"; 2]
    );
}

#[test]
fn a_damaged_node_costs_only_its_damaged_value_and_a_torn_snapshot_none() {
    let root = tempfile::tempdir().unwrap();
    let batches = (0..40).map(|number| {
        let mut batch = Batch::default();
        batch.put(
            Space::Objects,
            [number],
            format!("<{number:02}>").into_bytes(),
        );
        batch
    });
    let (folder, written) = (root.path(), commit(root.path(), batches));
    fs::write(folder.join("sled/snap.FFFF.generating"), "").unwrap();
    assert!(commit(folder, []) == written);
    damage(folder, "db", |it| {
        let places = Vec::from_iter((0..it.len()).filter(|at| it[*at..].starts_with(b"<12>")));
        for at in places {
            it[at] ^= 1;
        }
    });
    salvage_store(folder).unwrap();
    assert_eq!(commit(folder, []).len(), 39);
}

#[test]
fn missing_blobs_cost_no_value_that_the_log_still_has() {
    let root = tempfile::tempdir().unwrap();
    // The changes of the last key make `sled` write the whole page as a blob.
    let values = [(b"a", 1), (b"b", 200_000)]
        .into_iter()
        .chain((1..30).map(|it| (b"c", it)));
    let batches = values.map(|(key, bytes)| {
        let mut batch = Batch::default();
        batch.put(Space::Objects, key, vec![7; bytes]);
        batch
    });
    commit(root.path(), batches);
    for blob in files(root.path(), "blobs/") {
        fs::remove_file(blob).unwrap();
    }
    assert!(!salvage_store(root.path()).unwrap().is_whole());
    assert_eq!(
        Vec::from_iter(commit(root.path(), []).into_keys()),
        [b"a", b"c"]
    );
}

#[test]
fn a_lost_half_of_a_split_page_costs_no_value_that_the_log_still_has() {
    for long in [5, 12, 29] {
        let root = tempfile::tempdir().unwrap();
        let batches = (0..60).map(|number| {
            let mut batch = Batch::default();
            let count = if number == long { 50_000 } else { 1 };
            batch.put(
                Space::Objects,
                format!("key/{number:02}").into_bytes(),
                format!("<{number:02}>").repeat(count).into_bytes(),
            );
            if number == long + 2 {
                batch.delete(Space::Objects, format!("key/{:02}", long - 1).into_bytes());
            }
            batch
        });
        let mut written = commit(root.path(), batches);
        for blob in files(root.path(), "blobs/") {
            fs::remove_file(blob).unwrap();
        }
        // A change that makes `sled` write its whole page was only in the blob.
        let log = fs::read(root.path().join("sled/db")).unwrap();
        written
            .retain(|_, value| value.len() < 99 && log.windows(value.len()).any(|it| it == value));
        salvage_store(root.path()).unwrap();
        assert_eq!(commit(root.path(), []), written, "{long}");
        assert!(written.len() >= 55);
    }
}

#[test]
fn an_interrupted_salvage_loses_nothing() {
    let root = tempfile::tempdir().unwrap();
    let (folder, written) = (root.path(), fill(root.path()));
    fs::create_dir(folder.join("sled.fresh")).unwrap();
    fs::write(folder.join("sled.fresh/db"), "half a copy").unwrap();
    salvage_store(folder).unwrap();
    // The damaged store is set aside, and the new store is not in its place yet.
    fs::rename(folder.join("sled"), folder.join("sled.fresh")).unwrap();
    assert!(OpenStore::open(folder, StoreConfig::default(), drop).is_err());
    assert!(commit(folder, []) == written);
}

#[test]
fn an_encrypted_node_is_salvaged_without_its_key_and_becomes_a_new_writer() {
    let mut ann = Site::empty();
    ann.variables
        .push(("MESHWORK_KEY_COMMAND", "printf %064d 7".into()));
    ann.refuses(&["init", "--mesh", "home", "--store", "memory"], 2, "sled");
    let done = ann.set_up(&[
        "init",
        "--mesh",
        "home",
        "--store",
        "sled",
        "--server",
        "--encrypt",
    ]);
    assert!(
        String::from_utf8_lossy(&done.stderr).contains("power cut"),
        "{done:?}"
    );
    ann.up();
    ann.ok(&["put", "n/a", "tea"]);
    let replica = |site: &Site| site.json(&["members", "--json"])[0]["replica"].clone();
    let before = replica(&ann);
    ann.kill();
    let key = std::mem::take(&mut ann.variables);
    ann.ok(&["store", "check"]);
    damage(&ann.folder().join("store"), "db", |it| it[9] ^= 1);
    ann.refuses(&["store", "check"], 1, "the store is damaged");
    ann.shows(&["store", "salvage"], "sled.damaged-1");
    ann.variables = key;
    ann.up();
    ann.until_shown(&["get", "n/a"], "tea");
    assert_ne!(replica(&ann), before);
    assert!(!ann.folder().join("store/sled/lost").exists());
    let ben = Site::with(&["join", &ann.invite(), "--name", "ben", "--store", "sled"]);
    ben.until_shown(&["get", "n/a"], "tea");
    assert!(ben.folder().join("store/sled/db").exists());
}
