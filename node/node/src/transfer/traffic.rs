//! The limits for the content that a node sends and fetches.

use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_protocol::NetworkCost;
use meshwork_store::content::ContentId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::setup::settings::Settings;

/// The limits for all transfers of content on a node.
#[derive(Debug)]
pub struct ContentTraffic {
    pub(super) sent: ContentPace,
    pub(super) fetched: ContentPace,
    cost: watch::Sender<NetworkCost>,
    /// The hashes of contents that are not sent at present.
    pub(super) withheld: Locked<BTreeSet<String>>,
    /// A node that leaves hands over withheld contents, too.
    pub(super) is_leaving: AtomicBool,
}

impl ContentTraffic {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            sent: ContentPace::new(settings.files_kib_per_second),
            fetched: ContentPace::new(settings.files_fetch_kib_per_second),
            withheld: Locked::default(),
            is_leaving: AtomicBool::new(false),
            cost: watch::Sender::new(match settings.metered {
                true => NetworkCost::Metered,
                false => NetworkCost::Unmetered,
            }),
        }
    }

    pub(crate) fn set_cost(&self, cost: NetworkCost) {
        let is_new = |known: &mut NetworkCost| std::mem::replace(known, cost) != cost;
        self.cost.send_if_modified(is_new);
    }

    pub fn follow_cost(&self) -> watch::Receiver<NetworkCost> {
        self.cost.subscribe()
    }

    pub fn is_metered(&self) -> bool {
        *self.cost.borrow() == NetworkCost::Metered
    }

    pub(super) fn may_send(&self, id: ContentId) -> bool {
        !self.is_metered() && !self.withholds(id)
    }

    pub(super) fn withholds(&self, id: ContentId) -> bool {
        !self.is_leaving.load(Relaxed) && self.withheld.lock().contains(&id.to_string())
    }

    /// The number of contents that a paused folder has not delivered.
    pub(crate) fn withheld_count(&self) -> usize {
        self.withheld.lock().len()
    }

    pub(super) fn is_unlimited(&self) -> bool {
        !self.is_metered()
            && self
                .sent
                .kib_per_second
                .or(self.fetched.kib_per_second)
                .is_none()
    }

    /// Runs a transfer that no user has asked for. Returns `None` if the network is metered, or
    /// becomes so. The parts that have arrived stay.
    pub(crate) async fn unless_metered<T>(&self, transfer: impl Future<Output = T>) -> Option<T> {
        let mut cost = self.follow_cost();
        tokio::select! {
            biased;
            _ = cost.wait_for(|cost| *cost == NetworkCost::Metered) => None,
            done = transfer => Some(done),
        }
    }
}

/// Spreads the content on all streams of one direction over time.
#[derive(Debug)]
pub(super) struct ContentPace {
    kib_per_second: Option<NonZeroU32>,
    /// When everything so far will have been transferred at this pace.
    free_at: Locked<Instant>,
}

impl ContentPace {
    fn new(kib_per_second: Option<NonZeroU32>) -> Self {
        Self {
            kib_per_second,
            free_at: Locked::new(Instant::now()),
        }
    }

    /// Returns the limit, or `None` if there is none.
    pub(super) fn bytes_per_second(&self) -> Option<u64> {
        self.kib_per_second.map(|kib| u64::from(kib.get()) << 10)
    }

    /// Waits until a piece may be transferred. The streams take turns in the order of their calls.
    pub(super) async fn wait_for(&self, bytes: u64) {
        let Some(bytes_per_second) = self.bytes_per_second() else {
            return;
        };
        let takes = Duration::from_micros(bytes * 1_000_000 / bytes_per_second);
        let turn = {
            let mut free_at = self.free_at.lock();
            let turn = Instant::now().max(*free_at);
            *free_at = turn + takes;
            turn
        };
        sleep_until(turn).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn all_streams_together_keep_the_pace() {
        let pace = ContentPace::new(NonZeroU32::new(100));
        let began = Instant::now();
        let stream = async || {
            for _ in 0..5 {
                pace.wait_for(20 << 10).await;
            }
        };
        tokio::join!(stream(), stream());
        // The last of ten pieces is sent after the time for the nine before it.
        let took = began.elapsed();
        assert!((1_800..1_810).contains(&took.as_millis()), "{took:?}");
        ContentPace::new(None).wait_for(1 << 30).await;
        assert_eq!(began.elapsed(), took);
    }

    #[tokio::test]
    async fn a_transfer_ends_when_the_network_becomes_metered() {
        let traffic = ContentTraffic::new(&Settings::default());
        assert_eq!(traffic.unless_metered(async { 1 }).await, Some(1));
        let endless = async {
            traffic.set_cost(NetworkCost::Metered);
            std::future::pending::<()>().await;
        };
        assert_eq!(traffic.unless_metered(endless).await, None);
        assert_eq!(traffic.unless_metered(async { 1 }).await, None);
    }
}
