//! Handles a change of network or address, and the end of a sleep of the machine.
//!
//! Existing links may then be dead without any error, since the peers still send to the old
//! address. All links are therefore pinged with a short timeout. Links without an answer are
//! closed, and peers without a link are dialled at once.

use std::sync::Arc;
use std::time::Duration;

use libp2p::swarm::ConnectionId;
use meshwork_membership::{NodeId, Time};
use meshwork_protocol::node_clock::NodeClock;
use tokio::time::Instant;

use super::admit::{TaskReport, tell};
use super::dialing::{Backoff, Dial, links};
use super::driver::{NetDriver, Timer};
use super::event::DownReason;
use meshwork_base::platform::awake_time;

/// Detects that the machine was asleep, because one of two clocks stops during a sleep.
#[derive(Debug)]
pub(super) struct SleepWatch {
    clock: NodeClock,
    seen: BothClocks,
}

/// The readings of both clocks at one moment.
#[derive(Clone, Copy, Debug)]
struct BothClocks {
    /// The clock that continues during a sleep.
    always: Time,
    awake: Duration,
}

impl SleepWatch {
    pub(super) fn new() -> Self {
        let clock = NodeClock::start();
        let seen = BothClocks::read(&clock);
        Self { clock, seen }
    }

    /// Returns how long the machine has slept since the last call.
    pub(super) fn slept(&mut self) -> Duration {
        let now = BothClocks::read(&self.clock);
        now.asleep_since(std::mem::replace(&mut self.seen, now))
    }
}

impl BothClocks {
    fn read(clock: &NodeClock) -> Self {
        Self {
            always: clock.now(),
            awake: awake_time(),
        }
    }

    fn asleep_since(self, before: Self) -> Duration {
        let awake = self.awake.saturating_sub(before.awake);
        self.always.since(before.always).saturating_sub(awake)
    }
}

impl NetDriver {
    /// Handles a change of address, or the end of a sleep. Several addresses usually change at
    /// once, so the reaction is delayed a little.
    pub(super) fn on_moved(&mut self) {
        let at = Instant::now() + SETTLED;
        if !self.timers.iter().any(|(_, timer)| *timer == Timer::Moved) {
            self.timers.insert((at, Timer::Moved));
        }
    }

    pub(super) fn look_for_sleep(&mut self) {
        let slept = self.sleep_watch.slept();
        if slept >= NAP {
            tracing::info!(seconds = slept.as_secs(), "this machine was asleep");
            self.on_moved();
        }
    }

    /// Pings all links, and dials the peers that have none.
    pub(super) fn find_all_again(&mut self) {
        self.ask_router();
        self.released.clear();
        for (peer, link) in links(&self.peers) {
            let (id, pulse, reports) = (link.conn, Arc::clone(&link.pulse), self.reports.clone());
            self.tasks.spawn(async move {
                if !pulse.is_alive(PATIENCE).await {
                    tell(&reports, TaskReport::Silent { id, peer }).await;
                }
            });
        }
        let min = self.shared.limits.backoff_min;
        let mut missing = Vec::new();
        for (peer, known) in &mut self.peers {
            if known.link.is_none() {
                known.backoff = Backoff::new(min);
                if matches!(known.dial, Dial::Idle | Dial::At(_)) {
                    missing.push(*peer);
                }
            }
        }
        for peer in missing {
            self.dial_at(peer, Instant::now());
        }
    }

    /// Handles a link that did not answer.
    pub(super) fn on_silent(&self, peer: NodeId, id: ConnectionId) {
        let link = self.peers.get(&peer).and_then(|peer| peer.link.as_ref());
        if let Some(link) = link.filter(|link| link.conn == id) {
            link.end(DownReason::Lost);
        }
    }
}

/// Changes within this time count as one.
const SETTLED: Duration = Duration::from_millis(50);
/// Longer than the round trips of usual networks.
const PATIENCE: Duration = Duration::from_millis(800);
/// Greater than any difference between two clocks of the same machine that are both running.
const NAP: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_sleeps_while_one_of_its_clocks_stands_still() {
        let began = BothClocks {
            always: Time::ZERO,
            awake: awake_time(),
        };
        let (second, hour) = (Duration::from_secs(1), Duration::from_secs(3_600));
        let after = |always, awake| BothClocks {
            always: began.always + always,
            awake: began.awake + awake,
        };
        assert_eq!(after(second, second).asleep_since(began), Duration::ZERO);
        assert_eq!(after(hour, second).asleep_since(began), hour - second);
    }
}
