//! The keys that this node announces: the routers that have each record, and the next work.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{NodeId, Time};

use super::key::{RecordKey, XorDistance};
use super::output::LookupId;

#[derive(Debug, Default)]
pub(super) struct OwnRecords {
    records: BTreeMap<RecordKey, OwnRecord>,
    /// The records without an announcement in progress, by the time of their next one.
    waiting: BTreeSet<(Time, RecordKey)>,
}

#[derive(Debug)]
pub(super) struct OwnRecord {
    key: RecordKey,
    pub(super) phase: AnnouncePhase,
    pub(super) republish_at: Time,
    pub(super) repair_at: Option<Time>,
    /// Announcements in a row that have left the record with too few routers.
    pub(super) failures: u32,
    /// The `k` nearest routers that have answered since the last republication, the nearest first.
    holders: Vec<RecordHolder>,
    /// Earlier holders, which keep the record until it expires or is withdrawn.
    former: Vec<NodeId>,
    /// New routers within the radius that wait for the record, the nearest first.
    lacking: Vec<NodeId>,
    /// The distance of the `k`-th nearest router, if as many are known. It outlives the removal of
    /// that router, or each new router at any distance would get the record.
    radius: Option<XorDistance>,
    /// The number of routers that should have the record. It is below `k` in a small mesh.
    wanted: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AnnouncePhase {
    Waiting,
    /// A lookup runs, after which all nearest routers get the record.
    Republishing(LookupId),
    /// A lookup runs, after which the nearest routers get the record if they lack it.
    Repairing(LookupId),
    Sending {
        open: usize,
    },
}

/// A router that has answered an announcement.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordHolder {
    pub(super) id: NodeId,
    /// A full router stays listed, because an early retry would only add to its load.
    pub(super) has_refused: bool,
}

impl OwnRecords {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn in_progress(&self) -> usize {
        self.records.len() - self.waiting.len()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = RecordKey> {
        self.records.keys().copied()
    }

    pub(super) fn get(&self, key: RecordKey) -> Option<&OwnRecord> {
        self.records.get(&key)
    }

    pub(super) fn next_due(&self) -> Option<(Time, RecordKey)> {
        self.waiting.first().copied()
    }

    /// Adds the record of a new key, which is due at once.
    pub(super) fn insert(&mut self, now: Time, key: RecordKey) {
        let record = OwnRecord {
            key,
            phase: AnnouncePhase::Waiting,
            republish_at: now,
            repair_at: None,
            failures: 0,
            holders: Vec::new(),
            former: Vec::new(),
            lacking: Vec::new(),
            radius: None,
            wanted: 0,
        };

        self.waiting.extend(record.queue_entry());
        self.records.insert(key, record);
    }

    pub(super) fn remove(&mut self, key: RecordKey) -> Option<OwnRecord> {
        let record = self.records.remove(&key)?;
        if let Some(entry) = record.queue_entry() {
            self.waiting.remove(&entry);
        }
        Some(record)
    }

    pub(super) fn update<T>(
        &mut self,
        key: RecordKey,
        change: impl FnOnce(&mut OwnRecord) -> T,
    ) -> Option<T> {
        let record = self.records.get_mut(&key)?;
        Some(requeue(&mut self.waiting, record, change))
    }

    pub(super) fn update_all(&mut self, mut change: impl FnMut(&mut OwnRecord)) {
        for record in self.records.values_mut() {
            requeue(&mut self.waiting, record, &mut change);
        }
    }
}

/// Changes a record, and moves it to its new place in the queue.
fn requeue<T>(
    waiting: &mut BTreeSet<(Time, RecordKey)>,
    record: &mut OwnRecord,
    change: impl FnOnce(&mut OwnRecord) -> T,
) -> T {
    let before = record.queue_entry();
    let result = change(record);
    let after = record.queue_entry();

    if before != after {
        if let Some(before) = before {
            waiting.remove(&before);
        }
        waiting.extend(after);
    }
    result
}

impl OwnRecord {
    fn queue_entry(&self) -> Option<(Time, RecordKey)> {
        let due = self
            .republish_at
            .min(self.repair_at.unwrap_or(Time(u64::MAX)));
        (self.phase == AnnouncePhase::Waiting).then_some((due, self.key))
    }

    pub(super) fn confirmed(&self) -> impl Iterator<Item = NodeId> {
        let stored = self.holders.iter().filter(|holder| !holder.has_refused);
        stored.map(|holder| holder.id)
    }

    /// Returns all routers that may still store the record.
    pub(super) fn ever_confirmed(&self) -> impl Iterator<Item = NodeId> {
        self.confirmed().chain(self.former.iter().copied())
    }

    pub(super) fn has_holders(&self) -> bool {
        !self.holders.is_empty()
    }

    /// Returns whether so few routers remain that the record needs a lookup.
    pub(super) fn is_weak(&self) -> bool {
        self.holders.is_empty() || 2 * self.holders.len() < self.wanted
    }

    /// Notes a router that runs. Returns whether it waits for the record.
    pub(super) fn note_router(&mut self, id: NodeId, k: usize) -> bool {
        if !self.belongs_on(id) {
            return false;
        }

        let distance = self.key.distance_to(id);
        let place = self
            .lacking
            .binary_search_by_key(&distance, |it| self.key.distance_to(*it));
        if let Err(at) = place {
            self.lacking.insert(at, id);
            self.lacking.truncate(k);
        }
        true
    }

    /// Forgets a router. Returns whether it was a holder.
    pub(super) fn forget_router(&mut self, id: NodeId) -> bool {
        let holders = self.holders.len();

        self.holders.retain(|holder| holder.id != id);
        self.former.retain(|former| *former != id);
        self.lacking.retain(|lacking| *lacking != id);
        self.holders.len() < holders
    }

    /// Returns whether a new router still waits for the record.
    pub(super) fn has_lacking(&self) -> bool {
        self.lacking.iter().any(|id| self.belongs_on(*id))
    }

    pub(super) fn take_lacking(&mut self) -> Vec<NodeId> {
        let mut lacking = core::mem::take(&mut self.lacking);
        lacking.retain(|id| self.belongs_on(*id));
        lacking
    }

    /// Takes the result of a lookup, and returns the routers that must get the record.
    pub(super) fn place_on(&mut self, mut nearest: Vec<NodeId>, k: usize) -> Vec<NodeId> {
        if matches!(self.phase, AnnouncePhase::Republishing(_)) {
            self.retire_holders_from(0, k);
        }

        self.wanted = nearest.len();
        self.radius = nearest.get(k - 1).map(|id| self.key.distance_to(*id));

        nearest.retain(|id| self.belongs_on(*id));
        nearest
    }

    pub(super) fn add_holder(&mut self, holder: RecordHolder, k: usize) {
        let key = self.key;
        self.forget_router(holder.id);
        self.holders.push(holder);
        self.holders.sort_by_key(|it| key.distance_to(it.id));
        self.retire_holders_from(k, k);

        self.wanted = self.wanted.max(self.holders.len());
        if let Some(last) = self.holders.get(k - 1) {
            self.radius = Some(key.distance_to(last.id));
        }
    }

    fn retire_holders_from(&mut self, first: usize, k: usize) {
        let retired = self.holders.drain(first.min(self.holders.len())..);
        let stored = retired.filter(|holder| !holder.has_refused);
        self.former.extend(stored.map(|holder| holder.id));

        let excess = self.former.len().saturating_sub(2 * k);
        self.former.drain(..excess);
    }

    /// Returns whether a router is near enough for the record, and lacks it.
    fn belongs_on(&self, id: NodeId) -> bool {
        let is_near = self.radius.is_none_or(|it| self.key.distance_to(id) <= it);
        is_near && self.holders.iter().all(|holder| holder.id != id)
    }
}
