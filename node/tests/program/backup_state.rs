//! Tests that a backup holds the replicated state and the contents, and is verified before its use.

use std::fs;

use crate::site::{Site, eventually};

fn backup(site: &Site, name: &str) -> String {
    site.ok(&["backup", &site.path(name)]);
    site.path(name)
}

fn post(site: &Site, path: &str, body: &[u8]) -> Vec<u8> {
    let token = fs::read_to_string(site.folder().join("door.token")).unwrap();
    let status = site.json(&["status", "--json"]);
    let api = status["http"].as_str().unwrap().replace("http://", "");
    let request = ureq::post(format!("http://{api}/v1/{path}"));
    let request = request.header("Authorization", format!("Bearer {}", token.trim()));
    let answer = request.config().proxy(None).build().send(body).unwrap();
    answer.into_body().read_to_vec().unwrap()
}

/// Stores `album/photo`, which takes several lines of a backup. Returns its content.
fn put_photo(site: &Site) -> Vec<u8> {
    let mut photo = vec![0; 900_000];
    blake3::Hasher::new().finalize_xof().fill(&mut photo);
    fs::write(site.path("photo"), &photo).unwrap();
    site.ok(&["files", "put", "album/", &site.path("photo")]);
    photo
}

fn photo_on(site: &Site) -> Vec<u8> {
    site.run(&["files", "get", "album/photo", "-o", "-"]).stdout
}

#[test]
fn two_backups_of_the_same_writes_count_once() {
    let site = Site::founded("one");
    site.ok(&["incr", "shop/stock", "10"]);
    site.ok(&["list", "add", "shop/sales", "tea"]);
    site.ok(&["put", "shop/state", "yesterday"]);
    site.ok(&["put", "shop/offer", "ends"]);
    site.ok(&["op", "shop/seats", r#"{"op":"deposit","amount":7}"#]);
    site.ok(&["namespace", "set", "unused", "--expires", "30d"]);
    let older = backup(&site, "older.json");
    site.ok(&["incr", "shop/stock", "1"]);
    site.ok(&["list", "add", "shop/sales", "milk"]);
    site.ok(&["put", "shop/state", "today"]);
    site.ok(&["del", "shop/offer"]);
    let newer = backup(&site, "newer.json");

    let other = Site::founded("other");
    other.ok(&["restore", &older]);
    for file in [&newer, &older, &newer] {
        other.ok(&["restore", file, "--merge"]);
        for key in ["shop/stock", "shop/sales", "shop/state"] {
            let values = |site: &Site| site.json(&["get", key, "--json"])["values"].take();
            assert_eq!(values(&other), values(&site), "{key}");
        }
        assert_eq!(other.fails(&["get", "shop/offer"]).0, 4);
    }
    other.ok(&["op", "shop/seats", r#"{"op":"withdraw","amount":7}"#]);
    other.shows(&["namespace", "show", "unused"], "30d");
}

#[test]
fn a_backup_has_the_contents_of_files_or_names_the_missing_ones() {
    let mut site = Site::founded("one");
    let photo = put_photo(&site);
    let whole = backup(&site, "whole.json.gz");
    let other = Site::founded("other");
    other.ok(&["restore", &whole]);
    assert!(photo_on(&other) == photo);

    site.stop();
    fs::remove_dir_all(site.folder().join("content")).unwrap();
    site.up();
    let lacking = site.path("lacking.json");
    site.refuses(&["backup", &lacking], 9, "the content of album/photo");
    site.refuses(
        &["restore", &lacking, "--yes"],
        9,
        "the content of album/photo",
    );
    site.ok(&["put", "album/photo", "newer"]);
    site.refuses(
        &["restore", &lacking, "--yes"],
        9,
        "the content of album/photo",
    );
    assert_eq!(site.ok(&["get", "album/photo"]), "newer");
    site.ok(&["restore", &whole, "album/", "--yes"]);
    assert!(photo_on(&site) == photo);
}

#[test]
fn a_deleted_file_comes_back_while_the_other_member_sleeps() {
    let site = Site::founded("one");
    let mut laptop = Site::joined("laptop", &site.invite());
    eventually("both are alive", || (site.alive() == 2).then_some(()));
    let photo = put_photo(&site);
    let file = backup(&site, "home.json");
    laptop.stop();
    eventually("the laptop is off", || (site.alive() == 1).then_some(()));
    site.ok(&["files", "rm", "album/photo"]);
    site.ok(&["restore", &file, "--yes"]);
    assert!(photo_on(&site) == photo);
}

#[test]
fn damage_changes_nothing_and_an_edit_needs_its_flag() {
    let site = Site::founded("one");
    site.ok(&["put", "bank/a", "1441258"]);
    site.ok(&["put", "bank/b", "then"]);
    let (plain, packed) = (backup(&site, "home.json"), backup(&site, "home.json.gz"));
    site.ok(&["put", "bank/b", "now"]);
    for file in [&plain, &packed] {
        let whole = fs::read(file).unwrap();
        // The first ten bytes of gzip have no checksum, and no meaning for the data.
        for at in (10..whole.len() - 1).rev().step_by(whole.len() / 20) {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            fs::write(file, damaged).unwrap();
            site.fails(&["restore", file]);
        }
        fs::write(file, whole).unwrap();
    }
    let edited = fs::read_to_string(&plain).unwrap().replace("1441258", "7");
    fs::write(&plain, edited).unwrap();
    site.refuses(&["restore", &plain], 6, "--edited");
    assert_eq!(site.ok(&["get", "bank/b"]), "now");
    let restored = site.run(&["restore", &plain, "--edited", "--yes"]);
    let warning = String::from_utf8(restored.stderr).unwrap();
    assert!(
        warning.contains("no replicated state for 1 key"),
        "{warning}"
    );
    assert_eq!(
        ["bank/a", "bank/b"].map(|key| site.ok(&["get", key])),
        ["7", "then"]
    );
}

#[test]
fn the_runbook_brings_a_burned_mesh_back() {
    crate::sessions::run("docs/backups.md");
}

#[test]
#[ignore = "long"]
fn a_value_that_is_longer_than_a_page_comes_back_once() {
    let site = Site::founded("one");
    let long = "long value".repeat(450_000);
    assert!(
        site.given(&["put", "notes/long", "-"], long.as_bytes())
            .status
            .success()
    );
    let file = backup(&site, "home.json");
    let other = Site::founded("other");
    other.shows(&["restore", &file], "Restored 1 key");
    assert!(other.ok(&["get", "notes/long"]) == long);
}

#[test]
fn a_document_that_goes_back_keeps_an_offline_edit() {
    let edit = |site: &Site, text: &str| {
        let edited = site.given(&["doc", "edit", "notes/d", "--stdin"], text.as_bytes());
        assert!(edited.status.success(), "{edited:?}");
    };
    let (site, laptop) = (Site::founded("one"), Site::founded("laptop"));
    site.ok(&["put", "notes/expired", "x", "--expires", "1s"]);
    edit(&site, "one two");
    eventually("the key expires", || {
        (!site.run(&["get", "notes/expired"]).status.success()).then_some(())
    });
    let good = backup(&site, "good.json");
    edit(&site, "BAD one two");
    laptop.ok(&["restore", &backup(&site, "bad.json"), "--yes"]);
    edit(&laptop, "BAD one two three");
    site.ok(&["restore", &good, "--yes"]);
    site.ok(&["restore", &backup(&laptop, "offline.json"), "--merge"]);
    assert_eq!(site.ok(&["doc", "cat", "notes/d"]), "one two three");
}

#[test]
fn a_document_with_other_fields_goes_back_and_keeps_offline_edits() {
    use meshwork_crdt::automerge::transaction::Transactable;
    use meshwork_crdt::automerge::{AutoCommit, ObjType, ROOT, ScalarValue};

    let site = Site::founded("one");
    let send = |doc: &mut AutoCommit| post(&site, "docs/notes/d/chunks", &doc.save_incremental());
    let mut doc = AutoCommit::new();
    let list = doc.put_object(ROOT, "list", ObjType::List).unwrap();
    let tea = doc.insert_object(&list, 0, ObjType::Map).unwrap();
    let milk = doc.insert_object(&list, 1, ObjType::Text).unwrap();
    doc.splice_text(&milk, 0, 0, "milk").unwrap();
    doc.insert(&list, 2, "rice").unwrap();
    let note = doc.put_object(ROOT, "note", ObjType::Text).unwrap();
    doc.splice_text(&note, 0, 0, "one two three").unwrap();
    for counter in ["kept", "removed"] {
        doc.put(ROOT, counter, ScalarValue::counter(1)).unwrap();
        doc.increment(ROOT, counter, 2).unwrap();
    }
    send(&mut doc);
    let good = backup(&site, "good.json");
    doc.put(&list, 2, "BAD").unwrap();
    doc.delete(&list, 1).unwrap();
    doc.insert_object(&list, 0, ObjType::Map).unwrap();
    doc.update_text(&note, "BAD one two BAD three").unwrap();
    doc.delete(ROOT, "removed").unwrap();
    doc.put(ROOT, "added", true).unwrap();
    doc.increment(ROOT, "kept", 100).unwrap();
    send(&mut doc);
    site.shows(&["restore", &good, "--yes"], "Restored 1 key");
    doc.put(&tea, "done", true).unwrap();
    doc.put(&list, 2, "rice").unwrap();
    doc.increment(ROOT, "kept", 1).unwrap();
    send(&mut doc);
    let shown = site.json(&["doc", "cat", "notes/d"]);
    let list = serde_json::json!([{"done": true}, "milk", "rice"]);
    assert_eq!(
        shown,
        serde_json::json!({"list": list, "note": "one two three", "kept": 4, "removed": 3})
    );
}

#[test]
fn a_document_is_never_deleted_while_the_values_beside_it_go_back() {
    use meshwork_crdt::{Limits, Object};

    let site = Site::founded("one");
    let edit = |text: &[u8]| site.given(&["doc", "edit", "notes/d", "--stdin"], text);
    let add = br#"[{"op": "beside", "then": {"op": "add", "amount": 3}}]"#;
    let state = || Object::decode(&post(&site, "docs/notes/d/missing", b""), &Limits::LOCAL);
    edit(b"one");
    post(&site, "keys/notes/d", add);
    let good = backup(&site, "good.json");
    assert!(edit(b"one two").status.success());
    post(&site, "keys/notes/d", add);
    let before = state().unwrap();
    site.ok(&["restore", &good, "--yes"]);
    let after = state().unwrap();
    // A chunk that was deleted and written again would have another dot.
    let kept = Vec::from_iter(after.as_document().unwrap().chunks());
    let mut chunks = before.as_document().unwrap().chunks();
    assert!(chunks.all(|it| kept.contains(&it)));
    assert_eq!(after.as_counter().unwrap().value(), 3);
    assert_eq!(site.ok(&["doc", "cat", "notes/d"]), "one");
}
