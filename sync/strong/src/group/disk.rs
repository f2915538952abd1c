//! The pace of this voter's disk, and its consequences for heartbeats, elections and the leadership.
//!
//! A leader answers a command only after its own disk has it. It therefore passes the leadership on
//! if its disk is far behind those of a majority. The comparison is relative, so a group with only
//! slow disks keeps its leader.

use std::time::Duration;

use meshwork_membership::Time;
use raft::StateRole;

use super::{Group, Heard};

/// The recent waits for the disk.
#[derive(Debug, Default)]
pub(super) struct DiskPace {
    /// Since when the disk has reported no batch, while one is in progress.
    waits_since: Option<Time>,
    /// The longest recent wait. Each batch halves the earlier ones.
    flush: Duration,
    lag: LeaderLag,
}

/// The comparison of a leader's disk with the disks of its followers.
#[derive(Debug, Default)]
struct LeaderLag {
    /// The ends of the log at the last comparison.
    known: LogEnds,
    /// Since when the followers have committed an entry, and this disk has stored none.
    behind_since: Option<Time>,
    sample: Option<SampledEntry>,
    /// The sum of the waits for the latest samples, which were all slow.
    slow_waits: Duration,
}

/// The indexes up to which the log exists, is committed, and is on this disk.
#[derive(Clone, Copy, Debug, Default)]
struct LogEnds {
    last: u64,
    committed: u64,
    persisted: u64,
}

/// An entry for which the leader measures both waits.
#[derive(Debug)]
struct SampledEntry {
    index: u64,
    proposed_at: Time,
    /// The time that the followers needed, if they have committed the entry without the leader.
    committed_after: Option<Duration>,
}

/// The delay of commands after which a leader passes the leadership on.
const LAG_MAX: Duration = Duration::from_secs(5);

/// A sample is slow if the leader waits this long, and this many times as long as its followers.
/// Equal disks with random delays hardly ever give several such samples in a row.
const SLOW_WAIT_MIN: Duration = Duration::from_millis(100);
const SLOW_FACTOR: u32 = 10;

/// A follower whose disk is silent for this time ignores heartbeats. The leader then stops sending
/// entries, which would fill the follower's memory.
const STALLED_AFTER: Duration = Duration::from_secs(8);

/// The longest wait that counts as a flush. Longer ones are stalls, or pauses of the process.
const FLUSH_MAX: Duration = Duration::from_secs(2);

impl DiskPace {
    pub(super) fn note_handed_over(&mut self, now: Time) {
        self.waits_since.get_or_insert(now);
    }

    pub(super) fn note_stored(&mut self, now: Time, batches_left: usize) {
        self.flush = self.waited(now).min(FLUSH_MAX).max(self.flush / 2);
        self.waits_since = (batches_left > 0).then_some(now);
    }

    pub(super) fn is_stalled(&self, now: Time) -> bool {
        self.waited(now) >= STALLED_AFTER
    }

    fn waited(&self, now: Time) -> Duration {
        let since = self.waits_since;
        since.map_or(Duration::ZERO, |since| now.since(since))
    }
}

impl LeaderLag {
    fn follow(&mut self, now: Time, log: LogEnds) {
        let before = core::mem::replace(&mut self.known, log);

        let is_behind = log.committed > log.persisted;
        let has_progressed = log.persisted > before.persisted;
        let earlier = self.behind_since.filter(|_| !has_progressed);
        self.behind_since = is_behind.then(|| earlier.unwrap_or(now));

        self.follow_sample(now, log);

        // For an older entry, the followers would have a head start.
        if self.sample.is_none() && log.last > before.last {
            self.sample = Some(SampledEntry {
                index: log.last,
                proposed_at: now,
                committed_after: None,
            });
        }
    }

    fn follow_sample(&mut self, now: Time, log: LogEnds) {
        let Some(sample) = &mut self.sample else {
            return;
        };
        let waited = now.since(sample.proposed_at);

        if log.persisted < sample.index {
            if log.committed >= sample.index {
                sample.committed_after.get_or_insert(waited);
            }
            return;
        }

        let is_slower = |followers: Duration| waited >= SLOW_WAIT_MIN.max(followers * SLOW_FACTOR);
        self.slow_waits = match sample.committed_after.is_some_and(is_slower) {
            true => self.slow_waits + waited,
            false => Duration::ZERO,
        };
        self.sample = None;
    }

    fn is_too_long(&self, now: Time) -> bool {
        let is_stalled = self.behind_since.is_some_and(|it| now.since(it) >= LAG_MAX);
        is_stalled || self.slow_waits >= LAG_MAX
    }
}

impl Group {
    /// Compares the disk of this leader with those of its followers.
    pub(super) fn compare_disks(&mut self, now: Time) {
        let raft = &self.raft.raft;
        if raft.state != StateRole::Leader {
            self.disk.lag = LeaderLag::default();
            return;
        }

        let ends = LogEnds {
            last: raft.raft_log.last_index(),
            committed: raft.raft_log.committed,
            persisted: raft.raft_log.persisted,
        };
        self.disk.lag.follow(now, ends);
    }

    /// Transfers the leadership, if this disk delays the group.
    pub(super) fn yield_to_faster_disk(&mut self, now: Time) {
        if !self.disk.lag.is_too_long(now) {
            return;
        }

        let Some(successor) = self.best_successor(|_, heard| heard == Heard::Lately) else {
            return;
        };

        tracing::warn!(
            "the disk of this node delays the strong group, so another voter takes the leadership"
        );
        // A transfer blocks all commands, so a failed one is repeated only after a further delay.
        self.disk.lag.behind_since = None;
        self.disk.lag.slow_waits = Duration::ZERO;
        self.raft.transfer_leader(successor);
    }

    /// Returns the shortest tick with which a running election outlasts its flushes: that of the
    /// candidate, and then those of the voters.
    pub(super) fn tick_for_votes(&self) -> Duration {
        let raft = &self.raft.raft;
        let awaits_votes =
            raft.leader_id == raft::INVALID_ID && raft.state != StateRole::PreCandidate;
        match awaits_votes {
            true => self.disk.flush / 2,
            false => Duration::ZERO,
        }
    }
}
