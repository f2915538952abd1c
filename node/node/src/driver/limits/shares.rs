//! Resources of a node of which each user gets only a share.
//!
//! A caller without a user, such as a program with an operator's token, can take a whole pool.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_sync::{OverQuota, QuotaKind};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// Permits for a resource. A user waits for its own share first, so that its backlog delays no
/// other user.
#[derive(Debug)]
pub struct SharedPool {
    kind: QuotaKind,
    share: usize,
    all: Arc<Semaphore>,
    users: Locked<ActiveUsers<Arc<Semaphore>>>,
}

/// A part of a pool, which returns to it when this value is dropped.
#[derive(Debug)]
pub struct PoolPermit {
    _of_all: OwnedSemaphorePermit,
    _of_user: Option<OwnedSemaphorePermit>,
}

/// A pool has no permit for a caller. Nothing has changed, so the request can be repeated.
#[derive(Debug, PartialEq, Eq)]
pub enum RefusePermit {
    /// The user has its whole share.
    Share(OverQuota),
    /// All callers together have the whole pool.
    Full,
}

/// A share of a resource that time frees: a leaky bucket for each user.
#[derive(Debug)]
pub struct SharedRate {
    kind: QuotaKind,
    share: u32,
    period: Duration,
    /// The time at which each bucket is empty.
    users: Locked<ActiveUsers<Instant>>,
}

/// A value for each user. Idle users are dropped whenever the map has doubled.
#[derive(Debug)]
struct ActiveUsers<T> {
    values: BTreeMap<String, T>,
    sweep_at: usize,
}

impl SharedPool {
    pub fn new(kind: QuotaKind, size: usize, share: usize) -> Self {
        Self {
            kind,
            share,
            all: Arc::new(Semaphore::new(size)),
            users: Locked::new(ActiveUsers::new()),
        }
    }

    /// Returns the shares of a resource that has its overall limit elsewhere.
    pub fn of_shares(kind: QuotaKind, share: usize) -> Self {
        Self::new(kind, Semaphore::MAX_PERMITS, share)
    }

    /// Returns a permit if one is free.
    pub fn try_take(&self, user: Option<&str>) -> Result<PoolPermit, RefusePermit> {
        let of_user = user.map(|user| {
            let own = self.share_of(user).try_acquire_owned();
            own.map_err(|_full| self.refusal(user))
        });
        Ok(PoolPermit {
            _of_user: of_user.transpose()?,
            _of_all: Arc::clone(&self.all)
                .try_acquire_owned()
                .or(Err(RefusePermit::Full))?,
        })
    }

    /// Waits for `count` units. Dropping the future takes none.
    pub async fn take(&self, user: Option<&str>, count: u32) -> PoolPermit {
        self.take_noting(user, count, &mut None).await
    }

    /// Waits for up to `patience` for `count` units.
    pub async fn take_within(
        &self,
        user: Option<&str>,
        count: u32,
        patience: Duration,
    ) -> Result<PoolPermit, RefusePermit> {
        let mut over_share = user;
        let taken = timeout(patience, self.take_noting(user, count, &mut over_share)).await;
        taken.map_err(|_late| over_share.map_or(RefusePermit::Full, |user| self.refusal(user)))
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.all.available_permits() == 0
    }

    /// Clears `over_share` as soon as only the whole pool is awaited.
    async fn take_noting(
        &self,
        user: Option<&str>,
        count: u32,
        over_share: &mut Option<&str>,
    ) -> PoolPermit {
        let of_user = match user {
            Some(user) => self.share_of(user).acquire_many_owned(count).await.ok(),
            None => None,
        };
        *over_share = None;
        let of_all = Arc::clone(&self.all).acquire_many_owned(count).await;
        PoolPermit {
            _of_all: of_all.expect("the semaphore is never closed"),
            _of_user: of_user,
        }
    }

    fn share_of(&self, user: &str) -> Arc<Semaphore> {
        let new = || Arc::new(Semaphore::new(self.share));
        Arc::clone(
            self.users
                .lock()
                .entry(user, new, |it| Arc::strong_count(it) > 1),
        )
    }

    fn refusal(&self, user: &str) -> RefusePermit {
        RefusePermit::Share(OverQuota::new(self.kind, user, self.share as u64))
    }
}

impl SharedRate {
    pub(super) fn new(kind: QuotaKind, share: u32, period: Duration) -> Self {
        Self {
            kind,
            share,
            period,
            users: Locked::new(ActiveUsers::new()),
        }
    }

    /// Spends an amount, unless the user has spent its share of the period.
    pub fn spend(&self, user: Option<&str>, amount: usize) -> Result<(), OverQuota> {
        let Some(user) = user else { return Ok(()) };
        let (now, mut users) = (Instant::now(), self.users.lock());
        let empty = users.entry(user, || now, |it| *it > now);
        if *empty > now + self.period || amount > self.share as usize {
            return Err(OverQuota::new(self.kind, user, self.share.into()));
        }
        *empty =
            now.max(*empty) + self.period * u32::try_from(amount).unwrap_or(u32::MAX) / self.share;
        Ok(())
    }
}

impl<T> ActiveUsers<T> {
    const fn new() -> Self {
        Self {
            values: BTreeMap::new(),
            sweep_at: 0,
        }
    }

    fn entry(
        &mut self,
        user: &str,
        new: impl FnOnce() -> T,
        is_active: impl Fn(&T) -> bool,
    ) -> &mut T {
        if self.values.len() >= self.sweep_at {
            self.values.retain(|_, it| is_active(it));
            self.sweep_at = 2 * self.values.len() + 16;
        }
        self.values.entry(user.to_owned()).or_insert_with(new)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const ANN: Option<&str> = Some("ann");

    #[tokio::test]
    async fn the_backlog_of_one_user_leaves_room_for_others() {
        let pool = SharedPool::new(QuotaKind::Queries, 5, 2);
        let mut waiting = Vec::from_iter((0..9).map(|_| Box::pin(pool.take(ANN, 1))));
        let running = Vec::from_iter(waiting.iter_mut().filter_map(FutureExt::now_or_never));
        assert_eq!(running.len(), 2);
        assert!((0..99).all(|other| pool.try_take(Some(&other.to_string())).is_ok()));
        assert!(pool.users.lock().values.len() < 20);
        let _of_operator = pool.take(None, 3).await;
        for (user, refusal) in [
            (ANN, pool.refusal("ann")),
            (Some("ben"), RefusePermit::Full),
        ] {
            assert_eq!(pool.try_take(user).unwrap_err(), refusal);
            assert_eq!(
                pool.take_within(user, 1, Duration::ZERO).await.unwrap_err(),
                refusal
            );
        }
        drop((waiting, running));
        assert!(pool.take(ANN, 2).now_or_never().is_some());
    }

    #[test]
    fn a_rate_refuses_only_the_user_that_has_spent_it() {
        let rate = SharedRate::new(QuotaKind::Messages, 10, Duration::from_hours(24));
        for (user, is_left) in [
            (ANN, true),
            (ANN, true),
            (ANN, false),
            (Some("ben"), true),
            (None, true),
            (None, true),
        ] {
            assert_eq!(rate.spend(user, 6).is_ok(), is_left);
        }
        assert!(rate.spend(Some("eve"), 11).is_err());
    }
}
