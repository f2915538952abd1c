//! Tasks that one part of the engine leaves to others.
//!
//! The parts call each other in one direction only. A part that needs work from a part above it
//! queues a task. `Replication` carries out all tasks before the
//! present call returns.

use meshwork_crdt::{CausalContext, Object, ReplicaId};
use meshwork_dht::{Partition, Position};
use meshwork_membership::NodeId;

use crate::entry_id::EntryId;
use crate::key::Key;
use crate::request::StoreFailure;

/// Work for other parts of the engine.
#[derive(Debug)]
pub(crate) enum Task {
    /// A record is damaged: do not count this node's copy until it was synced again.
    Damaged(Vec<u8>),
    /// An object has changed: take its cached copy into account, and the checksums of mirrors.
    Merged(Key, Applied),
    /// The entries of a bundle before and after a change, and its dot if this store drew it.
    Entries(Key, [Vec<EntryId>; 2], Option<u64>),
    /// A mirrored copy has changed, or an object was removed: update the catalogues.
    Recount(Key),
    /// The mirrors have changed: review the agreements with neighbours.
    ReviewNeighbours,
    /// The fetches of mirrors have ended, for which pulls may have waited.
    ContinuePulls,
    /// The mirrors may have missed deletions.
    PullFromReplicas,
    /// A mirrored copy is lost, so the pulls in progress prove nothing.
    LostCopy(Partition),
    /// A peer has changed a claim: restore its decided value, or its absence.
    RestoreClaim(Key, Option<Vec<u8>>),
    /// Partitions have become complete on this node: adopt the cached copies of their keys.
    AdoptCopies,
    /// A store has left the mesh: look for copies with writes that the replicas lack.
    SeekLastCopies,
    /// The names of all objects are recorded: record those of mirrored copies.
    NameMirrored,
    /// Sync with every peer on which a backfill, a handoff or a tombstone depends.
    SyncWhereDue,
    /// End all sync sessions, because they are no longer valid.
    EndSyncs,
    /// Sync the copies that are not current.
    SeekContact,
    /// End the sync session with a peer, because its rights have changed.
    EndSync(NodeId),
    /// Assign the mirrors of namespaces anew, because a setting has changed.
    AssignMirrors,
    /// Examine all superseded states, because a setting has changed.
    ReviewHistory,
    /// Search the store for erased keys, because the erased paths have changed.
    Erase,
    /// Report the expiry of a key to its watchers, if its copy on this node has this deadline.
    Expired(Position, u64),
    /// Warn that a write was deleted before any replica had acknowledged it.
    DoubtCovered(Position),
    /// Keep such a write in the history without a warning, because its hint counts no votes.
    KeepCovered(Position),
    /// Fetch the version that has deleted a write before its arrival, because it may be forged.
    FetchCovered(Position),
    /// A replica has a value that is concurrent with this delta of the outbox.
    Conflict(u64),
    /// A replica has acknowledged this delta of the outbox.
    Acknowledged(NodeId, u64, Position),
    /// The peer has answered a push of this sync session, which this node has started. It has not
    /// taken this number of items.
    RepairPushed(NodeId, u64, usize),
    /// The same for a sync session that the peer has started.
    ServedPushed(NodeId, u64, usize),
    /// Sync with a peer soon.
    SyncSoon(NodeId),
    /// Every replica has this partition, so that this node may drop its data.
    DropPartition(Partition),
    /// Fetch a key for the cache.
    Fetch(Fetch),
    /// The record with the settled writes of a leaf was fetched. It is empty after a failure.
    Settled(ReplicaId, Box<Object>),
    /// Delete the expired writes of a key, with a mark.
    Expire(Key),
    /// Write the parts again that an expiry has deleted although they were renewed. The output reports
    /// a failure.
    Renew(
        Key,
        Box<meshwork_crdt::internals::MissedParts>,
        Box<crate::output::Output>,
    ),
    /// Delete an expired key.
    Delete(Key),
    /// Drop the cached copy at this position if it expired before this time.
    DropExpired(Position, u64),
    /// The disk accepts no more batches: answer the requests that wait for it.
    GiveUp(StoreFailure),
}

/// A key whose state the cache needs from replicas.
#[derive(Debug)]
pub(crate) struct Fetch {
    pub(crate) key: Key,
    /// The version that this node already has.
    pub(crate) have: CausalContext,
    pub(crate) purpose: FetchPurpose,
    /// The number of replicas whose states are merged.
    pub(crate) replicas: usize,
}

/// The purpose of a [`Fetch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchPurpose {
    /// Completes a copy that was written while no replica was reachable.
    Complete,
    /// Validates a cached copy.
    Validate,
    /// Fetches a key of a mirrored namespace.
    Mirror,
    /// Fetches the settled writes of a leaf, for the tombstone collection.
    Settled(ReplicaId),
}

/// The result of merging a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Applied {
    /// The digest of the version before the merge. `None` if the object is new.
    pub(crate) before: Option<[u8; 32]>,
    /// The digest of the version after the merge.
    pub(crate) after: [u8; 32],
    /// The batch that makes the new state durable.
    pub(crate) batch: u64,
    /// Whether the previous state was damaged and is lost.
    pub(crate) damaged: bool,
    pub(crate) had_value: bool,
    pub(crate) has_value: bool,
    /// Whether the new state is a register with concurrent values.
    pub(crate) has_siblings: bool,
}

impl Applied {
    /// Whether the delta contained anything new.
    pub(crate) fn changed(&self) -> bool {
        self.before != Some(self.after)
    }
}
