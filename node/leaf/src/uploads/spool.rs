//! The copies of the waiting uploads, in the folder `leaf.uploads`.
//!
//! A copy is a frame with its description, and then a frame for each block of its content. Its name
//! is its place in the queue, and its extension says whether it is encrypted. A copy gets this name
//! after its last flush, and never changes afterwards.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use meshwork_cipher::Cipher;
use meshwork_leaf_core::internals::OfferedFile;
use meshwork_leaf_core::{LeafId, decode, encode};
use serde::{Deserialize, Serialize};

use crate::channel::random;
use crate::frames::{FRAME_HEAD_BYTES, frames, seal, unseal};
use crate::platform::{create_private, flush_folder, spare_bytes, unless_missing};

#[derive(Clone, Debug)]
pub(crate) struct Spool {
    /// The folder of the leaf.
    parent: PathBuf,
    folder: PathBuf,
    cipher: Option<Cipher>,
}

/// The first frame of a copy. The order of the fields is the stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct SpoolHeader {
    /// The id of the leaf at the time of the call. A clone replaces it in the key by its own id.
    pub(super) author: LeafId,
    pub(super) file: OfferedFile,
}

/// A complete and flushed copy.
#[derive(Debug)]
pub(super) struct SpooledFile {
    pub(super) header: SpoolHeader,
    path: PathBuf,
    cipher: Option<Cipher>,
    /// The position of the first block.
    start: u64,
}

/// Reads the content of a copy from its beginning.
struct SpoolReader<'a> {
    copy: &'a SpooledFile,
    offset: u64,
}

const UPLOADS: &str = "leaf.uploads";
const NEW: &str = "new";
/// Begins the name of a copy whose description is unreadable.
const DAMAGED: &str = "damaged";
const PLAIN: &str = "plain";
const SEALED: &str = "sealed";
const BLOCK_BYTES: u64 = 8 << 10;
/// This many bytes hold a description with the longest key.
const HEADER_BYTES_MAX: u64 = 4 << 10;
/// The length of the content is unknown at first, and its encoding may grow by this much.
const LENGTH_BYTES_MAX: usize = 10;

impl Spool {
    pub(crate) fn new(parent: &Path, cipher: Option<Cipher>) -> Self {
        Self {
            parent: parent.to_owned(),
            folder: parent.join(UPLOADS),
            cipher,
        }
    }

    /// Returns the copies by their numbers, and the path of a damaged one that was set aside.
    pub(super) fn load(&self) -> io::Result<(BTreeMap<u64, SpooledFile>, Option<PathBuf>)> {
        let entries = unless_missing(fs::read_dir(&self.folder).map(Some))?;
        let paths = entries.into_iter().flatten().map(|it| Ok(it?.path()));
        let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
        paths.sort();

        let mut copies = BTreeMap::new();
        let mut damaged = None;
        for path in paths {
            let cipher = match path.extension() {
                Some(it) if it == PLAIN => None,
                Some(it) if it == SEALED && self.cipher.is_some() => self.cipher.clone(),
                // The call that wrote this file has not succeeded.
                Some(it) if it == NEW => {
                    drop(fs::remove_file(&path));
                    continue;
                }
                _ => continue,
            };
            let Some(number) = path.file_stem().and_then(|it| it.to_str()?.parse().ok()) else {
                continue;
            };

            // A lack of descriptors is no damage, and must not set all copies aside.
            let file = File::open(&path)?;
            if let Some(copy) = SpooledFile::open(file, &path, cipher) {
                copies.insert(number, self.with_key(number, copy));
            } else {
                let name = format!("{DAMAGED}-{:016x}", u64::from_le_bytes(random()?));
                fs::rename(&path, damaged.insert(self.folder.join(name)))?;
            }
        }
        Ok((copies, damaged))
    }

    /// Encrypts a plain copy if the leaf has a key. Without room for this, it is sent as it is.
    fn with_key(&self, number: u64, plain: SpooledFile) -> SpooledFile {
        if self.cipher.is_none() || plain.cipher.is_some() {
            return plain;
        }

        let source = SpoolReader {
            copy: &plain,
            offset: 0,
        };
        let written = self.write(plain.header.clone(), source, self.room());
        let sealed = written.and_then(|it| self.publish(number, it));
        match sealed {
            Ok(sealed) => {
                // After a failure, the next start encrypts the plain copy again.
                drop(plain.remove());
                sealed
            }
            Err(_) => plain,
        }
    }

    /// Returns the length of the longest content for which the disk has room.
    pub(super) fn room(&self) -> u64 {
        let spare = spare_bytes(&self.parent).saturating_sub(HEADER_BYTES_MAX);
        spare / self.frame_bytes() * BLOCK_BYTES
    }

    fn frame_bytes(&self) -> u64 {
        BLOCK_BYTES + overhead(self.cipher.as_ref())
    }

    /// Copies a source to a temporary file, and enters its length and hash in the header. A source
    /// above `bytes_max` fails like a full disk.
    pub(super) fn write(
        &self,
        header: SpoolHeader,
        source: impl Read,
        bytes_max: u64,
    ) -> io::Result<SpooledFile> {
        fs::create_dir_all(&self.folder)?;
        flush_folder(&self.parent)?;

        // A call on a closed leaf may still be copying while the folder is open again.
        let name = format!("{:016x}.{NEW}", header.file.id);
        let mut copy = SpooledFile {
            header,
            path: self.folder.join(name),
            cipher: self.cipher.clone(),
            start: 0,
        };
        let filled = copy.fill(source, bytes_max);
        filled.inspect_err(|_| drop(copy.remove()))?;
        Ok(copy)
    }

    /// Gives a written copy its place in the queue, durably.
    pub(super) fn publish(&self, number: u64, mut copy: SpooledFile) -> io::Result<SpooledFile> {
        let extension = self.cipher.as_ref().map_or(PLAIN, |_| SEALED);
        let path = self.folder.join(format!("{number:012}.{extension}"));

        let renamed = fs::rename(&copy.path, &path).map(|()| copy.path = path);
        let flushed = renamed.and_then(|()| self.flush());
        flushed.inspect_err(|_| drop(copy.remove()))?;
        Ok(copy)
    }

    /// Makes the earlier removals durable.
    pub(super) fn flush(&self) -> io::Result<()> {
        flush_folder(&self.folder)
    }
}

impl SpooledFile {
    fn open(file: File, path: &Path, cipher: Option<Cipher>) -> Option<Self> {
        let mut bytes = Vec::new();
        file.take(HEADER_BYTES_MAX).read_to_end(&mut bytes).ok()?;

        let frame = frames(&bytes, 0).next().filter(|it| it.0 == 0)?;
        Some(Self {
            header: decode(&unseal(cipher.as_ref(), UPLOADS, frame)?)?,
            path: path.to_owned(),
            cipher,
            start: (FRAME_HEAD_BYTES + frame.1.len()) as u64,
        })
    }

    fn fill(&mut self, mut source: impl Read, bytes_max: u64) -> io::Result<()> {
        let header_bytes = encode(&self.header).len() + LENGTH_BYTES_MAX;
        self.start = header_bytes as u64 + overhead(self.cipher.as_ref());
        let mut file = BufWriter::with_capacity(128 << 10, create_private(&self.path)?);
        file.seek(SeekFrom::Start(self.start))?;

        let mut hasher = blake3::Hasher::new();
        let mut block = Vec::new();
        for number in 0.. {
            block.clear();
            source.by_ref().take(BLOCK_BYTES).read_to_end(&mut block)?;
            if hasher.update(&block).count() > bytes_max {
                return Err(io::ErrorKind::StorageFull.into());
            }
            if !block.is_empty() {
                file.write_all(&seal(self.cipher.as_ref(), &self.kind(number), 0, &block))?;
            }
            // A log may grow meanwhile, but only the last block may be short.
            if (block.len() as u64) < BLOCK_BYTES {
                break;
            }
        }

        self.header.file.bytes = hasher.count();
        self.header.file.root = hasher.finalize().into();
        let mut header = encode(&self.header);
        header.resize(header_bytes, 0);
        file.rewind()?;
        file.write_all(&seal(self.cipher.as_ref(), UPLOADS, 0, &header))?;
        file.into_inner()?.sync_all()
    }

    /// Returns the name to which an encrypted block is bound.
    fn kind(&self, block: u64) -> String {
        format!("upload {} {block}", self.header.file.id)
    }

    /// Returns verified content from an offset on. It is shorter than `bytes` only at the end.
    pub(super) fn read(&self, offset: u64, bytes: u64) -> io::Result<Vec<u8>> {
        let length = self.header.file.bytes;
        let end = length.min(offset + bytes);
        let overhead = overhead(self.cipher.as_ref());
        let blocks = offset / BLOCK_BYTES..end.div_ceil(BLOCK_BYTES);

        let mut file = File::open(&self.path)?;
        let position = self.start + blocks.start * (BLOCK_BYTES + overhead);
        file.seek(SeekFrom::Start(position))?;

        let mut content = Vec::new();
        for number in blocks {
            let begin = number * BLOCK_BYTES;
            let mut stored = Vec::new();
            let mut frame = (&file).take(BLOCK_BYTES.min(length - begin) + overhead);
            frame.read_to_end(&mut stored)?;

            let frame = frames(&stored, 0).next().filter(|it| it.0 == 0);
            let block = frame.and_then(|it| unseal(self.cipher.as_ref(), &self.kind(number), it));
            let wanted = |block: Vec<u8>| {
                let from = usize::try_from(offset.saturating_sub(begin)).ok()?;
                let to = usize::try_from(BLOCK_BYTES.min(end - begin)).ok()?;
                block.get(from..to).map(|it| content.extend_from_slice(it))
            };
            block.and_then(wanted).ok_or(io::ErrorKind::InvalidData)?;
        }
        Ok(content)
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        unless_missing(fs::remove_file(&self.path))
    }
}

impl Read for SpoolReader<'_> {
    fn read(&mut self, mut target: &mut [u8]) -> io::Result<usize> {
        let content = self.copy.read(self.offset, target.len() as u64)?;
        self.offset += content.len() as u64;
        target.write(&content)
    }
}

/// Returns the bytes that a frame takes beside its content.
fn overhead(cipher: Option<&Cipher>) -> u64 {
    (FRAME_HEAD_BYTES + cipher.map_or(0, |_| Cipher::OVERHEAD_BYTES)) as u64
}

#[cfg(test)]
meshwork_test_formats::pin_format!(leaf_uploads, 1, [SpoolHeader]);
