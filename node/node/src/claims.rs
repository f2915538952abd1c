//! Claims: keys of which the first value wins for good, such as user names and vouchers.
//!
//! A majority of the voters decides each claim without a leader. The decided value then is an
//! ordinary key, which [`Mesh::namespace`] reads, also offline. An absent key may be claimed already.
//!
//! ```no_run
//! # use meshwork_node as meshwork;
//! # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
//! let names = mesh.claims("names")?;
//! names.create().await?;
//! let claimed = names.claim("ann", "user-17").await?;
//! if !claimed.won {
//!     println!("taken by {}", String::from_utf8_lossy(&claimed.value));
//! }
//! # Ok(())
//! # }
//! ```

use std::time::Duration;

#[doc(inline)]
pub use meshwork_claims::ClaimError;
use meshwork_claims::{ClaimDone, ClaimRequest, PublishedValue};
use meshwork_crdt::{CausalContext, Dot};
use meshwork_sync::{
    Expires, InvalidKey, Key, KeyChange, Level, ReadError, WorkFunction, WriteError, decided_value,
};

use crate::driver::NodeRequest;
use crate::mesh::{Mesh, Options, RequestError};
use crate::strong::STRONG_TIMEOUT;

/// A namespace for claims, from [`Mesh::claims`].
#[derive(Clone, Debug)]
pub struct ClaimNamespace {
    mesh: Mesh,
    name: String,
    timeout: Duration,
}

/// The decision on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "another value may have won"]
pub struct Claimed {
    /// Whether the decided value equals the claimed one.
    pub won: bool,
    /// The decided value.
    pub value: Vec<u8>,
}

/// The error of a request about claims.
pub type ClaimFailure = RequestError<ClaimError>;

impl Mesh {
    /// Returns a namespace for [claims](crate::claims).
    ///
    /// # Errors
    /// [`InvalidKey`] if the name is not that of a namespace.
    pub fn claims(&self, namespace: &str) -> Result<ClaimNamespace, InvalidKey> {
        Key::new(namespace, b"-")?;
        Ok(ClaimNamespace {
            mesh: self.clone(),
            name: namespace.to_owned(),
            timeout: STRONG_TIMEOUT,
        })
    }

    /// Continues claims without their unreachable acceptors, while the strong group itself works.
    ///
    /// A claim that only the lost machines have stored can then be won again.
    /// [`recover_strong`](Self::recover_strong) includes this step.
    ///
    /// # Errors
    /// [`ClaimError`]. After a timeout, the recovery may still finish.
    pub async fn recover_claims(&self, timeout: Duration) -> Result<(), ClaimFailure> {
        self.ask_claims(ClaimRequest::Recover, timeout)
            .await
            .map(drop)
    }

    async fn ask_claims(
        &self,
        request: ClaimRequest,
        timeout: Duration,
    ) -> Result<ClaimDone, ClaimFailure> {
        let ask = |timeout, answer| NodeRequest::Claim {
            request: request.clone(),
            timeout,
            answer,
        };
        Ok(self
            .ask_patiently(timeout, ask)
            .await
            .ok_or(RequestError::Stopped)??)
    }
}

impl ClaimNamespace {
    /// Sets the time for a decision, and again for storing it as a key. The default is 5 seconds.
    #[must_use]
    pub const fn within(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Reserves the namespace for claims, for good. Returns whether this node did not know it before.
    ///
    /// # Errors
    /// [`ClaimError`], for example if the namespace has ordinary keys.
    pub async fn create(&self) -> Result<bool, ClaimFailure> {
        let Self {
            mesh,
            name,
            timeout,
        } = self;
        let exists = async || mesh.policy(name).await.is_some_and(|it| it.has_claims());
        if exists().await {
            return Ok(false);
        }
        let (checked, reserved) = (name.clone(), name.clone());
        mesh.call(move |node, _| node.check_for_claims(&checked))
            .await
            .ok_or(RequestError::Stopped)??;
        mesh.ask_claims(ClaimRequest::Open, *timeout).await?;
        let keys = mesh
            .count_ordinary(name, *timeout)
            .await
            .ok_or(RequestError::Stopped)?;
        // Another member may have created the namespace and its first claims meanwhile.
        if exists().await {
            return Ok(false);
        } else if keys > 0 {
            return Err(ClaimError::InUse(reserved).into());
        }
        let reserve = mesh.call(move |node, _| {
            node.replication_mut()
                .administer()
                .reserve_for_claims(&reserved)
        });
        reserve
            .await
            .ok_or(RequestError::Stopped)?
            .map_err(ClaimError::from)?;
        Ok(true)
    }

    /// Claims a name with a value of at most 16 KiB, which should identify the claimant.
    ///
    /// Repeating a claim is safe. If the future is dropped, the outcome is unknown.
    ///
    /// # Errors
    /// [`ClaimError`]. After `Unknown`, repeat the claim to learn the winner.
    pub async fn claim(
        &self,
        name: impl AsRef<[u8]>,
        value: impl Into<Vec<u8>>,
    ) -> Result<Claimed, ClaimFailure> {
        let (key, own) = (
            Key::new(&self.name, name.as_ref()).map_err(ClaimError::from)?,
            value.into(),
        );
        if let Some(rules) = self.mesh.rules_for(&key) {
            rules
                .judge_value(&key, None, &own)
                .map_err(ClaimError::Schema)?;
        }
        let (value, write) = self.decide(&key, &own).await?;
        let won = value == own;
        if let Some(write) = write {
            Box::pin(self.copy(&key, &value, write)).await;
            return Ok(Claimed { won, value });
        }
        // A win is confirmed only once backups and recoveries can find its key.
        match self.publish(&key, &value).await {
            Some(Ok(()) | Err(WriteError::Timeout { .. })) => {}
            Some(Err(error)) if won => {
                return Err(ClaimError::NotStored(error).into());
            }
            Some(Err(_)) => {}
            None => return Err(RequestError::Stopped),
        }
        Ok(Claimed { won, value })
    }

    /// Returns the decided value, with the write of its key if a voter has made it.
    async fn decide(
        &self,
        key: &Key,
        value: &[u8],
    ) -> Result<(Vec<u8>, Option<Dot>), ClaimFailure> {
        let mut published = PublishedValue::Unread;
        loop {
            let request = ClaimRequest::Claim(key.clone(), value.to_vec(), published);
            published = match self.mesh.ask_claims(request, self.timeout).await {
                Ok(ClaimDone::Decided(value)) => return Ok((value, None)),
                Ok(ClaimDone::Published(value, write)) => return Ok((value, Some(write))),
                Ok(ClaimDone::NeedsPublished | ClaimDone::Opened) => {
                    PublishedValue::Read(Box::pin(self.published(key)).await?)
                }
                Err(error @ RequestError::Refused(ClaimError::Damaged)) => {
                    return Box::pin(self.published(key))
                        .await
                        .ok()
                        .flatten()
                        .map(|value| (value, None))
                        .ok_or(error);
                }
                Err(error) => return Err(error),
            };
        }
    }

    /// Reads the key from its reachable replicas, without waiting for lost ones.
    async fn published(&self, key: &Key) -> Result<Option<Vec<u8>>, ClaimFailure> {
        let asked = key.clone();
        let level = self.mesh.call(move |node, _| match node.replication() {
            it if it.reaches_other(&asked) => Level::Any,
            it if it.reaches(&asked, Level::One) => Level::Local,
            _ => Level::One,
        });
        let level = level.await.ok_or(RequestError::Stopped)?;
        let options = Options {
            level,
            timeout: self.timeout,
        };
        match self
            .mesh
            .without_session()
            .read(key, CausalContext::new(), options)
            .await
        {
            Ok(found) => Ok(decided_value(&found.object).map(<[u8]>::to_vec)),
            Err(RequestError::Refused(ReadError::NotHere)) => Ok(None),
            Err(_) => Err(ClaimError::Unavailable.into()),
        }
    }

    /// Writes the decided value as an ordinary key, to a quorum of its replicas if it is reachable.
    async fn publish(&self, key: &Key, value: &[u8]) -> Option<Result<(), WriteError>> {
        let asked = key.clone();
        let has_quorum = self
            .mesh
            .call(move |node, _| node.replication().reaches(&asked, Level::Quorum));
        let level = if has_quorum.await? {
            Level::Quorum
        } else {
            Level::Any
        };
        let change = self.decision(key, value, level);
        Some(self.mesh.write_in_session(change).await?.map(drop))
    }

    /// Brings a key that a voter has written to this node. The claim waits for this only on a replica
    /// or a mirror, where a read would otherwise report the key as absent.
    async fn copy(&self, key: &Key, value: &[u8], write: Dot) {
        let (change, seen) = (
            self.decision(key, value, Level::Local),
            CausalContext::new(),
        );
        let (mesh, asked) = (&self.mesh, key.clone());
        let is_held = mesh.call(move |node, _| {
            let here = node.replication();
            here.is_whole(asked.position().partition()) || here.keeps(&asked)
        });
        let is_held = is_held.await == Some(true);
        let copied = mesh.request(|answer| NodeRequest::Write {
            change,
            seen,
            author: meshwork_sync::internals::Author::Admitted,
            answer,
        });
        if let Some(copied) = copied.await
            && is_held
        {
            drop(copied.await);
        }
        if let Some(session) = &self.mesh.session {
            session.note(key, &CausalContext::from_dots([write]));
        }
    }

    fn decision(&self, key: &Key, value: &[u8], level: Level) -> KeyChange {
        KeyChange {
            key: key.clone(),
            work: WorkFunction::decision(value.to_vec()).into(),
            expires: Expires::Never,
            level,
            timeout: self.timeout,
        }
    }
}
