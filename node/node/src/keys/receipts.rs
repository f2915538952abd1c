//! The delivery status of writes on this node, and the locations of a key.

use std::time::Duration;

use meshwork_sync::internals::{SecondCopy, has_second_copy};
use meshwork_sync::{Key, Located, Prefix, ReadError, Undelivered};
use tokio::time::{Instant, sleep};

use crate::driver::NodeRequest;
use crate::driver::command::CopyVersions;
use crate::mesh::{Mesh, RequestError};

/// Some writes have not reached a quorum of their replicas yet.
///
/// They are stored on this node, which delivers them as soon as it reaches other members.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SyncError {
    /// These writes still wait for other replicas.
    #[error("{} keys and {} partitions have yet to reach a quorum of their replicas", .0.keys, .0.partitions)]
    Waiting(Undelivered),
    /// This node has not reached any member since it joined.
    #[error("this node has not reached another member since it joined")]
    Alone,
    /// All keys have arrived, but the content of this number of files has not.
    #[error("the content of {0} files has yet to be copied to other members")]
    Files(usize),
}

/// Pause between two checks, which doubles up to the maximum.
const LOOK_EVERY: Duration = Duration::from_millis(20);
const LOOK_EVERY_MAX: Duration = Duration::from_millis(500);

impl Mesh {
    /// Checks whether every write on this node has reached a quorum of its replicas.
    ///
    /// # Errors
    /// [`SyncError::Waiting`] with the writes that have not, or [`SyncError::Alone`].
    pub async fn is_synced(&self) -> Result<(), RequestError<SyncError>> {
        self.is_synced_under(None).await
    }

    async fn is_synced_under(&self, prefix: Option<Prefix>) -> Result<(), RequestError<SyncError>> {
        let files = self.undelivered_files(prefix.as_ref()).await;
        let undelivered = self.call(move |node, _| node.undelivered(prefix.as_ref()));
        match undelivered.await.ok_or(RequestError::Stopped)? {
            Some(undelivered) if undelivered.is_empty() && files > 0 => {
                Err(SyncError::Files(files).into())
            }
            Some(undelivered) if undelivered.is_empty() => Ok(()),
            Some(undelivered) => Err(SyncError::Waiting(undelivered).into()),
            None => Err(SyncError::Alone.into()),
        }
    }

    /// Contents have no names, so they count only without a prefix, or while their references are owed.
    async fn undelivered_files(&self, prefix: Option<&Prefix>) -> usize {
        let Some(contents) = &self.running.contents else {
            return 0;
        };
        match contents.owed().count(prefix) {
            0 if prefix.is_none() => contents.undelivered().await,
            owed => owed,
        }
    }

    /// Waits until every write on this node has reached a quorum of its replicas, for example
    /// before a phone sleeps.
    ///
    /// In a mesh with a single [server](crate::Builder::server), it does not wait for sleeping
    /// replicas once the server has the writes. It also waits until a server has the content of
    /// each file, or any other member in a mesh without servers.
    ///
    /// # Errors
    /// The same as for [`is_synced`](Self::is_synced), if `patience` ends first. The writes are
    /// still delivered later.
    pub async fn synced(&self, patience: Duration) -> Result<(), RequestError<SyncError>> {
        self.synced_under(None, patience).await
    }

    /// The same as [`synced`](Self::synced), but only for keys under a prefix.
    ///
    /// A partition that has to be synced as a whole counts in any case, because it may contain such
    /// keys.
    ///
    /// # Errors
    /// The same as for [`synced`](Self::synced).
    pub async fn synced_under(
        &self,
        prefix: Option<Prefix>,
        patience: Duration,
    ) -> Result<(), RequestError<SyncError>> {
        let (until, mut pause) = (Instant::now() + patience, LOOK_EVERY);
        let carried = prefix.clone();
        self.call(move |node, _| node.replication_mut().adopt_carried(carried.as_ref()))
            .await;
        loop {
            let asked = prefix.clone();
            let arrived = self.call(move |node, _| node.has_arrived(asked.as_ref()));
            if arrived.await.ok_or(RequestError::Stopped)?
                && self.undelivered_files(prefix.as_ref()).await == 0
            {
                return Ok(());
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return self.is_synced_under(prefix).await;
            }
            sleep(pause.min(left)).await;
            pause = (pause * 2).min(LOOK_EVERY_MAX);
        }
    }

    /// Asks the replicas of a key which versions they have.
    ///
    /// # Errors
    /// [`ReadError`]. A strong key has no such replicas: it is on every voter of the strong group.
    pub async fn locate(
        &self,
        key: &Key,
        timeout: Duration,
    ) -> Result<Located, RequestError<ReadError>> {
        Ok(locate_versions(self, key, timeout).await?.0)
    }
}

/// Waits briefly until another replica has confirmed the latest writes to a key, or to all keys.
/// Keys without another replica count as confirmed. Returns `None` if the node has stopped.
pub async fn await_second_copy(mesh: &Mesh, key: Option<&Key>) -> Option<bool> {
    let (mut wait, begun) = (SecondCopy::of(key), Instant::now());
    loop {
        let found;
        (found, wait) = mesh
            .call(move |node, _| (has_second_copy(node.replication(), &mut wait), wait))
            .await?;
        if found.is_some() || begun.elapsed() >= SecondCopy::PATIENCE {
            return Some(found == Some(true));
        }
        sleep(Duration::from_millis(1).max(begun.elapsed() / 8)).await;
    }
}

/// Does the same as [`Mesh::locate`], and also returns the version of each copy.
///
/// # Errors
/// [`ReadError`].
pub async fn locate_versions(
    mesh: &Mesh,
    key: &Key,
    timeout: Duration,
) -> Result<(Located, CopyVersions), RequestError<ReadError>> {
    let located = mesh.ask_patiently(timeout, |timeout, answer| NodeRequest::Locate {
        key: key.clone(),
        timeout,
        answer,
    });
    Ok(located.await.ok_or(RequestError::Stopped)??)
}
