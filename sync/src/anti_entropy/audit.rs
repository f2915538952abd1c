//! The audit: replicas compare the contents of equal versions, which a sync takes for equal.
//!
//! They differ only if dots were used twice, as after a rollback that no witness has seen. A node
//! audits one partition a minute, or all of them on request. The
//! [merge](crate::merge::verdict) checks each arriving delta.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::internals::repair;
use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::{NodeId, Time};

use crate::io::timers::Timer;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::message::Item;
use crate::message::audit::{AuditStep, Fingerprint};
use crate::terms::Terms;

/// The state of the latest requested audit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditProgress {
    /// The number of partitions that are not finished.
    pub partitions_left: usize,
    /// The number of this node's keys that were read.
    pub keys: u64,
    /// The number of partitions in which a replica was unreachable, incomplete or too old.
    pub partitions_unchecked: usize,
    /// The first 100 keys that have differed since the audit or this node began.
    pub differing: BTreeSet<Key>,
}

#[derive(Debug, Default)]
pub(crate) struct Audit {
    waiting: Partitions,
    /// The open questions of a requested audit, with their deadlines.
    asked: BTreeMap<(Partition, NodeId), Time>,
    unchecked: Partitions,
    keys: u64,
    step_at: Option<Time>,
    /// The time and the partition of the last audit in the background.
    last: (Time, Option<Partition>),
}

const EVERY: Duration = Duration::from_mins(1);
const ASKED_MAX: usize = 32;
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(1);

impl Audit {
    pub(crate) fn progress(&self, node: &LocalNode) -> AuditProgress {
        let asked: Partitions = self.asked.keys().map(|it| it.0).collect();
        AuditProgress {
            partitions_left: self.waiting.len() + asked.len(),
            keys: self.keys,
            partitions_unchecked: self.unchecked.len(),
            differing: node.differing.clone(),
        }
    }

    /// Begins to audit all partitions of this node, unless that is in progress.
    pub(crate) fn begin(&mut self, node: &mut LocalNode) {
        if self.waiting.is_empty() && self.asked.is_empty() {
            *self = Self {
                waiting: node.holdings.placed().clone(),
                last: self.last,
                ..Self::default()
            };
            node.differing.clear();
            self.step(node);
        }
    }

    /// Asks for the next partition that has keys, and gives up the overdue questions.
    pub(crate) fn step(&mut self, node: &mut LocalNode) {
        self.step_at = None;
        let is_over = |(_, peer): &(Partition, NodeId), until: &mut Time| {
            *until <= node.io.now || !node.io.is_connected(peer)
        };
        self.unchecked
            .extend(self.asked.extract_if(.., is_over).map(|it| it.0.0));
        let keys = self.keys;
        while self.asked.len() < ASKED_MAX
            && self.keys == keys
            && let Some(partition) = self.waiting.iter().next()
        {
            self.waiting.remove(partition);
            self.ask(partition, node);
        }
        if !self.waiting.is_empty() || !self.asked.is_empty() {
            let wait = if self.keys == keys { PATIENCE } else { PAUSE };
            node.io.advance_timer(&mut self.step_at, wait, Timer::Audit);
        }
    }

    fn ask(&mut self, partition: Partition, node: &mut LocalNode) {
        let own = fingerprints(partition, node);
        self.keys += own.as_ref().map_or(0, |it| it.len() as u64);
        for peer in node.holdings.others(partition) {
            match &own {
                Some(own) if own.is_empty() => {}
                Some(own) if node.io.peers.speaks(peer, Terms::V6) => {
                    node.io.send(peer, compare(partition, own).into());
                    self.asked.insert((partition, peer), node.io.now + PATIENCE);
                }
                Some(_) | None => drop(self.unchecked.insert(partition)),
            }
        }
    }

    /// Audits the next partition in the background, over links that are awake anyway.
    pub(crate) fn sweep(&mut self, node: &mut LocalNode) {
        let (io, peers) = (&node.io, &node.io.peers);
        if io.now < self.last.0 + EVERY || peers.spared.is_everybody() {
            return;
        }
        // The time of day chooses the first partition, so that short runs cover all of them.
        let minute = u16::try_from(io.day_ms() / 60_000 % Partition::COUNT as u64).ok();
        let after = self.last.1.or(minute.and_then(Partition::new));
        let filled = || {
            node.storage
                .index
                .partitions()
                .filter(|it| node.holdings.is_whole(*it))
        };
        self.last = (
            io.now,
            filled()
                .find(|it| Some(*it) > after)
                .or_else(|| filled().next()),
        );
        let Some(partition) = self.last.1 else { return };
        let mut others = node.holdings.others(partition);
        others.retain(|it| {
            io.me < *it
                && peers.speaks(*it, Terms::V6)
                && peers.is_near(it)
                && !peers.spared.speaks_first(it)
        });
        if !others.is_empty()
            && let Some(own) = fingerprints(partition, node)
        {
            others
                .into_iter()
                .for_each(|peer| node.io.send(peer, compare(partition, &own).into()));
        }
    }

    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        step: AuditStep,
        node: &mut LocalNode,
    ) -> Option<()> {
        match step {
            AuditStep::Compare { partition, .. } => {
                let at = Partition::new(partition)?;
                let keys = fingerprints(at, node).map(|own| match compare(at, &own) == step {
                    true => Vec::new(),
                    false => own.into_iter().map(|it| it.1).collect(),
                });
                node.io
                    .send(from, AuditStep::Contents { partition, keys }.into());
            }
            AuditStep::Contents { partition, keys } => {
                let partition = Partition::new(partition)?;
                if self.asked.remove(&(partition, from)).is_some() {
                    self.unchecked.extend(keys.is_none().then_some(partition));
                    node.io
                        .advance_timer(&mut self.step_at, PAUSE, Timer::Audit);
                }
                let mut theirs = BTreeMap::<u64, u64>::new();
                theirs.extend(keys.filter(|it| !it.is_empty())?);
                for (position, (version, state)) in fingerprints(partition, node)? {
                    if theirs.get(&version).is_some_and(|it| *it != state) {
                        let entry = node.storage.entry(&position, &node.io)?;
                        let item = Item {
                            key: entry.key.clone(),
                            object: entry.object.encode(),
                        };
                        node.report_difference(&item.key, from);
                        if item.bytes() <= node.io.config.value_bytes_max
                            && !node.io.journal.is_stuck()
                        {
                            node.io.send_durable(from, AuditStep::State(item).into());
                        }
                    }
                }
            }
            AuditStep::State(Item { key, object }) => {
                let theirs = node.io.decode_object(&object)?;
                let own = node
                    .storage
                    .entry(&key.position(), &node.io)?
                    .object
                    .clone();
                (own.digest() == theirs.digest() && *own != theirs && !node.io.journal.is_full())
                    .then_some(())?;
                node.io.check_room(2 * object.len()).ok()?;
                node.report_difference(&key, from);
                let delta = repair([&own, &theirs]);
                node.merge(Arrival::new(&key, &delta, DeltaOrigin::Correction))
                    .ok()?;
                node.queue_object_for_replicas(&key, &delta);
            }
        }
        Some(())
    }
}

fn compare(partition: Partition, own: &[(Position, Fingerprint)]) -> AuditStep {
    AuditStep::Compare {
        partition: partition.number(),
        sum: own.iter().fold(0, |sum, (_, it)| sum ^ it.1),
    }
}

/// Reads a complete partition without filling the cache. Returns `None` if an object is damaged.
fn fingerprints(partition: Partition, node: &LocalNode) -> Option<Vec<(Position, Fingerprint)>> {
    let (storage, io) = (&node.storage, &node.io);
    node.holdings.is_whole(partition).then_some(())?;
    if storage.is_vacant(partition) {
        return Some(Vec::new());
    }
    let positions = storage.positions_in(partition, io).ok()?.into_iter();
    let found = positions.map(|position| {
        let cached = storage.cached(&position).map(|it| it.object.clone());
        let object = cached.or_else(|| storage.durable(&position, io).ok())?;
        let hash = |bytes: &[u8]| {
            blake3::keyed_hash(position.as_bytes(), bytes)
                .as_bytes()
                .first_chunk()
                .copied()
                .map(u64::from_le_bytes)
        };
        Some((position, (hash(&object.digest())?, hash(&object.encode())?)))
    });
    found.collect()
}
