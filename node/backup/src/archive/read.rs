//! The state that one follower has saved: a snapshot, and its log up to a point in time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Cursor, Read};

use meshwork_base::platform;
use meshwork_sync::{Item, SeenRecord};
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;

use super::catalog::{ArchiveCatalog, LogPlace, SnapshotCoverage, SnapshotName};
use super::contents;
use super::follow::LogSegment;
use super::objects::{Archive, if_intact, is_damage};
use super::records::ChunkedRecords;
use super::snapshot::{SegmentUse, SnapshotHead, SnapshotManifest};
use super::storage::{LOGS, SEGMENTS};
use crate::age_file::Identities;
use crate::error::{BackupError, FailureKind};
use crate::observer::BackupObserver;
use crate::parallel;
use crate::saved::{SavedContent, SavedHead, SourceOptions, VisitContent};
use crate::selection::{Selection, is_meant};

/// Fetches and checks the objects of an archive.
pub(super) struct ArchiveReader {
    pub(super) archive: Archive,
    identities: Identities,
    /// Whether missing and damaged objects are skipped.
    is_partial: bool,
    /// The checked segments, still sealed. A restore reads them several times, and pruning may
    /// delete the originals meanwhile.
    spool: File,
    /// The places of these segments, because followers share most of them.
    spooled: BTreeMap<String, SpoolRange>,
    /// The copy that is being loaded.
    copy: FollowerCopy,
}

#[derive(Default)]
pub(super) struct FollowerCopy {
    pub(super) head: SavedHead,
    pub(super) seen: Vec<SeenRecord>,
    lacks_strong: bool,
    states: Vec<(SpoolRange, Vec<bool>)>,
    logs: Vec<SpoolRange>,
}

#[derive(Clone, Copy)]
struct SpoolRange {
    start: u64,
    bytes: usize,
}

impl ArchiveReader {
    pub(super) fn new(name: &str, options: &SourceOptions) -> Result<Self, BackupError> {
        Ok(Self {
            archive: Archive::readable(name, options.folder.as_deref())?,
            identities: options.identities.clone(),
            is_partial: options.partial,
            spool: tempfile::tempfile()?,
            spooled: BTreeMap::new(),
            copy: FollowerCopy::default(),
        })
    }

    /// Loads the copy with the latest change before a time.
    pub(super) fn latest(
        &mut self,
        catalog: &mut ArchiveCatalog,
        at_ms: u64,
        observer: &dyn BackupObserver,
    ) -> Result<(SnapshotName, FollowerCopy), BackupError> {
        let snapshot = self.choose(catalog, at_ms, observer)?;
        let skipped = std::mem::take(&mut self.copy.head.lacks);
        let mut copy = self.load(
            catalog,
            &snapshot,
            catalog.later_runs(&snapshot, at_ms),
            at_ms,
        )?;
        copy.head.lacks.extend(skipped);
        let Some(complete) = catalog
            .choose(at_ms, SnapshotCoverage::Complete)
            .filter(|_| snapshot.coverage != SnapshotCoverage::Complete)
        else {
            return Ok((snapshot, copy));
        };
        observer.note(&format!(
            "for the last complete snapshot, add --at {}",
            exact(complete.ended_ms)
        ));
        // An older state of the strong group is better than none, because numbers continue above it.
        if copy.head.strong.is_none()
            && copy.lacks_strong
            && let Ok(logs) = ArchiveCatalog::read(&self.archive, vec![complete], at_ms)
            && let Ok(FollowerCopy { head, .. }) = self.load(&logs, &complete, Vec::new(), at_ms)
            && head.strong.is_some()
        {
            observer.note(&format!(
                "the strong group is restored as of {}",
                exact(head.strong_ms)
            ));
            let lacks = copy
                .head
                .lacks
                .iter_mut()
                .filter(|it| it.starts_with("the strong group"));
            lacks.for_each(|it| it.insert_str(0, "later changes of "));
            (copy.head.strong, copy.head.strong_ms) = (head.strong, head.strong_ms);
        }
        Ok((snapshot, copy))
    }

    /// Loads a snapshot, its log, and the logs that continue it without a snapshot of their own.
    pub(super) fn load(
        &mut self,
        catalog: &ArchiveCatalog,
        snapshot: &SnapshotName,
        later: Vec<LogPlace>,
        at_ms: u64,
    ) -> Result<FollowerCopy, BackupError> {
        self.copy = FollowerCopy::default();
        let mut records = self.load_snapshot(self.archive.get_plain(&snapshot.path())?)?;
        self.load_logs(catalog, snapshot, at_ms, &mut records)?;
        for log in later {
            // The first segment of a log reports the gap before it.
            let lack = format!("changes before {LOGS}/{}", log.name());
            self.copy
                .head
                .lacks
                .extend((log.number > 0).then_some(lack));
            self.load_logs(
                catalog,
                &SnapshotName { log, ..*snapshot },
                at_ms,
                &mut records,
            )?;
        }
        self.copy.lacks_strong = records.outline.lack.is_some();
        let head = &mut self.copy.head;
        head.saved_ms = catalog.reach_ms(snapshot, at_ms);
        head.mesh = records.chunks.join(&records.outline.mesh);
        (head.strong, head.strong_ms) =
            (records.chunks.join(&records.outline.strong), head.saved_ms);
        head.lacks.extend(records.outline.lack);
        Ok(std::mem::take(&mut self.copy))
    }

    fn choose(
        &mut self,
        catalog: &mut ArchiveCatalog,
        at_ms: u64,
        observer: &dyn BackupObserver,
    ) -> Result<SnapshotName, BackupError> {
        loop {
            let Some(latest) = catalog.choose(at_ms, SnapshotCoverage::SomeKeys) else {
                let reason = match catalog.snapshots.iter().map(|it| it.ended_ms).min() {
                    Some(first_ms) => format!("goes back only to {}", exact(first_ms)),
                    None => {
                        "has no snapshot: it is not an archive, or its first backup has not ended"
                            .into()
                    }
                };
                return Err(BackupError::new(
                    FailureKind::NotFound,
                    format!("{} {reason}", self.archive.name),
                ));
            };
            // A scan of a dying mesh must not hide the last snapshot with all keys.
            let whole = catalog.choose(at_ms, SnapshotCoverage::AllKeys);
            let snapshot = whole.filter(|_| !self.is_partial).unwrap_or(latest);
            if snapshot != latest {
                observer.note(&format!(
                    "the snapshot of {} lacks keys, and is used only with --partial",
                    exact(latest.ended_ms)
                ));
            }
            match self.archive.get_plain(&snapshot.path()) {
                Ok(SnapshotManifest { .. }) => return Ok(snapshot),
                Err(failure) if catalog.snapshots.len() == 1 => return Err(failure),
                Err(failure) => self.tolerate(failure)?,
            }
            catalog.snapshots.retain(|it| *it != snapshot);
            *catalog =
                ArchiveCatalog::read(&self.archive, std::mem::take(&mut catalog.snapshots), at_ms)?;
        }
    }

    fn load_snapshot(&mut self, manifest: SnapshotManifest) -> Result<ChunkedRecords, BackupError> {
        let head: SnapshotHead = postcard::from_bytes(
            &self
                .archive
                .unseal(manifest.head.into_vec(), &self.identities)?,
        )?;
        self.copy.head.lacks.extend(head.lacks);
        let paths = |segments: &[SegmentUse]| {
            segments
                .iter()
                .map(|it| format!("{SEGMENTS}/{}", it.name))
                .collect::<Vec<_>>()
        };
        let mut records = ChunkedRecords::default();
        for range in self.fetch(&paths(&manifest.chunks))?.into_iter().flatten() {
            for chunk in self.spooled::<Vec<ByteBuf>>(range)? {
                records.chunks.add(&chunk);
            }
        }
        let ranges = self.fetch(&paths(&manifest.states))?;
        // With these records, the keys of a lost segment would count as deleted.
        if let Some(seen) = records.chunks.join(&head.seen)
            && ranges.iter().all(Option::is_some)
        {
            self.copy.seen = postcard::from_bytes(&seen)?;
        }
        let states = ranges.into_iter().zip(manifest.states);
        self.copy.states = states
            .filter_map(|(range, segment)| Some((range?, segment.live)))
            .collect();
        records.advance(head.records);
        Ok(records)
    }

    fn load_logs(
        &mut self,
        catalog: &ArchiveCatalog,
        snapshot: &SnapshotName,
        at_ms: u64,
        records: &mut ChunkedRecords,
    ) -> Result<(), BackupError> {
        let Some((last, _)) = catalog.last_log(snapshot, at_ms) else {
            return Ok(());
        };
        let logs: Vec<_> = catalog.logs.range(snapshot.log..=*last).collect();
        let (mut expected, mut intact_ms) = (snapshot.log, snapshot.ended_ms);
        for (place, ms) in &logs {
            if **place != expected {
                let state = format!("is missing, with changes after {}", exact(intact_ms));
                self.tolerate(
                    self.archive
                        .damage(&format!("{LOGS}/{}", expected.name()), &state),
                )?;
            }
            (expected.number, intact_ms) = (place.number.saturating_add(1), intact_ms.max(**ms));
        }
        let paths: Vec<_> = logs.iter().map(|(place, ms)| place.path(**ms)).collect();
        for (range, (_, ms)) in self.fetch(&paths)?.into_iter().zip(logs) {
            let Some(range) = range else { continue };
            let segment: LogSegment = self.spooled(range)?;
            if segment.has_gap {
                self.copy.head.lacks.push(format!(
                    "changes that the follower may have missed before {}",
                    exact(*ms)
                ));
            }
            for chunk in &segment.chunks {
                records.chunks.add(chunk);
            }
            if let Some(outline) = segment.records {
                records.advance(outline);
            }
            self.copy.logs.push(range);
        }
        Ok(())
    }

    /// Copies objects to the spool. A skipped object has no range.
    fn fetch(&mut self, paths: &[String]) -> Result<Vec<Option<SpoolRange>>, BackupError> {
        let new = Vec::from_iter(paths.iter().filter(|it| !self.spooled.contains_key(*it)));
        let no_room =
            "a restore needs room for the compressed keys in the temporary folder (TMPDIR)";
        for paths in new.chunks(parallel::WIDTH) {
            for (path, fetched) in paths
                .iter()
                .zip(parallel::map(paths, |path| Ok(self.archive.get(path)))?)
            {
                match fetched {
                    Ok(bytes) => {
                        let start = self.spool.metadata()?.len();
                        platform::write_at(&self.spool, &bytes, start)
                            .map_err(|error| BackupError::from(error).hint(no_room))?;
                        self.spooled.insert(
                            (*path).clone(),
                            SpoolRange {
                                start,
                                bytes: bytes.len(),
                            },
                        );
                    }
                    Err(failure) => self.tolerate(failure)?,
                }
            }
        }
        Ok(paths
            .iter()
            .map(|it| self.spooled.get(it).copied())
            .collect())
    }

    fn spooled<T: DeserializeOwned>(&self, range: SpoolRange) -> Result<T, BackupError> {
        let mut bytes = vec![0; range.bytes];
        platform::read_at(&self.spool, &mut bytes, range.start)?;
        Ok(postcard::from_bytes(
            &self.archive.unseal(bytes, &self.identities)?,
        )?)
    }

    fn tolerate(&mut self, failure: BackupError) -> Result<(), BackupError> {
        if !self.is_partial || !is_damage(&failure) {
            return Err(failure);
        }
        self.copy
            .head
            .lacks
            .push(format!("a part of the archive: {}", failure.message));
        Ok(())
    }

    pub(super) fn each_delta(
        &self,
        copy: &FollowerCopy,
        only: &[Selection],
        mut visit: impl FnMut(Item) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        copy.logs.iter().try_for_each(|range| {
            let items = self.spooled::<LogSegment>(*range)?.items.into_iter();
            items
                .filter(|item| is_meant(only, &item.key))
                .try_for_each(&mut visit)
        })
    }

    fn has_content(&self, content: SavedContent) -> Result<bool, BackupError> {
        if self.is_partial {
            return Ok(if_intact(
                contents::parts(content).try_for_each(|path| self.archive.get(&path).map(drop)),
            )?
            .is_some());
        }
        contents::is_stored(&self.archive, content)
    }

    /// Visits the encoded items of a snapshot.
    pub(super) fn each_state(
        &self,
        copy: &FollowerCopy,
        mut visit: impl FnMut(&[u8]) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        copy.states.iter().try_for_each(|(range, live)| {
            let entries: Vec<ByteBuf> = self.spooled(*range)?;
            entries
                .iter()
                .zip(live)
                .filter(|(_, live)| **live)
                .try_for_each(|it| visit(it.0))
        })
    }

    pub(super) fn contents(
        &self,
        wanted: &BTreeSet<SavedContent>,
        visit: &VisitContent<'_>,
    ) -> Result<(), BackupError> {
        let read = |content: &SavedContent| {
            if !self.has_content(*content)? {
                return Ok(());
            }
            let parts = contents::parts(*content).map(|path| {
                self.archive
                    .unseal(self.archive.get(&path)?, &self.identities)
            });
            let mut reader = PartsReader {
                parts,
                current: Cursor::default(),
                failure: None,
            };
            let result = visit(*content, &mut reader);
            reader.failure.map_or(result, Err)
        };
        parallel::map(&Vec::from_iter(wanted.iter().copied()), read).map(drop)
    }
}

/// Reads the parts of a content as a stream, and keeps a failure with its exit code and hint.
struct PartsReader<P> {
    parts: P,
    current: Cursor<Vec<u8>>,
    failure: Option<BackupError>,
}

impl<P: Iterator<Item = Result<Vec<u8>, BackupError>>> Read for PartsReader<P> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.current.position() == self.current.get_ref().len() as u64
            && let Some(part) = self.parts.next()
        {
            let part = part.map_err(|failure| {
                io::Error::other(self.failure.insert(failure).message.clone())
            })?;
            self.current = Cursor::new(part);
        }
        self.current.read(into)
    }
}

/// Formats a time with its milliseconds, for use with `--at`.
pub(super) fn exact(ms: u64) -> String {
    let time = i64::try_from(ms)
        .ok()
        .and_then(|it| jiff::Timestamp::from_millisecond(it).ok());
    time.map_or_else(|| "an invalid time".into(), |it| format!("{it:.3}"))
}
