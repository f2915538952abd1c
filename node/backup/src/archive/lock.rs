//! Locks that keep pruning from deleting objects which a writer is about to refer to.
//!
//! Each side writes its lock and then lists the others, so at least one sees the other. Pruning
//! then gives way. Writers share the archive, and appending to a log needs no lock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::sleep;
use std::time::Duration;

use super::objects::Archive;
use super::storage::{LOCKS, ObjectStorage};
use crate::error::{BackupError, FailureKind};
use crate::parallel::spawn;

/// A held lock. Its heartbeat is another object, so that it cannot revive a broken lock.
pub(super) struct ArchiveLock {
    storage: Arc<dyn ObjectStorage>,
    name: String,
    /// The time of the storage at the last listing.
    pub(super) now_ms: u64,
    _heartbeat: SyncSender<()>,
}

impl ArchiveLock {
    /// Waits until no process prunes.
    pub(super) fn for_writing(archive: &Archive) -> Result<Self, BackupError> {
        let mut lock = Self::announce(archive, WRITE)?;
        while lock.others()?.iter().any(|name| name.starts_with(PRUNE)) {
            sleep(Duration::from_millis(500));
        }
        Ok(lock)
    }

    /// Returns `None` while another lock is held.
    pub(super) fn for_pruning(archive: &Archive) -> Result<Option<Self>, BackupError> {
        let mut lock = Self::announce(archive, PRUNE)?;
        Ok(lock.others()?.is_empty().then_some(lock))
    }

    /// Fails if another process has broken the lock.
    pub(super) fn check(&self) -> Result<(), BackupError> {
        match self.storage.has(&format!("{LOCKS}/{}", self.name))? {
            true => Ok(()),
            false => Err(broken()),
        }
    }

    fn announce(archive: &Archive, purpose: &str) -> Result<Self, BackupError> {
        let name = format!("{purpose}-{:016x}", getrandom::u64()?);
        let (storage, path) = (Arc::clone(&archive.storage), format!("{LOCKS}/{name}"));
        storage.put(&path, &[])?;
        let (heartbeat, released) = sync_channel(0);
        spawn("archive-lock", move || {
            while released.recv_timeout(HEARTBEAT) == Err(RecvTimeoutError::Timeout) {
                // If heartbeats fail for too long, `check` reports the consequence.
                drop(storage.put(&format!("{path}{ALIVE}"), &[]));
            }
        })?;
        Ok(Self {
            storage: Arc::clone(&archive.storage),
            name,
            now_ms: 0,
            _heartbeat: heartbeat,
        })
    }

    /// Breaks the abandoned locks, and returns those of other holders. It compares only times of the storage.
    fn others(&mut self) -> Result<Vec<String>, BackupError> {
        let listed = self.storage.list(LOCKS)?;
        let own = listed.iter().filter(|it| it.name.starts_with(&self.name));
        self.now_ms = own.map(|it| it.written_ms).max().ok_or_else(broken)?;
        let fresh = listed
            .iter()
            .filter(|it| it.written_ms.abs_diff(self.now_ms) < ABANDONED_MS);
        let fresh: BTreeSet<&str> = fresh.map(|it| it.name.trim_end_matches(ALIVE)).collect();
        let mut others = Vec::new();
        for name in listed.iter().map(|it| &it.name) {
            let is_lock =
                (name.starts_with(WRITE) || name.starts_with(PRUNE)) && !name.ends_with(ALIVE);
            if !fresh.contains(name.trim_end_matches(ALIVE)) {
                self.storage.delete(&format!("{LOCKS}/{name}"))?;
            } else if is_lock && *name != self.name {
                others.push(name.clone());
            }
        }
        Ok(others)
    }
}

impl Drop for ArchiveLock {
    fn drop(&mut self) {
        // Later holders remove the heartbeat, and also the lock if this fails.
        drop(self.storage.delete(&format!("{LOCKS}/{}", self.name)));
    }
}

fn broken() -> BackupError {
    BackupError::new(
        FailureKind::Unavailable,
        "this backup was silent for a minute, and has lost its lock on the archive",
    )
    .hint("run it again")
}

const WRITE: &str = "write";
const PRUNE: &str = "prune";
const ALIVE: &str = ".alive";
const HEARTBEAT: Duration = Duration::from_secs(10);
const ABANDONED_MS: u64 = 60_000;
