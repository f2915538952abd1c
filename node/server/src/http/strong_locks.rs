//! `/v1/strong/locks` and `/v1/strong/leases`: locks and leases, which a client holds while its
//! stream is open.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use axum::response::sse::Event;
use futures::{FutureExt, TryFutureExt};
use meshwork_base::internals::tasks::spawn;
use meshwork_node::internals::driver::PoolPermit;
use meshwork_node::strong::{AcquireError, Finding, Lease, LockGuard, LockHolder, Mode, Query};
use meshwork_sync::Key;
use serde::Deserialize;
use tokio::sync::oneshot;

use super::events::{Events, KEEP_ALIVE, LINGER, event, hold_place, stream};
use super::lock_tickets::LockTicket;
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
    /// `1` keeps the lock when the node stops. The stream then ends with `interrupted`.
    #[cfg_attr(test, schemars(with = "crate::forms::ZeroOrOne"))]
    resumable: u8,
    /// The ticket from the event `interrupted`. The lock continues with its token and its options,
    /// and is resumable again. If it has ended, the answer is 409 `lock_lost`.
    resume: Option<String>,
}

impl Default for LockQuery {
    fn default() -> Self {
        Self {
            ttl_ms: 15_000,
            wait_ms: None,
            shared: 0,
            note: String::new(),
            resumable: 0,
            resume: None,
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
    /// A lock that outlasts a stop of this node.
    Resumable(LockGuard, LockTicket),
    Lease(Lease),
}

pub(super) async fn lock(
    door: Door,
    KeyPath(key): KeyPath,
    Parameters(wanted): Parameters<LockQuery>,
) -> Result<Response, DoorFailure> {
    if let Some(ticket) = &wanted.resume {
        return resume(&door, key, ticket.parse()?).await;
    }

    let ttl = ttl(wanted.ttl_ms)?;
    let is_resumable = is_one("resumable", Some(wanted.resumable))?;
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
    let grant = move |guard: LockGuard| {
        let ticket = is_resumable.then(|| LockTicket::draw(guard.fencing_token(), ttl));
        match ticket.flatten() {
            Some(ticket) => Grant::Resumable(guard, ticket),
            None => Grant::Lock(guard),
        }
    };
    Ok(hold(&door, place, ttl, acquired.map_ok(grant)))
}

/// Continues a lock that a stopping node has left to its holder.
async fn resume(door: &Door, key: Key, ticket: LockTicket) -> Result<Response, DoorFailure> {
    let place = hold_place(door)?;
    let guard = ticket.resume(&door.mesh, key).await?;

    // The processes of a command have inherited only the first connection. They get time to end
    // after this one has closed.
    let grant = Arc::new(Grant::Resumable(guard, ticket));
    let (in_use, unused) = oneshot::channel::<()>();
    let lingering = Arc::clone(&grant);
    spawn(async move {
        drop(unused.await);
        tokio::time::sleep(LINGER).await;
        drop(lingering);
    });

    let door = door.clone();
    Ok(stream(keep_alive(ticket.ttl), |events| async move {
        let _held = (place, in_use);
        keep(&door, &grant, &events).await;
    }))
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
    let door = door.clone();
    stream(keep_alive(ttl), |events| async move {
        let _place = place;
        match door.stop.run_until_cancelled(acquired).await {
            Some(Ok(grant)) => keep(&door, &grant, &events).await,
            Some(Err(error)) => events.fail(error).await,
            None => {}
        }
    })
}

/// Returns an interval that lets a client notice in time that this node is frozen.
fn keep_alive(ttl: Duration) -> Duration {
    KEEP_ALIVE.min(ttl / 4)
}

/// Reports a grant, and then its end.
async fn keep(door: &Door, grant: &Grant, events: &Events) {
    events.send(grant.event()).await;
    let is_lost = door.stop.run_until_cancelled(grant.lost()).await.is_some();

    if !is_lost
        && let Grant::Resumable(guard, ticket) = grant
        && let Some(interrupted) = ticket.suspend(&door.mesh, guard).await
    {
        return events.send(event("interrupted", &interrupted)).await;
    }

    events.send(event("lost", &Done {})).await;
    if !is_lost {
        tokio::time::sleep(LINGER).await;
    }
}

impl Grant {
    async fn lost(&self) {
        match self {
            Self::Lock(guard) | Self::Resumable(guard, _) => guard.lost().await,
            Self::Lease(lease) => lease.lost().await,
        }
    }

    fn event(&self) -> Event {
        match self {
            Self::Lock(guard) | Self::Resumable(guard, _) => {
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
