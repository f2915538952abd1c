//! The question about old files, which a user has copied back or a joining folder has brought along.
//!
//! The files stay on this disk, and the mesh stays as it is, until the user answers.

use std::mem;

use meshwork_folder::{DeletionQuestion, FolderAge, OldFilesQuestion};

use super::open::OpenFolder;

impl OpenFolder {
    /// Lets the old files count as changes by the user. Returns the missing files, whose deletion this
    /// confirms, or `None` if the folder has not asked.
    pub(super) fn confirm_old_files(&self) -> Option<DeletionQuestion> {
        let OldFilesQuestion { files, missing } = self.end_question(FolderAge::Current)?;

        let mut state = self.state.lock();
        state
            .past
            .confirmed
            .extend(files.into_iter().map(|it| it.0));
        Some(DeletionQuestion {
            deleted: missing,
            of: state.records.agreed.len(),
        })
    }

    /// Lets the next plan move the old files to the trash, and show the files of the mesh.
    pub(super) fn discard_old_files(&self) {
        let Some(question) = self.end_question(FolderAge::Restored) else {
            return;
        };

        // A file that the mesh has never shown to this folder now counts as a deleted version.
        let mut state = self.state.lock();
        for (path, content) in question.files {
            if !state.has_record(&self.disk.rules.slot(&path)) {
                state.past.add(path.as_bytes(), &content);
            }
        }
    }

    fn end_question(&self, age: FolderAge) -> Option<OldFilesQuestion> {
        let mut state = self.state.lock();
        if state.old_files.is_empty() {
            return None;
        }
        let question = mem::take(&mut state.old_files);
        (state.past.age, state.judging) = (age, None);
        drop(state);

        self.store_age(age);
        Some(question)
    }
}
