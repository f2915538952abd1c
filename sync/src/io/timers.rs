//! The purposes of timers.

use core::time::Duration;

use meshwork_dht::Position;
use meshwork_membership::{NodeId, Time};

use crate::io::Io;
use crate::request::RequestId;

/// The purpose of a timer. A timer that fires late finds nothing to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Write(RequestId),
    Read(u64),
    Hedge(u64),
    List(u64),
    /// The node that was asked for the whole listing has not answered in time: query the replicas.
    Relist(u64),
    Survey,
    Surveyed(u64),
    Push(NodeId, u64),
    /// The writes that were deferred for a peer are pushed.
    Deferred(NodeId),
    /// The wait for the neighbors of a peer ends.
    Deliver,
    /// Syncs that wait for their turn are checked.
    Turn,
    Unpark(NodeId, u64),
    Offer(NodeId, Position),
    Session(NodeId, u64),
    AntiEntropy,
    /// A peer has connected.
    Arrival,
    SyncAgain,
    Contact,
    Waiting,
    Sweep,
    Expire,
    Deadline,
    Answers,
    RetryStore,
    Collect,
    /// Copies that are no longer in use are prepared for their handoff.
    Handoff,
    /// Further cached copies in complete partitions are adopted.
    Adopt,
    /// Superseded states are collected.
    History,
    /// The latest states of keys that have paused are stored.
    PendingStates,
    /// Replicas were asked for superseded states.
    Asked(u64),
    Export(RequestId),
    /// The agreements with neighbours are reviewed, and stalled pulls continue.
    Neighbours,
    /// Changed keys are announced to neighbours.
    Announce,
    /// The walk that fills catalogues continues.
    Catalogue,
    PullFromReplicas,
    /// Carried changes are compared with the replicas.
    Carried,
    /// The search for erased keys continues.
    Erase,
    /// The usage of quotas is counted or reported.
    Usage,
    /// Peers that have not testified are asked again.
    Testimony,
    /// The position of this store goes to its witnesses.
    Witness,
    /// The writes of a rolled-back store move on, if this batch is durable.
    Fork(u64),
    Audit,
    Index,
}

impl Io {
    /// Sets a timer. The same timer may be set for several times.
    pub(crate) fn set_timer(&mut self, at: Time, timer: Timer) {
        self.timers.insert((at, timer));
    }

    /// Sets a timer that fires after `wait`. Returns its time.
    pub(crate) fn set_timer_in(&mut self, wait: Duration, timer: Timer) -> Time {
        let at = self.now + wait;
        self.set_timer(at, timer);
        at
    }

    /// Lets a timer fire after `wait` at the latest. `set_for` remembers its time.
    pub(crate) fn advance_timer(
        &mut self,
        set_for: &mut Option<Time>,
        wait: Duration,
        timer: Timer,
    ) {
        if set_for.is_none_or(|at| at > self.now + wait)
            && let Some(before) = set_for.replace(self.set_timer_in(wait, timer))
        {
            self.cancel_timer(before, timer);
        }
    }

    /// Cancels a timer. Returns whether it was set.
    pub(crate) fn cancel_timer(&mut self, at: Time, timer: Timer) -> bool {
        self.timers.remove(&(at, timer))
    }

    /// Lets all timers fire now for which `is_meant` is true.
    pub(crate) fn fire_now(&mut self, is_meant: impl Fn(&Timer) -> bool) {
        let meant = self.timers.extract_if(.., |(_, timer)| is_meant(timer));
        let meant: Vec<Timer> = meant.map(|(_, timer)| timer).collect();
        self.timers
            .extend(meant.into_iter().map(|timer| (self.now, timer)));
    }

    /// The timers that are due, in their order.
    pub(crate) fn due_timers(&self) -> Vec<(Time, Timer)> {
        self.timers
            .range(..=(self.now, Timer::LAST))
            .copied()
            .collect()
    }

    pub(crate) fn next_timer(&self) -> Option<Time> {
        self.timers.first().map(|(at, _)| *at)
    }
}

impl Timer {
    /// The timer that sorts behind all others of its time.
    const LAST: Self = Self::Index;
}
