//! The folder with the contents of a node.

mod convert;
pub(crate) mod unfinished;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use data_encoding::HEXLOWER;
use meshwork_base::internals::SharedFlush;
use meshwork_base::locked::Locked;
use meshwork_base::platform::sync_folder;
use tokio::sync::watch;

use super::disk::{ContentDisk, ContentFile, MachineDisk};
use super::id::{CONTENT_BYTES_MAX, ContentId};
use super::pieces::{Piece, PieceFile};
use super::stored::{
    ContentPaths, DamagedContents, OpenContent, StoredContent, decode_map, forget_damage,
};
use super::upload::{NewContent, UploadFiles};
use super::watched::{DiskWatch, Watched};
use crate::encryption::{Cipher, DataFiles};

/// The contents on the disk of this node.
///
/// Its folder is `content` in the data folder. Contents are in folders named after the first byte
/// of their hash. Their names are the hash and the length, with the ending `.part` if groups are
/// missing, and `.map` for the map of the present ones. The folder `new` has unfinished uploads.
#[derive(Debug)]
pub struct ContentStore {
    disk: Arc<dyn ContentDisk>,
    folder: PathBuf,
    /// The contents that are in use, so that all users of one share its state.
    open: Locked<BTreeMap<ContentId, Weak<StoredContent>>>,
    pins: Locked<ContentPins>,
    damaged: DamagedContents,
    measure: MeasureFreeSpace,
    cipher: Option<Cipher>,
    /// The flush of the running copies, or `None` on a simulated disk.
    shared_flush: Option<Locked<Weak<SharedFlush>>>,
    watch: Arc<DiskWatch>,
}

/// The contents that must not be removed, and those that may be.
#[derive(Debug, Default)]
struct ContentPins {
    /// The number of pins of each content.
    pinned: BTreeMap<ContentId, usize>,
    /// The contents that were not pinned since [`ContentStore::expect_removal`].
    expected: BTreeSet<ContentId>,
}

/// Returns the free space of the file system that contains a folder.
type MeasureFreeSpace = fn(&Path) -> io::Result<u64>;

/// A content that was found in a listing of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedContent {
    pub id: ContentId,
    /// Whether all groups are present.
    pub is_whole: bool,
}

/// Prevents that a content is removed before a file refers to it.
#[derive(Debug)]
pub struct PinnedContent {
    id: ContentId,
    store: Arc<ContentStore>,
}

/// A content was not stored.
#[derive(Debug, thiserror::Error)]
pub enum StoreContent {
    /// The disk has too little room. The records of the node need the rest.
    #[error("the file needs {needed} bytes, and this disk has room for {free}")]
    Full {
        /// The number of bytes that are missing on this disk.
        needed: u64,
        /// The free space, without the reserve.
        free: u64,
    },
    /// No content can be as long.
    #[error("a file can have at most {CONTENT_BYTES_MAX} bytes")]
    TooLarge,
    /// Another request continues the same upload.
    #[error("another request continues this upload")]
    Busy,
    /// The error of the system.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl ContentStore {
    /// Uses the contents in a data folder. This reads nothing.
    pub fn new(data_folder: &Path) -> Self {
        let measure = |folder: &Path| {
            // Each of the last inodes counts as 1 MiB, so that the reserve keeps some for the records.
            let inodes = meshwork_base::platform::free_inodes(folder).filter(|it| *it < 192);
            let bytes = meshwork_base::platform::available_space(folder)?;
            Ok(inodes.map_or(bytes, |it| bytes.min(it << 20)))
        };
        let watch = Arc::<DiskWatch>::default();
        let disk = Watched {
            inner: MachineDisk,
            watch: Arc::clone(&watch),
        };
        Self {
            shared_flush: Some(Locked::default()),
            watch,
            ..Self::on(Arc::new(disk), data_folder, measure)
        }
    }

    /// Returns the age of the oldest unfinished operation, if the disk hangs.
    pub fn hangs_for(&self) -> Option<Duration> {
        self.watch.hangs_for()
    }

    /// Uses the contents in a data folder that may be encrypted.
    pub fn of(files: &DataFiles) -> Self {
        Self::new(&files.folder).with_cipher(files.cipher.clone())
    }

    /// Encrypts the contents, if there is a cipher.
    #[must_use]
    pub fn with_cipher(self, cipher: Option<Cipher>) -> Self {
        Self { cipher, ..self }
    }

    /// Uses the contents on another disk.
    pub fn on(disk: Arc<dyn ContentDisk>, data_folder: &Path, measure: MeasureFreeSpace) -> Self {
        Self {
            disk,
            folder: data_folder.join("content"),
            open: Locked::default(),
            pins: Locked::default(),
            damaged: DamagedContents::default(),
            measure,
            cipher: None,
            shared_flush: None,
            watch: Arc::default(),
        }
    }

    /// Returns a content if this node has any part of it.
    pub fn find(&self, id: ContentId) -> io::Result<Option<Arc<StoredContent>>> {
        let mut open = self.open.lock();
        if let Some(known) = open.get(&id).and_then(Weak::upgrade) {
            return Ok(Some(known));
        }
        let found = self.open_files(id)?.map(Arc::new);
        if let Some(found) = &found {
            remember(&mut open, found);
        }
        Ok(found)
    }

    /// Returns a content, and creates an empty one if this node has no part of it.
    pub fn find_or_create(&self, id: ContentId) -> io::Result<Arc<StoredContent>> {
        if let Some(found) = self.find(id)? {
            return Ok(found);
        }
        let mut open = self.open.lock();
        // Another thread may have created it meanwhile.
        if let Some(known) = open.get(&id).and_then(Weak::upgrade) {
            return Ok(known);
        }
        let paths = self.paths(id);
        let file = self.pieces(self.disk.create(&paths.part)?);
        file.raw.set_length(file.position(Piece::end(id.shape())))?;
        let files = OpenContent {
            disk: Arc::clone(&self.disk),
            paths,
            file,
            damaged: self.damaged.clone(),
        };
        let content = StoredContent::new(id, files, Some(super::GroupRanges::default()));
        let content = Arc::new(content);
        remember(&mut open, &content);
        Ok(content)
    }

    /// Begins an upload, or continues the one with this name.
    pub fn receive(self: &Arc<Self>, upload: Option<&[u8]>) -> Result<NewContent, StoreContent> {
        NewContent::open(Arc::clone(self), self.files_of(upload)?)
    }

    fn files_of(&self, upload: Option<&[u8]>) -> io::Result<UploadFiles> {
        Ok(match upload {
            Some(name) => self.upload(name),
            None => {
                let disk = Arc::clone(&self.disk);
                UploadFiles::unnamed(disk, &self.folder.join(NEW)).map_err(io::Error::other)?
            }
        })
    }

    /// Returns the number of bytes of an unfinished upload with this name.
    pub fn received(self: &Arc<Self>, upload: &[u8]) -> Result<u64, StoreContent> {
        let files = self.upload(upload);
        match files.exist() {
            true => Ok(NewContent::open(Arc::clone(self), files)?.received()),
            false => Ok(0),
        }
    }

    /// Refuses bytes for which the disk has no room.
    pub fn check_room(&self, needed: u64) -> Result<(), StoreContent> {
        let free = self.free_bytes();
        match needed > free {
            true => Err(StoreContent::Full { needed, free }),
            false => Ok(()),
        }
    }

    /// Returns the number of bytes for which the disk has room.
    pub fn free_bytes(&self) -> u64 {
        // The folder of the contents does not exist before the first one.
        let above = self.folder.parent().unwrap_or(&self.folder);
        let free = (self.measure)(&self.folder).or_else(|_absent| (self.measure)(above));
        // If the system cannot report its free space, a write will fail on a full disk.
        let free = free.unwrap_or(u64::MAX);
        free.saturating_sub(RESERVE_BYTES)
    }

    /// Returns the contents whose hashes begin with a byte.
    pub fn list(&self, first: u8) -> Vec<ListedContent> {
        let files = self.disk.list(&self.folder.join(folder_name(first)));
        let mut found: Vec<ListedContent> = files.iter().filter_map(|it| listed(it)).collect();
        // After a crash, a complete content may also have a partial file.
        found.sort_unstable_by_key(|content| (content.id, !content.is_whole));
        found.dedup_by_key(|content| content.id);
        found
    }

    /// Whether this node durably has all of a content. This is false while a file is being written
    /// that will refer to it.
    pub fn has_whole(&self, id: ContentId) -> bool {
        let open = self.open.lock().get(&id).and_then(Weak::upgrade);
        let is_whole = true;
        let is_stored = open.map_or_else(
            || self.used_at(ListedContent { id, is_whole }).is_some(),
            |open| open.is_whole(),
        );
        // An upload pins its content until the name is durable, so this check comes last.
        is_stored && !self.pins.lock().pinned.contains_key(&id)
    }

    /// Returns the number of bytes that this node has of a content.
    pub fn bytes_of(&self, content: ListedContent) -> u64 {
        let ListedContent { id, is_whole } = content;
        if is_whole {
            return id.bytes;
        }
        let found = self.find(id).ok().flatten();
        found.map_or(0, |it| it.present_bytes())
    }

    /// Returns when a content was last used on this node.
    pub fn used_at(&self, content: ListedContent) -> Option<SystemTime> {
        let paths = self.paths(content.id);
        self.disk.changed(match content.is_whole {
            true => &paths.whole,
            false => &paths.part,
        })
    }

    /// Records that a complete content is used on this node.
    pub fn note_use(&self, id: ContentId) {
        let path = self.paths(id).whole;
        let before = self.disk.changed(&path);
        let is_recent = |before: SystemTime| before.elapsed().is_ok_and(|past| past < USE_NOTED);
        if before.is_some_and(|before| !is_recent(before))
            && let Err(error) = self.disk.touch(&path)
        {
            tracing::debug!(%error, "the last use of a content was not recorded");
        }
    }

    /// Prevents that a content is removed while the returned value exists.
    pub fn pin(self: &Arc<Self>, id: ContentId) -> PinnedContent {
        let mut pins = self.pins.lock();
        *pins.pinned.entry(id).or_default() += 1;
        pins.expected.remove(&id);
        drop(pins);
        let store = Arc::clone(self);
        PinnedContent { id, store }
    }

    /// Notes that a content may be removed soon. Call this before its references are read, because
    /// a file that is written afterwards pins the content, and thus prevents the removal.
    pub fn expect_removal(&self, id: ContentId) {
        let mut pins = self.pins.lock();
        if !pins.pinned.contains_key(&id) {
            pins.expected.insert(id);
        }
    }

    /// Notes that a content stays.
    pub fn expect_no_removal(&self, id: ContentId) {
        self.pins.lock().expected.remove(&id);
    }

    /// Removes a content whose removal is [expected](Self::expect_removal), unless it was pinned
    /// since or is in use. Returns whether it was removed.
    pub fn remove(&self, id: ContentId) -> io::Result<bool> {
        // While these are locked, no other thread pins or opens the content.
        let (mut pins, mut open) = (self.pins.lock(), self.open.lock());
        let is_used = open.get(&id).is_some_and(|known| known.strong_count() > 0);
        if !pins.expected.remove(&id) || is_used {
            return Ok(false);
        }
        open.remove(&id);
        forget_damage(&self.damaged, id);
        let ContentPaths { whole, part, map } = self.paths(id);
        for path in [&map, &part, &whole] {
            self.disk.remove(path)?;
        }
        Ok(true)
    }

    /// Removes the files of uploads that no client continues. Call this before the first upload.
    pub fn clean_uploads(&self) {
        let too_old = SystemTime::now().checked_sub(UPLOAD_KEPT_FOR);
        for path in self.disk.list(&self.folder.join(NEW)) {
            if !UploadFiles::is_named(&path)
                || self.disk.changed(&path.with_extension("")) < too_old
            {
                self.remove_file(&path);
            }
        }
    }

    /// Follows the contents in which the disk has damaged groups. After a start, these are all
    /// partial ones. A content leaves the list when it is complete again.
    pub fn follow_damaged(&self) -> watch::Receiver<BTreeSet<ContentId>> {
        self.damaged.subscribe()
    }

    /// Removes partial contents that are empty, or complete in another file.
    pub fn clean_parts(&self) {
        for first in 0..=u8::MAX {
            let files = self.disk.list(&self.folder.join(folder_name(first)));
            let is_part = |path: &&PathBuf| path.extension().is_some_and(|it| it == "part");
            for path in files.iter().filter(is_part) {
                let (map, whole) = (path.with_extension("map"), path.with_extension(""));
                if files.contains(&map) && !files.contains(&whole) {
                    let partial = listed(path).map(|content| content.id);
                    self.damaged.send_modify(|all| all.extend(partial));
                    continue;
                }
                // While this is locked, no part is created.
                let open = self.open.lock();
                let mut in_use = open.iter().filter(|(_, known)| known.strong_count() > 0);
                if !in_use.any(|(id, _)| self.paths(*id).part == *path) {
                    self.remove_file(path);
                }
            }
        }
    }

    /// Returns the note on the progress of the verification, or `None` if there is none.
    pub fn read_verified(&self) -> io::Result<Option<Vec<u8>>> {
        self.disk.read(&self.folder.join(VERIFIED))
    }

    /// Replaces this note.
    pub fn write_verified(&self, note: &[u8]) -> io::Result<()> {
        self.disk.write(&self.folder.join(VERIFIED), note)
    }

    /// Returns the note that lists the cached contents, or `None` if there is none.
    pub fn read_cached(&self) -> io::Result<Option<Vec<u8>>> {
        self.disk.read(&self.folder.join(CACHED))
    }

    /// Replaces this note.
    pub fn write_cached(&self, note: &[u8]) -> io::Result<()> {
        self.disk.write(&self.folder.join(CACHED), note)
    }

    pub(super) fn shared_flush(&self) -> Option<Arc<SharedFlush>> {
        let mut known = self.shared_flush.as_ref()?.lock();
        let open = || SharedFlush::open(&self.folder.join(NEW)).map(Arc::new);
        known
            .upgrade()
            .or_else(open)
            .inspect(|it| *known = Arc::downgrade(it))
    }

    /// Makes the name of a complete content durable. A simulated disk has no separate step for this.
    pub(super) fn flush_name(&self, id: ContentId) -> io::Result<()> {
        let path = self.paths(id).whole;
        let folder = path.parent().filter(|_| self.shared_flush.is_some());
        folder.map_or(Ok(()), sync_folder)
    }

    /// Lets `move_to` place the file of a complete content. Present users keep the partial file.
    pub(super) fn take_in(
        &self,
        id: ContentId,
        move_to: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        move_to(&self.paths(id).whole)?;
        self.open.lock().remove(&id);
        forget_damage(&self.damaged, id);
        Ok(())
    }

    pub(super) fn pieces(&self, raw: Box<dyn ContentFile>) -> PieceFile {
        PieceFile {
            raw,
            cipher: self.cipher.clone(),
        }
    }

    /// Wraps the file of a lent content, which is never encrypted.
    pub(super) fn lent_files(&self, id: ContentId, raw: Box<dyn ContentFile>) -> OpenContent {
        OpenContent {
            disk: Arc::clone(&self.disk),
            paths: self.paths(id),
            file: PieceFile { raw, cipher: None },
            damaged: self.damaged.clone(),
        }
    }

    /// Returns the paths of a content.
    pub(super) fn paths(&self, id: ContentId) -> ContentPaths {
        let name = format!("{id}-{}", id.bytes);
        let (first, _) = name.split_at(2);
        let whole = self.folder.join(first).join(&name);
        ContentPaths {
            part: whole.with_extension("part"),
            map: whole.with_extension("map"),
            whole,
        }
    }

    /// Returns the files of an upload that its client can continue.
    fn upload(&self, name: &[u8]) -> UploadFiles {
        UploadFiles::named(Arc::clone(&self.disk), &self.folder.join(NEW), name)
    }

    fn remove_file(&self, path: &Path) {
        if let Err(error) = self.disk.remove(path) {
            tracing::warn!(path = %path.display(), %error, "an unfinished file was not removed");
        }
    }

    fn open_files(&self, id: ContentId) -> io::Result<Option<StoredContent>> {
        if !id.is_valid() {
            return Ok(None);
        }
        let paths = self.paths(id);
        for is_whole in [true, false] {
            let path = if is_whole { &paths.whole } else { &paths.part };
            let Some(file) = self.disk.open(path)? else {
                continue;
            };
            let file = self.pieces(file);
            if file.raw.length()? != file.position(Piece::end(id.shape())) {
                tracing::warn!(path = %path.display(), "a file in the data folder has a wrong length, and is not used");
                continue;
            }
            let present = match is_whole {
                true => None,
                false => {
                    let map = self.disk.read(&paths.map).unwrap_or_default();
                    Some(decode_map(&map.unwrap_or_default(), id.shape()))
                }
            };
            let files = OpenContent {
                disk: Arc::clone(&self.disk),
                paths,
                file,
                damaged: self.damaged.clone(),
            };
            return Ok(Some(StoredContent::new(id, files, present)));
        }
        Ok(None)
    }
}

impl PinnedContent {
    pub const fn id(&self) -> ContentId {
        self.id
    }
}

impl Drop for PinnedContent {
    fn drop(&mut self) {
        let mut pins = self.store.pins.lock();
        if let Some(count) = pins.pinned.get_mut(&self.id) {
            *count -= 1;
            if *count == 0 {
                pins.pinned.remove(&self.id);
            }
        }
    }
}

fn remember(open: &mut BTreeMap<ContentId, Weak<StoredContent>>, content: &Arc<StoredContent>) {
    if open.len() >= REMEMBERED {
        open.retain(|_, known| known.strong_count() > 0);
    }
    open.insert(content.id(), Arc::downgrade(content));
}

/// Returns the name of the folder for the hashes that begin with a byte.
fn folder_name(first: u8) -> String {
    HEXLOWER.encode(&[first])
}

/// Parses the path of a content. Maps and foreign files are left out.
fn listed(path: &Path) -> Option<ListedContent> {
    let is_whole = match path.extension() {
        None => true,
        Some(ending) if ending == "part" => false,
        Some(_) => return None,
    };
    let (root, bytes) = path.file_stem()?.to_str()?.split_once('-')?;
    let id = ContentId {
        root: HEXLOWER.decode(root.as_bytes()).ok()?.try_into().ok()?,
        bytes: bytes.parse().ok()?,
    };
    id.is_valid().then_some(ListedContent { id, is_whole })
}

/// The folder with unfinished uploads.
const NEW: &str = "new";
/// The file that says which contents are verified next.
const VERIFIED: &str = "verified";
/// The file that lists the contents which this node has not promised to keep.
const CACHED: &str = "cached";
/// The free space that contents leave to the records of the node. It is more than the store needs
/// to accept writes, so that a full disk refuses files first.
const RESERVE_BYTES: u64 = 128 << 20;
/// The time for which an interrupted upload can be continued.
const UPLOAD_KEPT_FOR: Duration = Duration::from_hours(24 * 7);
/// The precision with which the last use of a content is recorded.
const USE_NOTED: Duration = Duration::from_hours(1);
/// The number of known contents above which those without a user are dropped from memory.
const REMEMBERED: usize = 1_024;

#[cfg(test)]
mod tests;
