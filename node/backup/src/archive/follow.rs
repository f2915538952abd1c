//! The continuous backup: a log of deltas, and a snapshot from time to time.
//!
//! Five tasks run on their own threads, so that no slow task delays the log. Each repeats a step,
//! also after a failure. The follower is an ordinary client, so it cannot hold up its node.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use data_encoding::HEXLOWER;
use meshwork_base::locked::Locked;
use meshwork_base::wall_clock::now_ms;
use meshwork_node::internals::backup::ArchiveProgress;
use meshwork_sync::{Item, Key};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::catalog::{LogPlace, SnapshotName};
use super::contents::{self, PartSet};
use super::lock::ArchiveLock;
use super::objects::Archive;
use super::plan::ArchivePlan;
use super::records::{ChunkedRecords, RecordsOutline};
use super::snapshot::{SnapshotScan, count_lost_segments};
use super::storage::{LOGS, USES};
use super::witness::{ArchiveWitness, is_copy};
use crate::error::{BackupError, FailureKind};
use crate::parallel::spawn;
use crate::saved::SavedContent;
use crate::source::ChangeCursor;
use crate::transport::BackupNode;
use crate::{parallel, source, strong};

/// A running continuous backup. Dropping it ends the backup without saving the last writes.
pub struct ArchiveFollower {
    shared: Arc<FollowerShared>,
    threads: Vec<JoinHandle<()>>,
}

/// The changes of about two seconds.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct LogSegment {
    pub(super) items: Vec<Item>,
    /// The records, if they have changed, and their new chunks.
    pub(super) records: Option<RecordsOutline>,
    pub(super) chunks: Vec<ByteBuf>,
    /// Whether deltas before these were missed.
    pub(super) has_gap: bool,
}

struct FollowerShared {
    node: BackupNode,
    plan: ArchivePlan,
    state: Locked<FollowerState>,
}

#[derive(Default)]
struct FollowerState {
    /// The latest records, and the time at which all of them were current.
    fetched: Option<(Arc<ChunkedRecords>, Instant)>,
    end: LogEnd,
    /// The number of gaps that snapshots have closed.
    closed_gaps: u64,
    /// The log has all deltas and records from before this time.
    logged: Option<Instant>,
    /// The archive has everything from before this time.
    saved: Option<Instant>,
    uploads: BTreeMap<SavedContent, WaitingUpload>,
    /// The last failure of each task that is failing.
    problems: BTreeMap<&'static str, String>,
    /// The first part that the last snapshot lacks.
    lack: Option<String>,
    /// The parts of contents that were saved, and that a restore of the present state needs.
    parts: PartSet,
    /// Whether a clone has written to the archive since the last snapshot began.
    is_overwritten: bool,
    is_stopped: bool,
}

/// The written part of the log.
#[derive(Clone, Default)]
struct LogEnd {
    witness: Option<ArchiveWitness>,
    next: LogPlace,
    cursor: ChangeCursor,
    records: Arc<ChunkedRecords>,
    bytes: usize,
    /// The start of the log is its first gap.
    gaps: u64,
}

#[derive(Clone)]
struct WaitingUpload {
    file: Key,
    /// The last log segment that refers to the content.
    log: LogPlace,
    since: Instant,
}

/// A log segment that is read, and not yet written. A retry writes the same object.
struct PendingLog {
    segment: LogSegment,
    cursor: ChangeCursor,
    at_ms: u64,
    records: Arc<ChunkedRecords>,
    complete_at: Option<Instant>,
    has_more: bool,
    missing: usize,
}

struct LastSnapshot {
    name: SnapshotName,
    /// The size of the log, and the time, at which the next snapshot is due.
    due_bytes: usize,
    due: Instant,
    /// The pause after an incomplete snapshot, which doubles.
    backoff: Duration,
    is_pruned: bool,
    checked: Instant,
    /// The number of its segments, and the last search for lost segments and contents.
    segments: usize,
    objects_checked: Instant,
}

impl ArchiveFollower {
    pub(crate) fn start(node: &BackupNode, plan: ArchivePlan) -> Result<Self, BackupError> {
        let shared = Arc::new(FollowerShared {
            node: node.clone(),
            plan,
            state: Locked::default(),
        });
        shared.state.lock().end.next = LogPlace::first_of(node)?;
        let mut follower = Self {
            shared,
            threads: Vec::new(),
        };
        let (mut cursor, mut pending, mut mark, mut last) = Default::default();
        follower.repeat("log", 2 * SECOND, move |it, node| {
            it.log(node, &mut cursor, &mut pending)?;
            thread::park_timeout(it.further_pause());
            Ok(())
        })?;
        follower.repeat("records", SECOND, move |it, node| {
            it.fetch_records(node, &mut mark)
        })?;
        follower.repeat("witness", SECOND, FollowerShared::keep_from_clones)?;
        follower.repeat("contents", SECOND, FollowerShared::upload)?;
        follower.repeat("snapshot", SECOND, move |it, node| {
            it.snapshot(node, &mut last)
        })?;
        Ok(follower)
    }

    /// Saves the writes up to now, for at most ten seconds.
    pub fn stop(self) -> Result<(), BackupError> {
        let asked = Instant::now();
        let is_saved = || self.shared.state.lock().saved >= Some(asked);
        let patience = || match self.shared.state.lock().problems.is_empty() {
            true => 10 * SECOND,
            false => 3 * SECOND,
        };
        while !is_saved() && asked.elapsed() < patience() {
            self.threads.iter().for_each(|it| it.thread().unpark());
            thread::sleep(SECOND / 10);
        }
        self.shared.state.lock().is_stopped = true;
        self.shared.plan.sign.iter().for_each(|it| it.lower());
        // Tasks that end release their locks.
        while self.threads.iter().any(|it| !it.is_finished()) && asked.elapsed() < patience() {
            self.threads.iter().for_each(|it| it.thread().unpark());
            thread::sleep(SECOND / 100);
        }
        let reason = match (is_saved(), self.shared.progress().problem) {
            (true, None) => return Ok(()),
            (_, problem) => problem.unwrap_or_else(|| "a scan or an upload has not ended".into()),
        };
        Err(BackupError::new(
            FailureKind::Incomplete,
            format!("{} is incomplete: {reason}", self.shared.plan.archive.name),
        ))
    }

    fn repeat(
        &mut self,
        task: &'static str,
        period: Duration,
        mut step: impl FnMut(&FollowerShared, &BackupNode) -> Result<(), BackupError> + Send + 'static,
    ) -> Result<(), BackupError> {
        let shared = Arc::clone(&self.shared);
        self.threads
            .push(spawn(&format!("archive-{task}"), move || {
                let mut backoff = period;
                while !shared.state.lock().is_stopped {
                    let began = Instant::now();
                    let result = shared
                        .node
                        .transport
                        .reconnect()
                        .and_then(|()| step(&shared, &shared.node));
                    backoff = match result {
                        Ok(()) => period,
                        // Cheap steps are retried soon, and long scans rarely.
                        Err(_) => (2 * backoff)
                            .min(period + 2 * began.elapsed())
                            .min(60 * SECOND),
                    };
                    shared.note(task, result);
                    thread::park_timeout(backoff);
                }
            })?);
        Ok(())
    }
}

struct LoggedNotes;

impl crate::BackupObserver for LoggedNotes {
    fn note(&self, text: &str) {
        tracing::warn!("{text}");
    }
}

impl Drop for ArchiveFollower {
    fn drop(&mut self) {
        self.shared.state.lock().is_stopped = true;
    }
}

impl std::fmt::Debug for ArchiveFollower {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ArchiveFollower")
            .field(&self.shared.plan)
            .finish()
    }
}

impl FollowerShared {
    /// On a disk with large clusters, fewer log segments waste at most 8 KiB a second.
    fn further_pause(&self) -> Duration {
        Duration::from_secs(
            (self.plan.archive.storage.block_bytes() >> 13)
                .min(16)
                .saturating_sub(2),
        )
    }

    fn note(&self, task: &'static str, result: Result<(), BackupError>) {
        let (archive, mut state) = (&self.plan.archive.name, self.state.lock());
        let was_failing = !state.problems.is_empty();
        match result {
            Ok(()) => state.problems.remove(task),
            Err(failure) => state.problems.insert(task, failure.message),
        };
        match (was_failing, state.problems.values().next()) {
            (false, Some(problem)) => {
                tracing::warn!(%archive, ?problem, "the backup fails, and is retried")
            }
            (true, None) => tracing::info!(%archive, "the backup works again"),
            _ => {}
        }
    }

    fn progress(&self) -> ArchiveProgress {
        let mut state = self.state.lock();
        if state.closed_gaps == state.end.gaps {
            let waiting = state.uploads.values().map(|it| it.since);
            state.saved = state
                .logged
                .map(|logged| waiting.fold(logged, Instant::min));
        }
        // A storage that refuses all writes is reported once.
        let witness = state.end.witness.as_ref();
        let of_witness = witness
            .filter(|_| state.problems.is_empty())
            .and_then(ArchiveWitness::warning);
        ArchiveProgress {
            archive: self.plan.archive.name.clone(),
            warning: of_witness.or_else(|| self.plan.warning()),
            lag_ms: state
                .saved
                .and_then(|it| it.elapsed().as_millis().try_into().ok()),
            problem: state
                .problems
                .values()
                .next()
                .or(state.lack.as_ref())
                .cloned(),
        }
    }

    fn report(&self, node: &BackupNode) -> Result<(), BackupError> {
        node.transport.report(self.progress())
    }

    /// Answers the question of a clone, and takes the archive back if the answer came too late.
    fn keep_from_clones(&self, node: &BackupNode) -> Result<(), BackupError> {
        let archive = &self.plan.archive;
        let witness = self.state.lock().end.witness.clone();
        if let Some(sign) = &self.plan.sign
            && sign.answer(archive)?
        {
            witness.iter().for_each(ArchiveWitness::note_cloned);
        }

        // A restore takes the newest state, so a snapshot has to follow the writes of the clone.
        if let Some(witness) = witness
            && witness.reclaim(archive, node)?
        {
            self.state.lock().is_overwritten = true;
        }
        Ok(())
    }

    /// Writes the deltas since the last call, and reports to the node.
    fn log(
        &self,
        node: &BackupNode,
        cursor: &mut ChangeCursor,
        pending: &mut Option<PendingLog>,
    ) -> Result<(), BackupError> {
        loop {
            // The node learns of the follower even if the storage never answers.
            self.report(node)?;
            if pending.is_none() {
                *pending = self.read_changes(node, cursor)?;
            }
            let Some(log) = pending else { return Ok(()) };
            self.append(node, log)
                .inspect_err(|it| self.make_room(node, it))?;
            match pending.take().map(|log| (log.has_more, log.missing)) {
                Some((true, _)) => {}
                Some((_, missing @ 1..)) => {
                    return Err(BackupError::new(
                        FailureKind::Unavailable,
                        format!("{missing} of 4096 partitions have no reachable replica"),
                    ));
                }
                _ => return self.report(node),
            }
        }
    }

    /// Prunes after a refused write, because a full storage takes no further snapshot.
    fn make_room(&self, node: &BackupNode, failure: &BackupError) {
        if failure.kind == FailureKind::Refused
            && !is_copy(failure)
            && self.plan.archive.check_owner(node).is_ok()
        {
            drop(self.plan.prune());
        }
    }

    fn read_changes(
        &self,
        node: &BackupNode,
        cursor: &mut ChangeCursor,
    ) -> Result<Option<PendingLog>, BackupError> {
        let Some((records, fetched)) = self.state.lock().fetched.clone() else {
            return Ok(None);
        };
        let logged = Arc::clone(&self.state.lock().end.records);
        let (mut segment, mut next, mut bytes) = (LogSegment::default(), cursor.clone(), 0);
        // The log begins with a gap, and the snapshot after it has the first records.
        segment.has_gap = logged.outline.mesh.is_empty();
        if records.outline != logged.outline && !segment.has_gap {
            segment.records = Some(records.outline.clone());
            segment.chunks = records.chunks_since(&logged);
        }
        loop {
            let page = source::changes(node, &next)?;
            bytes += page.items.iter().map(|it| it.object.len()).sum::<usize>();
            segment.items.extend(page.items);
            segment.has_gap |= page.has_gap;
            next = page.next;
            if !page.has_more || bytes >= 4 << 20 {
                *cursor = next;
                let (has_more, missing) = (page.has_more, page.missing);
                let complete_at = (!has_more && missing == 0).then_some(fetched);
                return Ok(Some(PendingLog {
                    segment,
                    cursor: cursor.clone(),
                    at_ms: now_ms(),
                    records,
                    complete_at,
                    has_more,
                    missing,
                }));
            }
        }
    }

    fn append(&self, node: &BackupNode, log: &PendingLog) -> Result<(), BackupError> {
        let (archive, segment) = (&self.plan.archive, &log.segment);
        let mut end = self.state.lock().end.clone();
        let place = end.next;
        end.cursor = log.cursor.clone();
        if place.number == 0 {
            archive.create(node)?;
            end.witness = Some(ArchiveWitness::of(node)?);
        } else if segment.has_gap {
            archive.check_owner(node)?;
        }
        if segment.has_gap || segment.records.is_some() || !segment.items.is_empty() {
            end.advance(archive, node)?;
            let bytes = postcard::to_vec(segment)?;
            end.bytes += bytes.len();
            archive.put(&place.path(log.at_ms), archive.seal(bytes)?)?;
            end.next.number += 1;
            end.gaps += u64::from(segment.has_gap);
            end.records = Arc::clone(&log.records);
        }
        let mut state = self.state.lock();
        let since = state.logged.unwrap_or_else(Instant::now);
        for item in &segment.items {
            for content in source::contents_of(item) {
                let since = state.uploads.get(&content).map_or(since, |it| it.since);
                state.uploads.insert(
                    content,
                    WaitingUpload {
                        file: item.key.clone(),
                        log: place,
                        since,
                    },
                );
            }
        }
        // The next snapshot finds the contents that no longer fit into the queue.
        if state.uploads.len() > UPLOADS_MAX {
            state.uploads.clear();
            end.gaps += 1;
        }
        state.end = end;
        state.logged = log.complete_at.or(state.logged);
        Ok(())
    }

    /// Reads the records. If the strong group does not answer, its last state stays in use.
    fn fetch_records(&self, node: &BackupNode, known: &mut Option<u64>) -> Result<(), BackupError> {
        let began = Instant::now();
        let Some((records, fetched)) = self.state.lock().fetched.clone() else {
            let records = Arc::new(ChunkedRecords::fetch(node)?);
            self.state.lock().fetched = Some((records, began));
            return Ok(());
        };
        let mut records = Arc::unwrap_or_clone(records);
        records.fetch_mesh(node)?;
        let result = strong::mark(node).and_then(|mark| {
            if mark != *known || records.outline.lack.is_some() {
                records.fetch_strong(node)?;
                *known = mark;
            }
            Ok(())
        });
        self.state.lock().fetched = Some((
            Arc::new(records),
            if result.is_ok() { began } else { fetched },
        ));
        result?;
        // Reading a large state takes at most a third of the node's time.
        thread::park_timeout(
            (2 * began.elapsed())
                .min(30 * SECOND)
                .saturating_sub(SECOND),
        );
        Ok(())
    }

    /// Uploads the contents that the log refers to.
    fn upload(&self, node: &BackupNode) -> Result<(), BackupError> {
        let waiting = Vec::from_iter(self.state.lock().uploads.clone());
        if waiting.is_empty() {
            return Ok(());
        }
        let archive = &self.plan.archive;
        let lock = ArchiveLock::for_writing(archive)?;
        let lacks = parallel::map(&waiting, |(content, upload)| {
            // Pruning cannot read the log, and learns from this name that it needs the content.
            archive.storage.put(
                &format!(
                    "{USES}/{}.{}",
                    upload.log.name(),
                    HEXLOWER.encode(&content.root)
                ),
                &[],
            )?;
            let mut lack = None;
            for part in contents::parts(*content) {
                if !archive.storage.has(&part)? {
                    lack = contents::upload(archive, node, &upload.file, *content, &[])?;
                    break;
                }
            }
            lock.check()?;
            let mut state = self.state.lock();
            let is_latest = state.uploads.get(content).map(|it| it.log) == Some(upload.log);
            if lack.is_none() && is_latest {
                state.uploads.remove(content);
                state.parts.add_all(*content);
            }
            Ok(lack)
        })?;
        let lack = lacks.into_iter().flatten().next();
        lack.map_or(Ok(()), |lack| {
            Err(BackupError::new(
                FailureKind::Incomplete,
                format!("it lacks {lack}"),
            ))
        })
    }

    /// Writes a snapshot if one is due, and prunes after it.
    fn snapshot(
        &self,
        node: &BackupNode,
        last: &mut Option<LastSnapshot>,
    ) -> Result<(), BackupError> {
        let archive = &self.plan.archive;
        let end = self.state.lock().end.clone();
        if end.gaps == 0 {
            return Ok(());
        }
        if let Some(last) = last
            && !last.is_due(&end)
            && !self.state.lock().needs_scan()
        {
            return self.check_snapshot(last, &end);
        }

        archive.check_owner(node)?;
        end.advance(archive, node)?;
        let mut state = self.state.lock();
        state.parts = PartSet::default();
        // The snapshot stays due if this scan fails.
        if take(&mut state.is_overwritten) {
            last.iter_mut().for_each(|it| it.due = Instant::now());
        }
        drop(state);

        let scan = SnapshotScan {
            archive,
            node,
            records: &end.records,
            log: end.next,
            start: source::ScanPosition::before(&end.cursor),
            keep: self.plan.retention.settle(archive)?,
            observer: &LoggedNotes,
        };
        let (name, report) = scan.write().inspect_err(|it| self.make_room(node, it))?;
        tracing::info!(archive = %archive.name, keys = report.keys, lacks = report.lacks.len(), "saved a snapshot");
        let backoff = match report.lacks.is_empty() {
            true => Duration::ZERO,
            false => last
                .as_ref()
                .map_or(SECOND, |it| 2 * it.backoff)
                .clamp(30 * SECOND, DAY),
        };
        let mut state = self.state.lock();
        state.lack = report.lacks.first().map(|lack| format!("it lacks {lack}"));
        // An incomplete snapshot is repeated anyway.
        if report.lacks.is_empty() {
            state.parts.append(report.parts);
        }
        if report.missing == 0 {
            state.closed_gaps = end.gaps;
            state.uploads.retain(|_, upload| upload.log >= end.next);
        }
        drop(state);
        let last = last.insert(LastSnapshot {
            name,
            due_bytes: end.bytes + (report.state_bytes / 2).max(64 << 20),
            due: Instant::now() + if backoff.is_zero() { DAY } else { backoff },
            backoff,
            is_pruned: false,
            checked: Instant::now(),
            segments: report.segments,
            objects_checked: Instant::now(),
        });
        last.is_pruned = self.plan.prune()?;
        if report.missing > 0 {
            // The gap is still open, and would start the next scan at once.
            thread::park_timeout(backoff.min(300 * SECOND));
        }
        Ok(())
    }

    /// Makes the next snapshot due if the archive has lost objects, and repeats a postponed pruning.
    fn check_snapshot(&self, last: &mut LastSnapshot, end: &LogEnd) -> Result<(), BackupError> {
        let archive = &self.plan.archive;
        if last.checked.elapsed() < CHECK_EVERY {
            return Ok(());
        }
        if !last.is_intact(archive, end)? {
            last.due = Instant::now();
        }

        let count = self.state.lock().parts.count() + last.segments;
        let pause = PAUSE_PER_OBJECT * u32::try_from(count).unwrap_or(u32::MAX);
        if last.objects_checked.elapsed() >= pause {
            let parts = self.state.lock().parts.clone();
            let lost = parts.count_lost(archive)? + count_lost_segments(archive, &last.name)?;
            if lost > 0 {
                tracing::warn!(archive = %archive.name, lost, "the archive has lost objects, which are saved again");
                let lack = format!("it has lost {lost} objects, which are saved again");
                self.state.lock().lack = Some(lack);
                last.due = Instant::now();
            }
            last.objects_checked = Instant::now();
        }

        // A warning ends when an operator has set the retention.
        if self.plan.retention.warning().is_some() {
            archive.check_owner(&self.node)?;
            self.plan.retention.settle(archive)?;
        }
        last.is_pruned = last.is_pruned || self.plan.prune()?;
        last.checked = Instant::now();
        Ok(())
    }
}

impl FollowerState {
    /// Whether the log has a gap, refers to a content that the mesh may have dropped by now, or is
    /// older than the writes of a clone.
    fn needs_scan(&self) -> bool {
        let is_stuck = self.problems.contains_key("contents")
            && self
                .uploads
                .values()
                .any(|it| it.since.elapsed() > 300 * SECOND);
        let has_gap = self.end.gaps > self.closed_gaps;
        (is_stuck || has_gap || self.is_overwritten) && !self.problems.contains_key("log")
    }
}

impl LogEnd {
    fn advance(&self, archive: &Archive, node: &BackupNode) -> Result<(), BackupError> {
        self.witness
            .iter()
            .try_for_each(|it| it.advance(archive, node))
    }
}

impl LastSnapshot {
    /// Whether the archive still has this snapshot and its whole log.
    fn is_intact(&self, archive: &Archive, end: &LogEnd) -> Result<bool, BackupError> {
        let (all, first) = (SnapshotName::list(archive)?, self.name.log);
        // A single run may be the repair of damage, which this log would otherwise hide.
        let is_repair = |it: &SnapshotName| *it > self.name && it.log.number == 0;
        let listed =
            archive
                .storage
                .list_after(LOGS, &format!("{}-", first.run), &first.name(), 10_000)?;
        let numbers = listed
            .iter()
            .filter_map(|it| Some(LogPlace::of_segment(it)?.0.number));
        let has_log = numbers
            .take_while(|it| *it < end.next.number)
            .eq(first.number..end.next.number);
        Ok(has_log && all.contains(&self.name) && !all.iter().any(is_repair))
    }

    fn is_due(&self, end: &LogEnd) -> bool {
        Instant::now() >= self.due
            || end.bytes >= self.due_bytes
            || end.next.number >= self.name.log.number + LOG_SEGMENTS_MAX
    }
}

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);
/// A restore needs a request for each log segment since the snapshot.
const LOG_SEGMENTS_MAX: u64 = 2_000;
const CHECK_EVERY: Duration = Duration::from_secs(30);
/// A large archive is listed less often, because providers charge for each 1,000 names.
const PAUSE_PER_OBJECT: Duration = Duration::from_millis(100);
const UPLOADS_MAX: usize = 100_000;

#[cfg(test)]
meshwork_test_formats::pin_format!(archive_logs, super::objects::ARCHIVE_VERSION, [LogSegment]);
