//! The queue of future events, in the order of virtual time.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::task::Waker;
use std::time::Duration;

use meshwork_membership::{NodeId, Time};

use super::access_line::{LineEvent, Route};
use super::network::Carried;
use super::proof::Act;

/// A future event.
#[derive(Debug)]
pub(crate) enum Event {
    /// An event for one process. It is dropped if that process has ended by then.
    To {
        machine: usize,
        run: u64,
        local: Local,
    },
    /// A frame arrives at a machine, and reaches the process that runs there by then.
    Arrive(Carried),
    /// A packet or a measurement of a link is due.
    OnLine(Route, LineEvent),
    /// A dial succeeds between two processes, each given by its machine and its run.
    Connect { ends: [(usize, u64); 2] },
    /// A link has been silent for so long that it counts as lost.
    LinkSilent {
        pair: (usize, usize),
        link: u64,
        silence: u64,
    },
    /// A link that is not wanted by both ends may have become idle.
    LinkIdle { pair: (usize, usize), link: u64 },
    /// The sleep of an application ends.
    Wake(Waker),
    /// A planned fault begins or ends.
    Act(Act),
}

/// An event for one process.
#[derive(Debug)]
pub(crate) enum Local {
    /// The timer of the process goes off. The process ignores the event if no timer is due.
    Timer,
    /// The disk has ended a flush.
    DiskDone,
    /// The process dials a peer.
    Dial { peer: NodeId, failures: u32 },
    /// The process notices that a link is lost.
    LinkLost { peer: usize, link: u64 },
    /// The process closes a link that has been idle.
    LinkIdle { peer: usize, link: u64 },
    /// A frame arrives.
    Frame(Carried),
    /// The frozen process resumes.
    Resume,
}

impl Local {
    /// The name of the event in the trace.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Timer => "timer",
            Self::DiskDone => "disk done",
            Self::Dial { .. } => "dial",
            Self::LinkLost { .. } => "link lost",
            Self::LinkIdle { .. } => "link idle",
            Self::Frame(_) => "frame",
            Self::Resume => "resume",
        }
    }
}

/// The queue. Events at the same time happen in the order in which they were planned.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    heap: BinaryHeap<QueueEntry>,
    count: u64,
}

#[derive(Debug)]
struct QueueEntry {
    at: Time,
    number: u64,
    event: Event,
}

impl Queue {
    pub(crate) fn push(&mut self, at: Time, event: Event) {
        self.count += 1;
        self.heap.push(QueueEntry {
            at,
            number: self.count,
            event,
        });
    }

    pub(crate) fn pop(&mut self) -> Option<(Time, Event)> {
        self.heap.pop().map(|entry| (entry.at, entry.event))
    }
}

impl Ord for QueueEntry {
    /// Reverses the order, because the heap returns the greatest entry first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

impl PartialOrd for QueueEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for QueueEntry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for QueueEntry {}

/// A time in seconds. The short name keeps schedules readable.
pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A time in milliseconds.
pub(crate) const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}
