//! Queries for superseded states, and their answers.

use std::collections::BTreeSet;

use meshwork_crdt::{Limits, Object};
use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::key::{Key, Prefix};

/// The subject of a query for superseded states.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HistoryOf {
    /// The superseded states of a key, the latest first. Long ones are returned without their
    /// object.
    Key {
        /// The key.
        key: Key,
        /// Returns only states that were superseded before this time, in milliseconds since 1970.
        /// `u64::MAX` returns all.
        before_ms: u64,
    },
    /// One superseded state of a key, with its object.
    Version {
        /// The key.
        key: Key,
        /// The [`PastVersion::id`] of the state.
        id: u64,
    },
    /// Deleted keys under a prefix, in the order of their names.
    Deleted {
        /// The prefix.
        prefix: Prefix,
        /// Returns only names behind this one.
        after: Option<ByteBuf>,
    },
    /// Deletes all superseded states of a key for good. The key keeps its value.
    Purge {
        /// The key.
        key: Key,
    },
}

/// A query for superseded states.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryQuestion {
    /// The id of the query, which the sender chooses and the answer repeats.
    pub id: u64,
    /// The subject of the query.
    pub of: HistoryOf,
}

/// The answer to a [`HistoryQuestion`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryAnswer {
    /// The id of the query.
    pub id: u64,
    /// The states or names that the sender has.
    pub page: HistoryPage,
}

/// Superseded states, or deleted keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPage {
    /// Superseded states of one key, the latest first.
    pub versions: Vec<PastVersion>,
    /// If set, there are older states. To get them, ask for those before this time, in milliseconds
    /// since 1970.
    pub before_ms: Option<u64>,
    /// Deleted keys under a prefix, in the order of their names.
    pub deleted: Vec<DeletedKey>,
    /// If set, there may be further deleted keys behind this name.
    pub after: Option<ByteBuf>,
    /// The number of states that a purge has deleted.
    pub purged: u64,
    /// Replicas that have not answered or could not be asked. They may have further states.
    pub silent: BTreeSet<NodeId>,
    /// In a listing of deleted keys: the time from which the history has the deletions and the earlier
    /// versions of all files in the namespace, in milliseconds since 1970.
    ///
    /// It is `u64::MAX` if a server cannot tell, because it is silent, is being backfilled, or runs a
    /// release before 0.5.0. In a mesh without servers, this applies to each replica.
    // The released message has no such field, so `Message::DeletedKeys` carries it.
    #[serde(skip)]
    pub complete_since_ms: u64,
    /// In a listing of deleted keys: the time of the latest deletion in the namespace that a replica
    /// had no room for. Keys that were deleted until then may be missing.
    #[serde(skip)]
    pub lost_until_ms: Option<u64>,
}

/// A superseded state of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastVersion {
    /// The id of the state, which is the same on all replicas that have it.
    pub id: u64,
    /// When the state was superseded, in milliseconds since 1970.
    pub until_ms: u64,
    /// Whether the key was deleted at this time. Otherwise, it was overwritten or edited.
    pub deleted: bool,
    /// The size of the state in bytes.
    pub bytes: u64,
    /// The encoded [`Object`]. It is empty for a long state, unless the query asked for this state
    /// by its id.
    #[serde(with = "serde_bytes")]
    pub object: Vec<u8>,
}

/// A deleted key that can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedKey {
    /// The name of the key in its namespace.
    #[serde(with = "serde_bytes")]
    pub name: Vec<u8>,
    /// When the key was deleted, in milliseconds since 1970.
    pub at_ms: u64,
}

impl HistoryOf {
    /// The key that the query is about, unless it is about a prefix.
    pub(crate) const fn key(&self) -> Option<&Key> {
        match self {
            Self::Key { key, .. } | Self::Version { key, .. } | Self::Purge { key } => Some(key),
            Self::Deleted { .. } => None,
        }
    }

    pub(crate) fn namespace(&self) -> &str {
        match self {
            Self::Key { key, .. } | Self::Version { key, .. } | Self::Purge { key } => {
                key.namespace()
            }
            Self::Deleted { prefix, .. } => &prefix.namespace,
        }
    }

    /// Whether the key or prefix keeps to its limits.
    pub(super) fn is_sound(&self) -> bool {
        match self {
            Self::Key { key, .. } | Self::Version { key, .. } | Self::Purge { key } => {
                key.check().is_ok()
            }
            Self::Deleted { prefix, after } => {
                let is_name = |name: &ByteBuf| name.len() <= Key::NAME_BYTES_MAX;
                prefix.check().is_ok() && after.iter().all(is_name)
            }
        }
    }
}

impl PastVersion {
    /// The object that the key held.
    ///
    /// `None` if the answer left it out.
    #[must_use]
    pub fn object(&self) -> Option<Object> {
        let is_here = !self.object.is_empty();
        is_here.then(|| Object::decode(&self.object, &Limits::LOCAL).ok())?
    }
}

impl HistoryPage {
    /// Merges the answer of another replica. A state that several replicas have counts once, with
    /// the earliest time.
    pub(crate) fn merge(&mut self, other: Self) {
        for version in other.versions {
            match self
                .versions
                .iter_mut()
                .find(|known| known.id == version.id)
            {
                Some(known) => {
                    known.until_ms = known.until_ms.min(version.until_ms);
                    known.deleted |= version.deleted;
                    if known.object.is_empty() {
                        known.object = version.object;
                    }
                }
                None => self.versions.push(version),
            }
        }
        self.before_ms = self.before_ms.max(other.before_ms);
        self.deleted.extend(other.deleted);
        self.after = match (self.after.take(), other.after) {
            (Some(mine), Some(other)) => Some(mine.min(other)),
            (mine, other) => mine.or(other),
        };
        self.purged = self.purged.max(other.purged);
        // A replica without a gap may have been offline, and have missed the states that another has lost.
        self.complete_since_ms = self.complete_since_ms.max(other.complete_since_ms);
        self.lost_until_ms = self.lost_until_ms.max(other.lost_until_ms);
    }

    /// Sorts the merged answer, and removes everything beyond the end of the shortest one.
    pub(crate) fn finish(&mut self) {
        let by_time = |version: &PastVersion| (core::cmp::Reverse(version.until_ms), version.id);
        self.versions.sort_unstable_by_key(by_time);
        let first_ms = self.before_ms.unwrap_or_default();
        self.versions.retain(|version| version.until_ms >= first_ms);
        // Only the latest deletion of each key stays.
        let by_name = |one: &DeletedKey, other: &DeletedKey| {
            (&one.name, other.at_ms).cmp(&(&other.name, one.at_ms))
        };
        self.deleted.sort_unstable_by(by_name);
        self.deleted
            .dedup_by(|later, first| later.name == first.name);
        if let Some(last) = &self.after {
            self.deleted
                .retain(|key| key.name.as_slice() <= last.as_slice());
        }
    }
}
