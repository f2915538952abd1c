//! The latest deltas that this store has merged, for continuous backups.
//!
//! The log is in memory, and exists only while it has a reader. A reader that falls behind loses its
//! place and scans the store again, so a slow reader never delays a write. The log drops the deltas
//! that all readers have passed, so its memory follows the rate of writes, and not their total.

use core::time::Duration;
use std::collections::VecDeque;

use meshwork_crdt::{Object, ReplicaId};
use meshwork_membership::Time;

use crate::io::Io;
use crate::key::Key;
use crate::message::Item;
use crate::message::export::ChangeLogPlace;

/// The deltas in the order of their merges.
#[derive(Debug)]
pub(crate) struct ChangeLog {
    /// The place of the first delta.
    first: ChangeLogPlace,
    deltas: VecDeque<Item>,
    bytes: usize,
    read_at: Time,
    trimmed_at: Time,
    /// The earliest place that a reader has asked for since `trimmed_at`.
    wanted_from: Option<u64>,
}

/// The memory for deltas.
const BYTES_MAX: usize = 32 << 20;
/// The memory of a delta in addition to its name and encoding.
const DELTA_BYTES: usize = 128;
/// The time for which the log keeps the place of a silent reader. Without any reader, it then ends.
const IDLE_MAX: Duration = Duration::from_mins(5);

impl ChangeLog {
    pub(crate) fn new(store: ReplicaId, run: u64, io: &mut Io) -> Self {
        // A clean restart continues the run, and a clock can repeat a time, but hardly both.
        let start = [run, io.own_ms().unwrap_or_default(), io.next_id()];
        let hash = blake3::hash(start.map(u64::to_be_bytes).as_flattened());
        let log = hash.as_bytes().first_chunk().copied().unwrap_or_default();
        Self {
            first: ChangeLogPlace {
                store,
                log: u64::from_be_bytes(log),
                next: 0,
            },
            deltas: VecDeque::new(),
            bytes: 0,
            read_at: io.now,
            trimmed_at: io.now,
            wanted_from: None,
        }
    }

    pub(super) fn add(&mut self, key: &Key, delta: &Object) {
        let (key, object) = (key.clone(), delta.encode());
        let item = Item { key, object };
        self.bytes += bytes_of(&item);
        self.deltas.push_back(item);
        self.drop_oldest_while(|log| log.bytes > BYTES_MAX);
    }

    /// Drops the deltas that no reader has asked for in the last [`IDLE_MAX`].
    pub(crate) fn trim(&mut self, now: Time) {
        if self.trimmed_at + IDLE_MAX >= now {
            return;
        }
        self.trimmed_at = now;

        let wanted_from = self.wanted_from.take().unwrap_or(u64::MAX);
        self.drop_oldest_while(|log| log.first.next < wanted_from);
        self.deltas.shrink_to(2 * self.deltas.len());
    }

    fn drop_oldest_while(&mut self, is_due: impl Fn(&Self) -> bool) {
        while is_due(self)
            && let Some(oldest) = self.deltas.pop_front()
        {
            self.bytes -= bytes_of(&oldest);
            self.first.next += 1;
        }
    }

    pub(crate) fn is_idle(&self, now: Time) -> bool {
        self.read_at + IDLE_MAX < now
    }

    pub(crate) fn end(&self) -> ChangeLogPlace {
        let next = self.first.next + self.deltas.len() as u64;
        ChangeLogPlace { next, ..self.first }
    }

    /// Returns the deltas from a place on, or `None` if the log lacks some of them.
    pub(crate) fn read(
        &mut self,
        from: ChangeLogPlace,
        now: Time,
    ) -> Option<impl Iterator<Item = &Item>> {
        self.read_at = now;
        let skipped = usize::try_from(from.next.checked_sub(self.first.next)?).ok()?;
        let is_here = (from.store, from.log) == (self.first.store, self.first.log);
        (is_here && skipped <= self.deltas.len()).then_some(())?;

        self.wanted_from = Some(self.wanted_from.map_or(from.next, |it| it.min(from.next)));
        Some(self.deltas.range(skipped..))
    }
}

fn bytes_of(item: &Item) -> usize {
    DELTA_BYTES + item.key.name().len() + item.object.capacity()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Time {
        Time(0) + Duration::from_secs(seconds)
    }

    fn empty_log() -> ChangeLog {
        ChangeLog {
            first: ChangeLogPlace {
                store: ReplicaId::from_bytes([1; 8]),
                log: 1,
                next: 0,
            },
            deltas: VecDeque::new(),
            bytes: 0,
            read_at: at(0),
            trimmed_at: at(0),
            wanted_from: None,
        }
    }

    /// Reads to the end of the log, and returns whether the reader has kept its place.
    fn catch_up(log: &mut ChangeLog, place: &mut ChangeLogPlace, now: Time) -> bool {
        let from = std::mem::replace(place, log.end());
        log.read(from, now).is_some()
    }

    #[test]
    fn an_hour_of_writes_leaves_only_the_deltas_that_a_slow_reader_may_need() {
        let key = Key::new("notes", b"a").unwrap();
        let mut log = empty_log();
        let mut fast = log.end();
        let mut slow = log.end();

        for second in 1..=3_600 {
            log.add(&key, &Object::new());
            log.trim(at(second));

            assert!(catch_up(&mut log, &mut fast, at(second)));
            if second % 299 == 0 {
                assert!(catch_up(&mut log, &mut slow, at(second)), "at {second} s");
            }
            assert!(log.deltas.len() <= 900, "at {second} s");
        }
    }
}
