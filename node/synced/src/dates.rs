//! Versions that change only the date of a file.
//!
//! An editor that saves an unchanged file makes such a version. It must not become a conflict with
//! an edit on a machine without a network, so it is marked, and the edit replaces it.

use std::io;

use meshwork_base::platform::DiskEntry;
use meshwork_crdt::CausalContext;
use meshwork_folder::{DiskFile, FileFacts, FolderPast, NewFile, NewVersion};
use meshwork_node::internals::files::{FileRule, time_of};
use meshwork_store::file_value::{FileProperty, FileValue};

use super::content::is_of;
use super::open::{OpenFolder, id_of_dot};
use super::privacy::NAMESPACE;
use super::problem::SyncFailure;

/// The property of a version with the content of its predecessor.
const NAME: &str = "redated";

impl OpenFolder {
    /// Marks a new version if only its date differs from the versions that it replaces.
    pub(super) fn mark_date_change(&self, new: &NewVersion, file: &mut FileValue) {
        file.properties.retain(|it| !is_property(it));

        let state = self.state.lock();
        let versions = state.mesh.get(&new.name).into_iter().flatten();
        let mut replaced = versions.filter(|it| new.seen.contains(&it.id)).peekable();
        let is_date_change = replaced.peek().is_some()
            && replaced.all(|it| {
                (it.content, it.executable) == (new.content, new.executable)
                    && it.modified_ms != file.modified_ms
            });
        if is_date_change {
            file.properties.push(FileProperty {
                namespace: NAMESPACE.into(),
                name: NAME.into(),
                value: String::new(),
            });
        }
    }

    /// Deletes a version instead of showing it, if it only gives a new date to a content that this
    /// folder has replaced. This blocks.
    pub(super) fn drop_outdated_date(&self, new: &NewFile) -> Result<(), SyncFailure> {
        let content = &new.version.content;
        let beside = self.shown_beside(&new.name, &new.version.ids);
        let was_replaced = !beside.is_empty() && {
            let state = self.state.lock();
            let mut shown = state.differing_files().filter(|it| it.name == new.name);
            state.past.has_had(&new.name, content) && shown.all(|it| it.content != *content)
        };
        if !was_replaced || new.over.is_some() {
            return Ok(());
        }

        let entry = self.entry(&new.name)?;
        let (versions, _) = self.wait(entry.versions())?;
        let (alike, others): (Vec<_>, Vec<_>) =
            versions.iter().partition(|(_, file)| is_of(file, content));
        let is_marked = |file: &FileValue| file.properties.iter().any(is_property);
        if others.is_empty() || !alike.iter().all(|(_, file)| is_marked(file)) {
            return Ok(());
        }

        let dots = Vec::from_iter(alike.iter().map(|(dot, _)| *dot));
        let seen = CausalContext::from_dots(dots.iter().copied());
        if let Some(written) = self.wait(entry.delete(FileRule::Over(seen)))? {
            let deleted = Vec::from_iter(dots.into_iter().map(id_of_dot));
            self.note_write((&new.name, written.dot), &deleted, None);
        }
        Err(SyncFailure::Changed)
    }

    /// Gives a file the date of its version, and returns its facts.
    pub(super) fn apply_date(
        &self,
        file: &DiskFile,
        modified_ms: i64,
    ) -> Result<FileFacts, SyncFailure> {
        self.check_unused(file)?;
        if let Some(facts) = self.link_facts(file)? {
            return Ok(facts);
        }
        let opened = self.folder.open_file(&file.path)?;
        self.expect(&opened, file)?;

        // Windows needs a handle for writing, which elsewhere would look like an edit.
        let date = time_of(modified_ms);
        let set = opened.set_modified(date).or_else(|error| {
            match error.kind() == io::ErrorKind::PermissionDenied {
                true => self.folder.open_to_write(&file.path)?.set_modified(date),
                false => Err(error),
            }
        });
        if let Err(error) = set {
            tracing::debug!(path = %file.path, %error, "a file keeps its earlier date");
        }

        self.flush_file_at(&file.path)?;
        Ok(self.disk.facts(&DiskEntry::of_file(&opened)?))
    }
}

fn is_property(property: &FileProperty) -> bool {
    property.namespace == NAMESPACE && property.name == NAME
}
