//! The optional engine `sled` 0.34.7, with an additional sync after each of its flushes.
//!
//! `sled` calls `sync_file_range`, which guarantees nothing after a power failure, and never syncs
//! the files of large values. Each commit is therefore followed by `fdatasync` of the log and of
//! new value files. **Some risks remain:** a power failure while a store is being created or opened
//! can make it unusable, there has been no stable release since 2021, and a group is visible to
//! reads before it is durable. Choose `fjall` unless you cannot.

use std::fs::{self, File, TryLockError};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};
use std::{io, thread};

use meshwork_base::locked::Locked;
use meshwork_base::platform::sync_folder;
use meshwork_sync::{Record, Space};

use super::engine::{CommitGroup, Engine, ReadEngine, catch_panic};
use super::existing::if_exists;
use super::fjall_engine::is_full_disk;
use super::fjall_journal::record_loss;
use super::group::Group;
use super::seal::space_byte;
use super::{sled_remains, spare};
use meshwork_base::platform::open_to_flush;

/// `sled` in a folder of its own.
///
/// It has one tree, in which each key is preceded by the number of its space.
#[derive(Debug)]
pub struct SledEngine {
    folder: PathBuf,
    cache_bytes: u64,
    open: RwLock<Option<sled::Db>>,
    /// The greatest name of the synced value files. `sled` names them by ascending log positions.
    synced_file_last: Locked<i64>,
    /// Whether `sled` has failed to write a value file. It then waits forever in its next flush.
    is_stuck: AtomicBool,
}

impl SledEngine {
    /// Opens or creates the database in `folder`.
    pub(super) fn open(folder: &Path, cache_bytes: u64) -> Result<Self, String> {
        sled_remains::check_before_open(folder).map_err(|error| error.to_string())?;
        let open = open_engine(folder, cache_bytes)?;
        let engine = Self {
            folder: folder.to_path_buf(),
            cache_bytes,
            open: RwLock::new(Some(open)),
            synced_file_last: Locked::new(i64::MIN),
            is_stuck: AtomicBool::new(false),
        };
        engine.sync_all_files().map_err(|error| error.to_string())?;
        Ok(engine)
    }

    fn read(&self) -> RwLockReadGuard<'_, Option<sled::Db>> {
        self.open.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Syncs all files that are required to open the store again: its small files, their folders,
    /// and its log.
    fn sync_all_files(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                open_to_flush(entry.path())?.sync_all()?;
            }
        }
        self.sync_value_files()?;
        sync_folder(&self.folder)?;
        self.folder.parent().map_or(Ok(()), sync_folder)
    }

    /// Waits until the log is unlocked. The threads of `sled` hold the lock for a moment after the
    /// last handle was dropped, and the store cannot be opened before.
    fn wait_until_unlocked(&self) {
        let deadline = Instant::now() + UNLOCK_MAX;
        while Instant::now() < deadline {
            match File::open(self.folder.join("db")).map(|file| file.try_lock()) {
                Ok(Err(TryLockError::WouldBlock)) => thread::sleep(UNLOCK_POLL),
                Ok(Ok(()) | Err(TryLockError::Error(_))) | Err(_) => return,
            }
        }
    }

    fn commit_failure(&self, tree: &sled::Db, error: &sled::Error) -> CommitGroup {
        let mut reason = error.to_string();
        if tree.context.global_error().is_ok() {
            // The last handle would flush when it is dropped.
            std::mem::forget(tree.clone());
            self.is_stuck.store(true, Ordering::Relaxed);
            // `sled` cancels only the manifest of the batch, so the log may keep a part of it.
            spare::give(&self.folder);
            if let Err(error) = record_loss(&self.folder, &self.folder.join("db"), 0) {
                tracing::error!(%error, "run `meshwork store salvage` before the next start");
            }
            reason
                .push_str("; sled cannot continue: make room on the disk, and restart the program");
        } else if matches!(error, sled::Error::Io(cause) if is_full_disk(cause)) {
            return CommitGroup::Full;
        }
        CommitGroup::Fatal { reason }
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_value_files()?;
        open_to_flush(self.folder.join("db"))?.sync_data()
    }

    fn sync_value_files(&self) -> io::Result<()> {
        let folder = self.folder.join("blobs");
        let mut last = self.synced_file_last.lock();
        let mut last_now = *last;
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            let name = entry.file_name();
            let Some(number) = name.to_str().and_then(|name| name.parse::<i64>().ok()) else {
                continue;
            };
            // `sled` may have removed the file meanwhile.
            if number > *last
                && let Some(file) = if_exists(open_to_flush(entry.path()))?
            {
                file.sync_all()?;
                last_now = last_now.max(number);
            }
        }
        if last_now > *last {
            sync_folder(&folder)?;
            *last = last_now;
        }
        Ok(())
    }
}

impl Engine for SledEngine {
    fn commit(&self, group: &Group) -> Result<(), CommitGroup> {
        let guard = self.read();
        let Some(tree) = guard.as_ref() else {
            return Err(CommitGroup::Fatal {
                reason: "the store is closed".into(),
            });
        };
        catch_panic(|| commit(tree, group))
            .map_err(|reason| CommitGroup::Fatal { reason })?
            .map_err(|error| self.commit_failure(tree, &error))?;
        self.sync().map_err(|error| CommitGroup::Fatal {
            reason: error.to_string(),
        })
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadEngine> {
        let guard = self.read();
        let tree = guard.as_ref().ok_or_else(ReadEngine::closed)?;
        catch_panic(|| tree.get(tree_key(space, key)))
            .map_err(|reason| ReadEngine::Failed { reason })?
            .map(|value| value.map(|bytes| bytes.to_vec()))
            .map_err(|error| read_failure(&error))
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadEngine> {
        let guard = self.read();
        let tree = guard.as_ref().ok_or_else(ReadEngine::closed)?;
        catch_panic(|| scan(tree, space, prefix, after, records_max))
            .map_err(|reason| ReadEngine::Failed { reason })?
            .map_err(|error| read_failure(&error))
    }

    /// Opens the store again, because reads would fail or show the failed group.
    fn rest(&self) -> Result<(), String> {
        self.recover()
    }

    fn recover(&self) -> Result<(), String> {
        let mut guard = self.open.write().unwrap_or_else(PoisonError::into_inner);
        let closed = guard.take();
        catch_panic(|| drop(closed))?;
        self.wait_until_unlocked();
        *guard = Some(open_engine(&self.folder, self.cache_bytes)?);
        drop(guard);
        self.sync_all_files().map_err(|error| error.to_string())
    }

    fn close(&self) -> Result<(), String> {
        let mut guard = self.open.write().unwrap_or_else(PoisonError::into_inner);
        let Some(tree) = guard
            .take()
            .filter(|_| !self.is_stuck.load(Ordering::Relaxed))
        else {
            return Ok(());
        };
        catch_panic(|| {
            let flushed = tree.flush();
            drop(tree);
            flushed
        })?
        .map_err(|error| error.to_string())?;
        self.wait_until_unlocked();
        self.sync_all_files().map_err(|error| error.to_string())?;
        if let Err(error) = sled_remains::note_closed(&self.folder) {
            tracing::debug!(%error, "the length of the log was not recorded");
        }
        spare::keep(&self.folder);
        Ok(())
    }
}

fn open_engine(folder: &Path, cache_bytes: u64) -> Result<sled::Db, String> {
    spare::give_if_short(folder);
    remove_torn_snapshots(folder).map_err(|error| error.to_string())?;
    let config = sled::Config::new()
        .path(folder)
        .cache_capacity(cache_bytes)
        .flush_every_ms(None);
    let open = catch_panic(|| config.open())?.map_err(|error| error.to_string())?;
    spare::keep(folder);
    Ok(open)
}

/// `sled` would take such a file for its latest snapshot, and refuse the store.
fn remove_torn_snapshots(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if sled_remains::is_torn_snapshot(&path) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn commit(tree: &sled::Db, group: &Group) -> sled::Result<()> {
    let mut batch = sled::Batch::default();
    for (space, key, value) in group.changes() {
        match value {
            Some(value) => batch.insert(tree_key(space, key), value),
            None => batch.remove(tree_key(space, key)),
        }
    }
    tree.apply_batch(batch)?;
    thread::scope(|scope| {
        let (_flushing, flushed) = sync_channel::<()>(0);
        // If `sled` fails to write the manifest, only another flush wakes the waiting one.
        scope.spawn(move || {
            while flushed.recv_timeout(FLUSH_POLL) == Err(RecvTimeoutError::Timeout) {
                if tree.context.global_error().is_err() {
                    drop(tree.flush());
                }
            }
        });
        tree.flush().map(|_bytes| ())
    })
}

fn scan(
    tree: &sled::Tree,
    space: Space,
    prefix: &[u8],
    after: Option<&[u8]>,
    records_max: usize,
) -> sled::Result<Vec<Record>> {
    let tree_prefix = tree_key(space, prefix);
    let start = match after {
        Some(after) if after >= prefix => Bound::Excluded(tree_key(space, after)),
        Some(_) | None => Bound::Included(tree_prefix.clone()),
    };
    let range = tree.range((start, Bound::<Vec<u8>>::Unbounded));
    let mut records = Vec::new();
    for record in range.take(records_max) {
        let (key, value) = record?;
        if !key.starts_with(&tree_prefix) {
            break;
        }
        let key = key.iter().skip(1).copied().collect();
        records.push((key, value.to_vec()));
    }
    Ok(records)
}

fn tree_key(space: Space, key: &[u8]) -> Vec<u8> {
    let mut tree_key = Vec::with_capacity(1 + key.len());
    tree_key.push(space_byte(space));
    tree_key.extend_from_slice(key);
    tree_key
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a foreign enum with a hidden variant"
)]
fn read_failure(error: &sled::Error) -> ReadEngine {
    let reason = error.to_string();
    match error {
        sled::Error::Corruption { .. } => ReadEngine::Damaged { reason },
        _ => ReadEngine::Failed { reason },
    }
}

/// Maximum time to wait. After that, the next open reports the problem.
const UNLOCK_MAX: Duration = Duration::from_secs(5);
const UNLOCK_POLL: Duration = Duration::from_millis(5);
const FLUSH_POLL: Duration = Duration::from_millis(100);
