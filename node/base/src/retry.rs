//! Exponential backoff for failed attempts.

use std::time::Duration;

/// Pause before the second attempt, which doubles for each further one up to the maximum.
const AFTER_FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_hours(1);

/// Returns the pause after this many attempts.
pub fn pause_after(attempts: u32) -> Duration {
    let doublings = attempts.saturating_sub(1).min(16);
    AFTER_FIRST.saturating_mul(1 << doublings).min(LONGEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_an_hour() {
        let seconds = [1, 2, 3, 12, 13, u32::MAX].map(|attempts| pause_after(attempts).as_secs());
        assert_eq!(seconds, [1, 2, 4, 2_048, 3_600, 3_600]);
    }
}
