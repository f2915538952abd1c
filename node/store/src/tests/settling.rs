//! The disk space of removed records must be freed even if there are no further writes.

use std::thread;
use std::time::{Duration, Instant};

use meshwork_base::platform::folder_bytes;
use meshwork_sync::{Batch, Space, Store};

use super::{commit, config};
use crate::open::open_engine;
use crate::{EngineKind, Group, Records, Settled, StoreConfig};

const RECORDS: u32 = 40_000;

/// Returns bytes that a table cannot compress.
fn noise(seed: &[u8], length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new()
        .update(seed)
        .finalize_xof()
        .fill(&mut bytes);
    bytes
}

#[test]
fn removed_records_give_back_their_disk_at_rest() {
    let folder = tempfile::tempdir().unwrap();
    let config = StoreConfig {
        memtable_bytes: 1 << 20,
        ..config(EngineKind::Fjall)
    };
    let engine = open_engine(folder.path(), &config).unwrap();
    let records = Records::new(engine.clone());
    let of = |change: &dyn Fn(&mut Batch, u32)| {
        for first in (0..RECORDS).step_by(1_000) {
            let mut batch = Batch::default();
            (first..first + 1_000).for_each(|number| change(&mut batch, number));
            let mut group = Group::default();
            group.add(&batch);
            engine.commit(&group).unwrap();
        }
    };
    of(&|batch, number| {
        batch.put(
            Space::Objects,
            number.to_be_bytes(),
            noise(&number.to_be_bytes(), 256),
        )
    });
    of(&|batch, number| {
        if number % 1_000 != 0 {
            batch.delete(Space::Objects, number.to_be_bytes());
        }
    });
    let tables = folder.path().join("fjall/keyspaces");
    let before = folder_bytes(&tables);
    let deadline = Instant::now() + Duration::from_secs(60);
    while engine.settle().unwrap() != Settled::MayMerge {
        assert!(Instant::now() < deadline, "it does not come to rest");
        thread::sleep(Duration::from_millis(20));
    }
    engine.merge(before / 4).unwrap();
    let settled = engine.settle().unwrap();
    assert_eq!(settled, Settled::MayMerge, "it merged without room");
    // The size includes the journals. Records that were still in memory are merged the next time.
    let mut merges = 0;
    while folder_bytes(&folder.path().join("fjall")) > before / 10 {
        if engine.settle().unwrap() == Settled::MayMerge {
            engine.merge(u64::MAX).unwrap();
            merges += 1;
            assert!(merges < 4, "there is always more to merge");
        }
        assert!(Instant::now() < deadline, "it stays on the disk");
        thread::sleep(Duration::from_millis(20));
    }
    let left = records
        .scan(Space::Objects, &[], None, RECORDS as usize)
        .unwrap();
    assert_eq!(left.len(), 40);
    engine.close().unwrap();
}

#[test]
fn a_few_long_records_that_were_removed_give_back_their_disk_after_a_restart_too() {
    const LONG: usize = 1 << 20;
    let folder = tempfile::tempdir().unwrap();
    let config = config(EngineKind::Fjall);
    let open = || open_engine(folder.path(), &config).unwrap();
    let engine = open();
    for number in 0..40_u8 {
        let mut batch = Batch::default();
        batch.put(Space::Meta, [number], noise(&[number], LONG));
        commit(&*engine, batch);
    }
    let mut batch = Batch::default();
    for number in 4..40_u8 {
        batch.delete(Space::Meta, [number]);
        batch.frees(Space::Meta, LONG as u64);
    }
    commit(&*engine, batch);
    engine.close().unwrap();
    drop(engine);
    let engine = open();
    let deadline = Instant::now() + Duration::from_secs(60);
    while folder_bytes(&folder.path().join("fjall")) > 12 * LONG as u64 {
        if engine.settle().unwrap() == Settled::MayMerge {
            engine.merge(u64::MAX).unwrap();
        }
        assert!(Instant::now() < deadline, "they stay on the disk");
        thread::sleep(Duration::from_millis(20));
    }
    let records = Records::new(engine.clone());
    let left = records.scan(Space::Meta, &[], None, 100).unwrap();
    assert_eq!(left.len(), 4);
    engine.close().unwrap();
}

/// A disk that holds only a folder.
#[derive(Debug)]
struct FolderDisk(std::path::PathBuf, u64);

impl crate::FreeSpace for FolderDisk {
    fn bytes_free(&self) -> std::io::Result<u64> {
        Ok(self.1.saturating_sub(folder_bytes(&self.0)))
    }
}

#[test]
fn deleted_records_leave_a_disk_without_room_for_the_live_records() {
    let folder = tempfile::tempdir().unwrap();
    let open = || open_engine(folder.path(), &config(EngineKind::Fjall)).unwrap();
    let (engine, files) = (open(), folder.path().join("fjall"));
    let value = |key: [u8; 2]| noise(&key, 20_000);
    let keys = |table: u8| (0..40_u8).map(move |number| [table, number]);
    // Without any room, each batch becomes a table, and none is merged.
    let write_table = |change: &dyn Fn(&mut Batch)| {
        let mut batch = Batch::default();
        change(&mut batch);
        commit(&*engine, batch);
        assert!(!engine.reclaim(&FolderDisk(files.clone(), 0)).unwrap());
    };
    // An evacuation must keep the tombstones that hide the values in this wider table.
    write_table(&|batch| (0..8).for_each(|table| batch.put(Space::Objects, [table, 1], *b"old")));
    for table in 0..8 {
        write_table(&|batch| {
            keys(table).for_each(|key| batch.put(Space::Objects, key, value(key)))
        });
        write_table(&|batch| {
            keys(table)
                .filter(|key| key[1] % 4 > 0)
                .for_each(|key| batch.delete(Space::Objects, key))
        });
    }
    let before = folder_bytes(&files);
    assert!(
        engine
            .reclaim(&FolderDisk(files.clone(), before + before / 16))
            .unwrap()
    );
    assert!(folder_bytes(&files) < before / 3);
    commit(
        &*engine,
        super::put(Space::Objects, &[8, 0], &value([8, 0])),
    );
    drop(engine);
    let left = Records::new(open())
        .scan(Space::Objects, &[], None, 999)
        .unwrap();
    let expected = (0..8).flat_map(keys).step_by(4).chain([[8, 0]]);
    assert!(
        left.into_iter()
            .eq(expected.map(|key| (key.to_vec(), value(key))))
    );
}
