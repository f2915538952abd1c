//! Carries out the steps of a plan on the disk and in the mesh.
//!
//! Each batch of steps runs on a thread of its own, because most of them wait for the disk.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use meshwork_base::platform::{DiskEntry, EntryType, HAS_CHANGE_TIMES, is_absent, set_executable};
use meshwork_crdt::CausalContext;
use meshwork_folder::{
    AgreedFile, Content, DiskFile, FileFacts, FileForm, FileMode, FolderHost, FolderPath,
    FolderRecord, NewFile, NewVersion, Removal, VersionId, placeholder_of, without_placeholder,
};
use meshwork_node::FileError;
use meshwork_node::internals::files::{FileRule, is_of_desktop};

use super::content::id_of;
use super::lending::is_lendable;
use super::links;
use super::open::{OpenFolder, dot_of};
use super::privacy::PrivateParts;
use super::problem::SyncFailure;
use super::stage::StagedFile;
use super::trash;

impl FolderHost for OpenFolder {
    type Error = SyncFailure;
    type Staged = StagedFile;
    type Trashed = FolderPath;

    fn look(&self, path: &FolderPath) -> Result<Option<DiskFile>, SyncFailure> {
        self.go_on()?;
        if let Some(directory) = path.marked_directory() {
            return match self.folder.folder(Some(&directory)) {
                Err(error) if is_absent(&error) => Ok(None),
                opened => Ok(self.files().marker(&directory, &opened?.names()?)),
            };
        }
        let found = self.folder.entry(path)?;
        // A user may have replaced a file by a folder with the same name.
        let found = found.filter(|entry| entry.kind != EntryType::Directory);
        Ok(found.map(|entry| self.files().describe(path.clone(), &entry)))
    }

    fn read(&self, file: &DiskFile) -> Result<Content, SyncFailure> {
        if let Some(link) = self.read_link(file)? {
            if let Some(entry) = self.folder.entry(&file.path)? {
                self.state.lock().change_times.note(&file.path, &entry);
            }
            return Ok(links::content_of(&link));
        }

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
        let entry = DiskEntry::of_file(&source)?;
        let content = self.read_content(&mut source, file)?;
        self.expect(&source, file)?;
        self.state.lock().change_times.note(&file.path, &entry);
        self.recall(&file.path, &content);
        Ok(content)
    }

    fn learn(&self, file: DiskFile) {
        self.state.lock().learn(file, &self.disk.rules);
    }

    fn flush(&self, paths: &[&FolderPath]) -> Vec<Result<(), SyncFailure>> {
        self.flush_all(paths)
    }

    fn stage(&self, new: &[&NewFile]) -> Vec<Result<StagedFile, SyncFailure>> {
        self.stage_all(new)
    }

    fn staged(&self, staged: &StagedFile, to: &FolderPath) -> DiskFile {
        staged.found_at(to)
    }

    fn place(&self, staged: Vec<(StagedFile, &FolderPath)>) -> Vec<Result<(), SyncFailure>> {
        let may_change = self.go_on();
        let moved = staged.into_iter().map(|(mut staged, to)| {
            may_change.clone()?;
            let _turn = self.directories_turn.read();
            if self.has_other_form(to) {
                // The directory exists, unless a user has just moved it. It must not come back then.
                staged.move_by(|from| self.folder.rename_new(from, to))?;
                return Ok(to.clone());
            }

            staged.private.protect_directories(&self.folder, to)?;
            if let Some(directory) = to.marked_directory() {
                self.folder.create_parents(to)?;
                return Ok(directory);
            }
            staged.move_by(|from| self.move_unflushed(from, to))?;
            Ok(to.clone())
        });
        // All files are moved first, so that one flush of a folder serves all its new names.
        let moved: Vec<Result<FolderPath, SyncFailure>> = moved.collect();
        let mut flushed: BTreeMap<Option<FolderPath>, Result<(), SyncFailure>> = BTreeMap::new();
        let placed = moved.into_iter().map(|to| {
            let to = to?;
            let flush = || self.flush_name(&to);
            flushed.entry(to.parent()).or_insert_with(flush).clone()
        });
        placed.collect()
    }

    fn replace(&self, mut staged: StagedFile, over: &DiskFile) -> Result<FolderPath, SyncFailure> {
        self.keep_original(over)?;
        self.check_unused(over)?;
        self.check_content(over)?;
        staged
            .private
            .protect_directories(&self.folder, &over.path)?;
        let _turn = self.trash.enter(&self.folder);
        let find_place = || trash::place_for(&self.folder, &over.path);
        let trashed = find_place()?;
        staged.move_by(|from| self.folder.rename_new(from, &trashed))?;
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
            // An exchange of several renames can fail halfway. The gap is no deletion by the user.
            let has_stayed =
                error == SyncFailure::Changed || self.has_facts(&over.path, &over.facts);
            return Err(match has_stayed {
                true => error,
                false => SyncFailure::Unflushed(error.to_string()),
            });
        }
        self.flush_name(&trashed)?;
        self.flush_name(&over.path)?;
        if over.form == FileForm::Placeholder {
            self.discard(&trashed);
        }
        Ok(trashed)
    }

    fn take_back(&self, trashed: FolderPath, to: &FolderPath) -> Result<(), SyncFailure> {
        self.move_new(&trashed, to)
    }

    fn rename(&self, file: &DiskFile, to: &FolderPath) -> Result<(), SyncFailure> {
        self.check_unused(file)?;
        let turn = self.directories_turn.read();
        match to.marked_directory() {
            Some(_) => self.folder.create_parents(to)?,
            None => self.move_unflushed(&file.path, to)?,
        }
        self.remove_empty_parents(&file.path);
        drop(turn);
        self.flush_name(to)?;
        self.flush_name(&file.path)
    }

    fn remove(&self, file: &DiskFile, removal: Removal) -> Result<(), SyncFailure> {
        if removal == Removal::Trash {
            self.keep_original(file)?;
        }
        self.check_unused(file)?;
        if file.path.marked_directory().is_some() {
            let _turn = self.directories_turn.read();
            self.remove_empty_parents(&file.path);
            return self.flush_name(&file.path);
        }
        if removal == Removal::Free && self.link_facts(file)?.is_none() {
            let source = self.folder.open_file(&file.path)?;
            self.expect(&source, file)?;
            let content = self.hash(&source, file)?;
            if file.content != Some(content) {
                return Err(SyncFailure::Changed);
            }
        }
        if removal == Removal::Trash {
            self.check_content(file)?;
        }
        let _trash_turn = self.trash.enter(&self.folder);
        let turn = self.directories_turn.read();
        let trashed = match removal {
            Removal::Trash => trash::place_for(&self.folder, &file.path)?,
            Removal::Placeholder | Removal::Free => {
                let place = self.new_place();
                self.folder.create_parents(&place)?;
                place
            }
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
        self.remove_empty_parents(&file.path);
        drop(turn);
        self.flush_name(&trashed)?;
        self.flush_name(&file.path)?;
        match removal {
            Removal::Trash => {}
            Removal::Placeholder | Removal::Free => self.discard(&trashed),
        }
        Ok(())
    }

    fn set_mode(&self, file: &DiskFile, mode: FileMode) -> Result<FileFacts, SyncFailure> {
        self.go_on()?;
        if let Some(facts) = self.link_facts(file)? {
            return Ok(facts);
        }
        let opened = self.folder.open_file(&file.path)?;
        self.expect(&opened, file)?;
        set_executable(&opened, mode)?;
        self.flush_file_at(&file.path)?;
        Ok(self.disk.facts(&DiskEntry::of_file(&opened)?))
    }

    fn set_date(&self, file: &DiskFile, modified_ms: i64) -> Result<FileFacts, SyncFailure> {
        self.apply_date(file, modified_ms)
    }

    fn release(&self, content: &Content) -> Result<bool, SyncFailure> {
        // A refusal is a failure, so that the status names the file, and the folder tries again.
        self.release_content(content).map(|()| true)
    }

    fn last_writes(&self, names: &[&FolderPath]) -> Vec<Result<u64, SyncFailure>> {
        let own = self.mesh.replica();
        let last_write = async |name: &FolderPath| Ok(self.writes_to(name).await?.max_of(own));
        self.wait_all(names.iter().map(|name| last_write(name)))
    }

    fn send(&self, new: &[&NewVersion]) -> Vec<Result<VersionId, SyncFailure>> {
        self.send_all(new)
    }

    fn delete(&self, name: &FolderPath, versions: &[VersionId]) -> Result<(), SyncFailure> {
        self.wait(self.keep_for_placeholder(name, versions))?;
        if self.replace_by_kept(name, versions)? {
            return Ok(());
        }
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

    fn record_all(&self, records: Vec<FolderRecord>) -> Result<(), SyncFailure> {
        let mut sent = Vec::new();
        for record in &records {
            if let FolderRecord::Agreed(file) = record {
                self.complete(file);
                sent.extend(self.is_sent(file).then(|| id_of(&file.content)));
            }
        }

        self.append(records)?;
        for id in sent {
            self.contents()?.protect_lent(id);
        }
        Ok(())
    }

    fn changed(&self, _: &FolderPath) -> SyncFailure {
        SyncFailure::Changed
    }

    fn has_moved_despite(&self, error: &SyncFailure) -> bool {
        matches!(error, SyncFailure::Unflushed(_))
    }
}

impl OpenFolder {
    /// Refuses to change anything in a folder that is not mounted, paused or has no marker.
    pub(super) fn go_on(&self) -> Result<(), SyncFailure> {
        if self.stop.is_cancelled() {
            return Err(SyncFailure::Interrupted);
        }
        self.check().map_err(|_no_marker| SyncFailure::NotMounted)
    }

    /// Refuses to take a file away that a program has open for writing, or may have changed unnoticed.
    pub(super) fn check_unused(&self, file: &DiskFile) -> Result<(), SyncFailure> {
        self.go_on()?;
        let Some(entry) = self
            .folder
            .entry(&file.path)?
            .filter(|_| file.form == FileForm::Whole)
        else {
            return Ok(());
        };
        if self.writers.lock().has(&self.folder, &file.path, &entry) {
            return Err(SyncFailure::InUse);
        }
        match self
            .state
            .lock()
            .change_times
            .is_unchecked(&file.path, &entry)
        {
            true => Err(SyncFailure::Changed),
            false => Ok(()),
        }
    }

    /// Reads a file before it goes to the trash, if an edit can leave no trace on this system.
    fn check_content(&self, file: &DiskFile) -> Result<(), SyncFailure> {
        if HAS_CHANGE_TIMES || file.form != FileForm::Whole {
            return Ok(());
        }
        let found = self.hash(&self.folder.open_file(&file.path)?, file)?;
        let agreed = self.agreed(&file.path).map(|it| it.content);
        if file.content.or(agreed) == Some(found) {
            return Ok(());
        }
        self.state.lock().change_times.doubt(&file.path);
        Err(SyncFailure::Changed)
    }

    /// Applies the private modes of a new version, and notes the change time of a file that a step has placed.
    fn complete(&self, file: &AgreedFile) {
        let slot = self.disk.rules.slot(&file.path);
        let (private, is_placed) = {
            let state = self.state.lock();
            let is_new = state
                .records
                .agreed
                .get(&slot)
                .is_none_or(|known| known.versions != file.versions);
            let applies =
                is_new && self.disk.can_restrict() && !state.records.sending.contains_key(&slot);
            (
                match applies {
                    true => state.private_parts(&file.name),
                    false => PrivateParts::NONE,
                },
                // After a refused replacement, the record is that of the old, unexamined file.
                state
                    .records
                    .placing
                    .get(&slot)
                    .is_some_and(|placed| placed.content == file.content),
            )
        };
        let protected = private
            .protect_directories(&self.folder, &file.path)
            .and_then(|()| {
                if file.content == Content::DIRECTORY {
                    return Ok(());
                }
                self.folder
                    .restrict(&file.path, private.of_file(&file.path))
            });
        if let Err(error) = protected {
            tracing::warn!(path = %file.path, %error, "a private file keeps its mode: change it with `chmod`");
        }
        if is_placed && let Ok(Some(entry)) = self.folder.entry(&file.path) {
            self.state.lock().change_times.note(&file.path, &entry);
        }
    }

    /// Whether a record ends the write of a version with a long content.
    fn is_sent(&self, file: &AgreedFile) -> bool {
        let slot = self.disk.rules.slot(&file.path);
        self.state.lock().records.sending.contains_key(&slot)
            && file.form == FileForm::Whole
            && is_lendable(&file.content)
    }

    /// Removes the empty directories above a path, unless they have a marker.
    fn remove_empty_parents(&self, path: &FolderPath) {
        self.folder.remove_empty_parents(path, |directory| {
            let (marker, state) = (directory.marker(), self.state.lock());
            let known = state.records.agreed.get(&self.disk.rules.slot(&marker));
            let is_marked =
                state.mesh.contains_key(&marker) || known.is_some_and(|it| !it.is_leaving);
            drop(state);
            is_marked || self.remove_desktop_caches(directory).is_none()
        });
    }

    /// Empties a directory that has only ignored caches of file managers. Returns `None` otherwise.
    fn remove_desktop_caches(&self, directory: &FolderPath) -> Option<()> {
        let names = self.folder.folder(Some(directory)).ok()?.each_name().ok()?;
        let caches = names.map(|name| {
            let path = trash::below(directory, &name.ok().filter(|it| is_of_desktop(it))?);
            self.ignore_rules().ignores(&path).then_some(path)
        });
        caches
            .collect::<Option<Vec<_>>>()?
            .iter()
            .try_for_each(|path| self.folder.remove_file(path).ok())
    }

    /// Checks that an open file is still the one that was planned for.
    pub(super) fn expect(&self, opened: &File, file: &DiskFile) -> Result<(), SyncFailure> {
        let entry = DiskEntry::of_file(opened)?;
        match entry.kind == EntryType::File && self.disk.facts(&entry) == file.facts {
            true => Ok(()),
            false => Err(SyncFailure::Changed),
        }
    }

    /// Whether a file that was moved has these facts.
    fn has_facts(&self, place: &FolderPath, facts: &FileFacts) -> bool {
        let found = self.folder.entry(place).ok().flatten();
        let is_file = |it: &DiskEntry| matches!(it.kind, EntryType::File | EntryType::Symlink);
        found.is_some_and(|it| is_file(&it) && self.disk.facts(&it) == *facts)
    }

    /// Makes the name of a file durable after a move, or its absence.
    fn flush_name(&self, path: &FolderPath) -> Result<(), SyncFailure> {
        let flushed = self.folder.sync_name(path);
        flushed.map_err(|error| SyncFailure::Unflushed(error.to_string()))
    }

    /// Durably moves a file to a free place in the folder.
    fn move_new(&self, from: &FolderPath, to: &FolderPath) -> Result<(), SyncFailure> {
        self.go_on()?;
        self.move_unflushed(from, to)?;
        self.flush_name(to)
    }

    /// Moves a file to a free place in the folder, and creates the folders above it.
    fn move_unflushed(&self, from: &FolderPath, to: &FolderPath) -> io::Result<()> {
        let mut moved = self.folder.rename_new(from, to);
        // Another step may remove the new folder again, because it is empty.
        for _ in 0..2 {
            if moved.as_ref().is_err_and(is_absent) {
                self.folder.create_parents(to)?;
                moved = self.folder.rename_new(from, to);
            }
        }
        moved
    }

    /// Whether the records have the placeholder for a path, or the file of a placeholder.
    fn has_other_form(&self, path: &FolderPath) -> bool {
        let other = without_placeholder(path).unwrap_or_else(|| placeholder_of(path));
        self.agreed(&other).is_some_and(|it| !it.is_leaving)
    }

    /// Removes a temporary file.
    pub(super) fn discard(&self, place: &FolderPath) {
        if let Err(error) = self.folder.remove_file(place) {
            tracing::debug!(%place, %error, "a temporary file was not removed");
        }
    }
}
