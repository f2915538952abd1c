//! The tickets with which the holder of a lock continues after the restart of its node.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use meshwork_base::admission::random;
use meshwork_node::Mesh;
use meshwork_node::internals::strong::{SuspendedLock, resume_lock, suspend_lock};
use meshwork_node::strong::{LockGuard, Token};
use meshwork_sync::Key;
use tokio::time::Instant;

use super::DoorFailure;
use crate::answers::strong::LockInterrupted;
use crate::failure::FailureClass;

/// The proof that a client holds a lock. Its text is `TOKEN.TTL_MS.SECRET`.
#[derive(Clone, Copy)]
pub(super) struct LockTicket {
    token: Token,
    pub(super) ttl: Duration,
    secret: u128,
}

/// The wait for the last renewal. With the linger after a failure, it fits into the time that a
/// stopping API server gives open requests.
const SUSPEND_TIMEOUT: Duration = Duration::from_millis(1_500);

impl LockTicket {
    /// Returns `None` if the system has no random numbers.
    pub(super) fn draw(token: Token, ttl: Duration) -> Option<Self> {
        let secret = u128::from_be_bytes(*random::<16>().ok()?);
        Some(Self { token, ttl, secret })
    }

    /// Leaves the lock to the holder of this ticket. Returns `None` without a majority.
    pub(super) async fn suspend(self, mesh: &Mesh, guard: &LockGuard) -> Option<LockInterrupted> {
        let began = Instant::now();
        let marker = self.marker(guard.lock())?;
        suspend_lock(mesh, guard, marker, SUSPEND_TIMEOUT)
            .await
            .ok()?;

        // The clock of the leader may be faster by a twentieth.
        let left = (self.ttl - self.ttl / 20).checked_sub(began.elapsed())?;
        Some(LockInterrupted {
            resume: self.to_string(),
            left_ms: left.as_millis().try_into().ok()?,
        })
    }

    pub(super) async fn resume(self, mesh: &Mesh, lock: Key) -> Result<LockGuard, DoorFailure> {
        let suspended = SuspendedLock {
            marker: self.marker(&lock).ok_or_else(lost)?,
            lock,
            token: self.token,
            ttl: self.ttl,
        };
        resume_lock(mesh, suspended).await?.ok_or_else(lost)
    }

    /// Returns the name of the marker, unless it is too long. The hash covers all parts of the
    /// ticket. The name continues that of the lock, so that the same grants apply.
    fn marker(self, lock: &Key) -> Option<Key> {
        let hash = blake3::hash(self.to_string().as_bytes()).to_hex();
        let name = [lock.name(), b"#", hash.as_bytes()].concat();
        Key::new(lock.namespace(), &name).ok()
    }
}

fn lost() -> DoorFailure {
    let message = "the lock has ended, or the ticket is for another lock: take the lock again";
    DoorFailure::new(FailureClass::Conflict, "lock_lost", message)
}

impl fmt::Display for LockTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ttl_ms = self.ttl.as_millis();
        write!(f, "{}.{ttl_ms}.{}", self.token.0, self.secret)
    }
}

impl FromStr for LockTicket {
    type Err = DoorFailure;

    fn from_str(text: &str) -> Result<Self, DoorFailure> {
        let parse = || {
            let (token, rest) = text.split_once('.')?;
            let (ttl_ms, secret) = rest.split_once('.')?;
            Some(Self {
                token: Token(token.parse().ok()?),
                ttl: Duration::from_millis(ttl_ms.parse().ok()?),
                secret: secret.parse().ok()?,
            })
        };
        let message = "`resume` needs the ticket from the event `interrupted`";
        parse().ok_or_else(|| DoorFailure::bad("bad_query", message))
    }
}
