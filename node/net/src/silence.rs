//! Checks whether the other end of a link is still there.
//!
//! A peer that has sent nothing for a while is pinged, and the link is closed if there is no
//! answer. QUIC and TCP have the same feature, but would ping all members equally often, and a
//! member on battery should be pinged rarely.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meshwork_membership::{NodeId, Spared};
use tokio::time::Instant;

use super::config::NetLimits;

/// The time since the last data on a link.
#[derive(Debug)]
pub(super) struct Silence {
    /// The counter of received data at the last check.
    heard: u64,
    since: Instant,
    asked: Option<Instant>,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No action is needed.
    Fine,
    /// The peer must be pinged.
    Ask,
    /// The peer has not answered the ping.
    Gone,
}

/// The time of the last payload on a link, and the time after which the link counts as unused; in
/// milliseconds since the start of the link.
#[derive(Debug)]
pub(super) struct Usage {
    began: Instant,
    latest: AtomicU64,
    long: AtomicU64,
}

/// The timeouts of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Care {
    /// Time without data after which the peer is pinged.
    pub(super) ask_after: Duration,
    /// Time for the peer to answer.
    pub(super) answers_within: Duration,
    /// Time after which an unused link is closed if this node does not want it.
    pub(super) unwanted: Duration,
}

impl Silence {
    pub(super) fn new() -> Self {
        Self {
            heard: 0,
            since: Instant::now(),
            asked: None,
        }
    }

    /// Checks the counter of received data.
    pub(super) fn look(&mut self, now: Instant, heard: u64, care: Care) -> Verdict {
        if heard != self.heard {
            *self = Self {
                heard,
                since: now,
                asked: None,
            };
        }
        match self.asked {
            // A process that was suspended sends a ping first, because received data may still be
            // waiting.
            Some(asked) if now.duration_since(asked) >= care.answers_within => Verdict::Gone,
            Some(_) => Verdict::Fine,
            None if now.duration_since(self.since) >= care.ask_after => {
                self.asked = Some(now);
                Verdict::Ask
            }
            None => Verdict::Fine,
        }
    }
}

impl Default for Usage {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            latest: AtomicU64::new(0),
            long: AtomicU64::new(0),
        }
    }
}

impl Usage {
    pub(super) fn note(&self) {
        let now = millis(self.began.elapsed());
        self.latest.store(now, Ordering::Relaxed);
    }

    /// Sets the time after which the link counts as unused.
    pub(super) fn set_long(&self, long: Duration) {
        self.long.store(millis(long), Ordering::Relaxed);
    }

    /// Whether the link is unused. If the peer closes such a link, it was not needed, and the peer
    /// does not count as lost.
    pub(super) fn is_over(&self) -> bool {
        let latest = self.latest.load(Ordering::Relaxed);
        let unused = millis(self.began.elapsed()).saturating_sub(latest);
        unused > self.long.load(Ordering::Relaxed)
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Care {
    /// Returns the timeouts for the link to a member.
    pub(super) fn of(peer: NodeId, spared: &Spared, limits: &NetLimits) -> Self {
        // If one end is on battery, that end sends the pings, because its radio is awake then and
        // one ping is enough for both.
        let on_battery = limits.idle_timeout_on_battery;
        let (ask_after, silent, unwanted) = match spared {
            Spared::Everybody => (limits.keep_alive_on_battery, on_battery, UNNEEDED),
            Spared::Members(spared) if spared.contains(&peer) => {
                (on_battery * 3 / 4, on_battery, UNNEEDED)
            }
            Spared::Members(_) => (limits.keep_alive, limits.idle_timeout, limits.unwanted_idle),
        };
        Self {
            ask_after,
            answers_within: silent.saturating_sub(ask_after),
            unwanted: unwanted.min(limits.unwanted_idle),
        }
    }
}

/// Time after which an unused link with a node on battery is closed. Messages to the node have
/// arrived by then, and its radio can sleep again.
const UNNEEDED: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_silent_is_asked_once_and_gone_when_no_answer_comes() {
        let care = Care {
            ask_after: Duration::from_secs(5),
            answers_within: Duration::from_secs(7),
            unwanted: Duration::ZERO,
        };
        let mut silence = Silence::new();
        let began = silence.since;
        let mut look = |second, heard| {
            let now = began + Duration::from_secs(second);
            silence.look(now, heard, care)
        };
        assert_eq!(look(4, 0), Verdict::Fine);
        assert_eq!(look(5, 0), Verdict::Ask);
        assert_eq!(look(6, 1), Verdict::Fine, "it answers");
        assert_eq!(look(100, 1), Verdict::Ask, "after a pause of this process");
        assert_eq!(look(106, 1), Verdict::Fine);
        assert_eq!(look(107, 1), Verdict::Gone);
    }

    #[test]
    fn who_is_on_battery_asks_and_is_asked_seldom() {
        let (peer, limits) = (NodeId::from_bytes([1; 32]), NetLimits::DEFAULT);
        let usual = Care::of(peer, &Spared::default(), &limits);
        assert_eq!(usual.ask_after, limits.keep_alive);
        let spares = Care::of(peer, &Spared::Members([peer].into()), &limits);
        let on_battery = Care::of(peer, &Spared::Everybody, &limits);
        assert!(on_battery.ask_after < spares.ask_after);
        for care in [spares, on_battery] {
            let silent = care.ask_after + care.answers_within;
            assert_eq!(silent, limits.idle_timeout_on_battery);
        }
    }
}
