//! Uploads: contents whose hash is known only after their last byte.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use data_encoding::HEXLOWER;
use meshwork_base::admission::{NoEntropy, random};
use meshwork_base::internals::SharedFlush;

use super::disk::{ContentDisk, move_together};
use super::id::{CONTENT_BYTES_MAX, ContentId};
use super::lent::CACHED_BYTES;
use super::pieces::{Piece, PieceFile, in_memory};
use super::store::unfinished::RunningUpload;
use super::store::{ContentStore, PinnedContent, StoreContent};
use super::tree::{
    GROUP_BYTES, HASH_BYTES, HASHED_GROUPS, PAGE_HASHES, TreeBuilder, TreeShape, group_hash,
};

/// A content that is being uploaded. All methods block.
///
/// The hashes of the groups are stored beside the bytes, and after them: each hash on the disk
/// belongs to bytes that were flushed before. An upload with a name therefore continues after a
/// crash where its last flush ended. The files of an upload without a name are removed with it.
#[derive(Debug)]
pub struct NewContent {
    store: Arc<ContentStore>,
    data: PieceFile,
    /// An upload without a name gets this file with its first flush.
    hashes: Option<PieceFile>,
    shared_flush: Option<Arc<SharedFlush>>,
    /// The length above which flushed bytes leave the page cache.
    cached_bytes: u64,
    tree: TreeBuilder,
    bytes: u64,
    /// The bytes of the last group, which is not complete.
    rest: Vec<u8>,
    /// Hashes that are not in their file yet.
    fresh: Vec<u8>,
    // The files are closed before they are removed.
    files: UploadFiles,
    running: Option<RunningUpload>,
}

/// The paths of an upload.
#[derive(Debug)]
pub(super) struct UploadFiles {
    disk: Arc<dyn ContentDisk>,
    data: PathBuf,
    hashes: PathBuf,
}

/// The number of groups after which an upload is flushed: 64 MiB. With more, a crash costs more of
/// the upload.
const FLUSH_GROUPS: u64 = 4_096;

impl UploadFiles {
    /// Returns the paths of an upload that its client can continue.
    pub(super) fn named(disk: Arc<dyn ContentDisk>, folder: &Path, name: &[u8]) -> Self {
        let hash = blake3::hash(name);
        Self::of(disk, folder, &format!("{NAMED}{}", hash.to_hex()))
    }

    /// Returns the paths of an upload that ends with its request.
    pub(super) fn unnamed(disk: Arc<dyn ContentDisk>, folder: &Path) -> Result<Self, NoEntropy> {
        let name = random::<16>()?;
        Ok(Self::of(disk, folder, &HEXLOWER.encode(name.as_slice())))
    }

    /// Whether a file belongs to an upload that its client can continue.
    pub(super) fn is_named(path: &Path) -> bool {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with(NAMED))
    }

    pub(super) fn path(&self) -> &Path {
        &self.data
    }

    pub(super) fn exist(&self) -> bool {
        self.disk.changed(&self.data).is_some()
    }

    fn of(disk: Arc<dyn ContentDisk>, folder: &Path, name: &str) -> Self {
        Self {
            disk,
            data: folder.join(name),
            hashes: folder.join(format!("{name}.hashes")),
        }
    }

    fn remove(&self) -> io::Result<()> {
        self.disk.remove(&self.data)?;
        self.disk.remove(&self.hashes)
    }
}

impl Drop for UploadFiles {
    fn drop(&mut self) {
        if !Self::is_named(&self.data)
            && let Err(error) = self.remove()
        {
            tracing::debug!(%error, "an unfinished upload stays until the next start");
        }
    }
}

impl NewContent {
    /// Opens the files of an upload, which have groups if it was begun before.
    pub(super) fn open(store: Arc<ContentStore>, files: UploadFiles) -> Result<Self, StoreContent> {
        // On Windows, a lock on the data would refuse the first readers of the finished content.
        let hashes = UploadFiles::is_named(&files.data)
            .then(|| files.disk.create(&files.hashes))
            .transpose()?;
        if let Some(hashes) = &hashes
            && !hashes.lock()?
        {
            return Err(StoreContent::Busy);
        }
        let mut new = Self {
            hashes: hashes.map(|it| store.pieces(it)),
            shared_flush: None,
            cached_bytes: CACHED_UPLOAD_BYTES,
            data: store.pieces(files.disk.create(&files.data)?),
            store,
            tree: TreeBuilder::default(),
            bytes: 0,
            rest: Vec::new(),
            fresh: Vec::new(),
            files,
            running: None,
        };
        new.resume()?;
        Ok(new)
    }

    pub(super) fn tracked_by(mut self, running: RunningUpload) -> Result<Self, StoreContent> {
        self.running.insert(running).note(self.bytes)?;
        Ok(self)
    }

    /// Returns the number of received bytes.
    pub const fn received(&self) -> u64 {
        self.bytes
    }

    /// Adds the next bytes.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), StoreContent> {
        if self.bytes + bytes.len() as u64 > CONTENT_BYTES_MAX {
            return Err(StoreContent::TooLarge);
        }
        if self.data.cipher.is_none() {
            self.data.raw.write_at(bytes, self.bytes)?;
        }
        self.add(bytes)
    }

    /// Adds the next bytes of a file, at most 8 MiB, and returns their number. The copy takes no
    /// space if both files are on the same disk, and its file system can share it.
    pub fn copy_from(&mut self, file: &File) -> Result<u64, StoreContent> {
        if self.data.cipher.is_some() {
            return self.read_from(file);
        }
        let copied = self.data.raw.copy_from(file, self.bytes, SHARED_BYTES)?;
        self.add_copied(copied)
    }

    /// Adds the rest of a file in such steps, unless `goes_on` refuses the received length. The upload
    /// cannot be finished then, and the result is `false`.
    ///
    /// A second thread copies a long file while this thread hashes and flushes. Concurrent copies of
    /// short files share their flushes. The copy of a long file does not stay in the page cache,
    /// because the node can send the original.
    pub fn copy_all(
        &mut self,
        file: &File,
        goes_on: impl Fn(u64) -> bool,
    ) -> Result<bool, StoreContent> {
        self.shared_flush = self.store.shared_flush().filter(|_| self.bytes == 0);
        if file.metadata()?.len() > CACHED_BYTES {
            self.cached_bytes = 0;
        }

        while self.data.cipher.is_some() || self.bytes < SHARED_BYTES {
            if self.copy_from(file)? == 0 {
                return Ok(true);
            }
            if !goes_on(self.bytes) {
                return Ok(false);
            }
        }
        let (data, mut position) = (self.files.disk.create(&self.files.data)?, self.bytes);
        std::thread::scope(|scope| {
            let (sender, steps) = sync_channel(STEPS_AHEAD);
            std::thread::Builder::new().spawn_scoped(scope, move || {
                loop {
                    let step = data.copy_from(file, position, SHARED_BYTES);
                    let copied = step.as_ref().map_or(0, |it| *it);
                    position += copied;
                    if sender.send(step).is_err() || copied == 0 {
                        break;
                    }
                }
            })?;
            for copied in steps {
                self.add_copied(copied?)?;
                if !goes_on(self.bytes) {
                    return Ok(false);
                }
            }
            Ok(true)
        })
    }

    /// Adds the next bytes that the plain file has already.
    fn add_copied(&mut self, copied: u64) -> Result<u64, StoreContent> {
        if self.bytes + copied > CONTENT_BYTES_MAX {
            return Err(StoreContent::TooLarge);
        }
        // The copy is read, and not the file, which a program may change at any time.
        let (end, mut bytes) = (self.bytes + copied, Vec::new());
        while self.bytes < end {
            let length = (end - self.bytes).min(HASHED_GROUPS * GROUP_BYTES);
            bytes.resize(usize::try_from(length).map_err(io::Error::other)?, 0);
            self.data.raw.read_at(&mut bytes, self.bytes)?;
            self.add(&bytes)?;
        }
        Ok(copied)
    }

    /// Adds the next bytes of a file through memory.
    fn read_from(&mut self, file: &File) -> Result<u64, StoreContent> {
        let (mut file, mut bytes) = (
            file.take(SHARED_BYTES),
            vec![0; in_memory(HASHED_GROUPS * GROUP_BYTES)?],
        );
        loop {
            match file.read(&mut bytes)? {
                0 => return Ok(SHARED_BYTES - file.limit()),
                length => self.write(bytes.split_at(length).0)?,
            }
        }
    }

    /// Adds bytes to the hash tree. A plain file has them already.
    fn add(&mut self, bytes: &[u8]) -> Result<(), StoreContent> {
        let group_bytes = usize::try_from(GROUP_BYTES).unwrap_or(usize::MAX);
        let missing = (group_bytes - self.rest.len()) % group_bytes;
        let (first, others) = bytes.split_at(missing.min(bytes.len()));
        self.rest.extend_from_slice(first);
        if self.rest.len() == group_bytes {
            let group = std::mem::take(&mut self.rest);
            self.add_groups(&group)?;
        }
        let (complete, rest) = others.split_at(others.len() / group_bytes * group_bytes);
        self.add_groups(complete)?;
        self.rest.extend_from_slice(rest);
        self.bytes += bytes.len() as u64;
        if let Some(running) = &self.running {
            running.note(self.bytes)?;
            // Many uploads of unknown lengths must not use up the room of the records.
            self.store.check_room(1)?;
        }
        if self.fresh.len() as u64 >= FLUSH_GROUPS * HASH_BYTES {
            self.flush()?;
            if self.running.is_none() {
                self.store.check_room(FLUSH_GROUPS * GROUP_BYTES)?;
            }
        }
        Ok(())
    }

    /// Returns received bytes from the beginning of a group on, up to 256 KiB.
    pub fn read_back(&self, position: u64) -> io::Result<Vec<u8>> {
        let first = position / GROUP_BYTES;
        match self.groups().saturating_sub(first).min(READ_BACK_GROUPS) {
            0 => Ok(self.rest.clone()),
            count => self.data.read(Piece::group(first), count * GROUP_BYTES),
        }
    }

    /// Deletes the received bytes, also if the upload has a name.
    pub fn discard(self) -> io::Result<()> {
        let Self {
            data,
            hashes,
            files,
            ..
        } = self;
        drop((data, hashes));
        files.remove()
    }

    /// Makes the complete groups durable, so that a later request can continue the upload.
    pub fn pause(mut self) -> io::Result<()> {
        self.flush()
    }

    /// Ends the upload, and returns its content. It must have more than one group.
    ///
    /// The content is pinned, because no file refers to it yet.
    pub fn finish(mut self) -> Result<PinnedContent, StoreContent> {
        if !self.rest.is_empty() {
            let group = std::mem::take(&mut self.rest);
            self.add_groups(&group)?;
        }
        let tree = std::mem::take(&mut self.tree).end();
        let tree = tree.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
        let id = ContentId {
            root: tree.root,
            bytes: self.bytes,
        };
        let content = self.store.pin(id);
        let known = self.store.find(id)?;
        // A user may upload a file again because the disk has damaged its content.
        if let Some(known) = known.filter(|it| it.verify(0..id.shape().groups()).is_ok()) {
            // The download or the copy that wrote this file may still wait for its flush.
            known.flush()?;
            self.store.flush_name(id)?;
        } else {
            self.append_pages(id.shape(), &tree.above)?;
            let (file, from) = (&*self.data.raw, &self.files.data);
            self.store.take_in(id, |to| match &self.shared_flush {
                Some(shared) if id.bytes <= SHARED_BYTES => move_together(shared, file, from, to),
                Some(_) | None => file.sync().and_then(|()| self.files.disk.rename(from, to)),
            })?;
        }
        self.files.remove()?;
        Ok(content)
    }

    /// Writes the hash tree behind the bytes. The last hashes need no file of their own, so that one
    /// flush serves a short upload.
    fn append_pages(&self, shape: TreeShape, above: &[u8]) -> io::Result<()> {
        let mut stored = shape.groups() * HASH_BYTES - self.fresh.len() as u64;
        let mut others = self.fresh.as_slice().chain(above);
        for (page, length) in shape.pages() {
            let from_file = stored.min(length as u64);
            stored -= from_file;
            let mut bytes = match self.hashes.as_ref().filter(|_| from_file > 0) {
                None => Vec::new(),
                Some(hashes) => hashes.read(Piece::hash(page.number * PAGE_HASHES), from_file)?,
            };
            others
                .by_ref()
                .take(length as u64 - from_file)
                .read_to_end(&mut bytes)?;
            self.data.write(Piece::page(shape, page), &bytes)?;
        }
        Ok(())
    }

    /// Adds groups to the tree, and to an encrypted file, which takes only whole groups.
    fn add_groups(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.data.cipher.is_some() {
            self.data.write(Piece::group(self.groups()), bytes)?;
        }
        for group in bytes.chunks(in_memory(GROUP_BYTES)?) {
            let hash = group_hash(self.groups(), group);
            self.tree.add(hash);
            self.fresh.extend_from_slice(&hash);
        }
        Ok(())
    }

    /// Returns the number of groups that were added to the tree.
    const fn groups(&self) -> u64 {
        self.tree.groups()
    }

    /// Makes the bytes durable, and then the hashes of their groups.
    fn flush(&mut self) -> io::Result<()> {
        if self.fresh.is_empty() {
            return Ok(());
        }
        self.data.raw.sync()?;
        if self.bytes > self.cached_bytes {
            self.data.raw.uncache(self.bytes);
        }
        let stored = self.groups() - self.fresh.len() as u64 / HASH_BYTES;
        let hashes = match &mut self.hashes {
            Some(hashes) => hashes,
            none @ None => none.insert(
                self.store
                    .pieces(self.files.disk.create(&self.files.hashes)?),
            ),
        };
        hashes.write(Piece::hash(stored), &self.fresh)?;
        hashes.raw.sync()?;
        self.fresh.clear();
        Ok(())
    }

    /// Takes over the groups of an earlier request. The last ones are verified, because a crash may
    /// have left the end of the second file with a length and without its bytes.
    fn resume(&mut self) -> io::Result<()> {
        let Some(file) = &self.hashes else {
            return Ok(());
        };
        let length = file.raw.length()? / file.position(Piece::hash(1));
        let groups = length.min(self.data.raw.length()? / self.data.position(Piece::group(1)));
        let mut page: Vec<u8> = Vec::new();
        for number in 0..groups {
            let (place, left) = (number % FLUSH_GROUPS, groups - number);
            if place == 0 {
                let count = left.min(FLUSH_GROUPS) * HASH_BYTES;
                page = file.read(Piece::hash(number), count)?;
            }
            let hashes = page.as_chunks::<32>().0;
            let hash = usize::try_from(place).ok().and_then(|at| hashes.get(at));
            let Some(hash) = hash.copied().filter(|hash| *hash != [0; 32]) else {
                break;
            };
            if left <= FLUSH_GROUPS {
                let group = self.data.read(Piece::group(number), GROUP_BYTES)?;
                if group_hash(number, &group) != hash {
                    break;
                }
            }
            self.tree.add(hash);
        }
        let groups = self.tree.groups();
        self.bytes = groups * GROUP_BYTES;
        self.data
            .raw
            .set_length(self.data.position(Piece::group(groups)))?;
        file.raw.set_length(file.position(Piece::hash(groups)))
    }
}

/// The length above which an upload leaves the page cache, where it would displace all other files.
/// It is higher than the limit for files in folders, because the node reads an upload again to send it.
const CACHED_UPLOAD_BYTES: u64 = 1 << 30;
/// The number of bytes of a user's file that are copied in one step.
/// File systems share only blocks of a few KiB and more.
const SHARED_BYTES: u64 = 8 << 20;
const READ_BACK_GROUPS: u64 = 16;
/// The number of steps by which the copy may precede its hashes.
const STEPS_AHEAD: usize = 8;
/// The beginning of the names of uploads that can be continued.
const NAMED: &str = "named-";
