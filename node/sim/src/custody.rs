//! Checks which machines must hold a write: when a node claims that its copies count towards
//! quorums, and when a node drops a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshwork_crdt::{CausalContext, Dot, Object};
use meshwork_dht::{Partition, Position};
use meshwork_membership::Time;
use meshwork_sync::{
    Batch, Key, Level, ReadStore, Written, dropped_in, says_complete, stored_complete,
    stored_object, stored_outbox, stored_seen, stored_version,
};

use super::violation::Violation;
use super::world::Inner;

/// Writes that were acknowledged by a quorum or by all replicas, while all nodes agreed on the
/// replica set.
///
/// From then on, every quorum contains a replica that holds the write, wherever partitions move.
#[derive(Debug, Default)]
pub(crate) struct Promised {
    writes: BTreeMap<Key, BTreeMap<Dot, Promise>>,
}

#[derive(Debug)]
struct Promise {
    level: Level,
    at: Time,
    /// The replicas at that time, whether or not each of them already held the write.
    replicas: Vec<usize>,
}

/// The partitions that count towards quorums according to a machine's disk.
#[derive(Debug, Clone, Default)]
pub(crate) struct Claims {
    partitions: BTreeSet<Partition>,
    /// When the node last decided on its claims. Partitions that it claims next must contain the
    /// writes acknowledged before this time.
    since: Time,
    /// Since when the machine has had this disk.
    disk_since: Time,
}

impl Claims {
    /// The claims that return with a snapshot. They were checked when the node made them.
    pub(crate) fn of_snapshot(store: &dyn meshwork_sync::Store, now: Time) -> Self {
        Self {
            partitions: stored_complete(store).unwrap_or_default(),
            ..Self::none(now)
        }
    }

    /// The claims of a disk that was empty or replaced at this time.
    pub(crate) const fn none(since: Time) -> Self {
        Self {
            partitions: BTreeSet::new(),
            since,
            disk_since: since,
        }
    }
}

/// Decisions of a node that its disk has not stored yet. A full disk stores them much later.
#[derive(Debug, Default)]
pub(crate) struct Decided {
    /// When the node first decided on new claims.
    claims: Option<Time>,
    /// The copies that the node drops.
    drops: BTreeSet<Position>,
}

impl Inner {
    /// Checks the decisions in a batch when the node hands the batch over. They must be right at
    /// that time, however late the disk stores them.
    pub(crate) fn judge_decisions(&mut self, machine: usize, batch: &Batch) {
        self.judge_drops(machine, batch);
        if says_complete(batch) {
            self.machines[machine]
                .decided
                .claims
                .get_or_insert(self.now);
        }
    }

    /// Records an acknowledged write, if all nodes agree on the replicas of its key.
    pub(crate) fn promise(&mut self, machine: usize, key: &Key, level: Level, written: &Written) {
        if level >= Level::Quorum && self.agrees_on_replicas(machine, key) {
            let promise = Promise {
                level,
                at: self.now,
                replicas: self.replicas(machine, key),
            };
            let writes = self.promised.writes.entry(key.clone()).or_default();
            writes.insert(written.dot, promise);
        }
    }

    /// Whether all running nodes see the same replicas of a key as this one. Nodes that are down
    /// may be behind.
    fn agrees_on_replicas(&self, machine: usize, key: &Key) -> bool {
        let here = self.replicas(machine, key);
        let running = |n: &usize| self.machines[*n].is_up() && !self.machines[*n].retired;
        let mut others = (0..self.machines.len()).filter(running);
        others.all(|other| self.replicas(other, key) == here)
    }

    /// Checks the claims that a machine's disk has just made durable. Partitions that newly count
    /// towards quorums must contain the writes that were promised before.
    pub(crate) fn judge_claims(&mut self, machine: usize) {
        let Ok(complete) = stored_complete(&*self.store(machine)) else {
            return;
        };
        let target = &self.machines[machine];
        let claims = Claims {
            partitions: complete,
            since: target.decided.claims.unwrap_or(self.now),
            disk_since: target.claims.disk_since,
        };
        let before = std::mem::replace(&mut self.machines[machine].claims, claims);
        let claims = &self.machines[machine].claims;
        let is_new = |key: &Key| {
            let partition = key.position().partition();
            claims.partitions.contains(&partition) && !before.partitions.contains(&partition)
        };
        let writes = self.promised.writes.iter().filter(|(key, _)| is_new(key));
        let missing = writes.flat_map(|(key, writes)| {
            let version = self.known(machine, key);
            let lacks = move |dot: &Dot| {
                version
                    .as_ref()
                    .is_ok_and(|version| !version.contains(*dot))
            };
            // A replica that did not count yet was not part of the quorum that acknowledged the
            // write. It may lack the write, because every quorum of the same replicas overlaps with
            // that one.
            let due = writes.iter().filter(|(_, promise)| {
                let among = promise.replicas.contains(&machine);
                promise.at < before.since && !(among && promise.at > before.disk_since)
            });
            due.filter(move |(dot, _)| lacks(dot))
                .map(move |(dot, promise)| (key.clone(), *dot, promise.level))
        });
        let missing = missing.collect::<Vec<_>>();
        if let Some((key, dot, level)) = missing.into_iter().next() {
            self.note_custody(&key, dot);
            self.violate(Violation::CountsTooEarly {
                machine,
                key,
                dot,
                level,
            });
        }
    }

    /// Checks the replicas that the user of a key believes to be complete. They must hold the
    /// writes that were promised while they were not replicas.
    pub(crate) fn judge_believed(&mut self, user: usize, key: &Key) {
        let partition = key.position().partition();
        let process = |n: usize| self.machines[n].process.as_ref();
        let Some(user_node) = process(user).map(|process| &process.node) else {
            return;
        };
        let believed = self.replicas(user, key).into_iter().filter(|replica| {
            let target = &self.machines[*replica];
            let counts = process(*replica)
                .is_some_and(|process| process.node.replication().is_whole(partition));
            // Received data may not be on the disk yet. A replica does not show it before.
            *replica != user
                && counts
                && target.disk.is_idle()
                && target.claims.partitions.contains(&partition)
                && user_node.replication().believes(target.id, partition)
        });
        let writes = self.promised.writes.get(key);
        let lacks = |replica: usize| {
            let version = self.known(replica, key).ok()?;
            let mut due = writes.into_iter().flatten().filter(|(_, promise)| {
                !promise.replicas.contains(&replica)
                    && promise.at > self.machines[replica].claims.disk_since
            });
            let lacking = due.find(|(dot, _)| !version.contains(**dot))?;
            Some((replica, *lacking.0, lacking.1.level))
        };
        let lacking = believed.filter_map(lacks).collect::<Vec<_>>();
        if let Some((machine, dot, level)) = lacking.into_iter().next() {
            self.note_custody(key, dot);
            self.violate(Violation::CountsTooEarly {
                machine,
                key: key.clone(),
                dot,
                level,
            });
        }
    }

    /// The version of a key that a disk has seen. It includes the tombstones that the replicas have
    /// collected.
    pub(super) fn known(&self, machine: usize, key: &Key) -> Result<CausalContext, ReadStore> {
        let mut version = stored_version(&*self.store(machine), &key.position())?;
        version.join(&self.forgotten(key));
        Ok(version)
    }

    pub(crate) fn forgotten(&self, key: &Key) -> CausalContext {
        let (mut forgotten, position) = (CausalContext::new(), key.position());
        for machine in 0..self.machines.len() {
            let store = self.store(machine);
            let seen = stored_seen(&*store, position.partition()).ok().flatten();
            if let Some(mut seen) = seen
                && let Ok(found) = stored_object(&*store, &position)
            {
                let found = found.unwrap_or_else(|| (key.clone(), Arc::default()));
                seen.subtract(found.1.version());
                forgotten.join(&seen);
            }
        }
        self.written_among(key, &forgotten)
    }

    /// Like `forgotten`, but for what nodes show: a node collects a tombstone before its disk has
    /// stored this.
    pub(crate) fn forgotten_by_now(&self, key: &Key) -> CausalContext {
        let (mut forgotten, position) = (self.forgotten(key), key.position());
        for (number, machine) in self.machines.iter().enumerate() {
            let replication = machine.process.as_ref().map(|it| it.node.replication());
            let seen = replication.and_then(|it| it.forgotten(position.partition()));
            if let Some(seen) = seen
                && let Ok(Some((_, object))) = stored_object(&*self.store(number), &position)
                && object.is_deleted()
            {
                forgotten.join(&self.written_among(key, seen));
            }
        }
        forgotten
    }

    /// The acknowledged writes of a key that are in a context.
    fn written_among(&self, key: &Key, context: &CausalContext) -> CausalContext {
        if context.is_empty() {
            return CausalContext::new();
        }
        let written = self.dots.iter().filter(|(_, of)| *of == key);
        CausalContext::from_dots(written.map(|(dot, _)| *dot)).common(context)
    }

    /// Notes in the timeline which machines hold a write, and which replicas of its key each
    /// machine sees. The reader of a violation needs this first.
    pub(super) fn note_custody(&mut self, key: &Key, dot: Dot) {
        let position = key.position();
        for machine in 0..self.machines.len() {
            let found = stored_version(&*self.store(machine), &position);
            let has = found.is_ok_and(|version| version.contains(dot));
            let counts = self.machines[machine]
                .claims
                .partitions
                .contains(&position.partition());
            let replicas = self.replicas(machine, key);
            let stored = match stored_object(&*self.store(machine), &position) {
                Ok(Some((_, object))) if object.has_value() => "a value",
                Ok(Some(_)) => "a tombstone",
                Ok(None) => "nothing",
                Err(_) => "a damaged record",
            };
            let protocol = self.machines[machine].protocol;
            self.note(format_args!(
                "n{machine} {} {dot} of {key}{}; it stores {stored}, speaks protocol {protocol}, and sees the replicas {replicas:?}",
                if has { "holds" } else { "lacks" },
                if counts { " and counts" } else { "" },
            ));
        }
    }

    /// Checks the copies that a node drops: each must be held by the replicas, or wait for them in
    /// an outbox.
    fn judge_drops(&mut self, machine: usize, batch: &Batch) {
        // A disk that lost data may have held the copy or its outbox. Decisions that gathered
        // behind a slow disk may date from before the last change of members.
        if self.disk_lost > Time::ZERO || self.members_changed >= self.machines[machine].submitted {
            return;
        }
        for position in dropped_in(batch) {
            if !self.machines[machine].decided.drops.insert(position) {
                continue;
            }
            let Ok(Some((key, mine))) = stored_object(&*self.store(machine), &position) else {
                continue;
            };
            let replicas = self.replicas(machine, &key);
            // While members come and go, each node decides by the member list that it has.
            if replicas.contains(&machine) || !self.agrees_on_replicas(machine, &key) {
                continue;
            }
            let lacks = |other: &&usize| self.lacks(**other, &key, &mine);
            // Most replicas hold the copy, and another replica receives it from them. A replica that
            // has just returned counts towards quorums only after a sync, but it holds the copy.
            let partition = position.partition();
            let lacking: Vec<usize> = replicas.iter().filter(lacks).copied().collect();
            if lacking.len() < replicas.len().div_ceil(2) {
                continue;
            }
            if let Some(lacks) = lacking.first().copied() {
                let seen = stored_seen(&*self.store(lacks), partition).ok().flatten();
                self.note(format_args!(
                    "n{machine} has {:?} of {key}, with a value: {}; n{lacks} has forgotten {seen:?}",
                    mine.version(),
                    mine.has_value()
                ));
                for other in 0..self.machines.len() {
                    let found = stored_object(&*self.store(other), &position);
                    let found = found.ok().flatten().map(|(_, object)| object);
                    let holds = found.map_or("nothing", |found| {
                        if self.holds(&key, &found, &mine) {
                            "all"
                        } else {
                            "some"
                        }
                    });
                    let placed = self.replicas(other, &key);
                    let outbox =
                        stored_outbox(&*self.store(other), &self.machines[lacks].id, &position);
                    let waits = outbox.is_ok_and(|waits| !waits.is_empty());
                    self.note(format_args!(
                        "n{other} holds {holds} of it, to it the replicas are {placed:?}; something waits there for n{lacks}: {waits}"
                    ));
                }
                self.violate(Violation::DroppedTooEarly {
                    machine,
                    key,
                    lacks,
                });
            }
        }
    }

    /// Whether a machine lacks part of an object that no other node is about to send.
    fn lacks(&self, machine: usize, key: &Key, object: &Object) -> bool {
        let (target, position) = (&self.machines[machine], key.position());
        let Ok(found) = stored_object(&*self.store(machine), &position) else {
            return false;
        };
        let mut held = found.map_or_else(Object::new, |(_, object)| (*object).clone());
        let forgotten = stored_seen(&*self.store(machine), position.partition());
        held.has_seen(&forgotten.ok().flatten().unwrap_or_default());
        if target.retired || self.holds(key, &held, object) {
            return false;
        }
        for other in 0..self.machines.len() {
            let waiting = stored_outbox(&*self.store(other), &target.id, &position);
            held.join(&waiting.unwrap_or_default());
        }
        !self.holds(key, &held, object)
    }

    /// Whether `held` contains everything in `object`. The version of an object that was deleted
    /// before may include writes of other keys, which do not matter here.
    pub(super) fn holds(&self, key: &Key, held: &Object, object: &Object) -> bool {
        let mut both = held.clone();
        both.join(object);
        let mut written = self.dots.iter().filter(|(_, of)| *of == key);
        let mut is_known = || {
            written
                .all(|(dot, _)| held.version().contains(*dot) || !object.version().contains(*dot))
        };
        both == *held || (both.values().eq(held.values()) && is_known())
    }
}
