//! The messages between two meshes, which may run different releases.

use std::fmt::Display;

use flate2::Compression;
use meshwork_crdt::{Limits, Object, ReplicaId};
use meshwork_leaf::packing::{pack_batch, unpack_batch};
use meshwork_store::content::ContentId;
use meshwork_sync::{Item, Key, PartitionSet, Prefix};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use xxhash_rust::xxh3::xxh3_64;

use crate::access::authority::DeadlineClock;
use crate::backup::request::{decode, encode};

/// The way from a target to its source.
pub trait LinkLine: DeadlineClock {
    /// Returns the result of `answer_link` at one of the addresses of the source.
    fn ask(
        &self,
        address: usize,
        token: &str,
        request: &[u8],
    ) -> impl Future<Output = LinkResult<Vec<u8>>>;
}

/// A failure of a link, with the message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub enum LinkError {
    /// A later attempt may succeed.
    Unavailable(String),
    /// An operator has to act.
    Refused(String),
}

pub type LinkResult<T> = Result<T, LinkError>;

/// The size of the longest answer: a page and the largest object.
pub const LINK_ANSWER_BYTES_MAX: usize = 64 << 20;
const ITEMS_MAX: usize = 200_000;
pub(super) const CURSOR_BYTES_MAX: usize = 1 << 20;
const PLAIN: u8 = 0;
const PACKED: u8 = 1;

/// Tells meshes apart without revealing their keys.
pub(super) type MeshTag = [u8; 16];
/// The hash of a key with its version, or the XOR of several.
pub(super) type Fingerprint = [u8; 8];

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LinkRequest {
    pub(super) prefix: Prefix,
    pub(super) question: LinkQuestion,
    /// Whether all members of the target read bundles. Release 0.2.0 does not send this field.
    #[serde(deserialize_with = "meshwork_leaf_core::internals::appended")]
    pub(super) reads_bundles: bool,
}

/// A `cursor` is an encoded `ChangeCursor`, which only the source reads.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum LinkQuestion {
    /// The answer is empty.
    Check,
    /// The answer is [`LinkedChanges`], without the writes of the target's own `stores`.
    Changes {
        cursor: ByteBuf,
        stores: Vec<ReplicaId>,
        may_wait: bool,
    },
    /// The answer is [`BucketSums`].
    Sums {
        cursor: ByteBuf,
        partitions: PartitionSet,
    },
    /// The answer is [`LinkedStates`].
    States(WantedStates),
    /// The answer is the next bytes of a file, or none if they are unavailable.
    Content {
        file: Key,
        id: ContentId,
        offset: u64,
    },
    /// Reports that the target lacks the older parts of a renewed key. The answer is empty.
    LateRenewal(Key),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LinkedChanges {
    pub(super) items: LinkedItems,
    /// The partitions with changes that only a comparison finds.
    pub(super) skipped: PartitionSet,
    pub(super) cursor: ByteBuf,
    pub(super) has_more: bool,
    /// Whether a partition has no reachable replica.
    pub(super) is_partial: bool,
    /// Whether a replica is cut off from its majority.
    pub(super) is_stale: bool,
    pub(super) waited_ms: u64,
}

/// The fingerprints of some partitions, combined by position modulo the number of buckets.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct BucketSums {
    pub(super) partitions: PartitionSet,
    pub(super) sums: Vec<Fingerprint>,
}

/// Selects the objects in differing buckets that the target lacks.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct WantedStates {
    pub(super) cursor: ByteBuf,
    pub(super) partitions: PartitionSet,
    /// The last key of the previous page.
    pub(super) after: Option<Key>,
    pub(super) differs: Vec<bool>,
    pub(super) known: Vec<Fingerprint>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LinkedStates {
    pub(super) items: LinkedItems,
    pub(super) completed: PartitionSet,
}

/// Encoded items in a row, so that the target can count them while it decodes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct LinkedItems(#[serde(with = "serde_bytes")] Vec<u8>);

impl LinkedItems {
    pub(super) fn push(&mut self, item: &Item) {
        let added = postcard::serialize_with_flavor(item, std::mem::take(&mut self.0));
        self.0 = added.expect("encoding into a growing vector cannot fail");
    }

    pub(super) const fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Decodes all items, or none if one is damaged or outside the prefix.
    pub(super) fn decode(&self, prefix: &Prefix) -> LinkResult<Vec<(Key, Object)>> {
        let (mut rest, mut all, mut limits) = (self.0.as_slice(), Vec::new(), Limits::DEFAULT);
        // The merge refuses a key that is too long, and the link continues.
        limits.bytes_max = LINK_ANSWER_BYTES_MAX;
        while !rest.is_empty() {
            let next = postcard::take_from_bytes(rest)
                .ok()
                .filter(|_| all.len() < ITEMS_MAX);
            let (Item { key, object }, behind) = next.ok_or_else(LinkError::garbage)?;
            if key.check().is_err() || !prefix.covers(&key) {
                return Err(LinkError::Refused(format!(
                    "the source has sent a key outside {prefix}: check its address"
                )));
            }
            all.push((
                key,
                Object::decode(&object, &limits)
                    .ok()
                    .ok_or_else(LinkError::garbage)?,
            ));
            rest = behind;
        }
        Ok(all)
    }
}

impl LinkError {
    pub fn garbage() -> Self {
        Self::Refused("the answer is damaged, or not from a Meshwork node: check that the address is that of `meshwork up --apps`".into())
    }

    pub(super) fn unavailable(error: impl Display) -> Self {
        Self::Unavailable(error.to_string())
    }

    pub(super) fn stopped() -> Self {
        Self::unavailable("the node has stopped")
    }
}

/// Compresses an encoded answer, and puts a checksum before it.
pub fn seal(plain: &[u8]) -> Vec<u8> {
    let packed = (plain.len() > 512)
        .then(|| pack_batch(plain, Compression::fast()))
        .flatten();
    let (form, body) = packed.as_deref().map_or((PLAIN, plain), |it| (PACKED, it));
    [&xxh3_64(plain).to_le_bytes()[..], &[form], body].concat()
}

/// Reverses [`seal`].
pub fn unseal(sealed: &[u8]) -> Option<Vec<u8>> {
    let (checksum, rest) = sealed.split_first_chunk()?;
    let plain = match rest {
        [PLAIN, body @ ..] => body.to_vec(),
        [PACKED, body @ ..] => unpack_batch(body, LINK_ANSWER_BYTES_MAX)?,
        _ => return None,
    };
    (xxh3_64(&plain).to_le_bytes() == *checksum).then_some(plain)
}

impl LinkRequest {
    /// Returns the answering mesh and its answer.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        line: &impl LinkLine,
        address: usize,
        token: &str,
    ) -> LinkResult<(MeshTag, T)> {
        let sealed = line.ask(address, token, &encode(self)).await?;
        unseal(&sealed)
            .and_then(|it| decode(&it))
            .ok_or_else(LinkError::garbage)
    }
}

pub(super) fn fingerprint(key: &Key, object: &Object) -> Fingerprint {
    let [a, b, c, d, e, f, g, h, ..] = *blake3::keyed_hash(&object.digest(), key.name()).as_bytes();
    [a, b, c, d, e, f, g, h]
}

pub(super) fn bucket_of(position: u64, buckets: usize) -> usize {
    usize::try_from(position % buckets.max(1) as u64).unwrap_or_default()
}

/// Adds a fingerprint to the sum of its bucket, or takes it out again.
pub(super) fn toggle(sums: &mut [Fingerprint], position: u64, print: Fingerprint) {
    if let Some(sum) = sums.get_mut(bucket_of(position, sums.len())) {
        *sum = (u64::from_le_bytes(*sum) ^ u64::from_le_bytes(print)).to_le_bytes();
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    linked_meshes,
    crate::backup::request::VERSION,
    [LinkRequest, LinkedChanges, BucketSums, LinkedStates]
);
