//! Limits the queries that run at the same time, in all and for each client.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use meshwork_base::locked::Locked;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Permits for queries. One client gets at most half of them.
#[derive(Debug)]
pub(super) struct QueryPlaces {
    count: u32,
    all: Arc<Semaphore>,
    /// The shares of the clients with running or waiting queries.
    shares: Locked<BTreeMap<String, Weak<Semaphore>>>,
}

impl QueryPlaces {
    pub(super) fn new(count: u32) -> Self {
        Self {
            count,
            all: Arc::new(Semaphore::new(count as usize)),
            shares: Locked::default(),
        }
    }

    /// Waits until a query of this client may run.
    pub(super) async fn take(&self, client: &str) -> Option<[OwnedSemaphorePermit; 2]> {
        let own = self.share(client).acquire_owned().await.ok()?;
        Some([own, Arc::clone(&self.all).acquire_owned().await.ok()?])
    }

    /// Waits until no query runs.
    pub(super) async fn take_all(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.all)
            .acquire_many_owned(self.count)
            .await
            .ok()
    }

    fn share(&self, client: &str) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares
            .get(client)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                let share = Arc::new(Semaphore::new(self.count as usize / 2));
                shares.retain(|_, share| share.strong_count() > 0);
                shares.insert(client.to_owned(), Arc::downgrade(&share));
                share
            })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn waiting_queries_of_one_client_leave_room_for_another() {
        let places = QueryPlaces::new(4);
        let mut queries: Vec<_> = (0..9).map(|_| Box::pin(places.take("ann"))).collect();
        let running: Vec<_> = queries
            .iter_mut()
            .filter_map(FutureExt::now_or_never)
            .collect();
        assert_eq!(running.len(), 2);
        assert!(places.take("ben").now_or_never().is_some());
    }
}
