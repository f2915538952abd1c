//! A disk that fills up. Writes must fail with a clear error, reads must continue, and writes must
//! become possible again.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meshwork_sync::Space;

use super::{FOLDER, Opened, as_child, config, durable_kinds, given_to_child, put};
use crate::{EngineKind, Memory, Outcome, StoreConfig, StoreFailure};

const RESERVE: &str = "MESHWORK_TEST_RESERVE";
const NO_MOUNT: i32 = 77;

#[test]
fn a_write_that_would_eat_the_reserve_is_refused_until_there_is_room() {
    let free = Arc::new(AtomicU64::new(1_000_000));
    let config = StoreConfig {
        reserve_bytes: 1_000_000,
        ..config(EngineKind::Memory)
    };
    let opened = Opened::within(Arc::new(Memory::new(0)), free.clone(), &config);
    let refused = opened.store_one(0, b"a", &[1; 100]);
    let Outcome::StoreFailed { id: 0, reason } = refused else {
        panic!("{refused:?}");
    };
    let StoreFailure::Full {
        bytes_free: 1_000_000,
        bytes_needed,
    } = reason
    else {
        panic!("{reason}");
    };
    opened.committer.resume_after(0);
    assert_eq!(opened.store.bytes_free(), 0);
    free.store(bytes_needed, Ordering::SeqCst);
    let stored = opened.store_one(1, b"a", &[1; 100]);
    assert_eq!(stored, Outcome::Stored { id: 1 });
    free.store(500_000, Ordering::SeqCst);
    let batch = Arc::new(put(Space::Objects, b"a", &[1; 100]));
    opened.committer.submit_admitted(2, batch).unwrap();
    let stored = opened.next();
    assert_eq!(stored, Outcome::Stored { id: 2 }, "there was room before");
    assert_eq!(opened.store.bytes_free(), 0);
    free.store(1_000_007, Ordering::SeqCst);
    assert_eq!(opened.store.bytes_free(), 7);
}

/// This is not a test of its own. It runs on a small file system.
#[test]
fn child_fills_the_disk() {
    if let Some((folder, kind)) = given_to_child() {
        let reserve_bytes = std::env::var(RESERVE).unwrap().parse().unwrap();
        fill_and_recover(&folder, kind, reserve_bytes);
    }
}

fn fill_and_recover(folder: &Path, kind: EngineKind, reserve_bytes: u64) {
    let ballast = folder.join("ballast");
    std::fs::write(&ballast, vec![1; 8 << 20]).unwrap();
    let config = StoreConfig {
        reserve_bytes,
        memtable_bytes: 1 << 20,
        ..config(kind)
    };
    let opened = Opened::open(&folder.join("store"), config.clone());
    let value = [5; 10_000];
    let mut stored: u64 = 0;
    let failed = loop {
        match opened.store_one(stored, &stored.to_be_bytes(), &value) {
            Outcome::Stored { .. } => stored += 1,
            Outcome::StoreFailed { id, reason } => {
                assert!(matches!(reason, StoreFailure::Full { .. }), "{reason}");
                break id;
            }
        }
    };
    assert!(stored > 100, "{stored}");
    let records = opened.store.scan(Space::Objects, b"", None, 10_000);
    assert_eq!(records.unwrap().len() as u64, stored, "reads go on");
    opened.committer.resume_after(failed);
    std::fs::remove_file(&ballast).unwrap();
    for _ in 0..100 {
        let outcome = opened.store_one(stored, &stored.to_be_bytes(), &value);
        assert_eq!(outcome, Outcome::Stored { id: stored });
        stored += 1;
    }
    opened.committer.close().unwrap();
    let again = Opened::open(&folder.join("store"), config.clone());
    let records = again.store.scan(Space::Objects, b"", None, 10_000).unwrap();
    assert_eq!(records.len() as u64, stored, "nothing acknowledged is lost");
    assert!(records.iter().all(|(_, found)| found == &value));
    again.committer.close().unwrap();
    if kind == EngineKind::Fjall {
        start_without_room(folder, config);
    }
}

/// Another program has filled the disk while the node was off. The reserved space must be enough
/// for the first batch.
fn start_without_room(folder: &Path, config: StoreConfig) {
    let mut rest = File::create(folder.join("rest")).unwrap();
    while rest.write_all(&[1; 4_096]).is_ok() {}
    let opened = Opened::open(&folder.join("store"), config);
    let first = put(Space::Meta, b"started", b"1");
    opened.committer.submit_first(0, first).unwrap();
    assert_eq!(opened.next(), Outcome::Stored { id: 0 });
}

/// Runs the child on a tmpfs of 24 MiB in its own mount namespace. Returns `None` if this is not
/// permitted.
fn on_small_disk(child: &str, kind: EngineKind, reserve_bytes: u64) -> Option<bool> {
    let folder = tempfile::tempdir().unwrap();
    let script = format!(
        "mount -t tmpfs -o size=24m none \"${FOLDER}\" || exit {NO_MOUNT}; exec \"$0\" \"$@\""
    );
    let mut unshare = Command::new("unshare");
    unshare
        .args(["-m", "sh", "-c", &script])
        .arg(std::env::current_exe().unwrap())
        .env(RESERVE, reserve_bytes.to_string());
    let test = &format!("tests::full_disk::child_{child}");
    let status = as_child(&mut unshare, test, folder.path(), kind).status();
    let status = status.ok()?;
    match status.code() {
        Some(0) => Some(true),
        Some(1 | NO_MOUNT) if !can_mount() => None,
        _ => Some(false),
    }
}

fn can_mount() -> bool {
    Command::new("unshare")
        .args(["-m", "true"])
        .status()
        .is_ok_and(|status| status.success())
}

#[test]
fn a_full_disk_refuses_writes_and_takes_them_again() {
    for kind in durable_kinds() {
        match on_small_disk("fills_the_disk", kind, 4 << 20) {
            Some(passed) => assert!(passed, "{kind:?}: see the child's output"),
            None => println!("SKIPPED: no mount namespaces here"),
        }
    }
}

/// Without a reserve, the engine itself finds the disk full, stops, and is opened again.
#[test]
fn fjall_recovers_from_running_into_the_end_of_the_disk() {
    match on_small_disk("fills_the_disk", EngineKind::Fjall, 0) {
        Some(passed) => assert!(passed, "see the child's output"),
        None => println!("SKIPPED: no mount namespaces here"),
    }
}

/// Another program fills the disk between the check of the free space and the commit.
#[cfg(feature = "sled")]
#[test]
fn child_surprises_sled() {
    use crate::engine::{CommitGroup, Engine};
    let Some((folder, _)) = given_to_child() else {
        return;
    };
    std::thread::spawn(|| {
        std::thread::sleep(std::time::Duration::from_mins(1));
        std::process::abort()
    });
    let group = |key: usize, bytes| put(Space::Objects, &key.to_be_bytes(), &vec![5; bytes]).into();
    // The longest values go to files of their own.
    for bytes in (1..40).step_by(4).chain([5_000, 200_000]) {
        let store = folder.join(format!("{bytes}/sled"));
        std::fs::create_dir_all(&store).unwrap();
        let engine = crate::sled_engine::SledEngine::open(&store, 1 << 20).unwrap();
        let mut rest = tempfile::tempfile_in(&folder).unwrap();
        while rest.write_all(&[1; 65_536]).is_ok() {}
        if bytes == 200_000 {
            rest.set_len(rest.metadata().unwrap().len() - 65_536)
                .unwrap();
        }
        let (stored, failure) = (0..)
            .find_map(|key| Some((key, engine.commit(&group(key, bytes)).err()?)))
            .unwrap();
        // After a value file has failed, a thread of `sled` cancels the batch in the log. If that
        // write fails in time, too, `sled` is not stuck, and has to recover as for a short value.
        if bytes < 200_000 || matches!(failure, CommitGroup::Full) {
            assert!(matches!(failure, CommitGroup::Full), "{failure}");
            engine.rest().unwrap();
        } else {
            assert!(failure.to_string().contains("make room"), "{failure}");
        }
        assert_eq!(
            engine.scan(Space::Objects, b"", None, 9_999).unwrap().len(),
            stored
        );
        drop(rest);
        engine.close().unwrap();
    }
}

#[cfg(feature = "sled")]
#[test]
fn sled_reads_and_stops_after_the_disk_has_filled_during_a_commit() {
    match on_small_disk("surprises_sled", EngineKind::Sled, 0) {
        Some(passed) => assert!(passed, "see the child's output"),
        None => println!("SKIPPED: no mount namespaces here"),
    }
}
