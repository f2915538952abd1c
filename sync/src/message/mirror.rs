//! The messages with which a mirror pulls changes from a neighbour or a replica.

use std::collections::BTreeSet;

use meshwork_dht::Partition;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::key::{Key, Prefix};
use crate::partitions::PartitionSet;
use crate::reconcile::ShortId;

/// A step in the sync of a mirror. Its contents are private to the engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorMessage(pub(crate) Box<MirrorStep>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MirrorStep {
    Announce(Announcement),
    /// The sender has pulled all changes up to the announcement with this number.
    CaughtUp(u64),
    Ask(u64, PullQuestion),
    Answer(u64, PullAnswer),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Announcement {
    /// The number of the previous announcement on this link, or 0.
    pub(crate) previous: u64,
    pub(crate) number: u64,
    /// It is repeated until the receiver has caught up.
    pub(crate) offer: Option<MirrorOffer>,
    /// The new versions of keys, or `None` if the receiver has to compare all keys.
    pub(crate) changed: Option<Vec<(Key, ShortId)>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MirrorOffer {
    /// The mirrored prefixes, as far as the receiver may read them.
    pub(crate) prefixes: BTreeSet<Prefix>,
    /// Two members sync if either of them wants it.
    pub(crate) is_wanted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PullQuestion {
    /// Contains a checksum for each group of partitions.
    Compare(PullScope, PartitionSet, Vec<u32>),
    List(Prefix, Vec<OwnVersions>),
    /// Contains keys, each with the encoded version of the puller's copy.
    Fetch(Vec<(Key, ByteBuf)>),
}

/// The subject of a comparison.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PullScope {
    pub(crate) prefix: Prefix,
    /// Whether the source is asked as a replica. The stamps of seen writes are then compared, too.
    pub(crate) is_of_replica: bool,
}

/// The versions that the puller has in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnVersions {
    pub(crate) partition: u16,
    pub(crate) checksum: u32,
    /// Empty if the source had the same checksum.
    pub(crate) versions: Vec<ShortId>,
}

/// Listings and copies answer the first entries of their question, in the same order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum PullAnswer {
    Compared {
        /// The groups that differ.
        groups: Vec<GroupSums>,
        /// The worst standing of the compared partitions.
        standing: SourceStanding,
        /// Whether the source has a complete mirror of these partitions.
        is_complete: bool,
    },
    Listed(Vec<ListedPartition>),
    /// A key that the source cannot supply has no copy.
    Fetched(Vec<Option<PulledCopy>>),
}

/// The checksums of the compared partitions in a group, and the stamps of their seen writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupSums {
    pub(crate) group: usize,
    pub(crate) checksums: Vec<u32>,
    pub(crate) stamps: Vec<u32>,
}

/// The authority of a source's copy of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SourceStanding {
    Mirror,
    /// A replica without contact to a majority, which has all writes of the connected replicas.
    Isolated,
    Current,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListedPartition {
    /// The keys with versions that the puller has not named.
    pub(crate) others: Vec<(Key, ShortId)>,
    /// The named versions that the source does not have.
    pub(crate) lacking: Vec<ShortId>,
    pub(crate) standing: SourceStanding,
    /// The encoded seen writes. They hold for a mirror that has merged all of `others`.
    pub(crate) seen: ByteBuf,
    /// Further seen writes, which hold only under longer prefixes.
    pub(crate) seen_below: Vec<(Prefix, ByteBuf)>,
    /// A number that changes when a replica collects tombstones under the prefix.
    pub(crate) stamp: u32,
    /// Whether the seen writes cover all collected tombstones under the prefix.
    pub(crate) covers_all: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PulledCopy {
    /// The encoded part that the puller lacks, or no bytes.
    pub(crate) delta: ByteBuf,
    /// The encoded version of the source, or `None` if further parts remain.
    pub(crate) version: Option<ByteBuf>,
    /// Whether a replica has all writes of the source's copy.
    pub(crate) is_delivered: bool,
}

/// Maximum number of keys, prefixes or partitions in an announcement or a question.
pub(crate) const ENTRIES_MAX: usize = 512;
/// Maximum size of the seen writes of a partition on a mirror.
pub(crate) const SEEN_BYTES_MAX: usize = 1 << 10;

impl MirrorMessage {
    /// Whether the message keeps to its limits.
    pub(super) fn is_sound(&self) -> bool {
        match &*self.0 {
            MirrorStep::Announce(Announcement { offer, changed, .. }) => {
                let mut prefixes = offer.iter().flat_map(|it| &it.prefixes);
                prefixes.clone().count() <= ENTRIES_MAX
                    && prefixes.all(|it| it.check().is_ok())
                    && changed
                        .iter()
                        .all(|it| it.len() <= ENTRIES_MAX && are_sound(it))
            }
            MirrorStep::Ask(_, PullQuestion::Compare(scope, _, groups)) => {
                scope.prefix.check().is_ok() && groups.len() <= ENTRIES_MAX
            }
            MirrorStep::Ask(_, PullQuestion::List(prefix, partitions)) => {
                prefix.check().is_ok()
                    && partitions.len() <= ENTRIES_MAX
                    && partitions
                        .iter()
                        .all(|it| Partition::new(it.partition).is_some())
            }
            MirrorStep::Ask(_, PullQuestion::Fetch(keys)) => {
                keys.len() <= ENTRIES_MAX && are_sound(keys)
            }
            MirrorStep::Answer(_, PullAnswer::Listed(partitions)) => partitions.iter().all(|it| {
                are_sound(&it.others)
                    && it.seen.len() <= SEEN_BYTES_MAX
                    && it.seen_below.len() <= ENTRIES_MAX
                    && it.seen_below.iter().all(|(prefix, seen)| {
                        prefix.check().is_ok() && seen.len() <= SEEN_BYTES_MAX
                    })
            }),
            MirrorStep::Answer(_, PullAnswer::Compared { groups, .. }) => {
                groups.len() <= ENTRIES_MAX
            }
            MirrorStep::Answer(_, PullAnswer::Fetched(_)) | MirrorStep::CaughtUp(_) => true,
        }
    }
}

fn are_sound<T>(entries: &[(Key, T)]) -> bool {
    entries.iter().all(|(key, _)| key.check().is_ok())
}
