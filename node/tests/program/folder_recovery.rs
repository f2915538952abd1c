//! Synced folders bring back the contents and versions that a mesh has lost.

use std::fs;
use std::os::unix::fs::FileExt;

use crate::site::{Site, eventually};
use crate::synced_folders::Desk;

fn server() -> Site {
    Site::with(&["init", "--mesh", "home", "--name", "cellar", "--server"])
}

fn lose_contents(site: &mut Site) {
    site.stop();
    fs::remove_dir_all(site.folder().join("content")).unwrap();
}

/// Waits until a node serves a file of the album as the folder has it.
fn until_served(site: &Site, desk: &Desk, name: &str) {
    let (key, content) = (
        format!("photos/album/{name}"),
        fs::read(desk.album.join(name)).unwrap(),
    );
    eventually(&format!("the mesh has {name}"), || {
        (site.run(&["files", "get", &key, "-o", "-"]).stdout == content).then_some(())
    });
}

#[test]
#[ignore = "long"]
fn new_and_old_folders_supply_lost_contents() {
    let mut server = server();
    let site = Site::empty();
    let album = site.root.path().join("Album");
    let mut desk = Desk { site, album };
    desk.write("cat", [7; 100_000]);
    server.ok(&[
        "files",
        "put",
        "photos/album/",
        &format!("{}/cat", desk.path()),
    ]);
    lose_contents(&mut server);
    server.up();
    assert!(desk.site.join("ann", &server.invite()).status.success());
    desk.site.up();
    let mut desk = Desk::new(desk.site, &[]);
    lose_contents(&mut desk.site);
    until_served(&server, &desk, "cat");

    desk.site.up();
    desk.wait();
    lose_contents(&mut server);
    server.up();
    until_served(&server, &desk, "cat");
}

#[test]
fn a_folder_sends_the_versions_that_a_restored_node_lacks() {
    let mut desk = Desk::new(server(), &[]);
    desk.sh("for name in edited deleted renamed; do echo $name >$name; done");
    desk.wait();
    desk.site.stop();
    desk.sh("cp -a ../data ../saved");
    desk.site.up();
    desk.sh("seq 30000 >edited; seq 40000 >new; mv renamed moved; mkdir empty");
    desk.wait();
    desk.site.stop();
    let mut expected = desk.tree();
    desk.sh("rm -r ../data; mv ../saved ../data");
    desk.site.up();
    desk.site.ok(&["files", "rm", "photos/album/deleted"]);
    expected.retain(|path, _| !path.ends_with("deleted"));
    expected.insert("renamed".into(), "renamed\n".into());
    for name in ["edited", "new", "moved"] {
        until_served(&desk.site, &desk, name);
    }
    desk.wait();
    assert!(desk.tree() == expected, "{:?}", desk.tree().keys());
    assert!(desk.album.join("empty").exists());
}

#[test]
fn an_expired_file_is_not_sent_again() {
    let desk = Desk::new(server(), &[]);
    desk.site
        .ok(&["namespace", "set", "photos", "--expires", "2s", "--yes"]);
    desk.write("note", "short");
    desk.wait();
    desk.folder("pause");
    desk.site
        .ok(&["namespace", "set", "photos", "--expires", "1d"]);
    eventually("the key expires", || {
        (desk.site.fails(&["get", "photos/album/note"]).0 == 4).then_some(())
    });
    desk.folder("resume");
    eventually("the file is deleted", || {
        desk.tree().is_empty().then_some(())
    });
}

#[test]
#[ignore = "long"]
fn a_file_that_changes_while_it_is_served_arrives_whole() {
    let [one, mut two] = Desk::two();
    two.restart_with("files_fetch_kib_per_second = 16");
    let (old, new) = (vec![7; 3_000_000], vec![8; 3_000_000]);
    one.write("film", &old);
    eventually("the transfer begins", || {
        let left = two.status()["left_bytes"].as_u64()?;
        (1..3_000_000).contains(&left).then_some(())
    });
    // No watcher reports a write through a link outside of the folder.
    let link = one.site.root.path().join("link");
    fs::hard_link(one.album.join("film"), &link).unwrap();
    let file = fs::File::options().write(true).open(&link).unwrap();
    file.write_all_at(&new, 0).unwrap();
    drop(file);
    two.restart_with("");
    let film = || fs::read(two.album.join("film")).ok();
    let first = eventually("a version arrives", film);
    assert!(first == old || first == new);
    eventually("the new version arrives", || film().filter(|it| *it == new));
}

#[test]
fn a_changed_file_is_no_copy_of_its_old_content() {
    let mut desk = Desk::new(server(), &[]);
    desk.write("cat", vec![7; 100_000]);
    desk.wait();
    let (path, key) = (desk.album.join("cat"), "photos/old");
    // A second key keeps the old content in use.
    desk.site.ok(&["files", "put", key, path.to_str().unwrap()]);
    lose_contents(&mut desk.site);
    let file = fs::File::options().write(true).open(&path).unwrap();
    let date = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"edited", 50_000).unwrap();
    file.set_modified(date).unwrap();
    drop(file);
    desk.site.up();
    until_served(&desk.site, &desk, "cat");
    let listed = desk.site.ok(&["files", "ls", "photos/", "--long"]);
    let old = listed.lines().find(|line| line.ends_with(key)).unwrap();
    assert!(old.contains("nowhere reachable"), "{listed}");
    let read = desk.site.run(&["files", "get", key, "-o", "-"]);
    assert!(!read.status.success() && read.stdout.is_empty());
}
