//! Opens a folder of the list, and again after a failure.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::internals::tasks::spawn_blocking;
use meshwork_base::locked::Locked;
use meshwork_base::platform::available_space;
use meshwork_node::Mesh;
use meshwork_node::internals::mesh::{compare_with_servers, file_contents};
use meshwork_sync::Prefix;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::lending::pause_lending;
use super::list::ListedFolder;
use super::open::{FolderPlace, OpenFolder};
use super::problem::FolderFailure;
use super::requests::FolderRequests;
use super::runner::{FolderRunner, SyncOptions};
use super::status::{FolderStatus, SyncState, agrees_with_node};

/// A folder of the list, with its state.
#[derive(Debug)]
pub(super) struct ManagedFolder {
    pub(super) path: PathBuf,
    state: Locked<ManagedState>,
    pub(super) requests: Arc<FolderRequests>,
    /// The start of the latest probe of its disk, and a token that is cancelled at the answer.
    probe: Locked<Option<(Instant, CancellationToken)>>,
}

#[derive(Debug)]
struct ManagedState {
    /// `None` after the folder has left the list.
    listed: Option<ListedFolder>,
    open: Option<Arc<OpenFolder>>,
    failure: Option<FolderFailure>,
    /// Ends the present run.
    ends: CancellationToken,
}

/// The pause before a folder is opened again. Its disk may have been mounted meanwhile.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The time in which a disk or a share has to answer a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl ManagedFolder {
    pub(super) fn new(path: PathBuf, listed: ListedFolder) -> Self {
        Self {
            path,
            state: Locked::new(ManagedState {
                listed: Some(listed),
                open: None,
                failure: None,
                ends: CancellationToken::new(),
            }),
            requests: Arc::default(),
            probe: Locked::default(),
        }
    }

    /// Changes the entry of the folder in the list, or removes it. The present run ends.
    pub(super) fn set(&self, listed: Option<ListedFolder>) {
        let mut state = self.state.lock();
        state.listed = listed;
        state.failure = None;
        state.ends.cancel();
        drop(state);
        self.requests.news.notify_one();
    }

    /// Returns the length of the wait if the disk of the folder does not answer.
    ///
    /// No client of a share caches the free space. A dead share blocks only one thread, because
    /// later calls wait for the same probe.
    pub(super) async fn probe_disk(&self) -> Option<Duration> {
        let (began, answered) = {
            let mut probe = self.probe.lock();
            probe.take_if(|(_, answered)| answered.is_cancelled());
            probe.get_or_insert_with(|| self.begin_probe()).clone()
        };

        let answer = timeout_at(began + PROBE_TIMEOUT, answered.cancelled()).await;
        answer.is_err().then(|| began.elapsed())
    }

    fn begin_probe(&self) -> (Instant, CancellationToken) {
        let path = self.path.clone();
        let answered = CancellationToken::new();
        let guard = answered.clone().drop_guard();

        // An error is an answer, too. The sync itself reports it.
        spawn_blocking(move || drop((available_space(&path), guard)));
        (Instant::now(), answered)
    }

    /// Describes the folder without touching its disk.
    pub(super) fn hanging_status(&self, waited: Duration) -> Option<FolderStatus> {
        let path = self.path.display().to_string();
        let status = FolderStatus::closed(path, self.state.lock().listed.as_ref()?, None);
        if status.state == SyncState::Paused {
            return Some(status);
        }

        // A disk may only be spinning up, so the folder has not failed.
        let seconds = waited.as_secs();
        Some(FolderStatus {
            state: SyncState::Waiting,
            problem: Some(format!(
                "its disk or share has not answered for {seconds} s"
            )),
            ..status
        })
    }

    /// Returns the folder while it is being synced.
    pub(super) fn open(&self) -> Option<Arc<OpenFolder>> {
        self.state.lock().open.clone()
    }

    /// Returns the hashes of the folder's contents that the node is still delivering.
    pub(super) async fn uploads(&self) -> BTreeSet<String> {
        let listed = self.state.lock().listed.clone();
        let mut hashes = listed.map(|it| it.withheld).unwrap_or_default();
        if let Some(open) = self.open() {
            hashes.extend(
                open.awaited_contents()
                    .await
                    .iter()
                    .map(ToString::to_string),
            );
        }
        hashes
    }

    /// Describes the folder. This blocks.
    pub(super) fn status(&self) -> Option<FolderStatus> {
        let (status, open) = {
            let state = self.state.lock();
            let path = self.path.display().to_string();
            let (listed, failure) = (state.listed.as_ref()?, state.failure.as_ref());
            let status = FolderStatus::closed(path, listed, failure);
            // After a pause, the last steps may not have ended yet.
            (status, state.open.clone().filter(|_| !listed.paused))
        };
        let has_requests = self.requests.are_open();
        let mut status = match &open {
            Some(open) => status.with(open),
            None => status,
        };
        if has_requests && status.state == SyncState::Synced {
            status.state = SyncState::Working;
        }
        if let Some(open) = &open
            && let Some(problem) = open.runtime.block_on(open.grant_problem())
        {
            (status.state, status.problem) = (SyncState::Failed, Some(problem));
        }

        // A check of the contents waits long for a server that has died, so the status names it meanwhile.
        let is_checking = status.state == SyncState::Working
            && !has_requests
            && open
                .as_ref()
                .is_some_and(|it| agrees_with_node(&it.state.lock()));
        if let Some(open) = open.filter(|_| status.state == SyncState::Synced || is_checking) {
            if let Some(problem) = open.runtime.block_on(open.store_problem()) {
                (status.state, status.problem) = (SyncState::Failed, Some(problem));
            } else if let Some(left) = open.runtime.block_on(open.open_delivery()) {
                (status.state, status.undelivered) = (SyncState::Waiting, true);
                (status.undelivered_bytes, status.waits_for) = (left.bytes, left.waits_for);
            } else if !is_checking {
                // Changes may have arrived during these checks.
                status = status.with(&open);
            }
        }
        Some(status)
    }

    /// Keeps the folder in sync until it leaves the list or the node stops.
    pub(super) async fn run(self: Arc<Self>, mesh: Mesh, stop: CancellationToken) {
        let listed = self.state.lock().listed.clone();
        let mut has_locations = listed.is_some_and(|it| !it.paused);

        loop {
            let ends = stop.child_token();
            let listed = {
                let mut state = self.state.lock();
                state.ends = ends.clone();
                state.listed.clone()
            };
            let Some(listed) = listed else {
                return;
            };
            if listed.paused {
                let _lender = pause_lending(&mesh, &listed.target);
                void_locations(&mesh, &mut has_locations).await;
                ends.cancelled().await;
            } else {
                let failure = self.sync(mesh.clone(), &listed, ends.child_token()).await;
                let has_opened = self.open().is_some();
                stop.run_until_cancelled(self.close()).await;

                has_locations |= has_opened;
                if !ends.is_cancelled() && (!has_opened || failure == FolderFailure::NoMarker) {
                    void_locations(&mesh, &mut has_locations).await;
                }

                let mut state = self.state.lock();
                state.open = None;
                // Otherwise, the run has ended because the entry has changed.
                if !ends.is_cancelled() && failure != FolderFailure::Replaced {
                    let path = self.path.display();
                    tracing::debug!(%path, error = %failure, "a folder is not in sync");
                    state.failure = Some(failure);
                }
            }
            if stop.is_cancelled() {
                return;
            }
            if self.state.lock().failure.is_some() {
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = self.requests.news.notified() => {}
                    () = sleep(RETRY_AFTER) => {}
                }
            }
        }
    }

    /// Waits for the requests and threads that still use the folder, because they keep it locked.
    async fn close(&self) {
        let mut open = self.state.lock().open.take();
        while let Some(Err(used)) = open.map(Arc::try_unwrap) {
            open = Some(used);
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Opens the folder, and keeps it in sync until it fails.
    async fn sync(
        &self,
        mesh: Mesh,
        listed: &ListedFolder,
        stop: CancellationToken,
    ) -> FolderFailure {
        let opening = file_contents(&mesh).map(|it| it.loans().expect_folder());
        compare_with_servers(&mesh).await;
        let place = match self.place(listed) {
            Ok(place) => place,
            Err(failure) => return failure,
        };
        let open = spawn_blocking(move || OpenFolder::open(mesh, place, stop)).await;
        let open = match open {
            Ok(Ok(open)) => Arc::new(open),
            Ok(Err(failure)) => return failure,
            Err(error) => return FolderFailure::Io(error.to_string()),
        };
        {
            let mut state = self.state.lock();
            state.open = Some(Arc::clone(&open));
            state.failure = None;
        }
        let options = SyncOptions {
            is_on_demand: listed.on_demand,
            quota_bytes: listed.quota_bytes,
        };
        let runner = FolderRunner::new(open, options, Arc::clone(&self.requests), opening);
        runner.run().await
    }

    fn place(&self, listed: &ListedFolder) -> Result<FolderPlace, FolderFailure> {
        Ok(FolderPlace {
            path: self.path.clone(),
            target: Prefix::parse(&listed.target)?,
            subfolders: listed.subfolders()?,
        })
    }
}

/// Lets the files of a folder count as copies no more, unless this is so already.
async fn void_locations(mesh: &Mesh, has_locations: &mut bool) {
    if let Some(contents) = file_contents(mesh).filter(|_| std::mem::take(has_locations)) {
        contents.void_locations().await;
    }
}
