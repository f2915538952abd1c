//! The folder with the contents of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use data_encoding::HEXLOWER;
use tokio::sync::watch;

use super::disk::{ContentDisk, MachineDisk};
use super::id::{CONTENT_BYTES_MAX, ContentId};
use super::stored::{ContentPaths, DamagedContents, OpenContent, StoredContent, decode_map};
use super::upload::{NewContent, UploadFiles};
use crate::locked::Locked;

/// The contents on the disk of this node.
///
/// Its folder is `content` in the data folder. Contents are in folders named after the first byte
/// of their hash. Their names are the hash and the length, with the ending `.part` if groups are
/// missing, and `.map` for the map of the present ones. The folder `new` has unfinished uploads.
#[derive(Debug)]
pub(crate) struct ContentStore {
    disk: Arc<dyn ContentDisk>,
    folder: PathBuf,
    /// The contents that are in use, so that all users of one share its state.
    open: Locked<BTreeMap<ContentId, Weak<StoredContent>>>,
    pins: Locked<ContentPins>,
    damaged: DamagedContents,
    measure: MeasureFreeSpace,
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
pub(crate) struct ListedContent {
    pub(crate) id: ContentId,
    /// Whether all groups are present.
    pub(crate) is_whole: bool,
}

/// Prevents that a content is removed before a file refers to it.
#[derive(Debug)]
pub(crate) struct PinnedContent {
    id: ContentId,
    store: Arc<ContentStore>,
}

/// A content was not stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreContent {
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
    pub(crate) fn new(data_folder: &Path) -> Self {
        let measure = |folder: &Path| fs4::available_space(folder);
        Self::on(Arc::new(MachineDisk), data_folder, measure)
    }

    /// Uses the contents on another disk.
    pub(crate) fn on(
        disk: Arc<dyn ContentDisk>,
        data_folder: &Path,
        measure: MeasureFreeSpace,
    ) -> Self {
        Self {
            disk,
            folder: data_folder.join("content"),
            open: Locked::default(),
            pins: Locked::default(),
            damaged: DamagedContents::default(),
            measure,
        }
    }

    /// Returns a content if this node has any part of it.
    pub(crate) fn find(&self, id: ContentId) -> io::Result<Option<Arc<StoredContent>>> {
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
    pub(crate) fn find_or_create(&self, id: ContentId) -> io::Result<Arc<StoredContent>> {
        if let Some(found) = self.find(id)? {
            return Ok(found);
        }
        let mut open = self.open.lock();
        // Another thread may have created it meanwhile.
        if let Some(known) = open.get(&id).and_then(Weak::upgrade) {
            return Ok(known);
        }
        let paths = self.paths(id);
        let file = self.disk.create(&paths.part)?;
        file.set_length(id.shape().file_bytes())?;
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
    pub(crate) fn receive(
        self: &Arc<Self>,
        upload: Option<&[u8]>,
    ) -> Result<NewContent, StoreContent> {
        let files = match upload {
            Some(name) => self.upload(name),
            None => {
                let disk = Arc::clone(&self.disk);
                UploadFiles::unnamed(disk, &self.folder.join(NEW)).map_err(io::Error::other)?
            }
        };
        NewContent::open(Arc::clone(self), files)
    }

    /// Returns the number of bytes of an unfinished upload with this name.
    pub(crate) fn received(self: &Arc<Self>, upload: &[u8]) -> Result<u64, StoreContent> {
        let files = self.upload(upload);
        match files.exist() {
            true => Ok(NewContent::open(Arc::clone(self), files)?.received()),
            false => Ok(0),
        }
    }

    /// Refuses bytes for which the disk has no room.
    pub(crate) fn check_room(&self, needed: u64) -> Result<(), StoreContent> {
        let free = self.free_bytes();
        match needed > free {
            true => Err(StoreContent::Full { needed, free }),
            false => Ok(()),
        }
    }

    /// Returns the number of bytes for which the disk has room.
    pub(crate) fn free_bytes(&self) -> u64 {
        // The folder of the contents does not exist before the first one.
        let above = self.folder.parent().unwrap_or(&self.folder);
        let free = (self.measure)(&self.folder).or_else(|_absent| (self.measure)(above));
        // If the system cannot report its free space, a write will fail on a full disk.
        let free = free.unwrap_or(u64::MAX);
        free.saturating_sub(RESERVE_BYTES)
    }

    /// Returns the contents whose hashes begin with a byte.
    pub(crate) fn list(&self, first: u8) -> Vec<ListedContent> {
        let files = self.disk.list(&self.folder.join(folder_name(first)));
        let mut found: Vec<ListedContent> = files.iter().filter_map(|it| listed(it)).collect();
        // After a crash, a complete content may also have a partial file.
        found.sort_unstable_by_key(|content| (content.id, !content.is_whole));
        found.dedup_by_key(|content| content.id);
        found
    }

    /// Whether this node durably has all of a content. This is false while a file is being written
    /// that will refer to it.
    pub(crate) fn has_whole(&self, id: ContentId) -> bool {
        if self.pins.lock().pinned.contains_key(&id) {
            return false;
        }
        let open = self.open.lock().get(&id).and_then(Weak::upgrade);
        let is_whole = true;
        open.map_or_else(
            || self.used_at(ListedContent { id, is_whole }).is_some(),
            |open| open.is_whole(),
        )
    }

    /// Returns the number of bytes that this node has of a content.
    pub(crate) fn bytes_of(&self, content: ListedContent) -> u64 {
        let ListedContent { id, is_whole } = content;
        if is_whole {
            return id.bytes;
        }
        let found = self.find(id).ok().flatten();
        let present = found.map(|found| found.present()).unwrap_or_default();
        present
            .iter()
            .map(|groups| id.shape().bytes_of(&groups))
            .sum()
    }

    /// Returns when a content was last used on this node.
    pub(crate) fn used_at(&self, content: ListedContent) -> Option<SystemTime> {
        let paths = self.paths(content.id);
        self.disk.changed(match content.is_whole {
            true => &paths.whole,
            false => &paths.part,
        })
    }

    /// Records that a complete content is used on this node.
    pub(crate) fn note_use(&self, id: ContentId) {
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
    pub(crate) fn pin(self: &Arc<Self>, id: ContentId) -> PinnedContent {
        let mut pins = self.pins.lock();
        *pins.pinned.entry(id).or_default() += 1;
        pins.expected.remove(&id);
        drop(pins);
        let store = Arc::clone(self);
        PinnedContent { id, store }
    }

    /// Notes that a content may be removed soon. Call this before its references are read, because
    /// a file that is written afterwards pins the content, and thus prevents the removal.
    pub(crate) fn expect_removal(&self, id: ContentId) {
        let mut pins = self.pins.lock();
        if !pins.pinned.contains_key(&id) {
            pins.expected.insert(id);
        }
    }

    /// Notes that a content stays.
    pub(crate) fn expect_no_removal(&self, id: ContentId) {
        self.pins.lock().expected.remove(&id);
    }

    /// Removes a content whose removal is [expected](Self::expect_removal), unless it was pinned
    /// since or is in use. Returns whether it was removed.
    pub(crate) fn remove(&self, id: ContentId) -> io::Result<bool> {
        // While these are locked, no other thread pins or opens the content.
        let (mut pins, mut open) = (self.pins.lock(), self.open.lock());
        let is_used = open.get(&id).is_some_and(|known| known.strong_count() > 0);
        if !pins.expected.remove(&id) || is_used {
            return Ok(false);
        }
        open.remove(&id);
        self.forget_damage(id);
        let ContentPaths { whole, part, map } = self.paths(id);
        for path in [&map, &part, &whole] {
            self.disk.remove(path)?;
        }
        Ok(true)
    }

    /// Removes the files of uploads that no client continues. Call this before the first upload.
    pub(crate) fn clean_uploads(&self) {
        let too_old = SystemTime::now().checked_sub(UPLOAD_KEPT_FOR);
        for path in self.disk.list(&self.folder.join(NEW)) {
            if !UploadFiles::is_named(&path) || self.disk.changed(&path) < too_old {
                self.remove_file(&path);
            }
        }
    }

    /// Follows the contents in which the disk has damaged groups. After a start, these are all
    /// partial ones. A content may have been completed since.
    pub(crate) fn follow_damaged(&self) -> watch::Receiver<BTreeSet<ContentId>> {
        self.damaged.subscribe()
    }

    /// Takes a content off this list.
    pub(crate) fn forget_damage(&self, id: ContentId) {
        self.damaged.send_if_modified(|all| {
            all.remove(&id);
            false
        });
    }

    /// Removes partial contents that are empty, or complete in another file.
    pub(crate) fn clean_parts(&self) {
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
    pub(crate) fn read_verified(&self) -> io::Result<Option<Vec<u8>>> {
        self.disk.read(&self.folder.join(VERIFIED))
    }

    /// Replaces this note.
    pub(crate) fn write_verified(&self, note: &[u8]) -> io::Result<()> {
        self.disk.write(&self.folder.join(VERIFIED), note)
    }

    /// Makes a synced file the one of a complete content. Present users keep the partial file.
    pub(super) fn take_in(&self, id: ContentId, file: &Path) -> io::Result<()> {
        self.disk.rename(file, &self.paths(id).whole)?;
        self.open.lock().remove(&id);
        Ok(())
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
            if file.length()? != id.shape().file_bytes() {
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
    pub(crate) const fn id(&self) -> ContentId {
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
mod tests {
    use std::fs;

    use super::super::tree::{GROUP_BYTES, PAGE_HASHES, TreeShape};
    use super::super::{AddContent, ReadContent};
    use super::*;

    fn content(bytes: usize) -> Vec<u8> {
        (0..bytes)
            .map(|at| ((at * at) >> 8).to_le_bytes()[0])
            .collect()
    }

    struct Disk {
        folder: tempfile::TempDir,
        store: Arc<ContentStore>,
    }

    impl Disk {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let store = Arc::new(ContentStore::new(folder.path()));
            Self { folder, store }
        }

        /// Starts again, as after a crash: without the state in memory.
        fn restart(&mut self) {
            self.store = Arc::new(ContentStore::new(self.folder.path()));
            self.store.clean_uploads();
            self.store.clean_parts();
        }

        fn upload(&self, bytes: &[u8]) -> ContentId {
            let mut new = self.store.receive(None).unwrap();
            bytes
                .chunks(100_000)
                .for_each(|part| new.write(part).unwrap());
            new.finish().unwrap().id()
        }
    }

    /// Copies a page and groups from one node to another.
    fn fetch(from: &StoredContent, to: &StoredContent, groups: std::ops::Range<u64>) {
        let (shape, page) = (from.shape(), TreeShape::page_of(groups.start));
        let pages = [shape.above(page), Some(page)].into_iter().flatten();
        for page in pages {
            to.add_page(page, &from.read_page(page).unwrap()).unwrap();
        }
        let bytes = from.read(groups.clone()).unwrap();
        to.add_groups(groups.start, &bytes).unwrap();
    }

    #[test]
    fn an_upload_is_found_by_its_hash_and_stored_once() {
        let disk = Disk::new();
        let bytes = content(3_000_001);
        let id = disk.upload(&bytes);
        assert_eq!(id.root, *blake3::hash(&bytes).as_bytes());
        assert_eq!(disk.upload(&bytes), id);
        let stored = disk.store.find(id).unwrap().unwrap();
        assert!(stored.has_all());
        let groups = id.shape().groups();
        assert_eq!(stored.read(0..groups).unwrap(), bytes);
        let file = fs::metadata(disk.store.paths(id).whole).unwrap();
        assert_eq!(file.len(), id.shape().file_bytes());
        let new = fs::read_dir(disk.folder.path().join("content/new"));
        assert_eq!(new.unwrap().count(), 0);
        let other = ContentId { bytes: 7, ..id };
        assert!(disk.store.find(other).unwrap().is_none());
    }

    #[test]
    fn only_flushed_groups_survive_a_crash() {
        let (from, mut to) = (Disk::new(), Disk::new());
        let bytes = content(usize::try_from((PAGE_HASHES + 9) * GROUP_BYTES).unwrap());
        let id = from.upload(&bytes);
        let source = from.store.find(id).unwrap().unwrap();
        let copy = to.store.find_or_create(id).unwrap();
        fetch(&source, &copy, 3..7);
        copy.flush().unwrap();
        fetch(&source, &copy, PAGE_HASHES..PAGE_HASHES + 9);
        drop(copy);
        to.restart();
        let copy = to.store.find(id).unwrap().unwrap();
        assert_eq!(copy.present(), crate::content::GroupRanges::of(3..7));
        assert!(matches!(copy.read(3..8), Err(ReadContent::Missing)));
        fetch(&source, &copy, 0..PAGE_HASHES);
        fetch(&source, &copy, PAGE_HASHES..PAGE_HASHES + 9);
        copy.flush().unwrap();
        drop(copy);
        to.restart();
        let copy = to.store.find(id).unwrap().unwrap();
        assert!(copy.has_all() && !to.store.paths(id).map.exists());
        assert!(copy.read(0..PAGE_HASHES + 9).unwrap() == bytes);
    }

    #[test]
    fn a_part_without_a_map_counts_as_empty_and_is_removed() {
        let mut disk = Disk::new();
        let id = ContentId {
            root: [7; 32],
            bytes: 1 << 40,
        };
        drop(disk.store.find_or_create(id).unwrap());
        let part = disk.store.paths(id).part;
        assert!(part.exists());
        disk.restart();
        assert!(!part.exists() && disk.store.find(id).unwrap().is_none());
    }

    #[test]
    fn wrong_bytes_of_a_peer_are_refused_and_those_before_them_kept() {
        let (from, to) = (Disk::new(), Disk::new());
        let id = from.upload(&content(200_000));
        let source = from.store.find(id).unwrap().unwrap();
        let copy = to.store.find_or_create(id).unwrap();
        let top = id.shape().top();
        let mut page = source.read_page(top).unwrap();
        page[40] ^= 1;
        assert!(matches!(copy.add_page(top, &page), Err(AddContent::Wrong)));
        page[40] ^= 1;
        assert!(matches!(
            copy.add_page(top, &page[32..]),
            Err(AddContent::Wrong)
        ));
        copy.add_page(top, &page).unwrap();
        let mut bytes = source.read(0..4).unwrap();
        bytes[2 * usize::try_from(GROUP_BYTES).unwrap()] ^= 1;
        assert!(matches!(copy.add_groups(0, &bytes), Err(AddContent::Wrong)));
        assert_eq!(copy.present(), crate::content::GroupRanges::of(0..2));
    }

    #[test]
    fn a_group_that_the_disk_has_damaged_is_fetched_again() {
        let (from, mut to) = (Disk::new(), Disk::new());
        let bytes = content(300_000);
        let id = from.upload(&bytes);
        assert_eq!(to.upload(&bytes), id);
        let path = to.store.paths(id).whole;
        let mut file = fs::read(&path).unwrap();
        file[100_000] ^= 1;
        fs::write(&path, file).unwrap();
        let copy = to.store.find(id).unwrap().unwrap();
        let groups = id.shape().groups();
        assert!(matches!(copy.read(0..groups), Err(ReadContent::Damaged)));
        assert!(matches!(copy.read(0..groups), Err(ReadContent::Missing)));
        drop(copy);
        to.restart();
        let copy = to.store.find(id).unwrap().unwrap();
        assert_eq!(copy.present().count(), groups - 1);
        fetch(&from.store.find(id).unwrap().unwrap(), &copy, 6..7);
        copy.flush().unwrap();
        assert!(path.exists() && copy.read(0..groups).unwrap() == bytes);
    }

    #[test]
    fn a_verification_finds_all_damage_and_reports_it() {
        let mut disk = Disk::new();
        let id = disk.upload(&content(5_000_000));
        let path = disk.store.paths(id).whole;
        let mut file = fs::read(&path).unwrap();
        file[100] ^= 1;
        file[4_900_000] ^= 1;
        fs::write(&path, file).unwrap();
        let (stored, groups) = (disk.store.find(id).unwrap().unwrap(), id.shape().groups());
        assert!(stored.verify(0..groups).is_err());
        assert_eq!(stored.progress().borrow().groups, groups - 2);
        for _ in 0..2 {
            assert!(disk.store.follow_damaged().borrow().iter().eq([&id]));
            disk.restart();
        }
    }

    #[test]
    fn the_same_upload_again_replaces_a_damaged_content() {
        let disk = Disk::new();
        let bytes = content(300_000);
        let id = disk.upload(&bytes);
        let path = disk.store.paths(id).whole;
        let mut file = fs::read(&path).unwrap();
        file[100_000] ^= 1;
        fs::write(&path, file).unwrap();
        assert_eq!(disk.upload(&bytes), id);
        let stored = disk.store.find(id).unwrap().unwrap();
        assert!(stored.read(0..id.shape().groups()).unwrap() == bytes);
    }

    #[test]
    fn an_interrupted_upload_continues_after_its_last_flushed_group() {
        let mut disk = Disk::new();
        let bytes = content(1_000_000);
        let mut new = disk.store.receive(Some(b"holiday")).unwrap();
        new.write(&bytes[..700_000]).unwrap();
        let again = disk.store.receive(Some(b"holiday"));
        assert!(matches!(again, Err(StoreContent::Busy)));
        new.pause().unwrap();
        disk.restart();
        assert_eq!(disk.store.received(b"other").unwrap(), 0);
        let received = disk.store.received(b"holiday").unwrap();
        let mut new = disk.store.receive(Some(b"holiday")).unwrap();
        assert_eq!(new.received(), received);
        let begun = usize::try_from(new.received()).unwrap();
        assert_eq!(begun, 700_000 / (16 << 10) * (16 << 10));
        new.write(&bytes[begun..]).unwrap();
        let id = new.finish().unwrap().id();
        assert_eq!(id.root, *blake3::hash(&bytes).as_bytes());
        let new = disk.store.receive(Some(b"holiday")).unwrap();
        assert_eq!(new.received(), 0);
    }

    #[test]
    fn a_content_stays_while_it_is_pinned_or_read() {
        let disk = Disk::new();
        let mut new = disk.store.receive(None).unwrap();
        new.write(&content(200_000)).unwrap();
        let pinned = new.finish().unwrap();
        let id = pinned.id();
        let first = id.root[0];
        let is_whole = true;
        assert_eq!(disk.store.list(first), [ListedContent { id, is_whole }]);
        assert!(disk.store.used_at(ListedContent { id, is_whole }).is_some());
        let remove = || {
            disk.store.expect_removal(id);
            disk.store.remove(id).unwrap()
        };
        assert!(!remove());
        let again = disk.store.pin(id);
        drop(pinned);
        assert!(!remove());
        drop(again);
        let reader = disk.store.find(id).unwrap().unwrap();
        assert!(!remove());
        drop(reader);
        // A file was written since the references were read.
        disk.store.expect_removal(id);
        drop(disk.store.pin(id));
        assert!(!disk.store.remove(id).unwrap());
        assert!(disk.store.has_whole(id) && remove());
        assert_eq!(disk.store.list(first), []);
        assert!(disk.store.find(id).unwrap().is_none());
    }

    #[test]
    fn a_file_of_the_user_is_copied_into_the_store_and_from_it() {
        let disk = Disk::new();
        let bytes = content(9_000_000);
        let path = disk.folder.path().join("film");
        fs::write(&path, &bytes).unwrap();
        let file = fs::File::open(&path).unwrap();
        let mut new = disk.store.receive(None).unwrap();
        new.write(&bytes[..10]).unwrap();
        while new.copy_from(&file).unwrap() > 0 {}
        let id = new.finish().unwrap().id();
        let whole = [&bytes[..10], &bytes].concat();
        assert_eq!(id.root, *blake3::hash(&whole).as_bytes());
        let copy = fs::File::create(&path).unwrap();
        let stored = disk.store.find(id).unwrap().unwrap();
        for groups in [0..7, 7..id.shape().groups()] {
            stored.copy_to(&copy, groups).unwrap();
        }
        assert!(fs::read(&path).unwrap() == whole);
    }

    #[test]
    fn a_content_is_copied_while_a_flush_renames_its_file() {
        let (from, to) = (Disk::new(), Disk::new());
        let bytes = content(200_000);
        let id = from.upload(&bytes);
        let source = from.store.find(id).unwrap().unwrap();
        let fetched = to.store.find_or_create(id).unwrap();
        fetch(&source, &fetched, 0..id.shape().groups());
        let paths = to.store.paths(id);
        fs::rename(paths.part, paths.whole).unwrap();
        let path = to.folder.path().join("film");
        let copy = fs::File::create(&path).unwrap();
        fetched.copy_to(&copy, 0..id.shape().groups()).unwrap();
        assert!(fs::read(&path).unwrap() == bytes);
    }

    #[test]
    fn a_full_disk_refuses_before_a_byte_is_written() {
        let folder = tempfile::tempdir().unwrap();
        let store = ContentStore {
            measure: |_| Ok(RESERVE_BYTES + 1_000),
            ..ContentStore::new(folder.path())
        };
        assert!(store.check_room(1_000).is_ok());
        match store.check_room(1_001) {
            Err(StoreContent::Full { needed, free }) => assert_eq!((needed, free), (1_001, 1_000)),
            other => panic!("{other:?}"),
        }
    }
}
