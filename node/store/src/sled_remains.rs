//! Reads the records of a `sled` store from its files, without changing them.
//!
//! Each leaf of the tree holds its own keys, so the loss of inner nodes or of the snapshot costs no
//! record. The checksum of each value ([`seal`](super::seal)) also confirms its key.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use meshwork_base::platform::{read_at, write_atomically};
use meshwork_sync::{Change, Space};

use super::existing::if_exists;
use super::salvage::{AcceptChange, Remains};
use super::seal::{space_byte, unseal};
use super::sled_log::{BLOB_LINK, BLOB_NODE, Fragment, NODE, SledBytes, SledLog};

/// Passes every intact record to `accept`. A later record of a key replaces an earlier one.
pub(super) fn read(folder: &Path, accept: &mut AcceptChange<'_>) -> io::Result<Remains> {
    let mut found = Remains::default();
    let (settings, path) = (folder.join("conf"), folder.join("db"));
    if if_exists(fs::read(&settings))?.is_some_and(|bytes| checked(&bytes, 0).is_none()) {
        found.note(&settings, WRONG_SUM);
    }
    let snapshot = SledSnapshot::read(folder, &mut found)?;
    let closed = if_exists(fs::read(folder.join(CLOSED_AT)))?;
    let closed = closed.and_then(|it| SledBytes(checked(&it, 0)?).fixed());
    let stable = snapshot.stable.max(closed.unwrap_or_default());
    let Some(log) = if_exists(SledLog::read(&path, stable, &mut found))? else {
        found.note(&path, "the file is missing");
        return Ok(found);
    };
    let mut incomplete = snapshot.incomplete_pages(&log);
    // If the state of a page after a split is lost, its older one overlaps a newer page.
    let mut pages = Vec::from_iter(log.pages.values().filter_map(|it| it.split_first()));
    pages.sort_by_key(|(base, _)| base.lsn);
    for (base, links) in pages {
        if !matches!(base.kind, NODE | BLOB_NODE) {
            incomplete += u64::from(base.kind > BLOB_NODE || !links.is_empty());
            continue;
        }
        let mut leaf = TreeLeaf::default();
        let mut is_whole = leaf.load(&body(&log, base, &mut found)).is_some();
        for link in links {
            let body = body(&log, link, &mut found);
            is_whole &= match link.kind {
                NODE | BLOB_NODE => leaf.load(&body).is_some(),
                _ => leaf.apply(&body).is_some(),
            };
        }
        incomplete += u64::from(!is_whole);
        found.damaged += leaf.damaged;
        found.sound += leaf.records.len() as u64;
        leaf.records.into_values().try_for_each(&mut *accept)?;
    }
    if incomplete > 0 {
        found.note(&path, format!("incomplete pages: {incomplete}"));
    }
    Ok(found)
}

/// Refuses a damaged store, because `sled` would overwrite the intact records behind the damage.
pub(super) fn check_before_open(folder: &Path) -> io::Result<()> {
    let found = read(folder, &mut |_change| Ok(()))?;
    match found.unreadable.first() {
        // The first start may have been interrupted.
        Some(part) if found.sound > 0 || folder.join(CLOSED_AT).exists() => {
            Err(io::Error::other(part.clone()))
        }
        Some(_) | None => Ok(()),
    }
}

/// Records the length of a closed log, so that a later loss of its end does not look like a crash.
pub(super) fn note_closed(folder: &Path) -> io::Result<()> {
    let log = SledLog::read(&folder.join("db"), 0, &mut Remains::default())?;
    let end = log.pages.values().flatten().map(|it| it.lsn + 1).max();
    let mut bytes = end.unwrap_or_default().to_le_bytes().to_vec();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    write_atomically(&folder.join(CLOSED_AT), &bytes)
}

/// Whether a crash or a full disk has interrupted the writing of this snapshot.
pub(super) fn is_torn_snapshot(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "generating")
        && fs::read(path).is_ok_and(|it| checked(&it, 8).is_none_or(<[u8]>::is_empty))
}

/// The page table that `sled` wrote when it last opened the store.
#[derive(Default)]
struct SledSnapshot {
    stable: u64,
    /// The LSNs of the fragments of each page.
    pages: Vec<Vec<u64>>,
}

impl SledSnapshot {
    fn read(folder: &Path, found: &mut Remains) -> io::Result<Self> {
        let mut latest = None;
        for entry in fs::read_dir(folder)? {
            let name = entry?.file_name().into_string().ok();
            latest = latest.max(
                name.filter(|it| it.starts_with("snap.") && !is_torn_snapshot(&folder.join(it))),
            );
        }
        let Some(path) = latest.map(|name| folder.join(name)) else {
            return Ok(Self::default());
        };
        let bytes = fs::read(&path).unwrap_or_default();
        Ok(checked(&bytes, 8)
            .and_then(Self::decode)
            .unwrap_or_else(|| {
                found.note(&path, WRONG_SUM);
                Self::default()
            }))
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut rest, mut pages) = (SledBytes(bytes), Vec::new());
        let (stable, _active_segment) = (rest.fixed()?.saturating_sub(1), rest.number()?);
        while let Some(count) = rest.byte() {
            // A free page has the count 0, and one fragment without a size.
            let lsns = (0..count.max(1)).map(|_| {
                let (lsn, is_blob, _place) = (rest.fixed()?, rest.byte()? == 1, rest.number()?);
                if is_blob {
                    rest.fixed()?;
                }
                if count > 0 {
                    rest.number()?;
                }
                Some(lsn)
            });
            pages.push(lsns.collect::<Option<_>>()?);
        }
        Some(Self { stable, pages })
    }

    /// Counts the pages that the log lacks, or of which it has lost a fragment of this snapshot.
    fn incomplete_pages(&self, log: &SledLog) -> u64 {
        let lacks = |(page, lsns): &(u64, &Vec<u64>)| {
            log.pages.get(page).is_some_and(|has| {
                let is_replaced = |lsn| has.first().is_some_and(|base| base.lsn > lsn);
                let is_kept = |lsn| has.iter().any(|it| it.lsn == lsn);
                !lsns.iter().all(|lsn| is_replaced(*lsn) || is_kept(*lsn))
            })
        };
        // Pages are numbered without gaps.
        let count = log
            .pages
            .keys()
            .next_back()
            .map_or(1, |it| it.saturating_add(1));
        let missing = count.max(self.pages.len() as u64) - log.pages.len() as u64;
        missing.saturating_add((0..).zip(&self.pages).filter(lacks).count() as u64)
    }
}

/// The records of a page. An inner node has none.
#[derive(Default)]
struct TreeLeaf {
    lowest_key: Vec<u8>,
    /// Keys are stored without this many bytes, which they share with the lowest key.
    prefix_bytes: usize,
    records: BTreeMap<Vec<u8>, Change>,
    damaged: u64,
}

impl TreeLeaf {
    fn load(&mut self, node: &[u8]) -> Option<()> {
        let mut rest = SledBytes(node);
        let (_next, _merging_child, _is_merging) = (rest.number()?, rest.number()?, rest.byte()?);
        (self.prefix_bytes, self.lowest_key) = (rest.byte()?.into(), rest.bytes()?.into());
        let (_end_key, is_leaf, count) = (rest.bytes()?, rest.byte()? == 0, rest.number()?);
        if is_leaf {
            let keys: Option<Vec<_>> = (0..count).map(|_| rest.bytes()).collect();
            for key in keys? {
                self.set(key, rest.bytes()?);
            }
        }
        Some(())
    }

    fn apply(&mut self, link: &[u8]) -> Option<()> {
        let mut rest = SledBytes(link);
        match rest.byte()? {
            SET => self.set(rest.bytes()?, rest.bytes()?),
            DELETE => {
                let key = self.key(self.prefix_bytes, rest.bytes()?)?;
                self.records.remove(&key);
            }
            _step_of_a_merge => {}
        }
        Some(())
    }

    fn key(&self, prefix_bytes: usize, suffix: &[u8]) -> Option<Vec<u8>> {
        Some([self.lowest_key.get(..prefix_bytes)?, suffix].concat())
    }

    fn set(&mut self, suffix: &[u8], sealed: &[u8]) {
        // A lost split or merge may have changed the length of the prefix.
        let others = 0..=self.lowest_key.len().min(u8::MAX.into());
        let record = [self.prefix_bytes]
            .into_iter()
            .chain(others)
            .find_map(|length| {
                let whole = self.key(length, suffix)?;
                let (first, key) = whole.split_first()?;
                let space = Space::ALL
                    .into_iter()
                    .find(|it| space_byte(*it) == *first)?;
                let (value, key) = (unseal(space, key, sealed.to_vec())?, key.to_vec());
                Some((length, whole, Change::Put { space, key, value }))
            });
        match record {
            Some((length, key, record)) => {
                self.prefix_bytes = length;
                self.records.insert(key, record);
            }
            None => self.damaged += 1,
        }
    }
}

/// Returns the body of a fragment, or nothing if it is unreadable. A damaged blob is returned too,
/// because most of its values are still intact.
fn body(log: &SledLog, fragment: &Fragment, found: &mut Remains) -> Vec<u8> {
    let mut bytes = vec![0; fragment.body_bytes];
    if let Err(error) = read_at(&log.file, &mut bytes, fragment.body_at) {
        found.note(&log.path, error);
        return Vec::new();
    }
    if !matches!(fragment.kind, BLOB_NODE | BLOB_LINK) {
        return bytes;
    }
    let path = log.blob(&bytes);
    let Ok(mut blob) = fs::read(&path).map_err(|error| found.note(&path, error)) else {
        return Vec::new();
    };
    let parts = blob.split_first_chunk();
    if parts.is_none_or(|(sum, rest)| crc32fast::hash(rest) != u32::from_le_bytes(*sum)) {
        found.note(&path, WRONG_SUM);
    }
    blob.drain(..blob.len().min(BLOB_HEADER_BYTES));
    blob
}

/// Returns the contents of a file that ends with `unsummed` further bytes and a correct checksum.
fn checked(file: &[u8], unsummed: usize) -> Option<&[u8]> {
    let (rest, sum) = file.split_last_chunk()?;
    let contents = rest.get(..rest.len().checked_sub(unsummed)?)?;
    (crc32fast::hash(contents) == u32::from_le_bytes(*sum)).then_some(contents)
}

const CLOSED_AT: &str = "closed-at";
const SET: u8 = 0;
const DELETE: u8 = 1;
/// The checksum and the kind of the message.
const BLOB_HEADER_BYTES: usize = 5;
const WRONG_SUM: &str = "the checksum is wrong";
