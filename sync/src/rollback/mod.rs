//! Notices that this store was rolled back or cloned, and keeps the writes of both histories.
//!
//! 1. The store has a position on its [timeline], which advances only while it hears its peers.
//! 2. The peers are its [witnesses]: they store the latest position, and return it on each new
//!    connection. All other messages wait for this testimony.
//! 3. A position that is not on the timeline reveals a copy. The engine then takes a new replica id,
//!    and moves the writes that the copy has made alone to another one. Sums need their [bases].
//!
//! `docs/rollbacks.md` has the invariant, and the cases that no witness can see.

pub(crate) mod bases;
pub(crate) mod timeline;
pub(crate) mod witnesses;

use meshwork_crdt::internals::Fork;
use meshwork_crdt::{Dot, ReplicaId};
use serde::{Deserialize, Serialize};

use crate::io::Io;
use crate::key::Key;
use crate::records::{self, meta};
use crate::rollback::timeline::ForkPoint;
use crate::store::{ReadStore, Space, Store};

/// The latest time that a witness has shown this store to be an old snapshot or a clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rollback {
    /// The time of the discovery, in milliseconds since 1970.
    pub found_ms: u64,
    /// The number of keys that the copy had written before it was discovered.
    pub moved_keys: u64,
    /// The number of keys that may count a write twice, or lack one.
    pub doubtful_keys: u64,
    /// The first 100 of them.
    pub named: Vec<Key>,
    /// Whether a peer has revealed it, and not a backup.
    pub by_peer: bool,
}

/// The durable state of the latest rollback.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RollbackRecord {
    /// The id of the store. The record is void in a store that has drawn a new one.
    pub(crate) store: ReplicaId,
    /// The replica ids of the writes before the fork, until its discovery, and since then.
    pub(crate) retired: ReplicaId,
    pub(crate) moved: ReplicaId,
    pub(crate) writer: ReplicaId,
    pub(crate) point: ForkPoint,
    /// The number of the next partition in which writes have to be moved.
    pub(crate) next: Option<u16>,
    pub(crate) report: Rollback,
}

impl RollbackRecord {
    pub(crate) fn read(store: &dyn Store, id: ReplicaId) -> Result<Option<Self>, ReadStore> {
        let bytes = store.get(Space::Meta, meta::ROLLBACK)?;
        let record = bytes.and_then(|it| records::decode::<Self>(&it).ok());
        Ok(record.filter(|it| it.store == id))
    }

    pub(crate) fn record(&self, io: &mut Io) {
        io.put_meta(meta::ROLLBACK, records::encode(self));
    }

    pub(crate) const fn fork(&self) -> Fork {
        Fork {
            after: Dot::new(self.retired, self.point.after),
            to: self.moved,
        }
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(rollbacks, crate::records::RECORD_VERSION, [RollbackRecord]);
