//! Writes files of a folder to the mesh.

use std::io::Read;
use std::path::Path;

use meshwork_base::platform::FileAudience;
use meshwork_crdt::{CausalContext, Dot};
use meshwork_folder::{
    Content, DiskFile, FileForm, FileVersion, FolderHost, FolderPath, FolderRecord, NewVersion,
    VersionId,
};
use meshwork_node::NewFile as FileProperties;
use meshwork_node::internals::files;
use meshwork_node::internals::files::{
    FileEntry, FileRule, ReceivedFile, content_type_of, time_of,
};
use meshwork_store::content::PinnedContent;
use meshwork_store::file_value::FileValue;

use super::content::{id_of, is_of, is_short};
use super::open::{OpenFolder, dot_of, id_of_dot};
use super::privacy::PrivateParts;
use super::problem::SyncFailure;

impl OpenFolder {
    /// Writes files of the folder to the mesh, and cancels the records of those that certainly were
    /// not written.
    pub(super) fn send_all(&self, new: &[&NewVersion]) -> Vec<Result<VersionId, SyncFailure>> {
        let may_send = self.go_on();
        let checked = self.check_patterns(new.iter().map(|new| &new.file.path));
        let sent = self.wait_all(new.iter().zip(checked).map(async |(new, checked)| {
            may_send.clone().and(checked)?;
            self.write_version(new).await
        }));
        let ended = new.iter().zip(sent).map(|(new, sent)| {
            if sent
                .as_ref()
                .is_err_and(|failure| !failure.may_have_written())
            {
                self.record(FolderRecord::Cancelled(new.file.path.clone()))?;
            }
            sent
        });
        ended.collect()
    }

    /// Returns the private parts of a new version.
    fn private_parts(&self, new: &NewVersion) -> PrivateParts {
        let before = self.state.lock().private_parts(&new.name);
        if !self.disk.rules.has_modes {
            return before;
        }

        let here = PrivateParts::on_disk(&self.folder, &new.file.path);
        if self.disk.usual_audience == FileAudience::All {
            return here;
        }

        // The mask of this process closes all files and directories that the sync creates. For these,
        // only the mesh knows whether a user has closed them.
        let state = self.state.lock();
        let is_new = new.seen.is_empty() && new.instead_of.is_none();
        let earlier = new
            .instead_of
            .as_ref()
            .map(|old| state.private_parts(&old.name));
        let known = if is_new {
            here.unless_open_in(&state, &new.name)
        } else {
            before.with(earlier.unwrap_or_default())
        };
        here.beyond(self.disk.usual_audience).with(known)
    }

    /// Writes a file of the folder to the mesh.
    async fn write_version(&self, new: &NewVersion) -> Result<VersionId, SyncFailure> {
        let entry = self.entry(&new.name)?;
        // The patterns may have changed since the plan.
        self.name_of(entry.key()).ok_or(SyncFailure::Changed)?;
        let mut version = self.version_of(&entry, new).await?;
        let private = self.private_parts(new);
        private.write(entry.key(), &mut version.file);
        self.mark_date_change(new, &mut version.file);
        let (dot, version) = write_over(&entry, version, new.content, &new.seen).await?;
        self.note_write((&new.name, dot), &new.seen, Some(version));
        let mut state = self.state.lock();
        state.note_private(&new.name, private);
        let renamed = new
            .instead_of
            .iter()
            .filter(|old| old.form == FileForm::Placeholder);
        state.renamed.extend(renamed.map(|old| old.name.clone()));
        Ok(id_of_dot(dot))
    }

    /// Updates the tree of the mesh after a write.
    pub(super) fn note_write(
        &self,
        (name, dot): (&FolderPath, Dot),
        replaced: &[VersionId],
        new: Option<FileVersion>,
    ) {
        let mut state = self.state.lock();
        state.note_write((name, id_of_dot(dot)), replaced, new);
        drop(state);
        self.written.notify_one();
    }

    /// Returns a version for the mesh. Its content is in the store or in this folder, or another file
    /// in the mesh refers to it.
    async fn version_of(
        &self,
        entry: &FileEntry,
        new: &NewVersion,
    ) -> Result<files::NewVersion, SyncFailure> {
        if new.content == Content::DIRECTORY {
            return Ok(entry.directory());
        }
        let name = String::from_utf8_lossy(new.name.file_name());
        let content_type = content_type_of(Path::new(name.as_ref())).to_owned();
        let modified_ms = new.file.facts.modified_ns.div_euclid(1_000_000);
        let properties = FileProperties {
            modified: Some(time_of(modified_ms)),
            executable: new.executable,
            content_type,
        };
        let pinned = self.pinned.lock().remove(&new.content);
        match pinned {
            Some(Some(pinned)) => {
                return Ok(entry.version(ReceivedFile::Stored(pinned), &properties));
            }
            Some(None) => return Ok(entry.version_with(id_of(&new.content), &properties)),
            None => {}
        }
        let old = new.instead_of.as_ref().map(|old| &old.name);
        for name in old.into_iter().chain([&new.name]) {
            if let Some(file) = self.value_of(name, &new.content).await? {
                self.entry(name)?.announce_move(&file).await;
                let mut copy = entry.copy_of(&file);
                copy.file.executable = new.executable;
                copy.file.modified_ms = modified_ms;
                return Ok(copy);
            }
        }
        if new.file.form == FileForm::Whole && is_short(new.content.bytes) {
            let content = self.read_short(new)?;
            return Ok(entry.version(ReceivedFile::Short(content), &properties));
        }
        // A second file with the same long content needs no search of the whole tree.
        if let Some(pinned) = self.pin_stored(&new.content)? {
            return Ok(entry.version(ReceivedFile::Stored(pinned), &properties));
        }
        let Some(file) = self.value_elsewhere(&new.content).await? else {
            // The placeholder comes from another folder, or returns to this one.
            if new.file.form == FileForm::Placeholder && self.is_stored(&new.content).await? {
                return Ok(entry.version_with(id_of(&new.content), &properties));
            }
            return Err(self.forget_content(new));
        };
        let mut copy = entry.copy_of(&file);
        copy.file.properties = Vec::new();
        copy.file.executable = new.executable;
        copy.file.modified_ms = modified_ms;
        copy.file.content_type = properties.content_type;
        Ok(copy)
    }

    /// Pins a long content if this node has all of it.
    pub(super) fn pin_stored(
        &self,
        content: &Content,
    ) -> Result<Option<PinnedContent>, SyncFailure> {
        let (contents, id) = (self.contents()?, id_of(content));
        let pinned = contents.store().pin(id);
        let found = contents.store().find(id)?;
        Ok(found.is_some_and(|it| it.is_whole()).then_some(pinned))
    }

    /// Reads a short file whose content is known.
    fn read_short(&self, new: &NewVersion) -> Result<Vec<u8>, SyncFailure> {
        let mut content = self.read_link(&new.file)?.unwrap_or_default();
        if content.is_empty() {
            let source = self.folder.open_file(&new.file.path)?;
            source
                .take(new.content.bytes + 1)
                .read_to_end(&mut content)?;
        }

        match *blake3::hash(&content).as_bytes() == new.content.hash {
            true => Ok(content),
            false => Err(self.forget_content(new)),
        }
    }

    /// Lets the next plan read a file again. Returns the reason.
    fn forget_content(&self, new: &NewVersion) -> SyncFailure {
        if new.file.form == FileForm::Placeholder {
            return SyncFailure::NoContent;
        }
        self.learn(DiskFile {
            content: None,
            ..new.file.clone()
        });
        SyncFailure::Changed
    }

    /// Returns the version of a file in the mesh with this content.
    pub(super) async fn value_of(
        &self,
        name: &FolderPath,
        content: &Content,
    ) -> Result<Option<FileValue>, SyncFailure> {
        let is_there = {
            let state = self.state.lock();
            let mut versions = state.mesh.get(name).into_iter().flatten();
            versions.any(|version| version.content == *content)
        };
        if !is_there {
            return Ok(None);
        }
        let entry = self.entry(name)?;
        let (versions, _) = entry.versions().await?;
        let mut files = versions.into_iter().map(|(_, file)| file);
        Ok(files.find(|file| is_of(file, content)))
    }

    /// Returns any file in the mesh with this content.
    async fn value_elsewhere(&self, content: &Content) -> Result<Option<FileValue>, SyncFailure> {
        let name = {
            let state = self.state.lock();
            let mut files = state.mesh.iter();
            let found = files.find(|(_, versions)| {
                let mut contents = versions.iter().map(|version| version.content);
                contents.any(|found| found == *content)
            });
            found.map(|(name, _)| name.clone())
        };
        match name {
            Some(name) => self.value_of(&name, content).await,
            None => Ok(None),
        }
    }
}

/// Writes a version in the place of the `replaced` ones.
pub(super) async fn write_over(
    entry: &FileEntry,
    version: files::NewVersion,
    content: Content,
    replaced: &[VersionId],
) -> Result<(Dot, FileVersion), SyncFailure> {
    let (modified_ms, executable) = (version.file.modified_ms, version.file.executable);
    let replaced = CausalContext::from_dots(replaced.iter().map(dot_of));
    let (_, written) = entry.write(version, FileRule::Over(replaced)).await?;
    let id = id_of_dot(written.dot);
    Ok((
        written.dot,
        FileVersion {
            id,
            content,
            modified_ms,
            executable,
        },
    ))
}
