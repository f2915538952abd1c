//! Staggered retention: the latest states of a key all stay, and older states are thinned out.
//!
//! Time is divided into periods that grow with their age. The state that a key had at the beginning
//! of a period stays, so it is the last state of the period before. A burst of bad writes therefore
//! cannot displace the state that preceded it.

use meshwork_crdt::Object;

use crate::history::effects::has_file;
use crate::storage::next_kept::SHORT_BYTES;

/// The density of the states of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stagger {
    /// The number of the latest states, which all stay.
    pub(super) latest: usize,
    /// The number of states in a minute that are stored in the batch of their overwrite.
    pub(super) prompt_max: u8,
    /// The shortest period.
    finest_ms: u64,
}

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The period of states with an age between an hour and a day.
pub(super) const MIDDLE_PERIOD_MS: u64 = 10 * MINUTE_MS;

impl Stagger {
    /// A synced folder sends fewer versions of a file than `prompt_max`.
    pub(super) const FILE: Self = Self {
        latest: 10,
        prompt_max: 120,
        finest_ms: MINUTE_MS,
    };

    const SHORT: Self = Self {
        latest: 4,
        prompt_max: 8,
        finest_ms: MINUTE_MS,
    };

    /// More states of a long value would displace the history of all other keys.
    const LONG: Self = Self {
        latest: 1,
        prompt_max: 8,
        finest_ms: HOUR_MS,
    };

    /// Returns the density for an object with this encoded size.
    pub(super) fn of(object: &Object, bytes: usize) -> Self {
        if has_file(object) {
            Self::FILE
        } else if bytes <= SHORT_BYTES {
            Self::SHORT
        } else {
            Self::LONG
        }
    }

    /// The number of states that wait in memory while their key is busy.
    pub(super) fn pending_max(self) -> usize {
        if self == Self::FILE { self.latest } else { 1 }
    }

    /// Whether a state that ended at `until_ms` began in the same period, so that the key did not
    /// have it at the beginning of any period.
    pub(super) fn is_within_period(self, from_ms: u64, until_ms: u64, day_ms: u64) -> bool {
        let by_age = match day_ms.saturating_sub(until_ms) {
            age_ms if age_ms < HOUR_MS => MINUTE_MS,
            age_ms if age_ms < DAY_MS => MIDDLE_PERIOD_MS,
            age_ms if age_ms < 7 * DAY_MS => HOUR_MS,
            _ => DAY_MS,
        };
        let period_ms = by_age.max(self.finest_ms);
        from_ms / period_ms == until_ms / period_ms
    }
}
