//! Handles for locks.

use std::time::Duration;

use meshwork_sync::{InvalidKey, Key};

use super::handle::{STRONG_TIMEOUT, StrongFailure, is_held, unexpected};
use super::lease::Lease;
use super::{
    Mode, Outcome, Refusal, Request, StrongDone, StrongError, StrongRequest, Token, Turn, Wait,
};
use crate::mesh::{Mesh, RequestError};

/// The options of a lock that is about to be acquired.
#[derive(Clone, Debug)]
pub struct LockBuilder {
    mesh: Mesh,
    lock: Key,
    mode: Mode,
    ttl: Duration,
    note: Vec<u8>,
    /// The lock gets a lease of its own if this is `None`.
    lease: Option<Lease>,
}

/// A lock that this program holds until it drops the guard or loses the lock.
///
/// The node renews the lock in the background. If the strong group does not hear from the node for
/// the [`ttl`](LockBuilder::ttl), it grants the lock to the next holder. Check
/// [`LockGuard::is_lost`], or await [`LockGuard::lost`], while you use the lock.
///
/// **Pass the [fencing token](LockGuard::fencing_token) to the protected resource**, and let it
/// refuse lower tokens than it has seen. A process that was paused notices too late that it has
/// lost the lock, and only the token stops its requests.
///
/// The node considers the lock lost a twentieth of the `ttl` before the group may grant it to
/// another holder, counted from the last renewal. This is early enough if the clocks of the two
/// machines drift apart by at most 5 %. The token works with any clocks.
///
/// Dropping the guard releases the lock in the background, unless it is held
/// [under a lease](LockBuilder::with).
#[derive(Debug)]
pub struct LockGuard {
    pub(super) lock: Key,
    pub(super) token: Token,
    pub(super) lease: Lease,
    /// Whether the lease exists for this lock alone.
    pub(super) own: bool,
}

/// A lock was not acquired.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// Waiting would have caused a deadlock. The links of the cycle say which session waits for
    /// which lock.
    #[error("a deadlock: {0:?}")]
    Deadlock(Vec<super::Link>),
    /// Other sessions held the lock for the whole time that the caller allowed.
    #[error("the lock was not free in time: another holder has it")]
    TimedOut,
    /// The strong group refused the request or could not be reached.
    #[error(transparent)]
    Request(#[from] StrongFailure),
}

/// Whether the session of a waiting request has expired, as it does while its node is frozen.
const fn has_lost_place(error: &AcquireError) -> bool {
    matches!(
        error,
        AcquireError::TimedOut
            | AcquireError::Request(RequestError::Refused(StrongError::Unavailable))
    )
}

/// The default `ttl` of a lock.
const TTL: Duration = Duration::from_secs(15);

impl Mesh {
    /// Returns a lock by its name, ready to be configured and acquired.
    ///
    /// This sends no request. A lock needs no namespace, and every handle with the same name refers
    /// to the same lock in the whole mesh. [`lock_named`](Self::lock_named) takes the name as text.
    ///
    /// Locks need a reachable majority of voters. A node is a voter if it was set up as one, or is
    /// started with [`Builder::voter`](crate::Builder::voter).
    #[must_use]
    pub fn lock(&self, lock: &Key) -> LockBuilder {
        LockBuilder {
            mesh: self.clone(),
            lock: lock.clone(),
            mode: Mode::Exclusive,
            ttl: TTL,
            note: Vec::new(),
            lease: None,
        }
    }

    /// Returns a lock by its name as text, such as `"jobs/nightly"`.
    ///
    /// ```no_run
    /// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let guard = mesh.lock_named("jobs/nightly")?.acquire().await?;
    /// println!("this run has the fencing token {}", guard.fencing_token());
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`InvalidKey`] if the text is not a namespace and a name, joined by `/`.
    pub fn lock_named(&self, lock: &str) -> Result<LockBuilder, InvalidKey> {
        Ok(self.lock(&Key::parse(lock)?))
    }
}

impl LockBuilder {
    /// Sets how long the lock stays taken after its node is lost: 1 s to 24 h, 15 s by default.
    ///
    /// A lower value frees it sooner after a crash. A higher value keeps it through longer
    /// interruptions of the network. Values outside this range are clamped.
    #[must_use]
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Shares the lock with other holders that also call `shared`.
    ///
    /// Exclusive holders have to wait.
    #[must_use]
    pub const fn shared(mut self) -> Self {
        self.mode = Mode::Shared;
        self
    }

    /// Sets a note that other nodes can read while the lock is held.
    #[must_use]
    pub fn note(mut self, note: impl Into<Vec<u8>>) -> Self {
        self.note = note.into();
        self
    }

    /// Holds the lock under a lease, which may also own keys and other locks.
    ///
    /// The `ttl` of the lease applies. The lock then belongs to the lease: it is held until
    /// [`LockGuard::release`] or the end of the lease, even if the guard or a waiting future is
    /// dropped. A lease that acquires a lock again gets the same token.
    #[must_use]
    pub fn with(mut self, lease: &Lease) -> Self {
        self.lease = Some(lease.clone());
        self
    }

    /// Acquires the lock if it is free.
    ///
    /// Returns `None` if another session holds it.
    ///
    /// # Errors
    /// [`AcquireError::Request`] if the strong group refuses the request or no majority answers
    /// within 5 s.
    pub async fn try_acquire(self) -> Result<Option<LockGuard>, AcquireError> {
        let lease = self.lease().await?;
        let answer = match self.ask(&lease, Wait::No).await {
            Err(error) if is_held(&error) => return Ok(None),
            answer => answer.map_err(refused)?,
        };
        let Outcome::Granted { token } = answer else {
            return Err(unexpected().into());
        };
        Ok(Some(self.holding(lease, token)))
    }

    /// Acquires the lock, and waits for it as long as necessary.
    ///
    /// Locks are granted in the order of the requests. A request that has its place in the queue
    /// keeps it while the group is unreachable, until the `ttl` ends. It then queues again if a
    /// majority answers. Dropping the future gives up the place.
    ///
    /// # Errors
    /// [`AcquireError`]. If no majority answers within 5 s at the start, the method does not wait
    /// any longer.
    pub async fn acquire(self) -> Result<LockGuard, AcquireError> {
        self.wait(Wait::Forever).await
    }

    /// Acquires the lock, or gives up after `patience`.
    ///
    /// Dropping the future gives up the place in the queue.
    ///
    /// # Errors
    /// [`AcquireError`], with [`AcquireError::TimedOut`] if the lock was not free in time.
    pub async fn acquire_within(self, patience: Duration) -> Result<LockGuard, AcquireError> {
        let ms = u32::try_from(patience.as_millis()).unwrap_or(u32::MAX);
        self.wait(Wait::Ms(ms)).await
    }

    async fn wait(self, wait: Wait) -> Result<LockGuard, AcquireError> {
        // A lease of the caller cannot be replaced.
        let may_queue_again = matches!(wait, Wait::Forever) && self.lease.is_none();
        loop {
            let lease = self.lease().await?;
            let answer = self.ask(&lease, wait).await.map_err(refused)?;
            if let Outcome::Granted { token } = answer {
                return Ok(self.holding(lease, token));
            }

            match self.turn(&lease).await {
                Ok(token) => return Ok(self.holding(lease, token)),
                Err(error) if may_queue_again && has_lost_place(&error) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits in the queue of the lock.
    async fn turn(&self, lease: &Lease) -> Result<Token, AcquireError> {
        loop {
            let turn = StrongRequest::Turn(lease.session(), self.lock.clone());
            let done = match self.mesh.ask_strong(turn, TURN).await {
                // The request still waits. It keeps its place in the queue while its session lives.
                Err(RequestError::Refused(StrongError::Unavailable)) if !lease.is_lost() => {
                    continue;
                }
                done => done?,
            };
            let StrongDone::Turn(turn) = done else {
                return Err(unexpected().into());
            };
            return match turn {
                Turn::Granted(token) => Ok(token),
                Turn::Deadlock(cycle) => Err(AcquireError::Deadlock(cycle)),
                Turn::Gone => Err(AcquireError::TimedOut),
                _ => Err(unexpected().into()),
            };
        }
    }

    async fn lease(&self) -> Result<Lease, StrongFailure> {
        match &self.lease {
            Some(lease) => Ok(lease.clone()),
            None => self.mesh.lease(self.ttl).await,
        }
    }

    fn holding(self, lease: Lease, token: Token) -> LockGuard {
        LockGuard {
            lock: self.lock,
            token,
            lease,
            own: self.lease.is_none(),
        }
    }

    async fn ask(&self, lease: &Lease, wait: Wait) -> Result<Outcome, StrongFailure> {
        let acquire = Request::Acquire {
            lock: self.lock.clone(),
            mode: self.mode,
            wait,
            note: self.note.clone(),
        };
        lease.act(acquire, STRONG_TIMEOUT).await
    }
}

/// The timeout of each question for the state of a waiting request.
const TURN: Duration = Duration::from_secs(30);

fn refused(error: StrongFailure) -> AcquireError {
    if let RequestError::Refused(StrongError::Refused(Refusal::Deadlock { cycle })) = error {
        return AcquireError::Deadlock(cycle);
    }
    AcquireError::Request(error)
}

impl LockGuard {
    /// Returns a number that is greater than that of every earlier grant of this lock.
    ///
    /// Let the protected resource refuse requests with a lower token than one that it has already
    /// seen.
    #[must_use]
    pub const fn fencing_token(&self) -> Token {
        self.token
    }

    /// Returns the name of the lock.
    #[must_use]
    pub const fn lock(&self) -> &Key {
        &self.lock
    }

    /// Returns whether the lock is lost, or may be, because the node could not renew it in time.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.lease.is_lost()
    }

    /// Waits until the lock is lost, or may be.
    pub async fn lost(&self) {
        self.lease.lost().await;
    }

    /// Releases the lock, and waits until another session can acquire it.
    ///
    /// # Errors
    /// [`StrongFailure`] if the group did not confirm the release in time. The lock is then free at
    /// the latest when its lease expires.
    pub async fn release(self) -> Result<(), StrongFailure> {
        if self.own {
            return self.lease.revoke().await;
        }
        let lock = self.lock;
        let release = Request::Release { lock };
        self.lease.act(release, STRONG_TIMEOUT).await.map(drop)
    }
}
