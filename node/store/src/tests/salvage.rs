//! Stores that cannot be opened. All intact records must be readable.

use std::fs;
use std::path::Path;

use meshwork_sync::{Batch, Space, Store};

use super::damage::{small, used};
use super::{commit, put};
use crate::open::open_engine;
use crate::{
    DataDir, EngineKind, OpenStoreError, Origin, Records, SalvageStore, check_store, salvage_store,
};

const RECORDS: u32 = 900;

fn value(number: u32) -> Vec<u8> {
    number.to_be_bytes().repeat(50)
}

/// Writes records to tables and journals. Each is written twice, and every third is removed.
fn fill(folder: &Path) {
    for run in 0..2 {
        let engine = open_engine(folder, &small(EngineKind::Fjall)).unwrap();
        for number in 0..RECORDS {
            let mut batch = Batch::default();
            let written = if run == 0 { 0 } else { number };
            batch.put(Space::Objects, number.to_be_bytes(), value(written));
            if run == 1 && number % 3 == 0 {
                batch.delete(Space::Objects, number.to_be_bytes());
            }
            batch.put(Space::Meta, b"last", number.to_be_bytes());
            commit(&*engine, batch);
        }
        engine.close().unwrap();
    }
}

fn read(folder: &Path) -> Vec<(Vec<u8>, Vec<u8>)> {
    let engine = open_engine(folder, &small(EngineKind::Fjall)).unwrap();
    let store = Records::new(engine.clone());
    let last = store.get(Space::Meta, b"last").unwrap();
    assert_eq!(last, Some((RECORDS - 1).to_be_bytes().to_vec()));
    let records = store.scan(Space::Objects, b"", None, usize::MAX).unwrap();
    engine.close().unwrap();
    records
}

#[test]
fn a_store_without_its_manifests_is_read_out_whole_and_set_aside() {
    let folder = tempfile::tempdir().unwrap();
    let mut opened = DataDir::open(folder.path()).unwrap();
    let store = opened.dir.store_folder();
    fill(&store);
    let sound = read(&store);
    assert_eq!(sound.len(), 600);
    assert!(check_store(&store).unwrap().is_whole());

    for keyspace in 0..=5 {
        let current = store.join(format!("fjall/keyspaces/{keyspace}/current"));
        fs::write(current, "noise").unwrap();
    }
    let refused = open_engine(&store, &small(EngineKind::Fjall)).unwrap_err();
    assert!(matches!(refused, OpenStoreError::Refused { .. }));
    assert!(
        refused.to_string().contains("meshwork store salvage"),
        "{refused}"
    );
    assert!(!check_store(&store).unwrap().is_whole());

    let remains = salvage_store(&store).unwrap();
    assert_eq!(remains.damaged, 0);
    assert!(remains.set_aside.unwrap().join("version").exists());
    assert!(read(&store) == sound, "another state was read out");
    let engine = open_engine(&store, &small(EngineKind::Fjall)).unwrap();
    let origin = opened.origin(&Records::new(engine)).unwrap();
    assert!(
        matches!(origin, Origin::Copied(_)),
        "it fills up again: {origin:?}"
    );
}

#[test]
fn a_damaged_table_costs_the_records_of_its_damaged_blocks() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path());
    let tables = folder.path().join("fjall/keyspaces/2/tables");
    let largest = fs::read_dir(tables)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .max_by_key(|path| path.metadata().unwrap().len())
        .unwrap();
    let mut bytes = fs::read(&largest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    fs::write(&largest, bytes).unwrap();
    let remains = salvage_store(folder.path()).unwrap();
    assert!(!remains.is_whole());
    let left = read(folder.path()).len();
    assert!((500..700).contains(&left), "{left} of 600");
}

/// The journal has lost the newer of two versions, but a table still has it.
#[test]
fn an_older_version_in_a_damaged_journal_does_not_replace_a_newer_one_in_a_table() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open_engine(folder.path(), &small(EngineKind::Fjall)).unwrap();
    let write = |key: &[u8], number| {
        let batch = put(Space::Objects, key, &value(number));
        commit(&*engine, batch);
    };
    write(b"key", 1);
    write(b"key", 2);
    (0..RECORDS).for_each(|number| write(&number.to_be_bytes(), number));
    engine.close().unwrap();
    let journal = folder.path().join("fjall/0.jnl");
    let mut bytes = used(&journal);
    let newer = value(2);
    let mut parts = bytes.windows(newer.len());
    let place = parts.position(|part| part == newer).unwrap();
    bytes[place] ^= 1;
    fs::write(journal, bytes).unwrap();
    assert!(!salvage_store(folder.path()).unwrap().is_whole());
    let engine = open_engine(folder.path(), &small(EngineKind::Fjall)).unwrap();
    let read = Records::new(engine).get(Space::Objects, b"key");
    assert_eq!(read, Ok(Some(newer)));
}

#[test]
fn where_there_is_no_store_nothing_is_salvaged() {
    let folder = tempfile::tempdir().unwrap();
    let none = salvage_store(folder.path());
    assert!(matches!(none, Err(SalvageStore::None { .. })));
}

/// The power failed after the damaged store was moved aside, and before the new one was moved into
/// place.
#[test]
fn an_interrupted_salvage_is_completed_by_the_next_open() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open_engine(folder.path(), &small(EngineKind::Fjall)).unwrap();
    commit(&*engine, put(Space::Objects, b"a", b"1"));
    engine.close().unwrap();
    salvage_store(folder.path()).unwrap();
    fs::rename(
        folder.path().join("fjall"),
        folder.path().join("fjall.fresh"),
    )
    .unwrap();
    let engine = open_engine(folder.path(), &small(EngineKind::Fjall)).unwrap();
    let read = Records::new(engine).get(Space::Objects, b"a");
    assert_eq!(read, Ok(Some(b"1".to_vec())));
}
