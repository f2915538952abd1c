//! Decides when the engine on a full disk frees the space of deleted records.
//!
//! Batches wait during this work, so it begins after a series of deletions has ended.

use std::time::{Duration, Instant};

/// The changes since the last attempt.
#[derive(Debug)]
pub(super) struct ReclaimPace {
    next_look: Instant,
    /// The bytes that were written since the last attempt, and their number at the last look.
    written: u64,
    seen: u64,
    freed: u64,
}

impl ReclaimPace {
    /// An earlier run may have left deleted records, so the first attempt needs no changes.
    pub(super) fn new() -> Self {
        Self {
            freed: WORTH_BYTES,
            ..Self::after(Duration::ZERO)
        }
    }

    /// Begins again after an attempt. Attempts take at most a fifth of the time.
    pub(super) fn after(took: Duration) -> Self {
        Self {
            next_look: Instant::now() + LOOK_EVERY.max(4 * took),
            written: 0,
            seen: 0,
            freed: 0,
        }
    }

    pub(super) const fn note(&mut self, [written, freed]: [u64; 2]) {
        self.written = self.written.saturating_add(written);
        self.freed = self.freed.saturating_add(freed);
    }

    /// Whether an attempt is due. `room` gets the bytes that an ended series has freed, and returns
    /// the free space if it is scarce enough for an attempt.
    pub(super) fn is_due(&mut self, room: impl FnOnce(u64) -> Option<u64>) -> bool {
        if Instant::now() < self.next_look {
            return false;
        }
        self.next_look = Instant::now() + LOOK_EVERY;
        let is_quiet = self.written - std::mem::replace(&mut self.seen, self.written) < QUIET_BYTES;
        // The table for a long series of deletions must still fit.
        self.written.saturating_add(self.freed) >= WORTH_BYTES
            && room(if is_quiet { self.freed } else { 0 })
                .is_some_and(|room| is_quiet || self.written > room / 2)
    }
}

const LOOK_EVERY: Duration = Duration::from_secs(2);
const QUIET_BYTES: u64 = 16 << 10;
const WORTH_BYTES: u64 = 128 << 10;
