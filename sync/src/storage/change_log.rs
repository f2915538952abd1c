//! The latest deltas that this store has merged, for continuous backups.
//!
//! The log is in memory, and exists only while it has a reader. A reader that falls behind loses its
//! place and scans the store again, so a slow reader never delays a write.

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
}

/// The memory for deltas.
const BYTES_MAX: usize = 32 << 20;
/// The memory of a delta in addition to its name and encoding.
const DELTA_BYTES: usize = 128;
/// The time without a reader after which the log ends.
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
        }
    }

    pub(super) fn add(&mut self, key: &Key, delta: &Object) {
        let (key, object) = (key.clone(), delta.encode());
        let item = Item { key, object };
        self.bytes += bytes_of(&item);
        self.deltas.push_back(item);
        while self.bytes > BYTES_MAX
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
        (is_here && skipped <= self.deltas.len()).then(|| self.deltas.range(skipped..))
    }
}

fn bytes_of(item: &Item) -> usize {
    DELTA_BYTES + item.key.name().len() + item.object.capacity()
}
