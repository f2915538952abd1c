//! Backup, restore and reset of the strong group.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::{oneshot, watch};

use super::handle::{StrongFailure, unexpected};
use super::restores::STEP_TIMEOUT;
use super::{
    BACKUP_BYTES_MAX, Finding, Outcome, PART_BYTES, Query, Request, ResetStrong, ResumeStrong,
    Revision, SessionId, StrongDone, StrongError, StrongRequest,
};
use crate::mesh::{Mesh, RequestError};

/// A backup of the strong group that is being downloaded.
///
/// It contains one state of the group: all namespaces, sequences and keys that belong to no
/// session, the revision and the last fencing token. It contains no sessions and no locks.
///
/// The leader holds one backup at a time in memory, and drops it if no part is requested for 10 s.
#[derive(Debug)]
pub struct StrongBackup {
    mesh: Mesh,
    backup: u64,
    bytes: u64,
    fetched: u64,
    next: u32,
    /// The answers for the parts from `next` on.
    requested: VecDeque<oneshot::Receiver<Result<StrongDone, StrongError>>>,
}

/// A backup that is being uploaded into an empty strong group.
///
/// Dropping it before [`finish`](Self::finish) cancels the restore, which then has changed nothing.
#[derive(Debug)]
pub struct StrongRestore {
    mesh: Mesh,
    session: SessionId,
    /// Keeps the session alive.
    _lost: watch::Receiver<bool>,
    bytes: u64,
}

/// A backup could not be downloaded completely.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FetchBackup {
    /// The node that held the backup is no longer the leader, or waited too long for a request.
    /// Start the backup again.
    #[error("the leader no longer has the backup: start it again")]
    Gone,
    /// The strong group refused the request or could not be reached.
    #[error(transparent)]
    Request(#[from] StrongFailure),
}

/// Number of requested parts. They fill the window of one stream.
const PARTS_AHEAD: usize = 8;

/// How long a restore stays open after its node is lost.
const RESTORE_TTL: Duration = Duration::from_secs(30);

impl Mesh {
    /// Starts a backup of the strong group, which contains a state from a moment during this call.
    ///
    /// # Errors
    /// [`StrongFailure`], with [`StrongError::NoMajority`] at once if this node knows that no
    /// majority of the voters answers. [`StrongError::Unavailable`] may also mean that another
    /// backup is in progress.
    pub async fn backup_strong(&self) -> Result<StrongBackup, StrongFailure> {
        let status = self.status().await.ok_or(RequestError::Stopped)?;
        if let Some(sentence) = status.strong.no_majority {
            return Err(StrongError::NoMajority { sentence }.into());
        }
        let begun = self.find_strong(Query::Backup, STEP_TIMEOUT).await?;
        let Finding::Backup { backup, bytes } = begun else {
            return Err(unexpected());
        };
        Ok(StrongBackup {
            mesh: self.clone(),
            backup,
            bytes,
            fetched: 0,
            next: 0,
            requested: VecDeque::new(),
        })
    }

    /// Starts to restore a backup into the strong group, which must hold no namespace, key,
    /// sequence or lock.
    ///
    /// # Errors
    /// [`StrongFailure`], with [`Refusal::NotBlank`](super::Refusal::NotBlank) if the group holds
    /// anything, or [`Refusal::Restoring`](super::Refusal::Restoring) if another restore is in
    /// progress.
    pub async fn restore_strong(&self) -> Result<StrongRestore, StrongFailure> {
        let open = super::StrongRequest::Open { ttl: RESTORE_TTL };
        let (session, lost) = self.open_session(open, STEP_TIMEOUT).await?;
        let mut restore = StrongRestore {
            mesh: self.clone(),
            session,
            _lost: lost,
            bytes: 0,
        };
        restore.stage(Vec::new()).await?;
        Ok(restore)
    }

    /// Starts a new, empty strong group in place of a lost one whose only voter was this node.
    ///
    /// The group is lost if the store of this node was restored from an older copy or is damaged.
    /// The other nodes join the new group when they learn of it.
    ///
    /// Everything in the old group is lost, except for the content of a backup. Its namespaces stay
    /// strong, so that no node writes their keys as ordinary ones. Revisions, sessions and fencing
    /// tokens continue 2^40 above the old ones, and sequences continue from the restored backup.
    ///
    /// **Call this only if no other copy of the data folder contains the state of the group.** If
    /// the old store returns, there are two groups.
    ///
    /// # Errors
    /// [`ResetStrong`]. The group is then unchanged.
    pub async fn reset_strong(&self) -> Result<(), RequestError<ResetStrong>> {
        let reset = self.call(|node, clock| {
            node.set_strong_wall(clock);
            node.reset_strong(clock.now)
        });
        Ok(reset.await.ok_or(RequestError::Stopped)??)
    }
}

impl Mesh {
    /// Continues with this node's records of the strong group, which were set aside because its
    /// data folder looked like a copy or an older state.
    ///
    /// **Call this only if this copy is the newest and no other one is in use.** If another copy
    /// continues as well, two groups have the same name, and neither knows the decisions of the
    /// other.
    ///
    /// # Errors
    /// [`ResumeStrong`]. The records then stay set aside.
    pub async fn resume_strong(&self) -> Result<(), RequestError<ResumeStrong>> {
        let resume = self.call(|node, clock| node.resume_strong(clock.now));
        Ok(resume.await.ok_or(RequestError::Stopped)??)
    }
}

impl StrongBackup {
    /// Returns the length of the backup in bytes.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns an empty buffer that holds the whole backup without growing.
    #[must_use]
    pub fn buffer(&self) -> Vec<u8> {
        let bytes = usize::try_from(self.bytes).unwrap_or(usize::MAX);
        Vec::with_capacity(bytes.min(BACKUP_BYTES_MAX))
    }

    /// Downloads the next part, of up to 256 KiB.
    ///
    /// Returns `None` at the end of the backup. If the future is dropped, the next call downloads
    /// the same part.
    ///
    /// # Errors
    /// [`FetchBackup`], with [`FetchBackup::Gone`] if the backup must be started again.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, FetchBackup> {
        if self.fetched >= self.bytes {
            return Ok(None);
        }
        let (backup, stopped) = (self.backup, || StrongFailure::Stopped);
        let parts = (self.next..).zip((self.fetched..self.bytes).step_by(PART_BYTES));
        for (part, _) in parts.take(PARTS_AHEAD).skip(self.requested.len()) {
            let fetch = StrongRequest::Read(Query::BackupPart { backup, part });
            let answer = self.mesh.begin_strong(fetch, STEP_TIMEOUT).await;
            self.requested.push_back(answer.ok_or_else(stopped)?);
        }
        let answer = self.requested.front_mut().ok_or_else(stopped)?.await;
        // After a failure, the next call begins again at this part.
        let later = std::mem::take(&mut self.requested).split_off(1);
        let fetched = answer
            .ok()
            .ok_or_else(stopped)?
            .and_then(StrongDone::finding);
        let fetched = fetched.map_err(StrongFailure::from)?;
        let Finding::BackupPart { bytes } = fetched else {
            return Err(unexpected().into());
        };
        if bytes.is_empty() {
            return Err(FetchBackup::Gone);
        }
        self.requested = later;
        self.next += 1;
        self.fetched += bytes.len() as u64;
        Ok(Some(bytes))
    }
}

impl StrongRestore {
    /// Uploads the next bytes of the backup.
    ///
    /// They may have any length.
    ///
    /// # Errors
    /// [`StrongFailure`]. Start the restore again.
    pub async fn push(&mut self, bytes: &[u8]) -> Result<(), StrongFailure> {
        for part in bytes.chunks(PART_BYTES) {
            self.stage(part.to_vec()).await?;
        }
        Ok(())
    }

    /// Replaces the state of the group by the uploaded backup, in one step.
    ///
    /// Returns the revision of this change.
    ///
    /// # Errors
    /// [`StrongFailure`]. After [`Refusal::BadBackup`](super::Refusal::BadBackup) and
    /// [`Refusal::NotBlank`](super::Refusal::NotBlank) nothing has changed. After
    /// [`StrongError::Unknown`](super::StrongError::Unknown), start a second restore: if the group
    /// refuses it with `NotBlank`, the first one has succeeded.
    pub async fn finish(self) -> Result<Revision, StrongFailure> {
        let Outcome::Restored { revision } = self.act(Request::Restore).await? else {
            return Err(unexpected());
        };
        Ok(revision)
    }

    async fn stage(&mut self, bytes: Vec<u8>) -> Result<(), StrongFailure> {
        let offset = self.bytes;
        let Outcome::Staged { bytes } = self.act(Request::Stage { offset, bytes }).await? else {
            return Err(unexpected());
        };
        self.bytes = bytes;
        Ok(())
    }

    async fn act(&self, request: Request) -> Result<Outcome, StrongFailure> {
        let session = Some(self.session);
        self.mesh.act_strong(session, request, STEP_TIMEOUT).await
    }
}

impl Drop for StrongRestore {
    fn drop(&mut self) {
        self.mesh.close_session(self.session);
    }
}
