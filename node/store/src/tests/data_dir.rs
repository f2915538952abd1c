//! Tests of locking a data folder, and of detecting copied and restored ones.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use meshwork_sync::{Space, Store};
use tempfile::TempDir;

use super::{commit, put};
use crate::open::open_engine;
use crate::{
    CopySign, DataDir, Memory, OpenDataDir, Origin, Records, StoreConfig, write_atomically,
};

/// A store in memory that belongs to the folder and survives restarts.
struct Node {
    engine: Arc<Memory>,
}

impl Node {
    fn new() -> Self {
        Self {
            engine: Arc::new(Memory::new(0)),
        }
    }

    /// Performs a complete start and stop.
    fn start(&self, folder: &Path) -> Origin {
        let mut opened = DataDir::open(folder).unwrap();
        let store = Records::new(self.engine.clone());
        let origin = opened.origin(&store).unwrap();
        commit(&*self.engine, opened.dir.next_generation());
        opened.dir.confirm().unwrap();
        origin
    }
}

/// A data folder in which a node was started.
fn started() -> (TempDir, Node) {
    let (folder, node) = (tempfile::tempdir().unwrap(), Node::new());
    node.start(folder.path());
    (folder, node)
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(copied.unwrap().success());
}

#[test]
fn a_new_folder_is_new_and_a_restarted_one_is_here() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().join("a/b");
    let node = Node::new();
    assert_eq!(node.start(&folder), Origin::New);
    for _ in 0..5 {
        assert_eq!(node.start(&folder), Origin::Here);
    }
}

#[test]
fn a_renamed_folder_is_here() {
    let folder = tempfile::tempdir().unwrap();
    let (was, is) = (folder.path().join("was"), folder.path().join("is"));
    let node = Node::new();
    node.start(&was);
    fs::rename(&was, &is).unwrap();
    assert_eq!(node.start(&is), Origin::Here);
}

#[test]
fn a_copied_folder_is_copied_once() {
    let folder = tempfile::tempdir().unwrap();
    let (was, is) = (folder.path().join("was"), folder.path().join("is"));
    let node = Node::new();
    node.start(&was);
    copy(&was, &is);
    assert!(DataDir::open(&is).unwrap().copied);
    assert_eq!(node.start(&is), Origin::Copied(CopySign::OtherFile));
    assert_eq!(node.start(&is), Origin::Here);
}

#[test]
fn a_folder_restored_under_its_own_name_is_copied() {
    let folder = tempfile::tempdir().unwrap();
    let (was, backup) = (folder.path().join("was"), folder.path().join("backup"));
    let node = Node::new();
    node.start(&was);
    copy(&was, &backup);
    fs::remove_dir_all(&was).unwrap();
    copy(&backup, &was);
    assert_eq!(node.start(&was), Origin::Copied(CopySign::OtherFile));
}

/// The files keep their inodes, and only their contents are reset.
#[test]
fn a_folder_restored_in_place_is_copied() {
    for (names, sign) in [
        (&["marker", "witness"][..], CopySign::OtherFile),
        (&["marker"], CopySign::OtherFile),
        (&["witness"], CopySign::OtherWitness),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let (was, backup) = (folder.path().join("was"), folder.path().join("backup"));
        let node = Node::new();
        node.start(&was);
        copy(&was, &backup);
        node.start(&was);
        node.start(&was);
        for name in names {
            let content = fs::read(backup.join(name)).unwrap();
            fs::write(was.join(name), content).unwrap();
        }
        assert_eq!(node.start(&was), Origin::Copied(sign), "{names:?}");
        assert_eq!(node.start(&was), Origin::Here);
    }
}

/// Links each file into a backup folder, because `cp -l` is missing on some Macs.
const LINK_FILES: &str = r#"umask 077; cd "$F"
    find . -type d -exec mkdir -p "$F.links/{}" \; -o -exec ln {} "$F.links/{}" \;"#;

fn shell(script: &str, folder: &Path) {
    let ran = Command::new("sh")
        .args(["-ec", script])
        .env("F", folder)
        .status();
    assert!(ran.unwrap().success(), "{script}");
}

#[test]
fn what_tidies_or_backs_up_a_folder_makes_no_copy_of_it() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().join("data");
    let node = Node::new();
    node.start(&folder);
    for script in [
        "chown -R \"$(id -u)\" \"$F\"",
        "chmod -R g+rwX \"$F\"; chmod g+s \"$F\" \"$F/store\"",
        "chmod -R go-rwx \"$F\"",
        "touch -a \"$F\"/*",
        "touch \"$F\"/*",
        LINK_FILES,
        "tar -cf \"$F.tar\" -C \"$F\" .",
        "mkdir \"$F.x\"; mv \"$F\"/* \"$F.x\"; rmdir \"$F\"; mv \"$F.x\" \"$F\"",
    ] {
        shell(script, &folder);
        assert_eq!(node.start(&folder), Origin::Here, "{script}");
    }
}

/// The marker in the backup is the original file, and the original store has changed since.
#[test]
fn a_backup_by_hard_links_that_is_put_to_use_is_copied() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().join("data");
    let node = Node::new();
    node.start(&folder);
    shell(LINK_FILES, &folder);
    let links = folder.with_extension("links");
    assert_eq!(node.start(&links), Origin::Copied(CopySign::OtherFolder));
}

/// Two states with the same predecessor have equal counters, and are distinguished by their random
/// bits.
#[test]
fn the_store_of_a_copy_is_not_taken_for_the_original_s() {
    let (folder, node) = started();
    let copied = Node {
        engine: Arc::new(node.engine.image(1)),
    };
    for _ in 0..2 {
        node.start(folder.path());
    }
    let elsewhere = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        copied.start(elsewhere.path());
    }
    let other = CopySign::OtherGeneration;
    assert_eq!(copied.start(folder.path()), Origin::Copied(other));
}

#[test]
fn a_store_that_was_set_back_alone_is_copied() {
    let (folder, node) = started();
    node.start(folder.path());
    let old = Node::new();
    let mut opened = DataDir::open(folder.path()).unwrap();
    let origin = opened.origin(&Records::new(old.engine.clone())).unwrap();
    assert_eq!(origin, Origin::Copied(CopySign::OtherGeneration));
    // Both continue from the greater number.
    commit(&*old.engine, opened.dir.next_generation());
    opened.dir.confirm().unwrap();
    drop(opened);
    assert_eq!(old.start(folder.path()), Origin::Here);
}

/// This holds for any number of crashes, at any point.
#[test]
fn a_crash_between_batch_and_marker_is_no_copy() {
    let (folder, node) = started();
    for killed_after_witness in [false, true, true, false, true, false, false] {
        let mut opened = DataDir::open(folder.path()).unwrap();
        let store = Records::new(node.engine.clone());
        assert_eq!(opened.origin(&store).unwrap(), Origin::Here);
        commit(&*node.engine, opened.dir.next_generation());
        if killed_after_witness {
            let generation = store.get(Space::Meta, b"\xffgeneration").unwrap().unwrap();
            write_atomically(&folder.path().join("witness"), &generation).unwrap();
        }
    }
    assert_eq!(node.start(folder.path()), Origin::Here);
}

/// Creates the files and the record of release 0.1.0, which increments the generation by one and
/// compares the change time of the witness.
#[test]
#[cfg(unix)]
fn a_folder_of_the_first_release_is_here_also_after_chown() {
    use std::os::unix::fs::MetadataExt;
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let node = Node::new();
    drop(DataDir::open(folder.path()).unwrap());
    for generation in [3_u64, 4] {
        let mut batch = meshwork_sync::Batch::default();
        batch.put(Space::Meta, b"\xffgeneration", generation.to_le_bytes());
        commit(&*node.engine, batch);
        // After a crash, the store may be one generation ahead.
        if generation == 4 {
            break;
        }
        fs::write(path("witness"), generation.to_le_bytes()).unwrap();
        fs::write(path("marker"), "").unwrap();
        let (marker, witness) = (path("marker").metadata(), path("witness").metadata());
        let (marker, witness) = (marker.unwrap(), witness.unwrap());
        let born = marker.created().ok();
        let born = born.map(|at| at.duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos());
        let born = born.map(|nanos| u64::try_from(nanos).unwrap());
        let device = born.is_none().then_some(marker.dev());
        let file = (marker.ino(), born, device);
        let changed = (witness.ctime(), witness.ctime_nsec());
        let written = (generation, file, changed, None::<u64>);
        fs::write(path("marker"), postcard::to_vec(&written).unwrap()).unwrap();
    }
    shell(
        "chown -R \"$(id -u)\" \"$F\"; chmod -R g+r \"$F\"",
        folder.path(),
    );
    assert_eq!(node.start(folder.path()), Origin::Here);
    assert_eq!(node.start(folder.path()), Origin::Here);
}

#[test]
fn a_crash_in_the_first_start_draws_a_new_id() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::new();
    let opened = DataDir::open(folder.path()).unwrap();
    commit(&*node.engine, opened.dir.next_generation());
    drop(opened);
    let origin = node.start(folder.path());
    assert_eq!(origin, Origin::Copied(CopySign::NoMarker));
}

#[test]
fn a_marker_of_noise_makes_a_copy() {
    let (folder, node) = started();
    for noise in [&b""[..], b"\xff", &[0xff; 1_000]] {
        fs::write(folder.path().join("marker"), noise).unwrap();
        assert!(matches!(node.start(folder.path()), Origin::Copied(_)));
    }
}

#[test]
fn a_damaged_generation_record_makes_a_copy() {
    let (folder, node) = started();
    let records = Records::new(node.engine.clone());
    let records = records.scan(Space::Meta, b"\xff", None, 1).unwrap();
    assert!(node.engine.flip_bit(Space::Meta, &records[0].0, 3));
    let origin = node.start(folder.path());
    assert_eq!(origin, Origin::Copied(CopySign::OtherGeneration));
}

/// Tests the whole sequence: damage in the middle of a journal, which the engine mistakes for a
/// torn end, leads to a new replica id.
#[test]
fn a_journal_that_lost_acknowledged_batches_makes_a_copy() {
    let folder = tempfile::tempdir().unwrap();
    let start = |sizes: &StoreConfig| {
        let mut opened = DataDir::open(folder.path()).unwrap();
        let engine = open_engine(&opened.dir.store_folder(), sizes).unwrap();
        let origin = opened.origin(&Records::new(engine.clone())).unwrap();
        commit(&*engine, opened.dir.next_generation());
        opened.dir.confirm().unwrap();
        for number in 0..50_u8 {
            commit(&*engine, put(Space::Objects, &[number, 1], &[7; 100]));
        }
        engine.close().unwrap();
        origin
    };
    let config = StoreConfig::default();
    assert_eq!(start(&config), Origin::New);
    assert_eq!(start(&config), Origin::Here);
    let journal = folder.path().join("store/fjall/0.jnl");
    let file = fs::File::options().write(true).open(&journal).unwrap();
    meshwork_base::platform::write_at(&file, &[0xee; 64], 8_000).unwrap();
    let lost = Origin::Copied(CopySign::LostRecords);
    assert_eq!(start(&config), lost);
    assert_eq!(start(&config), Origin::Here);
}

#[test]
fn a_second_start_is_refused_with_folder_and_process() {
    let folder = tempfile::tempdir().unwrap();
    let first = DataDir::open(folder.path()).unwrap();
    let second = DataDir::open(folder.path()).unwrap_err();
    let OpenDataDir::InUse { holder, .. } = &second else {
        panic!("{second}");
    };
    assert_eq!(*holder, Some(std::process::id()));
    let text = second.to_string();
    assert!(
        text.contains(&folder.path().display().to_string()),
        "{text}"
    );
    drop(first);
    DataDir::open(folder.path()).unwrap();
}

#[test]
fn a_mounted_volume_and_a_first_start_that_was_killed_are_fresh() {
    for names in [
        &["lost+found"][..],
        &["lock"],
        &["lock", "format.new", "lost+found"],
    ] {
        let folder = tempfile::tempdir().unwrap();
        for name in names {
            match *name {
                "lost+found" => fs::create_dir(folder.path().join(name)).unwrap(),
                name => fs::write(folder.path().join(name), "").unwrap(),
            }
        }
        assert_eq!(Node::new().start(folder.path()), Origin::New, "{names:?}");
    }
}

#[test]
fn a_folder_of_another_format_or_of_somebody_else_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("thesis.txt"), "chapter 1").unwrap();
    let opened = DataDir::open(folder.path());
    assert!(matches!(opened, Err(OpenDataDir::Format { .. })));
    fs::write(folder.path().join("format"), "meshwork data 2\n").unwrap();
    let Err(OpenDataDir::Format { found, .. }) = DataDir::open(folder.path()) else {
        panic!("opened");
    };
    assert_eq!(found, "meshwork data 2\n");
}

#[test]
#[cfg(unix)]
fn only_the_owner_may_enter_a_new_folder_and_read_its_files() {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().join("data");
    Node::new().start(&folder);
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&folder), 0o700);
    assert_eq!(mode(&folder.join("store")), 0o700);
    assert_eq!(mode(&folder.join("marker")), 0o600);
}

#[test]
fn writing_a_file_replaces_it_whole_and_leaves_nothing_beside_it() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file");
    write_atomically(&path, b"a long first content").unwrap();
    write_atomically(&path, b"second").unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"second");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    let nowhere = folder.path().join("absent/file");
    assert!(write_atomically(&nowhere, b"x").is_err());
}
