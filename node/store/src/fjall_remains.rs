//! Reads the tables and journals of a `fjall` store that cannot be opened, file by file.
//!
//! Only data with their own checksum are trusted. The checksum of each value
//! ([`seal`](super::seal)) also identifies its space.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::merge::Merger;
use lsm_tree::{Cache, Checksum, InternalValue, Table};
use meshwork_sync::{Change, Space};
use xxhash_rust::xxh3::xxh3_128;

use super::engine::catch_panic;
use super::fjall_batches::{JournalBatches, take};
use super::fjall_journal::{journals_with, numbered, spaces};
use super::fjall_sums;
use super::salvage::{AcceptChange, Remains};
use super::seal::unseal;

/// Passes every intact record to `accept`, the oldest first. A later change of a key replaces an
/// earlier one.
pub(super) fn read(folder: &Path, accept: &mut AcceptChange<'_>) -> io::Result<Remains> {
    let found = RefCell::new(Remains::default());
    let accept: &mut AcceptChange<'_> = &mut |change| {
        found.borrow_mut().sound += 1;
        accept(change)
    };
    let spaces = spaces(folder)?;
    let mut tabled = BTreeMap::new();
    for keyspace in spaces.keys() {
        let path = folder.join("keyspaces").join(keyspace.to_string());
        tabled.insert(*keyspace, read_tables(&path, &found, accept)?);
    }
    let mut seqno = 0;
    for (path, last) in journals_with(folder, fjall_sums::last_batch(folder))? {
        let mut batches = JournalBatches::open(&path, last, seqno)?;
        while let Some(batch) = batches.next()? {
            for item in batch.items {
                let Some(space) = spaces.get(&item.keyspace) else {
                    continue;
                };
                // The tables have this version of the key, or a later one.
                if tabled.get(&item.keyspace) >= Some(&Some(batch.seqno)) {
                    continue;
                }
                if item.is_removal() {
                    let (space, key) = (*space, item.key);
                    accept(Change::Delete { space, key })?;
                } else {
                    let value = item.value().unwrap_or_default();
                    accept_value(&item.key, &value, &found, accept)?;
                }
            }
        }
        if let Some(place) = batches.damage {
            note(&found, &path, format!("damaged at byte {place}"));
        }
        seqno = batches.seqno;
    }
    Ok(found.take())
}

/// Reads the newest intact version of each key in the tables of a keyspace. Returns the last
/// sequence number in the tables.
fn read_tables(
    path: &Path,
    found: &RefCell<Remains>,
    accept: &mut AcceptChange<'_>,
) -> io::Result<Option<u64>> {
    let mut last = None;
    let mut tables = Vec::new();
    for path in live_tables(path, found)? {
        match open_table(&path) {
            Ok(table) => {
                last = last.max(Some(table.get_highest_seqno()));
                tables.push(intact_rows(table.iter(), path, found));
            }
            Err(reason) => note(found, &path, reason),
        }
    }
    let mut done = None;
    for InternalValue { key, value } in Merger::new(tables).flatten() {
        // An older version is better than none, because other members have the later changes.
        if done.as_ref() != Some(&key.user_key)
            && (key.is_tombstone() || accept_value(&key.user_key, &value, found, accept)?)
        {
            done = Some(key.user_key);
        }
    }
    Ok(last)
}

/// Passes on a value, unless it is damaged.
fn accept_value(
    key: &[u8],
    sealed: &[u8],
    found: &RefCell<Remains>,
    accept: &mut AcceptChange<'_>,
) -> io::Result<bool> {
    let opened = |space| Some((space, unseal(space, key, sealed.to_vec())?));
    let Some((space, value)) = Space::ALL.into_iter().find_map(opened) else {
        found.borrow_mut().damaged += 1;
        return Ok(false);
    };
    let key = key.to_vec();
    accept(Change::Put { space, key, value }).map(|()| true)
}

/// Returns the rows of a table in the order of their keys, without those in damaged blocks.
fn intact_rows(
    mut rows: impl Iterator<Item = lsm_tree::Result<InternalValue>>,
    path: PathBuf,
    found: &RefCell<Remains>,
) -> impl Iterator<Item = lsm_tree::Result<InternalValue>> {
    let mut blocks = 0;
    std::iter::from_fn(move || {
        loop {
            match catch_panic(|| rows.next()) {
                Ok(Some(Err(error))) if blocks < BLOCKS_MAX => {
                    blocks += 1;
                    note(found, &path, error);
                }
                Ok(row) => return row.filter(Result::is_ok),
                Err(reason) => {
                    note(found, &path, reason);
                    return None;
                }
            }
        }
    })
}

fn open_table(path: &Path) -> Result<Table, String> {
    let cache = Arc::new(Cache::with_capacity_bytes(CACHE_BYTES));
    // The checksum of the whole table is not verified, because each block has its own.
    let whole = Checksum::from_raw(0);
    catch_panic(|| Table::recover(path.to_path_buf(), whole, 0, 0, cache, None, false, false))?
        .map_err(|error| error.to_string())
}

/// Returns the tables in the newest manifest of a keyspace, or all existing ones if the manifest
/// cannot be read. After a crash, there may also be unfinished tables, and tables that were merged
/// and would restore deleted records.
fn live_tables(path: &Path, found: &RefCell<Remains>) -> io::Result<Vec<PathBuf>> {
    let tables = path.join("tables");
    match manifest(path) {
        Ok(ids) => Ok(ids.iter().map(|id| tables.join(id.to_string())).collect()),
        Err(error) => {
            note(found, path, error);
            let all = fs::read_dir(tables)?.map(|entry| Ok(entry?.path()));
            all.collect()
        }
    }
}

/// Verifies the manifests of all keyspaces.
///
/// `fjall` 3.1 does not verify them, and some damage makes it panic twice, which ends the process.
/// It deletes a keyspace that has no manifest.
///
/// # Errors
/// The message names a damaged manifest.
pub(super) fn check_manifests(folder: &Path) -> io::Result<()> {
    for path in numbered(&folder.join("keyspaces"))?.into_values() {
        let named = |error| io::Error::other(format!("{}: {error}", path.display()));
        manifest(&path).map_err(named)?;
    }
    Ok(())
}

/// Returns the numbers of the tables in the newest version of a keyspace.
fn manifest(path: &Path) -> io::Result<Vec<u64>> {
    let mut current = File::open(path.join("current"))?;
    let version = path.join(format!("v{}", u64::from_le_bytes(take(&mut current)?)));
    if xxh3_128(&fs::read(&version)?) != u128::from_le_bytes(take(&mut current)?) {
        return Err(io::Error::other("its manifest is damaged"));
    }
    let reader = sfa::Reader::new(&version).map_err(io::Error::other)?;
    let tables = reader.toc().section(b"tables");
    let tables = tables.ok_or_else(|| io::Error::other("its manifest names no tables"))?;
    let mut tables = tables.buf_reader(&version)?;
    let mut ids = Vec::new();
    let [levels] = take(&mut tables)?;
    for _ in 0..levels {
        let [runs] = take(&mut tables)?;
        for _ in 0..runs {
            for _ in 0..u32::from_le_bytes(take(&mut tables)?) {
                ids.push(u64::from_le_bytes(take(&mut tables)?));
                // The type of the checksum, the checksum, and a number that only `fjall`'s own
                // tables use.
                let _: [u8; 1 + 16 + 8] = take(&mut tables)?;
            }
        }
    }
    Ok(ids)
}

/// Records a part of a file that cannot be read. It may have contained many records.
fn note(found: &RefCell<Remains>, path: &Path, reason: impl Display) {
    found.borrow_mut().note(path, reason);
}

const CACHE_BYTES: u64 = 1024 * 1024;
/// Number of damaged blocks after which the rest of a table is skipped.
const BLOCKS_MAX: usize = 1_000_000;
