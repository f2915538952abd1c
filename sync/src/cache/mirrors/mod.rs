//! Mirrored namespaces, which this node stores as a whole wherever their keys are placed.
//!
//! No other node has to know about a mirror. The mirror receives reports of changes like a client
//! that watches the namespace, and fetches the changes. After an absence, and from time to time, it
//! compares the [checksum](roots) of its keys with one replica of each partition. Only for the
//! partitions that differ, the replica sends the names and versions of its keys. The copies lie
//! beside the cached copies of other keys, and are not evicted as long as the namespace is
//! mirrored. They do not count towards any consistency level.

pub(crate) mod checksums;
pub(crate) mod due;
pub(crate) mod seen;

use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::{NodeId, Time};

use crate::cache::mirrors::checksums::ValuedRoots;
use crate::cache::mirrors::due::DueChanges;
use crate::key::{InvalidKey, Key, Prefix};
use crate::partitions::PartitionSet;
use crate::policy::settings::GATHERED_MAX;
use crate::records;
use crate::records::meta;
use crate::request::StoreFailure;
use crate::storage::names::Names;
use crate::store::{Batch, ReadStore, Space, Store, scan_slots};

/// The mirrored namespaces, and the changes that they still lack.
#[derive(Debug, Default)]
pub(super) struct Mirrors {
    pub(super) namespaces: BTreeMap<String, Kept>,
    /// The mirrored prefixes, and whether all keys of each have been here.
    pub(super) prefixes: BTreeMap<Prefix, bool>,
    /// The prefixes that were not read since their latest request, and the number of requests.
    pub(super) unconfirmed_prefixes: BTreeSet<Prefix>,
    pub(super) prefix_requests: u64,
    /// Surveys in progress: the subject of each, and the peer that was asked.
    pub(super) surveys: BTreeMap<u64, Survey>,
    /// The keys to fetch, each with the short id of the expected version.
    pub(super) wanted: BTreeMap<Key, u64>,
    pub(super) fetching: BTreeMap<Key, u64>,
    /// Keys with a reported change that the replicas which were asked did not have yet. These
    /// replicas report the change, too, when they receive it. If they do not, a survey finds it.
    pub(super) late: BTreeSet<Key>,
    pub(super) due: DueChanges,
    pub(super) roots: ValuedRoots,
    /// Whether there is more to ask for once some of the wanted keys have arrived.
    pub(super) is_behind: bool,
    /// When the replicas are surveyed next.
    pub(super) survey_at: Option<Time>,
    /// Whether no change was reported, and nothing else called for a survey, since the last survey.
    pub(super) is_idle: bool,
    /// Grows whenever a namespace is mirrored to another extent.
    pub(super) revision: u64,
    /// Grows whenever mirrored copies become evictable.
    pub(super) releases: u64,
}

#[derive(Debug, Default)]
pub(super) struct Kept {
    /// Whether the mirror was requested on this machine. It then covers the whole namespace.
    pub(super) is_asked: bool,
    /// The partitions that the [setting](crate::cache::assigned) of the namespace assigns to this node.
    pub(super) chosen: Partitions,
    /// The partitions that were complete here when they were last compared with a replica.
    pub(super) seen: Partitions,
    /// The partitions that are being fetched, each with the number of keys that are still missing.
    pub(super) coming: BTreeMap<Partition, usize>,
    /// Peers that could not give a complete answer about a partition. The next survey asks others.
    pub(super) short: BTreeSet<NodeId>,
    /// The partitions about which no replica has answered since the last survey began.
    pub(super) open: Partitions,
    /// The partitions that were not surveyed since the latest request for the mirror.
    pub(super) unconfirmed: Partitions,
    /// The keys that these surveys found missing, and whether the fetch of each has begun.
    pub(super) awaited: BTreeMap<Key, bool>,
    /// The batch that makes the awaited keys durable that have arrived.
    pub(super) batch: u64,
    /// The number and the size of the values that have arrived since the request.
    pub(super) fetched: (u64, u64),
    pub(super) is_recorded: bool,
}

#[derive(Debug)]
pub(super) struct Survey {
    pub(super) namespace: String,
    pub(super) peer: NodeId,
    pub(super) asked_at: Time,
    pub(super) partitions: Partitions,
}

/// A namespace that this node mirrors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptNamespace {
    /// The name of the namespace.
    pub name: String,
    /// The number of partitions, of 4,096, that may not be complete on this node yet.
    pub missing: usize,
    /// Whether the mirror was requested on this machine. Otherwise, it results from the setting of
    /// the namespace.
    pub is_asked: bool,
}

/// The state of a mirror of a whole namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MirrorState {
    /// The number of partitions, of 4,096, that may not be complete on this node yet.
    pub missing: usize,
    /// The number of partitions in which other members may have later changes, because too few
    /// replicas have been connected for long enough.
    pub outdated: usize,
}

/// A namespace cannot be mirrored.
///
/// Nothing has changed. The caller is at fault, except for [`KeepNamespace::Store`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeepNamespace {
    /// The name of the namespace is invalid.
    #[error(transparent)]
    Name(#[from] InvalidKey),
    /// The namespace belongs to the strong group, which alone knows its keys.
    #[error(
        "{namespace} is a strong namespace: its keys are stored on the voters, and cannot be mirrored"
    )]
    Strong {
        /// The name of the namespace.
        namespace: String,
    },
    /// This node already mirrors as many namespaces as it may.
    #[error("this node already mirrors {max} namespaces: stop mirroring one with `meshwork keep NAMESPACE --off`", max = NAMESPACES_MAX)]
    Full,
    /// The disk accepts no writes.
    #[error(transparent)]
    Store(#[from] StoreFailure),
    /// This node is a limited member, and may not read all of these keys.
    #[error("this node may only {may}: mirror a prefix within these rights")]
    NotAllowed {
        /// The rights of this node.
        may: String,
    },
}

/// Maximum number of namespaces that one node mirrors on request.
pub(super) const NAMESPACES_MAX: usize = 64;

/// The key of the record that this node mirrors a namespace on request.
pub(super) fn record_key(namespace: &str) -> Vec<u8> {
    [meta::KEEP, namespace.as_bytes()].concat()
}

/// The key of the record with the partitions that the setting of a namespace assigns to this node.
pub(super) fn chosen_key(namespace: &str) -> Vec<u8> {
    [meta::CHOSEN, namespace.as_bytes()].concat()
}

impl Kept {
    pub(super) fn covers(&self, partition: Partition) -> bool {
        self.is_asked || self.chosen.contains(partition)
    }

    /// The partitions that are to be mirrored.
    pub(super) fn scope(&self) -> Partitions {
        match self.is_asked {
            true => Partitions::all(),
            false => self.chosen.clone(),
        }
    }
}

/// Prepares a store that is not in use, so that its node mirrors a namespace from the next start
/// on.
pub fn keep_from_start(batch: &mut Batch, namespace: &str) {
    let nothing_seen = PartitionSet::of(&Partitions::new());
    let record = records::encode(&nothing_seen);
    batch.put(Space::Meta, record_key(namespace), record);
}

impl Mirrors {
    /// Restores the mirrors that an earlier run has recorded. A restored store has to write its
    /// name records again, and may lack copies that it had. Its partitions therefore do not count
    /// as complete.
    pub(super) fn restore(store: &dyn Store, names: &Names) -> Result<Self, ReadStore> {
        let mut keeping = Self::default();
        let is_valid = *names == Names::Whole;
        for (key, value) in scan_slots(store, Space::Meta, meta::KEEP, None, NAMESPACES_MAX)? {
            let kept = keeping.restored(&key, meta::KEEP);
            kept.is_asked = true;
            let seen = value.and_then(|value| records::decode::<PartitionSet>(&value).ok());
            let seen = seen.filter(|_| is_valid);
            kept.seen
                .extend(seen.iter().flat_map(PartitionSet::first_half));
        }
        for (key, value) in scan_slots(store, Space::Meta, meta::CHOSEN, None, GATHERED_MAX)? {
            let record = value.and_then(|value| records::decode::<PartitionSet>(&value).ok());
            if let Some(chosen) = record {
                let kept = keeping.restored(&key, meta::CHOSEN);
                kept.chosen = chosen.first_half();
                if is_valid {
                    kept.seen.extend(chosen.second_half());
                }
            }
        }
        for (_, value) in scan_slots(store, Space::Meta, meta::KEPT_PREFIXES, None, 1)? {
            keeping.prefixes = value
                .and_then(|value| records::decode(&value).ok())
                .unwrap_or_default();
            keeping
                .prefixes
                .values_mut()
                .for_each(|is_complete| *is_complete &= is_valid);
        }
        Ok(keeping)
    }

    /// The entry for the namespace of a record.
    fn restored(&mut self, key: &[u8], begin: &[u8]) -> &mut Kept {
        let name = key.strip_prefix(begin).unwrap_or_default();
        let name = String::from_utf8_lossy(name).into_owned();
        self.namespaces.entry(name).or_default()
    }

    /// Whether this node mirrors a key, wherever the key is placed.
    pub(super) fn keeps(&self, key: &Key) -> bool {
        let kept = self.namespaces.get(key.namespace());
        kept.is_some_and(|kept| kept.covers(key.position().partition()))
            || self.prefixes.keys().any(|prefix| prefix.covers(key))
    }

    pub(super) fn is_coming(&self, key: &Key) -> bool {
        self.wanted.contains_key(key) || self.fetching.contains_key(key)
    }

    /// Whether this node mirrors a whole namespace.
    pub(super) fn keeps_all(&self, namespace: &str) -> bool {
        let kept = self.namespaces.get(namespace);
        kept.is_some_and(|kept| kept.scope().len() == Partition::COUNT)
    }

    /// All mirrored namespaces without any partitions, as the basis of a new assignment.
    pub(super) fn chosen(&self) -> BTreeMap<String, Partitions> {
        let names = self.namespaces.keys().cloned();
        names.map(|name| (name, Partitions::new())).collect()
    }

    /// Whether all keys of a partition are here, according to the last reports.
    pub(super) fn has_all(&self, namespace: &str, partition: Partition) -> bool {
        let kept = self.namespaces.get(namespace);
        kept.is_some_and(|kept| kept.seen.contains(partition))
    }
}
