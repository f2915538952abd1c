//! A content on the disk of this node.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use meshwork_base::locked::Locked;
use meshwork_membership::planted::{Bug, planted};
use tokio::sync::watch;

use super::disk::ContentDisk;
use super::id::ContentId;
use super::pieces::{Piece, PieceFile, in_memory};
use super::ranges::GroupRanges;
use super::tree::{GROUP_BYTES, HASHED_GROUPS, HashPage, PageId, TreeShape, group_hash};

/// A content that this node has completely or in part.
///
/// All methods that read or write the file block.
#[derive(Debug)]
pub struct StoredContent {
    id: ContentId,
    shape: TreeShape,
    files: OpenContent,
    /// Whether the bytes are in a [file of a user](super::lent) or in [memory](super::passing). The
    /// store then has no files.
    is_lent: bool,
    state: Locked<ContentState>,
    /// Held during a flush, because a later map must not be replaced by an earlier one.
    flushing: Locked<()>,
    /// Held while pieces are added. A present piece is not written again: its encrypted bytes would
    /// differ, so a reader or a crash could find a mix of both.
    adding: Locked<()>,
    progress: watch::Sender<ContentProgress>,
}

/// The changes of the present groups, for readers that wait for more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContentProgress {
    /// The number of present groups.
    pub groups: u64,
    /// The number of times that damaged groups were found since the content was opened.
    pub losses: u64,
}

/// The contents that lack groups although they may once have been complete.
pub(super) type DamagedContents = watch::Sender<BTreeSet<ContentId>>;

/// The open file of a content, and the disk with its other files.
#[derive(Debug)]
pub(super) struct OpenContent {
    pub(super) disk: Arc<dyn ContentDisk>,
    pub(super) paths: ContentPaths,
    pub(super) file: PieceFile,
    /// The list of the store, to which the content adds itself after a loss.
    pub(super) damaged: DamagedContents,
}

/// The files of a content.
#[derive(Clone, Debug)]
pub(super) struct ContentPaths {
    /// The complete content with its hash tree.
    pub(super) whole: PathBuf,
    /// The same file while groups are missing.
    pub(super) part: PathBuf,
    /// The durable map of the groups that the partial file has.
    pub(super) map: PathBuf,
}

#[derive(Debug)]
struct ContentState {
    /// The groups that were verified and written.
    present: GroupRanges,
    /// Whether the file has its final name.
    is_whole: bool,
    /// Pages that were verified, for the next reads.
    pages: Vec<(PageId, Arc<HashPage>)>,
}

/// A part of a content was not read.
#[derive(Debug, thiserror::Error)]
pub enum ReadContent {
    /// This node lacks some of the groups. Fetch them from another member.
    #[error("this node lacks a part of the content")]
    Missing,
    /// The disk has returned wrong bytes. The damaged group counts as missing now.
    #[error("the content on this disk is damaged")]
    Damaged,
    /// The error of the system.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Bytes of a peer were not added to a content.
#[derive(Debug, thiserror::Error)]
pub enum AddContent {
    /// The bytes do not belong to the content. The peer is at fault.
    #[error("the bytes do not belong to the content")]
    Wrong,
    /// The error of the system.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The number of verified pages in memory for each open content: 32 KiB each.
const PAGES_MAX: usize = 8;

impl StoredContent {
    /// Takes over an open file. `present` are the groups that it has, or `None` if it is complete.
    pub(super) fn new(id: ContentId, files: OpenContent, present: Option<GroupRanges>) -> Self {
        let shape = id.shape();
        let is_whole = present.is_none();
        let present = present.unwrap_or_else(|| GroupRanges::of(0..shape.groups()));
        let progress = watch::Sender::new(ContentProgress {
            groups: present.count(),
            losses: 0,
        });
        Self {
            id,
            shape,
            files,
            is_lent: false,
            state: Locked::new(ContentState {
                present,
                is_whole,
                pages: Vec::new(),
            }),
            flushing: Locked::new(()),
            adding: Locked::new(()),
            progress,
        }
    }

    pub(super) fn lent(id: ContentId, files: OpenContent, present: GroupRanges) -> Self {
        Self {
            is_lent: true,
            ..Self::new(id, files, Some(present))
        }
    }

    /// Marks those of some groups as present that are intact on the disk.
    pub(super) fn recover(&self, groups: Range<u64>) -> io::Result<()> {
        let (first, length) = (groups.start, self.shape.bytes_of(&groups));
        let wrong = self.wrong_groups(first, &self.files.file.read(Piece::group(first), length)?);
        let present = &mut self.state.lock().present;
        for group in groups.filter(|it| !wrong.contains(it)) {
            present.insert(group..group + 1);
        }
        self.progress
            .send_modify(|known| known.groups = present.count());
        Ok(())
    }

    /// Marks some groups as missing, because they leave the memory.
    pub(super) fn forget(&self, groups: Range<u64>) {
        let present = &mut self.state.lock().present;
        present.remove(groups);
        self.progress
            .send_modify(|known| known.groups = present.count());
    }

    /// Whether the bytes are in the folder of the store, and take its room.
    pub const fn is_in_store(&self) -> bool {
        !self.is_lent
    }

    /// Returns the size of the groups that this node has.
    pub fn present_bytes(&self) -> u64 {
        let state = self.state.lock();
        state
            .present
            .iter()
            .map(|it| self.shape.bytes_of(&it))
            .sum()
    }

    pub const fn id(&self) -> ContentId {
        self.id
    }

    pub const fn shape(&self) -> TreeShape {
        self.shape
    }

    /// Returns the groups that this node has.
    pub fn present(&self) -> GroupRanges {
        self.state.lock().present.clone()
    }

    /// Whether this node has all of these groups.
    pub fn has(&self, groups: &Range<u64>) -> bool {
        self.state.lock().present.covers(groups)
    }

    /// Whether this node has the whole content.
    pub fn has_all(&self) -> bool {
        self.has(&(0..self.shape.groups()))
    }

    /// Whether the whole content is durable.
    pub fn is_whole(&self) -> bool {
        self.state.lock().is_whole
    }

    /// Follows the present groups.
    pub fn progress(&self) -> watch::Receiver<ContentProgress> {
        self.progress.subscribe()
    }

    /// Reads and verifies groups.
    pub fn read(&self, groups: Range<u64>) -> Result<Vec<u8>, ReadContent> {
        if !self.has(&groups) {
            return Err(ReadContent::Missing);
        }
        let bytes = self
            .files
            .file
            .read(Piece::group(groups.start), self.shape.bytes_of(&groups))?;
        let wrong = self.wrong_groups(groups.start, &bytes);
        if wrong.is_empty() {
            return Ok(bytes);
        }
        self.lose(&wrong)?;
        Err(ReadContent::Damaged)
    }

    /// Verifies groups on the disk. This continues after damage, so that one repair covers all of it.
    pub fn verify(&self, groups: Range<u64>) -> Result<(), ReadContent> {
        let (mut next, mut verified) = (groups.start, Ok(()));
        while next < groups.end {
            let piece = next..groups.end.min(next + HASHED_GROUPS);
            next = piece.end;
            match self.read(piece) {
                Ok(_) => {}
                Err(error @ ReadContent::Io(_)) => return Err(error),
                Err(error @ (ReadContent::Missing | ReadContent::Damaged)) => verified = Err(error),
            }
        }
        verified
    }

    /// Verifies groups, and appends them to a file. The copy takes no space if both files are on the
    /// same disk, and its file system can share it.
    pub fn copy_to(&self, mut target: &File, groups: Range<u64>) -> Result<(), ReadContent> {
        if self.files.file.cipher.is_some() {
            for first in groups.clone().step_by(in_memory(HASHED_GROUPS)?) {
                target.write_all(&self.read(first..groups.end.min(first + HASHED_GROUPS))?)?;
            }
            return Ok(());
        }
        self.verify(groups.clone())?;
        let OpenContent { disk, paths, .. } = &self.files;
        // Several threads may copy the same content. Each of them needs a position of its own.
        let partial = match self.is_whole() {
            true => None,
            false => disk.open(&paths.part)?,
        };
        let opened = match partial {
            Some(partial) => Some(partial),
            // A flush may give the file its final name at this moment.
            None => disk.open(&paths.whole)?,
        };
        let from = opened.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        let (position, bytes) = (groups.start * GROUP_BYTES, self.shape.bytes_of(&groups));
        Ok(from.copy_to(target, position, bytes)?)
    }

    /// Says that the first bytes will not be read soon, so that they need not stay in memory.
    pub fn uncache(&self, bytes: u64) {
        self.files.file.raw.uncache(bytes);
    }

    /// Returns a verified page in the form for [`add_page`](Self::add_page), or `None` if this node
    /// lacks it.
    pub fn read_page(&self, page: PageId) -> Option<Vec<u8>> {
        self.page(page).map(|page| page.encode())
    }

    /// Adds a page. The page above it must have been added before.
    pub fn add_page(&self, page: PageId, bytes: &[u8]) -> Result<(), AddContent> {
        let found = HashPage::decode(bytes);
        let found = found.filter(|_| self.shape.page_bytes(page) == Some(bytes.len()));
        let found = found.ok_or(AddContent::Wrong)?;
        if !self.belongs(page, &found) {
            return Err(AddContent::Wrong);
        }
        let _turn = self.adding.lock();
        if self.page(page).is_none() {
            self.files
                .file
                .write(Piece::page(self.shape, page), bytes)?;
            self.remember(page, Arc::new(found));
        }
        Ok(())
    }

    /// Adds consecutive groups from `first` on. Their page must have been added before. If a group
    /// is wrong, those before it are added nevertheless.
    pub fn add_groups(&self, first: u64, bytes: &[u8]) -> Result<(), AddContent> {
        let wrong = self.wrong_groups(first, bytes).first().copied();
        let right = wrong.map_or(bytes, |wrong| {
            let length = usize::try_from((wrong - first) * GROUP_BYTES).unwrap_or(usize::MAX);
            bytes.get(..length).unwrap_or_default()
        });
        let end = first + (right.len() as u64).div_ceil(GROUP_BYTES);
        let missing = || self.state.lock().present.first_gap(first..end);
        let _turn = self.adding.lock();
        while let Some(gap) = missing() {
            let (_, rest) = right.split_at(in_memory((gap.start - first) * GROUP_BYTES)?);
            let (new, _) = rest.split_at(in_memory(self.shape.bytes_of(&gap))?);
            self.files.file.write(Piece::group(gap.start), new)?;
            let mut state = self.state.lock();
            state.present.insert(gap);
            let groups = state.present.count();
            self.progress.send_modify(|known| known.groups = groups);
        }
        wrong.map_or(Ok(()), |_| Err(AddContent::Wrong))
    }

    /// Makes everything durable that was added before the call. If this completes the content, its
    /// file gets its final name.
    pub fn flush(&self) -> io::Result<()> {
        let _turn = self.flushing.lock();
        let (written, is_whole) = {
            let state = self.state.lock();
            (state.present.clone(), state.is_whole)
        };
        if is_whole || written.is_empty() {
            return Ok(());
        }
        if self.is_lent {
            // The folder flushes a complete file, together with others.
            return if self.has_all() {
                Ok(())
            } else {
                self.files.file.raw.sync()
            };
        }
        // Planted bug: the map is durable before the bytes that it names.
        if planted(Bug::MapBeforeBytes) {
            self.write_present(&written)?;
            return self.files.file.raw.sync();
        }
        self.files.file.raw.sync()?;
        self.write_present(&written)
    }

    /// Records which groups are durable, by a map or by the final name of the file.
    fn write_present(&self, written: &GroupRanges) -> io::Result<()> {
        if !written.covers(&(0..self.shape.groups())) {
            return self.write_map(written);
        }
        let OpenContent { disk, paths, .. } = &self.files;
        disk.rename(&paths.part, &paths.whole)?;
        self.state.lock().is_whole = true;
        forget_damage(&self.files.damaged, self.id);
        disk.remove(&paths.map)
    }

    fn write_map(&self, present: &GroupRanges) -> io::Result<()> {
        let OpenContent { disk, paths, .. } = &self.files;
        disk.write(&paths.map, &encode_map(present))
    }

    /// Returns a verified page, or `None` if the disk has no such page.
    pub(super) fn page(&self, page: PageId) -> Option<Arc<HashPage>> {
        let known = self.remembered(page);
        if known.is_some() {
            return known;
        }
        let length = self.shape.page_bytes(page)? as u64;
        let bytes = self
            .files
            .file
            .read(Piece::page(self.shape, page), length)
            .ok()?;
        let found = HashPage::decode(&bytes).filter(|found| self.belongs(page, found))?;
        let found = Arc::new(found);
        self.remember(page, Arc::clone(&found));
        Some(found)
    }

    /// Whether the page belongs to the tree of this content.
    fn belongs(&self, page: PageId, found: &HashPage) -> bool {
        let Some(above) = self.shape.above(page) else {
            return found.root() == Some(self.id.root);
        };
        let merged = found.merged();
        let above = self.page(above);
        above.is_some_and(|above| merged.is_some() && above.hash_of(page.number) == merged.as_ref())
    }

    fn remembered(&self, page: PageId) -> Option<Arc<HashPage>> {
        let state = self.state.lock();
        let known = state.pages.iter().find(|(known, _)| *known == page);
        known.map(|(_, known)| Arc::clone(known))
    }

    fn remember(&self, page: PageId, found: Arc<HashPage>) {
        let mut state = self.state.lock();
        if state.pages.len() >= PAGES_MAX {
            state.pages.remove(0);
        }
        state.pages.push((page, found));
    }

    /// Returns those of some groups whose bytes are wrong, or whose hash is unknown.
    pub(super) fn wrong_groups(&self, first: u64, bytes: &[u8]) -> Vec<u64> {
        let group_bytes = usize::try_from(GROUP_BYTES).unwrap_or(usize::MAX);
        let mut page: Option<(PageId, Arc<HashPage>)> = None;
        let mut wrong = Vec::new();
        for (group, bytes) in (first..).zip(bytes.chunks(group_bytes)) {
            let id = TreeShape::page_of(group);
            if page.as_ref().is_none_or(|(known, _)| *known != id) {
                page = self.page(id).map(|found| (id, found));
            }
            let known = page.as_ref().and_then(|(_, page)| page.hash_of(group));
            let is_right = bytes.len() as u64 == self.shape.bytes_of(&(group..group + 1))
                && known == Some(&group_hash(group, bytes));
            if !is_right {
                wrong.push(group);
            }
        }
        wrong
    }

    /// Records that the disk has returned wrong bytes for some groups, so that they are fetched
    /// again.
    fn lose(&self, groups: &[u64]) -> io::Result<()> {
        let _turn = self.flushing.lock();

        let (present, is_whole) = {
            let mut state = self.state.lock();
            for group in groups {
                state.present.remove(*group..group + 1);
            }
            state.pages.clear();
            self.progress.send_modify(|known| {
                known.groups = state.present.count();
                known.losses += 1;
            });
            (state.present.clone(), state.is_whole)
        };
        if self.is_lent {
            return Ok(());
        }
        tracing::warn!(
            content = %self.id,
            position = groups.first().map(|group| group * GROUP_BYTES),
            "the disk has returned wrong bytes for the content of a file: this node fetches them from another member"
        );
        // The map comes first. Without it, a partial file would count as empty after a crash.
        self.write_map(&present)?;
        if is_whole {
            let OpenContent { disk, paths, .. } = &self.files;
            disk.rename(&paths.whole, &paths.part)?;
            self.state.lock().is_whole = false;
        }
        let damaged = &self.files.damaged;
        damaged.send_modify(|all| all.extend([self.id]));
        Ok(())
    }
}

/// Takes a content off the list of damaged ones. This wakes none of its followers.
pub(super) fn forget_damage(damaged: &DamagedContents, id: ContentId) {
    damaged.send_if_modified(|all| {
        all.remove(&id);
        false
    });
}

/// Encodes the map of a partial file: a version, and the ranges of its groups.
fn encode_map(present: &GroupRanges) -> Vec<u8> {
    let ranges = Vec::from_iter(present.iter().map(|range| (range.start, range.end)));
    let bytes = postcard::serialize_with_flavor(&ranges, vec![MAP_VERSION]);
    bytes.expect("a vector takes any number of bytes")
}

/// Decodes the map of a partial file. Without a valid map, the file counts as empty.
pub(super) fn decode_map(bytes: &[u8], shape: TreeShape) -> GroupRanges {
    let ranges = match bytes {
        [MAP_VERSION, ranges @ ..] => postcard::from_bytes::<Vec<(u64, u64)>>(ranges).ok(),
        _ => None,
    };
    GroupRanges::of_untrusted(ranges.unwrap_or_default(), shape.groups())
}

const MAP_VERSION: u8 = 1;
