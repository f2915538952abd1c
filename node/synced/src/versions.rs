//! The versions of a file beside the present one: earlier ones, concurrent ones, and those of
//! placeholders that have left the folder.

use meshwork_folder::{
    AgreedFile, Content, FileForm, FolderAge, FolderHost, FolderPast, FolderPath, FolderRecord,
    VersionId, placeholder_of,
};
use meshwork_node::internals::files::{FileRule, files_in};
use meshwork_node::{FileError, Options};

use super::content::{is_of, is_short};
use super::control::kept_content;
use super::open::OpenFolder;
use super::problem::{FolderFailure, SyncFailure};
use super::send::write_over;

/// Maximum number of earlier versions that are compared with a file of an old copy.
const RECALLED_MAX: usize = 64;

impl OpenFolder {
    /// Looks for a file of an old copy in the history of the mesh. Without an answer, the file
    /// counts as unknown, and is kept.
    pub(super) fn recall(&self, name: &FolderPath, content: &Content) {
        let is_needed = {
            let state = self.state.lock();
            let is_live = state
                .mesh
                .get(name)
                .into_iter()
                .flatten()
                .any(|it| it.content == *content);
            state.past.age != FolderAge::Current && !is_live && !state.past.has_had(name, content)
        };
        if is_needed && self.wait(self.is_in_history(name, content)) == Ok(true) {
            self.state.lock().past.add(name.as_bytes(), content);
        }
    }

    async fn is_in_history(
        &self,
        name: &FolderPath,
        content: &Content,
    ) -> Result<bool, SyncFailure> {
        let (entry, timeout) = (self.entry(name)?, Options::default().timeout);
        let page = self
            .mesh
            .history(entry.key(), None, timeout)
            .await
            .map_err(FileError::from)?;
        for version in page.versions.iter().take(RECALLED_MAX) {
            let mut object = version.object();
            if object.is_none() && (!is_short(content.bytes) || version.bytes > content.bytes) {
                let whole = self
                    .mesh
                    .past_version(entry.key(), version.id, timeout)
                    .await;
                object = whole.map_err(FileError::from)?.and_then(|it| it.object());
            }
            if object.is_some_and(|it| {
                files_in(entry.key(), &it)
                    .iter()
                    .any(|file| is_of(file, content))
            }) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Keeps the version at a path, and deletes the other versions of its file that the folder shows.
    pub(super) fn resolve(&self, path: &FolderPath) -> Result<(), FolderFailure> {
        let no_conflict = || FolderFailure::NoConflict(path.to_string());
        let kept = self.agreed(path).ok_or_else(no_conflict)?;
        let others: Vec<VersionId> = {
            let state = self.state.lock();
            let mut versions = state.mesh.get(&kept.name).into_iter().flatten();
            versions
                .find(|it| it.content == kept.content)
                .ok_or_else(no_conflict)?;
            let shown = state
                .differing_files()
                .filter(|it| it.name == kept.name && it.content != kept.content);
            shown.flat_map(|it| it.versions.clone()).collect()
        };
        match others.is_empty() || self.look(path)?.is_none() {
            true => Err(no_conflict()),
            false => Ok(self.delete(&kept.name, &others)?),
        }
    }

    /// Deletes versions of a conflict by writing the version again that stays in the folder. Returns
    /// `false` if none stays.
    ///
    /// With plain deletions, two users that each keep their own version would delete the file.
    pub(super) fn replace_by_kept(
        &self,
        name: &FolderPath,
        deleted: &[VersionId],
    ) -> Result<bool, SyncFailure> {
        for kept in self.shown_beside(name, deleted) {
            if self
                .look(&kept.path)?
                .is_none_or(|it| it.facts != kept.facts)
            {
                continue;
            }
            let Some(file) = self.wait(self.value_of(name, &kept.content))? else {
                continue;
            };
            let (entry, replaced) = (self.entry(name)?, [deleted, &kept.versions].concat());
            let (dot, version) = self.wait(write_over(
                &entry,
                entry.copy_of(&file),
                kept.content,
                &replaced,
            ))?;
            // The record comes first, because the new tree lets the next plan move the file.
            if self.agreed(&kept.path).as_ref() == Some(&kept) {
                let versions = vec![version.id];
                self.record(FolderRecord::Agreed(AgreedFile { versions, ..kept }))?;
            }
            self.note_write((name, dot), &replaced, Some(version));
            return Ok(true);
        }
        Ok(false)
    }

    /// Returns the files that show other versions of a conflict.
    pub(super) fn shown_beside(
        &self,
        name: &FolderPath,
        versions: &[VersionId],
    ) -> Vec<AgreedFile> {
        let state = self.state.lock();
        let mut live = state.mesh.get(name).into_iter().flatten();
        if live.all(|it| versions.contains(&it.id)) {
            return Vec::new();
        }
        let shown = state.differing_files().filter(|it| it.name == *name);
        shown
            .filter(|it| !it.versions.iter().any(|id| versions.contains(id)))
            .cloned()
            .collect()
    }

    /// Gives a content a hidden name before the versions of its placeholder are deleted. A user may
    /// have moved the placeholder to another disk, which looks the same as its deletion.
    pub(super) async fn keep_for_placeholder(
        &self,
        name: &FolderPath,
        versions: &[VersionId],
    ) -> Result<(), SyncFailure> {
        let content = {
            let mut state = self.state.lock();
            let is_renamed = state.renamed.remove(name);
            let usual = [name.clone(), placeholder_of(name)]
                .map(|it| state.records.agreed.get(&self.disk.rules.slot(&it)));
            let mut files = usual.into_iter().flatten().chain(state.differing_files());
            let deleted = files.find(|it| it.name == *name && it.versions == versions);
            deleted
                .filter(|it| it.form == FileForm::Placeholder && !is_renamed)
                .map(|it| it.content)
        };
        if let Some(content) = content
            && let Some(file) = self.value_of(name, &content).await?
        {
            let entry = self.entry(&kept_content(&content.hash))?;
            entry.write(entry.copy_of(&file), FileRule::None).await?;
        }
        Ok(())
    }
}
