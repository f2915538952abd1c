//! Verified reads: the implementation of [`Store`] for an engine.

use std::sync::Arc;

use meshwork_cipher::Cipher;
use meshwork_sync::{ReadStore, Record, Space, Store};

use super::engine::{Engine, ReadEngine};
use super::free_space::Headroom;
use super::seal::value_of;

/// The records of an engine.
///
/// The checksum of each record is verified when it is read. A read sees every group that the engine
/// has committed, and no batch that is still in the queue of the [`Committer`](super::Committer).
/// It may see a group just before the `Stored` outcomes of its batches arrive. A group may be
/// committed between two reads.
///
/// `sled` applies a group before it flushes it. With this engine alone, a read may therefore see
/// data that a power failure can still remove.
#[derive(Debug, Clone)]
pub struct Records {
    engine: Arc<dyn Engine>,
    headroom: Option<Headroom>,
    cipher: Option<Cipher>,
}

impl Records {
    /// Creates verified reads of `engine`.
    #[must_use]
    pub fn new(engine: Arc<dyn Engine>) -> Self {
        let headroom = None;
        Self {
            engine,
            headroom,
            cipher: None,
        }
    }

    /// Creates verified reads of `engine` on a disk with limited space.
    pub fn within(engine: Arc<dyn Engine>, headroom: Headroom) -> Self {
        let headroom = Some(headroom);
        Self {
            engine,
            headroom,
            cipher: None,
        }
    }

    /// Decrypts the values, if there is a cipher.
    pub(super) fn with_cipher(self, cipher: Option<Cipher>) -> Self {
        Self { cipher, ..self }
    }

    fn checked(&self, space: Space, key: &[u8], sealed: Vec<u8>) -> Result<Vec<u8>, ReadStore> {
        value_of(self.cipher.as_ref(), space, key, sealed).ok_or_else(|| damaged(space, key))
    }
}

impl Store for Records {
    fn bytes_free(&self) -> u64 {
        let headroom = self.headroom.as_ref();
        headroom.map_or(u64::MAX, Headroom::bytes)
    }

    fn bytes_free_for_deletions(&self) -> u64 {
        let headroom = self.headroom.as_ref();
        headroom.map_or(u64::MAX, |it| it.for_deletions(self.engine.spare_bytes()))
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadStore> {
        let sealed = self.engine.get(space, key).map_err(|cause| match cause {
            ReadEngine::Damaged { .. } => damaged(space, key),
            ReadEngine::Failed { reason } => ReadStore::Engine { reason },
        })?;
        sealed
            .map(|sealed| self.checked(space, key, sealed))
            .transpose()
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadStore> {
        // If a block fails the checksum of the engine itself, its keys are lost as well, so the
        // error cannot name a key to skip.
        let sealed = self
            .engine
            .scan(space, prefix, after, records_max)
            .map_err(|cause| ReadStore::Engine {
                reason: match cause {
                    ReadEngine::Damaged { reason } => format!("{reason}: {MOVE_AWAY}"),
                    ReadEngine::Failed { reason } => reason,
                },
            })?;
        sealed
            .into_iter()
            .map(|(key, sealed)| {
                let value = self.checked(space, &key, sealed)?;
                Ok((key, value))
            })
            .collect()
    }
}

/// The advice if a part of the files is lost.
const MOVE_AWAY: &str = "a part of the store is damaged: stop the node, run `meshwork store salvage`, which keeps all readable records, and start the node again. It fetches the rest from other members";

fn damaged(space: Space, key: &[u8]) -> ReadStore {
    tracing::warn!(space = space.name(), key = ?key, "record is damaged");
    ReadStore::Damaged {
        space,
        key: key.to_vec(),
    }
}
