//! Decides when a folder checks the copies of its files.
//!
//! A key proves nothing about its content. All files are checked when the folder opens, when the holders
//! of contents have changed, when a user waits for the folder, and once an hour. Such a check also
//! takes purged versions out of the trash.

use std::sync::Arc;
use std::time::Duration;

use meshwork_base::internals::tasks::JoinSet;
use meshwork_folder::FolderPath;
use meshwork_node::internals::transfer::OpeningFolder;
use tokio::time::Instant;

use super::content::is_short;
use super::delivery::CHECKED_AT_ONCE;
use super::open::OpenFolder;

/// The times of the checks of a folder.
#[derive(Debug)]
pub(super) struct ContentChecks {
    /// At most one check runs at a time.
    pub(super) running: JoinSet<()>,
    /// Holds back the waits of the node until the first check has ended.
    opening: Option<OpeningFolder>,
    holder_changes: u64,
    all_at: Instant,
    /// Whether news about members may have changed the state of the undelivered files.
    has_news: bool,
    /// Whether the folder knew all names in the mesh. Only then can it restore a missing reference.
    was_complete: bool,
}

const CHECK_EVERY: Duration = Duration::from_hours(1);

impl ContentChecks {
    pub(super) fn new(now: Instant, opening: Option<OpeningFolder>) -> Self {
        Self {
            running: JoinSet::new(),
            opening,
            holder_changes: 0,
            all_at: now,
            has_news: false,
            was_complete: false,
        }
    }

    /// Checks all files soon.
    pub(super) fn hurry(&mut self) {
        self.all_at = Instant::now();
    }

    pub(super) fn note_members(&mut self, folder: &OpenFolder) {
        let changes = folder.contents().map_or(0, |it| it.holder_changes());
        if std::mem::replace(&mut self.holder_changes, changes) != changes {
            self.hurry();
        }
        self.has_news = true;
    }

    /// Whether no check runs or waits for its start.
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty() && self.all_at > Instant::now()
    }

    /// The end of a running check wakes the runner in any case.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.running.is_empty().then_some(self.all_at)
    }

    /// Begins to check the files that are due.
    pub(super) fn begin_due(&mut self, folder: &Arc<OpenFolder>) {
        let now = Instant::now();
        let state = folder.state.lock();
        self.has_news |= state.is_mesh_complete && !self.was_complete;
        self.was_complete = state.is_mesh_complete;

        // The node looks after the files that are on their way, so their check can wait for a pause.
        let is_retry_due = self.has_news && state.progress.is_at_rest;
        if !self.running.is_empty() || self.all_at > now && !is_retry_due {
            return;
        }

        self.has_news = false;
        let is_whole = self.all_at <= now;
        let slots: Vec<FolderPath> = if is_whole {
            self.all_at = now + CHECK_EVERY;
            let long = state
                .records
                .agreed
                .iter()
                .filter(|it| !is_short(it.1.content.bytes));
            long.map(|it| it.0.clone()).collect()
        } else {
            state.undelivered.keys().cloned().collect()
        };
        drop(state);

        let opening = self.opening.take();
        if slots.is_empty() && !is_whole {
            return;
        }
        let folder = Arc::clone(folder);
        self.running.spawn_blocking(move || {
            let batches = slots.chunks(CHECKED_AT_ONCE);
            for batch in batches.take_while(|_| !folder.stop.is_cancelled()) {
                folder.check_and_repair(batch);
            }
            drop(opening);

            if is_whole && let Err(error) = folder.follow_purges() {
                tracing::debug!(%error, "purged files leave the trash of a folder later");
            }
        });
    }
}
