//! Keys that one end of a connection refuses because of their content.
//!
//! A sync that contains such a key is never complete. Its partition is therefore synced separately,
//! so that all other partitions complete. The other keys of its partition are still exchanged.

use std::collections::BTreeMap;

use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::{NodeId, Time};

use crate::key::Key;
use crate::message::Refusal;
use crate::output::Refuser;

/// A key that cannot be copied between this node and a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RefusedKey {
    /// The key.
    pub key: Key,
    /// The peer.
    pub peer: NodeId,
    /// The side that refuses the key.
    pub by: Refuser,
    /// The reason.
    pub reason: Refusal,
}

/// The refused keys of one connection.
#[derive(Debug, Default)]
pub(crate) struct RefusedKeys {
    /// Each key with the time at which this node last refused it, if it did.
    keys: BTreeMap<Position, (RefusedKey, Option<Time>)>,
    /// Partitions in which the peer's copy counts, and of which this node has received all other
    /// keys.
    pub(crate) otherwise_synced: Partitions,
}

/// Maximum number of keys that are recorded for one connection. A further key delays all
/// partitions that are synced together with it.
const KEYS_MAX: usize = 1_024;

impl RefusedKeys {
    /// Records a refusal, if it is caused by the content of the key.
    pub(crate) fn note(&mut self, refused: RefusedKey, now: Time) {
        if !matches!(refused.reason, Refusal::Malformed | Refusal::TooLarge) {
            return;
        }
        let position = refused.key.position();
        let before = self.keys.remove(&position).and_then(|(_, at)| at);
        if self.keys.len() < KEYS_MAX {
            let at = (refused.by == Refuser::Us).then_some(now).or(before);
            self.keys.insert(position, (refused, at));
        } else {
            self.otherwise_synced.remove(position.partition());
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &RefusedKey> {
        self.keys.values().map(|(refused, _)| refused)
    }

    pub(crate) fn partitions(&self) -> Partitions {
        self.keys.keys().map(|at| at.partition()).collect()
    }

    /// The number of keys in some partitions that this node has refused after a time.
    pub(crate) fn refused_after(&self, partitions: &Partitions, time: Time) -> usize {
        let lately = self.keys.iter().filter(|(_, (_, at))| *at > Some(time));
        let lately = lately.filter(|(at, _)| partitions.contains(at.partition()));
        lately.count()
    }

    /// Whether this node has received the peer's copy of a key, and only other keys keep the sync
    /// of its partition from completing.
    pub(crate) fn is_synced(&self, position: &Position) -> bool {
        self.otherwise_synced.contains(position.partition()) && !self.keys.contains_key(position)
    }

    /// Keeps only the records of the partitions that are `meant`.
    pub(crate) fn retain(&mut self, meant: impl Fn(Partition) -> bool) {
        self.keys.retain(|at, _| meant(at.partition()));
        self.otherwise_synced.retain(meant);
    }
}
