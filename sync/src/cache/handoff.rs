//! Updates copies that are no longer in use before their handoff.
//!
//! Writes on this node to a key that is placed elsewhere may have been made without knowledge of
//! other writes, or of a deletion. The missing part is therefore fetched, key by key. The copy is
//! then the same as on the replicas, and the sync of the partition has nothing to send. Partitions
//! wait for their turn, so that a million keys take memory only for some of them.

use core::time::Duration;

use meshwork_dht::{Partition, Partitions};

use crate::cache::Cache;
use crate::io::tasks::Task;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::policy::tokens::Right;
use crate::storage::objects::CachedObject;

/// Number of keys that are requested at a time. It may be exceeded by the keys of one partition.
const FETCHES_MAX: usize = 64;

/// Number of ended requests after which further partitions are processed.
const LOOKS_AFTER: u32 = 16;

/// Number of keys that are examined at once, and the pause before the next ones.
const EXAMINED_MAX: usize = 4_096;

const PAUSE: Duration = Duration::from_millis(10);

impl Cache {
    /// Hands off the copies in these partitions that are placed elsewhere, after they were updated
    /// from the replicas.
    pub(crate) fn begin_handoff(&mut self, rested: &Partitions, node: &mut LocalNode) {
        let is_new = |partition: &Partition| {
            !node.holdings.is_replica(*partition) && !node.holdings.is_leaving(*partition)
        };
        let rested: Partitions = rested.iter().filter(is_new).collect();
        let handoff = &mut self.copies.handoff;
        handoff.waiting.extend(&rested - &handoff.asked);
        self.continue_handoff(node);
    }

    /// Ends the renewals that all replicas have. If one was late, their state is merged first.
    pub(crate) fn settle_renewals(&mut self, node: &mut LocalNode) {
        if node.io.journal.failure().is_some() {
            return;
        }
        let delivered = node
            .renewals
            .positions()
            .filter(|it| !node.delivery.holds(it));
        for position in Vec::from_iter(delivered.take(EXAMINED_MAX)) {
            let (io, rights) = (&node.io, &node.policies.rights);
            let is_replica = node.holdings.is_replica(position.partition());
            let can_compare = |it: &CachedObject| {
                it.object.has_value() && rights.allow(&io.me, Right::Read, &it.key)
            };
            let waits = node.renewals.is_late(&position, io)
                && match is_replica {
                    true => !node.is_current(position.partition()),
                    false => node.storage.entry(&position, io).is_some_and(can_compare),
                };
            if !waits {
                node.renewals.end(&position, &mut node.io);
            } else if !is_replica {
                self.copies.note_incomplete(position);
            }
        }
    }

    /// Counts a request for a copy that has ended, with or without an answer.
    pub(crate) fn completed_copy(&mut self, key: &Key, node: &mut LocalNode) {
        let handoff = &mut self.copies.handoff;
        let partition = key.position().partition();
        let mut under_way = handoff.under_way.iter();
        if let Some(at) = under_way.position(|of| *of == partition) {
            handoff.under_way.swap_remove(at);
        }
        handoff.ended = handoff.ended.wrapping_add(1);
        if handoff.ended.is_multiple_of(LOOKS_AFTER) {
            node.io.set_timer(node.io.now, Timer::Handoff);
        }
    }

    pub(crate) fn continue_handoff(&mut self, node: &mut LocalNode) {
        let under_way = self.copies.handoff.under_way.clone();
        let mut room = FETCHES_MAX.saturating_sub(under_way.len());
        let under_way: Partitions = under_way.into_iter().collect();
        let mut ripe = &self.copies.handoff.asked - &under_way;
        self.copies.handoff.asked = &self.copies.handoff.asked & &under_way;
        let mut examined = 0;
        while room > 0
            && let Some(partition) = self.copies.handoff.waiting.iter().next()
        {
            if examined >= EXAMINED_MAX {
                self.copies.handoff.asked.extend(ripe);
                node.io.set_timer_in(PAUSE, Timer::Handoff);
                return;
            }
            self.copies.handoff.waiting.remove(partition);
            let mut incomplete = node
                .storage
                .positions_in(partition, &node.io)
                .unwrap_or_default();
            examined += incomplete.len();
            incomplete.retain(|position| {
                node.reaches_any(position) && self.is_incomplete(position, node)
            });
            if incomplete.is_empty() {
                ripe.insert(partition);
                continue;
            }
            room = room.saturating_sub(incomplete.len());
            self.copies.handoff.asked.insert(partition);
            incomplete
                .iter()
                .for_each(|position| self.fetch_copy(position, node));
        }
        if !ripe.is_empty() {
            for partition in &ripe {
                node.holdings.leave_at_rest(partition);
            }
            node.io.add_task(Task::SyncWhereDue);
        }
    }

    /// Deletes this node's objects of a partition that every replica has by now. An object remains
    /// if it has undelivered changes, or lacks writes that the replicas have.
    pub(crate) fn drop_partition(&mut self, partition: Partition, node: &mut LocalNode) {
        let positions = match node.storage.positions_in(partition, &node.io) {
            Ok(positions) => positions,
            Err(error) => {
                node.io.store_broke(error);
                return;
            }
        };
        for position in positions {
            let is_carried = node
                .storage
                .entry(&position, &node.io)
                .is_some_and(|it| self.carries(&it.key));
            if is_carried || node.delivery.holds(&position) || self.rest_delivered(position, node) {
                node.storage.index.leave_behind(partition, node.io.now);
                continue;
            }
            match node.storage.remove(&position, &mut node.io) {
                Ok(_) => {
                    self.name_kept(&position, node);
                }
                Err(error) => drop(node.io.store_broke(error)),
            }
        }
        self.mirrors.roots.forget(partition);
        self.forget_left(partition);
        node.storage.unsee(partition, &mut node.io, &node.holdings);
    }
}
