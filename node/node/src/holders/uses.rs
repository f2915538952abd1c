//! Ranks contents by how often and how recently they were used.
//!
//! The method is LRFU (Lee and others, 2001): each use adds one to a score, which halves in a fixed
//! time. All scores decay alike, so a [`UseRank`] stores the time at which a score will equal one use.
//! Their order then never changes between uses, and an ordered set finds the least in O(log n).
//!
//! Where we differ, and why:
//!
//! * The time is a counter of this node, so a wrong clock leaves no trace.
//! * Repeated uses also advance that time. A new favourite thus replaces an old one on a busy node,
//!   while a scan, which uses each content once, ages nothing.
//! * The ranks of evicted contents stay for a while, as in ARC. A content could otherwise never get
//!   its second use in a cache that is full of favourites.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use meshwork_store::content::ContentId;
use serde::{Deserialize, Serialize};

/// The worth of a content for the cache. The default is that of a content without a known use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct UseRank(u64);

/// The first bytes of a content's hash. They tell contents apart in a fifth of the memory.
pub(super) type ShortHash = u64;

/// The time of the ranks, and the ranks of contents that are not on this node.
#[derive(Debug)]
pub(super) struct UseHistory {
    /// The rank of a content that is used for the first time now.
    now: UseRank,
    /// Each rank with the number of its place in `arrivals`.
    absent: BTreeMap<ShortHash, (UseRank, u64)>,
    arrivals: VecDeque<(ShortHash, u64)>,
    last_number: u64,
}

/// The time in which a score halves: a week, in milliseconds.
const HALF_LIFE: u64 = 7 * 24 * 3_600 * 1_000;
/// The greatest score is 2^8, so that a former favourite leaves within two months.
const LEAD_MAX: u64 = 8 * HALF_LIFE;
/// Repeated uses of this many times the size of the cache halve all scores, too.
const CACHES_PER_HALF_LIFE: u64 = 8;
/// The number of remembered absent contents for each cached one, and its limits.
const ABSENT_FACTOR: usize = 4;
const ABSENT_MIN: usize = 1 << 10;
const ABSENT_MAX: usize = 1 << 18;

impl Default for UseHistory {
    fn default() -> Self {
        Self {
            now: UseRank(LEAD_MAX),
            absent: BTreeMap::new(),
            arrivals: VecDeque::new(),
            last_number: 0,
        }
    }
}

impl UseHistory {
    pub(super) const fn now(&self) -> UseRank {
        self.now
    }

    /// Continues with the time of an earlier run.
    pub(super) fn resume(&mut self, earlier: UseRank) {
        // A damaged note must not make the time overflow.
        self.now = self.now.max(earlier.min(UseRank(u64::MAX / 2)));
    }

    pub(super) fn advance(&mut self, elapsed: Duration) {
        self.now.0 += u64::try_from(elapsed.as_millis()).unwrap_or(HALF_LIFE);
    }

    /// The rank of a content that a mirror or a repair has brought. It counts as half a use.
    pub(super) const fn unused(&self) -> UseRank {
        UseRank(self.now.0 - HALF_LIFE)
    }

    /// Returns the rank of a content after a write. A write is a first use, but never a further one.
    pub(super) fn after_write(&mut self, before: UseRank) -> UseRank {
        self.now.0 += 1;
        before.max(self.now)
    }

    /// Returns the rank of a content of `bytes` after a read, in a cache of `cache_bytes`.
    pub(super) fn after_read(&mut self, before: UseRank, bytes: u64, cache_bytes: u64) -> UseRank {
        // The step orders contents that are used within the same millisecond.
        self.now.0 += 1;

        let was_used_twice = before.0 > self.now.0 + HALF_LIFE / 2;
        if was_used_twice {
            let share = u128::from(bytes.min(cache_bytes)) * u128::from(HALF_LIFE)
                / (u128::from(cache_bytes.max(1)) * u128::from(CACHES_PER_HALF_LIFE));
            self.now.0 += u64::try_from(share).unwrap_or_default();
        }

        // The sum of two scores leads the greater one by up to a half-life, if both are equal.
        let lead = decayed(HALF_LIFE, before.0.abs_diff(self.now.0));
        let sum = before.max(self.now).0.saturating_add(lead);
        UseRank(sum.min(self.now.0 + LEAD_MAX))
    }

    /// Remembers the rank of an absent content, on a node with this number of cached contents.
    pub(super) fn remember(&mut self, id: ContentId, rank: UseRank, cached: usize) {
        self.last_number += 1;
        self.absent.insert(short_hash(id), (rank, self.last_number));
        self.arrivals.push_back((short_hash(id), self.last_number));

        let limit = (ABSENT_FACTOR * cached).clamp(ABSENT_MIN, ABSENT_MAX);
        while self.arrivals.len() > limit
            && let Some((hash, number)) = self.arrivals.pop_front()
        {
            let is_latest = self.absent.get(&hash).is_some_and(|it| it.1 == number);
            if is_latest {
                self.absent.remove(&hash);
            }
        }
    }

    /// Takes the rank of an absent content.
    pub(super) fn recall(&mut self, id: ContentId) -> Option<UseRank> {
        self.absent.remove(&short_hash(id)).map(|it| it.0)
    }
}

pub(super) fn short_hash(id: ContentId) -> ShortHash {
    let first = id.root.first_chunk().expect("a hash has 32 bytes");
    ShortHash::from_be_bytes(*first)
}

/// Halves a value for each half-life in `elapsed`, and interpolates between these steps. Integers keep
/// the simulator's runs equal on all machines.
fn decayed(value: u64, elapsed: u64) -> u64 {
    let halvings = u32::try_from(elapsed / HALF_LIFE).unwrap_or(u32::MAX);
    let halved = value.checked_shr(halvings).unwrap_or(0);
    halved - halved * (elapsed % HALF_LIFE) / (2 * HALF_LIFE)
}
