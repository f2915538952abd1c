//! The driver of a real node: one task that owns the core and carries out its outputs.

pub(crate) mod admit;
pub(crate) mod background;
pub(crate) mod changes;
pub(crate) mod command;
pub(crate) mod copies;
pub(crate) mod dispatcher;
mod doubt;
mod ended;
pub(crate) mod extensions;
mod folder_marker;
pub(crate) mod followers;
pub(crate) mod leaving;
pub(crate) mod lifetimes;
pub(crate) mod limits;
mod links;
pub(crate) mod listeners;
pub(crate) mod node_span;
mod read_ahead;
pub(crate) mod removing;
pub(crate) mod request_spans;
mod run;
pub(crate) mod schemas;
pub(crate) mod ticket_tokens;
pub(crate) mod unsettled;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub use admit::InviteError;
pub(crate) use admit::WantedInvite;
pub(crate) use background::BackgroundWork;
pub(crate) use command::{Command, DriverCommand, NodeCall, NodeRequest, OpenedSession};
pub(crate) use copies::Copies;
pub(crate) use doubt::sponsors;
pub use ended::Ended;
pub(crate) use followers::{Follower, Since, WatchCoverage};
use meshwork_crdt::{ActorSeed, Merges, ReplicaId};
use meshwork_membership::NodeId;
use meshwork_net::Net;
use meshwork_store::encryption::DataFiles;
pub(crate) use read_ahead::TimedStore;
pub(crate) use removing::Removal;
pub use removing::RemoveError;
pub(crate) use run::{Driver, Parts, mark_out};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::driver::extensions::Extensions;
use crate::driver::limits::Limits;
use crate::driver::unsettled::UnsettledReferences;
use crate::spans::SpanSink;
use crate::transfer::Contents;

/// The state that all handles of a running node share.
#[derive(Debug)]
#[allow(missing_docs, reason = "internal")]
pub struct Running {
    pub id: NodeId,
    pub mesh_name: String,
    pub is_ephemeral: bool,
    /// The data folder, or `None` in a simulated mesh.
    pub files: Option<DataFiles>,
    /// A key that is the same for all members of a mesh, and that only they know.
    pub mesh_key: [u8; 32],
    pub merges: Merges,
    /// The replica id of new writes, which changes after a rollback.
    pub writer: watch::Sender<ReplicaId>,
    /// The next unused number in a simulated mesh.
    pub next_session: AtomicU64,
    /// The last id from `Mesh::ids`, or 0.
    pub last_id: AtomicU64,
    /// This node's copies of ordinary keys.
    pub copies: Copies,
    /// The network, or `None` in a simulated mesh.
    pub net: Option<Net>,
    /// The content of files, or `None` in a simulated mesh.
    pub contents: Option<Contents>,
    pub unsettled: UnsettledReferences,
    pub ended_lifetimes: lifetimes::EndedLifetimes,
    pub schemas: schemas::SchemaFeed,
    pub limits: Limits,
    pub extensions: Extensions,
    /// The exporter of traces, if one is configured.
    pub spans: Option<SpanSink>,
    pub span: node_span::NodeSpan,
    pub background: BackgroundWork,
    pub stop: CancellationToken,
    pub ended: watch::Receiver<Option<Ended>>,
}

impl Running {
    pub(crate) fn replica(&self) -> ReplicaId {
        *self.writer.borrow()
    }

    fn note_rollback(&self, writer: ReplicaId) {
        tracing::warn!(%writer, "this node was rolled back or cloned: it keeps its writes, takes a new replica id, and catches up");
        self.writer.send_replace(writer);
        self.warn_of_ids();
    }

    pub(crate) fn warn_of_ids(&self) {
        if let last_id @ 1.. = self.last_id.swap(0, Ordering::Relaxed) {
            tracing::warn!(
                last_id,
                "unique ids that this node has created since it was resumed from a snapshot may repeat: check their uses for duplicates"
            );
        }
    }

    pub(crate) fn folder(&self) -> Option<&Path> {
        Some(&self.files.as_ref()?.folder)
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.files
            .as_ref()
            .is_some_and(|files| files.cipher.is_some())
    }

    /// Draws each number from the system, because a snapshot of the memory also copies a counter.
    pub(crate) fn unused_number(&self) -> u64 {
        match self
            .net
            .as_ref()
            .map(|_| meshwork_base::admission::random())
        {
            Some(Ok(bytes)) => u64::from_le_bytes(*bytes),
            Some(Err(_)) | None => self.next_session.fetch_add(1, Ordering::Relaxed),
        }
    }

    /// Returns a name that no node has used or will use.
    pub(crate) fn unused_name(&self) -> String {
        format!("{}{:016x}", self.replica(), self.unused_number())
    }

    /// Returns the actor for a newly opened document.
    pub(crate) fn next_actor(&self) -> ActorSeed {
        ActorSeed::new(self.replica(), self.unused_number())
    }
}

/// The state that the driver and all handles share.
pub(crate) type SharedRunning = Arc<Running>;

/// Answers a command. The caller may have gone.
pub fn reply<T>(answer: oneshot::Sender<T>, value: T) {
    if answer.send(value).is_err() {
        tracing::trace!("the caller of a command did not wait for the answer");
    }
}
