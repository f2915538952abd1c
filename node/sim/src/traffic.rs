//! The traffic of a machine, and how often it wakes the machine.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_membership::{NodeId, Time};

use super::world::World;

/// The traffic between a machine and all others so far, without the overhead of a transport.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Frames that the machine sent.
    pub frames_sent: u64,
    /// Bytes of the sent frames.
    pub bytes_sent: u64,
    /// Frames that the machine received.
    pub frames_received: u64,
    /// Bytes of the received frames.
    pub bytes_received: u64,
    /// Connections that were made to or from the machine.
    pub connections: u64,
    /// How often traffic followed more than a second of silence. Each time, it wakes a sleeping
    /// radio.
    pub wakes: u64,
}

/// Counts the traffic of a machine.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    so_far: Traffic,
    /// The frames about the strong group among those that the machine sent.
    strong_frames: u64,
    /// Likewise, the frames of the directory.
    pub(crate) directory_frames: u64,
    latest: Time,
    dials: u64,
    /// The start of each dial that has not led to a connection.
    dialled: BTreeMap<NodeId, Time>,
}

/// The time that a radio stays awake after its last use.
const STAYS_AWAKE: Duration = Duration::from_secs(1);

/// The time for which a real dial repeats its packets. Simulated attempts in it count as one dial.
const DIAL_LASTS: Duration = Duration::from_secs(5);

impl Meter {
    pub(crate) fn dialled(&mut self, now: Time, peer: NodeId) {
        if self
            .dialled
            .get(&peer)
            .is_none_or(|at| *at + DIAL_LASTS <= now)
        {
            self.dialled.insert(peer, now);
            self.dials += 1;
        }
    }

    pub(crate) fn sent(&mut self, now: Time, bytes: usize) {
        self.so_far.frames_sent += 1;
        self.so_far.bytes_sent += bytes as u64;
        self.used(now);
    }

    pub(crate) const fn sent_strong(&mut self) {
        self.strong_frames += 1;
    }

    pub(crate) const fn strong_frames(&self) -> u64 {
        self.strong_frames
    }

    pub(crate) fn received(&mut self, now: Time, bytes: usize) {
        self.so_far.frames_received += 1;
        self.so_far.bytes_received += bytes as u64;
        self.used(now);
    }

    pub(crate) fn connected(&mut self, now: Time, peer: NodeId) {
        self.dialled.remove(&peer);
        self.so_far.connections += 1;
        self.used(now);
    }

    fn used(&mut self, now: Time) {
        self.so_far.wakes += u64::from(now.since(self.latest) > STAYS_AWAKE);
        self.latest = now;
    }
}

impl World {
    /// The number of connections that a machine has tried to open so far, with or without success.
    ///
    /// # Panics
    /// If there is no such machine.
    #[must_use]
    pub fn dials(&self, machine: usize) -> u64 {
        self.inner.borrow().machines[machine].meter.dials
    }

    /// Makes a machine a member that neither stores replicas nor votes, from the next start of its
    /// node.
    ///
    /// # Panics
    /// If there is no such machine.
    pub fn store_nothing(&self, machine: usize) {
        self.inner.borrow_mut().machines[machine].stores = false;
    }

    /// The traffic of a machine so far, across restarts of its process.
    ///
    /// # Panics
    /// If there is no such machine.
    #[must_use]
    pub fn traffic(&self, machine: usize) -> Traffic {
        self.inner.borrow().machines[machine].meter.so_far
    }
}

impl Traffic {
    /// The traffic since an earlier measurement.
    #[must_use]
    pub const fn since(self, before: Self) -> Self {
        Self {
            frames_sent: self.frames_sent - before.frames_sent,
            bytes_sent: self.bytes_sent - before.bytes_sent,
            frames_received: self.frames_received - before.frames_received,
            bytes_received: self.bytes_received - before.bytes_received,
            connections: self.connections - before.connections,
            wakes: self.wakes - before.wakes,
        }
    }
}
