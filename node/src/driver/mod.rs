//! The driver of a real node: one task that owns the core and carries out its outputs.

mod admit;
mod background;
mod command;
mod copies;
mod dispatcher;
mod doubt;
mod ended;
mod folder_marker;
mod followers;
mod leaving;
mod read_ahead;
mod removing;
mod request_spans;
mod run;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meshwork_crdt::{ActorSeed, Merges, ReplicaId};
use meshwork_membership::NodeId;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

pub use admit::InviteError;
pub(crate) use admit::WantedInvite;
pub(crate) use background::BackgroundWork;
pub(crate) use command::{Command, DriverCommand, NodeCall, NodeRequest, OpenedSession};
pub(crate) use copies::Copies;
pub(crate) use doubt::sponsors;
pub use ended::Ended;
pub(crate) use followers::{Follower, Since};
pub(crate) use read_ahead::TimedStore;
pub(crate) use removing::Removal;
pub use removing::RemoveError;
pub(crate) use run::{Driver, Parts, mark_out};
#[cfg(feature = "sim")]
pub(crate) use {dispatcher::Dispatcher, leaving::Leaving};

use crate::extensions::Extensions;
use crate::limits::Limits;
use crate::net::Net;
use crate::spans::SpanSink;
use crate::transfer::Contents;
use crate::unsettled::UnsettledReferences;

/// The state that all handles of a running node share.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) id: NodeId,
    pub(crate) mesh_name: String,
    pub(crate) is_ephemeral: bool,
    /// The data folder, or `None` in a simulated mesh.
    pub(crate) folder: Option<PathBuf>,
    /// A key that is the same for all members of a mesh, and that only they know.
    pub(crate) mesh_key: [u8; 32],
    pub(crate) merges: Merges,
    pub(crate) replica: ReplicaId,
    /// The number of the next editing session. It begins at a random number in each process, so
    /// that no two sessions share an actor.
    pub(crate) next_session: AtomicU64,
    /// This node's copies of ordinary keys.
    pub(crate) copies: Copies,
    /// The network, or `None` in a simulated mesh.
    pub(crate) net: Option<Net>,
    /// The content of files, or `None` in a simulated mesh.
    pub(crate) contents: Option<Contents>,
    pub(crate) unsettled: UnsettledReferences,
    pub(crate) limits: Limits,
    pub(crate) extensions: Extensions,
    /// The exporter of traces, if one is configured.
    pub(crate) spans: Option<SpanSink>,
    pub(crate) background: BackgroundWork,
    pub(crate) stop: CancellationToken,
    pub(crate) ended: watch::Receiver<Option<Ended>>,
}

impl Running {
    /// Returns a name that no node has used or will use.
    pub(crate) fn unused_name(&self) -> String {
        let number = self.next_session.fetch_add(1, Ordering::Relaxed);
        format!("{}{number:016x}", self.replica)
    }

    /// Returns the actor for a newly opened document.
    pub(crate) fn next_actor(&self) -> ActorSeed {
        ActorSeed::new(
            self.replica,
            self.next_session.fetch_add(1, Ordering::Relaxed),
        )
    }
}

/// The state that the driver and all handles share.
pub(crate) type SharedRunning = Arc<Running>;

/// Answers a command. The caller may have gone.
pub(crate) fn reply<T>(answer: oneshot::Sender<T>, value: T) {
    if answer.send(value).is_err() {
        tracing::trace!("the caller of a command did not wait for the answer");
    }
}
