//! A superseded state, and the keys of its records.

use core::cmp::Ordering;

use meshwork_crdt::Object;
use meshwork_dht::Position;
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::quota::weight::content_bytes;
use crate::records::{self, meta};
use crate::storage::next_kept::NextKept;

/// The record of a superseded state.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PastRecord {
    /// Whether the key was deleted. Otherwise, it was overwritten or edited.
    pub(super) deleted: bool,
    /// When the state would have expired, in milliseconds since 1970.
    pub(super) expires_ms: Option<u64>,
    /// The length of the encoded object in bytes.
    pub(super) bytes: u32,
    /// The encoded object. An object that is longer than `SHORT_BYTES` has a record of its own
    /// instead, or an outline.
    #[serde(with = "serde_bytes")]
    pub(super) object: Vec<u8>,
    /// The encoded outline, if any. It follows the record, where earlier releases ignore it.
    #[serde(skip)]
    pub(super) outline: Vec<u8>,
    /// The size of the contents of its files. It is stored behind its entry under `aged/`.
    #[serde(skip)]
    pub(super) content_bytes: u64,
}

impl PastRecord {
    pub(super) fn of(state: &Object) -> Self {
        Self {
            content_bytes: content_bytes(state),
            ..Self::new(state.encode(), state.expires_ms())
        }
    }

    pub(super) fn new(object: Vec<u8>, expires_ms: Option<u64>) -> Self {
        Self {
            deleted: false,
            expires_ms,
            bytes: u32::try_from(object.len()).unwrap_or(u32::MAX),
            object,
            outline: Vec::new(),
            content_bytes: 0,
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (past, outline) = records::decode_first(bytes).ok()?;
        let outline = outline.to_vec();
        Some(Self { outline, ..past })
    }

    /// The disk space that the state takes.
    pub(super) fn weigh(&self, key: &Key) -> u32 {
        let stored = match self.outline.len() {
            0 => self.bytes as usize,
            bytes => bytes,
        };
        weigh(key.name(), stored)
    }

    /// Whether the log takes the state. A deleted or long state, and a long file, have records of
    /// their own.
    pub(super) const fn suits_log(&self) -> bool {
        self.bytes as usize <= LOGGED_BYTES_MAX && self.content_bytes == 0 && !self.deleted
    }

    /// Records that this is the last kept state of a counter or collection.
    pub(super) fn note_in(&self, next: &mut NextKept) {
        next.is_outlined = !self.outline.is_empty();
        next.note_kept_deadline(self.expires_ms);
    }
}

/// The place of a superseded state in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct At {
    pub(super) position: Position,
    /// When the state was superseded, in milliseconds since 1970.
    pub(super) until_ms: u64,
    /// The first bytes of the digest of its version.
    pub(super) id: u64,
}

/// The longest object in the log. Beside a longer object, records of its own cost little.
const LOGGED_BYTES_MAX: usize = 4 << 10;

/// Disk space that a state takes in addition to its object and twice its name.
const RECORD_BYTES: usize = 200;

impl At {
    /// The key of the state's record. The states of one key lie together, the latest first.
    pub(super) fn past_key(&self) -> Vec<u8> {
        self.key_within(meta::PAST)
    }

    /// The key of the separate record with a long object.
    pub(super) fn object_key(&self) -> Vec<u8> {
        self.key_within(meta::PAST_OBJECT)
    }

    fn key_within(&self, begin: &[u8]) -> Vec<u8> {
        let until = (!self.until_ms).to_be_bytes();
        let position = self.position.as_bytes();
        [begin, position, &until, &self.id.to_be_bytes()].concat()
    }

    pub(super) fn parse_past(record: &[u8]) -> Option<Self> {
        let (position, rest) = record.strip_prefix(meta::PAST)?.split_first_chunk()?;
        let (until, id) = rest.split_first_chunk()?;
        Some(Self {
            position: Position::from_bytes(*position),
            until_ms: !u64::from_be_bytes(*until),
            id: u64::from_be_bytes(id.try_into().ok()?),
        })
    }

    /// The key of the state's entry in the order of collection. Overwritten states are collected
    /// before deleted ones, and within each group the oldest first.
    pub(super) fn aged_key(&self, class: u8) -> Vec<u8> {
        let (until, id) = (self.until_ms.to_be_bytes(), self.id.to_be_bytes());
        let position = self.position.as_bytes();
        [meta::AGED, &[class], &until, position, &id].concat()
    }

    pub(super) fn parse_aged(record: &[u8]) -> Option<(Self, bool)> {
        let (deleted, rest) = record.strip_prefix(meta::AGED)?.split_first()?;
        let (until, rest) = rest.split_first_chunk()?;
        let (position, id) = rest.split_first_chunk()?;
        let at = Self {
            position: Position::from_bytes(*position),
            until_ms: u64::from_be_bytes(*until),
            id: u64::from_be_bytes(id.try_into().ok()?),
        };
        Some((at, *deleted != 0))
    }
}

/// The order of [`At::past_key`].
impl Ord for At {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.position, other.until_ms, self.id).cmp(&(other.position, self.until_ms, other.id))
    }
}

impl PartialOrd for At {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The size with which a state of so many `stored` bytes counts towards limits and quotas.
pub(super) fn weigh(name: &[u8], stored: usize) -> u32 {
    u32::try_from(stored + 2 * name.len() + RECORD_BYTES).unwrap_or(u32::MAX)
}
