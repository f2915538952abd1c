//! Erased files leave a folder like deleted ones, even if they were edited, and then leave its trash.
//!
//! A file that the mesh has never had stays, because it may be the only copy of other data.
//! The purge of a history takes only the earlier versions of its file out of the trash.

use std::io;
use std::sync::Arc;

use meshwork_folder::{FolderPath, Removal, Step};
use meshwork_node::internals::admin::erasures;
use meshwork_node::internals::files::PurgeTimes;
use meshwork_sync::{ErasureState, Erasures};

use super::open::OpenFolder;
use super::{off_runtime, trash};

/// The erasures, as a folder knows them.
#[derive(Clone, Debug, Default)]
pub(super) struct FolderErasure {
    erasures: Arc<Erasures>,
    /// Whether the trash may contain erased files.
    is_due: bool,
}

impl OpenFolder {
    /// Asks the node whether a file is erased. This blocks.
    pub(super) fn is_erased(&self, path: &FolderPath) -> bool {
        let erasures = self.runtime.block_on(erasures(&self.mesh));
        erasures.is_some_and(|it| FolderErasure::new(it).covers(self, path))
    }

    /// Deletes the versions in the trash that are older than a purge of their history. This blocks.
    pub(super) fn follow_purges(&self) -> io::Result<()> {
        if trash::is_empty(&self.folder)? {
            return Ok(());
        }
        let read = PurgeTimes::read(&self.mesh, &self.target.namespace);
        let Some(times) = self.runtime.block_on(self.stop.run_until_cancelled(read)) else {
            return Ok(());
        };
        let times = times.map_err(io::Error::other)?;
        if times.is_empty() {
            return Ok(());
        }

        self.trash.purge(&self.folder, |path, existed_ms| {
            let name = [&self.target.name, path.as_bytes()].concat();
            times
                .of(&name)
                .is_some_and(|purged_ms| existed_ms <= purged_ms)
        })
    }
}

impl FolderErasure {
    pub(super) const fn new(erasures: Arc<Erasures>) -> Self {
        Self {
            erasures,
            is_due: true,
        }
    }

    /// Removes edited files instead of sending them.
    pub(super) fn discard_edits(&self, folder: &OpenFolder, steps: &mut [Step]) {
        for step in steps {
            if let Step::Send(new) = step
                && !new.seen.is_empty()
                && new.instead_of.is_none()
                && self.covers(folder, &new.name)
            {
                *step = Step::Remove(new.file.clone(), Removal::Trash);
            }
        }
    }

    /// Notes the end of a step, which may have moved a file to the trash.
    pub(super) fn note_step(&mut self, folder: &OpenFolder, path: &FolderPath) {
        self.is_due |= self.covers(folder, path);
    }

    pub(super) async fn purge_trash(&mut self, folder: &Arc<OpenFolder>) {
        if !self.is_due {
            return;
        }
        let (known, folder) = (self.clone(), Arc::clone(folder));
        let purged = off_runtime(move || {
            folder.check()?;
            Ok(folder
                .trash
                .purge(&folder.folder, |path, _| known.covers(&folder, path))?)
        });
        match purged.await {
            Ok(()) => self.is_due = false,
            Err(error) => tracing::warn!(%error, "erased files are still in the trash of a folder"),
        }
    }

    fn covers(&self, OpenFolder { target, .. }: &OpenFolder, path: &FolderPath) -> bool {
        let name = [&target.name, path.as_bytes()].concat();
        self.erasures
            .covering(&target.namespace, &name, ErasureState::Erased)
            .is_some()
    }
}
