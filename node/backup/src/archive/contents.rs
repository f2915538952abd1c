//! The contents of long files. Each is stored once, in parts, which bound memory and retries.

use std::collections::BTreeSet;
use std::io::Read;

use data_encoding::HEXLOWER;
use meshwork_sync::Key;

use super::objects::{Archive, short_hash};
use super::storage::CONTENTS;
use crate::error::BackupError;
use crate::saved::SavedContent;
use crate::transport::BackupNode;

/// Returns the paths of the parts of a content.
pub(super) fn parts(content: SavedContent) -> impl DoubleEndedIterator<Item = String> {
    let root = HEXLOWER.encode(&content.root);
    (0..content.bytes.div_ceil(PART_BYTES))
        .map(move |part| format!("{CONTENTS}/{root}.{}.{part}", content.bytes))
}

/// A set of parts. It keeps 8 bytes for each, because an archive may have millions.
#[derive(Clone, Default)]
pub(super) struct PartSet(BTreeSet<u64>);

impl PartSet {
    /// Takes the names in the folder of contents.
    pub(super) fn of_names(names: BTreeSet<String>) -> Self {
        let hash = |name: String| short_hash(format!("{CONTENTS}/{name}").as_bytes());
        Self(names.into_iter().map(hash).collect())
    }

    pub(super) fn has_all(&self, content: SavedContent) -> bool {
        parts(content).all(|path| self.0.contains(&short_hash(path.as_bytes())))
    }

    pub(super) fn add_all(&mut self, content: SavedContent) {
        let hashes = parts(content).map(|path| short_hash(path.as_bytes()));
        self.0.extend(hashes);
    }

    pub(super) fn append(&mut self, mut other: Self) {
        self.0.append(&mut other.0);
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Lists the archive, and returns the number of these parts that it lacks.
    pub(super) fn count_lost(&self, archive: &Archive) -> Result<usize, BackupError> {
        if self.0.is_empty() {
            return Ok(0);
        }
        let stored = Self::of_names(archive.names(CONTENTS)?);
        Ok(self.0.difference(&stored.0).count())
    }
}

/// Whether an upload has ended. The last part is written last, after the check of the hash.
pub(super) fn is_stored(archive: &Archive, content: SavedContent) -> Result<bool, BackupError> {
    parts(content)
        .next_back()
        .map_or(Ok(true), |last| archive.storage.has(&last))
}

/// Uploads the parts that are missing or `damaged`. If the mesh cannot supply them, it returns the reason.
pub(super) fn upload(
    archive: &Archive,
    node: &BackupNode,
    file: &Key,
    content: SavedContent,
    damaged: &[String],
) -> Result<Option<String>, BackupError> {
    let lack = |reason: &str| Ok(Some(format!("the content of {file}: {reason}")));
    let mut reader = match node.transport.read_content(content) {
        Ok(reader) => reader,
        Err(failure) => return lack(&failure.message),
    };
    let (mut hasher, mut left) = (blake3::Hasher::new(), content.bytes);
    for path in parts(content) {
        let length = usize::try_from(left.min(PART_BYTES)).map_err(BackupError::failed)?;
        // The spare room takes the form and the checksum without a copy.
        let mut part = vec![0; length + 64];
        part.truncate(length);
        if let Err(error) = reader.read_exact(&mut part) {
            return lack(&error.to_string());
        }
        hasher.update(&part);
        left -= length as u64;
        // The node checks each block before it sends it, so the earlier parts can be trusted.
        if left == 0 && hasher.finalize() != content.root {
            return lack("the node has sent other bytes");
        }
        if damaged.contains(&path) || !archive.storage.has(&path)? {
            archive.put(&path, archive.seal(part)?)?;
        }
    }
    Ok(None)
}

const PART_BYTES: u64 = 4 << 20;
