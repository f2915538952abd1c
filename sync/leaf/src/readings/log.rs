//! The waiting readings of one log, in segments on the disk.
//!
//! Each segment begins with the [`Progress`] of its log, and further ones are appended to the last
//! segment. A start therefore reads only that segment.

use std::collections::BTreeMap;
use std::io;

use meshwork_sync::Key;
use meshwork_sync::internals::WriterVerdict;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::batch::{ESTIMATE_MARK, READING_BYTES_MAX, ReadingBatch, RunId, RunPositions};
use super::copies::{ReadingTag, ReadingTags};
use super::times::{ClockNote, Times};
use crate::identity::derive;
use crate::message::{decode, encode};

/// The place of a log among those of its leaf, and the number of the first reading in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentId {
    pub log: u8,
    pub first: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    Flushed,
    /// A power cut may lose the frame.
    Cached,
}

/// The files of the segments.
pub trait SegmentStore {
    /// Returns all segments with their sizes.
    fn list(&mut self) -> io::Result<BTreeMap<SegmentId, u64>>;

    /// Returns the intact frames of a segment. A missing segment has none.
    fn read(&mut self, id: SegmentId) -> io::Result<Vec<Vec<u8>>>;

    /// Writes a frame at the end of a segment of this size, or changes nothing. The size 0 creates
    /// the segment. Returns its new size.
    fn append(&mut self, id: SegmentId, size: u64, frame: &[u8], to: Durability)
    -> io::Result<u64>;

    fn remove(&mut self, id: SegmentId) -> io::Result<()>;

    /// Whether further readings leave enough of the disk to the replica.
    fn has_room(&self) -> bool;
}

/// The order of fields and variants is the stored format.
#[derive(Debug, Serialize, Deserialize)]
enum LogFrame {
    Progress(Progress),
    Reading(Reading),
}

#[derive(Debug, Serialize, Deserialize)]
struct Reading {
    run: RunId,
    number: u64,
    at_ms: u64,
    is_provisional: bool,
    json: ByteBuf,
    #[serde(deserialize_with = "crate::message::appended")]
    clock: ClockNote,
    /// A hash of the run up to this reading. Release 0.2.0 leaves zeros.
    #[serde(deserialize_with = "crate::message::appended")]
    chain: [u8; 4],
}

impl Reading {
    fn tag(&self) -> Option<ReadingTag> {
        let ([a, b, c, d], [e, f, ..]) = (self.chain, self.number.to_le_bytes());
        (self.chain != [0; 4]).then_some([a, b, c, d, e, f])
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) stream: Key,
    /// The readings before this number have left the device.
    pub(super) confirmed: u64,
    /// The number of readings that were dropped or damaged before a member had them.
    pub(super) dropped: u64,
    pub(super) times: Times,
    #[serde(deserialize_with = "crate::message::appended")]
    shared: Vec<SharedRun>,
}

/// A run with waiting readings that a copy of the program has continued, too.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct SharedRun {
    run: RunId,
    /// It has no position, but gives the same ids of entries, so common readings are not doubled.
    sent_as: RunId,
    end: u64,
}

#[derive(Clone, Debug)]
pub(super) struct ReadingLog {
    pub(super) place: u8,
    run: RunId,
    chain: [u8; 4],
    /// The run with which the log was opened, and the end of its readings at that time.
    pub(super) first_run: RunId,
    pub(super) inherited: u64,
    pub(super) progress: Progress,
    /// The size of each segment, by its first number.
    segments: BTreeMap<u64, u64>,
    pub(super) bytes: u64,
    pub(super) next: u64,
    /// A member has the readings before this number, but maybe no majority.
    pub(super) held: u64,
    /// Whether the stored progress lacks a confirmation.
    pub(super) is_unsaved: bool,
    /// Whether many readings have waited since the log was last drained.
    has_backlog: bool,
}

/// Each block repeats the progress, because readings cannot be sent without the name of their log.
const BLOCK_BYTES: u64 = 4 << 10;
/// The last segment is replaced from this size on, once all of its readings are confirmed.
const DRAINED_BYTES: u64 = 16 << 10;
/// The same for a log without a backlog, because each new file wears a flash card.
const STEADY_BYTES: u64 = 60 << 10;
const BACKLOG_READINGS_MIN: u64 = 16;

impl ReadingLog {
    pub(super) fn new(place: u8, run: RunId, stream: Key) -> Self {
        Self {
            place,
            run,
            chain: [0; 4],
            first_run: run,
            inherited: 0,
            progress: Progress {
                stream,
                confirmed: 0,
                dropped: 0,
                times: Times::default(),
                shared: Vec::new(),
            },
            segments: BTreeMap::new(),
            bytes: 0,
            next: 0,
            held: 0,
            is_unsaved: false,
            has_backlog: false,
        }
    }

    /// Opens a log by its last readable progress. Returns `None` if no segment has any.
    pub(super) fn load(
        store: &mut impl SegmentStore,
        (place, run): (u8, RunId),
        segments: BTreeMap<u64, u64>,
    ) -> io::Result<Option<Self>> {
        let (mut later, mut log, mut read) = (Vec::new(), None, 0);
        for &first in segments.keys().rev() {
            read += 1;
            later.extend(frames(store, SegmentId { log: place, first })?.rev());
            log = later.iter().find_map(|it| match it {
                LogFrame::Progress(it) => Some(Self::new(place, run, it.stream.clone())),
                LogFrame::Reading(_) => None,
            });
            if log.is_some() {
                break;
            }
        }
        let Some(mut log) = log else { return Ok(None) };
        later.into_iter().rev().for_each(|it| log.apply(it));
        let (oldest, newest) = (segments.keys().next(), segments.keys().next_back());
        log.next = log.next.max(*newest.unwrap_or(&0));
        log.inherited = log.next;
        log.lose_before(*oldest.unwrap_or(&0));
        (log.bytes, log.segments) = (segments.values().sum(), segments);
        // The last segment has lost its progress, and will outlast the others.
        if read > 1 {
            log.save(store, Durability::Flushed);
        }
        log.remove_confirmed(store);
        Ok(Some(log))
    }

    fn apply(&mut self, frame: LogFrame) {
        match frame {
            LogFrame::Progress(progress) => {
                (self.next, self.held) = (self.next.max(progress.confirmed), progress.confirmed);
                self.progress = progress;
            }
            LogFrame::Reading(reading) => {
                let times = &mut self.progress.times;
                match reading.is_provisional {
                    true => times.note_provisional(reading.number, reading.at_ms, reading.clock),
                    false => times.note_final(reading.number, reading.at_ms),
                }
                (self.next, self.chain) = (reading.number + 1, reading.chain);
            }
        }
    }

    fn sent_as(&self, run: RunId) -> RunId {
        let shared = self.progress.shared.iter().find(|it| it.run == run);
        shared.map_or(run, |it| it.sent_as)
    }

    /// Confirms the readings that the tags prove, and leaves the runs of the others before a position.
    pub(super) fn skip_delivered(
        &mut self,
        store: &mut impl SegmentStore,
        positions: &RunPositions,
        tags: &ReadingTags,
    ) {
        let (mut proven, mut unproven) = (self.progress.confirmed, BTreeMap::new());
        let mut is_covered = false;
        for &first in self.segments.keys() {
            if first > self.held && !is_covered {
                break;
            }
            for frame in frames(store, self.id(first)).into_iter().flatten() {
                let LogFrame::Reading(it) = frame else {
                    continue;
                };
                let run = self.sent_as(it.run);
                is_covered = (proven..positions.of(run)).contains(&it.number);
                if is_covered && tags.judge(run, it.tag()) != WriterVerdict::Forked(()) {
                    (proven, unproven) = (it.number + 1, BTreeMap::new());
                } else if is_covered {
                    unproven.insert(it.run, it.tag().unwrap_or_default());
                }
            }
        }
        if proven > self.progress.confirmed {
            self.confirm(store, proven);
        }
        for (run, tag) in unproven {
            self.leave_run(run, tag);
            self.save(store, Durability::Flushed);
        }
    }

    /// Sends a run under another id. The clocks of a resumed program have paused, so its times are marked.
    fn leave_run(&mut self, run: RunId, tag: ReadingTag) {
        let parts: [&[u8]; 2] = [&self.sent_as(run), &tag];
        let ([a, b, c, d, ..], [e, f, g, h]) = (run, derive("meshwork 2026 shared run", &parts));
        let (sent_as, end) = ([a, b, c, d, e, f, g, h], self.next);
        self.progress.shared.retain(|it| it.run != run);
        self.progress.shared.push(SharedRun { run, sent_as, end });
        if run == self.run {
            self.run = derive("meshwork 2026 next run", &parts);
            self.progress.times.mark(self.progress.confirmed..end);
        }
    }

    /// The number of readings that no member has.
    pub(super) const fn waiting(&self) -> u64 {
        self.next - self.held
    }

    const fn id(&self, first: u64) -> SegmentId {
        SegmentId {
            log: self.place,
            first,
        }
    }

    fn write(
        &mut self,
        store: &mut impl SegmentStore,
        first: u64,
        frame: &LogFrame,
        to: Durability,
    ) -> io::Result<()> {
        let before = self.segments.get(&first).copied().unwrap_or(0);
        let size = store.append(self.id(first), before, &encode(frame), to)?;
        self.segments.insert(first, size);
        self.bytes += size - before;
        Ok(())
    }

    fn last_segment(&self) -> Option<(u64, u64)> {
        let (first, bytes) = self.segments.last_key_value()?;
        Some((*first, *bytes))
    }

    /// Appends the progress. After a failure, a restart repeats readings, which members recognize.
    pub(super) fn save(&mut self, store: &mut impl SegmentStore, to: Durability) {
        self.is_unsaved = false;
        if let Some((first, _)) = self.last_segment() {
            drop(self.write(store, first, &LogFrame::Progress(self.progress.clone()), to));
        }
    }

    /// Begins a segment, unless the last one is smaller than `bytes` or has no readings.
    fn roll(&mut self, store: &mut impl SegmentStore, bytes: u64) -> io::Result<u64> {
        match self.last_segment() {
            Some((first, size)) if size < bytes || first == self.next => Ok(first),
            Some(_) | None => {
                let frame = LogFrame::Progress(self.progress.clone());
                self.write(store, self.next, &frame, Durability::Flushed)?;
                Ok(self.next)
            }
        }
    }

    /// Stores a reading with a provisional or a final time, and returns its number.
    pub(super) fn append(
        &mut self,
        store: &mut impl SegmentStore,
        segment_bytes: u64,
        (at_ms, clock): (u64, Option<ClockNote>),
        json: &[u8],
    ) -> io::Result<u64> {
        let (first, number) = (self.roll(store, segment_bytes)?, self.next);
        let frame = LogFrame::Reading(Reading {
            run: self.run,
            number,
            at_ms,
            is_provisional: clock.is_some(),
            json: ByteBuf::from(json),
            clock: clock.unwrap_or_default(),
            chain: derive(
                "meshwork 2026 reading",
                &[&self.run, &self.chain, &at_ms.to_le_bytes(), json],
            ),
        });
        let block = |log: &Self| log.last_segment().map(|it| it.1 / BLOCK_BYTES);
        let before = block(self);
        self.write(store, first, &frame, Durability::Flushed)?;
        self.apply(frame);
        if number == first || block(self) != before {
            self.save(store, Durability::Cached);
        }
        Ok(number)
    }

    fn end_of_segment(&self, number: u64) -> u64 {
        let later = self.segments.range(number + 1..).next();
        later.map_or(self.next, |it| *it.0)
    }

    /// Returns the readings from a number on, and the number behind them. Damaged ones are skipped,
    /// so the batch may be empty.
    pub(super) fn batch(
        &self,
        store: &mut impl SegmentStore,
        from: u64,
    ) -> io::Result<(ReadingBatch, u64)> {
        let first = self.segments.range(..=from).next_back();
        let (first, end) = (first.map_or(from, |it| *it.0), self.end_of_segment(from));
        // A live reading is the last of its segment, so the earlier frames are not decoded.
        let is_due = |it: &LogFrame| !matches!(it, LogFrame::Reading(it) if it.number < from);
        let due = Vec::from_iter(frames(store, self.id(first))?.rev().take_while(is_due));
        let mut tagged = Vec::new();
        let readings = due.into_iter().rev().filter_map(|frame| match frame {
            LogFrame::Reading(mut it) if (from..end).contains(&it.number) => {
                let times = &self.progress.times;
                if times.is_estimated(it.number) && it.json.len() < READING_BYTES_MAX {
                    it.json.push(ESTIMATE_MARK);
                }
                let at_ms = times.corrected(it.number, it.at_ms);
                let run = self.sent_as(it.run);
                tagged.extend(it.tag().map(|tag| (it.number, run, tag, it.is_provisional)));
                Some((run, it.number, at_ms, it.json))
            }
            LogFrame::Reading(_) | LogFrame::Progress(_) => None,
        });
        let mut batch = ReadingBatch::default();
        (batch.log, batch.is_next) = (self.place, from == self.progress.confirmed);
        let end = batch.fill(readings).unwrap_or(end);
        let tags = batch.tags.insert(ReadingTags::default());
        for (_, run, tag, is_provisional) in tagged.into_iter().take_while(|it| it.0 < end) {
            tags.note_end(run, tag);
            if is_provisional {
                tags.note_provisional(tag);
            }
        }
        Ok((batch, end))
    }

    /// Lets the readings before a number leave the device.
    pub(super) fn confirm(&mut self, store: &mut impl SegmentStore, end: u64) {
        let ends_segment = end >= self.end_of_segment(self.progress.confirmed);
        self.has_backlog |= self.next - self.progress.confirmed >= BACKLOG_READINGS_MIN;
        // Members recognize the readings of recent runs only, so no run is repeated at each start.
        let is_urgent = self.has_backlog && ends_segment
            || (self.progress.confirmed + 1..=end).contains(&self.inherited);
        self.advance(end);
        self.is_unsaved = true;
        if self.progress.confirmed == self.next {
            let bytes = match (store.has_room(), core::mem::take(&mut self.has_backlog)) {
                (false, _) => 0,
                (true, true) => DRAINED_BYTES,
                (true, false) => STEADY_BYTES,
            };
            drop(self.roll(store, bytes));
        }
        // Other confirmations are stored with the next block.
        if is_urgent || ends_segment && self.segments.len() > 1 {
            self.save(store, Durability::Cached);
            self.remove_confirmed(store);
        }
    }

    fn advance(&mut self, end: u64) {
        self.progress.confirmed = self.progress.confirmed.max(end);
        self.progress.times.forget_before(end);
        self.progress.shared.retain(|it| it.end > end);
        self.held = self.held.max(end);
    }

    fn lose_before(&mut self, end: u64) {
        self.progress.dropped += end.saturating_sub(self.held);
        self.advance(end);
    }

    /// The end of the oldest segment, if it has readings.
    pub(super) fn end_of_oldest(&self) -> Option<u64> {
        let oldest = *self.segments.keys().next()?;
        (oldest < self.next).then(|| self.end_of_segment(oldest))
    }

    /// Deletes the readings before the end of a segment, and counts those that no member has.
    pub(super) fn drop_before(
        &mut self,
        store: &mut impl SegmentStore,
        end: u64,
    ) -> io::Result<()> {
        if end == self.next {
            self.roll(store, 0)?;
        }
        self.lose_before(end);
        self.remove_confirmed(store);
        self.save(store, Durability::Flushed);
        Ok(())
    }

    fn remove_confirmed(&mut self, store: &mut impl SegmentStore) {
        while let Some(&second) = self.segments.keys().nth(1)
            && second <= self.progress.confirmed
        {
            self.remove_oldest(store);
        }
    }

    /// The next start removes a segment that resists now.
    fn remove_oldest(&mut self, store: &mut impl SegmentStore) {
        if let Some((first, bytes)) = self.segments.pop_first() {
            drop(store.remove(self.id(first)));
            self.bytes -= bytes;
        }
    }

    /// Removes the files of a log without waiting readings, so that another log can take its place.
    pub(super) fn remove(&self, store: &mut impl SegmentStore) -> io::Result<()> {
        let mut segments = self.segments.keys();
        segments.try_for_each(|it| store.remove(self.id(*it)))
    }
}

fn frames(
    store: &mut impl SegmentStore,
    id: SegmentId,
) -> io::Result<impl DoubleEndedIterator<Item = LogFrame> + 'static> {
    Ok(store.read(id)?.into_iter().filter_map(|it| decode(&it)))
}

// A log has no number of its own, and follows that of its leaf's store.
#[cfg(test)]
meshwork_test_formats::pin_format!(leaf_readings, 1, [LogFrame, Progress, SharedRun]);
