//! Takes the subfolders that a user has left out from this disk.
//!
//! The rules of the folder ignore them, so none of these removals reaches the mesh.

use meshwork_folder::{
    AgreedFile, Content, DiskFile, FileForm, FolderHost, Removal, Step, carry_out,
};

use super::hidden_moves::STRAY;
use super::open::OpenFolder;
use super::problem::SyncFailure;

impl OpenFolder {
    /// Removes the unchanged files of such subfolders, and the records of absent ones. Returns the number
    /// of files that stay. This blocks.
    pub(super) fn clear_left_out(&self) -> usize {
        let files: Vec<AgreedFile> = {
            let state = self.state.lock();
            let agreed = state.records.agreed.values();
            agreed
                .filter(|it| state.lendable.leaves_out(&it.name))
                .cloned()
                .collect()
        };

        // Other members store all missing copies at once.
        self.review_copies(&files);

        // The markers of directories come last, because only an empty directory is removed.
        let (markers, files): (Vec<AgreedFile>, Vec<AgreedFile>) = files
            .into_iter()
            .partition(|it| it.content == Content::DIRECTORY);
        let all = files.iter().chain(markers.iter().rev());
        let reason = |failure: SyncFailure| match failure == SyncFailure::Changed {
            true => STRAY.to_owned(),
            false => failure.to_string(),
        };
        let stayed = all.filter_map(|it| Some((it.path.clone(), reason(self.clear(it).err()?))));
        let stayed = Vec::from_iter(stayed);

        let count = stayed.len();
        self.state.lock().uncleared = stayed;
        count
    }

    fn clear(&self, known: &AgreedFile) -> Result<(), SyncFailure> {
        let found = self.look(&known.path)?;
        let is_same = |it: &DiskFile| it.facts == known.facts && it.form == known.form;
        let removal = match known.form {
            FileForm::Whole => Removal::Free,
            FileForm::Placeholder => Removal::Placeholder,
        };

        // The removal reads the file again, so a change time since the last scan need not prevent it.
        if known.content != Content::DIRECTORY
            && let Some(entry) = self.folder.entry(&known.path)?
        {
            self.state.lock().change_times.note(&known.path, &entry);
        }

        if let Some(file) = found {
            // The record stays, so that the change is no conflict once the subfolder is included again.
            let step = is_same(&file).then_some(Step::Remove(file, removal));
            let step = step.ok_or(SyncFailure::Changed)?;
            self.keep_leaving_patterns(&step)?;
            return carry_out(vec![step], self).pop().unwrap_or(Ok(()));
        }
        carry_out(vec![Step::Forget(known.path.clone())], self)
            .pop()
            .unwrap_or(Ok(()))
    }
}
