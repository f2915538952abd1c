//! The clock of a node's core.

use std::time::{Duration, Instant};

use meshwork_base::platform::uptime;
use meshwork_base::wall_clock::now_ms;
use meshwork_membership::Time;

use crate::Clock;

/// A clock that counts from the start of the node and continues while the machine sleeps. If a
/// laptop was closed overnight, a lock holder on it must find the lock lost.
#[derive(Clone, Copy, Debug)]
pub struct NodeClock {
    started: Duration,
}

impl NodeClock {
    pub fn start() -> Self {
        Self { started: uptime() }
    }

    pub fn now(&self) -> Time {
        let since = uptime().saturating_sub(self.started);
        Time(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }

    /// Converts a time of a clock that was started at another moment.
    pub fn convert(&self, at: Time, other: &Self) -> Time {
        at + other.started - self.started
    }

    /// Reads this clock and the wall clock.
    pub fn read(&self) -> Clock {
        Clock {
            now: self.now(),
            wall_ms: now_ms(),
        }
    }

    /// Converts a time to an instant for timers. A time that is due already becomes an instant in
    /// the past.
    ///
    /// Timers round up to the next millisecond. A timer that is repeatedly set to the present
    /// moment, because other events arrive, would therefore never fire.
    pub fn instant_of(&self, due: Time) -> Instant {
        let (at, now) = (Instant::now(), self.now());
        match due.since(now) {
            Duration::ZERO => at.checked_sub(PAST).unwrap_or(at),
            wait => at + wait.min(IDLE),
        }
    }
}

/// An age that every timer treats as due.
const PAST: Duration = Duration::from_millis(10);

/// Longest sleep of an idle node. It limits the delay after which the node notices that the machine
/// has slept.
const IDLE: Duration = Duration::from_secs(3_600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_counts_from_its_start_and_wakes_in_time() {
        let clock = NodeClock::start();
        let now = clock.now();
        assert!(now < Time(60_000_000));
        assert!(clock.now() >= now);
        let wake = clock.instant_of(now + Duration::from_secs(5));
        let wait = wake.saturating_duration_since(Instant::now());
        assert!(wait <= Duration::from_secs(5) && wait > Duration::from_secs(1));
        assert!(clock.instant_of(now) < Instant::now() - Duration::from_millis(5));
        assert!(clock.instant_of(Time(u64::MAX)) <= Instant::now() + IDLE);
    }
}
