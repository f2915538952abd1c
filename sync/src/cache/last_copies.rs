//! Returns the writes of cached and mirrored copies to replicas that have lost them.
//!
//! After the loss of all replicas, their successors are empty, or as old as a backup. A write that
//! a complete replica lacks was deleted only if the [seen writes](crate::storage::seen) of that
//! replica cover it. Otherwise, this node may have its last copy.
//!
//! * A node that has become a complete replica merges such copies into its objects.
//! * Any other node sends them to the replicas, after a fetch has shown that all of them lack a
//!   write. Mirrors find these keys in their surveys. Cached copies are validated after a store has
//!   left the mesh.
//!
//! A tombstone is returned only to replicas that have an object of its key. Its version also covers
//! dots of other keys, so that their last copies would count as deleted after its collection.

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_crdt::{CausalContext, Object};
use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::Time;

use crate::cache::Cache;
use crate::cache::copies::CopyRecord;
use crate::cache::validation::ASKED_MAX;
use crate::io::tasks::Task;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::FailedMerge;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::Item;
use crate::policy::tokens::Right;
use crate::storage::names;

/// The progress of the search for last copies.
#[derive(Debug, Default)]
pub(super) struct LastCopies {
    /// The complete partitions of this node in which all copies were examined.
    adopted: Partitions,
    /// When the next step of the adoption is due.
    step_at: Time,
    /// The copies that have yet to be compared with a complete replica.
    unchecked: BTreeSet<Position>,
    /// The part of them that the present pass has not asked for.
    pass: Vec<Position>,
    /// Whether only the most recently used copies were selected.
    is_sample: bool,
}

/// The relation of a cached or mirrored copy to the replicas that have answered a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CopyStanding {
    /// The replicas have all writes of the copy.
    Covered,
    /// The replicas have deleted writes of the copy, and have all its other writes.
    Outdated,
    /// No complete replica has answered.
    Unknown,
    /// One replica lacks writes of the copy, which may be on their way to it.
    AheadOfOne,
    /// All reachable replicas lack writes of the copy.
    AheadOfAll,
}

/// Number of cached copies that are validated after a store has left the mesh. The writes that a
/// backup lacks are the latest ones, so that their copies were used last.
const SAMPLE: usize = 1_024;

/// Size of the copies after which a step of the adoption ends, and the minimum that a copy counts.
const STEP_BYTES: usize = 1 << 20;
const COPY_BYTES_MIN: usize = 512;

/// The pause between two steps, and the pause while the disk has no room.
const STEP_PAUSE: Duration = Duration::from_millis(20);
const FULL_PAUSE: Duration = Duration::from_secs(1);

impl Cache {
    /// Adopts the next copies in partitions that have become complete on this node.
    pub(crate) fn adopt_copies(&mut self, node: &mut LocalNode) {
        node.io.cancel_timer(self.last_copies.step_at, Timer::Adopt);
        let mut whole = node.holdings.placed().clone();
        whole.retain(|partition| node.holdings.is_complete(partition));
        self.last_copies.adopted = &self.last_copies.adopted & &whole;
        let mut bytes = 0;
        for partition in &(&whole - &self.last_copies.adopted) {
            if bytes >= STEP_BYTES {
                self.last_copies.step_at = node.io.set_timer_in(STEP_PAUSE, Timer::Adopt);
                return;
            }
            let Some(adopted) = self.adopt_partition(partition, node) else {
                self.last_copies.step_at = node.io.set_timer_in(FULL_PAUSE, Timer::Adopt);
                return;
            };
            bytes += adopted;
            self.last_copies.adopted.insert(partition);
        }
    }

    /// Returns the size of the examined copies, or `None` if the store does not take all of them.
    fn adopt_partition(&mut self, partition: Partition, node: &mut LocalNode) -> Option<usize> {
        let mut bytes = 0;
        for position in self.copies.resting_in(partition).collect::<Vec<_>>() {
            let Some(record) = self.copies.read(node.io.store(), &position) else {
                self.copies.drop_copy(&mut node.io.journal, &position);
                continue;
            };
            if !has_room(&record, node) && !is_covered(&position, &record.object(), node) {
                return None;
            }
            self.adopt_copy(&record, node).ok()?;
            bytes += record.object.len().max(COPY_BYTES_MIN);
        }
        Some(bytes)
    }

    /// Drops a copy in a complete partition, after merging the writes that the partition lacks.
    pub(super) fn adopt_copy(
        &mut self,
        record: &CopyRecord,
        node: &mut LocalNode,
    ) -> Result<(), FailedMerge> {
        let (key, position, copy) = (&record.key, record.key.position(), record.object());
        node.io.add_task(Task::Recount(key.clone()));
        let is_absent = matches!(node.storage.load(&position, &node.io), Ok(None));
        if is_absent {
            names::note(&mut node.io.journal, key, None);
        }
        if !is_covered(&position, &copy, node) {
            if is_absent && !copy.has_value() {
                // The tombstone waits here for an older copy of its key.
                return Ok(());
            }
            if let Some(accepted) = node.judge(Arrival::new(key, &copy, DeltaOrigin::Adoption))
                && node.merge_accepted(&accepted)?.changed()
                && may_send(key, node)
            {
                let key = key.clone();
                let object = accepted.delta.encode();
                node.queue_for_replicas(Item { key, object });
            }
        }
        self.copies.drop_copy(&mut node.io.journal, &position);
        Ok(())
    }

    /// Begins to look for last copies, because a store has left the mesh.
    pub(crate) fn seek_last_copies(&mut self, node: &mut LocalNode) {
        let search = &mut self.last_copies;
        search.is_sample = true;
        search
            .unchecked
            .extend(self.copies.evictable().take(SAMPLE));
        // No survey covers a mirrored prefix.
        if !self.mirrors.prefixes.is_empty() {
            search.unchecked.extend(self.copies.kept());
        }
        // Copies that are in use lie among the objects, and reach the replicas with their handoff.
        let in_use = node.storage.index.partitions().collect();
        self.begin_handoff(&in_use, node);
    }

    /// Begins another pass over the unchecked copies, unless one is in progress.
    pub(crate) fn check_copies(&mut self, node: &mut LocalNode) {
        let search = &mut self.last_copies;
        if search.pass.is_empty() {
            search
                .unchecked
                .retain(|at| self.copies.rests(at) && !node.holdings.is_whole(at.partition()));
            search.pass = search.unchecked.iter().copied().collect();
        }
        self.check_next_copies(node);
    }

    fn check_next_copies(&mut self, node: &mut LocalNode) {
        while self.copies.turns.asked < ASKED_MAX
            && let Some(position) = self.last_copies.pass.pop()
        {
            if node.reaches_any(&position)
                && let Some(record) = self.copies.read(node.io.store(), &position)
            {
                let have = record.object().version().clone();
                self.validate(record.key, have, 1, node);
            }
        }
    }

    /// The version of a cached or mirrored copy.
    pub(crate) fn resting_version(&self, key: &Key, node: &LocalNode) -> Option<CausalContext> {
        let record = self.copies.read(node.io.store(), &key.position())?;
        Some(record.object().version().clone())
    }

    /// Acts on the result of a validation.
    pub(crate) fn checked_copy(&mut self, key: &Key, standing: CopyStanding, node: &mut LocalNode) {
        let position = key.position();
        match standing {
            CopyStanding::Covered | CopyStanding::Outdated => {
                self.last_copies.unchecked.remove(&position);
            }
            CopyStanding::Unknown => {}
            CopyStanding::AheadOfOne => {
                if let Some(have) = self.resting_version(key, node) {
                    self.validate(key.clone(), have, node.reachable(&position), node);
                }
            }
            CopyStanding::AheadOfAll => self.return_copy(key, node),
        }
        self.check_next_copies(node);
    }

    /// Whether a cached or mirrored copy has a value.
    pub(crate) fn rests_with_value(&self, key: &Key, node: &LocalNode) -> bool {
        let record = self.copies.read(node.io.store(), &key.position());
        record.is_some_and(|record| record.object().has_value())
    }

    /// Sends a copy to the replicas. It lies among the objects until all of them have it.
    pub(crate) fn return_copy(&mut self, key: &Key, node: &mut LocalNode) {
        let (position, search) = (key.position(), &mut self.last_copies);
        if core::mem::take(&mut search.is_sample) {
            search.unchecked.extend(self.copies.evictable());
        }
        search.unchecked.remove(&position);
        let record = self.copies.read(node.io.store(), &position);
        let Some(record) = record.filter(|_| may_send(key, node)) else {
            return;
        };
        if !has_room(&record, node) {
            search.unchecked.insert(position);
        } else if self.wake_copy(&position, node).is_ok() {
            node.storage.index.touch(position.partition(), node.io.now);
            let CopyRecord { key, object, .. } = record;
            node.queue_for_replicas(Item { key, object });
        }
    }
}

/// Whether this node, as a replica, has all writes of a copy, or has deleted them.
fn is_covered(position: &Position, copy: &Object, node: &mut LocalNode) -> bool {
    let mut lacking = copy.version().clone();
    if let Some(entry) = node.storage.entry(position, &node.io) {
        lacking.subtract(entry.object.version());
    }
    let seen = node
        .storage
        .forgotten_among(position.partition(), &lacking, &node.io);
    seen.has_writes_of(&lacking)
}

fn has_room(record: &CopyRecord, node: &LocalNode) -> bool {
    !node.io.journal.is_full() && node.io.check_room(record.object.len()).is_ok()
}

/// Whether replicas accept this key from this node.
pub(super) fn may_send(key: &Key, node: &LocalNode) -> bool {
    let policies = &node.policies;
    policies.rights.allow(&node.io.me, Right::Write, key)
        && !policies.is_strong(key.namespace())
        && !policies.is_erased(key)
}
