//! Notices a disk or a member that has stopped answering.
//!
//! A disk is *stalled* if it ends no batch for a while. The length of the queue does not matter, so
//! a slow disk that makes progress is never stalled.

use core::time::Duration;

use meshwork_membership::{Meta, NodeId, State, Time};
use meshwork_sync::internals::silent_peers;

use super::node::Node;

/// The wait for the oldest unfinished batch.
#[derive(Debug)]
pub(super) struct DiskWait {
    batch: u64,
    waited: Duration,
    looked_at: Time,
    is_stalled: bool,
}

/// The value of [`Meta::DISK`] for a stalled disk.
pub(super) const STALLED: &str = "stalled";

/// The least time without progress after which a disk is stalled. It is twice the default timeout,
/// so the writes of that time have failed already.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// The rate that even a slow memory card reaches. Large batches get the time for it.
const BYTES_PER_SECOND_MIN: usize = 1 << 20;

/// The time without an answer after which a running member is reported. Requests avoid such a
/// member much earlier. A member with a stalled disk has said so by then.
const SILENT_AFTER: Duration = Duration::from_secs(30);

const LOOK_EVERY: Duration = Duration::from_secs(1);

impl DiskWait {
    pub(super) fn poll_timeout(&self) -> Time {
        self.looked_at + LOOK_EVERY
    }
}

impl Node {
    /// Measures the wait for the oldest batch. This runs at timeouts, so it costs a write nothing.
    pub(super) fn look_for_stall(&mut self, now: Time) {
        let Some(batch) = self.batches.oldest() else {
            return;
        };
        let wait = self.disk_wait.get_or_insert(DiskWait {
            batch,
            waited: Duration::ZERO,
            looked_at: now,
            is_stalled: false,
        });

        // The time in which the machine has slept says nothing about its disk.
        wait.waited += now.since(wait.looked_at).min(2 * LOOK_EVERY);
        wait.looked_at = now;
        if wait.is_stalled || wait.waited < STALLED_AFTER {
            return;
        }

        let further_s = self.batches.bytes() / BYTES_PER_SECOND_MIN;
        if wait.waited >= STALLED_AFTER + Duration::from_secs(further_s as u64) {
            wait.is_stalled = true;
            self.replication.handle_stalled();
        }
    }

    /// Ends the wait, because the disk has answered for a batch.
    pub(super) fn end_disk_wait(&mut self, batch: u64) {
        let ended = self.disk_wait.take_if(|wait| wait.batch <= batch);
        if ended.is_some_and(|wait| wait.is_stalled) {
            self.replication.handle_stall_ended();
        }
    }
}

/// Returns the time for which the oldest batch of this node has waited for the disk.
pub fn disk_wait(node: &Node) -> Duration {
    let wait = node.disk_wait.as_ref();
    wait.map_or(Duration::ZERO, |wait| wait.waited)
}

/// Returns the running members that report a stalled disk, with their names. This node may be one.
pub fn stalled_members(node: &Node) -> Vec<(NodeId, String)> {
    node.all_members()
        .filter(|member| member.state == State::Alive && is_stalled(&member.meta))
        .map(|member| (member.id, member.meta.name.clone()))
        .collect()
}

/// Returns the names of the members that answer probes but no requests, with the length of the wait.
pub fn silent_members(node: &Node) -> Vec<(String, Duration)> {
    let silent = silent_peers(&node.replication, SILENT_AFTER);
    let named = |(id, waited): (NodeId, Duration)| {
        let member = node.all_members().find(|it| it.id == id)?;
        let is_unexplained = member.state == State::Alive && !is_stalled(&member.meta);
        is_unexplained.then(|| (member.meta.name.clone(), waited))
    };
    silent.into_iter().filter_map(named).collect()
}

pub(super) fn is_stalled(meta: &Meta) -> bool {
    meta.field(Meta::DISK) == Some(STALLED)
}
