//! Carries out the steps of a plan on the disk and in the mesh.
//!
//! Each step runs on a thread of its own, because most of them wait for the disk.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use meshwork_crdt::{CausalContext, Dot};
use meshwork_folder::{
    AgreedFile, Content, DiskFile, FileFacts, FileForm, FileMode, FileVersion, FolderHost,
    FolderPath, FolderRecord, NewFile, NewVersion, Removal, VersionId,
};
use rustix::fs::FileType;

use super::beneath::{Beneath, DiskEntry, disk_time, is_absent, set_executable, set_permissions};
use super::control;
use super::open::{OpenFolder, dot_of, id_of_dot};
use super::placeholder::text_of;
use super::problem::SyncFailure;
use super::trash;
use crate::attachments::{
    self, FileEntry, FileError, FileRule, NewFile as FileProperties, ReceivedFile, content_type_of,
    time_of,
};
use crate::content::ContentId;
use crate::file_value::{FileValue, INLINE_BYTES_MAX};

/// A file that lies ready outside of the places of the folder.
#[derive(Debug)]
pub(super) struct StagedFile {
    temporary: TemporaryFile,
    facts: FileFacts,
    form: FileForm,
    is_settled: bool,
}

/// A file in the hidden folder. It is removed with this value, unless it has got its place.
#[derive(Debug)]
struct TemporaryFile {
    folder: Arc<Beneath>,
    place: FolderPath,
    has_moved: bool,
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if !self.has_moved
            && let Err(error) = self.folder.remove_file(&self.place)
        {
            tracing::debug!(place = %self.place, %error, "a temporary file was not removed");
        }
    }
}

impl FolderHost for OpenFolder {
    type Error = SyncFailure;
    type Staged = StagedFile;
    type Trashed = FolderPath;

    fn look(&self, path: &FolderPath) -> Result<Option<DiskFile>, SyncFailure> {
        self.go_on()?;
        let found = self.folder.entry(path)?;
        // A user may have replaced a file by a folder with the same name.
        let found = found.filter(|entry| entry.kind != FileType::Directory);
        Ok(found.map(|entry| self.files().describe(path.clone(), &entry)))
    }

    fn read(&self, file: &DiskFile) -> Result<Content, SyncFailure> {
        // A user may have removed the ending of a placeholder.
        let placeholder = self
            .files()
            .read_placeholder(&file.path, file.facts.bytes)
            .filter(|content| self.has_in_mesh(content));
        if placeholder.is_some() {
            self.learn(DiskFile {
                form: FileForm::Placeholder,
                content: placeholder,
                ..file.clone()
            });
            return Err(SyncFailure::Changed);
        }
        let mut source = self.folder.open_file(&file.path)?;
        self.expect(&source, file)?;
        let content = self.read_content(&mut source, file)?;
        self.expect(&source, file)?;
        Ok(content)
    }

    fn learn(&self, file: DiskFile) {
        self.state.lock().learn(file, &self.disk.rules);
    }

    fn stage(&self, new: &NewFile) -> Result<StagedFile, SyncFailure> {
        self.go_on()?;
        let place = control::staged(self.staged.fetch_add(1, Ordering::Relaxed));
        // Usually, the folder exists and the place is free.
        let file = self.folder.create_file(&place).or_else(|_unusual| {
            self.folder.create_parents(&place)?;
            self.folder.create_anew(&place)
        })?;
        let temporary = TemporaryFile {
            folder: Arc::clone(&self.folder),
            place,
            has_moved: false,
        };
        self.fill(&file, new)?;
        Ok(StagedFile {
            facts: self.disk.facts(&DiskEntry::of_file(&file)?),
            form: new.form,
            is_settled: self.is_settled(&file)?,
            temporary,
        })
    }

    fn staged(&self, staged: &StagedFile, to: &FolderPath) -> DiskFile {
        DiskFile {
            path: to.clone(),
            facts: staged.facts,
            form: staged.form,
            content: None,
            is_settled: staged.is_settled,
        }
    }

    fn place(&self, mut staged: StagedFile, to: &FolderPath) -> Result<(), SyncFailure> {
        self.move_new(&staged.temporary.place, to)?;
        staged.temporary.has_moved = true;
        Ok(())
    }

    fn replace(&self, mut staged: StagedFile, over: &DiskFile) -> Result<FolderPath, SyncFailure> {
        self.go_on()?;
        let find_place = || trash::place_for(&self.folder, &over.path);
        let trashed = find_place()?;
        self.folder.rename_new(&staged.temporary.place, &trashed)?;
        staged.temporary.has_moved = true;
        // From here on, the old file is in its place or in the trash.
        let replaced = self
            .folder
            .exchange(&trashed, &over.path, find_place)
            .map_err(SyncFailure::from)
            .and_then(|()| {
                let is_same = self.has_facts(&trashed, &over.facts);
                if !is_same {
                    self.folder.exchange(&trashed, &over.path, find_place)?;
                }
                is_same.then_some(()).ok_or(SyncFailure::Changed)
            });
        if let Err(error) = replaced {
            // If the old file could not return, it stays in the trash.
            if self.has_facts(&trashed, &staged.facts) {
                self.discard(&trashed);
            }
            return Err(error);
        }
        self.folder.sync_name(&trashed)?;
        self.folder.sync_name(&over.path)?;
        if over.form == FileForm::Placeholder {
            self.discard(&trashed);
        }
        Ok(trashed)
    }

    fn take_back(&self, trashed: FolderPath, to: &FolderPath) -> Result<(), SyncFailure> {
        self.move_new(&trashed, to)
    }

    fn rename(&self, file: &DiskFile, to: &FolderPath) -> Result<(), SyncFailure> {
        self.move_new(&file.path, to)?;
        self.folder.sync_name(&file.path)?;
        self.folder.remove_empty_parents(&file.path);
        Ok(())
    }

    fn remove(&self, file: &DiskFile, removal: Removal) -> Result<(), SyncFailure> {
        self.go_on()?;
        if removal == Removal::Free {
            let source = self.folder.open_file(&file.path)?;
            self.expect(&source, file)?;
            let content = self.hash(&source, file)?;
            if file.content != Some(content) {
                return Err(SyncFailure::Changed);
            }
        }
        let trashed = match removal {
            Removal::Trash => trash::place_for(&self.folder, &file.path)?,
            Removal::Placeholder | Removal::Free => self.new_place()?,
        };
        self.folder.rename_new(&file.path, &trashed)?;
        if !self.has_facts(&trashed, &file.facts) {
            // If there is another file by now, the changed one goes to the trash.
            if self.folder.rename_new(&trashed, &file.path).is_err() {
                let place = trash::place_for(&self.folder, &file.path)?;
                self.folder.rename_new(&trashed, &place)?;
            }
            return Err(SyncFailure::Changed);
        }
        self.folder.sync_name(&trashed)?;
        self.folder.sync_name(&file.path)?;
        match removal {
            Removal::Trash => {}
            Removal::Placeholder => self.discard(&trashed),
            Removal::Free => {
                self.discard(&trashed);
                if let Some(content) = file.content {
                    self.contents()?.spare(id_of(&content));
                }
            }
        }
        self.folder.remove_empty_parents(&file.path);
        Ok(())
    }

    fn set_mode(&self, file: &DiskFile, mode: FileMode) -> Result<FileFacts, SyncFailure> {
        self.go_on()?;
        let opened = self.folder.open_file(&file.path)?;
        self.expect(&opened, file)?;
        set_executable(&opened, mode)?;
        Ok(self.disk.facts(&DiskEntry::of_file(&opened)?))
    }

    fn release(&self, content: &Content) -> Result<bool, SyncFailure> {
        if is_short(content.bytes) {
            return Ok(true);
        }
        // The part of the node that looks after contents keeps enough copies of each.
        let (contents, id) = (self.contents()?, id_of(content));
        if contents.store().has_whole(id) {
            return Ok(true);
        }
        let places = self.wait(async { Ok(contents.places(&[id]).await) })?;
        Ok(places.iter().any(|places| places.others > 0))
    }

    fn last_write(&self, name: &FolderPath) -> Result<u64, SyncFailure> {
        Ok(self.writes_to(name)?.max_of(self.mesh.replica()))
    }

    fn send(&self, new: &NewVersion) -> Result<VersionId, SyncFailure> {
        let sent = self.write_version(new);
        let may_follow = match &sent {
            Ok(_) => true,
            Err(SyncFailure::File(error)) => matches!(error, FileError::Write(_)),
            Err(SyncFailure::Interrupted) => true,
            Err(
                SyncFailure::Changed
                | SyncFailure::NotMounted
                | SyncFailure::NoContent
                | SyncFailure::Io(_),
            ) => false,
        };
        if !may_follow {
            self.record(FolderRecord::Cancelled(new.file.path.clone()))?;
        }
        sent
    }

    fn delete(&self, name: &FolderPath, versions: &[VersionId]) -> Result<(), SyncFailure> {
        let entry = self.entry(name)?;
        let seen = CausalContext::from_dots(versions.iter().map(dot_of));
        match self.wait(entry.delete(FileRule::Over(seen))) {
            Ok(Some(written)) => {
                self.note_write((name, written.dot), versions, None);
                Ok(())
            }
            // Another value has replaced the file.
            Ok(None) | Err(SyncFailure::File(FileError::NotAFile)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn agreed(&self, path: &FolderPath) -> Option<AgreedFile> {
        let slot = self.disk.rules.slot(path);
        self.state.lock().records.agreed.get(&slot).cloned()
    }

    fn record(&self, record: FolderRecord) -> Result<(), SyncFailure> {
        Ok(self.append(record)?)
    }

    fn changed(&self, _: &FolderPath) -> SyncFailure {
        SyncFailure::Changed
    }
}

impl OpenFolder {
    /// Refuses to change anything in a folder that is not mounted, paused or has no marker.
    fn go_on(&self) -> Result<(), SyncFailure> {
        if self.stop.is_cancelled() {
            return Err(SyncFailure::Interrupted);
        }
        self.check().map_err(|_no_marker| SyncFailure::NotMounted)
    }

    /// Checks that an open file is still the one that was planned for.
    fn expect(&self, opened: &File, file: &DiskFile) -> Result<(), SyncFailure> {
        let entry = DiskEntry::of_file(opened)?;
        match entry.kind == FileType::RegularFile && self.disk.facts(&entry) == file.facts {
            true => Ok(()),
            false => Err(SyncFailure::Changed),
        }
    }

    /// Whether a file that was moved has these facts.
    fn has_facts(&self, place: &FolderPath, facts: &FileFacts) -> bool {
        let found = self.folder.entry(place).ok().flatten();
        found.is_some_and(|found| {
            found.kind == FileType::RegularFile && self.disk.facts(&found) == *facts
        })
    }

    /// Whether another change of a file would get another time.
    fn is_settled(&self, file: &File) -> Result<bool, SyncFailure> {
        let modified_ns = DiskEntry::of_file(file)?.modified_ns;
        let past_ns = disk_time(&self.lock)?.abs_diff(modified_ns);
        Ok(past_ns > self.disk.tick_ns.unsigned_abs())
    }

    /// Moves a file to a free place in the folder, and creates the folders above it.
    fn move_new(&self, from: &FolderPath, to: &FolderPath) -> Result<(), SyncFailure> {
        self.go_on()?;
        let mut moved = self.folder.rename_new(from, to);
        // Another step may remove the new folder again, because it is empty.
        for _ in 0..2 {
            if moved.as_ref().is_err_and(is_absent) {
                self.folder.create_parents(to)?;
                moved = self.folder.rename_new(from, to);
            }
        }
        moved?;
        Ok(self.folder.sync_name(to)?)
    }

    /// Returns a place for a temporary file.
    fn new_place(&self) -> Result<FolderPath, SyncFailure> {
        let place = control::staged(self.staged.fetch_add(1, Ordering::Relaxed));
        self.folder.create_parents(&place)?;
        Ok(place)
    }

    /// Removes a temporary file.
    fn discard(&self, place: &FolderPath) {
        if let Err(error) = self.folder.remove_file(place) {
            tracing::debug!(%place, %error, "a temporary file was not removed");
        }
    }
}

/// Contents on their way between the folder and the mesh.
impl OpenFolder {
    /// Whether a file of the folder has this content in the mesh.
    fn has_in_mesh(&self, content: &Content) -> bool {
        let state = self.state.lock();
        let mut versions = state.mesh.values().flatten();
        versions.any(|version| version.content == *content)
    }

    /// Reads a file. If its content is not in the mesh yet, this node takes a copy of it.
    fn read_content(&self, source: &mut File, file: &DiskFile) -> Result<Content, SyncFailure> {
        let known: Vec<Content> = {
            let state = self.state.lock();
            let versions = state.mesh.get(&file.path).into_iter().flatten();
            versions.map(|version| version.content).collect()
        };
        let may_be_known = known.iter().any(|known| known.bytes == file.facts.bytes);
        if is_short(file.facts.bytes) || may_be_known {
            let content = self.hash(source, file)?;
            if is_short(content.bytes) || known.contains(&content) {
                return Ok(content);
            }
            source.rewind()?;
        }
        let store = Arc::clone(self.contents()?.store());
        store
            .check_room(file.facts.bytes)
            .map_err(FileError::from)?;
        let mut new = store.receive(None).map_err(FileError::from)?;
        while new.copy_from(source).map_err(FileError::from)? > 0 {
            self.go_on()?;
            if new.received() > file.facts.bytes {
                return Err(SyncFailure::Changed);
            }
        }
        if new.received() != file.facts.bytes {
            return Err(SyncFailure::Changed);
        }
        let pinned = new.finish().map_err(FileError::from)?;
        let id = pinned.id();
        let content = Content {
            hash: id.root,
            bytes: id.bytes,
        };
        self.pinned.lock().insert(content, pinned);
        Ok(content)
    }

    /// Computes the hash of a file that must not change meanwhile.
    fn hash(&self, source: &File, file: &DiskFile) -> Result<Content, SyncFailure> {
        let (mut hasher, mut bytes, mut piece) = (blake3::Hasher::new(), 0, Vec::new());
        loop {
            self.go_on()?;
            piece.clear();
            let length = source.take(PIECE_BYTES).read_to_end(&mut piece)?;
            bytes += length as u64;
            hasher.update(&piece);
            if length == 0 || bytes > file.facts.bytes {
                break;
            }
        }
        match bytes == file.facts.bytes {
            true => Ok(Content {
                hash: *hasher.finalize().as_bytes(),
                bytes,
            }),
            false => Err(SyncFailure::Changed),
        }
    }

    /// Writes a version from the mesh to a new file, with its time and permissions.
    fn fill(&self, mut file: &File, new: &NewFile) -> Result<(), SyncFailure> {
        match new.form {
            FileForm::Placeholder => file.write_all(text_of(&new.version.content).as_bytes())?,
            FileForm::Whole => self.fetch(file, new)?,
        }
        if let Some(over) = &new.over
            && let Some(old) = self.folder.entry(&over.path)?
        {
            set_permissions(file, old.mode)?;
        }
        if self.disk.rules.has_modes && new.form == FileForm::Whole {
            let mode = match new.version.executable {
                true => FileMode::Program,
                false => FileMode::Plain,
            };
            set_executable(file, mode)?;
        }
        // Some disks cannot store every time, for example one before 1980.
        if let Err(error) = file.set_modified(time_of(new.version.modified_ms)) {
            tracing::debug!(path = %new.to, %error, "a file has the time of its arrival");
        }
        Ok(file.sync_all()?)
    }

    /// Fetches the content of a version, and writes it to a file.
    fn fetch(&self, file: &File, new: &NewFile) -> Result<(), SyncFailure> {
        let entry = self.entry(&new.name)?;
        let target = file.try_clone()?;
        let fetched = self.wait(async {
            let (versions, _) = entry.versions().await?;
            let mut versions = versions.iter().map(|(_, file)| file);
            let version = versions.find(|file| is_of(file, &new.version.content));
            let reader = entry.open(version.ok_or(FileError::Changed)?).await?;
            let fetched = reader.fetch(|progress| {
                let mut state = self.state.lock();
                state.fetched.insert(new.to.clone(), progress.here_bytes);
            });
            fetched.await?;
            reader.copy_to(target).await
        });
        self.state.lock().fetched.remove(&new.to);
        match fetched {
            Err(SyncFailure::File(FileError::Changed)) => Err(SyncFailure::Changed),
            fetched => fetched,
        }
    }

    /// Writes a file of the folder to the mesh.
    fn write_version(&self, new: &NewVersion) -> Result<VersionId, SyncFailure> {
        self.go_on()?;
        let entry = self.entry(&new.name)?;
        let version = self.version_of(&entry, new)?;
        let (modified_ms, executable) = (version.file.modified_ms, version.file.executable);
        let seen = CausalContext::from_dots(new.seen.iter().map(dot_of));
        let (_, written) = self.wait(entry.write(version, FileRule::Over(seen)))?;
        let id = id_of_dot(written.dot);
        let version = FileVersion {
            id,
            content: new.content,
            modified_ms,
            executable,
        };
        self.note_write((&new.name, written.dot), &new.seen, Some(version));
        Ok(id)
    }

    /// Updates the tree of the mesh after a write.
    fn note_write(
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
}

/// New versions of files in the mesh.
impl OpenFolder {
    /// Returns a version for the mesh. Its content is on this node, or another file in the mesh
    /// refers to it.
    fn version_of(
        &self,
        entry: &FileEntry,
        new: &NewVersion,
    ) -> Result<attachments::NewVersion, SyncFailure> {
        let name = String::from_utf8_lossy(new.name.file_name());
        let content_type = content_type_of(Path::new(name.as_ref())).to_owned();
        let modified_ms = new.file.facts.modified_ns.div_euclid(1_000_000);
        let properties = FileProperties {
            modified: Some(time_of(modified_ms)),
            executable: new.executable,
            content_type,
        };
        let pinned = self.pinned.lock().remove(&new.content);
        if let Some(pinned) = pinned {
            return Ok(entry.version(ReceivedFile::Stored(pinned), &properties));
        }
        let old = new.instead_of.as_ref().map(|old| &old.name);
        for name in old.into_iter().chain([&new.name]) {
            if let Some(file) = self.value_of(name, &new.content)? {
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
        let Some(file) = self.value_elsewhere(&new.content)? else {
            return Err(self.forget_content(new));
        };
        let mut copy = entry.copy_of(&file);
        copy.file.properties = Vec::new();
        copy.file.executable = new.executable;
        copy.file.modified_ms = modified_ms;
        copy.file.content_type = properties.content_type;
        Ok(copy)
    }

    /// Reads a short file whose content is known.
    fn read_short(&self, new: &NewVersion) -> Result<Vec<u8>, SyncFailure> {
        let source = self.folder.open_file(&new.file.path)?;
        let mut content = Vec::new();
        source
            .take(new.content.bytes + 1)
            .read_to_end(&mut content)?;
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
    fn value_of(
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
        let (versions, _) = self.wait(entry.versions())?;
        let mut files = versions.into_iter().map(|(_, file)| file);
        Ok(files.find(|file| is_of(file, content)))
    }

    /// Returns any file in the mesh with this content.
    fn value_elsewhere(&self, content: &Content) -> Result<Option<FileValue>, SyncFailure> {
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
            Some(name) => self.value_of(&name, content),
            None => Ok(None),
        }
    }
}

/// Whether a version in the mesh has this content.
fn is_of(file: &FileValue, content: &Content) -> bool {
    (file.root, file.bytes) == (content.hash, content.bytes)
}

fn id_of(content: &Content) -> ContentId {
    ContentId {
        root: content.hash,
        bytes: content.bytes,
    }
}

/// Whether a content is part of the value of its key.
fn is_short(bytes: u64) -> bool {
    bytes <= INLINE_BYTES_MAX as u64
}

/// The number of bytes that are read at once.
const PIECE_BYTES: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_file_that_gets_no_place_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let folder = Arc::new(Beneath::open(root.path()).unwrap());
        let place = control::staged(1);
        folder.create_parents(&place).unwrap();
        folder.create_file(&place).unwrap();
        drop(TemporaryFile {
            folder: Arc::clone(&folder),
            place: place.clone(),
            has_moved: false,
        });
        assert_eq!(folder.entry(&place).unwrap(), None);
    }
}
