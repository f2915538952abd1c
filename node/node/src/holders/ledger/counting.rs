//! Brings the ledger into agreement with the disk, and carries it over a restart.
//!
//! A note on the disk lists the contents of both kinds. A content that it lacks counts as kept, because
//! the last run may have promised it. If that exceeds the room, such contents become cached ones first.
//!
//! The note also has the id of the store. A store that has lost a kept content gets a new one, because
//! the node cannot name the locations that have become wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use meshwork_store::content::{ContentId, ListedContent};
use serde::{Deserialize, Serialize};

use super::RoomLedger;
use crate::holders::cache::Eviction;
use crate::holders::uses::{ShortHash, UseRank, short_hash};

/// The cached contents with their ranks, and the kept ones, as a node stores them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CacheNote {
    listing: NotedListing,
    store: Option<StoreIdentity>,
}

/// The id under which a node records its copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoreIdentity {
    pub(crate) id: u64,
    /// The replica id of the node's writes. It changes when the node has returned from a snapshot.
    pub(crate) writer: [u8; 8],
    /// Whether a sweep has recorded all copies under this id.
    pub(crate) is_recorded: bool,
}

/// The whole note in its first format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct NotedListing {
    now: UseRank,
    contents: Vec<NotedContent>,
    kept: BTreeSet<ShortHash>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct NotedContent {
    hash: ShortHash,
    rank: UseRank,
    is_mirrored: bool,
}

#[derive(Debug, Default)]
pub(super) struct CountState {
    /// The note of the last run, until the first count has ended.
    noted: BTreeMap<ShortHash, NotedContent>,
    noted_as_kept: BTreeSet<ShortHash>,
    /// The contents that the first count has taken for kept ones without a note, until the second.
    unnoted: Vec<ContentId>,
    has_counted: bool,
    /// The contents that have come or gone during the present count. Its listings may be older.
    changed: Option<BTreeSet<ShortHash>>,
    pub(super) is_note_outdated: bool,
    store: Option<StoreIdentity>,
}

const FIRST_NOTE_VERSION: u8 = 1;
const NOTE_VERSION: u8 = 2;

impl CacheNote {
    pub fn encode(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![NOTE_VERSION]).unwrap_or_default()
    }

    /// Decodes a note. A damaged one is empty.
    pub fn decode(bytes: &[u8]) -> Self {
        match bytes {
            [NOTE_VERSION, body @ ..] => postcard::from_bytes(body).unwrap_or_default(),
            [FIRST_NOTE_VERSION, body @ ..] => Self {
                listing: postcard::from_bytes(body).unwrap_or_default(),
                store: None,
            },
            _ => Self::default(),
        }
    }
}

impl CountState {
    pub(super) fn note_change(&mut self, id: ContentId) {
        self.is_note_outdated = true;
        if let Some(changed) = &mut self.changed {
            changed.insert(short_hash(id));
        }
    }

    fn has_changed(&self, hash: ShortHash) -> bool {
        self.changed.as_ref().is_some_and(|it| it.contains(&hash))
    }
}

impl RoomLedger {
    /// Continues with the note of the last run. Call this before the first count.
    pub fn restore(&mut self, note: CacheNote) {
        self.count.store = note.store;
        let note = note.listing;
        self.uses.resume(note.now);
        self.count.noted = note.contents.into_iter().map(|it| (it.hash, it)).collect();
        self.count.noted_as_kept = note.kept;
    }

    /// Returns the identity of the store, or `None` if it needs a new one.
    pub(in crate::holders) const fn store(&self) -> Option<StoreIdentity> {
        self.count.store
    }

    pub(in crate::holders) const fn set_store(&mut self, store: StoreIdentity) {
        self.count.store = Some(store);
        self.count.is_note_outdated = true;
    }

    /// Returns the note to store, unless the last one is still right.
    pub fn take_note(&mut self) -> Option<CacheNote> {
        // A note would turn the presumed promises into certain ones.
        let is_undecided = !self.count.unnoted.is_empty() && self.is_over_room();
        if is_undecided || !std::mem::take(&mut self.count.is_note_outdated) {
            return None;
        }

        let contents = self.cache.iter().map(|(id, it)| NotedContent {
            hash: short_hash(id),
            rank: it.rank,
            is_mirrored: it.eviction == Eviction::Mirrored,
        });
        let listing = NotedListing {
            now: self.uses.now(),
            contents: contents.collect(),
            kept: self.kept.keys().copied().collect(),
        };
        let store = self.count.store;
        Some(CacheNote { listing, store })
    }

    /// Notes that the disk is about to be listed.
    pub fn begin_count(&mut self) {
        self.count.changed = Some(BTreeSet::new());

        for id in std::mem::take(&mut self.count.unnoted) {
            if self.is_over_room() {
                self.demote(id);
            }
        }
    }

    /// Takes in the contents whose hashes begin with some bytes, each with its size on the disk.
    pub fn handle_counted(&mut self, folders: &RangeInclusive<u8>, found: &[(ListedContent, u64)]) {
        self.remove_missing(folders, found);

        for &(content, bytes) in found {
            let id = content.id;
            let hash = short_hash(id);
            if self.count.has_changed(hash) || self.is_taking(id) {
                self.count.noted_as_kept.remove(&hash);
                continue;
            }

            if self.kept.contains_key(&hash) {
                if self.count.has_counted && self.is_over_room() {
                    self.demote(id);
                }
            } else if let Some(cached) = self.cache.get(id) {
                if cached.bytes != bytes {
                    self.cache.update(id, |it| it.bytes = bytes);
                }
            } else {
                self.add_unknown(content, bytes);
            }
        }
    }

    fn add_unknown(&mut self, content: ListedContent, bytes: u64) {
        let id = content.id;
        if let Some(noted) = self.count.noted.remove(&short_hash(id)) {
            self.add_cached(id, bytes, noted.rank);
            if noted.is_mirrored {
                self.note_mirrored(id);
            }
        } else if content.is_whole && !self.count.has_counted {
            // An earlier run may have promised this copy.
            self.add_kept(id, UseRank::default());
            if !self.count.noted_as_kept.remove(&short_hash(id)) {
                self.count.is_note_outdated = true;
                self.count.unnoted.push(id);
            }
        } else {
            let rank = self.uses.recall(id).unwrap_or(self.uses.unused());
            self.count.is_note_outdated = true;
            self.add_cached(id, bytes, rank);
        }
    }

    /// Drops the contents that have left the disk without this ledger, for example by a user's hand.
    fn remove_missing(&mut self, folders: &RangeInclusive<u8>, found: &[(ListedContent, u64)]) {
        let present = BTreeSet::from_iter(found.iter().map(|it| short_hash(it.0.id)));
        let count = &self.count;
        let is_missing = |hash: ShortHash| !present.contains(&hash) && !count.has_changed(hash);

        let cached = self.cache.within(folders);
        for id in Vec::from_iter(cached.filter(|it| is_missing(short_hash(*it)))) {
            self.cache.remove(id);
        }

        let first = ShortHash::from(*folders.start()) << 56;
        let last = ShortHash::from(*folders.end()) << 56 | ShortHash::MAX >> 8;
        let missing = self.kept.extract_if(first..=last, |it, _| is_missing(*it));
        let missing_bytes: u64 = missing.map(|(_, it)| it.bytes).sum();
        if missing_bytes > 0 {
            self.kept_bytes -= missing_bytes;
            self.count.store = None;
            self.tidy_past();
        }
    }

    /// Notes that the whole disk was listed, this long after the previous count.
    pub fn end_count(&mut self, elapsed: Duration) {
        self.count.changed = None;
        self.count.noted.clear();
        if !std::mem::take(&mut self.count.noted_as_kept).is_empty() {
            self.count.store = None;
        }
        self.count.has_counted = true;

        self.uses.advance(elapsed);
        self.cache.reset(&[Eviction::Delayed, Eviction::Postponed]);
    }

    /// Whether the next count turns kept contents into cached ones, because the room has shrunk.
    ///
    /// The default room follows the free space. Half of the cache absorbs its changes, so that these
    /// move no contents.
    pub const fn is_over_room(&self) -> bool {
        let tolerance = self.limits.cache_bytes / 2;
        self.kept_bytes > self.limits.room_bytes.saturating_add(tolerance)
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(cache_notes, NOTE_VERSION, [CacheNote]);
