//! The audit: replicas compare the contents of equal versions, which a sync takes for equal.
//!
//! They differ only if dots were used twice, as after a rollback that no witness has seen. A node
//! audits one partition a minute, or all of them on request. It also checks each arriving delta.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::Object;
use meshwork_crdt::internals::{repair, repair_before_join};
use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::{NodeId, Time};

use crate::bundle::is_bundle;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::message::Item;
use crate::message::audit::{AuditStep, Fingerprint};
use crate::output::Output;
use crate::terms::Terms;
use crate::{EntryId, is_own};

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
const NAMED_MAX: usize = 100;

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
                node.merge(&key, &delta, None).ok()?;
                node.forward_object(&key, &delta);
            }
        }
        Some(())
    }
}

impl LocalNode {
    /// Counts a key with reused dots. Returns whether `doctor` names it from now on.
    pub(crate) fn note_differing(&mut self, key: &Key) -> bool {
        self.io.counts.divergent_keys += 1;
        self.differing.len() < NAMED_MAX
            && !self.policies.is_erased(key)
            && self.differing.insert(key.clone())
    }

    /// Keeps the state of a key in the history before its repair, and reports the key.
    pub(crate) fn report_difference(&mut self, key: &Key, peer: NodeId) {
        self.note_differing(key);
        let (is_kept, key) = (self.keep_whole(key), key.clone());
        self.io.output(Output::Differed { key, peer, is_kept });
    }

    /// Returns the values for which a delta and this replica have used the same dots, under new ones.
    pub(crate) fn repair(&mut self, key: &Key, delta: &Object) -> Option<Object> {
        let (position, namespace) = (key.position(), key.namespace());
        let object = &self.storage.entry(&position, &self.io)?.object;
        (!object.version().is_disjoint(delta.version())).then_some(())?;
        // Nodes derive the dots of such keys, and rely on the join to choose one value.
        let is_derived = is_own(namespace)
            || is_bundle(key)
            || EntryId::of_key(key).is_some()
            || self.policies.has_claims(namespace);
        let is_replica = self.holdings.is_replica(position.partition());
        (is_replica && !is_derived && !self.policies.is_erased(key)).then_some(())?;
        let writes = repair_before_join(object, delta)?;
        self.report_difference(key, self.io.me);
        Some(writes)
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
