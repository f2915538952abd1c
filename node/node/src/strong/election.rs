//! Handles for elections. The holder of a lock is the leader.

use std::time::Duration;

use meshwork_sync::{InvalidKey, Key};

use super::handle::{STRONG_TIMEOUT, StrongFailure, unexpected};
use super::{
    AcquireError, Finding, LockBuilder, LockGuard, LockHolder, Query, Seen, SessionId, StrongDone,
    StrongRequest, Token,
};
use crate::mesh::{Mesh, RequestError};

/// An election, which makes one candidate at a time the leader and lets all nodes see which one.
///
/// It is a lock of the same name. The candidate that applied first leads first, and when it resigns
/// or is cut off, the next one follows.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let primary = mesh.election_named("svc/primary")?;
/// let leadership = primary.campaign("10.0.0.7:5432").await?;
/// let leader = primary.observe().await?.ok_or("nobody leads")?;
/// assert_eq!((leader.note, leader.token), (b"10.0.0.7:5432".to_vec(), leadership.fencing_token()));
/// leadership.lost().await; // serve until then
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Election {
    mesh: Mesh,
    lock: LockBuilder,
    office: Key,
}

/// The present leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The note that the leader published, such as its address.
    pub note: Vec<u8>,
    /// The fencing token, which is greater than that of every earlier leader.
    pub token: Token,
    /// The session of the leader in the strong group.
    pub session: SessionId,
}

/// The leadership of an election, held until this value is dropped or the leadership is lost.
///
/// The same rules apply as for a [`LockGuard`]: check whether the leadership is lost, and pass the
/// fencing token to every resource that only the leader may change. Dropping the value resigns in
/// the background.
#[derive(Debug)]
pub struct Leadership {
    guard: LockGuard,
}

/// A watch that reports the present leader and each change.
///
/// Dropping it ends the watch.
#[derive(Debug)]
pub struct LeaderWatch {
    mesh: Mesh,
    office: Key,
    /// The last reported state, or `None` if nothing has been reported yet.
    seen: Option<Seen>,
}

/// The state of an election after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reign {
    /// This candidate leads.
    Leads(Leader),
    /// There is no leader.
    Vacant,
}

/// The default `ttl` of a leadership.
const TTL: Duration = Duration::from_secs(10);

/// The timeout of each question for a new leader.
const WATCH: Duration = Duration::from_secs(30);

impl Mesh {
    /// Returns an election by its name.
    ///
    /// This sends no request. An election needs no namespace, only a reachable majority of voters.
    /// [`election_named`](Self::election_named) takes the name as text.
    #[must_use]
    pub fn election(&self, office: &Key) -> Election {
        Election {
            mesh: self.clone(),
            lock: self.lock(office).ttl(TTL),
            office: office.clone(),
        }
    }

    /// Returns an election by its name as text, such as `"svc/primary"`.
    ///
    /// # Errors
    /// [`InvalidKey`] if the text is not a namespace and a name, joined by `/`.
    pub fn election_named(&self, office: &str) -> Result<Election, InvalidKey> {
        Ok(self.election(&Key::parse(office)?))
    }
}

impl Election {
    /// Sets how long a leader keeps its office after its node is lost: 1 s to 24 h, 10 s by
    /// default.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.lock = self.lock.ttl(ttl);
        self
    }

    /// Stands as a candidate, and waits until it leads.
    ///
    /// Other nodes read `note` while this candidate leads, for example its address. Dropping the
    /// future withdraws the candidate.
    ///
    /// # Errors
    /// [`AcquireError`]. If no majority answers within 5 s at the start, the method does not wait
    /// any longer.
    pub async fn campaign(&self, note: impl Into<Vec<u8>>) -> Result<Leadership, AcquireError> {
        let guard = self.lock.clone().note(note).acquire().await?;
        Ok(Leadership { guard })
    }

    /// Returns the present leader, or `None` if there is none.
    ///
    /// The result is linearizable.
    ///
    /// # Errors
    /// [`StrongFailure`] if no majority of the voters answers within 5 s.
    pub async fn observe(&self) -> Result<Option<Leader>, StrongFailure> {
        let read = StrongRequest::Read(Query::Lock(self.office.clone()));
        let done = self.mesh.ask_strong(read, STRONG_TIMEOUT).await?;
        leader(done)
    }

    /// Reports the present leader, and then each change.
    #[must_use]
    pub fn watch(&self) -> LeaderWatch {
        LeaderWatch {
            mesh: self.mesh.clone(),
            office: self.office.clone(),
            seen: None,
        }
    }
}

impl Leadership {
    /// Returns a number that is greater than that of every earlier leader.
    ///
    /// Let resources that only the leader may change refuse requests with a lower token than one
    /// that they have already seen.
    #[must_use]
    pub const fn fencing_token(&self) -> Token {
        self.guard.fencing_token()
    }

    /// Returns whether the leadership is lost, or may be, because the node could not renew it in
    /// time.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.guard.is_lost()
    }

    /// Waits until the leadership is lost, or may be.
    pub async fn lost(&self) {
        self.guard.lost().await;
    }

    /// Resigns, and waits until the next candidate can lead.
    ///
    /// # Errors
    /// [`StrongFailure`] if the group did not confirm this in time. The next candidate then leads
    /// when the `ttl` of this leadership is over.
    pub async fn resign(self) -> Result<(), StrongFailure> {
        self.guard.release().await
    }
}

impl LeaderWatch {
    /// Returns the present leader at the first call, and then waits for the next change.
    ///
    /// Returns `None` when the node has stopped. If several leaders follow each other quickly, some
    /// of them may be skipped, but never the latest. The order is always kept. While the group is
    /// unreachable the method waits. Dropping the future loses no change.
    pub async fn next(&mut self) -> Option<Reign> {
        loop {
            let request = match self.seen {
                None => StrongRequest::Read(Query::Lock(self.office.clone())),
                Some(seen) => StrongRequest::Holder(self.office.clone(), seen),
            };
            match self.mesh.ask_strong(request, WATCH).await.and_then(leader) {
                Ok(leader) => return Some(self.tell(leader)),
                Err(RequestError::Stopped) => return None,
                // Nothing has changed, or the group is unreachable.
                Err(RequestError::Refused(error) | RequestError::Group(error)) => {
                    tracing::trace!(office = %self.office, %error, "the leader of an election is requested again");
                }
            }
        }
    }

    fn tell(&mut self, leader: Option<Leader>) -> Reign {
        let Some(leader) = leader else {
            self.seen = Some(match self.seen {
                Some(Seen::Held(token) | Seen::Free(token)) => Seen::Free(token),
                None => Seen::Free(Token(0)),
            });
            return Reign::Vacant;
        };
        self.seen = Some(Seen::Held(leader.token));
        Reign::Leads(leader)
    }
}

/// Returns the latest holder, because a shared lock has several.
fn leader(done: StrongDone) -> Result<Option<Leader>, StrongFailure> {
    let Finding::Lock { holders, .. } = done.finding()? else {
        return Err(unexpected());
    };
    let latest = holders.into_iter().max_by_key(|holder| holder.token);
    Ok(latest.map(Leader::from))
}

impl From<LockHolder> for Leader {
    fn from(holder: LockHolder) -> Self {
        Self {
            note: holder.note,
            token: holder.token,
            session: holder.session,
        }
    }
}
