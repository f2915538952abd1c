//! A simulated machine: its disk, its clock, its address, and the process on it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};
use std::time::Duration;

use meshwork_crdt::{CausalContext, ReplicaId};
use meshwork_membership::{MemberRole, NodeId, Time};
use meshwork_net::NetLimits;
use meshwork_node::internals::driver::{Command, Dispatcher};
use meshwork_node::{Ended, Mesh};
use meshwork_protocol::{Battery, Node};
use meshwork_sync::{Key, Level, Origin, RequestId};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::access_line::Lane;
use super::arrival::Underway;
use super::custody::{Claims, Decided};
use super::disk::Disk;
use super::network::Distance;
use super::queue::Local;
use super::secrets::Secret;
use super::traffic::Meter;

/// One machine of a simulated mesh.
#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) id: NodeId,
    pub(crate) name: String,
    pub(crate) replica: ReplicaId,
    pub(crate) origin: Origin,
    /// Whether a rollback has left no sign on its disk, and its replica id once it has noticed this.
    pub(crate) is_rolled_back: bool,
    pub(crate) writer: Option<ReplicaId>,
    /// Clients cannot reach its node before this time.
    pub(crate) serves_from: Time,
    /// Its node sends only gossip before this time.
    pub(crate) only_probes_until: Time,
    /// The bytes that no frame to it may contain.
    pub(crate) secrets: Vec<Secret>,
    pub(crate) address: String,
    pub(crate) zone: String,
    /// The prefixes that its node announces from its start.
    pub(crate) mirrors: BTreeSet<meshwork_sync::Prefix>,
    pub(crate) role: MemberRole,
    pub(crate) distance: Distance,
    pub(crate) uplink: Lane,
    pub(crate) downlink: Lane,
    pub(crate) disk: Disk,
    /// Whether the node offers to store replicas and to vote.
    pub(crate) stores: bool,
    pub(crate) clock: MachineClock,
    pub(crate) meter: Meter,
    /// Whether the node reports that it is on battery. The next node on this machine starts with
    /// the same state.
    pub(crate) battery: Battery,
    /// The instance number of the next process, if it has been drawn already.
    pub(crate) instance: Option<u64>,
    /// The number of processes started on this machine so far.
    pub(crate) run: u64,
    pub(crate) process: Option<Process>,
    /// The newest protocol version that the release of this machine speaks. Older releases are
    /// simulated only as far as they show on links.
    pub(crate) protocol: u16,
    /// Whether the machine has left the mesh for good.
    pub(crate) retired: bool,
    /// Whether an operator has given the machine up, and continued the strong group without it.
    pub(crate) given_up: bool,
    /// Whether data on the disk was damaged.
    pub(crate) damaged: bool,
    /// The partitions that count towards quorums according to the disk.
    pub(crate) claims: Claims,
    /// When the node last handed a batch to the disk. Decisions of the node gather in the next
    /// batch.
    pub(crate) submitted: Time,
    /// The decisions of the node that its disk has not stored yet.
    pub(crate) decided: Decided,
    /// If set, the process is killed during its next flush, and stays down for this long.
    pub(crate) crash: Option<Duration>,
    /// The number of freezes that have not ended. Events wait in `inbox` until it is 0.
    pub(crate) paused: u32,
    pub(crate) inbox: VecDeque<Local>,
    /// The acknowledged writes that the node has not reported as delivered yet.
    pub(crate) underway: Vec<Underway>,
}

/// A running node.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) node: Node,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) mesh: Mesh,
    /// A handle cancels this token to stop the node.
    pub(crate) stop: CancellationToken,
    pub(crate) ended: watch::Sender<Option<Ended>>,
    /// The removed members, which the node no longer admits.
    pub(crate) barred: BTreeSet<NodeId>,
    /// The members that have refused this node since it was removed.
    pub(crate) refused_by: BTreeSet<usize>,
    pub(crate) refused_since: Option<Time>,
    /// When the timer goes off.
    pub(crate) timer: Option<Time>,
    /// The peers to which the node keeps a connection, with their last known addresses.
    pub(crate) wanted: BTreeMap<NodeId, Vec<String>>,
    pub(crate) dialling: BTreeSet<NodeId>,
    /// Writes without an answer.
    pub(crate) writes: BTreeMap<RequestId, AskedWrite>,
    /// Reads without an answer.
    pub(crate) reads: BTreeMap<RequestId, AskedRead>,
}

/// A read as a client requested it.
#[derive(Debug)]
pub(crate) struct AskedRead {
    pub(crate) key: Key,
    pub(crate) level: Level,
    /// The version of the key that the client already has.
    pub(crate) since: CausalContext,
    /// The version that the answer must contain.
    pub(crate) seen: CausalContext,
    /// The deletions whose tombstones had been collected when the read was requested. Some of them
    /// may be known again when the answer comes.
    pub(crate) forgotten: CausalContext,
}

/// A write as an application requested it.
#[derive(Debug)]
pub(crate) struct AskedWrite {
    pub(crate) key: Key,
    pub(crate) level: Level,
    pub(crate) since: Time,
    /// The number of replicas of the key at the time of the request. A mesh that is still small has
    /// fewer replicas than it is meant to have.
    pub(crate) replicas: usize,
    /// Whether the node was a replica of the key at the time of the request, or has been one since.
    pub(crate) at_replica: bool,
}

/// The clock from which a machine reads the time of day.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct MachineClock {
    /// Milliseconds by which the clock is ahead of the true time. Negative if it is behind.
    pub(crate) ahead_ms: i64,
    /// The drift in parts per million. Positive if the clock is too fast.
    pub(crate) drift_ppm: i64,
    pub(crate) drifts_since: Time,
}

/// The true time at which every run begins: 2026-09-21.
const EPOCH_MS: i64 = 1_790_000_000_000;

impl MachineClock {
    pub(crate) fn now_ms(self, now: Time) -> u64 {
        let true_ms = EPOCH_MS + i64::try_from(now.0 / 1_000).unwrap_or(i64::MAX);
        u64::try_from(true_ms + self.ahead_ms + self.drifted_ms(now)).unwrap_or(0)
    }

    /// Changes the speed of the clock, which continues from the time that it shows.
    pub(crate) fn set_drift(&mut self, now: Time, ppm: i64) {
        self.ahead_ms += self.drifted_ms(now);
        self.drift_ppm = ppm;
        self.drifts_since = now;
    }

    fn drifted_ms(self, now: Time) -> i64 {
        let since = now.since(self.drifts_since).as_millis();
        i64::try_from(since).unwrap_or(0) * self.drift_ppm / 1_000_000
    }
}

/// All machines, by number.
#[derive(Debug, Default)]
pub(crate) struct Machines(Vec<Machine>);

impl Machines {
    pub(crate) fn push(&mut self, machine: Machine) {
        self.0.push(machine);
    }

    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Machine> {
        self.0.iter()
    }

    pub(crate) fn find(&self, number: usize) -> Option<&Machine> {
        self.0.get(number)
    }
}

impl Index<usize> for Machines {
    type Output = Machine;

    fn index(&self, number: usize) -> &Machine {
        self.0
            .get(number)
            .expect("there is a machine of that number")
    }
}

impl IndexMut<usize> for Machines {
    fn index_mut(&mut self, number: usize) -> &mut Machine {
        let machine = self.0.get_mut(number);
        machine.expect("there is a machine of that number")
    }
}

impl Machine {
    /// Whether the process is frozen, so that its events have to wait.
    pub(crate) const fn is_frozen(&self) -> bool {
        self.paused > 0
    }

    pub(crate) const fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// The run of the process, if one runs.
    pub(crate) fn running(&self) -> Option<u64> {
        self.process.as_ref().map(|_| self.run)
    }
}

impl Process {
    /// The wait before the next dial. It doubles with each failure, up to a limit.
    pub(crate) fn backoff(failures: u32) -> Duration {
        let NetLimits {
            backoff_min,
            backoff_max,
            ..
        } = NetLimits::DEFAULT;
        backoff_min
            .saturating_mul(1 << failures.min(16))
            .min(backoff_max)
    }
}
