//! The number above which a group continues after it has taken over the backup of a lost group.
//!
//! A backup does not show how many numbers the lost group issued afterwards, nor whether an earlier
//! restore has continued from it. A fixed margin would therefore repeat numbers after the second
//! loss. The floor follows the wall clock instead: it is at least the number of microseconds since
//! 2026, which stays below 2^53 for 285 years.

use super::backup::Backup;
use super::command::Revision;
use super::message::COUNTS_PER_ERA;

/// The strong namespace that records how much of each earlier group this group has taken over.
#[doc(hidden)]
pub const RESTORES: &str = "meshwork.restores";

/// The greatest floor. It leaves room for further eras.
pub(crate) const FLOOR_MAX: u64 = 1 << 59;

/// 2026-01-01T00:00:00Z, in ms since 1970.
const EPOCH_MS: u64 = 1_767_225_600_000;

/// The greatest average speed of a counter for which no number repeats.
const COUNTS_PER_MS: u64 = 1_000;

impl Backup {
    /// Returns a number above all that were issued between the backup and now, for a group at the
    /// revision `own`.
    #[doc(hidden)]
    #[must_use]
    pub fn floor(&self, own: Revision, (saved_ms, now_ms): (u64, u64)) -> u64 {
        let (then, now) = (count_at(saved_ms.min(now_ms)), count_at(now_ms));
        let counts = [own.0, self.revision.0, self.token.0].into_iter();
        let highest = counts.chain(self.sequences.values().copied());
        let margin = match now - then {
            // One of the clocks is wrong, so the age of the backup is unknown.
            0 => COUNTS_PER_ERA,
            elapsed => elapsed,
        };
        highest.fold(then, u64::max).saturating_add(margin)
    }
}

/// Returns the lowest floor at a time, which is given in ms since 1970.
pub const fn count_at(wall_ms: u64) -> u64 {
    wall_ms
        .saturating_sub(EPOCH_MS)
        .saturating_mul(COUNTS_PER_MS)
}

/// Returns the first era that does not begin below a floor.
pub(crate) fn era_at(floor: u64) -> u64 {
    floor.min(FLOOR_MAX).div_ceil(COUNTS_PER_ERA)
}
