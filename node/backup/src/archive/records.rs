//! The state beside the keys: the records of the mesh, and the strong group.
//!
//! The node exports each as a whole. They are cut at places that depend on their bytes (a gear
//! hash), so that a change adds only the chunks around it to the archive.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::objects::short_hash;
use crate::error::BackupError;
use crate::transport::BackupNode;
use crate::{source, strong};

#[derive(Clone, Default)]
pub(super) struct ChunkedRecords {
    pub(super) outline: RecordsOutline,
    pub(super) chunks: ChunkSet,
}

/// The hashes of the chunks of each part, in order.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecordsOutline {
    pub(super) mesh: Vec<u64>,
    pub(super) strong: Vec<u64>,
    /// The reason why the strong group has never been read.
    pub(super) lack: Option<String>,
}

/// Chunks by their hashes.
#[derive(Clone, Default)]
pub(super) struct ChunkSet(pub(super) BTreeMap<u64, Arc<[u8]>>);

impl ChunkedRecords {
    pub(super) fn fetch(node: &BackupNode) -> Result<Self, BackupError> {
        let mut records = Self::default();
        records.fetch_mesh(node)?;
        if let Err(failure) = records.fetch_strong(node) {
            records.outline.lack = Some(format!("the strong group: {}", failure.message));
        }
        Ok(records)
    }

    pub(super) fn fetch_mesh(&mut self, node: &BackupNode) -> Result<(), BackupError> {
        self.outline.mesh = self.chunks.cut(&source::mesh_records(node)?);
        self.drop_unused();
        Ok(())
    }

    pub(super) fn fetch_strong(&mut self, node: &BackupNode) -> Result<(), BackupError> {
        self.outline.strong = self.chunks.cut(&strong::fetch(node)?.unwrap_or_default());
        self.outline.lack = None;
        self.drop_unused();
        Ok(())
    }

    /// Returns the chunks that an earlier version does not have.
    pub(super) fn chunks_since(&self, earlier: &Self) -> Vec<ByteBuf> {
        let new = self
            .chunks
            .0
            .iter()
            .filter(|(hash, _)| !earlier.chunks.0.contains_key(hash));
        new.map(|(_, chunk)| chunk.to_vec().into()).collect()
    }

    /// Moves on to a later version. Each part stays as it is if damage has taken some of its new chunks.
    pub(super) fn advance(&mut self, outline: RecordsOutline) {
        let is_whole = |hashes: &[u64]| hashes.iter().all(|it| self.chunks.0.contains_key(it));
        if is_whole(&outline.mesh) {
            self.outline.mesh = outline.mesh;
        }
        if is_whole(&outline.strong) {
            (self.outline.strong, self.outline.lack) = (outline.strong, outline.lack);
        }
        self.drop_unused();
    }

    fn drop_unused(&mut self) {
        let used = self.outline.mesh.iter().chain(&self.outline.strong);
        self.chunks.0 = used
            .filter_map(|hash| self.chunks.0.remove_entry(hash))
            .collect();
    }
}

impl ChunkSet {
    pub(super) fn add(&mut self, chunk: &[u8]) -> u64 {
        let hash = short_hash(chunk);
        self.0.entry(hash).or_insert_with(|| chunk.into());
        hash
    }

    /// Adds bytes in chunks of about 6 KiB, and returns their hashes.
    pub(super) fn cut(&mut self, bytes: &[u8]) -> Vec<u64> {
        let (mut gear, mut length) = (0_u64, 0);
        let chunks = bytes.split_inclusive(|byte| {
            gear = (gear << 1).wrapping_add(
                (u64::from(*byte) + 1)
                    .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                    .swap_bytes(),
            );
            length += 1;
            if length >= 64 << 10 || (length >= 2 << 10 && gear >> 52 == 0) {
                length = 0;
            }
            length == 0
        });
        chunks.map(|chunk| self.add(chunk)).collect()
    }

    /// Reverses [`Self::cut`]. Returns `None` for no chunks, or if a chunk is missing.
    pub(super) fn join(&self, hashes: &[u64]) -> Option<Vec<u8>> {
        let chunks: Option<Vec<&[u8]>> = hashes
            .iter()
            .map(|it| self.0.get(it).map(|it| &**it))
            .collect();
        Some(chunks?.concat()).filter(|bytes| !bytes.is_empty())
    }
}
