//! The records of the group on disk, in [`Space::Strong`].
//!
//! Each consists of a version byte and a value in postcard. The store adds a checksum to each
//! record.
//!
//! | key | record |
//! | --- | --- |
//! | `g` | [`Head`]: the group, and the voter id of this store in it |
//! | `h` | [`Hard`]: term, vote and commit index |
//! | `c` | [`Config`]: the voters as of the last applied change |
//! | `b` | [`Base`]: the beginning of the log |
//! | `s` | [`SnapshotHead`]: the current snapshot |
//! | `e`, index | [`LogEntry`] |
//! | `p`, index, part | a part of the snapshot with this index |
//! | `a` | [`Aside`]: the records are set aside, with the reason |
//! | `k`, group, key | the record `key` of a group that was continued without it |
//! | `d` | the group, the base of its log, and the checksum at that base |
//! | `w` | the group, and a committed entry that was missing in its log |
//! | `x` | the fork that has stopped a group |
//! | `t` | the wall-clock time of the last write |
//! | `o` | nothing: a test write before the group is opened again after a full disk |

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meshwork_membership::NodeId;
use meshwork_sync::{Batch, ReadStore, Space, Store};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A voter or learner of the group.
///
/// The id is the replica id of its store as a number, because a store that was lost or restored
/// returns as another voter.
pub type VoterId = u64;

/// The id of a group: 128 random bits that were drawn when it was formed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId(pub [u8; 16]);

impl core::fmt::Display for GroupId {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&data_encoding::HEXLOWER.encode(&self.0))
    }
}

/// The group to which this store belongs, and its voter id in the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) group: GroupId,
    pub(crate) me: VoterId,
}

/// The state that must be on disk before a voter makes a promise (Ongaro and Ousterhout, "In search
/// of an understandable consensus algorithm", 2014, figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hard {
    pub(crate) term: u64,
    pub(crate) vote: VoterId,
    pub(crate) commit: u64,
}

/// The entry after which the log begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Base {
    pub(crate) index: u64,
    pub(crate) term: u64,
}

/// The voters and learners, and their nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Config {
    /// The log entry that created this configuration.
    pub(crate) index: u64,
    pub(crate) voters: BTreeSet<VoterId>,
    /// The previous voters while the voters change. A majority of them is needed too.
    pub(crate) outgoing: BTreeSet<VoterId>,
    pub(crate) learners: BTreeSet<VoterId>,
    pub(crate) learners_next: BTreeSet<VoterId>,
    pub(crate) auto_leave: bool,
    /// The nodes of all voters and learners.
    pub(crate) nodes: BTreeMap<VoterId, NodeId>,
}

/// The description of a snapshot, without its parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotHead {
    /// The index of the last entry in the snapshot.
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) config: Config,
    pub(crate) parts: u32,
    pub(crate) bytes: u64,
}

/// The mark that sets the records of the group aside.
///
/// The records may be older than the promises of their voter. They are neither used nor deleted
/// until an operator confirms that they are valid, or the group adds this node as a new member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Aside {
    /// The reason, as a text for operators.
    pub(crate) sign: String,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEntry {
    pub(crate) term: u64,
    pub(crate) body: Body,
}

/// The contents of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// Encoded [`Command`](super::Command)s, in order. Empty when a leader begins its term.
    Commands(Blob),
    /// An encoded change of the voters. Empty to leave the transition of joint consensus.
    Config(Blob),
}

/// Bytes that are copied only when they are written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Blob(pub(crate) Bytes);

impl Serialize for Blob {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = <&[u8]>::deserialize(deserializer)?;
        Ok(Self(Bytes::copy_from_slice(bytes)))
    }
}

impl Config {
    /// Returns whether a group can have this configuration: every voter has a node, and no member
    /// has two roles.
    pub(crate) fn is_sound(&self) -> bool {
        let members = self.members();
        let known = members.iter().all(|id| self.nodes.contains_key(id));
        let apart = self.learners.is_disjoint(&self.voters)
            && self.learners.is_disjoint(&self.outgoing)
            && self.learners_next.is_subset(&self.outgoing)
            && self.learners_next.is_disjoint(&self.voters)
            && self.learners_next.is_disjoint(&self.learners);
        !self.voters.is_empty() && known && apart && !members.contains(&0)
    }

    /// Returns all voters and learners, including those of an unfinished change.
    pub(crate) fn members(&self) -> BTreeSet<VoterId> {
        let parts = [
            &self.voters,
            &self.outgoing,
            &self.learners,
            &self.learners_next,
        ];
        parts.into_iter().flatten().copied().collect()
    }
}

/// The records of the group cannot be used.
///
/// This node does not take part in the group; the rest of the node continues.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenGroup {
    /// A record is damaged or missing. It is not skipped, because it may contain a promise of this
    /// voter.
    #[error(
        "this node's state of the strong group is damaged ({0}): run `meshwork leave` here, and join again with an empty folder. The other voters replace this one"
    )]
    Damaged(String),
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] ReadStore),
}

const RECORD_VERSION: u8 = 1;

pub(crate) const HEAD: &[u8] = b"g";
pub(crate) const HARD: &[u8] = b"h";
pub(crate) const CONFIG: &[u8] = b"c";
pub(crate) const BASE: &[u8] = b"b";
pub(crate) const SNAPSHOT: &[u8] = b"s";
pub(crate) const ENTRIES: &[u8] = b"e";
pub(crate) const PARTS: &[u8] = b"p";
pub(crate) const CHECKSUM: &[u8] = b"d";
pub(crate) const REQUIRED: &[u8] = b"w";
pub(crate) const FORK: &[u8] = b"x";

/// The key of the [`Roster`](super::message::Roster). No promise of a voter depends on this record.
pub(crate) const ROSTER: &[u8] = b"r";

/// The key of the record that names the node that may form the group. Only the founder has it.
pub(crate) const FORMED_BY: &[u8] = b"f";

/// The key of the mark that sets all other records of the group aside.
pub(crate) const ASIDE: &[u8] = b"a";

/// The prefix of the records of groups that were continued without them. They are never deleted.
pub(crate) const KEPT: &[u8] = b"k";

/// The key of the time of the last write, in milliseconds since 1970.
pub(crate) const WRITTEN: &[u8] = b"t";

/// The key of the test write that shows whether the disk accepts writes again.
pub(crate) const OPENS: &[u8] = b"o";

/// A placeholder in the record [`FORMED_BY`]: a node was permitted to form the group, but its id is
/// unknown.
const SOMEBODY: NodeId = NodeId::from_bytes([0; 32]);

/// Sets the records of the group aside if a store was copied or restored, because they may lack
/// promises of its voter.
///
/// The voter then no longer votes, and the records stay where they are.
///
/// Write the batch together with the new replica id of the store. Only the run that detects the
/// copy knows about it, and this run may be killed before its next write.
///
/// # Errors
/// The same as [`Store::get`].
pub fn set_group_aside(store: &dyn Store, batch: &mut Batch, sign: &str) -> Result<(), ReadStore> {
    let held = match store.get(Space::Strong, HEAD) {
        Ok(head) => head.is_some(),
        Err(ReadStore::Damaged { .. }) => true,
        Err(error) => return Err(error),
    };
    if held {
        let sign = sign.to_owned();
        batch.put(Space::Strong, ASIDE, encode(&Aside { sign }));
    }
    settle_who_forms(store, batch);
    Ok(())
}

/// Prevents a copied founder from permitting a node to form the group, because the original may
/// have permitted another one since.
fn settle_who_forms(store: &dyn Store, batch: &mut Batch) {
    if !matches!(store.get(Space::Strong, FORMED_BY), Ok(Some(_))) {
        batch.put(Space::Strong, FORMED_BY, encode(&SOMEBODY));
    }
}

/// Deletes all records of the group in this store. This is allowed if an operator has given the
/// group up, or if the group has added this node as a new member and therefore has everything in
/// these records.
///
/// # Errors
/// The same as [`Store::get`].
pub(crate) fn forget_group(store: &dyn Store, batch: &mut Batch) -> Result<(), ReadStore> {
    each_record(store, |key, _| batch.delete(Space::Strong, key))?;
    settle_who_forms(store, batch);
    Ok(())
}

/// Copies all records of a group to keys that are never deleted. The returned batches can be stored
/// separately.
///
/// # Errors
/// The same as [`Store::get`].
pub(crate) fn keep_group(
    store: &dyn Store,
    group: Option<GroupId>,
) -> Result<Vec<Batch>, ReadStore> {
    let GroupId(group) = group.unwrap_or(GroupId([0; 16]));
    let (mut batches, mut batch, mut bytes) = (Vec::new(), Batch::default(), 0);
    each_record(store, |key, value| {
        // A damaged record is lost already.
        if let Some(value) = value.filter(|_| key != ASIDE && key != OPENS) {
            bytes += value.len();
            batch.put(Space::Strong, [KEPT, &group, key].concat(), value);
        }
        if bytes >= KEPT_BATCH_BYTES {
            batches.push(core::mem::take(&mut batch));
            bytes = 0;
        }
    })?;
    batches.push(batch);
    Ok(batches)
}

/// Calls `show` for each record of this store's group, with its value unless the record is damaged.
fn each_record(
    store: &dyn Store,
    mut show: impl FnMut(&[u8], Option<Vec<u8>>),
) -> Result<(), ReadStore> {
    let mut after: Option<Vec<u8>> = None;
    loop {
        // The records are read one by one, because a damaged record makes its whole page
        // unreadable.
        let (key, value) = match store.scan(Space::Strong, &[], after.as_deref(), 1) {
            Ok(page) => match page.into_iter().next() {
                Some((key, value)) => (key, Some(value)),
                None => return Ok(()),
            },
            Err(ReadStore::Damaged { key, .. }) => (key, None),
            Err(error) => return Err(error),
        };
        if key.starts_with(KEPT) {
            after = Some(BEHIND_KEPT.to_vec());
            continue;
        }
        if key != ROSTER && key != FORMED_BY {
            show(&key, value);
        }
        after = Some(key);
    }
}

/// A key after all those that begin with [`KEPT`]. No record has this key.
const BEHIND_KEPT: &[u8] = b"l";

/// Approximate size of a batch with preserved records, in bytes.
const KEPT_BATCH_BYTES: usize = 4 << 20;

pub(crate) fn entry_key(index: u64) -> Vec<u8> {
    [ENTRIES, &index.to_be_bytes()].concat()
}

pub(crate) fn part_key(snapshot: u64, part: u32) -> Vec<u8> {
    [PARTS, &snapshot.to_be_bytes(), &part.to_be_bytes()].concat()
}

pub(crate) fn encode<T: Serialize>(record: &T) -> Vec<u8> {
    postcard::serialize_with_flavor(record, vec![RECORD_VERSION])
        .expect("encoding into a growing vector cannot fail")
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let body = bytes.strip_prefix(&[RECORD_VERSION])?;
    let (record, rest) = postcard::take_from_bytes(body).ok()?;
    rest.is_empty().then_some(record)
}

/// Reads a record that exists at most once.
pub(crate) fn read<T: DeserializeOwned>(
    store: &dyn Store,
    key: &[u8],
) -> Result<Option<T>, OpenGroup> {
    let Some(bytes) = get(store, key)? else {
        return Ok(None);
    };
    let record = decode(&bytes);
    record.map(Some).ok_or_else(|| damaged(key))
}

/// Reads a record that every store with a group contains.
pub(crate) fn required<T: DeserializeOwned>(store: &dyn Store, key: &[u8]) -> Result<T, OpenGroup> {
    read(store, key)?.ok_or_else(|| damaged(key))
}

pub(crate) fn get(store: &dyn Store, key: &[u8]) -> Result<Option<Vec<u8>>, OpenGroup> {
    store.get(Space::Strong, key).map_err(unreadable)
}

pub(crate) fn unreadable(error: ReadStore) -> OpenGroup {
    if let ReadStore::Damaged { key, .. } = &error {
        return damaged(key);
    }
    OpenGroup::Store(error)
}

pub(crate) fn damaged(key: &[u8]) -> OpenGroup {
    OpenGroup::Damaged(format!("record {}", key.escape_ascii()))
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    strong_records,
    RECORD_VERSION,
    [
        Head,
        Hard,
        Base,
        Config,
        SnapshotHead,
        Aside,
        LogEntry,
        crate::command::Command
    ]
);
