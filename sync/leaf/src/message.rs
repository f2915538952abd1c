//! The messages between a leaf and a member. The order of fields and variants is the format.
//!
//! A leaf has at most one request open. A member also sends updates by itself.

use meshwork_crdt::{CausalContext, Object, Value};
use meshwork_sync::{Grant, Key};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::copies::UploadTags;
use crate::summary::{Summary, version_id};

pub const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// Maximum size of the part of an object that a leaf lacks.
pub const OBJECT_BYTES_MAX: usize = 1 << 20;
pub const CHANGE_BYTES_MAX: usize = 256 << 10;
/// Maximum number of changes in an upload.
pub const CHANGES_MAX: usize = 256;
/// Maximum number of keys in one [`ToMember::Want`].
pub const WANTS_MAX: usize = 64;
/// Maximum number of keys that a member sends to a leaf.
pub const KEYS_MAX: usize = 200_000;
/// A larger object is only announced, so that the leaf can ask for a delta.
const INLINE_BYTES_MAX: usize = 1_024;

/// The length of the first summary in a comparison.
pub const FIRST_SYMBOLS: u32 = 8;

/// The first message of a leaf.
#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "it holds a secret")]
pub struct Hello {
    pub ticket: [u8; 16],
    pub secret: [u8; 32],
    pub release: String,
    /// The name that the application has given its device, or an empty text.
    pub name: String,
    pub waiting: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToMember {
    Upload(Upload),
    Compare(Summary),
    /// Asks for the changes of keys since these versions.
    Want(Vec<(Key, CausalContext)>),
    /// Compares by the changes since a [`ToLeaf::Position`], if the member still knows them.
    Resume(Vec<u8>),
}

/// The next changes of a queue, in their order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    pub writer: u64,
    /// Whether another copy of the store may have used this writer, which must then not continue.
    pub is_doubted: bool,
    /// The number of changes that no member has, including those in this upload.
    pub waiting: u64,
    pub changes: Vec<SentChange>,
    /// Release 0.2.0 sends none.
    #[serde(deserialize_with = "appended")]
    pub tags: Option<UploadTags>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentChange {
    pub key: Key,
    /// It is empty if the change was rolled back, and only its dots are recorded.
    pub delta: ByteBuf,
    /// The run of the leaf's program that made the change.
    pub run: u64,
    /// The counters of its first and last dot.
    pub first: u64,
    pub last: u64,
    /// The time of the change. Elements of lists may inherit a later one.
    pub wall_ms: u64,
    /// Whether a member has answered it with [`Outcome::Held`], or with an obstacle.
    pub is_held: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ToLeaf {
    /// The answer to [`Hello`]. It is repeated when the grants or the addresses change, and when
    /// there is room for a blocked change.
    Welcome(Welcome),
    /// The last message of a connection.
    Denied(Denial),
    /// The outcomes of the first changes of an upload.
    Outcomes(Vec<Outcome>),
    Updates(Vec<Update>),
    /// Asks for a summary with this number of symbols.
    MoreSymbols(u32),
    /// Ends a comparison, after the updates for the versions that the leaf lacked.
    Compared {
        /// The versions that only the leaf has.
        unknown: Vec<u64>,
        is_complete: bool,
    },
    /// The answers for the first keys of a [`ToMember::Want`].
    Fetched(Vec<Fetched>),
    /// Updates were skipped, so the leaf has to compare again.
    Lapsed,
    Heartbeat {
        has_majority: bool,
    },
    /// The member has reported all changes up to this place in its order. Only browsers get it.
    Position(Vec<u8>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    pub grants: Vec<Grant>,
    /// The addresses of members that serve leaves.
    pub addresses: Vec<String>,
    pub wall_ms: u64,
    pub has_majority: bool,
}

/// The present version of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    pub key: Key,
    /// The result of [`version_id`].
    pub id: Option<u64>,
    /// The whole object, if it is small.
    pub object: Option<ByteBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fetched {
    Delta(Object),
    /// The state of the mesh, which replaces the leaf's copy.
    Whole(Object),
    TooLarge,
    Unavailable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// A majority of the replicas has the change.
    Saved,
    /// The member has the change, but reaches no majority. The leaf keeps it, too.
    Held,
    Refused(Refusal),
    /// The leaf has used up its rate or its quota.
    Later {
        wait_ms: u64,
    },
    /// Another copy of the store has used these dots. The change has not taken effect.
    Forked,
    /// Another copy has used these dots, possibly for the same change.
    Ambiguous,
    /// Another copy is in use at the same time, so this one has to become a new leaf.
    Cloned,
}

/// The reason why a change was rolled back, or [has to wait](Self::is_obstacle).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    #[error("this leaf may no longer write the key")]
    NotAllowed,
    #[error("the change or its key would be too large")]
    TooLarge,
    #[error("the change does not fit the value or the namespace of its key")]
    Invalid,
    #[error("the change replaces a write that the mesh does not have")]
    UnknownWrite,
    #[error(
        "the change depends on a refused change: an earlier one of its key, or one of its transaction"
    )]
    EarlierRefused,
    #[error(
        "the change was found in a restored or cloned store, and its original may have sent it"
    )]
    CopiedStore,
    #[error("the quota of bytes is used up: delete some data, or ask for a larger quota")]
    ByteQuota,
    #[error("the quota of keys is used up: delete some, or ask for a larger quota")]
    KeyQuota,
    #[error("the quota of projects is used up: delete some, or ask for a larger quota")]
    ProjectQuota,
    #[error("the change breaks a rule of the schema for its key")]
    Schema,
    #[error(
        "the key has expired meanwhile, and its value cannot be restored: retry the change on the new value"
    )]
    Expired,
    #[error("the disk of the server is full: delete some data, or ask its operator for room")]
    DiskFull,
}

impl Refusal {
    /// Whether the mesh only lacks room for the change, which therefore waits.
    #[must_use]
    pub const fn is_obstacle(self) -> bool {
        matches!(
            self,
            Self::ByteQuota | Self::KeyQuota | Self::ProjectQuota | Self::DiskFull
        )
    }
}

/// The reason why a member does not serve a leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Denial {
    #[error("the member cannot serve this leaf now")]
    Unavailable,
    #[error("the member does not know the ticket: open the leaf with a new one")]
    UnknownTicket,
    #[error("the ticket has expired: open the leaf with a new one")]
    TicketExpired,
    #[error("the ticket is used up: open the leaf with a new one")]
    TicketUsedUp,
    #[error("the ticket was revoked: open the leaf with a new one")]
    TicketRevoked,
    #[error(
        "this leaf was revoked: to return, it needs a valid ticket and another device name or folder"
    )]
    Revoked,
    #[error("a timestamp is ahead of the member's clock")]
    ClockAhead,
    #[error("the member cannot read a message of this leaf")]
    Malformed,
    #[error("the disk of the member is full")]
    DiskFull,
    #[error("another leaf has this name: choose another one, or run `meshwork leaves replace`")]
    NameTaken,
    #[error("the ticket needs a name: open the leaf with the name of its device")]
    NoName,
    #[error("a new name needs an administrator that reaches a majority, or `meshwork leaves set`")]
    NameUnconfirmed,
}

impl Update {
    pub fn new(key: Key, object: &Object) -> Self {
        let bytes = encode_short(object, INLINE_BYTES_MAX);
        Self {
            id: version_id(&key, object),
            key,
            object: bytes.map(ByteBuf::from),
        }
    }
}

/// Encodes an object unless it exceeds a size. The elements of a long collection are not visited.
pub fn encode_short(object: &Object, bytes_max: usize) -> Option<Vec<u8>> {
    let may_fit = !object.values().any(|it| has_more_elements(it, bytes_max));
    may_fit
        .then(|| object.encode())
        .filter(|it| it.len() <= bytes_max)
}

fn has_more_elements(value: &Value, count: usize) -> bool {
    if let Value::Map(map) = value {
        return map.len() > count || map.fields().any(|it| has_more_elements(it.2, count));
    }
    matches!(value, Value::Sequence(it) if it.len() > count)
        || matches!(value, Value::Set(it) if it.len() > count)
}

pub fn encode(value: &impl Serialize) -> Vec<u8> {
    // This fails only for sequences of unknown length, which no message or record has.
    postcard::to_vec(value).unwrap_or_default()
}

/// Decodes a message or a record. Further bytes are fields of a later release.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes).ok()
}

/// Decodes a field at the end of a message or a record, which earlier releases omit.
pub fn appended<'de, D: serde::Deserializer<'de>, T: Default + Deserialize<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(from).unwrap_or_default())
}
