//! A snapshot: a scan of all keys, which writes only the entries that the previous snapshot lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use meshwork_base::wall_clock::now_ms;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::catalog::{LogPlace, SnapshotCoverage, SnapshotName};
use super::contents::{self, PartSet};
use super::lock::ArchiveLock;
use super::objects::{Archive, if_intact, short_hash};
use super::records::{ChunkedRecords, RecordsOutline};
use super::retention;
use super::storage::{CONTENTS, INDEXES, SEGMENTS};
use crate::error::BackupError;
use crate::observer::{BackupObserver, Progress};
use crate::source::ScanPosition;
use crate::transport::BackupNode;
use crate::{parallel, source};

#[derive(Default, Serialize, Deserialize)]
pub(super) struct SnapshotManifest {
    /// Segments of encoded items.
    pub(super) states: Vec<SegmentUse>,
    /// Segments of the chunks that the head lists.
    pub(super) chunks: Vec<SegmentUse>,
    /// A sealed [`SnapshotHead`].
    pub(super) head: ByteBuf,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotHead {
    pub(super) records: RecordsOutline,
    /// The chunks of the scan's `SeenRecord`s.
    pub(super) seen: Vec<u64>,
    pub(super) lacks: Vec<String>,
}

/// A segment, and those of its entries that belong to a snapshot.
#[derive(Serialize, Deserialize)]
pub(super) struct SegmentUse {
    /// The hash of its index, so that a repeated backup finds the segments of an interrupted run.
    pub(super) name: String,
    pub(super) live: Vec<bool>,
    /// The last time at which all entries were live.
    whole_ms: u64,
}

/// The facts about a segment that writers need without its key.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct SegmentIndex {
    hashes: Vec<u64>,
    bytes: usize,
    /// The place of each entry that refers to a content, and the hash of that content.
    pub(super) contents: Vec<(usize, [u8; 32])>,
}

/// The input of a snapshot.
pub(super) struct SnapshotScan<'a> {
    pub(super) archive: &'a Archive,
    pub(super) node: &'a BackupNode,
    pub(super) records: &'a ChunkedRecords,
    pub(super) log: LogPlace,
    pub(super) start: ScanPosition,
    /// The retention of the archive, if it is known.
    pub(super) keep: Option<Duration>,
    pub(super) observer: &'a dyn BackupObserver,
}

/// The result of a scan.
#[derive(Default)]
pub(super) struct ScanReport {
    /// Including tombstones.
    pub(super) keys: u64,
    pub(super) state_bytes: usize,
    pub(super) lacks: Vec<String>,
    /// Partitions without a source.
    pub(super) missing: usize,
    pub(super) stale: bool,
    /// The parts of all contents that the keys refer to.
    pub(super) parts: PartSet,
    pub(super) segments: usize,
}

/// Returns the number of segments that a snapshot lacks, or 1 if its manifest is lost or damaged.
pub(super) fn count_lost_segments(
    archive: &Archive,
    name: &SnapshotName,
) -> Result<usize, BackupError> {
    let manifest: Option<SnapshotManifest> = if_intact(archive.get_plain(&name.path()))?;
    let Some(manifest) = manifest else {
        return Ok(1);
    };

    let stored = archive.names(SEGMENTS)?;
    let used = manifest.states.iter().chain(&manifest.chunks);
    Ok(used.filter(|it| !stored.contains(&it.name)).count())
}

impl SnapshotScan<'_> {
    pub(super) fn write(&self) -> Result<(SnapshotName, ScanReport), BackupError> {
        let (archive, began_ms) = (self.archive, now_ms());
        let lock = ArchiveLock::for_writing(archive)?;
        let earlier = SnapshotName::list(archive)?;
        let base = earlier
            .iter()
            .max_by_key(|it| it.coverage > SnapshotCoverage::SomeKeys);
        let base = base
            .map(|name| if_intact(archive.get_plain(&name.path())))
            .transpose()?;
        let base: SnapshotManifest = base.flatten().unwrap_or_default();
        let (stored, _) = self.scrub(SEGMENTS)?;

        let mut states = SegmentWriter::new(self, &stored, base.states)?;
        let (mut report, seen) = self.scan(&mut states)?;
        let mut all = self.records.chunks.clone();
        let head = SnapshotHead {
            records: self.records.outline.clone(),
            seen: all.cut(&seen),
            lacks: report.lacks.clone(),
        };
        let mut chunks = SegmentWriter::new(self, &stored, base.chunks)?;
        for chunk in all.0.values() {
            report.state_bytes += chunk.len();
            chunks.add(chunk.to_vec(), [])?;
        }
        report.lacks.extend(head.records.lack.clone());
        let manifest = SnapshotManifest {
            states: states.finish()?,
            chunks: chunks.finish()?,
            head: archive.seal(postcard::to_vec(&head)?)?.into(),
        };
        report.segments = manifest.states.len() + manifest.chunks.len();
        let name = SnapshotName {
            generation: earlier
                .last()
                .map_or(1, |it| it.generation.saturating_add(1)),
            began_ms,
            ended_ms: now_ms(),
            log: self.log,
            coverage: match (report.missing, report.lacks.len()) {
                (0, 0) => SnapshotCoverage::Complete,
                (0, _) => SnapshotCoverage::AllKeys,
                _ => SnapshotCoverage::SomeKeys,
            },
        };
        lock.check()?;
        archive.put_plain(&name.path(), &manifest)?;
        // The machine may have slept between the check and the write.
        if let Err(broken) = lock.check() {
            archive.storage.delete(&name.path())?;
            return Err(broken);
        }
        Ok((name, report))
    }

    /// Lists a folder, and checks a random sample of it. Returns the names that may be reused, and
    /// the paths of the damaged objects.
    fn scrub(&self, folder: &str) -> Result<(BTreeSet<String>, Vec<String>), BackupError> {
        let (mut names, mut damaged, mut bytes) = (self.archive.names(folder)?, Vec::new(), 0);
        let start = format!("{:016x}", getrandom::u64()?);
        let sample = names.range(start.clone()..).chain(names.range(..start));
        for name in Vec::from_iter(
            sample
                .filter(|it| it.len() >= 64)
                .take(SCRUBBED_MAX)
                .cloned(),
        ) {
            let path = format!("{folder}/{name}");
            if let Some(object) = if_intact(self.archive.get(&path))? {
                bytes += object.len();
            } else {
                self.observer.note(&format!(
                    "{path} is damaged, and is saved again if the mesh still has its data"
                ));
                names.remove(&name);
                damaged.push(path);
            }
            if bytes >= SCRUBBED_BYTES_MAX {
                break;
            }
        }
        Ok((names, damaged))
    }

    /// Saves the keys and their contents. Also returns the encoded `SeenRecord`s.
    fn scan(&self, states: &mut SegmentWriter<'_>) -> Result<(ScanReport, Vec<u8>), BackupError> {
        let (stored, damaged) = self.scrub(CONTENTS)?;
        let stored = PartSet::of_names(stored);
        let (mut report, mut seen, mut wanted) =
            (ScanReport::default(), Vec::new(), BTreeMap::new());
        let bar = Progress::of_keys(self.observer, None);
        let mut next = Some(self.start.clone());
        while let Some(position) = next {
            let page = source::states(self.node, &position)?;
            for item in &page.items {
                let used = source::contents_of(item);
                for content in &used {
                    report.parts.add_all(*content);
                    if !stored.has_all(*content) {
                        wanted.insert(*content, item.key.clone());
                    }
                }
                let entry = postcard::to_vec(item)?;
                report.state_bytes += entry.len();
                states.add(entry, used.iter().map(|it| it.root))?;
            }
            report.keys += page.items.len() as u64;
            report.missing = report.missing.max(page.missing);
            report.stale |= page.stale;
            report.lacks.extend(page.lacks);
            seen.extend(page.seen);
            bar.set_position(report.keys);
            next = page.next;
        }
        if report.missing > 0 {
            report.lacks.push(format!(
                "the keys of {} of 4096 partitions, which have no reachable replica",
                report.missing
            ));
        }
        drop(bar);
        let bar = Progress::of_bytes(self.observer, wanted.keys().map(|it| it.bytes).sum());
        let lacks = parallel::map(&Vec::from_iter(wanted), |(content, file)| {
            contents::upload(self.archive, self.node, file, *content, &damaged)
                .inspect(|_| bar.inc(content.bytes))
        })?;
        report.lacks.extend(lacks.into_iter().flatten());
        Ok((report, postcard::to_vec(&seen)?))
    }
}

/// Collects entries into new segments, unless a reused segment has them.
struct SegmentWriter<'a> {
    archive: &'a Archive,
    stored: &'a BTreeSet<String>,
    segments: Vec<SegmentUse>,
    /// The hash, segment and place of each reusable entry, sorted.
    known: Vec<(u64, u32, u32)>,
    entries: Vec<ByteBuf>,
    index: SegmentIndex,
}

impl<'a> SegmentWriter<'a> {
    fn new(
        scan: &SnapshotScan<'a>,
        stored: &'a BTreeSet<String>,
        mut segments: Vec<SegmentUse>,
    ) -> Result<Self, BackupError> {
        let archive = scan.archive;
        let keep = scan.keep.unwrap_or(retention::DEFAULT);
        segments.retain(|it| stored.contains(&it.name) && it.is_worth_reusing(keep));
        let indexes = parallel::map(&segments, |it| {
            if_intact(archive.get_plain::<SegmentIndex>(&format!("{INDEXES}/{}", it.name)))
        })?;
        let mut known = Vec::with_capacity(segments.iter().map(|it| it.live.len()).sum());
        for ((segment, index), number) in segments.iter_mut().zip(indexes).zip(0..) {
            segment.live.fill(false);
            // Small segments are merged, or each run would add a further one for good.
            if let Some(index) = index.filter(|it| it.bytes >= SMALL_BYTES) {
                known.extend(
                    index
                        .hashes
                        .into_iter()
                        .zip(0..)
                        .map(|(hash, place)| (hash, number, place)),
                );
            }
        }
        known.sort_unstable();
        Ok(Self {
            archive,
            stored,
            segments,
            known,
            entries: Vec::new(),
            index: SegmentIndex::default(),
        })
    }

    fn add(
        &mut self,
        entry: Vec<u8>,
        contents: impl IntoIterator<Item = [u8; 32]>,
    ) -> Result<(), BackupError> {
        let hash = short_hash(&entry);
        if let Some(live) = self.find(hash) {
            *live = true;
            return Ok(());
        }
        self.index
            .contents
            .extend(contents.into_iter().map(|root| (self.entries.len(), root)));
        self.index.hashes.push(hash);
        self.index.bytes += entry.len();
        self.entries.push(entry.into());
        if self.index.bytes >= SEGMENT_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn find(&mut self, hash: u64) -> Option<&mut bool> {
        let found = self.known.binary_search_by_key(&hash, |it| it.0).ok()?;
        let &(_, segment, place) = self.known.get(found)?;
        self.segments
            .get_mut(segment as usize)?
            .live
            .get_mut(place as usize)
    }

    fn flush(&mut self) -> Result<(), BackupError> {
        let (archive, entries, index) =
            (self.archive, take(&mut self.entries), take(&mut self.index));
        let name = blake3::hash(&postcard::to_vec(&index)?).to_string();
        if !self.stored.contains(&name) {
            archive.put(
                &format!("{SEGMENTS}/{name}"),
                archive.seal(postcard::to_vec(&entries)?)?,
            )?;
        }
        archive.put_plain(&format!("{INDEXES}/{name}"), &index)?;
        self.segments.push(SegmentUse {
            name,
            live: vec![true; entries.len()],
            whole_ms: 0,
        });
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<SegmentUse>, BackupError> {
        if !self.entries.is_empty() {
            self.flush()?;
        }
        self.segments.retain(|it| it.live.contains(&true));
        for segment in self
            .segments
            .iter_mut()
            .filter(|it| !it.live.contains(&false))
        {
            segment.whole_ms = now_ms();
        }
        Ok(self.segments)
    }
}

impl SegmentUse {
    /// Dead entries waste space, and hold deleted values, which must leave the archive in time.
    fn is_worth_reusing(&self, keep: Duration) -> bool {
        let dead = self.live.iter().filter(|live| !**live).count();
        let dead_for = Duration::from_millis(now_ms().abs_diff(self.whole_ms));
        dead == 0 || (dead <= self.live.len() / 2 && dead_for < keep)
    }
}

const SEGMENT_BYTES: usize = 2 << 20;
const SMALL_BYTES: usize = 64 << 10;
const SCRUBBED_MAX: usize = 32;
const SCRUBBED_BYTES_MAX: usize = 8 << 20;

#[cfg(test)]
meshwork_test_formats::pin_format!(
    archive_snapshots,
    super::objects::ARCHIVE_VERSION,
    [
        SnapshotManifest,
        SnapshotHead,
        SegmentIndex,
        meshwork_sync::Item,
        meshwork_node::internals::backup::MeshRecords
    ]
);
