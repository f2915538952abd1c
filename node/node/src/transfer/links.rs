//! The windows, deadlines and order of the links over which contents arrive.

use std::sync::{Arc, Weak};
use std::time::Duration;

use meshwork_membership::NodeId;
use meshwork_store::content::GROUP_BYTES;
use meshwork_sync::LinkFlow;
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::time::Instant;

use super::{Contents, FETCHES_MAX};

/// The limits that all transfers from one member share.
#[derive(Debug)]
pub(super) struct HolderLink {
    /// Permits for streams, because the member refuses too many.
    pub(super) fetches: Semaphore,
    /// Fetches without a waiting reader also need one of these, which leaves streams for readers.
    pub(super) background: Semaphore,
    pub(super) questions: Semaphore,
    window: watch::Sender<FetchWindow>,
    /// Lets the fetches take turns.
    turn: Mutex<()>,
    /// The time over which the rate is measured.
    horizon: Duration,
}

/// The window is twice the bytes that arrive within the horizon, so it grows until the line is full.
#[derive(Debug)]
struct FetchWindow {
    asked_groups: u64,
    recent_bytes: u64,
    arrived_at: Instant,
}

/// A part of the window, which returns when this is dropped.
#[derive(Debug)]
pub(super) struct FetchCredit {
    link: Arc<HolderLink>,
    pub(super) groups: u64,
}

/// The limits of a window: 64 KiB and 8 MiB.
const WINDOW_GROUPS_MIN: u64 = 4;
const WINDOW_GROUPS_MAX: u64 = 512;
/// The part of the horizon that covers the disks and processors of both ends.
const WORK_TIME: Duration = Duration::from_millis(500);
/// The round trip up to which all members count as equally near.
const NEAR: Duration = Duration::from_millis(8);

impl Contents {
    pub(super) fn link(&self, peer: NodeId) -> Arc<HolderLink> {
        let mut links = self.0.links.lock();
        links.get(&peer).and_then(Weak::upgrade).unwrap_or_else(|| {
            let link = Arc::new(HolderLink::new(self.round_trip(peer), FETCHES_MAX));
            links.retain(|_, link| link.strong_count() > 0);
            links.insert(peer, Arc::downgrade(&link));
            link
        })
    }

    /// Returns the silence to accept from a member that may need some time for a request. It allows
    /// for queues and lost packets.
    pub(crate) fn patience(&self, peer: NodeId, work: Duration) -> Duration {
        work + 8 * self.round_trip(peer)
    }

    /// Whether a member is so far away that a search is faster than a transfer.
    pub(super) fn is_worth_reuse(&self, peer: NodeId) -> bool {
        self.0.net.latest_round_trip(peer) >= Some(LinkFlow::LOCAL)
    }

    /// Whether a member is a much better source than another one. A distant member that is no
    /// server probably has a thin uplink.
    pub(crate) fn prefers(&self, peer: NodeId, other: NodeId) -> bool {
        let cost = |peer| match self.round_trip(peer) {
            far if far > NEAR && !self.0.members.lock().servers.contains(&peer) => 32 * far,
            round_trip => round_trip.max(NEAR),
        };
        3 * cost(peer) < cost(other)
    }

    pub(super) fn preferred_to(&self, other: NodeId) -> impl Iterator<Item = NodeId> {
        let peers = self.0.net.connected().into_iter();
        peers.filter(move |peer| self.prefers(*peer, other))
    }

    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.0.net.path(peer).is_some()
    }

    fn round_trip(&self, peer: NodeId) -> Duration {
        self.0.net.round_trip(peer).unwrap_or_default()
    }
}

impl HolderLink {
    fn new(round_trip: Duration, streams: usize) -> Self {
        Self {
            fetches: Semaphore::new(streams),
            background: Semaphore::new(streams - 2),
            questions: Semaphore::new(streams / 2),
            window: watch::Sender::new(FetchWindow {
                asked_groups: 0,
                recent_bytes: 0,
                arrived_at: Instant::now(),
            }),
            turn: Mutex::default(),
            horizon: 2 * round_trip + WORK_TIME,
        }
    }

    /// Waits for room in the window, and takes an eighth of the window.
    pub(super) async fn credit(self: Arc<Self>) -> FetchCredit {
        let (_turn, mut window) = (self.turn.lock().await, self.window.subscribe());
        let open = window.wait_for(|it| it.asked_groups < it.groups());
        let groups = open.await.map_or(1, |it| it.groups().div_ceil(8));
        let mut credit = FetchCredit {
            link: Arc::clone(&self),
            groups: 0,
        };
        credit.resize(groups);
        credit
    }
}

impl FetchWindow {
    fn groups(&self) -> u64 {
        WINDOW_GROUPS_MAX.min(WINDOW_GROUPS_MIN + 2 * self.recent_bytes / GROUP_BYTES)
    }
}

impl FetchCredit {
    pub(super) fn resize(&mut self, groups: u64) {
        let before = std::mem::replace(&mut self.groups, groups);
        let window = &self.link.window;
        window.send_modify(|it| it.asked_groups = it.asked_groups + groups - before);
    }

    /// Notes that some of the groups have arrived.
    pub(super) fn spend(&mut self, groups: u64) {
        let (now, horizon) = (Instant::now(), self.link.horizon.as_micros());
        self.link.window.send_modify(|it| {
            let past = now - std::mem::replace(&mut it.arrived_at, now);
            let bytes = u128::from(it.recent_bytes + groups * GROUP_BYTES);
            let bytes = bytes * horizon / (horizon + past.as_micros());
            it.recent_bytes = u64::try_from(bytes).unwrap_or_default();
        });
        self.resize(self.groups - groups);
    }
}

impl Drop for FetchCredit {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_window_fills_any_line_and_keeps_its_queue_short() {
        for (rate, round_trip_ms) in [(12_500_000, 220), (250_000, 100), (8_000, 700)] {
            let round_trip = Duration::from_millis(round_trip_ms);
            let time = |groups| Duration::from_micros(groups * GROUP_BYTES * 1_000_000 / rate);
            let (link, began) = (Arc::new(HolderLink::new(round_trip, 8)), Instant::now());
            let (mut asked, mut arrival) = (0, began);
            while asked < 3_000 {
                let mut credit = Arc::clone(&link).credit().await;
                asked += credit.groups;
                arrival = arrival.max(Instant::now() + round_trip) + time(credit.groups);
                assert!(arrival < Instant::now() + 3 * link.horizon + time(5));
                tokio::spawn(async move {
                    tokio::time::sleep_until(arrival).await;
                    credit.spend(credit.groups);
                });
            }
            assert!(arrival < began + time(asked) + 6 * round_trip, "{rate}");
        }
    }
}
