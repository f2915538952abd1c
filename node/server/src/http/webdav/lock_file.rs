//! Stores the locks, because clients keep their files open while the node restarts.

use std::time::Instant;

use meshwork_base::locked::Locked;
use meshwork_base::platform::blocking;
use meshwork_store::encryption::DataFiles;
use tokio::sync::{Mutex, OnceCell};

use super::locks::LockTable;

/// The locks as they are in the data folder.
#[derive(Debug, Default)]
pub(super) struct LockFile(OnceCell<Mutex<LockTable>>);

const NAME: &str = "webdav-locks.json";

impl LockFile {
    /// Restores the locks of the last run, once.
    pub(super) async fn restore(
        &self,
        folder: &DataFiles,
        locks: &Locked<LockTable>,
    ) -> &Mutex<LockTable> {
        let file = folder.file(NAME);
        let restore = || async {
            let read = blocking(move || serde_json::from_slice(&file.read().ok()?).ok());
            let mut stored: LockTable = read.await.ok().flatten().unwrap_or_default();
            stored.resume(Instant::now());
            locks.lock().clone_from(&stored);
            Mutex::new(stored)
        };
        self.0.get_or_init(restore).await
    }

    /// Stores the locks if they have changed. On a full disk they work until the next restart.
    pub(super) async fn save(&self, folder: &DataFiles, locks: &Locked<LockTable>) {
        let mut stored = self.restore(folder, locks).await.lock().await;
        locks.lock().expire(Instant::now());
        if *stored == *locks.lock() {
            return;
        }
        stored.clone_from(&locks.lock());
        let (file, text) = (folder.file(NAME), serde_json::to_vec(&*stored));
        if let Ok(Err(error)) | Err(error) = blocking(move || file.write(&text?)).await {
            tracing::debug!(%error, "the locks of WebDAV clients were not stored");
        }
    }
}
