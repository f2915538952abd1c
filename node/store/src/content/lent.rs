//! Contents with their bytes in a file of a synced folder, and their hash tree in memory.
//!
//! A user can change such a file at any time. The store therefore neither lists nor promises a lent
//! content, and a wrong group in it is no damage.

#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use meshwork_base::internals::piece_buffer;
use meshwork_base::locked::Locked;

use super::disk::ContentFile;
use super::id::ContentId;
use super::pieces::{Piece, in_memory};
use super::ranges::GroupRanges;
use super::store::ContentStore;
use super::stored::{AddContent, StoredContent};
use super::tree::{GROUP_BYTES, HASHED_GROUPS, PAGE_HASHES, TreeBuilder, TreeShape, group_hash};

/// A content in a file of a user. All methods may block.
#[derive(Debug)]
pub struct LentContent {
    content: Arc<StoredContent>,
    split: Arc<SplitFile>,
}

/// The pages of a hash tree, in the order of a stored file. Clones share them.
#[derive(Clone, Debug)]
pub struct LentTree(Arc<Locked<Vec<u8>>>);

/// Presents a file and its tree in the layout of a stored content.
#[derive(Debug)]
struct SplitFile {
    file: RwLock<File>,
    bytes: u64,
    tree: LentTree,
}

/// The length above which a file leaves the page cache while it is received or copied. The next
/// parts then reuse its pages, and fresh pages can cost a virtual machine more than the transfer.
pub const CACHED_BYTES: u64 = 256 << 20;

impl LentContent {
    /// Hashes a file of this length. An error of `go_on` ends the work.
    pub fn hash<E: From<io::Error>>(
        store: &ContentStore,
        file: File,
        bytes: u64,
        go_on: impl Fn() -> Result<(), E>,
    ) -> Result<Self, E> {
        let (shape, mut builder) = (TreeShape::new(bytes), TreeBuilder::default());
        let mut pages = Vec::with_capacity(in_memory(shape.file_bytes() - bytes)?);
        let mut piece = piece_buffer(in_memory(bytes.min(HASHED_GROUPS * GROUP_BYTES))?);
        for groups in runs(0..shape.groups()) {
            if groups.start % PAGE_HASHES == 0 {
                go_on()?;
            }
            piece.resize(in_memory(shape.bytes_of(&groups))?, 0);
            file.read_at(&mut piece, groups.start * GROUP_BYTES)?;
            for (number, group) in groups.zip(piece.chunks(in_memory(GROUP_BYTES)?)) {
                let hash = group_hash(number, group);
                builder.add(hash);
                pages.extend(hash);
            }
        }
        let built = builder
            .end()
            .ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))?;
        pages.extend(built.above);
        let id = ContentId {
            root: built.root,
            bytes,
        };
        let tree = LentTree(Arc::new(Locked::new(pages)));
        Ok(Self::with_tree(store, id, file, tree))
    }

    /// Opens a file that has had a content with this tree.
    pub fn with_tree(store: &ContentStore, id: ContentId, file: File, tree: LentTree) -> Self {
        Self::new(
            store,
            id,
            file,
            tree,
            GroupRanges::of(0..id.shape().groups()),
        )
    }

    /// Prepares a hidden file to receive a content. Its tree follows the bytes until the file is
    /// [sealed](Self::seal), so a later attempt finds the intact groups without a durable map.
    pub fn receive<E: From<io::Error>>(
        store: &ContentStore,
        id: ContentId,
        file: File,
        go_on: impl Fn() -> Result<(), E>,
    ) -> Result<Self, E> {
        let shape = id.shape();
        let mut pages = vec![0; in_memory(shape.file_bytes() - id.bytes)?];
        let is_resumed = file.length()? == shape.file_bytes();
        match is_resumed {
            true => file.read_at(&mut pages, id.bytes)?,
            false => file.set_len(shape.file_bytes())?,
        }
        let tree = LentTree(Arc::new(Locked::new(pages)));
        let lent = Self::new(store, id, file, tree, GroupRanges::default());
        for (page, _) in shape
            .pages()
            .take_while(|(page, _)| is_resumed && page.level == 0)
        {
            go_on()?;
            if lent.content.read_page(page).is_some() {
                let first = page.number * PAGE_HASHES;
                runs(first..shape.groups().min(first + PAGE_HASHES))
                    .try_for_each(|groups| lent.content.recover(groups))?;
            }
        }
        Ok(lent)
    }

    fn new(
        store: &ContentStore,
        id: ContentId,
        file: File,
        tree: LentTree,
        present: GroupRanges,
    ) -> Self {
        let split = Arc::new(SplitFile {
            file: RwLock::new(file),
            bytes: id.bytes,
            tree,
        });
        let files = store.lent_files(id, Box::new(Arc::clone(&split)));
        Self {
            content: Arc::new(StoredContent::lent(id, files, present)),
            split,
        }
    }

    /// Cuts the tree off a received file. Only the `read_only` handle remains, so that no late
    /// write can reach the file after the user has got it.
    pub fn seal(&self, read_only: File) -> io::Result<()> {
        let mut file = self
            .split
            .file
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *file, read_only).set_len(self.split.bytes)?;
        match self.content.has_all() {
            true => Ok(()),
            false => Err(io::Error::other(
                "the disk has returned wrong bytes: check it",
            )),
        }
    }

    /// Takes a flushed file out of the page cache, so that the next files reuse its pages.
    pub fn leave_cache(&self) {
        self.split.file().uncache(self.split.bytes);
    }

    /// Copies groups and their pages to a content with the same id, which verifies them.
    pub fn fill(&self, target: &StoredContent, groups: Range<u64>) -> Result<(), AddContent> {
        let shape = target.shape();
        for groups in runs(groups).filter(|groups| !target.has(groups)) {
            let lowest = TreeShape::page_of(groups.start);
            let pages = Vec::from_iter(std::iter::successors(Some(lowest), |it| shape.above(*it)));
            for page in pages
                .into_iter()
                .rev()
                .filter(|it| target.page(*it).is_none())
            {
                target.add_page(
                    page,
                    &self.content.read_page(page).ok_or(AddContent::Wrong)?,
                )?;
            }
            let mut bytes = vec![0; in_memory(shape.bytes_of(&groups))?];
            self.split
                .read_at(&mut bytes, Piece::group(groups.start).stored_at(None))?;
            target.add_groups(groups.start, &bytes)?;
        }
        Ok(())
    }

    pub const fn content(&self) -> &Arc<StoredContent> {
        &self.content
    }

    pub fn tree(&self) -> LentTree {
        self.split.tree.clone()
    }
}

impl SplitFile {
    fn file(&self) -> RwLockReadGuard<'_, File> {
        self.file.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn in_tree(
        &self,
        position: u64,
        length: usize,
        work: impl FnOnce(&mut [u8]),
    ) -> io::Result<()> {
        let (start, mut tree) = (in_memory(position - self.bytes)?, self.tree.0.lock());
        Ok(tree
            .get_mut(start..start + length)
            .map(work)
            .ok_or(io::ErrorKind::UnexpectedEof)?)
    }
}

impl ContentFile for Arc<SplitFile> {
    fn read_at(&self, bytes: &mut [u8], position: u64) -> io::Result<()> {
        if position >= self.bytes {
            return self.in_tree(position, bytes.len(), |page| bytes.copy_from_slice(page));
        }
        self.file().read_at(bytes, position)
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.file().write_at(bytes, position)?;
        match position >= self.bytes {
            true => self.in_tree(position, bytes.len(), |page| page.copy_from_slice(bytes)),
            false => Ok(()),
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.file().sync()?;
        self.uncache(self.bytes);
        Ok(())
    }

    fn uncache(&self, bytes: u64) {
        if self.bytes > CACHED_BYTES {
            self.file().uncache(bytes);
        }
    }

    fn length(&self) -> io::Result<u64> {
        Ok(TreeShape::new(self.bytes).file_bytes())
    }

    fn set_length(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn lock(&self) -> io::Result<bool> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// Reads groups of a stored content from the file that it was copied from, and verifies them.
/// Returns `None` if that file has changed, which is no damage of the content.
pub fn read_original(content: &StoredContent, file: &File, groups: Range<u64>) -> Option<Vec<u8>> {
    let mut bytes = vec![0; in_memory(content.shape().bytes_of(&groups)).ok()?];
    file.read_at(&mut bytes, groups.start * GROUP_BYTES).ok()?;

    content
        .wrong_groups(groups.start, &bytes)
        .is_empty()
        .then_some(bytes)
}

/// Divides groups into the runs that are hashed together. No run spans two pages.
fn runs(Range { start, end }: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let runs = start / HASHED_GROUPS..end.div_ceil(HASHED_GROUPS);
    runs.map(move |run| start.max(run * HASHED_GROUPS)..end.min((run + 1) * HASHED_GROUPS))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_transfer_resumes_after_lost_writes_and_refuses_an_edited_file() {
        let root = tempfile::tempdir().unwrap();
        let store = ContentStore::new(root.path());
        let [from, to] = ["from", "to"].map(|name| root.path().join(name));
        let open = |path| File::options().read(true).write(true).open(path).unwrap();
        let bytes = b"seventeen letters".repeat(1_000_000);
        fs::write(&from, &bytes).unwrap();
        fs::write(&to, "").unwrap();
        let go_on = || io::Result::Ok(());
        let source = LentContent::hash(&store, open(&from), 17_000_000, go_on).unwrap();
        let id = source.content().id();
        assert_eq!(id.root, *blake3::hash(&bytes).as_bytes());

        let receive = || LentContent::receive(&store, id, open(&to), go_on).unwrap();
        source.fill(receive().content(), 0..100).unwrap();
        // A power cut has taken one block.
        open(&to).write_at(&[0; 4_096], 5 * GROUP_BYTES).unwrap();
        let target = receive();
        assert_eq!(
            Vec::from_iter(target.content().present().iter()),
            [0..5, 6..100]
        );
        source
            .fill(target.content(), 0..id.shape().groups())
            .unwrap();
        target.content().flush().unwrap();
        target.seal(File::open(&to).unwrap()).unwrap();
        assert!(fs::read(&to).unwrap() == bytes);

        open(&to).write_at(b"edited", 0).unwrap();
        target.content().read(0..1).unwrap_err();
        source.fill(target.content(), 0..1).unwrap_err();
        assert!(fs::read(&to).unwrap().starts_with(b"edited"));
        assert!(!store.has_whole(id) && store.follow_damaged().borrow().is_empty());
        assert!(!root.path().join("content").exists());
        target
            .fill(&store.find_or_create(id).unwrap(), 0..1)
            .unwrap_err();
    }

    #[test]
    fn an_edited_original_is_not_read_and_does_not_damage_its_copy() {
        let root = tempfile::tempdir().unwrap();
        let store = Arc::new(ContentStore::new(root.path()));
        let (file, bytes) = (
            tempfile::tempfile().unwrap(),
            b"seventeen letters".repeat(5_000),
        );
        file.write_at(&bytes, 0).unwrap();

        let mut new = store.receive(None).unwrap();
        new.write(&bytes).unwrap();
        let id = new.finish().unwrap().id();
        let (content, all) = (store.find(id).unwrap().unwrap(), 0..id.shape().groups());
        assert!(read_original(&content, &file, all.clone()).unwrap() == bytes);

        file.write_at(b"edited", GROUP_BYTES).unwrap();
        assert!(read_original(&content, &file, 0..1).is_some());
        assert!(read_original(&content, &file, 0..2).is_none());

        file.set_len(10).unwrap();
        assert!(read_original(&content, &file, 0..1).is_none());
        assert!(content.read(all).unwrap() == bytes);
    }

    /// Returns whether some work reads most of 1 MiB from the disk.
    fn needs_the_disk(work: impl FnOnce()) -> bool {
        let read_from_disk = || {
            let counts = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
            let count = counts
                .lines()
                .find_map(|it| it.strip_prefix("read_bytes: "));
            count.map_or(0, |it| it.parse::<usize>().unwrap())
        };

        let before = read_from_disk();
        work();
        read_from_disk() - before > 1 << 19
    }

    /// Writes and flushes 1 MiB, and returns whether reading it again needs the disk.
    fn leaves_the_cache(file: &dyn ContentFile, after_flush: impl FnOnce()) -> bool {
        let mut bytes = vec![7; 1 << 20];
        file.write_at(&bytes, 0).unwrap();
        file.sync().unwrap();
        after_flush();

        needs_the_disk(|| file.read_at(&mut bytes, 0).unwrap())
    }

    fn can_see_the_cache() -> bool {
        let plain = tempfile::tempfile().unwrap();
        let is_evicted = leaves_the_cache(&plain, || plain.uncache(1 << 20));
        if !is_evicted {
            println!("SKIPPED: the test needs Linux, and a temporary folder on a disk");
        }
        is_evicted
    }

    #[test]
    fn only_a_long_received_file_leaves_the_page_cache() {
        let received = |bytes| {
            Arc::new(SplitFile {
                file: RwLock::new(tempfile::tempfile().unwrap()),
                bytes,
                tree: LentTree(Arc::default()),
            })
        };

        if can_see_the_cache() {
            assert!(leaves_the_cache(&received(CACHED_BYTES + 1), || ()));
            assert!(!leaves_the_cache(&received(CACHED_BYTES), || ()));
        }
    }

    #[test]
    #[ignore = "long"]
    fn the_copy_of_a_long_file_leaves_the_page_cache() {
        if !can_see_the_cache() {
            return;
        }
        let root = tempfile::tempdir().unwrap();
        let store = Arc::new(ContentStore::new(root.path()));
        let file = tempfile::tempfile().unwrap();
        file.write_at(&vec![7; 1 << 20], 0).unwrap();
        file.set_len(CACHED_BYTES + 1).unwrap();

        let mut new = store.receive(None).unwrap();
        assert!(new.copy_all(&file, |_| true).unwrap());
        let content = store.find(new.finish().unwrap().id()).unwrap().unwrap();

        assert!(needs_the_disk(|| drop(content.read(0..64).unwrap())));
    }
}
