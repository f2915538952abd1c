//! The part of a session that only devices have: terms, readings, reports and files.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_crdt::{CausalContext, Object};
use meshwork_leaf_core::internals::{CopyNotice, ReadingTags, appended};
use meshwork_leaf_core::{
    Allowance, Denial, DeviceReport, DeviceTerms, FILE_PIECE_BYTES_MAX, FilePiece, FileRange,
    LeafId, NoFile, Outcome, ReadingBatch, Refusal, Revocations, RunPositions, ToDevice, Usage,
    encode, may_append,
};
use meshwork_protocol::{Clock, Node};
use meshwork_sync::internals::WriterVerdict;
use meshwork_sync::{Grant, Key, Level, ReadError};
use serde::{Deserialize, Serialize};

use super::announcements::{Announcements, NewReading};
use super::feeds::LeafHub;
use super::records::{concurrent_records, unavailable};
use super::uplink::QuorumWait;
use super::uploads::CopyLink;
use crate::files::entry::FileEntry;
use crate::mesh::{Mesh, Options, RequestError};
use crate::planted::{NodeBug, planted};
use crate::{FileError, FileReader};

/// The value of `device/ID`. The order of the fields is the stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct DeviceRecord {
    pub(super) contact_ms: u64,
    pub(super) report: DeviceReport,
    /// Readings have a rate and a quota of their own, so that a backlog delays no change of state.
    usage: Usage,
    positions: RunPositions,
    #[serde(deserialize_with = "appended")]
    tags: ReadingTags,
    #[serde(deserialize_with = "appended")]
    announced: Announcements,
}

/// The state of the connection of a device.
#[derive(Debug, Default)]
pub(super) struct DeviceLink {
    /// The digest of the revocations that the leaf has.
    pub(super) revocations: [u8; 8],
    /// The hash of the last terms.
    told: Option<blake3::Hash>,
    streams: BTreeMap<u8, Key>,
    pub(super) has_held_readings: bool,
    pub(super) answers: VecDeque<ToDevice>,
    pub(super) download: Arc<OpenDownload>,
}

/// The reader of the previous piece. Closing it would discard the parts that are being fetched.
pub(super) type OpenDownload = Locked<Option<FileReader>>;

/// The revocations with their digest. They are computed once a second at most.
#[derive(Debug, Default)]
pub(super) struct RecentRevocations(Locked<Option<(u64, Arc<DigestedRevocations>)>>);

pub(super) type DigestedRevocations = (Revocations, [u8; 8]);

/// The facts of a session for one batch of readings.
pub(super) struct Appender<'a> {
    pub(super) hub: &'a LeafHub,
    pub(super) writer: Mesh,
    pub(super) id: LeafId,
    pub(super) record: Key,
    pub(super) copies: &'a Locked<CopyLink>,
    pub(super) grants: Vec<Grant>,
    pub(super) allowance: Allowance,
    pub(super) wall_ms: u64,
    pub(super) wait: QuorumWait,
}

/// The clock of a device drifts, so it gets the terms with the time at least this often.
const TOLD_EVERY_MS: u64 = 3_600_000;
const COMPLETES_FOR: Duration = Duration::from_secs(3);
/// The least that a reading counts for the quota, because each one is stored with its id.
const CHARGED_BYTES_MIN: usize = 32;

impl DeviceRecord {
    /// Whether another store has continued a run of this batch.
    fn has_forked(&self, batch: &ReadingBatch) -> bool {
        self.tags.judge_batch(&self.positions, batch) == WriterVerdict::Forked(())
    }

    /// Returns the latest of the concurrent records, with the positions of all.
    pub(super) fn of(object: &Object) -> Self {
        let records = concurrent_records(object, |it: &Self| it.contact_ms);
        let merged = records.reduce(|mut earlier, mut later| {
            earlier.tags.yield_to(&earlier.positions, &later.positions);
            later.tags.yield_to(&later.positions, &earlier.positions);
            earlier.positions.join(later.positions);
            earlier.tags.join(&later.tags);
            earlier.announced.join(later.announced);
            let Self {
                positions,
                tags,
                announced,
                ..
            } = earlier;
            Self {
                positions,
                tags,
                announced,
                ..later
            }
        });
        merged.unwrap_or_default()
    }

    pub(super) fn into_notice(self) -> CopyNotice {
        CopyNotice::Delivered(self.positions, self.tags)
    }

    /// Returns the unconfirmed readings of a batch, with their announced times.
    fn new_readings(&self, batch: &ReadingBatch) -> Vec<NewReading> {
        let new = batch.entries_after(&self.positions);
        let mut readings = Vec::from_iter(new.map(|it| (it.0, it.1.to_vec())));
        self.announced.adopt(&mut readings);
        readings
    }
}

impl RecentRevocations {
    pub(super) fn of(&self, node: &Node, clock: Clock) -> Arc<DigestedRevocations> {
        let (second, mut recent) = (clock.now.0 / 1_000_000, self.0.lock());
        recent.take_if(|it| it.0 != second);
        let (_, known) = recent.get_or_insert_with(|| {
            let revocations = Revocations::new(node.replication().policies().revocations());
            let digest = revocations.digest();
            (second, Arc::new((revocations, digest)))
        });
        Arc::clone(known)
    }
}

impl DeviceLink {
    /// Sends the terms if they or the welcome have changed.
    pub(super) fn offer(
        &mut self,
        mut terms: DeviceTerms,
        welcomed: blake3::Hash,
        (revocations, digest): &DigestedRevocations,
    ) {
        let period = terms.day_ms / TOLD_EVERY_MS;
        let content = (
            &terms.labels,
            &terms.gateways,
            welcomed.as_bytes(),
            digest,
            period,
        );
        let told = blake3::hash(&encode(&content));
        if self.told.replace(told) != Some(told) {
            let is_known = std::mem::replace(&mut self.revocations, *digest) == *digest;
            terms.revocations = (!is_known).then(|| revocations.clone());
            self.answers.push_back(ToDevice::Terms(terms));
        }
    }

    /// Returns the log of a sound batch.
    pub(super) fn stream_of(&mut self, batch: &ReadingBatch) -> Option<Key> {
        batch.is_sound().then_some(())?;
        if let Some(stream) = &batch.stream {
            stream.check().ok()?;
            self.streams.insert(batch.log, stream.clone());
        }
        self.streams.get(&batch.log).cloned()
    }
}

impl Appender<'_> {
    pub(super) async fn run(self, stream: &Key, batch: &ReadingBatch) -> Result<Outcome, Denial> {
        if !may_append(&self.grants, self.id, stream) {
            return Ok(Outcome::Refused(Refusal::NotAllowed));
        }
        let mesh = &self.hub.mesh;
        let (mut record, read, pause_ms) = Box::pin(self.announce(batch)).await?;
        if planted(NodeBug::LeafBatchDoubled) {
            record.positions = RunPositions::default();
        }
        if record.has_forked(batch) && !planted(NodeBug::LeafReadingTagIgnored) {
            self.copies.lock().send(record.into_notice());
            return Ok(Outcome::Later { wait_ms: 0 });
        }
        if let Some(wait_ms) = pause_ms {
            return Ok(Outcome::Later { wait_ms });
        }
        let bytes = batch.values().map(|it| it.len().max(CHARGED_BYTES_MIN));
        if let Err(wait_ms) = record.usage.take(self.allowance, self.wall_ms, bytes.sum()) {
            return Ok(Outcome::Later { wait_ms });
        }
        let readings = record.new_readings(batch);
        let outcome = Box::pin(
            self.writer
                .write_readings(stream, readings.clone(), self.wait),
        )
        .await?;
        if !matches!(outcome, Outcome::Saved | Outcome::Held) {
            return Ok(outcome);
        }
        let count = readings.len() as u64;
        self.hub.counts.readings.fetch_add(count, Relaxed);
        // A position before the majority would turn away the readings of a member that is then lost.
        if outcome == Outcome::Saved && batch.is_next {
            record.positions.confirm(batch);
            batch.tags.iter().for_each(|it| record.tags.join(it));
            record.announced.confirm(&readings);
            self.copies.lock().has_caught_up |= batch.waiting == 0;
        }
        (record.contact_ms, record.report.readings_waiting) = (self.wall_ms, batch.waiting);
        let level = mesh
            .write_leaf(&self.record, &record, read, self.wait)
            .await?;
        Ok(if level < Level::Quorum {
            Outcome::Held
        } else {
            outcome
        })
    }

    /// Decides the times of a backlog. Returns the record with its version, and a pause if another
    /// copy is sending, too.
    async fn announce(
        &self,
        batch: &ReadingBatch,
    ) -> Result<(DeviceRecord, CausalContext, Option<u64>), Denial> {
        let (mesh, has_caught_up) = (&self.hub.mesh, self.copies.lock().has_caught_up);
        let (mut record, mut read) = mesh.read_device(&self.record).await?;
        let is_known = batch.entries_after(&record.positions).next().is_none();
        if has_caught_up
            || is_known
            || record.has_forked(batch)
            || mesh.best_level(&self.record).await != Level::Quorum
        {
            return Ok((record, read, None));
        }
        let own = xxhash_rust::xxh3::xxh3_64(&encode(&(mesh.id(), self.wall_ms, batch)));
        let ballot = (record.announced.ballot.0.saturating_add(1), own);
        record.announced.ballot = ballot;
        for has_ballot in [false, true] {
            if has_ballot {
                let readings = record.new_readings(batch);
                record.announced.announce(&readings);
            }
            mesh.write_leaf(&self.record, &record, read, self.wait)
                .await?;
            (record, read) = mesh.read_device(&self.record).await?;
            if record.announced.ballot > ballot {
                return Ok((record, read, Some(250 + own % 2_000)));
            }
        }
        Ok((record, read, None))
    }
}

impl Mesh {
    pub(super) async fn read_device(
        &self,
        key: &Key,
    ) -> Result<(DeviceRecord, CausalContext), Denial> {
        let object = match self.read_best(key).await {
            // The next record then becomes a sibling of the unreachable one, and their positions join.
            Err(RequestError::Refused(ReadError::NotHere)) => Object::new(),
            found => found.map_err(unavailable)?,
        };
        Ok((DeviceRecord::of(&object), object.version().clone()))
    }

    /// Records the report of a device, if it has changed.
    pub(super) async fn note_report(&self, key: &Key, report: DeviceReport) -> Result<(), Denial> {
        let (record, read) = self.read_device(key).await?;
        if record.report != report {
            let record = DeviceRecord { report, ..record };
            self.write_leaf(key, &record, read, QuorumWait::UntilStalled)
                .await?;
        }
        Ok(())
    }

    /// Reads a part of the present version of a file. The caller has checked the right to it.
    pub(super) async fn read_piece(
        &self,
        range: FileRange,
        open: &OpenDownload,
    ) -> Result<FilePiece, NoFile> {
        let level = self.best_level(&range.key).await;
        let entry = FileEntry::new(self.clone(), range.key, Options::level(level));
        let failed = |error| {
            tracing::debug!(%error, "a leaf cannot download a file");
            match matches!(error, FileError::NotAFile | FileError::LaterRelease) {
                true => NoFile::Missing,
                false => NoFile::Unavailable,
            }
        };
        let found = entry.read().await.map_err(failed)?.ok_or(NoFile::Missing)?;
        let (file, mut data) = (found.latest(), Vec::new());
        let wanted = range.bytes.min(FILE_PIECE_BYTES_MAX) as usize;
        if wanted > 0 && range.offset < file.bytes {
            let previous = open.lock().take().filter(|it| it.info().hash == file.root);
            let mut reader = match previous {
                Some(reader) => reader,
                None => entry.open_new(file).await.map_err(failed)?,
            };
            reader.skip_to(range.offset);
            while data.len() < wanted
                && let Some(bytes) = reader.next().await.map_err(failed)?
            {
                data.extend_from_slice(&bytes.slice(..bytes.len().min(wanted - data.len())));
            }
            let is_last = range.offset + data.len() as u64 == file.bytes;
            // The leaf may have got its first pieces elsewhere. A gateway needs all of them to serve
            // further leaves without its uplink.
            if is_last {
                drop(tokio::time::timeout(COMPLETES_FOR, reader.fetch(drop)).await);
            }
            *open.lock() = (!is_last).then_some(reader);
        }
        Ok(FilePiece {
            root: file.root,
            file_bytes: file.bytes,
            is_executable: file.executable,
            data: data.into(),
        })
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    fleet_devices,
    meshwork_sync::Terms::NEWEST.version,
    [DeviceRecord]
);
