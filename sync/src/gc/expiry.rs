//! Keys that expire.
//!
//! The deadline of a key is stored in the object and merges with it ([`Object::expires_ms`]). From
//! the deadline on, reads and listings hide the key. Some time later, its first replica deletes it
//! like any client would, so a concurrent write that had not seen the expired value survives.
//! Clocks therefore decide when a key disappears, but never whether two replicas agree.
//!
//! A write that renews a counter or a collection does not repeat its older parts, so a concurrent
//! deletion would take these away. Such a value stays hidden while a renewal may be on its way.
//! After a week, only the mark of its expiry waits.
//!
//! For each deadline, there is another record beside the objects. These records are sorted by time.

use core::time::Duration;

use meshwork_crdt::Kind;
use meshwork_crdt::internals::{RENEWAL_WAIT_MS, is_renewable};
use meshwork_dht::Position;
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::gc::tombstones::Tombstones;
use crate::io::Io;
use crate::io::tasks::Task;
use crate::io::timers::Timer;
use crate::local_node::LocalNode;
use crate::records::meta;
use crate::storage::expiries::{deadline_of, note};
use crate::store::Space;

/// Number of records examined at once, and the pause before the next ones.
const DUE_AT_ONCE: usize = 512;

const NEXT_DUE: Duration = Duration::from_millis(50);

/// Delay of each further replica. The second one deletes the keys that the first has left this much
/// later, and so on.
const TURN_MS: u64 = 60_000;

impl Tombstones {
    /// Deletes the keys that have been expired for longer than clocks may differ.
    pub(crate) fn sweep_expired(&mut self, node: &mut LocalNode) {
        self.expiry_reached = None;
        // Planted bug: expired keys are hidden, but stay on the disks.
        if !planted(Bug::ExpiredStays) {
            self.expire_more(node);
        }
    }

    /// Continues with the records that an earlier call has not reached.
    pub(crate) fn expire_more(&mut self, node: &mut LocalNode) {
        let tolerance = u64::try_from(node.io.config.drift_max.as_millis()).unwrap_or(u64::MAX);
        let day_ms = match planted(Bug::OneClockBelieved) {
            // Planted bug: this node's clock decides alone.
            true => node.io.own_ms().unwrap_or_default(),
            false => node.io.day_ms(),
        };
        let until_ms = day_ms.saturating_sub(tolerance);
        let can =
            node.io.takes_writes && node.io.check_reserve(0).is_ok() && !node.io.journal.is_full();
        if until_ms == 0 || !can {
            return;
        }
        let reached = self.expiry_reached.as_deref();
        let found = node
            .io
            .store()
            .scan(Space::Meta, meta::DUE, reached, DUE_AT_ONCE);
        let due = match found {
            Ok(due) => due,
            Err(error) => return drop(node.io.store_broke(error)),
        };
        let (is_all, unheard) = (due.len() < DUE_AT_ONCE, unheard_members(&node.io));
        for (record, _) in due {
            let Some((at_ms, position)) = deadline_of(&record) else {
                continue;
            };
            if at_ms > until_ms {
                return;
            }
            expire(&position, at_ms, until_ms, &unheard, node);
            self.expiry_reached = Some(record);
        }
        if !is_all {
            node.io.set_timer_in(NEXT_DUE, Timer::Expire);
        }
    }
}

/// Deletes the object at a position if it has expired by `at_ms` and it is this node's turn.
fn expire(
    position: &Position,
    at_ms: u64,
    until_ms: u64,
    unheard: &[NodeId],
    node: &mut LocalNode,
) {
    let (key, deadline_ms, has_parts, needs_mark, has_value) =
        match node.storage.load(position, &node.io) {
            Ok(Some(entry)) if entry.object.expires_ms().is_some_and(|it| it <= at_ms) => (
                entry.key.clone(),
                entry.object.expires_ms().unwrap_or(at_ms),
                entry.object.kinds().any(|it| it != Kind::Register) || is_renewable(&entry.object),
                is_renewable(&entry.object),
                entry.object.has_value(),
            ),
            Ok(None) => {
                node.io.add_task(Task::DropExpired(*position, until_ms));
                return note(&mut node.io.journal, position, Some(at_ms), None);
            }
            Ok(Some(_)) => return note(&mut node.io.journal, position, Some(at_ms), None),
            // The repair of this object restores its deadline, too.
            Err(_) => return,
        };
    let replicas = node.holdings.replicas(position);
    let Some(turn) = replicas.iter().position(|peer| *peer == node.io.me) else {
        // This copy is handed over to the replicas, which delete the key.
        return;
    };
    let is_alone = replicas.len() == 1;
    let waits_ms = TURN_MS.saturating_mul(turn as u64);
    if at_ms.saturating_add(waits_ms) > until_ms {
        return;
    }
    let last_ms = deadline_ms.saturating_add(RENEWAL_WAIT_MS);
    if has_parts && until_ms < last_ms {
        // The record moves with exponential backoff, so that later sweeps do not load the object.
        let next_ms = match node.policies.has_outside_writers(key.namespace()) {
            true => Some(last_ms),
            false => may_lack_writes(position, unheard, node)
                .then(|| last_ms.min(until_ms + TURN_MS.max(until_ms - deadline_ms))),
        };
        if next_ms.is_some() {
            return note(&mut node.io.journal, position, Some(at_ms), next_ms);
        }
    }
    let is_linked = node.policies.keeps_all_tombstones(key.namespace());
    if needs_mark
        && (is_linked || may_lack_writes(position, unheard, node))
        && node.may_mark_expiry(&key)
    {
        let next_ms = (!is_linked).then_some(until_ms + RENEWAL_WAIT_MS);
        return match has_value {
            true => node.io.add_task(Task::Expire(key)),
            false => note(&mut node.io.journal, position, Some(at_ms), next_ms),
        };
    }
    // A single clock may be days ahead.
    if is_alone || node.io.has_compared_clocks() {
        node.io.add_task(Task::Delete(key));
    }
}

/// The members that may have a backlog for this node. No sync shows the end of a backlog unless the
/// member is a replica.
fn unheard_members(io: &Io) -> Vec<NodeId> {
    let members = io.peers.stores.keys().copied();
    members
        .filter(|it| *it != io.me && !io.is_heard(it))
        .collect()
}

/// Whether a member may have writes of a key that it could not deliver to this node yet.
fn may_lack_writes(position: &Position, unheard: &[NodeId], node: &LocalNode) -> bool {
    let (io, replicas) = (&node.io, node.holdings.replicas(position));
    unheard.iter().any(|it| !replicas.contains(it))
        || replicas
            .iter()
            .any(|it| *it != io.me && !io.is_in_contact(it, position.partition()))
}
