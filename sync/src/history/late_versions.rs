//! Versions of files that reach a replica only after their successors.
//!
//! A neighbour may edit a file and reach the replicas before its author does. The original then
//! changes nothing in the merge, but it is a version of the file, and joins the history.
//! Until then it is only in memory, so the acknowledgement of its push waits, too.

use core::time::Duration;
use std::collections::VecDeque;

use meshwork_crdt::internals::live_dots;
use meshwork_crdt::{CausalContext, Object};
use meshwork_membership::Time;

use crate::io::Io;
use crate::key::Key;
use crate::output::Output;

/// The versions that wait until the store returns all earlier states of their keys.
#[derive(Debug, Default)]
pub(super) struct LateVersions {
    waiting: VecDeque<LateVersion>,
    bytes: usize,
    /// The batch with the latest states of these keys.
    pub(super) batch: u64,
    /// The acknowledgements of the pushes with these versions, each with the end of its wait.
    acks: VecDeque<(Time, Output)>,
}

/// A delta with a version that was superseded before its arrival.
#[derive(Debug)]
pub(super) struct LateVersion {
    pub(super) key: Key,
    pub(super) delta: Object,
    /// Whether the key had no value at the arrival.
    pub(super) is_key_deleted: bool,
    bytes: usize,
}

/// The relation of a kept state to a late version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VersionOrder {
    Earlier,
    /// The state contains the version, so the delta is a repetition.
    Same,
    Later,
}

/// The memory for waiting versions. Further versions are not kept.
const BYTES_MAX: usize = 32 << 20;

/// The longest wait of an acknowledgement. It has to end before the sender repeats its push.
const ACK_WAIT_MAX: Duration = Duration::from_secs(2);

impl LateVersions {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds a delta whose version `object` has superseded.
    pub(super) fn add(&mut self, key: &Key, delta: &Object, object: &Object) {
        if self.bytes >= BYTES_MAX {
            return;
        }

        let bytes = key.name().len() + delta.encode().len();
        self.bytes += bytes;
        self.waiting.push_back(LateVersion {
            key: key.clone(),
            delta: delta.clone(),
            is_key_deleted: !object.has_value(),
            bytes,
        });
    }

    /// Takes up to `count` versions of different keys. Each further version of a key has to find
    /// the previous one in the store.
    pub(super) fn take(&mut self, count: usize) -> Vec<LateVersion> {
        let mut taken: Vec<LateVersion> = Vec::new();
        for late in core::mem::take(&mut self.waiting) {
            if taken.len() < count && taken.iter().all(|it| it.key != late.key) {
                self.bytes -= late.bytes;
                taken.push(late);
            } else {
                self.waiting.push_back(late);
            }
        }
        taken
    }

    pub(super) fn hold_ack(&mut self, ack: Output, now: Time) {
        self.acks.push_back((now + ACK_WAIT_MAX, ack));
    }

    /// Sends the acknowledgements with the open batch, once no version waits any more.
    pub(super) fn release_acks(&mut self, io: &mut Io) {
        let is_done = self.waiting.is_empty();
        while let Some((_, ack)) = self.acks.pop_front_if(|it| is_done || it.0 <= io.now) {
            io.journal.hold_until(io.journal.latest(), ack);
        }
    }

    pub(super) fn remove(&mut self, is_meant: impl Fn(&Key) -> bool) {
        self.waiting.retain(|it| !is_meant(&it.key));
        self.bytes = self.waiting.iter().map(|it| it.bytes).sum();
    }
}

/// Returns the relation of a state to the versions in a delta.
pub(super) fn order(state: &Object, delta: &Object) -> VersionOrder {
    let versions = live_dots(delta);
    if !versions.is_disjoint(&live_dots(state)) {
        return VersionOrder::Same;
    }

    let mut known: CausalContext = state.version().clone();
    known.join(state.removed());
    match known.is_superset(&versions) {
        true => VersionOrder::Later,
        false => VersionOrder::Earlier,
    }
}
