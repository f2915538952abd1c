//! The times of the readings of a log, which determine their order on the members.
//!
//! Until a member has told the time in this run, the leaf *estimates* it from the clock of the
//! device. Such readings are corrected once, before they are sent, because the time is part of the
//! key by which members recognize a repeated reading.

use core::ops::Range;

use serde::{Deserialize, Serialize};

/// The two clocks of a device.
#[derive(Clone, Copy, Debug)]
pub struct DeviceClocks {
    /// Any clock that does not jump.
    pub now_ms: u64,
    pub wall_ms: u64,
}

/// The order of the stored fields is the format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Times {
    /// The readings before this number have their final times.
    decided: u64,
    /// The last final time.
    floor_ms: u64,
    /// The last time, which may be an estimate.
    last_ms: u64,
    corrections: Vec<Correction>,
    #[serde(skip)]
    estimate: Option<Estimate>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Correction {
    numbers: Range<u64>,
    shift_ms: i64,
    floor_ms: u64,
}

/// An estimate that advances with `now_ms`, so that all of its readings have the same error.
#[derive(Clone, Copy, Debug)]
struct Estimate {
    first: u64,
    begun: DeviceClocks,
    /// The time of the reading before the first.
    earlier_ms: u64,
}

/// A smaller error is not corrected.
const TOLERANCE_MS: u64 = 1_000;
/// A final time that is further ahead came from a member with a wrong clock, and is not followed.
const AHEAD_MS_MAX: u64 = 3_600_000;
/// Each record of the progress repeats the corrections of the waiting readings.
const CORRECTIONS_MAX: usize = 256;

impl Estimate {
    const fn at(self, now_ms: u64) -> u64 {
        let passed_ms = now_ms.saturating_sub(self.begun.now_ms);
        self.begun.wall_ms.saturating_add(passed_ms)
    }
}

impl Times {
    /// Returns the time for a reading when the time of the members is known.
    pub(super) fn final_ms(&self, day_ms: u64) -> u64 {
        self.floor_at(day_ms).max(day_ms)
    }

    /// Returns the time for the reading `next` before the first contact of this run.
    pub(super) fn estimated_ms(&mut self, next: u64, clocks: DeviceClocks) -> u64 {
        let is_valid =
            |it: &Estimate| clocks.wall_ms <= it.at(clocks.now_ms).saturating_add(TOLERANCE_MS);
        self.estimate = self.estimate.filter(is_valid);
        self.estimate(next, clocks).at(clocks.now_ms)
    }

    fn estimate(&mut self, next: u64, clocks: DeviceClocks) -> Estimate {
        *self.estimate.get_or_insert(Estimate {
            first: next,
            begun: DeviceClocks {
                wall_ms: clocks.wall_ms.max(self.last_ms),
                ..clocks
            },
            earlier_ms: self.last_ms,
        })
    }

    fn floor_at(&self, day_ms: u64) -> u64 {
        match self.floor_ms.saturating_sub(day_ms) <= AHEAD_MS_MAX {
            true => self.floor_ms,
            false => 0,
        }
    }

    pub(super) const fn note_estimated(&mut self, at_ms: u64) {
        self.last_ms = at_ms;
    }

    pub(super) const fn note_final(&mut self, number: u64, at_ms: u64) {
        (self.decided, self.floor_ms, self.last_ms) = (number + 1, at_ms, at_ms);
    }

    /// Gives all readings before `next` their final times. Returns whether any had an estimate.
    pub(super) fn decide(&mut self, next: u64, clocks: DeviceClocks, day_ms: u64) -> bool {
        if self.decided >= next {
            return false;
        }
        let estimate = self.estimate(next, clocks);
        let estimated_ms = estimate.at(clocks.now_ms);
        let shift_ms = day_ms.wrapping_sub(estimated_ms).cast_signed();
        // Earlier runs keep their times, unless these lie behind the true start of this one.
        let begun_ms = estimate.begun.wall_ms.saturating_add_signed(shift_ms);
        let first = match estimate.earlier_ms > begun_ms {
            true => self.decided,
            false => estimate.first,
        };
        if day_ms.abs_diff(estimated_ms) > TOLERANCE_MS
            && first < next
            && self.corrections.len() < CORRECTIONS_MAX
        {
            self.corrections.push(Correction {
                numbers: first..next,
                shift_ms,
                floor_ms: self.floor_at(day_ms),
            });
        }
        self.note_final(next - 1, self.corrected(next - 1, self.last_ms));
        self.estimate = None;
        true
    }

    pub(super) fn corrected(&self, number: u64, at_ms: u64) -> u64 {
        let mut corrections = self.corrections.iter();
        corrections
            .find(|it| it.numbers.contains(&number))
            .map_or(at_ms, |it| {
                at_ms.saturating_add_signed(it.shift_ms).max(it.floor_ms)
            })
    }

    pub(super) fn forget_before(&mut self, number: u64) {
        self.corrections.retain(|it| it.numbers.end > number);
    }
}
