//! Exponential backoff for failed pulls.

use core::time::Duration;

use meshwork_membership::Time;

#[derive(Debug, Default)]
pub(super) struct Backoff {
    pause: Duration,
    until: Time,
}

const FIRST: Duration = Duration::from_secs(1);
/// The time without a failure after which an attempt counts as successful.
const FORGIVEN_AFTER: Duration = Duration::from_mins(1);

impl Backoff {
    /// Counts a failure, and returns the wait for the next attempt.
    pub(super) fn next(&mut self, longest: Duration, now: Time) -> Duration {
        if self.until <= now {
            let is_repeated = now < self.until + FORGIVEN_AFTER;
            self.pause = if is_repeated {
                (2 * self.pause).clamp(FIRST, longest)
            } else {
                FIRST
            };
            self.until = now + self.pause;
        }
        self.until.since(now)
    }
}
