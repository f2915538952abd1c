//! Tests that folders of several machines stay in sync.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::attachments::damage;
use crate::site::{Site, eventually};

/// The files below a folder by path, without the hidden folder of the sync.
type Tree = BTreeMap<PathBuf, Vec<u8>>;

fn tree(root: &Path) -> Tree {
    let mut tree = Tree::new();
    let mut folders = vec![root.to_path_buf()];
    while let Some(folder) = folders.pop() {
        // A folder may vanish while the sync works.
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.ends_with(".meshwork") {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else if let Ok(content) = fs::read(&path) {
                tree.insert(path.strip_prefix(root).unwrap().to_path_buf(), content);
            }
        }
    }
    tree
}

/// A machine with a synced folder.
pub(crate) struct Desk {
    pub(crate) site: Site,
    pub(crate) album: PathBuf,
}

impl Desk {
    /// Syncs a new folder with `photos/album`.
    pub(crate) fn new(site: Site, options: &[&str]) -> Self {
        let album = site.root.path().join("Album");
        let desk = Self { site, album };
        let sync = ["folder", "sync", desk.path(), "photos/album"];
        desk.site
            .ok(&[&sync[..], options, &["--wait", "1m"]].concat());
        desk
    }

    /// Two machines of one mesh, whose folders are in sync.
    pub(crate) fn two() -> [Self; 2] {
        let one = Site::founded("ann");
        let two = Site::joined("bob", &one.invite());
        [Self::new(one, &[]), Self::new(two, &[])]
    }

    pub(crate) fn path(&self) -> &str {
        self.album.to_str().unwrap()
    }

    pub(crate) fn tree(&self) -> Tree {
        tree(&self.album)
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.album.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    pub(crate) fn folder(&self, command: &str) {
        self.site.ok(&["folder", command, self.path()]);
    }

    /// Restarts the node with a further line in its settings.
    pub(crate) fn restart_with(&mut self, line: &str) {
        let settings = self.site.folder().join("settings.toml");
        let chosen = fs::read_to_string(&settings).unwrap();
        self.site.stop();
        fs::write(&settings, format!("{line}\n{chosen}")).unwrap();
        self.site.up();
        fs::write(&settings, chosen).unwrap();
    }

    /// Waits until the folder has exactly one file.
    pub(crate) fn until_only(&self, what: &str, name: &str) {
        eventually(what, || self.tree().keys().eq([name]).then_some(()));
    }

    pub(crate) fn status(&self) -> serde_json::Value {
        self.site.json(&["folder", "status", self.path(), "--json"])
    }
}

/// Waits until both folders have these files.
pub(crate) fn until_equal(what: &str, desks: &[Desk; 2], names: &[&str]) {
    eventually(what, || {
        let trees = [desks[0].tree(), desks[1].tree()];
        let found = trees[0].keys().map(|path| path.to_str().unwrap_or("?"));
        let is_there = found.eq(names.iter().copied());
        (is_there && trees[0] == trees[1]).then_some(())
    });
}

#[test]
#[ignore = "long"]
fn changes_go_both_ways() {
    let desks = Desk::two();
    let [one, two] = &desks;
    let long = "n".repeat(255);
    let film: Vec<u8> = (0..750_000_u32).flat_map(u32::to_le_bytes).collect();
    one.write("2026/film.mp4", &film);
    one.write("a\nb", "two lines");
    one.write(&long, "");
    one.write("run.sh", "#!/bin/sh\n");
    fs::set_permissions(one.album.join("run.sh"), fs::Permissions::from_mode(0o755)).unwrap();
    let old = fs::File::open(one.album.join("run.sh")).unwrap();
    old.set_modified(std::time::UNIX_EPOCH).unwrap();
    let names = ["2026/film.mp4", "a\nb", &long, "run.sh"];
    until_equal("the other folder has the files", &desks, &names);
    let program = fs::metadata(two.album.join("run.sh")).unwrap();
    assert!(program.mode() & 0o100 != 0 && program.mtime() == 0);

    two.write("a\nb", "changed on the other machine");
    until_equal("a change returns", &desks, &names);
    assert!(one.tree()[Path::new("a\nb")].starts_with(b"changed"));

    // A renamed folder keeps its files on the other machine, so no content is copied.
    let inode = |path: &str| fs::metadata(two.album.join(path)).map(|found| found.ino());
    let before = inode("2026/film.mp4").unwrap();
    fs::rename(one.album.join("2026"), one.album.join("holidays")).unwrap();
    let names = ["a\nb", "holidays/film.mp4", &long, "run.sh"];
    until_equal("the folder has its new name", &desks, &names);
    assert_eq!(inode("holidays/film.mp4").unwrap(), before);

    fs::remove_file(one.album.join("run.sh")).unwrap();
    until_equal("the file is deleted", &desks, &names[..3]);
    two.site.shows(&["folder", "trash", two.path()], "run.sh");
    let script = two.album.join("run.sh");
    two.site
        .ok(&["folder", "restore", script.to_str().unwrap()]);
    until_equal("the file is restored everywhere", &desks, &names);
    two.site
        .refuses(&["folder", "restore", script.to_str().unwrap()], 4, "trash");
}

#[test]
fn many_files_arrive_in_batches_although_one_cannot() {
    let desks = Desk::two();
    let [one, two] = &desks;
    desks.iter().for_each(|desk| desk.folder("pause"));
    for number in 0..600 {
        one.write(&format!("{}/{number}", number % 7), number.to_string());
    }
    // The sync neither follows nor replaces a link.
    fs::create_dir(two.album.join("3")).unwrap();
    symlink("nothing", two.album.join("3/10")).unwrap();
    one.folder("resume");
    eventually("the second node knows all files", || {
        let listed = two.site.ok(&["files", "ls", "photos/"]);
        (listed.lines().count() == 600).then_some(())
    });
    two.folder("resume");
    let mut expected = one.tree();
    expected.remove(Path::new("3/10"));
    eventually("all other files arrive", || {
        (two.tree() == expected).then_some(())
    });
    assert_eq!(one.tree().len(), 600);
}

#[test]
fn on_a_metered_network_only_short_files_arrive() {
    let mut desks = Desk::two();
    desks[1].restart_with("metered = true");
    desks[0].write("film.mp4", vec![7; 1_000_000]);
    desks[0].write("note", "short");
    eventually("the status names the reason", || {
        let is_named = desks[1].status().to_string().contains("not metered");
        (is_named && desks[1].tree().keys().eq(["note"])).then_some(())
    });
    let stored = fs::read_dir(desks[1].site.folder().join("content"));
    assert!(
        !stored
            .into_iter()
            .flatten()
            .any(|it| it.unwrap().path().is_dir())
    );
    desks[1].restart_with("");
    until_equal("the film arrives", &desks, &["film.mp4", "note"]);
}

#[test]
fn on_a_metered_network_a_user_fetches_and_frees_outdated_files() {
    let one = Desk::new(Site::founded("ann"), &[]);
    let mut two = Desk::new(Site::joined("bob", &one.site.invite()), &["--on-demand"]);
    two.restart_with("metered = true");
    let film = two.album.join("film");
    let ask = |command| two.site.ok(&["folder", command, film.to_str().unwrap()]);
    let is_outdated = || {
        two.status()
            .to_string()
            .contains("not metered")
            .then_some(())
    };
    one.write("film", vec![1; 100_000]);
    two.until_only("a placeholder is there", "film.meshwork");
    for version in 1..=2 {
        ask("fetch");
        eventually("the version is there", || {
            (fs::read(&film).ok()? == [version; 100_000]).then_some(())
        });
        one.write("film", vec![version + 1; 100_000]);
        eventually("the next version waits", is_outdated);
    }
    ask("free");
    two.until_only("the placeholder has returned", "film.meshwork");
}

#[test]
fn a_file_that_is_replaced_during_its_transfer_is_given_up() {
    let mut desks = Desk::two();
    // The first version would take ten minutes.
    desks[1].restart_with("files_fetch_kib_per_second = 16");
    desks[0].write("film", vec![7; 10_000_000]);
    eventually("the transfer begins", || {
        let left = desks[1].status()["left_bytes"].as_u64()?;
        (1..10_000_000).contains(&left).then_some(())
    });
    desks[0].write("film", "short");
    until_equal("the later version arrives", &desks, &["film"]);
}

#[test]
#[ignore = "long"]
fn an_edit_with_the_old_date_outlasts_a_running_transfer() {
    let mut desks = Desk::two();
    desks[0].write("film", "first");
    until_equal("the first version arrives", &desks, &["film"]);
    desks[1].restart_with("files_fetch_kib_per_second = 256");
    // No watcher reports a write through a link outside of the folder.
    let link = desks[1].site.root.path().join("link");
    fs::hard_link(Path::new(desks[1].path()).join("film"), &link).unwrap();
    desks[1]
        .site
        .ok(&["folder", "status", desks[1].path(), "--wait", "60s"]);
    desks[0].write("film", vec![7; 3_000_000]);
    eventually("the transfer begins", || {
        let left = desks[1].status()["left_bytes"].as_u64()?;
        (1..3_000_000).contains(&left).then_some(())
    });
    let date = fs::metadata(&link).unwrap().modified().unwrap();
    fs::write(&link, "other").unwrap();
    fs::File::open(&link).unwrap().set_modified(date).unwrap();
    eventually("both versions stay", || {
        (desks[0].tree().len() == 2).then_some(())
    });
}

#[test]
fn a_node_that_has_just_started_knows_its_folders() {
    let mut desk = Desk::new(Site::founded("ann"), &[]);
    desk.site.stop();
    // The node cannot read its list before the test writes it to this pipe.
    let path = desk.site.folder().join("folders.json");
    let list = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    assert!(
        Command::new("mkfifo")
            .arg(&path)
            .status()
            .unwrap()
            .success()
    );
    desk.site.up();
    let mut status = desk.site.command(&["folder", "status", desk.path()]);
    let mut status = status.stdout(Stdio::null()).spawn().unwrap();
    let begun = Instant::now();
    eventually("the request has had time to arrive", || {
        assert_eq!(status.try_wait().unwrap(), None, "the answer is too early");
        (begun.elapsed() > Duration::from_secs(1)).then_some(())
    });
    std::thread::spawn(move || fs::write(path, list).unwrap());
    assert!(eventually("the node answers", || status.try_wait().unwrap()).success());
}

#[test]
fn a_folder_repairs_the_only_copy_of_a_content() {
    let desk = Desk::new(Site::founded("ann"), &[]);
    desk.write("cat.jpg", [7; 100_000]);
    let get = ["files", "get", "photos/album/cat.jpg", "-o", "-"];
    desk.site.until_ok("the file is in the mesh", &get);
    damage(&desk.site);
    eventually("the content is repaired", || {
        (desk.site.run(&get).stdout == [7; 100_000]).then_some(())
    });
}

#[test]
#[ignore = "long"]
fn a_machine_without_a_user_brings_no_renamed_file_back() {
    let desks = Desk::two();
    let [one, two] = &desks;
    for number in 0..240 {
        one.write(&format!("old/{}/{number}", number / 4), number.to_string());
    }
    let has_all = |name: &str| (tree(&two.album.join(name)).len() == 240).then_some(());
    eventually("the files arrive", || has_all("old"));
    fs::rename(one.album.join("old"), one.album.join("new")).unwrap();
    eventually("the folder has its new name", || has_all("new"));
    for path in one.tree().keys() {
        fs::write(one.album.join(path), "edited").unwrap();
    }
    eventually("only the edited files are left", || {
        let trees = [one.tree(), two.tree()];
        let is_edited = trees[1].values().all(|content| content == b"edited");
        (is_edited && trees[1].len() == 240 && trees[0] == trees[1]).then_some(())
    });
}

#[test]
#[ignore = "long"]
fn a_folder_can_take_the_name_of_a_file() {
    let desks = Desk::two();
    desks[0].write("notes", "one");
    until_equal("the other folder has the file", &desks, &["notes"]);
    fs::remove_file(desks[0].album.join("notes")).unwrap();
    desks[0].write("notes/first", "two");
    until_equal("only the folder is left", &desks, &["notes/first"]);
}

#[test]
fn concurrent_changes_stay_until_a_user_resolves_them() {
    let desks = Desk::two();
    let [one, two] = &desks;
    one.write("letter.txt", "first");
    until_equal("both have the letter", &desks, &["letter.txt"]);
    for (desk, text) in [(one, "from ann"), (two, "from bob")] {
        desk.folder("pause");
        desk.write("letter.txt", text);
    }
    desks.iter().for_each(|desk| desk.folder("resume"));
    eventually("both folders show both versions", || {
        let trees = desks.iter().map(Desk::tree);
        let mut contents = trees.map(|tree| {
            let mut contents: Vec<Vec<u8>> = tree.into_values().collect();
            contents.sort();
            contents
        });
        contents
            .all(|contents| contents == [b"from ann", b"from bob"])
            .then_some(())
    });
    assert_eq!(one.status()["conflicts"], serde_json::json!(["letter.txt"]));
    two.write("letter.txt", "from both");
    eventually("the next version is beside the other one", || {
        one.tree()
            .values()
            .any(|it| it == b"from both")
            .then_some(())
    });
    assert_eq!(one.tree()[Path::new("letter.txt")], b"from ann");
    let letter = two.album.join("letter.txt");
    two.site
        .ok(&["folder", "resolve", letter.to_str().unwrap()]);
    until_equal("one version is left", &desks, &["letter.txt"]);
    assert_eq!(one.tree()[Path::new("letter.txt")], b"from both");
}

#[test]
#[ignore = "long"]
fn deleting_most_of_a_folder_needs_a_confirmation() {
    let desks = Desk::two();
    let [one, two] = &desks;
    let names = ["1", "2", "3", "4", "5"];
    names.iter().for_each(|name| one.write(name, name));
    until_equal("both have the files", &desks, &names);
    let delete_most = || {
        for name in &names[..4] {
            fs::remove_file(one.album.join(name)).unwrap();
        }
        eventually("the folder asks", || {
            (one.status()["state"] == "asking").then_some(())
        });
        assert_eq!(two.tree().len(), 5);
    };
    delete_most();
    let status = one.site.ok(&["folder", "status"]);
    assert!(status.contains("4 of 5 files are missing"), "{status}");
    one.folder("undo");
    until_equal("the files return", &desks, &names);
    delete_most();
    one.folder("confirm");
    until_equal("the files are deleted", &desks, &names[4..]);
    one.site
        .refuses(&["folder", "confirm", one.path()], 6, "folder status");
}

#[test]
#[ignore = "long"]
fn a_killed_node_continues_where_it_stopped() {
    let mut desks = Desk::two();
    let names: Vec<String> = (0..200).map(|number| format!("{number:03}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    for name in &names {
        desks[0].write(name, name.repeat(20_000));
    }
    eventually("some files have arrived", || {
        (desks[1].tree().len() > 10).then_some(())
    });
    for desk in &mut desks {
        desk.site.kill();
        desk.site.up();
    }
    until_equal("all files have arrived", &desks, &names);
    for desk in &desks {
        desk.site
            .ok(&["folder", "status", desk.path(), "--wait", "1m"]);
        let trash = desk.site.ok(&["folder", "trash", desk.path()]);
        assert_eq!(trash, "", "no file was replaced or deleted");
    }
}

#[test]
fn placeholders_stand_for_files_of_other_machines() {
    let one = Desk::new(Site::founded("ann"), &[]);
    let film: Vec<u8> = (0..50_000_u32).flat_map(u32::to_le_bytes).collect();
    one.write("film.mp4", &film);
    one.write("notes.txt", "short");
    let two = Site::joined("bob", &one.site.invite());
    let two = Desk::new(two, &["--on-demand", "--quota", "1G"]);
    let names = |desk: &Desk| -> Vec<String> {
        let tree = desk.tree().into_keys();
        tree.map(|path| path.to_str().unwrap().to_owned()).collect()
    };
    eventually("a placeholder is there", || {
        (names(&two) == ["film.mp4.meshwork", "notes.txt"]).then_some(())
    });
    let film_path = two.album.join("film.mp4");
    let film_path = film_path.to_str().unwrap();
    let mistyped = format!("{film_path}4");
    two.site
        .refuses(&["folder", "fetch", &mistyped], 4, "no file");
    two.site.ok(&["folder", "fetch", film_path]);
    eventually("the film is there", || {
        (names(&two) == ["film.mp4", "notes.txt"]).then_some(())
    });
    assert!(fs::read(film_path).unwrap() == film);
    two.site.ok(&["folder", "free", film_path]);
    eventually("the placeholder has returned", || {
        (names(&two) == ["film.mp4.meshwork", "notes.txt"]).then_some(())
    });
    // Removing the ending of the placeholder gets the content as well.
    fs::rename(two.album.join("film.mp4.meshwork"), film_path).unwrap();
    eventually("the film is there again", || {
        fs::read(film_path)
            .is_ok_and(|found| found == film)
            .then_some(())
    });
    assert_eq!(names(&one), ["film.mp4", "notes.txt"]);
    one.site.refuses(
        &[
            "folder",
            "free",
            one.album.join("film.mp4").to_str().unwrap(),
        ],
        6,
        "--on-demand",
    );
}

#[test]
fn nothing_outside_of_the_folder_is_touched() {
    let desks = Desk::two();
    let [one, two] = &desks;
    let outside = one.site.root.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("secret"), "1").unwrap();
    one.write("photo", "2");
    symlink(&outside, one.album.join("link")).unwrap();
    eventually("the link has arrived", || {
        two.album.join("link").is_symlink().then_some(())
    });

    // The mesh has files below a name that is a link on both machines.
    let photo = one.album.join("photo");
    let below = "photos/album/link/secret";
    one.site
        .ok(&["files", "put", below, photo.to_str().unwrap()]);
    two.write("last", "3");
    eventually("both have seen the file", || {
        let is_at_rest = |desk: &Desk| desk.status()["state"] == "synced";
        (one.album.join("last").exists() && desks.iter().all(is_at_rest)).then_some(())
    });
    assert_eq!(fs::read(outside.join("secret")).unwrap(), b"1");

    let sync = |path: &Path, code: i32, text: &str| {
        let path = path.to_str().unwrap();
        let args = ["folder", "sync", path, "photos/album"];
        one.site.refuses(&args, code, text);
    };
    sync(&one.album.join("2026"), 6, "cannot contain another");
    sync(one.site.root.path(), 6, "data folder");
    sync(&one.site.folder().join("x"), 6, "data folder");
    sync(&outside.join("a/b"), 4, "there is no folder");
    let other = ["folder", "sync", one.path(), "films/"];
    one.site.refuses(&other, 6, "photos/album/");
}

#[test]
#[ignore = "long"]
fn a_folder_without_its_marker_deletes_nothing() {
    let desks = Desk::two();
    let [one, two] = &desks;
    let names = ["1", "2"];
    names.iter().for_each(|name| one.write(name, name));
    until_equal("both have the files", &desks, &names);
    // This looks like a disk that is not mounted.
    let away = one.site.root.path().join("away");
    fs::rename(&one.album, &away).unwrap();
    fs::create_dir(&one.album).unwrap();
    eventually("the sync has stopped", || {
        (one.status()["state"] == "failed").then_some(())
    });
    assert_eq!(two.tree().len(), 2);
    fs::remove_dir(&one.album).unwrap();
    fs::rename(&away, &one.album).unwrap();
    two.write("3", "3");
    until_equal("the sync continues", &desks, &["1", "2", "3"]);
    let (_, refusal) = two.site.fails(&["folder", "stop", one.path()]);
    assert!(refusal.contains("another node"), "{refusal}");
    one.folder("stop");
    assert_eq!(one.site.ok(&["folder", "ls"]), "");
    assert_eq!(one.tree().len(), 3);
    assert!(!one.album.join(".meshwork/folder.json").exists());
}

#[test]
#[ignore = "long"]
fn a_pause_stops_an_upload_and_its_problem_ends_with_the_next_attempt() {
    let [one, mut two] = Desk::two();
    two.restart_with("files_fetch_kib_per_second = 1000");
    one.write("film", vec![7; 30_000_000]);
    let is_arriving = || {
        let status = two.status();
        let has_begun = (1..30_000_000).contains(&status["left_bytes"].as_u64()?);
        (has_begun && status["problem_count"] == 0).then_some(())
    };
    eventually("the transfer begins", is_arriving);
    one.folder("pause");
    eventually("it stops", || {
        (two.status()["problem_count"] == 1).then_some(())
    });
    one.folder("resume");
    two.site
        .run(&["folder", "status", two.path(), "--wait", "1s"]);
    eventually("it continues", is_arriving);
}

#[test]
fn records_continue_after_their_compaction() {
    let desk = Desk::new(Site::founded("ann"), &[]);
    let path = desk.album.join(".meshwork/records");
    let bytes = || fs::metadata(&path).unwrap().len();
    desk.folder("pause");
    let gone = meshwork_folder::FolderPath::new(b"gone").unwrap();
    fs::write(
        &path,
        meshwork_folder::FolderRecord::Gone(gone)
            .encode()
            .repeat(10_000),
    )
    .unwrap();
    desk.folder("resume");
    eventually("the file shrinks", || (bytes() == 0).then_some(()));
    desk.write("note", "text");
    eventually("the file grows", || (bytes() > 0).then_some(()));
}

#[test]
fn sync_waits_for_an_edit_that_the_node_has_not_read_yet() {
    let [mut ann, mut bob] = Desk::two();
    ann.write("last.txt", "written just now");
    ann.site.ok(&["sync", "--wait", "1m"]);
    ann.site.stop();
    eventually("the edit is in the other folder", || {
        bob.album.join("last.txt").exists().then_some(())
    });

    bob.write("alone.txt", "no other member is online");
    bob.site.fails(&["sync", "--wait", "1s"]);
    bob.site.ok(&["sync", "notes/", "--wait", "1m"]);
    bob.site.stop();
}
