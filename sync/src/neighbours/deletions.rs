//! The schedule on which mirrors pull from the replicas, to learn the deletions that they missed.
//!
//! For a mirrored prefix, which no survey covers, the pull also brings the missed values.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::{NodeId, Time};

use crate::cache::Cache;
use crate::io::Io;
use crate::io::timers::Timer;
use crate::key::Prefix;
use crate::local_node::LocalNode;
use crate::neighbours::backoff::Backoff;
use crate::terms::Terms;

#[derive(Debug, Default)]
pub(super) struct ReplicaPulls {
    /// The prefixes that have had their turn since the latest occasion for a pull.
    begun: BTreeSet<Prefix>,
    /// The prefixes for which a user may be waiting.
    pub(super) requested: BTreeSet<Prefix>,
    /// Since when a pull has waited for the surveys.
    waits_since: Option<Time>,
    pub(super) backoff: Backoff,
    at: Option<Time>,
}

/// The time between two pulls of a connected mirror, which remove its collected tombstones.
const PERIOD: Duration = Duration::from_hours(6);
/// The longest wait for a mirror that is always busy.
const WAIT_MAX: Duration = Duration::from_mins(10);
/// The time without a backlog after which a line counts as free.
const QUIET: Duration = Duration::from_secs(2);

impl ReplicaPulls {
    pub(super) fn schedule(&mut self, wait: Duration, io: &mut Io) {
        self.begun.clear();
        io.advance_timer(&mut self.at, wait, Timer::PullFromReplicas);
    }

    pub(super) fn is_due(&self, now: Time) -> bool {
        self.at.is_some_and(|it| it <= now)
    }

    pub(super) fn is_waiting(&self, prefix: &Prefix) -> bool {
        self.waits_since.is_some() && !self.begun.contains(prefix)
    }

    /// Returns the prefixes to pull now. The others wait until their values come in the usual
    /// way, so that these do not travel twice.
    pub(super) fn take_due(
        &mut self,
        mirrored: &BTreeSet<Prefix>,
        node: &mut LocalNode,
        cache: &Cache,
    ) -> Vec<Prefix> {
        let now = node.io.now;
        let waited = now.since(*self.waits_since.get_or_insert(now));
        let is_held_up = node
            .io
            .peers
            .links
            .values()
            .any(|it| it.flow.receiving_at + QUIET > now);
        let is_busy = waited < WAIT_MAX && (is_held_up || cache.is_catching_up());

        let is_ready = |it: &&Prefix| match self.requested.contains(*it) {
            true => cache.has_asked_for_all(it, node),
            false => !is_busy || !cache.keeps_all(&it.namespace),
        };
        let due = Vec::from_iter(mirrored.difference(&self.begun).filter(is_ready).cloned());
        self.begun.extend(due.iter().cloned());
        if mirrored.is_subset(&self.begun) {
            self.waits_since = None;
            self.schedule(PERIOD, &mut node.io);
        } else {
            let pause = (waited / 32).clamp(Duration::from_millis(50), Duration::from_secs(20));
            node.io
                .advance_timer(&mut self.at, pause, Timer::PullFromReplicas);
        }
        due
    }

    /// Handles the timer, and returns the replicas that together hold the partitions of other nodes.
    pub(super) fn sources(&mut self, node: &LocalNode) -> BTreeMap<NodeId, Partitions> {
        let (peers, mut older) = (&node.io.peers, BTreeSet::new());
        older.extend(
            peers
                .links
                .keys()
                .filter(|it| !peers.speaks(**it, Terms::V6)),
        );
        let elsewhere = Partition::all().filter(|it| !node.holdings.is_replica(*it));
        let sources = node.cover(elsewhere.map(|it| (it, 1)).collect(), &older);
        self.at = None;
        self.waits_since.take_if(|_| sources.is_empty());
        sources
    }
}
