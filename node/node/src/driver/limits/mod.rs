//! Limits on connections, requests and memory, for all API servers of a node together.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

mod capacity;
pub(crate) mod room;
pub(crate) mod shares;

use std::sync::Arc;
use std::time::Duration;

use capacity::Capacity;
pub(crate) use capacity::object_cache_bytes;
use meshwork_base::internals::tasks::spawn_blocking;
use meshwork_sync::QuotaKind;
pub(crate) use room::{FREE_BYTES, Room};
use shares::{PoolPermit, RefusePermit, SharedPool, SharedRate};
use tokio::sync::Semaphore;

/// An operation on a value panicked. This is a bug, and the log of the node has the details.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the value could not be processed: see the node's log")]
pub struct WorkFailed;

/// The limits of a node. All its API servers share them.
#[derive(Debug)]
pub struct Limits {
    pub connections: Arc<Semaphore>,
    /// Asks idle connections to close, because all permits are taken.
    pub crowded: tokio::sync::Notify,
    /// The requests of users from their arrival to their last byte. Each may occupy a connection.
    pub open: SharedPool,
    requests: SharedPool,
    /// Permits for requests that wait for others to end.
    waiting: Semaphore,
    pub streams: SharedPool,
    /// Maximum number of event streams.
    pub streams_max: usize,
    pub holds: SharedPool,
    pub sockets: SharedPool,
    /// Sockets that are only opened to tell a browser why it gets none.
    pub refusals: SharedPool,
    /// The documents that the sockets of `automerge-repo` have open.
    pub documents: SharedPool,
    /// The single queries of users, over all views.
    pub queries: SharedPool,
    /// The bytes of messages on topics.
    pub messages: SharedRate,
    /// The bytes of new jobs and sagas.
    pub(crate) jobs: SharedRate,
    /// One turn for each user to exceed a quota during a move.
    pub(crate) moves: SharedPool,
    /// One turn for each user to add to the state of the strong group.
    pub(crate) strong_turns: SharedPool,
    /// Memory for large request bodies and responses.
    pub room: Room,
    /// Permits for operations on documents, which occupy a thread for a while.
    editors: SharedPool,
}

impl Default for Limits {
    fn default() -> Self {
        let capacity = Capacity::of_machine();
        Self {
            connections: Arc::new(Semaphore::new(capacity.connections)),
            crowded: tokio::sync::Notify::new(),
            open: SharedPool::of_shares(QuotaKind::Requests, capacity.connections / 4),
            requests: SharedPool::new(
                QuotaKind::Requests,
                capacity.requests,
                capacity.requests / 8,
            ),
            waiting: Semaphore::new(capacity.waiting),
            streams: SharedPool::new(
                QuotaKind::Streams,
                capacity.streams,
                (capacity.streams / 8).min(256),
            ),
            streams_max: capacity.streams,
            holds: SharedPool::new(QuotaKind::Locks, HOLDS_MAX, HOLDS_MAX / 8),
            sockets: SharedPool::new(
                QuotaKind::Sockets,
                capacity.sockets,
                (capacity.sockets / 8).min(64),
            ),
            refusals: SharedPool::new(QuotaKind::Sockets, 64, 16),
            documents: SharedPool::of_shares(QuotaKind::Documents, 4_096),
            queries: SharedPool::of_shares(QuotaKind::Queries, 4),
            messages: SharedRate::new(QuotaKind::Messages, 512 << 10, Duration::from_secs(1)),
            jobs: SharedRate::new(QuotaKind::Jobs, 8 << 20, Duration::from_hours(24)),
            moves: SharedPool::of_shares(QuotaKind::Requests, 1),
            strong_turns: SharedPool::of_shares(QuotaKind::Requests, 1),
            room: Room::default(),
            editors: SharedPool::new(QuotaKind::Documents, EDITORS_MAX, EDITORS_MAX / 2),
        }
    }
}

impl Limits {
    /// Returns a permit to process a request. If none is available, the request waits for up to
    /// `patience`, unless too many requests are waiting already.
    pub async fn begin_request(
        &self,
        user: Option<&str>,
        patience: Duration,
    ) -> Result<PoolPermit, RefusePermit> {
        if let Ok(place) = self.requests.try_take(user) {
            return Ok(place);
        }
        let _waits = self.waiting.try_acquire().or(Err(RefusePermit::Full))?;
        Box::pin(self.requests.take_within(user, 1, patience)).await
    }

    /// Runs a long computation, such as building a document, on a thread outside of the async
    /// runtime. The number of concurrent computations is limited.
    pub async fn busy_work<T: Send + 'static>(
        &self,
        user: Option<&str>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, WorkFailed> {
        let permit = self.editors.take(user, 1).await;
        // The work continues if its client disconnects.
        let done = spawn_blocking(move || {
            let _permit = permit;
            work()
        })
        .await;
        done.map_err(|error| {
            tracing::error!(%error, "work on a value ended in a panic");
            WorkFailed
        })
    }
}

/// Maximum number of locks and leases that are held or waited for. Each occupies a connection, and
/// other requests need some as well.
pub const HOLDS_MAX: usize = 256;
/// Maximum number of documents that are built at the same time.
const EDITORS_MAX: usize = 4;
