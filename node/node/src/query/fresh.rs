//! Makes sure that an answer is as current as its client may expect.
//!
//! An answer contains all changes that the node has made or received before the query. With a
//! session, it also contains the versions that the client has seen on other nodes. The query waits
//! until the view has them, and is refused if this takes too long.
#![allow(clippy::missing_errors_doc, reason = "internal")]

use std::sync::Arc;
use std::time::Duration;

use meshwork_sync::{Cursor, MirrorState, Prefix, Replication, Right};
use tokio::sync::watch;
use tokio::time::Instant;

use super::answer::{RowSet, ViewAge};
use super::error::QueryError;
use super::local::{LocalView, ViewProgress, ViewStage, until};
use super::reader::ViewQuery;
use crate::keys::resume::is_stale_server;
use crate::mesh::Mesh;
use crate::mesh::session::SeenVersion;

/// The changes that an answer has to contain.
#[derive(Clone, Debug)]
pub enum Awaited {
    /// Those that the view has at present.
    None,
    /// All that this node has when it has these versions.
    Versions(Arc<[SeenVersion]>),
    /// All up to this place.
    Upto(Cursor),
}

/// The state of the node at the time of a query.
struct NodeState {
    awaited: Awaited,
    /// Whether the view has the awaited changes.
    is_current: bool,
    day_ms: u64,
    /// `None` if this node does not mirror the namespace any more.
    mirror: Option<MirrorState>,
    /// Whether this node may read the whole namespace.
    may_read: bool,
}

/// Pause before the node is asked again.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

impl LocalView {
    /// Answers a query as soon as the view has the awaited changes.
    pub async fn answer(
        self: &Arc<Self>,
        mesh: &Mesh,
        query: &Arc<ViewQuery>,
        mut awaited: Awaited,
    ) -> Result<RowSet, QueryError> {
        let deadline = Instant::now() + query.timeout;
        let mut progress = self.progress();
        loop {
            let cursor = self.following(&mut progress, deadline).await?;
            let node = self.look(mesh, cursor, awaited).await?;
            if node.is_current {
                let day_ms = i64::try_from(node.day_ms).unwrap_or(i64::MAX);
                if let Some(mut rows) = self.read(query, day_ms, deadline).await? {
                    let mirror = node.mirror.unwrap_or_default();
                    let is_cut_off = is_stale_server(mesh, &Prefix::whole(&self.namespace)).await;
                    rows.age = ViewAge {
                        node: mesh.id().to_string(),
                        missing: mirror.missing,
                        stale: mirror.outdated > 0 || is_cut_off,
                        ..rows.age
                    };
                    return Ok(rows);
                }
            }
            awaited = node.awaited;
            if Instant::now() >= deadline {
                let namespace = self.namespace.clone();
                return Err(QueryError::Behind { namespace });
            }
            // The disk of the node may have to write a change before the view learns of it.
            until(Instant::now() + LOOK_AGAIN, progress.changed()).await;
        }
    }

    /// Waits until the view follows the changes, and returns its place.
    async fn following(
        &self,
        progress: &mut watch::Receiver<ViewProgress>,
        deadline: Instant,
    ) -> Result<Cursor, QueryError> {
        loop {
            let stage = progress.borrow_and_update().stage.clone();
            let namespace = self.namespace.clone();
            let filling = match stage {
                ViewStage::Following { cursor } => return Ok(cursor),
                ViewStage::Stalled { reason } => {
                    return Err(QueryError::Stalled { namespace, reason });
                }
                ViewStage::Ended => return Err(QueryError::Disconnected),
                ViewStage::Filling { keys } => QueryError::Filling { namespace, keys },
            };
            if until(deadline, progress.changed()).await.is_none() {
                return Err(filling);
            }
        }
    }

    /// Asks the node whether the view has the awaited changes at this cursor.
    async fn look(
        &self,
        mesh: &Mesh,
        cursor: Cursor,
        awaited: Awaited,
    ) -> Result<NodeState, QueryError> {
        let keys = Prefix::whole(&self.namespace);
        let known = self.known_mirror();
        let look = mesh.call(move |node, _| {
            let may_read = node.own_grants().is_none_or(|grants| {
                let mut grants = grants.iter();
                grants.any(|grant| grant.allows(Right::Read, Some(&keys)))
            });
            let replication = node.replication_mut();
            let awaited = awaited.settled(replication);
            NodeState {
                is_current: awaited.are_in(&keys, cursor, replication),
                awaited,
                day_ms: replication.day_ms(),
                mirror: known.or_else(|| replication.mirror_state(&keys.namespace)),
                may_read,
            }
        });
        let node = look.await.ok_or(QueryError::Stopped)?;
        if !node.may_read {
            let namespace = self.namespace.clone();
            return Err(QueryError::NotAllowed { namespace });
        }
        let mirror = node.mirror.ok_or(QueryError::Disconnected)?;
        if known.is_none() {
            self.note_mirror(mirror);
        }
        Ok(node)
    }
}

impl Awaited {
    /// Once the node has the versions that a client has seen, the view has to reach the present end
    /// of the order of changes.
    fn settled(self, replication: &mut Replication) -> Self {
        match self {
            Self::Versions(seen) => {
                let mut versions = seen.iter();
                match versions.all(|seen| replication.has_writes(seen.key, &seen.version)) {
                    true => Self::Upto(replication.last_change()),
                    false => Self::Versions(seen),
                }
            }
            Self::None | Self::Upto(_) => self,
        }
    }

    /// Whether a view with this cursor has the changes.
    fn are_in(&self, keys: &Prefix, cursor: Cursor, replication: &Replication) -> bool {
        match self {
            Self::None => true,
            Self::Versions(_) => false,
            // If no later change is known, the changes up to this place are those of other
            // namespaces.
            Self::Upto(place) => {
                cursor.has_reached(place)
                    || replication
                        .changed_since(keys, cursor)
                        .is_ok_and(|since| since.keys.is_empty() && since.upto.has_reached(place))
            }
        }
    }
}
