//! A client with the handle of a node in the same process.

use std::cell::RefCell;
use std::fmt::Display;
use std::time::Duration;

use meshwork_crdt::{CausalContext, Dot, Object, Op};
use meshwork_node::{Mesh, Options, RequestError};
use meshwork_sync::{Key, ReadError, StoreFailure, WriteError};

use super::{Client, Failure};

/// The environment of a client's node: the simulator with its virtual time, or a real process with
/// the time of tokio.
pub trait Host {
    /// The node, or `None` while it is down. A request in progress continues on the node that
    /// received it.
    fn mesh(&self) -> Option<Mesh>;

    /// The writes of a deleted key that replicas had seen when they collected its tombstone, if
    /// this is known.
    fn forgotten(&self, _: &Key) -> Option<CausalContext> {
        None
    }

    /// Waits for a while.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;

    /// The time since the run began.
    fn now(&self) -> Duration;
}

/// A client of a node in this process. The node may be down for a while.
#[derive(Debug)]
pub struct MeshClient<H> {
    host: H,
    /// The token of the client's session, which the client also presents to the node after a
    /// restart.
    session: RefCell<Option<String>>,
}

impl<H: Host> MeshClient<H> {
    /// Creates a client of the node that runs on `host`.
    pub const fn new(host: H) -> Self {
        let session = RefCell::new(None);
        Self { host, session }
    }

    fn mesh(&self) -> Result<Mesh, Failure> {
        let mesh = self.host.mesh();
        let mesh = mesh.ok_or_else(|| Failure::Refused("the node is down".into()))?;
        let session = self.session.borrow();
        let carried = session.as_ref().map(|token| mesh.with_session(token));
        Ok(carried
            .and_then(Result::ok)
            .unwrap_or_else(|| mesh.with_new_session()))
    }
}

impl<H: Host> Client for MeshClient<H> {
    async fn write(&self, key: &Key, op: Op, options: Options) -> Result<Option<Dot>, Failure> {
        let mesh = self.mesh()?;
        let written = mesh.write(key, op, options).await;
        self.session.replace(Some(mesh.session()));
        written
            .map(|written| Some(written.dot))
            .map_err(|error| match error {
                RequestError::Stopped | RequestError::Group(_) => unknown(error),
                RequestError::Refused(error) => failed(error),
                _ => unknown(error),
            })
    }

    async fn object(&self, key: &Key, options: Options) -> Result<Object, Failure> {
        let mesh = self.mesh()?;
        let found = mesh.read(key, CausalContext::default(), options).await;
        // The session has seen data that was only on a lost disk, so a new session begins.
        let is_lost = matches!(found, Err(RequestError::Refused(ReadError::Behind)));
        let session = (!is_lost).then(|| mesh.session());
        self.session.replace(session);
        found.map(|found| found.object).map_err(unknown)
    }

    fn forgotten(&self, key: &Key) -> Option<CausalContext> {
        self.host.forgotten(key)
    }

    async fn sleep(&self, time: Duration) {
        self.host.sleep(time).await;
    }

    fn now(&self) -> Duration {
        self.host.now()
    }
}

fn failed(error: WriteError) -> Failure {
    match error {
        WriteError::Timeout { .. } => Failure::Kept(error.to_string()),
        WriteError::Store(StoreFailure::Late) | WriteError::Unknown { .. } => unknown(error),
        WriteError::Store(
            StoreFailure::Full | StoreFailure::Stalled | StoreFailure::Broken { .. },
        )
        | WriteError::Apply(_)
        | WriteError::ValueTooLarge { .. }
        | WriteError::ObjectTooLarge { .. }
        | WriteError::VersionTooLarge
        | WriteError::NeedsUpgrade
        | WriteError::Busy
        | WriteError::OutboxFull { .. }
        | WriteError::Unavailable { .. }
        | WriteError::NotHere
        | WriteError::Leaving
        | WriteError::Strong { .. }
        | WriteError::Reserved { .. }
        | WriteError::WrittenOnce
        | WriteError::Claims { .. }
        | WriteError::Erased { .. }
        | WriteError::Schema(_)
        | WriteError::Lasting { .. }
        | WriteError::NoClock
        | WriteError::NotAllowed { .. }
        | WriteError::Damaged => Failure::Refused(error.to_string()),
        // These are errors that a later release adds.
        WriteError::Store(_) | _ => unknown(error),
    }
}

fn unknown(error: impl Display) -> Failure {
    Failure::Unknown(error.to_string())
}
