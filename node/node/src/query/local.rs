//! A view on this node: its file, its progress, and the connections that answer queries.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_sync::{Cursor, MirrorState, QuotaKind};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::answer::RowSet;
use super::definition::ViewDefinition;
use super::error::QueryError;
use super::file::{FailView, ViewFile, is_in_memory, remove};
use super::own_rows::RowCopies;
use super::reader::{QueryScope, ReadRows, ViewQuery, ViewReader};
use crate::driver::limits::shares::SharedPool;

/// A view that this node keeps.
#[derive(Debug)]
pub struct LocalView {
    pub(super) namespace: String,
    pub definition: ViewDefinition,
    path: PathBuf,
    /// The writer. Absent until the file is open.
    file: Locked<Option<ViewFile>>,
    readers: Locked<IdleReaders>,
    /// A view in memory has no write-ahead log, so its queries and its writer take turns.
    turn: RwLock<()>,
    progress: watch::Sender<ViewProgress>,
    /// The reason why the writer has to check the file.
    doubt: Locked<Option<FailView>>,
    doubted: Notify,
    places: SharedPool,
    /// The state of the mirror, and when it was determined.
    mirror: Locked<Option<(Instant, MirrorState)>>,
}

/// The connections that answer no query at present.
#[derive(Debug, Default)]
struct IdleReaders {
    /// Grows when the writer opens the file. Readers of an earlier file are not used any more.
    opened: u64,
    idle: Vec<ViewReader>,
    copies: Arc<RowCopies>,
}

/// The progress of a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ViewProgress {
    pub(super) stage: ViewStage,
    /// Grows with each change of the rows.
    pub(super) changes: u64,
    /// The last changes, the latest first.
    recent: VecDeque<ChangedNames>,
}

/// The rows that a change has touched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangedNames {
    Any,
    Among(Vec<Vec<u8>>),
}

/// The number of changes with known names.
const RECENT_MAX: usize = 64;

impl ViewProgress {
    /// Whether the rows of a client may have changed since the view had this number of changes.
    pub(super) fn concerns(&self, scope: &QueryScope, seen: u64) -> bool {
        let mut recent = self.recent.iter();
        (seen..self.changes).any(|_| match recent.next() {
            Some(ChangedNames::Among(names)) => names.iter().any(|name| scope.covers(name)),
            Some(ChangedNames::Any) | None => true,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ViewStage {
    /// The rows are compared with the keys of the node. This is the number of keys so far.
    Filling { keys: u64 },
    /// The view has all changes up to this place, and follows the later ones.
    Following { cursor: Cursor },
    /// The view cannot follow the changes.
    Stalled { reason: String },
    /// The view has ended on this node, or was replaced by one with another definition.
    Ended,
}

/// Maximum number of queries that a view answers at the same time.
const QUERIES_MAX: u32 = 8;
/// The pause before old text is erased, and its multiple of the time that the last erasure took.
const ERASE_AFTER: Duration = Duration::from_secs(1);
const ERASE_PAUSE_FACTOR: u32 = 100;
/// The time for queries in progress to end before the file is closed.
const QUERIES_END: Duration = Duration::from_secs(2);
/// The state of a mirror is determined at most this often, because this looks at all partitions.
const MIRROR_AGAIN: Duration = Duration::from_secs(1);

impl LocalView {
    pub fn new(namespace: String, definition: ViewDefinition, path: PathBuf) -> Self {
        let progress = ViewProgress {
            stage: ViewStage::Filling { keys: 0 },
            changes: 0,
            recent: VecDeque::new(),
        };
        Self {
            namespace,
            definition,
            path,
            file: Locked::default(),
            readers: Locked::default(),
            turn: RwLock::default(),
            progress: watch::Sender::new(progress),
            doubt: Locked::default(),
            doubted: Notify::new(),
            places: SharedPool::new(
                QuotaKind::Queries,
                QUERIES_MAX as usize,
                QUERIES_MAX as usize / 2,
            ),
            mirror: Locked::default(),
        }
    }

    pub(super) fn progress(&self) -> watch::Receiver<ViewProgress> {
        self.progress.subscribe()
    }

    pub(super) fn set_stage(&self, stage: ViewStage) {
        let stage = Some(stage);
        self.report(ViewChanged { stage, rows: None });
    }

    /// Reports a change. A view that has ended stays so.
    fn report(&self, ViewChanged { stage, rows }: ViewChanged) {
        self.progress.send_if_modified(|progress| {
            if progress.stage == ViewStage::Ended {
                return false;
            }
            if let Some(rows) = rows {
                progress.changes += 1;
                progress.recent.push_front(rows);
                progress.recent.truncate(RECENT_MAX);
            }
            if let Some(stage) = stage {
                progress.stage = stage;
            }
            true
        });
    }

    /// Returns the state of the mirror if it was determined a moment ago.
    pub(super) fn known_mirror(&self) -> Option<MirrorState> {
        let known = (*self.mirror.lock())?;
        (known.0.elapsed() < MIRROR_AGAIN).then_some(known.1)
    }

    pub(super) fn note_mirror(&self, state: MirrorState) {
        *self.mirror.lock() = Some((Instant::now(), state));
    }
}

impl LocalView {
    /// Opens the file, and returns the place from which the view can continue. Without one, all rows
    /// have to be compared with the keys.
    pub(super) async fn open(self: &Arc<Self>) -> Result<Option<Cursor>, FailView> {
        let opened = self.on_disk(Self::open_now).await?;
        self.set_stage(match opened {
            Some(cursor) => ViewStage::Following { cursor },
            None => ViewStage::Filling { keys: 0 },
        });
        Ok(opened)
    }

    pub(super) fn is_in_memory(&self) -> bool {
        is_in_memory(&self.path)
    }

    fn turn_to_write(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        is_in_memory(&self.path).then(|| self.turn.write().unwrap_or_else(PoisonError::into_inner))
    }

    fn open_now(&self) -> Result<Option<Cursor>, FailView> {
        let _turn = self.turn_to_write();
        let mut file = self.file.lock();
        // SQLite deletes the journal when the last connection is closed, so all connections to an
        // earlier file have to be closed first.
        drop(file.take());
        self.readers.lock().idle.clear();
        drop(self.doubt.lock().take());
        if let Some(folder) = self.path.parent().filter(|_| !is_in_memory(&self.path)) {
            meshwork_base::platform::create_private_folder(folder).map_err(FailView::io)?;
        }
        let opened = ViewFile::open(&self.path, &self.namespace, &self.definition)?;
        let cursor = opened.cursor();
        let mut readers = self.readers.lock();
        readers.opened += 1;
        readers.idle.clear();
        readers.copies = Arc::clone(opened.copies());
        *file = Some(opened);
        Ok(cursor)
    }

    /// Changes the file, and reports the effect.
    pub async fn change(
        self: &Arc<Self>,
        change: impl FnOnce(&mut ViewFile, &ViewDefinition) -> Result<ViewChanged, FailView>
        + Send
        + 'static,
    ) -> Result<(), FailView> {
        self.on_disk(move |view| {
            let _turn = view.turn_to_write();
            let mut file = view.file.lock();
            let open = file.as_mut().ok_or(FailView::Gone)?;
            let changed = change(open, &view.definition)?;
            open.copies().commit();
            view.report(changed);
            Ok(())
        })
        .await
    }

    /// Erases the text of deleted and overwritten values from the file, until the future is dropped.
    /// A mirror does not learn of a purge, so it treats each such value as a secret.
    pub(super) async fn erase_remains(self: &Arc<Self>) {
        let (mut progress, mut worked) = (self.progress(), Duration::ZERO);
        let has_remains =
            |view: &Self| Ok(view.file.lock().as_ref().is_some_and(ViewFile::has_remains));
        let step = |view: &Self| {
            let (mut file, begun) = (view.file.lock(), Instant::now());
            Ok((
                file.as_mut().ok_or(FailView::Gone)?.erase()?,
                begun.elapsed(),
            ))
        };
        while progress.changed().await.is_ok() {
            sleep(ERASE_AFTER.max(std::mem::take(&mut worked) * ERASE_PAUSE_FACTOR)).await;
            if self.on_disk(has_remains).await != Ok(true) {
                continue;
            }
            progress.mark_changed();
            // The next change meets the same error, and reports it.
            while let Ok((is_done, took)) = self.on_disk(step).await {
                worked += took;
                if is_done {
                    break;
                }
                sleep(took).await;
            }
        }
    }

    /// Closes the file in an orderly way. The view answers no further query.
    pub(super) async fn close(self: &Arc<Self>) {
        self.set_stage(ViewStage::Ended);
        // Until its last reader has ended, SQLite leaves changes in the journal.
        let readers = self.places.take(None, QUERIES_MAX);
        let _ended = until(Instant::now() + QUERIES_END, readers).await;
        let close = |view: &Self| {
            view.readers.lock().idle.clear();
            if let Some(file) = view.file.lock().take() {
                file.close();
            }
            Ok(())
        };
        // Closing cannot fail. A panic is in the log.
        self.on_disk(close).await.unwrap_or_default();
    }

    /// Closes and deletes the file.
    pub(super) async fn remove(self: &Arc<Self>) -> Result<(), FailView> {
        let delete = |view: &Self| {
            drop(view.file.lock().take());
            view.readers.lock().idle.clear();
            remove(&view.path).map_err(FailView::io)
        };
        self.on_disk(delete).await
    }

    /// Runs work that waits for the disk. Without a runtime, the mesh is simulated, and a test runs
    /// the work.
    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, FailView> + Send + 'static,
    ) -> Result<T, FailView> {
        let view = Arc::clone(self);
        let done = blocking(move || work(&view)).await;
        if self.is_in_memory() && matches!(done, Some(Err(FailView::Full))) {
            let reason = "on an encrypted node, a view has at most 1 GiB".into();
            return Err(FailView::Sqlite { reason });
        }
        done.unwrap_or_else(|| {
            let reason = "the writer of the view has panicked".to_owned();
            Err(FailView::Sqlite { reason })
        })
    }
}

/// The effect of a change of the file.
#[derive(Debug)]
pub struct ViewChanged {
    /// The new stage. `None` if the place of the view is the same.
    pub stage: Option<ViewStage>,
    /// `None` if no row has changed.
    pub rows: Option<ChangedNames>,
}

impl LocalView {
    /// Answers a query from the present rows. Returns `None` if the view has to be checked first.
    pub(super) async fn read(
        self: &Arc<Self>,
        query: &Arc<ViewQuery>,
        day_ms: i64,
        deadline: Instant,
    ) -> Result<Option<RowSet>, QueryError> {
        let place = self.places.take(Some(&query.scope.client), 1);
        let place = until(deadline, place).await;
        let place = place.ok_or(QueryError::Busy)?;
        let (view, timeout, query) = (Arc::clone(self), query.timeout, Arc::clone(query));
        let cancelled = CancellationToken::new();
        // If the caller is dropped, the query ends.
        let _guard = cancelled.clone().drop_guard();
        let read = blocking(move || {
            let read = view.read_now(&query, day_ms, cancelled);
            drop(place);
            read
        });
        // The full-text index has steps that cannot be interrupted. They keep their place.
        let read = until(Instant::now() + timeout + QUERIES_END, read).await;
        read.ok_or(QueryError::slow(timeout))?.unwrap_or_else(|| {
            Err(QueryError::Stalled {
                namespace: self.namespace.clone(),
                reason: "the query has panicked, and the log has the details".to_owned(),
            })
        })
    }

    fn read_now(
        &self,
        query: &ViewQuery,
        day_ms: i64,
        cancelled: CancellationToken,
    ) -> Result<Option<RowSet>, QueryError> {
        let turn = self.turn.read().unwrap_or_else(PoisonError::into_inner);
        let (opened, idle, copies) = {
            let mut readers = self.readers.lock();
            (
                readers.opened,
                readers.idle.pop(),
                Arc::clone(&readers.copies),
            )
        };
        let reader = match idle {
            Some(reader) => reader,
            None => match ViewReader::open(&self.path, &self.namespace, &self.definition) {
                Ok(reader) => reader,
                Err(error) => {
                    tracing::debug!(%error, "the file of a view cannot be read");
                    self.doubt(FailView::Gone);
                    return Ok(None);
                }
            },
        };
        let read = reader.read(query, day_ms, cancelled, &copies);
        let mut readers = self.readers.lock();
        if readers.opened != opened {
            return Ok(None);
        }
        readers.idle.push(reader);
        drop((readers, turn));
        if !self.is_intact() {
            return Ok(None);
        }
        match read? {
            ReadRows::Rows(rows) => Ok(Some(rows)),
            ReadRows::Incomplete => Ok(None),
            ReadRows::Expired => {
                self.expire(day_ms);
                Ok(None)
            }
            ReadRows::Damaged => {
                self.doubt(FailView::Damaged);
                Ok(None)
            }
            ReadRows::Gone => {
                self.doubt(FailView::Gone);
                Ok(None)
            }
        }
    }

    /// Whether the file is still in its place, and no other program has changed it. The writer
    /// checks this before each change, so nothing needs to be checked while it is busy.
    fn is_intact(&self) -> bool {
        let file = self.file.try_lock();
        let checked = file.map_or(Ok(()), |file| {
            let file = file.as_ref().ok_or(FailView::Gone)?;
            file.check()
        });
        match checked {
            Ok(()) => true,
            Err(reason) => {
                self.doubt(reason);
                false
            }
        }
    }

    /// Returns the time of day at which the first row expires, if the file can be read.
    pub(super) async fn first_deadline_ms(self: &Arc<Self>) -> Option<u64> {
        let first = self.on_disk(|view| {
            let file = view.file.lock();
            file.as_ref().ok_or(FailView::Gone)?.first_deadline_ms()
        });
        u64::try_from(first.await.ok()??).ok()
    }

    fn expire(&self, day_ms: i64) {
        let _turn = self.turn_to_write();
        let mut file = self.file.lock();
        let expired = file.as_mut().ok_or(FailView::Gone);
        match expired.and_then(|file| file.expire(day_ms).map(|()| file.copies().commit())) {
            Ok(()) => self.report(ViewChanged {
                stage: None,
                rows: Some(ChangedNames::Any),
            }),
            Err(reason) => self.doubt(reason),
        }
    }

    /// Makes the writer check the file. Until then, no query is answered.
    fn doubt(&self, reason: FailView) {
        let mut doubt = self.doubt.lock();
        *doubt = Some(reason);
        self.set_stage(ViewStage::Filling { keys: 0 });
        drop(doubt);
        self.doubted.notify_one();
    }

    /// Waits until a query has found something wrong with the file.
    pub(super) async fn doubted(&self) -> FailView {
        loop {
            if let Some(reason) = self.doubt.lock().take() {
                return reason;
            }
            self.doubted.notified().await;
        }
    }
}

/// Runs work on a thread that may wait for the disk, or returns `None` if it panics.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    match Handle::try_current() {
        Ok(_) => meshwork_base::platform::blocking(work).await.ok(),
        Err(_) => {
            let done = work();
            // Other tasks of the simulated mesh run before the caller continues, as they do on a
            // real machine.
            yield_now().await;
            Some(done)
        }
    }
}

/// Waits for a result until some time. Simulated meshes have their own time, and wait without a
/// limit.
pub(super) async fn until<T>(deadline: Instant, result: impl Future<Output = T>) -> Option<T> {
    match Handle::try_current() {
        Ok(_) => timeout_at(deadline, result).await.ok(),
        Err(_) => Some(result.await),
    }
}
