//! The format of the engine's records on disk: a version byte, followed by a postcard body.
//!
//! The recipe "Add or change a durable record" in `docs/recipes.md` shows how to add a record, and
//! how to migrate one.

use meshwork_dht::Position;
use meshwork_membership::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::key::Key;

/// The version of all records below. A new layout needs a new version and a conversion from this
/// one.
pub(crate) const RECORD_VERSION: u8 = 1;

/// The first record of an object, with its complete state at the time of a write.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BaseRecord {
    pub(crate) key: Key,
    pub(crate) mark: Mark,
    #[serde(with = "serde_bytes")]
    pub(crate) object: Vec<u8>,
}

/// A further record of an object: a delta that has to be merged into the previous records.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LogRecord {
    pub(crate) mark: Mark,
    #[serde(with = "serde_bytes")]
    pub(crate) delta: Vec<u8>,
}

/// Facts about a whole object, which its latest record contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The digest of the object's version.
    pub(crate) digest: [u8; 32],
    /// The last dot of this store in the object, if the store has written the object and has held
    /// it without interruption since.
    pub(crate) written: Option<u64>,
}

/// A delta in the outbox, with the peers that have not acknowledged it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OutboxRecord {
    pub(crate) key: Key,
    #[serde(with = "serde_bytes")]
    pub(crate) delta: Vec<u8>,
    pub(crate) waiting: Vec<NodeId>,
}

/// The hint of a key for one peer, which replaces deltas.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HintRecord {
    /// The encoded context of the writes that the peer lacks.
    #[serde(with = "serde_bytes")]
    pub(crate) dots: Vec<u8>,
}

/// A record cannot be decoded although its checksum is right. It was written by a newer version, or
/// there is a bug in this code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UnreadableRecord;

/// The initial capacity for a record. It suffices for most records, so that they are not moved
/// while they are written.
const SMALL_BYTES: usize = 384;

pub(crate) fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(SMALL_BYTES);
    bytes.push(RECORD_VERSION);
    postcard::serialize_with_flavor(record, bytes)
        .expect("encoding into a growing vector cannot fail")
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, UnreadableRecord> {
    decode_first(bytes).map(|(record, _)| record)
}

/// Decodes the beginning of a record, and returns the bytes behind it.
pub(crate) fn decode_first<T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<(T, &[u8]), UnreadableRecord> {
    let body = bytes
        .strip_prefix(&[RECORD_VERSION])
        .ok_or(UnreadableRecord)?;
    postcard::take_from_bytes(body).ok().ok_or(UnreadableRecord)
}

/// Reads only the mark from a record of an object, without copying the object.
pub(crate) fn decode_mark(seq: u64, bytes: &[u8]) -> Result<Mark, UnreadableRecord> {
    match seq {
        0 => decode::<(Key, Mark)>(bytes).map(|(_, mark)| mark),
        _ => decode(bytes),
    }
}

/// The key of an object's record: the position, followed by the sequence number. The base record
/// has number 0.
pub(crate) fn object_key(position: &Position, seq: u64) -> Vec<u8> {
    [&position.as_bytes()[..], &seq.to_be_bytes()].concat()
}

/// Splits the key of an object's record into position and sequence number.
pub(crate) fn parse_object_key(key: &[u8]) -> Option<(Position, u64)> {
    let (position, seq) = key.split_first_chunk::<32>()?;
    let seq: [u8; 8] = seq.try_into().ok()?;
    Some((Position::from_bytes(*position), u64::from_be_bytes(seq)))
}

/// The keys, and the prefixes of keys, in [`Space::Meta`](crate::store::Space::Meta).
pub(crate) mod meta {
    /// The last dot that this store has drawn or reserved: eight bytes, big-endian.
    pub(crate) const DOTS: &[u8] = b"dots";
    /// The last dot that this store has drawn, in the same form. It exists during a reservation.
    pub(crate) const DRAWN: &[u8] = b"drawn";
    /// The replicas that may receive reserved dots, and the gaps that crashes have left.
    pub(crate) const RESERVED: &[u8] = b"reserved";
    /// The partitions of which this node has a complete copy.
    pub(crate) const COMPLETE: &[u8] = b"complete";
    /// Prefix for the position of a copy whose key is placed on other nodes. The record contains
    /// the size of the copy and the time of its last use.
    pub(crate) const COPY: &[u8] = b"copy/";
    /// Prefix for the position of such a copy. The record contains the copy itself. Deltas of a
    /// long copy follow under their numbers (four bytes, big-endian, from 1).
    pub(crate) const COPIED: &[u8] = b"copied/";
    /// The partitions in which this node may have lost acknowledged writes.
    pub(crate) const DOUBTED: &[u8] = b"doubted";
    /// For partitions in handoff: the nodes that may still count this node's copy as complete, each
    /// with its partitions.
    pub(crate) const HEIRS: &[u8] = b"heirs";
    /// Prefix for the id of a superseded node that has to be informed. The record contains the
    /// partitions that other nodes took over.
    pub(crate) const DISPLACED: &[u8] = b"displaced/";
    /// Prefix for a namespace, a zero byte and a name. The record says that this store has a value
    /// under this key.
    pub(crate) const NAME: &[u8] = b"name/";
    /// Prefix for the time at which a key expires (eight bytes, big-endian) and its position.
    pub(crate) const DUE: &[u8] = b"due/";
    /// Prefix for the name of a namespace that this node mirrors. The record contains the state of
    /// the replicas' partitions when the mirror was last complete.
    pub(crate) const KEEP: &[u8] = b"keep/";
    /// The mirrored prefixes, and whether each was complete.
    pub(crate) const KEPT_PREFIXES: &[u8] = b"kept-prefixes";
    /// Followed by a mirrored prefix and a partition: a stamp, and the seen writes of the mirror.
    pub(crate) const MIRROR_SEEN: &[u8] = b"mirror-seen/";
    /// Prefix for the position of a key with carried changes. The record contains the key.
    pub(crate) const CARRIED: &[u8] = b"carried/";
    /// Prefix for a namespace of which this node mirrors some partitions, because of the
    /// namespace's settings. The record also contains these partitions.
    pub(crate) const CHOSEN: &[u8] = b"chosen/";
    /// Prefix for the number of a partition. The record contains the writes that this store has
    /// seen.
    pub(crate) const SEEN: &[u8] = b"seen/";
    /// Followed by a partition and the first byte of replica ids: the seen writes of these leaves.
    pub(crate) const LEAF_WRITES: &[u8] = b"leaf-writes/";
    /// Prefix for the position of a deleted key, as long as its tombstone exists.
    pub(crate) const GRAVE: &[u8] = b"grave/";
    /// The order of the latest changes, if the last run was stopped cleanly.
    pub(crate) const RECENT: &[u8] = b"recent";
    /// Prefix for the name of a namespace. The record contains its settings.
    pub(crate) const NAMESPACE: &[u8] = b"namespace/";
    /// Prefix for a position, a time and the id of a version. The record contains a superseded
    /// state.
    pub(crate) const PAST: &[u8] = b"past/";
    /// Prefix for the same. The record contains the object of a long state.
    pub(crate) const PAST_OBJECT: &[u8] = b"past-object/";
    /// Prefix for a segment and a slot (eight and two bytes, big-endian). The record contains
    /// overwritten states, or in slot 0 the index of the segment.
    pub(crate) const PAST_LOG: &[u8] = b"past-log/";
    /// Prefix for a number (eight bytes, big-endian). The record contains a version of a file that
    /// has arrived after its successor, until it joins the history.
    pub(crate) const LATE_VERSION: &[u8] = b"late-version/";
    /// Prefix for the order in which superseded states are collected.
    pub(crate) const AGED: &[u8] = b"aged/";
    /// Prefix for a namespace, a zero byte and a name. The record contains the time at which the
    /// key was deleted.
    pub(crate) const GONE: &[u8] = b"gone/";
    /// Prefix for a namespace with files. The record contains the time from which its history is
    /// complete.
    pub(crate) const HISTORY_GAP: &[u8] = b"history-gap/";
    /// Prefix for two bytes of the hash of a namespace. The record contains the time of the latest
    /// deletion that the history has no room for.
    pub(crate) const LOST_DELETION: &[u8] = b"lost-deletion/";
    /// Prefix for the position of a key that this node has renewed. The record contains the time by
    /// which the replicas must have the renewal.
    pub(crate) const RENEWED: &[u8] = b"renewed/";
    /// The latest keys that have lost their older parts despite a renewal, with the times.
    pub(crate) const LATE_RENEWALS: &[u8] = b"late-renewals";
    /// The position of this store, by which it notices a rollback.
    pub(crate) const TIMELINE: &[u8] = b"timeline";
    /// Prefix for the id of a peer. The record contains its latest position.
    pub(crate) const WITNESSED: &[u8] = b"witnessed/";
    /// Followed by a position and a dot: the sums that an offline write has continued.
    pub(crate) const SUM_BASE: &[u8] = b"sum-base/";
    /// The latest rollback, with the replica id of the writes since then.
    pub(crate) const ROLLBACK: &[u8] = b"rollback";
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    store_records,
    RECORD_VERSION,
    [BaseRecord, LogRecord, OutboxRecord, HintRecord]
);
