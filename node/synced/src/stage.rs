//! Creates files with versions from the mesh in the hidden folder, from where they move into their
//! places.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meshwork_base::platform::{
    Beneath, DiskEntry, FileAudience, FileFlush, disk_time, set_executable,
};
use meshwork_folder::{
    Content, DiskFile, FileFacts, FileForm, FileMode, FolderHost, FolderPath, NewFile,
    placeholder_of, without_placeholder,
};
use meshwork_node::internals::files::{FileEntry, time_of};
use meshwork_node::{FileProgress, FileReader, Options};
use meshwork_store::file_value::FileValue;
use meshwork_store::internals::LentContent;
use tokio::time::sleep;

use super::content::{id_of, is_of, is_short};
use super::control;
use super::links::target_of;
use super::open::OpenFolder;
use super::patterns::has_patterns;
use super::placeholder::text_of;
use super::privacy::PrivateParts;
use super::problem::SyncFailure;

/// A file that lies ready outside of the places of the folder.
#[derive(Debug)]
pub(super) struct StagedFile {
    temporary: TemporaryFile,
    pub(super) facts: FileFacts,
    form: FileForm,
    /// The time of the last change, with all the precision of the disk.
    modified_ns: i64,
    /// Whether another change of the file would get another time.
    is_settled: bool,
    pub(super) private: PrivateParts,
    /// Keeps the content available to the node until the file has its place.
    lent: Option<Arc<LentContent>>,
}

/// A file in the hidden folder. It is removed with this value, unless it has got its place.
#[derive(Debug)]
struct TemporaryFile {
    folder: Arc<Beneath>,
    place: FolderPath,
    has_moved: bool,
}

/// The interval at which a fetch checks that its version is still in the mesh.
const LOOK_EVERY: Duration = Duration::from_secs(1);

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if !self.has_moved
            && let Err(error) = self.folder.remove_file(&self.place)
        {
            tracing::debug!(place = %self.place, %error, "a temporary file was not removed");
        }
    }
}

impl StagedFile {
    /// Returns the file as a scan will find it in its place.
    pub(super) fn found_at(&self, to: &FolderPath) -> DiskFile {
        if let Some(directory) = to.marked_directory() {
            return DiskFile::marker(&directory);
        }
        DiskFile {
            path: to.clone(),
            facts: self.facts,
            form: self.form,
            content: None,
            is_settled: self.is_settled,
        }
    }

    /// Lets a function move the file out of its temporary place.
    pub(super) fn move_by(
        &mut self,
        rename: impl FnOnce(&FolderPath) -> io::Result<()>,
    ) -> io::Result<()> {
        rename(&self.temporary.place)?;
        self.temporary.has_moved = true;
        Ok(())
    }
}

impl OpenFolder {
    /// Durably creates files with versions from the mesh.
    pub(super) fn stage_all(&self, new: &[&NewFile]) -> Vec<Result<StagedFile, SyncFailure>> {
        if let Err(failure) = self.go_on() {
            return new.iter().map(|_| Err(failure.clone())).collect();
        }
        let whole = new.iter().filter(|new| new.form == FileForm::Whole);
        self.trash.make_room(
            &self.folder,
            whole.map(|new| new.version.content.bytes).sum(),
        );
        let flush = FileFlush::begin(&self.folder, new.len());
        let staged = self.wait_all(new.iter().map(|new| self.stage_one(new, &flush)));
        let is_bulk = matches!(flush, FileFlush::Together(_));
        let now_ns = flush.end().and_then(|()| disk_time(&self.lock));

        // A large import would displace all other files from the page cache.
        let received = staged.iter().flatten().filter_map(|it| it.lent.as_ref());
        received.filter(|_| is_bulk).for_each(|it| it.leave_cache());

        let now_ns = now_ns.map_err(SyncFailure::from);
        let durable = staged.into_iter().map(|staged| {
            let mut staged = staged?;
            let past_ns = now_ns.clone()?.abs_diff(staged.modified_ns);
            staged.is_settled = past_ns > self.disk.tick_ns.unsigned_abs();
            Ok(staged)
        });
        durable.collect()
    }

    /// Returns a place for a temporary file.
    pub(super) fn new_place(&self) -> FolderPath {
        control::staged(self.staged.fetch_add(1, Ordering::Relaxed))
    }

    pub(super) fn create_hidden(&self, place: &FolderPath) -> io::Result<File> {
        // Usually, the folder exists and the place is free.
        self.folder.create_file(place).or_else(|_unusual| {
            self.folder.create_parents(place)?;
            self.folder.create_anew(place)
        })
    }

    async fn stage_one(&self, new: &NewFile, flush: &FileFlush) -> Result<StagedFile, SyncFailure> {
        new.over
            .iter()
            .try_for_each(|over| self.check_unused(over))?;
        let private = match self.disk.can_restrict() {
            true => self.state.lock().private_parts(&new.name),
            false => PrivateParts::NONE,
        };

        // The file is opened after these waits, so that a batch has only one short file open.
        let mut opened = None;
        if new.form == FileForm::Whole && new.to.marked_directory().is_none() {
            let (entry, version, history) = self.find_version(new).await?;
            if let Some(target) = target_of(&version)
                && let Some(link) = self.stage_link(new, target, private)?
            {
                return Ok(link);
            }

            let partial = self.open_partial(&new.version.content).await?;
            let target = partial.as_ref().map(|it| &*it.lent);
            opened = Some((entry.open_with(&version, history, target).await?, partial));
        }
        let (content, partial) = opened.unzip();
        let (place, partial) = (self.new_place(), partial.flatten());
        let mut file = match &partial {
            // A separate handle also reports the errors that earlier flushes of the fetch have seen.
            Some(partial) => self.folder.open_to_write(&partial.place())?,
            None => self.create_hidden(&place)?,
        };
        let temporary = TemporaryFile {
            folder: Arc::clone(&self.folder),
            place,
            has_moved: false,
        };
        match content {
            Some(content) => self.fetch(content, &file, new).await.inspect_err(|error| {
                if let (Some(partial), SyncFailure::Changed) = (&partial, error) {
                    self.abandon_partial(partial);
                }
            })?,
            None => file.write_all(text_of(&new.version.content).as_bytes())?,
        }
        if let Some(partial) = &partial {
            partial.finish(&temporary.place)?;
            self.contents()?.loans().remember(&partial.lent);
        }
        let audience = private.of_file(&new.to);
        if let Some(earlier) = self.earlier_file(new) {
            self.folder.copy_permissions(&earlier, &temporary.place)?;
        } else if audience == FileAudience::Group {
            self.folder.inherit_group(&file, &new.to)?;
        }
        self.set_properties(&file, new)?;
        self.folder.restrict(&temporary.place, audience)?;
        flush.add(&file)?;
        let entry = DiskEntry::of_file(&file)?;
        Ok(StagedFile {
            temporary,
            facts: self.disk.facts(&entry),
            form: new.form,
            modified_ns: entry.modified_ns,
            is_settled: false,
            private,
            lent: partial.map(|it| Arc::clone(&it.lent)),
        })
    }

    /// Returns the file whose permissions a new one takes: the replaced file, the other form of a
    /// placeholder, or the version beside which a concurrent one appears.
    fn earlier_file(&self, new: &NewFile) -> Option<FolderPath> {
        if let Some(over) = &new.over {
            return Some(over.path.clone());
        }
        let other_form = without_placeholder(&new.to).unwrap_or_else(|| placeholder_of(&new.to));
        let has_name = |path: &FolderPath| {
            let known = self.agreed(path);
            known.is_some_and(|it| it.name == new.name && it.content != Content::DIRECTORY)
        };
        [other_form, new.name.clone()].into_iter().find(has_name)
    }

    /// Creates a link, unless the disk has none. Ignore patterns in the form of a link would stop the sync.
    fn stage_link(
        &self,
        new: &NewFile,
        target: &[u8],
        private: PrivateParts,
    ) -> io::Result<Option<StagedFile>> {
        let place = self.new_place();
        self.folder.create_parents(&place)?;
        if has_patterns(&new.name)
            || !self
                .folder
                .create_link(&place, target, new.version.modified_ms)?
        {
            return Ok(None);
        }

        let temporary = TemporaryFile {
            folder: Arc::clone(&self.folder),
            place,
            has_moved: false,
        };
        let entry = self
            .folder
            .entry(&temporary.place)?
            .ok_or(io::ErrorKind::NotFound)?;
        Ok(Some(StagedFile {
            temporary,
            facts: self.disk.facts(&entry),
            form: FileForm::Whole,
            modified_ns: entry.modified_ns,
            is_settled: false,
            private,
            lent: None,
        }))
    }

    /// Finds a version in the mesh. The options are for a search of earlier versions in the history.
    async fn find_version(
        &self,
        new: &NewFile,
    ) -> Result<(FileEntry, FileValue, Option<Options>), SyncFailure> {
        let content = &new.version.content;
        if !is_short(content.bytes) && !new.is_fetched {
            // Opening a missing content would wake the links to its holders.
            let contents = self.contents()?;
            if contents.traffic().is_metered()
                && !contents.store().has_whole(id_of(content))
                && !contents.loans().has(id_of(content))
            {
                return Err(SyncFailure::Metered);
            }
        }
        let entry = self.entry(&new.name)?;
        let shown = new.over.as_ref().and_then(|over| self.agreed(&over.path));
        if let Some(shown) = shown.filter(|it| !is_short(it.content.bytes)) {
            self.contents()?
                .note_version(entry.key(), id_of(&shown.content));
        }
        let (versions, _) = entry.versions().await?;
        let is_new = new.over.is_none() && versions.len() == 1;
        let mut versions = versions.into_iter().map(|(_, file)| file);
        let version = versions.find(|file| is_of(file, content));
        Ok((
            entry,
            version.ok_or(SyncFailure::Changed)?,
            (!is_new).then(Options::default),
        ))
    }

    /// Fetches a content, and writes it to a file.
    async fn fetch(
        &self,
        content: FileReader,
        file: &File,
        new: &NewFile,
    ) -> Result<(), SyncFailure> {
        let report = |progress: FileProgress| {
            let mut state = self.state.lock();
            state.fetched.insert(new.to.clone(), progress.here_bytes);
        };
        let copy = content.fetch_into(file, report);
        if is_short(new.version.content.bytes) {
            return copy.await;
        }
        let copy = async {
            match new.is_fetched {
                true => copy.await,
                false => content
                    .unless_metered(copy)
                    .await
                    .ok_or(SyncFailure::Metered)?,
            }
        };
        let copied = tokio::select! {
            copied = copy => copied,
            () = self.overtaken(new) => Err(SyncFailure::Changed),
        };
        let mut state = self.state.lock();
        state.fetched.remove(&new.to);
        if copied.is_ok() {
            state.overtaken.remove(&new.name);
        }
        copied
    }

    /// Returns when a version is not worth fetching any more, because it was deleted or replaced.
    ///
    /// This does not happen twice in a row for the same file. One that changes faster than it can be
    /// fetched would otherwise never arrive.
    async fn overtaken(&self, new: &NewFile) {
        loop {
            sleep(LOOK_EVERY).await;
            let mut state = self.state.lock();
            let versions = state.mesh.get(&new.name).map_or(&[][..], Vec::as_slice);
            if versions.is_empty() {
                state.overtaken.remove(&new.name);
                return;
            }
            let is_replaced = versions.iter().all(|it| it.content != new.version.content);
            if is_replaced && state.overtaken.insert(new.name.clone()) {
                return;
            }
        }
    }

    /// Gives a new file the time and the permissions of its version.
    fn set_properties(&self, file: &File, new: &NewFile) -> io::Result<()> {
        if self.disk.rules.has_modes {
            let mode = match new.version.executable && new.form == FileForm::Whole {
                true => FileMode::Program,
                false => FileMode::Plain,
            };
            set_executable(file, mode)?;
        }
        // Some disks cannot store every time, for example one before 1980.
        if let Err(error) = file.set_modified(time_of(new.version.modified_ms)) {
            tracing::debug!(path = %new.to, %error, "a file has the time of its arrival");
        }
        Ok(())
    }
}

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
