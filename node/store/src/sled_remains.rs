//! Reads the records of a `sled` store from its files, without changing them.

use std::path::Path;
use std::{fs, io};

use meshwork_base::platform::write_atomically;

use super::existing::if_exists;
use super::salvage::{AcceptChange, Remains};
use super::sled_log::{BLOB_NODE, Fragment, NODE, SledBytes, SledLog};
use super::sled_replay::{Replay, WRONG_SUM};

/// Passes the latest intact record of each key to `accept`.
pub(super) fn read(folder: &Path, accept: &mut AcceptChange<'_>) -> io::Result<Remains> {
    let (mut found, log) = check(folder, Some(Vec::new()))?;
    let Some(log) = log else { return Ok(found) };
    // Superseded pages often still have the values that a damaged page has lost.
    let superseded = log.superseded.iter().filter(|_| !found.is_whole());
    let mut fragments = Vec::from_iter(log.pages.values().chain(superseded).flatten());
    fragments.sort_by_key(|it| it.lsn);
    let mut replay = Replay::new(&log);
    for fragment in fragments {
        replay.apply(fragment, &mut Remains::default());
    }
    found.sound = replay.records();
    replay.finish(accept)?;
    Ok(found)
}

/// Checks the small files, and the present state of each page.
fn check(
    folder: &Path,
    superseded: Option<Vec<Fragment>>,
) -> io::Result<(Remains, Option<SledLog>)> {
    let mut found = Remains::default();
    let (settings, path) = (folder.join("conf"), folder.join("db"));
    if if_exists(fs::read(&settings))?.is_some_and(|bytes| checked(&bytes, 0).is_none()) {
        found.note(&settings, WRONG_SUM);
    }
    let snapshot = SledSnapshot::read(folder, &mut found)?;
    let closed = if_exists(fs::read(folder.join(CLOSED_AT)))?;
    let closed = closed.and_then(|it| SledBytes(checked(&it, 0)?).fixed());
    let stable = snapshot.stable.max(closed.unwrap_or_default());
    let Some(log) = if_exists(SledLog::read(&path, stable, superseded, &mut found))? else {
        found.note(&path, "the file is missing");
        return Ok((found, None));
    };
    let mut incomplete = snapshot.incomplete_pages(&log);
    for page in log.pages.values() {
        let mut is_whole = page.first().is_some_and(|base| {
            matches!(base.kind, NODE | BLOB_NODE) || (base.kind < NODE && page.len() == 1)
        });
        let mut replay = Replay::new(&log);
        for fragment in page {
            is_whole &= replay.apply(fragment, &mut found).is_some();
        }
        incomplete += u64::from(!is_whole);
        found.sound += replay.records();
    }
    if incomplete > 0 {
        found.note(&path, format!("incomplete pages: {incomplete}"));
    }
    Ok((found, Some(log)))
}

/// Refuses a damaged store, because `sled` would overwrite the intact records behind the damage.
pub(super) fn check_before_open(folder: &Path) -> io::Result<()> {
    let (found, _) = check(folder, None)?;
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
    let log = SledLog::read(&folder.join("db"), 0, None, &mut Remains::default())?;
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

/// Returns the contents of a file that ends with `unsummed` further bytes and a correct checksum.
fn checked(file: &[u8], unsummed: usize) -> Option<&[u8]> {
    let (rest, sum) = file.split_last_chunk()?;
    let contents = rest.get(..rest.len().checked_sub(unsummed)?)?;
    (crc32fast::hash(contents) == u32::from_le_bytes(*sum)).then_some(contents)
}

const CLOSED_AT: &str = "closed-at";
