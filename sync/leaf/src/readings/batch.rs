//! A batch of readings, and the positions by which a member recognizes repeated ones.

use meshwork_crdt::{Hlc, ReplicaId};
use meshwork_sync::{EntryId, Key};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::copies::ReadingTags;

pub const READING_BYTES_MAX: usize = 64 << 10;
/// Follows the JSON of a reading with an estimated time. It is white space, so earlier releases,
/// backups and links carry it along.
pub const ESTIMATE_MARK: u8 = b'\t';
pub const LOGS_MAX: usize = 64;
const READINGS_MAX: usize = 512;
/// A batch ends after this size. A change of state waits for one batch at most.
const BATCH_BYTES: usize = 32 << 10;
/// The number of recorded runs of a leaf. A batch spans fewer, so that it can be repeated.
pub(super) const POSITIONS_MAX: usize = 64;
const RUNS_MAX: usize = POSITIONS_MAX / 2;

/// The random number of one log during one run of a program.
pub(super) type RunId = [u8; 8];

/// The next readings of a log. The order of the fields is the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadingBatch {
    pub log: u8,
    /// The name of the log, in its first batch on a connection.
    pub stream: Option<Key>,
    /// Whether a majority has all earlier readings of the log.
    pub is_next: bool,
    /// The number of readings of the device that wait behind this batch.
    pub waiting: u64,
    runs: Vec<RunReadings>,
    /// Release 0.2.0 sends none.
    #[serde(deserialize_with = "crate::message::appended")]
    pub tags: Option<ReadingTags>,
}

/// Readings with consecutive numbers, each with the milliseconds since its predecessor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RunReadings {
    run: RunId,
    first: u64,
    readings: Vec<(u64, ByteBuf)>,
}

/// The number up to which a majority has the readings of each recent run, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunPositions(Vec<(RunId, u64)>);

impl RunReadings {
    const fn end(&self) -> u64 {
        self.first.saturating_add(self.readings.len() as u64)
    }
}

impl ReadingBatch {
    /// Takes readings with their runs, numbers and times, as far as they fit. Returns the number
    /// behind the last.
    pub(super) fn fill(
        &mut self,
        readings: impl Iterator<Item = (RunId, u64, u64, ByteBuf)>,
    ) -> Option<u64> {
        let (mut bytes, mut last_ms) = (0, 0);
        for (run, first, at_ms, json) in readings.take(READINGS_MAX) {
            let open = self.runs.last().filter(|_| at_ms >= last_ms);
            let follows = open.is_some_and(|it| (it.run, it.end()) == (run, first));
            if bytes >= BATCH_BYTES || !follows && self.runs.len() == RUNS_MAX {
                break;
            }
            if !follows {
                let readings = Vec::new();
                self.runs.push(RunReadings {
                    run,
                    first,
                    readings,
                });
                last_ms = 0;
            }
            bytes += json.len();
            self.runs.last_mut()?.readings.push((at_ms - last_ms, json));
            last_ms = at_ms;
        }
        self.runs.last().map(RunReadings::end)
    }

    pub(super) fn count(&self) -> u64 {
        self.values().count() as u64
    }

    pub fn values(&self) -> impl Iterator<Item = &ByteBuf> {
        let readings = self.runs.iter().flat_map(|it| &it.readings);
        readings.map(|it| &it.1)
    }

    /// Whether the batch keeps to the limits.
    pub fn is_sound(&self) -> bool {
        usize::from(self.log) < LOGS_MAX
            && self.runs.len() <= RUNS_MAX
            && (1..=READINGS_MAX).contains(&self.values().count())
            && self.values().all(|it| it.len() <= READING_BYTES_MAX)
    }

    pub(super) fn repeated_runs(&self, positions: &RunPositions) -> impl Iterator<Item = RunId> {
        let repeated = self
            .runs
            .iter()
            .filter(|it| it.first < positions.of(it.run));
        repeated.map(|it| it.run)
    }

    /// Returns the readings behind the positions, with the ids of their entries.
    pub fn entries_after<'a>(
        &'a self,
        positions: &'a RunPositions,
    ) -> impl Iterator<Item = (EntryId, &'a ByteBuf)> {
        self.runs.iter().flat_map(|part| {
            let (next, mut at_ms) = (positions.of(part.run), 0_u64);
            let numbered = (part.first..part.end()).zip(&part.readings);
            numbered.filter_map(move |(number, (passed_ms, json))| {
                at_ms = at_ms.saturating_add(*passed_ms);
                (number >= next).then(|| (entry_id(part.run, number, at_ms), json))
            })
        })
    }
}

/// Ids are ordered by time, and then by number. Every member and every copy of a store computes the
/// same id, so a reading that is sent again has the same key.
fn entry_id([a, b, c, d, ..]: RunId, number: u64, at_ms: u64) -> EntryId {
    let [_, _, n5, n4, n3, n2, n1, n0] = number.to_be_bytes();
    EntryId::new(
        Hlc::new(at_ms, u16::from_be_bytes([n5, n4])),
        ReplicaId::from_bytes([n3, n2, n1, n0, a, b, c, d]),
    )
}

impl RunPositions {
    pub(super) fn runs(&self) -> impl Iterator<Item = RunId> {
        self.0.iter().map(|it| it.0)
    }

    pub(super) fn of(&self, run: RunId) -> u64 {
        self.0.iter().find(|it| it.0 == run).map_or(0, |it| it.1)
    }

    /// Records that a majority has a batch, and all readings before it.
    pub fn confirm(&mut self, batch: &ReadingBatch) {
        self.join(Self(Vec::from_iter(
            batch.runs.iter().map(|it| (it.run, it.end())),
        )));
    }

    /// Adds the positions of a later record.
    pub fn join(&mut self, later: Self) {
        for (run, next) in later.0 {
            let next = next.max(self.of(run));
            self.0.retain(|it| it.0 != run);
            self.0.push((run, next));
        }
        self.0.drain(..self.0.len().saturating_sub(POSITIONS_MAX));
    }
}
