//! Handles for strong keys.

use std::time::Duration;

use futures::future::BoxFuture;
use meshwork_sync::{InvalidKey, Key, Prefix};

use super::lease::Lease;
use super::records::{change_if, committed};
use super::watch::{StrongWatch, revision};
use super::{
    Branch, Condition, Finding, Found, KeyOp, Outcome, Owner, Query, Refusal, Request, Revision,
    SessionId, StrongDone, StrongError, StrongRequest, Transaction,
};
use crate::driver::NodeRequest;
use crate::mesh::{Mesh, RequestError};

/// The strong keys of one namespace, with linearizable reads and writes.
///
/// Every read sees the latest write, on all nodes. Each request needs a majority of the voters.
/// While none is reachable, requests fail after 5 s, or the time set with [`within`](Self::within),
/// and the error says whether anything may have changed. Keys of a [`Namespace`](crate::Namespace)
/// can be read and written without a network instead.
///
/// A value may have 256 KiB. [`create`](Self::create) makes the namespace a strong one before its
/// first use.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let bank = mesh.strong("bank")?;
/// bank.create().await?;
/// bank.put("alice", "100").await?;
/// assert!(bank.compare_and_set("alice", Some(b"100"), "70").await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct StrongNamespace {
    pub(crate) mesh: Mesh,
    name: String,
    pub(super) timeout: Duration,
}

/// The error of a request to the strong group.
pub type StrongFailure = RequestError<StrongError>;

/// A request for one strong key failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StrongKeyError {
    /// The name of the key is invalid. Nothing was sent.
    #[error(transparent)]
    Key(#[from] InvalidKey),
    /// The strong group refused the request or could not be reached.
    #[error(transparent)]
    Request(#[from] StrongFailure),
}

/// The default timeout of a request to the strong group: 5 s of silence. The request continues
/// while a slow link to the leader delivers.
///
/// The group replaces a lost leader within about two election timeouts of 1 s, so that a request
/// survives this.
pub const STRONG_TIMEOUT: Duration = meshwork_sync::Silence::DEFAULT;

impl Mesh {
    /// Returns a handle to the strong keys of a namespace.
    ///
    /// This sends no request. A new namespace needs [`StrongNamespace::create`] before its first
    /// use.
    ///
    /// # Errors
    /// [`InvalidKey`] if the name breaks the rules for namespaces.
    pub fn strong(&self, namespace: &str) -> Result<StrongNamespace, InvalidKey> {
        Key::new(namespace, b"-")?;
        Ok(StrongNamespace {
            mesh: self.clone(),
            name: namespace.to_owned(),
            timeout: STRONG_TIMEOUT,
        })
    }

    /// Returns the strong keys of a namespace that is reserved for Meshwork itself.
    pub(crate) fn own_strong(&self, namespace: &'static str) -> StrongNamespace {
        StrongNamespace {
            mesh: self.clone(),
            name: namespace.to_owned(),
            timeout: STRONG_TIMEOUT,
        }
    }

    /// Sends a request to the strong group and waits for the answer.
    ///
    /// All other strong methods use it. The request continues if the future is dropped.
    ///
    /// # Errors
    /// [`StrongError`] says whether anything may have changed.
    pub async fn ask_strong(
        &self,
        request: StrongRequest,
        timeout: Duration,
    ) -> Result<StrongDone, StrongFailure> {
        self.ask_strong_boxed(request, timeout).await
    }

    /// The box keeps the many callers from compiling the request again.
    fn ask_strong_boxed(
        &self,
        request: StrongRequest,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<StrongDone, StrongFailure>> {
        Box::pin(self.ask_judged(request, timeout))
    }

    pub(super) async fn send_strong(
        &self,
        request: StrongRequest,
        timeout: Duration,
    ) -> Result<StrongDone, StrongFailure> {
        if let StrongRequest::Do(change) | StrongRequest::In(_, change) = &request {
            change.check_size().map_err(StrongError::Refused)?;
        }
        self.check_ordinary(&request, timeout).await?;
        let ask = |timeout, answer| NodeRequest::Strong {
            request: request.clone(),
            timeout,
            answer,
        };
        let answer = self.ask_patiently(timeout, ask).await;
        match answer.ok_or(RequestError::Stopped)? {
            Ok(done) => {
                self.confirm_deletion(&request, timeout).await;
                Ok(done)
            }
            Err(error) => Err(self.explain_ordinary(error).await.into()),
        }
    }

    /// The group keeps deleted values in its answers until the next change confirms these. A node
    /// with a full disk therefore sends an empty change.
    async fn confirm_deletion(&self, request: &StrongRequest, timeout: Duration) {
        let is_deletion = |op: &KeyOp| matches!(op, KeyOp::Delete { key } if !meshwork_sync::is_own(key.namespace()));
        if let StrongRequest::Do(Request::Transact(change)) = request
            && change.then.iter().any(is_deletion)
            && crate::mesh::serving::store_failure(self).await.is_some()
        {
            let ask = |timeout, answer| NodeRequest::Strong {
                request: StrongRequest::Do(Request::Transact(Transaction::default())),
                timeout,
                answer,
            };
            drop(Box::pin(self.ask_patiently(timeout, ask)).await);
        }
    }

    /// Reads the state of the strong group at a moment after the call.
    #[doc(hidden)]
    pub async fn find_strong(
        &self,
        query: Query,
        timeout: Duration,
    ) -> Result<Finding, StrongFailure> {
        let done = self.ask_strong(StrongRequest::Read(query), timeout).await?;
        Ok(done.finding()?)
    }

    /// Makes a change exactly once, in a session if there is one.
    #[doc(hidden)]
    pub async fn act_strong(
        &self,
        session: Option<SessionId>,
        request: Request,
        timeout: Duration,
    ) -> Result<Outcome, StrongFailure> {
        let request = match session {
            Some(session) => StrongRequest::In(session, request),
            None => StrongRequest::Do(request),
        };
        Ok(self.ask_strong(request, timeout).await?.outcome()?)
    }
}

impl StrongNamespace {
    /// Sets the timeout of each request, 5 s by default.
    #[must_use]
    pub const fn within(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Makes the namespace a strong one, for good.
    ///
    /// Returns whether it was new.
    ///
    /// # Errors
    /// [`StrongFailure`], with [`Refusal::Ordinary`] if this node or a member that it can reach
    /// holds ordinary keys in the namespace. They would become unreadable.
    pub async fn create(&self) -> Result<bool, StrongFailure> {
        let namespace = self.name.clone();
        let Outcome::Created { new } = self.act(Request::Create { namespace }).await? else {
            return Err(unexpected());
        };
        Ok(new)
    }

    /// Reads a key.
    ///
    /// Returns its value and the revision of its last change, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`StrongKeyError`] if the name is invalid, the namespace is not a strong one, or no majority
    /// answers in time.
    pub async fn get(&self, name: &str) -> Result<Option<Found>, StrongKeyError> {
        let keys = vec![self.key(name)?];
        let Finding::Got { mut found, .. } = self.find(Query::Get(keys)).await? else {
            return Err(unexpected().into());
        };
        Ok(found.pop().flatten())
    }

    /// Lists the keys under a prefix with their values, in the order of their names.
    ///
    /// A page shows the state at one revision and has up to 1,000 keys or half a MiB. Pass the last
    /// key of a page as `after` to get the next one. An empty page is the end.
    ///
    /// # Errors
    /// [`StrongFailure`] if the namespace is not a strong one or no majority answers in time.
    pub async fn list(
        &self,
        prefix: &str,
        after: Option<&Key>,
    ) -> Result<(Revision, Vec<(Key, Found)>), StrongFailure> {
        let query = Query::List {
            prefix: self.prefix(prefix),
            after: after.cloned(),
            max: u32::MAX,
        };
        let Finding::Listed { revision, keys } = self.find(query).await? else {
            return Err(unexpected());
        };
        Ok((revision, keys))
    }

    /// Reports all changes from now on to keys whose names begin with `prefix`, until the watch is
    /// dropped.
    ///
    /// # Errors
    /// [`StrongFailure`] if no majority answers in time. Once the watch has begun, it waits for the
    /// group instead.
    pub async fn watch(&self, prefix: &str) -> Result<StrongWatch, StrongFailure> {
        let now = revision(&self.mesh, self.timeout).await?;
        Ok(self.watch_after(prefix, now))
    }

    /// Reports all changes after a revision, such as that of a [list](Self::list) or of the last
    /// event of another watch.
    #[must_use]
    pub fn watch_after(&self, prefix: &str, revision: Revision) -> StrongWatch {
        StrongWatch::new(self.mesh.clone(), self.prefix(prefix), revision)
    }

    /// Writes a key.
    ///
    /// Returns the revision of the change.
    ///
    /// # Errors
    /// [`StrongKeyError`]. After [`StrongError::Unknown`] the key may have been written, so read it
    /// before you try again.
    pub async fn put(
        &self,
        name: &str,
        value: impl Into<Vec<u8>>,
    ) -> Result<Revision, StrongKeyError> {
        let put = put(self.key(name)?, value.into());
        let (revision, _) = self.then(vec![], put).await?;
        Ok(revision)
    }

    /// Writes a key that is deleted when the lease ends.
    ///
    /// Returns the revision of the change. A later write without the lease detaches the key, which
    /// then survives the end of the lease.
    ///
    /// # Errors
    /// [`StrongKeyError`], with [`Refusal::SessionExpired`] if the lease has ended.
    pub async fn put_leased(
        &self,
        lease: &Lease,
        name: &str,
        value: impl Into<Vec<u8>>,
    ) -> Result<Revision, StrongKeyError> {
        let put = KeyOp::Put {
            key: self.key(name)?,
            value: value.into(),
            owner: Owner::Session,
        };
        let request = Request::Transact(only(put));
        let outcome = lease.act(request, self.timeout).await?;
        let Outcome::Done { revision, .. } = outcome else {
            return Err(unexpected().into());
        };
        Ok(revision)
    }

    /// Deletes a key.
    ///
    /// Returns the revision of the change.
    ///
    /// # Errors
    /// [`StrongKeyError`]. After [`StrongError::Unknown`] the key may have been deleted, so read it
    /// before you try again.
    pub async fn delete(&self, name: &str) -> Result<Revision, StrongKeyError> {
        let key = self.key(name)?;
        let (revision, _) = self.then(vec![], KeyOp::Delete { key }).await?;
        Ok(revision)
    }

    /// Writes a key only if it has the expected value, or does not exist if `expected` is `None`.
    ///
    /// Returns whether it was written.
    ///
    /// # Errors
    /// [`StrongKeyError`]. After [`StrongError::Unknown`] the key may have been written, so read it
    /// before you try again.
    pub async fn compare_and_set(
        &self,
        name: &str,
        expected: Option<&[u8]>,
        value: impl Into<Vec<u8>>,
    ) -> Result<bool, StrongKeyError> {
        let key = self.key(name)?;
        let holds = Condition::Value {
            key: key.clone(),
            value: expected.map(<[u8]>::to_vec),
        };
        let (_, branch) = self.then(vec![holds], put(key, value.into())).await?;
        Ok(branch == Branch::Then)
    }

    /// Runs an atomic transaction of up to 128 conditions and operations, with up to 512 KiB of
    /// values.
    ///
    /// It sees the state at one revision, and its keys may belong to several strong namespaces.
    ///
    /// # Errors
    /// [`StrongFailure`]. After [`StrongError::Unknown`] the transaction may have been applied.
    pub async fn transact(&self, transaction: Transaction) -> Result<Outcome, StrongFailure> {
        self.act(Request::Transact(transaction)).await
    }

    pub(super) fn key(&self, name: &str) -> Result<Key, InvalidKey> {
        Key::new(&self.name, name.as_bytes())
    }

    pub(super) fn prefix(&self, name: &str) -> Prefix {
        Prefix {
            namespace: self.name.clone(),
            name: name.as_bytes().to_vec(),
        }
    }

    pub(crate) async fn find(&self, query: Query) -> Result<Finding, StrongFailure> {
        self.mesh.find_strong(query, self.timeout).await
    }

    async fn then(
        &self,
        conditions: Vec<Condition>,
        then: KeyOp,
    ) -> Result<(Revision, Branch), StrongFailure> {
        let transaction = change_if(conditions, vec![then]);
        let (branch, revision, _) = committed(self.transact(transaction).await?)?;
        Ok((revision, branch))
    }

    async fn act(&self, request: Request) -> Result<Outcome, StrongFailure> {
        self.mesh.act_strong(None, request, self.timeout).await
    }
}

fn only(op: KeyOp) -> Transaction {
    Transaction {
        then: vec![op],
        ..Transaction::default()
    }
}

fn put(key: Key, value: Vec<u8>) -> KeyOp {
    KeyOp::Put {
        key,
        value,
        owner: Owner::Nobody,
    }
}

/// The error for an answer of the wrong type. It is the leader's fault, and leaves open whether the
/// request was applied.
pub(crate) const fn unexpected() -> StrongFailure {
    RequestError::Refused(StrongError::Unknown)
}

/// Returns whether the request failed because another session holds the lock.
pub(super) fn is_held(error: &StrongFailure) -> bool {
    matches!(
        error,
        RequestError::Refused(StrongError::Refused(Refusal::Held { .. }))
    )
}
