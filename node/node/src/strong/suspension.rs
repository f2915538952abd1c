//! Carries a lock over the restart of a node.
//!
//! A stopping node leaves the session of the lock open, and the holder resumes it at any node. The
//! session also holds a *marker*: a second lock with a name that only the holder knows. The marker
//! proves the holder's right to the session, so the state of the group needs no new record.

use std::time::Duration;

use meshwork_base::wall_clock::now_ms;
use meshwork_sync::Key;

use super::handle::{STRONG_TIMEOUT, StrongFailure, unexpected};
use super::lease::Lease;
use super::{Finding, LockGuard, Mode, Query, Request, StrongRequest, Token, Wait};
use crate::mesh::Mesh;

/// The description of a lock that no node renews.
#[derive(Clone, Debug)]
pub struct SuspendedLock {
    /// The name of the lock.
    pub lock: Key,
    /// The secret name of its marker.
    pub marker: Key,
    /// Its fencing token.
    pub token: Token,
    /// The time to live of its session.
    pub ttl: Duration,
}

/// Renews a lock for the last time, and then leaves it to its holder.
///
/// # Errors
/// [`StrongFailure`] if no majority answers in time. The guard then still releases the lock.
pub async fn suspend_lock(
    mesh: &Mesh,
    guard: &LockGuard,
    marker: Key,
    timeout: Duration,
) -> Result<(), StrongFailure> {
    let acquire = Request::Acquire {
        lock: marker,
        mode: Mode::Exclusive,
        wait: Wait::No,
        note: Vec::new(),
    };
    guard.lease.act(acquire, timeout).await?;

    let abandon = StrongRequest::Abandon(guard.lease.session());
    mesh.ask_strong(abandon, timeout).await.map(drop)
}

/// Continues a suspended lock on this node. Returns `None` if its session has ended.
///
/// # Errors
/// [`StrongFailure`] if no majority answers in time, or if this node still keeps the session.
pub async fn resume_lock(
    mesh: &Mesh,
    suspended: SuspendedLock,
) -> Result<Option<LockGuard>, StrongFailure> {
    let query = Query::Lock(suspended.marker);
    let Finding::Lock { holders, .. } = mesh.find_strong(query, STRONG_TIMEOUT).await? else {
        return Err(unexpected());
    };
    let Some(holder) = holders.first() else {
        return Ok(None);
    };

    // Nodes number their requests by their uptime in microseconds, which the wall clock exceeds.
    let resume = StrongRequest::Resume {
        session: holder.session,
        ttl: suspended.ttl,
        sequence: now_ms().saturating_mul(1_000),
    };
    let opened = mesh.open_session(resume, STRONG_TIMEOUT).await?;

    Ok(Some(LockGuard {
        lock: suspended.lock,
        token: suspended.token,
        lease: Lease::of_session(mesh, opened),
        own: true,
    }))
}
