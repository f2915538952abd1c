//! The snapshots of a projection: its states after some of the entries.
//!
//! Each snapshot has a checksum of the ids since the previous one. Any node can thus check a
//! snapshot against a listing, without the values and without a cursor of the node that took it.
//!
//! A snapshot cannot be checked or computed again after one of its entries has expired. It becomes
//! the *base* before that, and entries with smaller ids are ignored from then on. The entries of a
//! snapshot span a quarter of their lifetime at most, and it becomes the base after three quarters,
//! so the base contains no entry of the last half of a lifetime.

use meshwork_sync::EntryId;
use serde::{Deserialize, Serialize};

use super::entry::LogEntry;
use crate::planted::{NodeBug, planted};

/// The snapshots of a projection, as they are stored in one key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Snapshots<S> {
    /// The last id in the base. `None` if the base is the initial state.
    base_upto: Option<EntryId>,
    base: S,
    /// In the order of their ids. The last one is the present state.
    later: Vec<StateSnapshot<S>>,
    /// When the state last had all entries, in milliseconds since 1970.
    #[serde(default)]
    pub(super) caught_up_ms: Option<u64>,
    /// The lifetime of the last entry.
    #[serde(default)]
    lifetime_ms: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct StateSnapshot<S> {
    /// The last id in the state.
    upto: EntryId,
    /// The entries since the previous snapshot.
    #[serde(flatten)]
    tally: EntryTally,
    /// An entry with a later time belongs to the next snapshot, in milliseconds since 1970.
    closes_ms: Option<u64>,
    /// When the snapshot becomes the base.
    settles_ms: Option<u64>,
    state: S,
}

/// The number of some entries, and a checksum of their ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EntryTally {
    entries: u64,
    checksum: u64,
}

/// The range of ids between two snapshots, and the entries that the later one has in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SnapshotRange {
    pub(super) after: Option<EntryId>,
    pub(super) upto: EntryId,
    pub(super) tally: EntryTally,
}

/// The number of entries after which a snapshot is taken. Simulations take them sooner.
const SNAPSHOT_EVERY: u64 = 256;
/// The number of snapshots beside the base. Each is a copy of the state.
const SNAPSHOTS_MAX: usize = 8;

impl EntryTally {
    pub(super) fn add(&mut self, id: EntryId) {
        let hash = xxhash_rust::xxh3::xxh3_64(id.to_string().as_bytes());
        self.join(Self {
            entries: 1,
            checksum: hash,
        });
    }

    const fn join(&mut self, other: Self) {
        self.entries = self.entries.wrapping_add(other.entries);
        self.checksum = self.checksum.wrapping_add(other.checksum);
    }
}

impl<S: Clone> Snapshots<S> {
    pub(super) const fn new(initial: S) -> Self {
        Self {
            base_upto: None,
            base: initial,
            later: Vec::new(),
            caught_up_ms: None,
            lifetime_ms: None,
        }
    }

    pub(super) fn state(&self) -> &S {
        self.later.last().map_or(&self.base, |last| &last.state)
    }

    /// Returns the last id in the present state.
    pub(super) fn upto(&self) -> Option<EntryId> {
        self.later.last().map(|last| last.upto).or(self.base_upto)
    }

    pub(super) const fn base_upto(&self) -> Option<EntryId> {
        self.base_upto
    }

    /// Whether an entry of this time has expired, if it has the lifetime of the last one.
    pub(super) fn has_expired(&self, at_ms: u64, day_ms: u64) -> bool {
        self.lifetime_ms
            .is_some_and(|it| day_ms.saturating_sub(at_ms) > it)
    }

    /// Applies a function for an entry, whose id must be greater than all in the state.
    pub(super) fn apply(&mut self, entry: &LogEntry, function: impl FnOnce(&mut S, &LogEntry)) {
        let is_test = cfg!(test) || crate::planted::is_simulated();
        let every = if is_test { 4 } else { SNAPSHOT_EVERY };
        let is_full = |last: &StateSnapshot<S>| last.tally.entries >= every;
        let last = self.later.last();
        if last.is_none_or(|last| is_full(last) || !last.admits(entry.id)) {
            self.thin_out();
            self.later.push(StateSnapshot {
                upto: entry.id,
                tally: EntryTally::default(),
                closes_ms: None,
                settles_ms: None,
                state: self.state().clone(),
            });
        }
        let last = self.later.last_mut().expect("there is one by now");
        function(&mut last.state, entry);
        last.upto = entry.id;
        last.tally.add(entry.id);
        self.lifetime_ms = entry
            .expires_ms
            .map(|it| it.saturating_sub(entry.id.at_ms()));
        if let Some(expires_ms) = entry.expires_ms {
            let at_ms = entry.id.at_ms();
            let quarter_ms = expires_ms.saturating_sub(at_ms) / 4;
            last.closes_ms = earlier(last.closes_ms, Some(at_ms + quarter_ms));
            last.settles_ms = earlier(last.settles_ms, Some(at_ms + 3 * quarter_ms));
        }
    }

    /// Drops a snapshot if there are too many. The gaps between the others grow with their age, so
    /// that the work after a late entry is in proportion to the entries that follow it.
    fn thin_out(&mut self) {
        if self.later.len() < SNAPSHOTS_MAX {
            return;
        }
        let mut following = 1;
        let pairs = self.later.iter().zip(self.later.iter().skip(1));
        let costs = pairs.enumerate().rev().filter_map(|(at, (first, next))| {
            let gap = first.tally.entries.saturating_add(next.tally.entries);
            let cost = gap.saturating_mul(SNAPSHOT_EVERY) / following;
            following = following.saturating_add(next.tally.entries);
            first.admits(next.upto).then_some((cost, at))
        });
        let Some((_, at)) = costs.min() else {
            return;
        };
        let first = self.later.remove(at);
        let next = self.later.get_mut(at).expect("the pair had two snapshots");
        next.tally.join(first.tally);
        next.closes_ms = earlier(first.closes_ms, next.closes_ms);
        next.settles_ms = earlier(first.settles_ms, next.settles_ms);
    }

    /// Makes the last snapshot with entries that expire soon the base.
    pub(super) fn settle(&mut self, day_ms: u64) {
        let is_due = |it: &StateSnapshot<S>| it.settles_ms.is_some_and(|at_ms| at_ms <= day_ms);
        let due = self.later.iter().rposition(is_due);
        let due = due.filter(|_| !planted(NodeBug::ExpiredEntriesLost));
        if let Some(base) = due.and_then(|at| self.later.drain(..=at).next_back()) {
            (self.base_upto, self.base) = (Some(base.upto), base.state);
        }
    }

    /// Returns the ranges of all snapshots after the base.
    pub(super) fn ranges(&self) -> Vec<SnapshotRange> {
        let mut after = self.base_upto;
        let ranges = self.later.iter().map(|snapshot| SnapshotRange {
            after: after.replace(snapshot.upto),
            upto: snapshot.upto,
            tally: snapshot.tally,
        });
        ranges.collect()
    }

    /// Goes back to the state before a range.
    pub(super) fn rewind(&mut self, range: &SnapshotRange) {
        self.later.retain(|snapshot| snapshot.upto < range.upto);
    }
}

impl<S> StateSnapshot<S> {
    fn admits(&self, id: EntryId) -> bool {
        self.closes_ms.is_none_or(|at_ms| id.at_ms() <= at_ms)
    }
}

fn earlier(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{Hlc, ReplicaId};

    use super::*;

    /// Returns the snapshots of a count of entries, one for each millisecond.
    fn counted(entries: u64, lifetime_ms: Option<u64>) -> Snapshots<u64> {
        let mut snapshots = Snapshots::new(0);
        for at_ms in 1..=entries {
            let entry = LogEntry {
                id: EntryId::new(Hlc::new(at_ms, 0), ReplicaId::from_bytes([1; 8])),
                late: false,
                estimated: false,
                expires_ms: lifetime_ms.map(|lifetime_ms| at_ms + lifetime_ms),
                json: Box::default(),
            };
            snapshots.settle(at_ms);
            snapshots.apply(&entry, |count, _| *count += 1);
            assert!(snapshots.later.len() <= SNAPSHOTS_MAX);
        }
        snapshots
    }

    #[test]
    fn the_work_after_a_late_entry_follows_the_entries_behind_it() {
        let snapshots = counted(10_000, None);
        assert_eq!(*snapshots.state(), 10_000);
        for range in snapshots.ranges() {
            let mut rewound = snapshots.clone();
            rewound.rewind(&range);
            assert_eq!(*rewound.state(), range.after.map_or(0, EntryId::at_ms));
            let behind = 10_000 - range.upto.at_ms();
            assert!(range.tally.entries <= 16 * (behind + 1), "{range:?}");
        }
    }

    #[test]
    fn the_base_has_all_expired_entries_and_none_of_the_last_half_of_a_lifetime() {
        for entries in (1_000..3_000).step_by(37) {
            let snapshots = counted(entries, Some(800));
            assert_eq!(*snapshots.state(), entries);
            let base_ms = snapshots.base_upto().unwrap().at_ms();
            assert!((entries - 800..=entries - 400).contains(&base_ms));
            assert_eq!(snapshots.base, base_ms);
        }
    }
}
