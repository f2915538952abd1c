//! The requests of users to the runner of a folder.

use std::sync::Arc;

use meshwork_base::locked::Locked;
use meshwork_folder::{AgreedFile, FileForm, FolderPath, FolderRecord, placeholder_of};
use tokio::sync::Notify;

use super::open::OpenFolder;
use super::problem::FolderFailure;
use super::queue::StepQueue;

/// The requests of users to a folder.
#[derive(Debug, Default)]
pub(super) struct FolderRequests {
    open: Locked<Vec<FolderRequest>>,
    /// Notified when a user or the mesh has changed something.
    pub(super) news: Arc<Notify>,
}

/// A request of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FolderRequest {
    /// Apply the deletions or old files that the folder has asked about to the mesh.
    Confirm,
    /// Return to the files of the mesh instead.
    Undo,
    /// Show a file, or all files in a folder, in this form. `None` is the synced folder itself.
    Show(Option<FolderPath>, FileForm),
    /// Look at everything again, and repeat failed steps at once.
    Retry,
}

impl FolderRequests {
    pub(super) fn add(&self, request: FolderRequest) {
        self.open.lock().push(request);
        self.news.notify_one();
    }

    /// Whether the runner has not taken over all requests yet.
    pub(super) fn are_open(&self) -> bool {
        !self.open.lock().is_empty()
    }

    pub(super) fn take(&self) -> Vec<FolderRequest> {
        std::mem::take(&mut *self.open.lock())
    }

    /// Keeps a request for the next turn of the runner, without waking it.
    pub(super) fn postpone(&self, request: FolderRequest) {
        self.open.lock().push(request);
    }
}

/// Notes the form in which a user wants a file, or all files in a folder. Returns `false` if
/// this was not possible for all of them.
pub(super) fn wish(
    folder: &OpenFolder,
    queue: &StepQueue,
    path: Option<&FolderPath>,
    form: FileForm,
) -> Result<bool, FolderFailure> {
    let rules = &folder.disk.rules;
    let wanted = path.map(|path| (rules.slot(path), rules.slot(&placeholder_of(path))));
    let mut is_done = true;
    let mut wishes = Vec::new();
    {
        let state = folder.state.lock();
        for (slot, file) in &state.records.agreed {
            let is_meant = wanted.as_ref().is_none_or(|(whole, placeholder)| {
                slot == whole || slot == placeholder || slot.is_below(whole)
            });
            if is_meant && queue.uses(slot) {
                is_done = false;
            } else if is_meant && file.wish != Some(form) {
                let (wish, file) = (Some(form), file.clone());
                wishes.push(FolderRecord::Agreed(AgreedFile { wish, ..file }));
            }
        }
    }
    folder.append(wishes)?;
    Ok(is_done)
}
