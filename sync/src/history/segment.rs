//! The records of the [log](super::log): chunks of states, and the index of a segment.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::state::{At, PastRecord, weigh};
use crate::key::Key;
use crate::records::{self, meta};
use crate::storage::position_map::rank;

/// The index of a segment. It stays in memory, with eight bytes for each state.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Segment {
    /// The earliest and the latest time of its states, in milliseconds since 1970.
    pub(super) first_ms: u64,
    pub(super) last_ms: u64,
    pub(super) last_slot: u16,
    /// For each state, the last bits of its position, followed by the slot of its chunk.
    entries: Vec<u64>,
    /// The number of entries in the stored index.
    #[serde(skip)]
    pub(super) stored_len: usize,
    #[serde(skip)]
    is_unsorted: bool,
    /// The weight of its states. After a start, it is 0 until the walk has read a sealed segment.
    #[serde(skip)]
    pub(super) bytes: u64,
}

/// The number of a segment, and the slot of a record in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkId(pub(super) u64, pub(super) u16);

/// A state in a chunk, which consists of the version byte and its states.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LoggedState<'a> {
    namespace: &'a str,
    #[serde(with = "serde_bytes")]
    name: &'a [u8],
    pub(super) until_ms: u64,
    id: u64,
    expires_ms: Option<u64>,
    #[serde(with = "serde_bytes")]
    object: &'a [u8],
}

/// The index precedes the chunks, so that a start reads one record of a sealed segment.
pub(super) const INDEX_SLOT: u16 = 0;
const SLOT_BITS: u32 = 12;
const SLOT_MASK: u16 = (1 << SLOT_BITS) - 1;

/// The limits of a segment, which one step reads or deletes: its chunks, its weight, and its part
/// of the history.
const CHUNKS_MAX: u16 = 2_048;
const SEGMENT_BYTES_MAX: u64 = 4 << 20;
const SEGMENTS_MIN: u64 = 64;

impl Segment {
    pub(super) fn of(chunks: &BTreeMap<u16, Vec<u8>>) -> Self {
        let mut segment = Self::default();
        for (slot, chunk) in chunks {
            segment.last_slot = *slot;
            LoggedState::with_keys(chunk).for_each(|(key, it)| segment.add(&key, &it, *slot));
        }
        segment.sort();
        segment
    }

    pub(super) fn decode(record: &[u8]) -> Option<Self> {
        let mut segment: Self = records::decode(record).ok()?;
        segment.stored_len = segment.len();
        Some(segment)
    }

    pub(super) const fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_full(&self, history_bytes_max: u64) -> bool {
        let bytes_max = SEGMENT_BYTES_MAX.min(history_bytes_max / SEGMENTS_MIN);
        self.last_slot >= CHUNKS_MAX || self.bytes >= bytes_max
    }

    pub(super) fn add(&mut self, key: &Key, state: &LoggedState<'_>, slot: u16) {
        if self.entries.is_empty() || state.until_ms < self.first_ms {
            self.first_ms = state.until_ms;
        }
        self.last_ms = self.last_ms.max(state.until_ms);
        self.bytes += u64::from(state.weigh());
        self.entries.push(entry(key, slot));
        self.is_unsorted = true;
    }

    /// Removes the entries of a key in a chunk. Returns the part of `bytes` that was counted.
    pub(super) fn remove(&mut self, key: &Key, slot: u16, bytes: u64) -> u64 {
        let (removed, counted) = (entry(key, slot), bytes.min(self.bytes));
        self.entries.retain(|it| *it != removed);
        self.entries.shrink_to(2 * self.len());
        self.bytes -= counted;
        counted
    }

    pub(super) fn sort(&mut self) {
        self.entries.sort_unstable();
        self.entries.shrink_to_fit();
        self.is_unsorted = false;
    }

    /// The slots of the chunks with states of a key, in ascending order.
    pub(super) fn slots_of(&self, key: &Key) -> Vec<u16> {
        let first = entry(key, 0);
        let slot = |it: &u64| u16::try_from(it ^ first).ok().filter(|it| *it <= SLOT_MASK);
        let mut slots: Vec<u16> = if self.is_unsorted {
            self.entries.iter().filter_map(slot).collect()
        } else {
            // A binary search would miss the processor's cache at most of its steps.
            let (before, _) = self.entries.split_at(rank(first, self.len()));
            let start = before.iter().rposition(|it| *it < first).unwrap_or(0);
            let rest = self.entries.iter().skip(start);
            rest.skip_while(|it| **it < first).map_while(slot).collect()
        };
        slots.dedup();
        slots
    }
}

fn entry(key: &Key, slot: u16) -> u64 {
    let hash = *key
        .position()
        .as_bytes()
        .last_chunk()
        .expect("a position has 32 bytes");
    u64::from_be_bytes(hash) << SLOT_BITS | u64::from(slot)
}

pub(super) fn segment_prefix(number: u64) -> Vec<u8> {
    [meta::PAST_LOG, &number.to_be_bytes()].concat()
}

impl ChunkId {
    pub(super) fn key(self) -> Vec<u8> {
        [meta::PAST_LOG, &self.0.to_be_bytes(), &self.1.to_be_bytes()].concat()
    }

    pub(super) fn parse(record: &[u8]) -> Option<Self> {
        let (number, slot) = record.strip_prefix(meta::PAST_LOG)?.split_first_chunk()?;
        Some(Self(
            u64::from_be_bytes(*number),
            u16::from_be_bytes(slot.try_into().ok()?),
        ))
    }
}

impl<'a> LoggedState<'a> {
    /// Returns `None` for a state with records of its own.
    pub(super) fn new(key: &'a Key, at: At, past: &'a PastRecord) -> Option<Self> {
        past.suits_log().then(|| Self {
            namespace: key.namespace(),
            name: key.name(),
            until_ms: at.until_ms,
            id: at.id,
            expires_ms: past.expires_ms,
            object: &past.object,
        })
    }

    pub(super) fn weigh(&self) -> u32 {
        weigh(self.name, self.object.len())
    }

    pub(super) fn append_to(&self, chunk: &mut Vec<u8>) {
        let record = records::encode(self);
        chunk.extend_from_slice(record.split_at(usize::from(!chunk.is_empty())).1);
    }

    pub(super) fn all(chunk: &'a [u8]) -> impl Iterator<Item = Self> {
        let ((), mut rest) = records::decode_first(chunk).unwrap_or_default();
        core::iter::from_fn(move || {
            let state;
            (state, rest) = postcard::take_from_bytes(rest).ok()?;
            Some(state)
        })
    }

    pub(super) fn with_keys(chunk: &'a [u8]) -> impl Iterator<Item = (Key, Self)> {
        Self::all(chunk).filter_map(|it| Some((Key::new(it.namespace, it.name).ok()?, it)))
    }

    pub(super) fn of_key(chunk: &'a [u8], key: &Key) -> impl Iterator<Item = (At, PastRecord)> {
        let own =
            Self::all(chunk).filter(|it| it.name == key.name() && it.namespace == key.namespace());
        own.map(|it| {
            let at = At {
                position: key.position(),
                until_ms: it.until_ms,
                id: it.id,
            };
            (at, PastRecord::new(it.object.to_vec(), it.expires_ms))
        })
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    history_log,
    crate::records::RECORD_VERSION,
    [Segment, LoggedState<'_>]
);
