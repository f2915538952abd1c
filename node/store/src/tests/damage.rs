//! Damaged files. Every read must return the right value or a typed error, or the store must refuse
//! to open. A wrong value or a panic is never acceptable.

use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use meshwork_sync::{ReadStore, Space, Store};

use super::{commit, config, durable_kinds, put};
use crate::open::open_engine;
use crate::{EngineKind, OpenStoreError, Records, StoreConfig};

const RECORDS: u32 = 600;
const TRIES: u64 = 40;

fn value(number: u32) -> Vec<u8> {
    number.to_be_bytes().repeat(64)
}

/// Small tables, so that there are records in tables and in a journal.
pub(crate) fn small(kind: EngineKind) -> StoreConfig {
    StoreConfig {
        memtable_bytes: 32 * 1024,
        ..config(kind)
    }
}

fn fill(folder: &Path, kind: EngineKind) {
    for part in 0..3 {
        let engine = open_engine(folder, &small(kind)).unwrap();
        for number in (part..RECORDS).step_by(3) {
            let key = number.to_be_bytes();
            let batch = put(Space::Objects, &key, &value(number));
            commit(&*engine, batch);
        }
        engine.close().unwrap();
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let entries = fs::read_dir(folder).unwrap();
    let mut entries: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    for path in entries {
        if path.is_dir() {
            found.extend(files(&path));
        } else if path.metadata().unwrap().len() > 0 {
            found.push(path);
        }
    }
    found
}

/// Copies files with their holes, because a journal is 64 MiB long and nearly empty.
pub(super) fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            copy_file(&entry.path(), &target);
        }
    }
}

fn copy_file(from: &Path, to: &Path) {
    let bytes = used(from);
    let mut file = File::create(to).unwrap();
    file.write_all(&bytes).unwrap();
    file.set_len(from.metadata().unwrap().len()).unwrap();
}

/// Returns the bytes of a file up to its first hole.
pub(crate) fn used(path: &Path) -> Vec<u8> {
    let mut file = File::open(path).unwrap();
    let mut bytes = Vec::new();
    let mut chunk = vec![0; 64 * 1024];
    loop {
        let length = file.read(&mut chunk).unwrap();
        if length == 0 || chunk[..length].iter().all(|byte| *byte == 0) {
            return bytes;
        }
        bytes.extend_from_slice(&chunk[..length]);
    }
}

fn flip(path: &Path, random: u64) {
    let used = used(path);
    if used.is_empty() {
        return;
    }
    let position = usize::try_from(random % used.len() as u64).unwrap();
    let mut file = File::options().write(true).open(path).unwrap();
    file.seek(SeekFrom::Start(position as u64)).unwrap();
    file.write_all(&[used[position] ^ (1 << ((random >> 40) % 8))])
        .unwrap();
}

fn cut(path: &Path, random: u64) {
    let length = used(path).len().max(1) as u64;
    let file = File::options().write(true).open(path).unwrap();
    file.set_len(random % length).unwrap();
}

/// The results of reading a damaged store.
#[derive(Debug, Default)]
struct Answers {
    right: u32,
    errors: u32,
    missing: u32,
    refused: u32,
}

impl Answers {
    fn read(&mut self, folder: &Path, kind: EngineKind, name: &Path) {
        let engine = match open_engine(folder, &small(kind)) {
            Ok(engine) => engine,
            Err(error) => {
                assert!(matches!(error, OpenStoreError::Refused { .. }), "{error}");
                assert!(error.to_string().contains("move it away"), "{error}");
                self.refused += 1;
                return;
            }
        };
        let store = Records::new(engine.clone());
        for number in 0..RECORDS {
            match store.get(Space::Objects, &number.to_be_bytes()) {
                Ok(Some(found)) => {
                    assert_eq!(found, value(number), "a wrong value");
                    self.right += 1;
                }
                Ok(None) => self.missing += 1,
                Err(ReadStore::Damaged { .. } | ReadStore::Engine { .. }) => self.errors += 1,
                Err(other) => panic!("{other}"),
            }
        }
        let reported = folder.join("fjall/lost").exists();
        assert!(
            self.missing == 0 || reported,
            "{} records vanished without a word: {}",
            self.missing,
            name.display()
        );
        if let Ok(records) = store.scan(Space::Objects, b"", None, 10_000) {
            for (key, found) in records {
                let number = u32::from_be_bytes(key.try_into().expect("a key that we wrote"));
                assert_eq!(found, value(number), "a wrong value");
            }
        }
        // Closing writes to the damaged files. It may fail, but must not panic.
        if let Err(reason) = engine.close() {
            assert!(!reason.is_empty());
        }
    }
}

/// Damages each file of an intact store in turn, and returns the results for each file over all
/// attempts.
fn damage(kind: EngineKind, harm: fn(&Path, u64)) -> Vec<(PathBuf, Answers)> {
    let sound = tempfile::tempdir().unwrap();
    fill(sound.path(), kind);
    let names = files(sound.path());
    let mut all: Vec<(PathBuf, Answers)> = Vec::new();
    for try_number in 0..TRIES {
        let random =
            (try_number + 1 + std::process::id() as u64 * 1000).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let index = usize::try_from(try_number).unwrap() % names.len();
        let name = names[index].strip_prefix(sound.path()).unwrap();
        let damaged = tempfile::tempdir().unwrap();
        copy(sound.path(), damaged.path());
        harm(&damaged.path().join(name), random >> 3);
        let mut answers = Answers::default();
        answers.read(damaged.path(), kind, name);
        all.push((name.to_path_buf(), answers));
    }
    all
}

#[test]
#[ignore = "long"]
fn an_undamaged_copy_reads_right() {
    for kind in durable_kinds() {
        for (_, answers) in damage(kind, |_, _| ()).into_iter().take(3) {
            assert_eq!(answers.right, RECORDS, "{answers:?}");
        }
    }
}

#[test]
fn flipped_bits_never_give_a_wrong_value_or_a_panic() {
    for kind in durable_kinds() {
        let all = damage(kind, flip);
        let noticed = all
            .iter()
            .filter(|(_, answers)| answers.errors + answers.refused > 0);
        assert!(noticed.count() > 0, "no flip hit anything: {all:?}");
    }
}

#[test]
fn cut_files_never_give_a_wrong_value_or_a_panic() {
    for kind in durable_kinds() {
        let all = damage(kind, cut);
        let noticed = all
            .iter()
            .filter(|(_, answers)| answers.errors + answers.missing + answers.refused > 0);
        assert!(noticed.count() > 0, "no cut hit anything: {all:?}");
    }
}

/// These are the remains of a first start that was killed, in which no data were acknowledged.
#[test]
fn a_creation_that_was_interrupted_is_made_anew() {
    let whole = tempfile::tempdir().unwrap();
    open_engine(whole.path(), &small(EngineKind::Fjall)).unwrap();
    let mut remains: Vec<Vec<&str>> = vec![
        vec!["version"],
        vec!["0.jnl"],
        vec!["version", "0.jnl"],
        vec!["keyspaces"],
        vec!["keyspaces/0/current"],
        vec!["keyspaces/3/current"],
        vec!["keyspaces/4", "keyspaces/5"],
        vec!["version", "keyspaces/0/current"],
    ];
    remains.push(Vec::new());
    for missing in remains {
        let folder = tempfile::tempdir().unwrap();
        copy(whole.path(), folder.path());
        for name in &missing {
            let path = folder.path().join("fjall").join(name);
            if path.is_dir() {
                fs::remove_dir_all(path).unwrap();
            } else {
                fs::write(&path, "").unwrap();
            }
        }
        let engine = open_engine(folder.path(), &small(EngineKind::Fjall))
            .unwrap_or_else(|error| panic!("without {missing:?}: {error}"));
        let batch = put(Space::Objects, b"key", b"value");
        commit(&*engine, batch);
        engine.close().unwrap();
        let engine = open_engine(folder.path(), &small(EngineKind::Fjall)).unwrap();
        let read = Records::new(engine).get(Space::Objects, b"key");
        assert_eq!(read, Ok(Some(b"value".to_vec())), "without {missing:?}");
    }
}

/// `fjall` itself would end the process for some of these bits.
#[test]
fn a_damaged_manifest_is_refused_by_name_also_after_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), EngineKind::Fjall);
    fs::remove_file(folder.path().join("fjall/clean")).unwrap();
    let keyspace = folder.path().join("fjall/keyspaces/2");
    let current = fs::read(keyspace.join("current")).unwrap();
    let version = u64::from_le_bytes(current[..8].try_into().unwrap());
    for name in ["current".to_owned(), format!("v{version}")] {
        let path = keyspace.join(name);
        let sound = fs::read(&path).unwrap();
        // The last byte of both files has no meaning for `fjall`.
        for place in (0..sound.len() - 1).step_by(5) {
            let mut damaged = sound.clone();
            damaged[place] ^= 1;
            fs::write(&path, damaged).unwrap();
            let refused = open_engine(folder.path(), &small(EngineKind::Fjall)).unwrap_err();
            assert!(refused.to_string().contains("keyspaces/2"), "{refused}");
        }
        fs::write(&path, sound).unwrap();
    }
    open_engine(folder.path(), &small(EngineKind::Fjall)).unwrap();
}
