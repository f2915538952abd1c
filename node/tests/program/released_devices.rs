//! Tests that the stores of devices from a release open whole, and deliver their waiting changes.
//!
//! `tests/released/fill-devices.sh` has written them, and describes each store.

use std::fs;
use std::path::Path;
use std::process::Command;

use meshwork_leaf::Leaf;
use serde_json::json;
use tempfile::TempDir;

use crate::fleet::{does, logged};
use crate::javascript::has_node;
use crate::released::{any_ports, extract, site_of, stayed_here};
use crate::site::{PATIENCE, Site, eventually, run_script};

const ARCHIVES: [&str; 2] = ["0.3.0-devices.tar.gz", WITH_UPLOADS];
const WITH_UPLOADS: &str = "0.4.0-devices.tar.gz";
const AIR: &str = "readings/till/air";

#[test]
fn bundled_readings_keep_their_ids_and_their_tombstone() {
    ARCHIVES.into_iter().for_each(keeps_bundled_readings);
}

fn keeps_bundled_readings(archive: &str) {
    let root = extract(archive);
    let mut hub = member(&root, "hub");
    hub.up();

    let expected = fs::read_to_string(root.path().join("expected.txt")).unwrap();
    assert_eq!(hub.ok(&["log", "read", AIR]), expected);
    assert_eq!(logged(&hub, AIR), Vec::from_iter(1..600));

    // The key of a bundle has the first seven digits of the ids in it.
    let names = does(&hub, &format!("ls {AIR}/"));
    let first = names.lines().next().unwrap();
    let bundle = format!("{}.bundle", &first[..AIR.len() + "/@".len() + 7]);
    assert!(hub.run(&["get", &bundle]).status.success());

    hub.ok(&["del", first]);
    assert_eq!(logged(&hub, AIR), Vec::from_iter(2..600));
}

#[test]
fn a_leaf_delivers_its_waiting_readings_changes_and_uploads() {
    ARCHIVES.into_iter().for_each(delivers_from_leaf);
}

fn delivers_from_leaf(archive: &str) {
    let root = extract(archive);
    let uploads = if archive == WITH_UPLOADS { 2 } else { 0 };
    let open = |address: &str| {
        let options = Leaf::options().device("till").address(address);
        // A process that another test starts may hold the lock of the store for a moment.
        eventually("the store opens", || {
            options.clone().open(root.path().join("till")).ok()
        })
    };

    let leaf = open("no address");
    assert_eq!(leaf.status().damaged, None);
    assert_eq!(leaf.status().readings_waiting, 51);
    assert_eq!(leaf.status().uploads_waiting, uploads);
    assert_eq!(leaf.get("config/rate").unwrap(), Some(5));
    assert_eq!(leaf.counter("state/till/sold").get().unwrap(), 13);
    drop(leaf);

    let mut hub = member(&root, "hub");
    hub.up();
    let _laptop = complete_majority(&root, &hub);
    assert_eq!(does(&hub, "get state/till/sold"), "10");

    let leaf = open(&address_of(&hub));
    leaf.log(AIR).append(650).unwrap();
    leaf.sync(PATIENCE).unwrap();
    eventually("the readings have left the device", || {
        let status = leaf.status();
        (status.readings_waiting + status.readings_held == 0).then_some(())
    });
    assert!(leaf.refused().is_empty());
    assert_eq!(leaf.status().cloned_from, None);

    assert_eq!(logged(&hub, AIR), Vec::from_iter(1..=650));
    assert_eq!(logged(&hub, "readings/till/door"), [1]);
    assert_eq!(does(&hub, "get state/till/sold"), "13");
    assert_eq!(does(&hub, "get state/till/paid"), "7");
    assert_eq!(does(&hub, "get state/till/open"), "false");

    if uploads > 0 {
        until_file(&hub, "state/till/receipt", "receipt");
        until_file(&hub, "state/till/scan", &"scan".repeat(30_000));
    }
}

#[test]
fn a_javascript_replica_delivers_its_unsent_changes() {
    delivers_unsent_changes("replica");
}

/// CI selects the tests that need Chromium by the name of this module.
mod browsers {
    #[test]
    #[ignore = "long"]
    fn a_browser_delivers_its_unsent_changes() {
        if std::env::var_os("MESHWORK_BROWSER_MODULES").is_none() {
            println!("SKIPPED: MESHWORK_BROWSER_MODULES is not set");
            return;
        }

        super::delivers_unsent_changes("browser");
    }
}

#[test]
#[ignore = "long"]
fn a_synced_folder_lends_its_files_and_continues() {
    ARCHIVES.into_iter().for_each(continues_synced_folder);
}

fn continues_synced_folder(archive: &str) {
    let root = extract(archive);
    let album = root.path().join("album");

    // This edit has to replace the version that the old records name, without a conflict.
    fs::write(album.join("letter.txt"), "edited").unwrap();

    // The hub is down and the data folder has no contents, so only the synced folder can serve them.
    let laptop = start_laptop(&root);
    until_file(&laptop, "album/2026/sent.bin", &"sent".repeat(30_000));
    until_file(&laptop, "album/received.bin", &"received".repeat(30_000));

    let mut hub = member(&root, "hub");
    hub.up();
    laptop.ok(&["connect", &address_of(&hub)]);
    until_file(&hub, "album/letter.txt", "edited");

    hub.ok(&["files", "rm", "album/received.bin"]);
    eventually("the deletion reaches the folder", || {
        (!album.join("received.bin").exists()).then_some(())
    });

    // A conflict would have left a further file.
    assert_eq!(names_in(&album), [".meshwork", "2026", "letter.txt"]);
    assert_eq!(names_in(&album.join("2026")), ["sent.bin"]);
    assert_eq!(
        does(&hub, "ls album/"),
        "album/2026/sent.bin\nalbum/letter.txt"
    );
}

fn delivers_unsent_changes(store: &str) {
    if !has_node() {
        return;
    }

    for archive in ARCHIVES {
        delivers_from_replica(archive, store);
    }
}

/// Opens a store of the JavaScript client. The name of the store is also its namespace.
fn delivers_from_replica(archive: &str, store: &str) {
    let root = extract(archive);
    let mut hub = member(&root, "hub");
    hub.up_with(&["--apps", "127.0.0.1:0", "--origin", "*"]);
    let _laptop = complete_majority(&root, &hub);
    let get = |name: &str| does(&hub, &format!("get {store}/{name}"));
    assert_eq!(get("visits"), "10");

    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let url = fs::read_to_string(hub.folder().join("apps.addr")).unwrap();
    let mut node = Command::new("node");
    node.current_dir(&root);
    node.arg(package.join("tests/released/replicas.mjs"));
    node.args(["deliver", store]).arg(package.join("server/js"));
    run_script(node.arg(url.trim()));

    assert_eq!(get("visits"), "13");
    assert_eq!(get("tasks/roof"), r#"{"done":true,"title":"roof"}"#);
    assert_eq!(get("report"), "final");
    assert_eq!(hub.fails(&["get", &format!("{store}/draft")]).0, 4);
    assert_eq!(does(&hub, &format!("doc cat {store}/note")), "Hello, world");
    until_file(&hub, &format!("{store}/photo"), &"photo".repeat(14_000));
}

fn member(root: &TempDir, name: &str) -> Site {
    let site = site_of(root, name);
    stayed_here(&site.folder());
    any_ports(&site.folder());
    site
}

fn start_laptop(root: &TempDir) -> Site {
    let album = root.path().join("album").canonicalize().unwrap();
    let mut laptop = member(root, "laptop");

    let list = laptop.folder().join("folders.json");
    let text = fs::read_to_string(&list).unwrap();
    fs::write(list, text.replace(r#""ALBUM""#, &json!(album).to_string())).unwrap();

    laptop.up();
    laptop
}

/// Starts the second replica. Without it, the hub only holds the changes of a device.
fn complete_majority(root: &TempDir, hub: &Site) -> Site {
    let laptop = start_laptop(root);
    laptop.ok(&["connect", &address_of(hub)]);
    hub.until_ok(
        "both replicas answer",
        &["get", "config/rate", "--level", "all"],
    );
    laptop
}

fn address_of(site: &Site) -> String {
    let status = site.json(&["status", "--json"]);
    status["listen"][0].as_str().unwrap().to_owned()
}

fn until_file(site: &Site, key: &str, content: &str) {
    eventually(&format!("{key} has its content"), || {
        let output = site.run(&["files", "get", key, "-o", "-"]);
        (output.stdout == content.as_bytes()).then_some(())
    });
}

fn names_in(folder: &Path) -> Vec<std::ffi::OsString> {
    let entries = fs::read_dir(folder).unwrap();
    let mut names = Vec::from_iter(entries.map(|entry| entry.unwrap().file_name()));
    names.sort();
    names
}
