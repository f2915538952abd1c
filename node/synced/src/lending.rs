//! Lends the files of a folder to the node, and receives contents without a copy in the store.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use meshwork_base::locked::Locked;
use meshwork_base::platform::{Beneath, DiskEntry, EntryType, allocated};
use meshwork_folder::{AgreedFile, Content, EntryKind, FileForm, FolderPath, Subfolders};
use meshwork_node::Mesh;
use meshwork_node::internals::mesh::file_contents;
use meshwork_node::internals::transfer::{
    ContentArrival, ContentLender, FolderForm, LENT_BYTES_MAX,
};
use meshwork_store::content::ContentId;
use meshwork_store::internals::LentContent;
use meshwork_sync::{Key, Prefix};

use super::content::{id_of, is_short};
use super::control;
use super::hints::ChangeHints;
use super::open::OpenFolder;
use super::problem::SyncFailure;

/// The slots of the files that can be lent or were freed, by content. It has its own lock, because a plan
/// holds that of the folder for long.
#[derive(Clone, Debug, Default)]
pub(super) struct LendableFiles {
    forms: Arc<Locked<BTreeMap<HashedSlot, FolderForm>>>,
    pub(super) subfolders: Subfolders,
}

/// `None` is the lower bound of a search.
type HashedSlot = (ContentId, Option<FolderPath>);

struct FolderLender {
    folder: Weak<OpenFolder>,
    files: LendableFiles,
    hints: Arc<ChangeHints>,
}

/// Stands for a paused folder, so that the node downloads none of its files into the data folder.
struct PausedLender(Prefix);

/// A hidden file that receives a content. It stays after an interruption, unless it is empty.
#[derive(Debug)]
pub(super) struct PartialFile {
    pub(super) lent: Arc<LentContent>,
    folder: Arc<Beneath>,
    _arrival: ContentArrival,
}

/// The beginning of the names of partial files.
pub(super) const PARTIAL: &str = "part-";
/// The free space that a partial file leaves to the data folder, which may share the disk.
const RESERVE_BYTES: u64 = 128 << 20;
/// Maximum number of files with equal contents that are tried.
const SLOTS_MAX: usize = 64;
const TOO_LARGE: &str = "the disk of the folder has too little free space for this file";

impl LendableFiles {
    pub(super) fn of(subfolders: Subfolders) -> Self {
        let forms = Arc::default();
        Self { forms, subfolders }
    }

    /// Returns the form in which a record offers its content to the node.
    pub(super) fn form_of(&self, file: &AgreedFile) -> FolderForm {
        let is_freed = file.wish == Some(FileForm::Placeholder);
        match file.form {
            _ if !is_lendable(&file.content) => FolderForm::Absent,
            FileForm::Whole if is_freed || self.leaves_out(&file.name) => FolderForm::Leaving,
            FileForm::Whole => FolderForm::Whole,
            FileForm::Placeholder if is_freed => FolderForm::Freed,
            FileForm::Placeholder => FolderForm::Absent,
        }
    }

    /// Whether a file or the marker of a directory is in a subfolder that this machine leaves out.
    pub(super) fn leaves_out(&self, name: &FolderPath) -> bool {
        match name.marked_directory() {
            Some(directory) => self.subfolders.leaves_out(&directory, EntryKind::Folder),
            None => self.subfolders.leaves_out(name, EntryKind::File),
        }
    }

    pub(super) fn add(&self, slot: &FolderPath, file: &AgreedFile) {
        let form = self.form_of(file);
        if form != FolderForm::Absent {
            self.forms
                .lock()
                .insert((id_of(&file.content), Some(slot.clone())), form);
        }
    }

    pub(super) fn remove(&self, slot: &FolderPath, file: &AgreedFile) {
        self.forms
            .lock()
            .remove(&(id_of(&file.content), Some(slot.clone())));
    }

    /// Returns the first slots with a content, each with its form.
    fn slots(&self, id: ContentId) -> Vec<(FolderPath, FolderForm)> {
        let all = self.forms.lock();
        let same = all.range((id, None)..).take_while(|it| it.0.0 == id);
        same.filter_map(|it| Some((it.0.1.clone()?, *it.1)))
            .take(SLOTS_MAX)
            .collect()
    }

    fn form(&self, id: ContentId) -> FolderForm {
        self.slots(id)
            .into_iter()
            .map(|it| it.1)
            .max()
            .unwrap_or_default()
    }

    /// Ends all loans, and returns their contents.
    pub(super) fn take_contents(&self) -> Vec<ContentId> {
        let contents = self.contents();
        self.forms.lock().clear();
        contents
    }

    fn contents(&self) -> Vec<ContentId> {
        let all = self.forms.lock();
        all.iter()
            .filter(|it| it.1.has_file())
            .map(|it| it.0.0)
            .collect()
    }
}

impl ContentLender for FolderLender {
    fn form(&self, id: ContentId) -> FolderForm {
        self.files.form(id)
    }

    fn contents(&self) -> Vec<ContentId> {
        self.files.contents()
    }

    fn leaves_out(&self, file: &Key) -> bool {
        let folder = self.folder.upgrade().filter(|it| it.target.covers(file));
        let name =
            folder.and_then(|it| FolderPath::new(file.name().get(it.target.name.len()..)?).ok());
        // The content of a placeholder that has left the folder was freed, too.
        name.is_some_and(|it| self.files.leaves_out(&it) || control::is_control(&it))
    }

    fn is_working(&self) -> bool {
        self.folder
            .upgrade()
            .is_some_and(|it| it.is_working.load(Relaxed))
    }

    fn open(&self, id: ContentId) -> Option<File> {
        let folder = self.folder.upgrade()?;
        let slots = self
            .files
            .slots(id)
            .into_iter()
            .filter(|it| it.1.has_file());

        slots.map(|it| it.0).find_map(|slot| {
            // Other members ask for a new file before its record has followed its write.
            let known = {
                let records = &folder.state.lock().records;
                let sent = records.sending.get(&slot).map(|it| &it.file);
                let mut known = sent.into_iter().chain(records.agreed.get(&slot));
                known.find(|it| id_of(&it.content) == id)?.clone()
            };

            let file = folder.folder.open_file(&known.path).ok()?;
            let entry = DiskEntry::of_file(&file).ok()?;
            let is_same = folder.disk.facts(&entry).is_same_content(&known.facts);
            // No watcher may have reported the change, and others wait for a version that is gone.
            if !is_same {
                self.hints.add_file(&known.path);
            }
            (entry.kind == EntryType::File && is_same).then_some(file)
        })
    }
}

impl ContentLender for PausedLender {
    fn form(&self, _: ContentId) -> FolderForm {
        FolderForm::Absent
    }

    fn contents(&self) -> Vec<ContentId> {
        Vec::new()
    }

    fn leaves_out(&self, file: &Key) -> bool {
        self.0.covers(file)
    }

    fn is_working(&self) -> bool {
        false
    }

    fn open(&self, _: ContentId) -> Option<File> {
        None
    }
}

/// Announces the paused folder of a target, until the result is dropped.
pub(super) fn pause_lending(mesh: &Mesh, target: &str) -> Option<Arc<dyn ContentLender>> {
    let lender: Arc<dyn ContentLender> = Arc::new(PausedLender(Prefix::parse(target).ok()?));
    file_contents(mesh)?.loans().add_lender(&lender);
    Some(lender)
}

/// Fails if a file cannot fit into a folder. Each attempt would otherwise download and discard as many
/// bytes as the disk has free, and leave none for other programs meanwhile.
fn check_fit(id: ContentId, room: u64, stored_bytes: u64) -> Result<(), SyncFailure> {
    // The file may share its blocks with the stored bytes.
    match room.saturating_add(stored_bytes) < id.bytes {
        true => Err(SyncFailure::Io(TOO_LARGE.into())),
        false => Ok(()),
    }
}

impl OpenFolder {
    pub(super) fn lender(self: &Arc<Self>, hints: Arc<ChangeHints>) -> Arc<dyn ContentLender> {
        Arc::new(FolderLender {
            folder: Arc::downgrade(self),
            files: self.state.lock().lendable.clone(),
            hints,
        })
    }

    /// Lets the node repair the copies of files that may leave this folder.
    pub(super) fn review_copies<'a>(&self, files: impl IntoIterator<Item = &'a AgreedFile>) {
        let Ok(contents) = self.contents() else {
            return;
        };
        let is_copy = |it: &&AgreedFile| it.form == FileForm::Whole && is_lendable(&it.content);
        for file in files.into_iter().filter(is_copy) {
            contents.review(id_of(&file.content));
        }
    }

    /// Opens the partial file of a content, or returns `None` if it has to pass through the store.
    /// Fails if the file cannot [fit](check_fit).
    pub(super) async fn open_partial(
        &self,
        content: &Content,
    ) -> Result<Option<PartialFile>, SyncFailure> {
        if is_short(content.bytes) {
            return Ok(None);
        }
        let (contents, id) = (self.contents()?, id_of(content));
        let (arrival, place) = (contents.loans().begin_arrival(id).await, place_of(id));
        let earlier = self.folder.open_to_write(&place).ok();
        let stored = contents.store().find(id)?;
        let stored_bytes = stored.as_ref().map_or(0, |it| it.present_bytes());
        // Another user of the stored content is about to fetch it.
        let is_stored = stored.is_some_and(|it| {
            it.has_all()
                || earlier.is_none() && (Arc::strong_count(&it) > 1 || !it.present().is_empty())
        });

        let room = self.room_for(earlier.as_ref());
        let is_full = room < id.bytes.saturating_add(RESERVE_BYTES);
        if is_lendable(content) && !is_stored && !is_full {
            let file = earlier.map_or_else(|| self.create_hidden(&place), Ok)?;
            match LentContent::receive(contents.store(), id, file, || self.go_on()) {
                // The file system may refuse the additional length of the tree.
                Err(SyncFailure::Io(_)) => {}
                lent => {
                    let lent = Arc::new(lent?);
                    arrival.share(&lent);
                    return Ok(Some(PartialFile {
                        lent,
                        folder: Arc::clone(&self.folder),
                        _arrival: arrival,
                    }));
                }
            }
        }
        drop(self.folder.remove_file(&place));

        check_fit(id, room, stored_bytes)?;
        Ok(None)
    }

    /// Returns the free space of the folder, together with the blocks of an earlier partial file.
    fn room_for(&self, earlier: Option<&File>) -> u64 {
        let metadata = earlier.and_then(|it| it.metadata().ok());
        let taken = metadata.map_or(0, |it| allocated(&it));

        // Some network mounts report a size of 0.
        let space = self.folder.space().ok().filter(|(_, size)| *size > 0);
        space.map_or(u64::MAX, |(free, _)| free.saturating_add(taken))
    }

    /// Ends the download of a version that was renamed, replaced or deleted. The received groups go
    /// to the store if it waits for them, or else stay if another name has this content.
    pub(super) fn abandon_partial(&self, partial: &PartialFile) {
        let id = partial.lent.content().id();
        let is_named = || {
            let state = self.state.lock();
            state
                .mesh
                .values()
                .flatten()
                .any(|it| id_of(&it.content) == id)
        };
        if self.pass_to_store(&partial.lent).is_some() || !is_named() {
            self.discard(&partial.place());
        }
    }

    fn pass_to_store(&self, lent: &LentContent) -> Option<()> {
        let (contents, received) = (self.contents().ok()?, lent.content().present());
        let stored = contents.store().find(lent.content().id()).ok()?;
        let stored = stored.filter(|it| Arc::strong_count(it) > 1)?;
        received
            .iter()
            .try_for_each(|groups| lent.fill(&stored, groups))
            .ok()?;
        stored.flush().ok()
    }

    /// Removes the partial files of contents that were deleted, erased or received since.
    pub(super) fn tidy_partial(&self) -> Result<(), SyncFailure> {
        let (contents, mut unwanted) = (self.contents()?, partial_files(&self.folder));
        let state = self.state.lock();
        if unwanted.is_empty() || !state.is_mesh_complete {
            return Ok(());
        }
        for id in state.mesh.values().flatten().map(|it| id_of(&it.content)) {
            if !is_short(id.bytes) && !state.lendable.form(id).has_file() {
                unwanted.remove(&place_of(id));
            }
        }
        drop(state);
        for id in contents.loans().arriving() {
            unwanted.remove(&place_of(id));
        }
        unwanted.iter().for_each(|place| self.discard(place));
        Ok(())
    }
}

impl PartialFile {
    pub(super) fn place(&self) -> FolderPath {
        place_of(self.lent.content().id())
    }

    /// Turns the complete file into an ordinary file in a temporary place.
    pub(super) fn finish(&self, to: &FolderPath) -> io::Result<()> {
        self.folder.rename_new(&self.place(), to)?;
        self.lent.seal(self.folder.open_file(to)?)
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if self.lent.content().present().is_empty() {
            drop(self.folder.remove_file(&self.place()));
        }
    }
}

pub(super) fn partial_files(folder: &Beneath) -> BTreeSet<FolderPath> {
    let names = folder
        .folder(Some(&control::staging()))
        .and_then(|it| it.names());
    let names = names
        .into_iter()
        .flatten()
        .filter(|it| it.starts_with(PARTIAL.as_bytes()));
    names
        .map(|name| control::probe(&String::from_utf8_lossy(&name)))
        .collect()
}

fn place_of(id: ContentId) -> FolderPath {
    control::probe(&format!("{PARTIAL}{id}-{}", id.bytes))
}

pub(super) const fn is_lendable(content: &Content) -> bool {
    !is_short(content.bytes) && content.bytes <= LENT_BYTES_MAX
}
