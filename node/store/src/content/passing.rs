//! Contents that pass through memory, because they cannot stay on the disk.

#![allow(missing_docs, reason = "internal")]

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use meshwork_base::locked::Locked;

use super::disk::ContentFile;
use super::id::ContentId;
use super::pieces::in_memory;
use super::ranges::GroupRanges;
use super::store::ContentStore;
use super::stored::StoredContent;
use super::tree::{GROUP_BYTES, TreeShape};

/// A content whose groups stay in memory until its reader has passed them. They are verified like those
/// of a stored content.
#[derive(Debug)]
pub struct PassingContent {
    content: Arc<StoredContent>,
    file: Arc<MemoryFile>,
}

/// The groups and pages of a content, by their positions in a stored file.
#[derive(Debug)]
struct MemoryFile {
    bytes: u64,
    pieces: Locked<BTreeMap<u64, Vec<u8>>>,
}

impl PassingContent {
    /// Creates a content without any group. This does not touch the disk.
    pub fn new(store: &ContentStore, id: ContentId) -> Self {
        let file = Arc::new(MemoryFile {
            bytes: id.bytes,
            pieces: Locked::default(),
        });
        let files = store.lent_files(id, Box::new(Arc::clone(&file)));
        let content = Arc::new(StoredContent::lent(id, files, GroupRanges::default()));
        Self { content, file }
    }

    pub const fn content(&self) -> &Arc<StoredContent> {
        &self.content
    }

    /// Drops all groups before this one. The pages stay, and take 0.2 % of the bytes that they verify.
    pub fn drop_before(&self, group: u64) {
        self.content.forget(0..group);

        let end = (group * GROUP_BYTES).min(self.file.bytes);
        let mut pieces = self.file.pieces.lock();
        *pieces = pieces.split_off(&end);
    }
}

impl MemoryFile {
    /// Returns the length of the pieces at a position. A page is one piece of any length.
    fn piece_bytes(&self, position: u64) -> io::Result<usize> {
        match position < self.bytes {
            true => in_memory(GROUP_BYTES),
            false => Ok(usize::MAX),
        }
    }
}

impl ContentFile for Arc<MemoryFile> {
    fn read_at(&self, bytes: &mut [u8], mut position: u64) -> io::Result<()> {
        let pieces = self.pieces.lock();
        for target in bytes.chunks_mut(self.piece_bytes(position)?) {
            let piece = pieces.get(&position).filter(|it| it.len() == target.len());
            target.copy_from_slice(piece.ok_or(io::ErrorKind::UnexpectedEof)?);
            position += GROUP_BYTES;
        }
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], mut position: u64) -> io::Result<()> {
        let mut pieces = self.pieces.lock();
        for piece in bytes.chunks(self.piece_bytes(position)?) {
            pieces.insert(position, piece.to_vec());
            position += GROUP_BYTES;
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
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
