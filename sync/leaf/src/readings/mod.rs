//! Readings: entries of logs that a leaf appends without replicating them.
//!
//! 1. A reading waits in a segment on the disk (`log`), with a time and a number (`times`).
//! 2. The leaf sends one batch at a time, and takes its logs in turn (`batch`).
//! 3. A member writes each reading as an entry. When a majority has the batch, the member records
//!    the position of its run, and the leaf deletes it.
//!
//! **Invariant:** each reading becomes one entry. Its key follows from the stored reading alone, and
//! the position keeps a repeated reading from reviving an entry that has expired or was deleted.

mod batch;
mod copies;
mod log;
#[cfg(test)]
mod tests;
mod times;

use core::ops::Range;
use std::collections::BTreeMap;
use std::io;

use meshwork_sync::Key;

pub use self::batch::{ESTIMATE_MARK, LOGS_MAX, READING_BYTES_MAX, ReadingBatch, RunPositions};
pub use self::copies::ReadingTags;
use self::log::ReadingLog;
pub use self::log::{Durability, SegmentId, SegmentStore};
pub use self::times::DeviceClocks;
use crate::device::{DeviceReport, LeafLimit};
use crate::identity::derive;
use crate::link::LinkEnd;
use crate::message::Outcome;

/// The action when the readings have used up their budget, or the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenFull {
    /// Further readings are refused with an error.
    #[default]
    Refuse,
    /// The oldest readings of the longest log are dropped, and counted.
    DropOldest,
}

#[derive(Debug)]
pub enum RejectReading {
    Full,
    TooLarge,
    TooManyLogs,
    Io(io::Error),
}

/// The logs of a leaf, and their sync with one member at a time.
#[derive(Clone, Debug)]
pub struct Readings<S> {
    pub store: S,
    /// Random bytes, which must be drawn anew for each run.
    seed: [u8; 16],
    budget: (u64, WhenFull),
    logs: Vec<(ReadingLog, LogLink)>,
    /// The places with files that cannot be read, and their sizes. They are left alone.
    unreadable: BTreeMap<u8, u64>,
    /// The time of day of the last member, less `now_ms`.
    offset_ms: Option<u64>,
    is_connected: bool,
    /// The log, the numbers and the count of the readings in the open batch.
    asked: Option<(u8, Range<u64>, u64)>,
    last_place: u8,
    send_at_ms: u64,
}

/// The state of a log on the present connection.
#[derive(Clone, Copy, Debug, Default)]
struct LogLink {
    is_named: bool,
    is_refused: bool,
    is_paused: bool,
    /// When the leaf sends held readings again, or reads a segment again after an error.
    retry_at_ms: u64,
    is_unreadable: bool,
}

const SEGMENT_BYTES: u64 = 128 << 10;
/// A shorter file is the beginning of a log that a power cut has torn.
const TORN_BYTES_MAX: u64 = 256;
const RETRY_MS: u64 = 20_000;
/// A longer wait for the rate or the quota is reported.
pub(crate) const THROTTLED_MS: u64 = 10_000;

impl<S: SegmentStore> Readings<S> {
    pub fn open(mut store: S, seed: [u8; 16], budget: (u64, WhenFull)) -> io::Result<Self> {
        let mut places: BTreeMap<u8, BTreeMap<u64, u64>> = BTreeMap::new();
        for (id, bytes) in store.list()? {
            places.entry(id.log).or_default().insert(id.first, bytes);
        }
        let (mut logs, mut unreadable) = (Vec::new(), BTreeMap::new());
        for (place, segments) in places {
            let bytes = segments.values().sum();
            match ReadingLog::load(&mut store, (place, run_of(&seed, place)), segments)? {
                Some(log) => logs.push((log, LogLink::default())),
                None => drop(unreadable.insert(place, bytes)),
            }
        }
        Ok(Self {
            store,
            seed,
            budget,
            logs,
            unreadable,
            offset_ms: None,
            is_connected: false,
            asked: None,
            last_place: 0,
            send_at_ms: 0,
        })
    }

    fn all(&self) -> impl Iterator<Item = &ReadingLog> {
        self.logs.iter().map(|it| &it.0)
    }

    fn index_of(&self, stream: &Key) -> Option<usize> {
        self.all().position(|it| it.progress.stream == *stream)
    }

    fn bytes(&self) -> u64 {
        self.all().map(|it| it.bytes).sum()
    }

    /// Stores a reading, and returns its number in its log.
    pub fn append(
        &mut self,
        stream: &Key,
        json: &[u8],
        clocks: DeviceClocks,
    ) -> Result<u64, RejectReading> {
        if json.len() > READING_BYTES_MAX || json.len() as u64 > self.budget.0 / 2 {
            return Err(RejectReading::TooLarge);
        }
        while self.bytes() + json.len() as u64 > self.budget.0 || !self.store.has_room() {
            self.make_room()?;
        }
        let index = match self.index_of(stream) {
            Some(index) => index,
            None => self.add_log(stream).ok_or(RejectReading::TooManyLogs)?,
        };
        let (log, _) = self.logs.get_mut(index).ok_or(RejectReading::TooManyLogs)?;
        let times = &log.progress.times;
        let time = match self.offset_ms {
            Some(offset_ms) => (times.final_ms(offset_ms.wrapping_add(clocks.now_ms)), None),
            None => {
                let (at_ms, clock) = times.provisional(clocks);
                (at_ms, Some(clock))
            }
        };
        let appended = log.append(&mut self.store, segment_bytes(self.budget.0), time, json);
        let number = appended.map_err(RejectReading::Io)?;
        log.progress.times.note_appended(clocks.now_ms);
        Ok(number)
    }

    /// Stores a setting of the clock, so that the readings before it get their times after a restart.
    pub fn look_at_clock(&mut self, clocks: DeviceClocks) {
        for (log, _) in &mut self.logs {
            if log.progress.times.note_clock(clocks) {
                log.save(&mut self.store, Durability::Flushed);
            }
        }
    }

    /// Stores the latest confirmations, so that a restart sends no reading again.
    pub fn save_progress(&mut self) {
        for (log, _) in self.logs.iter_mut().filter(|it| it.0.is_unsaved) {
            log.save(&mut self.store, Durability::Cached);
        }
    }

    /// Deletes a segment: one that a member has, or else the oldest of the longest log. Held
    /// readings have a single other copy, so only [`WhenFull::DropOldest`] gives them up.
    fn make_room(&mut self) -> Result<(), RejectReading> {
        let may_drop = self.budget.1 == WhenFull::DropOldest;
        let candidates = self.logs.iter_mut().filter_map(|(log, _)| {
            let end = log.end_of_oldest()?;
            (may_drop || end <= log.progress.confirmed).then_some((end, log))
        });
        let (end, log) = candidates
            .max_by_key(|(end, log)| (*end <= log.held, log.bytes))
            .ok_or(RejectReading::Full)?;
        log.drop_before(&mut self.store, end)
            .map_err(RejectReading::Io)
    }

    /// Adds a log at a free place, or at that of a log without readings. Returns its index.
    fn add_log(&mut self, stream: &Key) -> Option<usize> {
        let is_free = |place: &u8| {
            !self.unreadable.contains_key(place) && self.all().all(|it| it.place != *place)
        };
        let (place, dropped) = match (0..=u8::MAX).take(LOGS_MAX).find(is_free) {
            Some(place) => (place, 0),
            None => {
                let asked = self.asked.as_ref().map(|it| it.0);
                let is_idle =
                    |it: &ReadingLog| it.progress.confirmed == it.next && Some(it.place) != asked;
                let index = self.all().position(is_idle)?;
                self.logs.get(index)?.0.remove(&mut self.store).ok()?;
                let (old, _) = self.logs.remove(index);
                (old.place, old.progress.dropped)
            }
        };
        // A stream that returns after its log was removed begins with the number 0 again.
        self.seed = derive("meshwork 2026 next log", &[&self.seed]);
        let mut log = ReadingLog::new(place, run_of(&self.seed, place), stream.clone());
        log.progress.dropped = dropped;
        self.logs.push((log, LogLink::default()));
        Some(self.logs.len() - 1)
    }

    /// Drops the waiting readings of a log, and returns their number.
    pub fn discard(&mut self, stream: &Key) -> io::Result<u64> {
        let waiting = self.waiting_in(stream);
        let logs = self.logs.iter_mut().map(|it| &mut it.0);
        for log in logs.filter(|it| it.progress.stream == *stream) {
            log.drop_before(&mut self.store, log.next)?;
        }
        Ok(waiting)
    }

    /// Sends the waiting readings of a log to another one. A stream can thus have several logs.
    pub fn redirect(&mut self, from: &Key, to: &Key) {
        let logs = self.logs.iter_mut();
        for (log, link) in logs.filter(|it| it.0.progress.stream == *from) {
            (log.progress.stream, *link) = (to.clone(), LogLink::default());
            log.save(&mut self.store, Durability::Flushed);
        }
    }

    /// Handles the terms of a member, with its time of day. The rights may have changed.
    pub fn handle_terms(&mut self, clocks: DeviceClocks, day_ms: u64) {
        let expected_ms = self.offset_ms.map(|it| it.wrapping_add(clocks.now_ms));
        let has_jumped = expected_ms.is_some_and(|it| it.abs_diff(day_ms) > times::PAUSE_MS);
        self.offset_ms = Some(day_ms.wrapping_sub(clocks.now_ms));
        (self.is_connected, self.send_at_ms) = (true, 0);
        for (log, link) in &mut self.logs {
            (link.is_refused, link.retry_at_ms) = (false, 0);
            if has_jumped {
                log.progress.times.mark(log.progress.confirmed..log.next);
            }
            if log.progress.times.decide(log.next, clocks, day_ms) || has_jumped {
                log.save(&mut self.store, Durability::Flushed);
            }
        }
    }

    pub fn handle_disconnected(&mut self) {
        (self.is_connected, self.asked) = (false, None);
        self.logs.iter_mut().for_each(|it| it.1.is_named = false);
    }

    pub fn handle_outcome(&mut self, now_ms: u64, outcome: Outcome) -> Result<(), LinkEnd> {
        let (place, numbers, count) = self.asked.take().ok_or(LinkEnd::Malformed)?;
        let found = self.logs.iter_mut().find(|it| it.0.place == place);
        let (log, link) = found.ok_or(LinkEnd::Malformed)?;
        match outcome {
            Outcome::Saved | Outcome::Held => {
                if numbers.start == log.held {
                    log.progress.dropped += (numbers.end - numbers.start).saturating_sub(count);
                }
                log.held = log.held.max(numbers.end);
                let is_saved = outcome == Outcome::Saved;
                link.retry_at_ms = if is_saved { 0 } else { now_ms + RETRY_MS };
                if is_saved && numbers.start <= log.progress.confirmed {
                    log.confirm(&mut self.store, numbers.end);
                }
            }
            Outcome::Refused(_) => link.is_refused = true,
            Outcome::Later { wait_ms } => self.send_at_ms = now_ms.saturating_add(wait_ms),
            Outcome::Forked | Outcome::Ambiguous | Outcome::Cloned => {
                return Err(LinkEnd::Malformed);
            }
        }
        Ok(())
    }

    pub fn poll_timeout(&self) -> Option<u64> {
        (self.is_connected && self.asked.is_none()).then_some(())?;
        let due = self.logs.iter().filter_map(due_ms).min()?;
        Some(due.max(self.send_at_ms))
    }

    pub fn poll_batch(&mut self, now_ms: u64) -> Option<ReadingBatch> {
        while self.poll_timeout()? <= now_ms {
            let (waiting, last) = (self.waiting(), self.last_place);
            let due = self.logs.iter_mut();
            let due = due.filter(|it| due_ms(it).is_some_and(|at| at <= now_ms));
            let (log, link) = due.min_by_key(|it| (it.0.place <= last, it.0.place))?;
            let from = match link.retry_at_ms <= now_ms {
                true => log.progress.confirmed,
                false => log.held,
            };
            let found = log.batch(&mut self.store, from);
            link.is_unreadable = found.is_err();
            let Ok((mut batch, end)) = found else {
                link.retry_at_ms = now_ms + RETRY_MS;
                continue;
            };
            batch.waiting = waiting - end.saturating_sub(log.held);
            self.last_place = log.place;
            self.asked = Some((log.place, from..end, batch.count()));
            if batch.count() > 0 {
                let is_named = core::mem::replace(&mut link.is_named, true);
                batch.stream = (!is_named).then(|| log.progress.stream.clone());
                return Some(batch);
            }
            // All of these readings are damaged.
            self.handle_outcome(now_ms, Outcome::Saved).ok()?;
        }
        None
    }

    /// The number of readings that no member has.
    pub fn waiting(&self) -> u64 {
        self.all().map(ReadingLog::waiting).sum()
    }

    /// The number of readings that a member has, but no majority of the replicas.
    pub fn held(&self) -> u64 {
        self.all().map(|it| it.held - it.progress.confirmed).sum()
    }

    pub fn waiting_in(&self, stream: &Key) -> u64 {
        let logs = self.all().filter(|it| it.progress.stream == *stream);
        logs.map(ReadingLog::waiting).sum()
    }

    /// Returns the runs of the logs with waiting readings, each with the number behind its last one.
    pub fn ends(&self) -> Vec<([u8; 8], u64)> {
        let waiting = self.all().filter(|it| it.waiting() > 0);
        waiting.map(|it| (it.first_run, it.next)).collect()
    }

    /// Whether a member has the readings before these ends, apart from those that it refuses.
    pub fn has_sent(&self, ends: &[([u8; 8], u64)]) -> bool {
        let mut open = self.logs.iter().filter(|it| !it.1.is_refused);
        open.all(|(log, _)| {
            let end = ends.iter().find(|it| it.0 == log.first_run);
            end.is_none_or(|it| it.1 <= log.held)
        })
    }

    /// Returns the logs with readings that the last member has refused.
    pub fn refused(&self) -> impl Iterator<Item = &Key> {
        let logs = self.logs.iter();
        logs.filter(|(log, link)| link.is_refused && log.waiting() > 0)
            .map(|it| &it.0.progress.stream)
    }

    /// Whether a member that accepts readings serves the leaf.
    pub const fn is_connected(&self) -> bool {
        self.is_connected
    }

    pub fn report(&self, now_ms: u64) -> DeviceReport {
        let is_unreadable = self.logs.iter().any(|it| it.1.is_unreadable)
            || self.unreadable.values().any(|it| *it > TORN_BYTES_MAX);
        let limits = [
            (LeafLimit::Readings, self.bytes() > self.budget.0 / 5 * 4),
            (LeafLimit::Disk, is_unreadable || !self.store.has_room()),
            (LeafLimit::Quota, self.send_at_ms > now_ms + THROTTLED_MS),
            (LeafLimit::Rights, self.refused().next().is_some()),
        ];
        DeviceReport {
            readings_waiting: self.waiting(),
            readings_dropped: self.all().map(|it| it.progress.dropped).sum(),
            limits: limits.iter().filter(|it| it.1).map(|it| it.0.bit()).sum(),
        }
    }
}

/// Returns the size from which a segment takes no further readings.
pub fn segment_bytes(budget_bytes: u64) -> u64 {
    SEGMENT_BYTES.min(budget_bytes / 16)
}

fn run_of(seed: &[u8; 16], place: u8) -> batch::RunId {
    derive("meshwork 2026 run of a log", &[seed, &[place]])
}

/// Returns the time from which a log has a batch to send.
const fn due_ms((log, link): &(ReadingLog, LogLink)) -> Option<u64> {
    if link.is_refused || link.is_paused || log.progress.confirmed == log.next {
        None
    } else if log.waiting() > 0 && !link.is_unreadable {
        Some(0)
    } else {
        Some(link.retry_at_ms)
    }
}

/// Segments in memory, for simulators and benchmarks. A size is the sum of the frames.
#[derive(Clone, Debug, Default)]
pub struct MemorySegments(BTreeMap<SegmentId, Vec<(Vec<u8>, Durability)>>);

impl MemorySegments {
    /// Loses the frames that no flush has followed.
    pub fn cut_power(&mut self) {
        for frames in self.0.values_mut() {
            while frames.pop_if(|it| it.1 == Durability::Cached).is_some() {}
        }
    }
}

impl SegmentStore for MemorySegments {
    fn list(&mut self) -> io::Result<BTreeMap<SegmentId, u64>> {
        let sizes = self.0.iter().map(|(id, frames)| {
            let bytes = frames.iter().map(|it| it.0.len() as u64);
            (*id, bytes.sum())
        });
        Ok(sizes.collect())
    }

    fn read(&mut self, id: SegmentId) -> io::Result<Vec<Vec<u8>>> {
        let frames = self.0.get(&id).into_iter().flatten();
        Ok(frames.map(|it| it.0.clone()).collect())
    }

    fn append(
        &mut self,
        id: SegmentId,
        size: u64,
        frame: &[u8],
        to: Durability,
    ) -> io::Result<u64> {
        self.0.entry(id).or_default().push((frame.into(), to));
        Ok(size + frame.len() as u64)
    }

    fn remove(&mut self, id: SegmentId) -> io::Result<()> {
        self.0.remove(&id);
        Ok(())
    }

    fn has_room(&self) -> bool {
        true
    }
}
