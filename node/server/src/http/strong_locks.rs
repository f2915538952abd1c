//! `/v1/strong/locks` and `/v1/strong/leases`: locks and leases, which a client holds while its
//! stream is open.

use std::future::ready;
use std::time::Duration;

use axum::response::Response;
use axum::response::sse::Event;
use futures::{FutureExt, TryFutureExt};
use meshwork_node::internals::driver::PoolPermit;
use meshwork_node::strong::{AcquireError, Finding, Lease, LockGuard, LockHolder, Mode, Query};
use serde::Deserialize;

use super::events::{KEEP_ALIVE, LINGER, event, hold_place, stream};
use super::request::is_one;
use super::strong_request::{StrongOptions, unexpected};
use super::{Door, DoorFailure, Json, JsonResult, KeyPath, Parameters};
use crate::answers::Done;
use crate::answers::bytes::Bytes;
use crate::answers::strong::{LeaseGranted, LockAnswer, LockGranted, LockHolding};

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct LockQuery {
    /// How long the lock remains held after this node has failed.
    #[cfg_attr(test, schemars(range(min = 1_000, max = 86_400_000)))]
    ttl_ms: u64,
    /// How long to wait for the lock; without a limit by default. The first in line gets the lock
    /// first. 0: if the lock is not free, the answer is 409 `held`.
    wait_ms: Option<u64>,
    /// `1` shares the lock with other clients that also set this.
    #[cfg_attr(test, schemars(with = "crate::forms::ZeroOrOne"))]
    shared: u8,
    /// A text that other clients can read while the lock is held.
    note: String,
}

impl Default for LockQuery {
    fn default() -> Self {
        Self {
            ttl_ms: 15_000,
            wait_ms: None,
            shared: 0,
            note: String::new(),
        }
    }
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct WantedLease {
    /// How long the lease lasts after this node has failed.
    #[cfg_attr(test, schemars(range(min = 1_000, max = 86_400_000)))]
    ttl_ms: u64,
}

impl Default for WantedLease {
    fn default() -> Self {
        Self { ttl_ms: 15_000 }
    }
}

/// The lock or lease that a client holds.
enum Grant {
    Lock(LockGuard),
    Lease(Lease),
}

pub(super) async fn lock(
    door: Door,
    KeyPath(key): KeyPath,
    Parameters(wanted): Parameters<LockQuery>,
) -> Result<Response, DoorFailure> {
    let ttl = ttl(wanted.ttl_ms)?;
    let place = hold_place(&door)?;
    let lock = door.mesh.lock(&key).ttl(ttl).note(wanted.note);
    let lock = match is_one("shared", Some(wanted.shared))? {
        true => lock.shared(),
        false => lock,
    };
    let acquired = match wanted.wait_ms {
        // The lock is taken before the answer begins, whose status then shows the result.
        Some(0) => {
            let guard = lock.try_acquire().await?;
            ready(Ok(guard.ok_or_else(DoorFailure::held)?)).boxed()
        }
        Some(ms) => lock.acquire_within(Duration::from_millis(ms)).boxed(),
        None => lock.acquire().boxed(),
    };
    Ok(hold(&door, place, ttl, acquired.map_ok(Grant::Lock)))
}

pub(super) async fn lease(
    door: Door,
    Parameters(wanted): Parameters<WantedLease>,
) -> Result<Response, DoorFailure> {
    let ttl = ttl(wanted.ttl_ms)?;
    let place = hold_place(&door)?;
    let lease = door.mesh.lease(ttl).await?;
    Ok(hold(&door, place, ttl, ready(Ok(Grant::Lease(lease)))))
}

/// Returns a stream that lasts for as long as the client holds the lock or lease.
fn hold(
    door: &Door,
    place: PoolPermit,
    ttl: Duration,
    acquired: impl Future<Output = Result<Grant, AcquireError>> + Send + 'static,
) -> Response {
    let stop = door.stop.clone();
    // The interval is short enough for a client to notice in time that this node has stalled.
    stream(KEEP_ALIVE.min(ttl / 4), |events| async move {
        let _place = place;
        let grant = match stop.run_until_cancelled(acquired).await {
            Some(Ok(grant)) => grant,
            Some(Err(error)) => return events.fail(error).await,
            None => return,
        };
        events.send(grant.event()).await;
        let is_lost = stop.run_until_cancelled(grant.lost()).await.is_some();
        events.send(event("lost", &Done {})).await;
        if !is_lost {
            tokio::time::sleep(LINGER).await;
        }
    })
}

impl Grant {
    async fn lost(&self) {
        match self {
            Self::Lock(guard) => guard.lost().await,
            Self::Lease(lease) => lease.lost().await,
        }
    }

    fn event(&self) -> Event {
        match self {
            Self::Lock(guard) => {
                let token = guard.fencing_token().0;
                event("granted", &LockGranted { token })
            }
            Self::Lease(lease) => {
                let lease = lease.session().to_string();
                event("granted", &LeaseGranted { lease })
            }
        }
    }
}

/// Parses the time to live that a client requests for its lock or lease.
fn ttl(ttl_ms: u64) -> Result<Duration, DoorFailure> {
    let ttl = Duration::from_millis(ttl_ms);
    if !(TTL_MIN..=TTL_MAX).contains(&ttl) {
        let message = "ttl_ms must be from 1000 to 86400000";
        return Err(DoorFailure::bad("bad_ttl", message));
    }
    Ok(ttl)
}

/// The limits of the strong group for the time to live.
const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_hours(24);

fn holding(holder: LockHolder) -> LockHolding<'static> {
    let mode = match holder.mode {
        Mode::Shared => "shared",
        Mode::Exclusive => "exclusive",
    };
    LockHolding {
        session: holder.session.to_string(),
        mode: Some(mode.into()),
        token: holder.token.0,
        note: Bytes(holder.note.into()),
    }
}

pub(super) async fn show(
    door: Door,
    KeyPath(key): KeyPath,
    wishes: StrongOptions,
) -> JsonResult<LockAnswer> {
    let finding = wishes.find(&door, Query::Lock(key)).await?;
    let Finding::Lock { holders, waiters } = finding else {
        return Err(unexpected());
    };
    let holders = holders.into_iter().map(holding).collect();
    Ok(Json(LockAnswer { holders, waiters }))
}
