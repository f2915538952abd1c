//! Other users cannot read a data folder, and its key works wherever the node starts.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::site::{LOCAL, Site};

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o7777
}

fn assert_private_entries(folder: &Path) {
    for path in fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()) {
        // A running node renames its temporary files.
        let mode = path.metadata().map_or(0, |it| it.permissions().mode());
        assert_eq!(mode & 0o077, 0, "{path:?}");
    }
}

#[test]
fn an_existing_folder_is_closed_to_other_users() {
    let mut site = Site::empty();
    let (folder, album) = (site.folder(), site.root.path().join("album"));
    fs::create_dir(&folder).unwrap();
    set_mode(&folder, 0o777);
    site.ok(&[&["init", "--mesh", "home"][..], &LOCAL].concat());
    site.up();
    fs::create_dir(&album).unwrap();
    fs::write(album.join("a"), "secret".repeat(20_000)).unwrap();
    let album = album.to_str().unwrap();
    site.ok(&["folder", "sync", album, "g/"]);
    site.ok(&["folder", "status", album, "--wait", "30s"]);
    site.ok(&["files", "put", "f/", album]);
    site.ok(&["view", "create", "v", "--column", "title=$.title"]);
    site.ok(&["query", "v", "SELECT title FROM v"]);
    assert_eq!(mode(&folder), 0o700);
    assert_private_entries(&folder);

    let leaf = site.root.path().join("leaf");
    let ticket = site.ok(&["invite", "--leaf", "--write", "d/"]);
    drop(meshwork_leaf::Leaf::open_or_join(&leaf, ticket).unwrap());
    assert_private_entries(&leaf);

    // Earlier releases left these modes. The setgid bit keeps the access of the group.
    site.stop();
    for (name, mode) in [("", 0o2775), ("content", 0o755), ("views", 0o755)] {
        set_mode(&folder.join(name), mode);
    }
    site.up();
    assert_eq!(mode(&folder), 0o2770);
    assert_private_entries(&folder);
}

#[test]
fn the_documented_unit_creates_no_folder_without_its_key() {
    let mut guide = include_str!("../../../docs/encryption.md").lines();
    let line = guide.find_map(|it| it.strip_prefix("ExecStart=meshwork "));
    let site = Site::empty();
    let line = line.unwrap().replace(
        "${CREDENTIALS_DIRECTORY}",
        site.root.path().to_str().unwrap(),
    );
    site.fails(&line.split(' ').chain(LOCAL).collect::<Vec<_>>());
    for empty in ["MESHWORK_KEY_FILE", "MESHWORK_KEY_COMMAND"] {
        let mut init = site.command(&["init", "--mesh", "home"]);
        assert!(!init.env(empty, "").output().unwrap().status.success());
    }
    assert!(!site.folder().exists());
}

#[test]
fn a_service_gets_its_key_at_each_start() {
    let (site, key) = (Site::empty(), "--key-command=printf %064d 7");
    site.set_up(&["init", "--mesh", "home", key]);
    site.shows(&["service", "install", "--print", key], "PATH");
    for pipe in ["--key-file=/dev/fd/63", "--key-file=/dev/stdin"] {
        site.refuses(&["service", "install", "--print", pipe], 2, "each start");
    }
}

#[test]
#[ignore = "long"]
fn a_passphrase_opens_a_folder_in_each_encoding() {
    use meshwork::encryption::{FolderKey, UnlockedFolder};
    let long = b"gr\xfcner Tee mit 32 Bytes im Text\n";
    for (typed, saved) in [
        ("Tee für 12 €", &b"Tee f\xfcr 12 \x80\r\n"[..]),
        ("grüner Tee mit 32 Bytes im Text", long),
    ] {
        let [typed, saved] = [typed.as_bytes(), saved].map(FolderKey::parse);
        for keys in [[&typed, &saved], [&saved, &typed]] {
            let site = Site::empty();
            drop(UnlockedFolder::open_or_create(site.folder(), keys[0]).unwrap());
            drop(UnlockedFolder::open(site.folder(), keys[1]).unwrap());
        }
    }
}

#[test]
fn a_command_in_the_folder_of_another_user_warns_of_its_new_files() {
    let mut site = Site::founded("one");
    site.stop();
    let notes = || String::from_utf8(site.command(&["store", "check"]).output().unwrap().stderr);
    assert!(!notes().unwrap().contains("chown"));
    if std::os::unix::fs::chown(site.folder().join("format"), Some(4321), None).is_err() {
        return println!("SKIPPED: only root can give a file to another user");
    }
    let notes = notes().unwrap();
    assert!(notes.contains("chown -R 4321"), "{notes}");
}

#[test]
fn a_tilde_that_no_shell_has_expanded_means_the_home_folder() {
    let site = Site::empty();
    let (home, here) = (site.root.path().join("home"), site.root.path());
    let init = || {
        let mut init = std::process::Command::new(env!("CARGO_BIN_EXE_meshwork"));
        init.args(["init", "--dir=~/mesh", "--mesh", "home"]);
        let ran = init.env("HOME", &home).current_dir(here).output().unwrap();
        assert!(ran.status.success(), "{ran:?}");
    };
    init();
    assert!(home.join("mesh/mesh.key").exists() && !here.join("~").exists());
    // A folder of an earlier release keeps its meaning.
    fs::create_dir(here.join("~")).unwrap();
    init();
    assert!(here.join("~/mesh/mesh.key").exists());
}
