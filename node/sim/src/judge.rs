//! The checks at every step.

use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::Object;
use meshwork_dht::Position;
use meshwork_protocol::{MemberStatus, Output, Status};
use meshwork_sync::{
    Found, Key, Level, Output as Replicated, ReadError, ReadStore, Written, stored_copy,
    stored_object, stored_version,
};

use super::machine::{AskedRead, AskedWrite, Process};
use super::violation::Violation;
use super::world::Inner;

impl Inner {
    /// Checks an output of a node for an application.
    pub(crate) fn judge(&mut self, machine: usize, output: &Output) {
        let Some(process) = &mut self.machines[machine].process else {
            return;
        };
        if let Output::Replication(Replicated::Written { id, result }) = output {
            let asked = process.writes.remove(id);
            if let (Some(asked), Ok(written)) = (asked, result)
                && !written.is_nothing()
            {
                // A disk that confirmed the write may have lost its data since.
                if asked.level == Level::Local || asked.since > self.disk_lost {
                    self.judge_durable(machine, &asked, written);
                }
                self.judge_believed(machine, &asked.key);
                self.note_underway(machine, &asked, written);
                self.promise(machine, &asked.key, asked.level, written);
                self.judge_dot(machine, asked.key, written);
            }
        } else if let Output::Replication(Replicated::Differed { key, .. }) = output
            && !crate::proof::has_reused_dots(key)
            && !is_named_in(&self.garbled, key)
        {
            self.violate(Violation::ContentsDiffer {
                machine,
                key: key.clone(),
            });
        } else if let Output::Replication(Replicated::Found { id, result }) = output {
            let Some(asked) = process.reads.remove(id) else {
                return;
            };
            match result {
                Ok(found) => {
                    self.judge_session(machine, &asked, found);
                    if found.object.is_empty() {
                        self.judge_absence(machine, asked.key);
                    }
                }
                Err(error) if asked.level == Level::Any => {
                    self.judge_refusal(machine, asked.key, error);
                }
                Err(_) => {}
            }
        }
    }

    /// Checks that a read shows everything that its session has written or seen before, at any
    /// node.
    fn judge_session(&mut self, machine: usize, asked: &AskedRead, found: &Found) {
        let mut shown = asked.since.clone();
        shown.join(found.object.version());
        if shown.is_superset(&asked.seen) {
            return;
        }
        // Tombstones may have been collected since.
        shown.join(&asked.forgotten);
        shown.join(&self.forgotten_by_now(&asked.key));
        let written = self.dots.iter().filter(|(_, key)| **key == asked.key);
        let mut seen = written.filter(|(dot, _)| asked.seen.contains(**dot));
        if seen.any(|(dot, _)| !shown.contains(*dot)) {
            let key = asked.key.clone();
            self.violate(Violation::WentBack { machine, key });
        }
    }

    /// Checks that a read at level `any` shows the copy on this node, even if no other node is
    /// reachable.
    fn judge_refusal(&mut self, machine: usize, key: Key, error: &ReadError) {
        let is_for_others = matches!(
            error,
            ReadError::NotHere | ReadError::Unavailable { .. } | ReadError::Timeout { .. }
        );
        let (store, position) = (self.store(machine), key.position());
        let object = stored_object(&*store, &position).is_ok_and(|found| found.is_some());
        let copy = stored_copy(&*store, &position).is_ok_and(|found| found.is_some());
        if is_for_others && (object || copy) {
            self.violate(Violation::CopyHidden { machine, key });
        }
    }

    /// Checks that a replica with a damaged record does not answer as if the key had never been
    /// written. It must report the damage or ask the other replicas.
    fn judge_absence(&mut self, machine: usize, key: Key) {
        let found = stored_object(&*self.store(machine), &key.position());
        let is_damaged = matches!(found, Err(ReadStore::Damaged { .. }));
        if is_damaged && self.replicas(machine, &key).contains(&machine) {
            self.violate(Violation::DamageHidden { machine, key });
        }
    }

    /// Checks invariant 1 when a violation is easiest to see: at the moment a write is
    /// acknowledged.
    fn judge_durable(&mut self, machine: usize, asked: &AskedWrite, written: &Written) {
        let AskedWrite { key, level, .. } = asked;
        let holds = |n: &usize| {
            let found = stored_version(&*self.store(*n), &key.position());
            found.is_ok_and(|version| version.contains(written.dot))
        };
        let replicas = self.replicas(machine, key);
        let (needed, disks) = match level {
            Level::Local | Level::Any | Level::Auto => (1, machine..machine + 1),
            Level::One | Level::Quorum | Level::All => {
                let placed = replicas.len().min(asked.replicas);
                (level.needed(placed), 0..self.machines.len())
            }
        };
        // A node that only forwards a write has a copy that counts towards no consistency level.
        let is_replica = asked.at_replica || replicas.contains(&machine);
        let counts = |n: &usize| *n != machine || is_replica || *level < Level::One;
        let durable: Vec<usize> = disks.filter(counts).filter(holds).collect();
        if durable.len() < needed {
            self.violate(Violation::NotDurable {
                machine,
                key: key.clone(),
                dot: written.dot,
                level: *level,
                needed,
                durable,
                replicas,
            });
        }
    }

    /// The machines on which a key is placed, as one machine sees it.
    pub(crate) fn replicas(&self, machine: usize, key: &Key) -> Vec<usize> {
        let process = self.machines[machine].process.as_ref();
        let placement = process.map(|process| process.node.placement());
        let ids = placement.map(|placement| placement.replicas(key.position().partition()));
        let numbers = ids.into_iter().flatten().filter_map(|id| self.number(*id));
        numbers.collect()
    }

    /// Checks invariant 2: no dot stands for two writes.
    fn judge_dot(&mut self, machine: usize, key: Key, written: &Written) {
        if let Some(before) = self.dots.insert(written.dot, key.clone()) {
            self.violate(Violation::DotTwice {
                machine,
                dot: written.dot,
                key,
                before,
            });
        }
    }

    /// The first difference from an idle, converged mesh long after the last fault; `None` if there
    /// is none.
    pub(crate) fn unrest(&self) -> Option<String> {
        let members: Vec<usize> = (0..self.machines.len())
            .filter(|n| !self.machines[*n].retired)
            .collect();
        for &machine in &members {
            if let Some(unrest) = self.unrest_of(machine, &members) {
                return Some(format!("n{machine} {unrest}"));
            }
        }
        self.disagreement(&members)
    }

    fn unrest_of(&self, machine: usize, members: &[usize]) -> Option<String> {
        let Some(process) = &self.machines[machine].process else {
            return Some("does not run".into());
        };
        if process.dispatcher.leaving.is_some() {
            return Some("is still on its way out".into());
        }
        let status = process.node.status(self.now);
        let alive = status.members.iter();
        let alive = alive.filter(|member| member.state == "alive");
        let alive: Vec<&str> = alive.map(|member| member.name.as_str()).collect();
        if alive.len() != members.len() {
            return Some(format!("knows {alive:?} for alive"));
        }
        if let Some(failure) = status.store_failure {
            return Some(format!("has a store that failed: {failure}"));
        }
        // A strong group cannot continue after its voters have lost their disks, and its nodes
        // report this.
        if let Some(reason) = &status.strong.out
            && self.strong_excuse().is_none()
        {
            return Some(format!("takes no part in the strong group: {reason}"));
        }
        // The other nodes cannot know that a lost machine will not return. They keep the data that
        // it lacks, and some transfers of partitions wait for it.
        let gone = self.gone.map(|gone| self.machines[gone].id.to_string());
        let is_gone = |member: &&MemberStatus| Some(&member.id) == gone.as_ref();
        let mut others = status.members.iter().filter(|member| !is_gone(member));
        let waits_for_others = others.any(|member| member.holds_up > 0);
        let lost = status.members.iter().find(is_gone);
        let waits_for_gone = lost.map_or(0, |lost| lost.holds_up);
        let filling = match waits_for_others {
            true => status.partitions_filling,
            false => status.partitions_filling - waits_for_gone,
        };
        let leaving = match gone {
            Some(_) => 0,
            None => status.partitions_leaving,
        };
        if (filling, leaving) != (0, 0) {
            let first = process.node.replication().first_moving();
            let first = first.map_or_else(String::new, |first| format!(", one of them {first}"));
            return Some(format!(
                "fills {filling} partitions and leaves {leaving}{first}"
            ));
        }
        if let Some(waits) = waiting(&status, gone.as_deref()) {
            return Some(waits);
        }
        if let Some(lacks) = self.lacks_kept(process) {
            return Some(lacks);
        }
        if !process.writes.is_empty() {
            return Some(format!("has {} open writes", process.writes.len()));
        }
        None
    }

    /// Describes the partitions that a node should mirror and lacks.
    fn lacks_kept(&self, process: &Process) -> Option<String> {
        let kept = process.node.replication().kept();
        let lacks: usize = kept.iter().map(|kept| kept.missing).sum();
        // Partitions that wait for a dead machine do not count on any node.
        let is_fault = lacks > 0 && self.gone.is_none();
        is_fault.then(|| {
            let first = process.node.replication().first_missing();
            format!(
                "keeps a namespace, and lacks {lacks} partitions of it, one of them {}",
                first.unwrap_or_default()
            )
        })
    }

    /// Describes the version that a machine has stored of an object.
    fn version_of(&self, machine: usize, position: &Position) -> String {
        match stored_object(&*self.store(machine), position) {
            Ok(Some((key, object))) => {
                let (version, replicas) = (object.version(), self.replicas(machine, &key));
                format!("n{machine} has {key} at {version:?} and places it on {replicas:?}")
            }
            Ok(None) | Err(_) => format!("n{machine} has nothing"),
        }
    }

    /// A key that has different values on its replicas, or that one of them lacks.
    fn disagreement(&self, members: &[usize]) -> Option<String> {
        let mut positions = Vec::new();
        for &machine in members {
            match meshwork_sync::stored_positions(&*self.store(machine)) {
                Ok(found) => positions.extend(found),
                Err(error) => return Some(format!("n{machine} cannot be read: {error}")),
            }
        }
        positions.sort_unstable();
        positions.dedup();
        let first = *members.first()?;
        let placement = self.machines[first].process.as_ref()?.node.placement();
        let places_apart = |n: &&usize| {
            let process = self.machines[**n].process.as_ref();
            process.is_some_and(|it| it.node.placement().digest() != placement.digest())
        };
        if let Some(other) = members.iter().find(places_apart) {
            return Some(format!("n{first} and n{other} place keys differently"));
        }
        for position in positions {
            let replicas = placement.replicas(position.partition());
            let mut seen = None;
            let (placed, strays): (Vec<_>, Vec<_>) = (0..self.machines.len())
                .filter(|number| !self.machines[*number].retired)
                .partition(|number| replicas.contains(&self.machines[*number].id));
            for number in placed {
                let object = match stored_object(&*self.store(number), &position) {
                    Ok(object) => object,
                    Err(error) => return Some(format!("n{number}: {error}")),
                };
                // One replica may have collected the tombstone of a deleted key before another.
                let object = object.filter(|(_, object)| object.has_value());
                let object = object.map(|(_, object)| object);
                match &seen {
                    None => seen = Some((number, object)),
                    Some((_, before)) if is_shown_alike(before.as_deref(), object.as_deref()) => {}
                    Some((other, _)) => {
                        let [one, two] = [*other, number].map(|n| self.version_of(n, &position));
                        return Some(format!(
                            "n{other} and n{number} differ about {position:.8}: {one}, and {two}"
                        ));
                    }
                }
            }
            // A copy that awaits its handoff may be the only one with writes that were made while
            // no replica was reachable.
            for number in strays {
                let stray = stored_object(&*self.store(number), &position)
                    .ok()
                    .flatten();
                let lacks = |(key, object): &(Key, Arc<Object>)| {
                    seen.as_ref().is_some_and(|(replica, held)| {
                        let mut held = held.as_deref().cloned().unwrap_or_default();
                        let version = self.known(*replica, key);
                        held.has_seen(&version.unwrap_or_default());
                        !self.holds(key, &held, object)
                    })
                };
                if let Some((key, _)) = stray.filter(lacks) {
                    return Some(format!("n{number} has of {key} what its replicas lack"));
                }
            }
        }
        None
    }
}

/// Whether two replicas show the same values. Until their next sync, one of them may remember more
/// deletions.
fn is_shown_alike(one: Option<&Object>, other: Option<&Object>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => one.values().eq(other.values()),
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    }
}

/// The backlog for members other than the one that is gone for good.
fn waiting(status: &Status, gone: Option<&str>) -> Option<String> {
    let waits = |member: &&MemberStatus| {
        let lags = member.lag_deltas + member.lag_partitions > 0;
        lags && Some(member.id.as_str()) != gone
    };
    let behind = status.members.iter().filter(waits).map(|member| {
        let (name, state) = (&member.name, member.state);
        let (deltas, partitions) = (member.lag_deltas, member.lag_partitions);
        format!("{name} ({state}, {deltas} and {partitions} partitions)")
    });
    let behind: Vec<String> = behind.collect();
    let unknown = gone.is_none() && status.outbox_deltas + status.outbox_partitions > 0;
    (unknown || !behind.is_empty()).then(|| {
        let deltas = status.outbox_deltas;
        format!("has {deltas} deltas that wait for {}", behind.join(", "))
    })
}

/// The time in which a mesh must converge after the last fault.
///
/// It covers one period of retried dials, of probes of members that were considered dead, and of
/// anti-entropy, each with the time to transfer its data.
pub(crate) const CONVERGE_MAX: Duration = Duration::from_secs(180);

/// Whether a garbled message has named this key. Such a message can be well-formed, and give a dot
/// another value, which replicas have to repair when the true value arrives.
fn is_named_in(garbled: &[Vec<u8>], key: &Key) -> bool {
    let length = u8::try_from(key.name().len()).unwrap_or(u8::MAX);
    let encoded = [&[length], key.name()].concat();

    let mut parts = garbled.iter().flat_map(|it| it.windows(encoded.len()));
    parts.any(|it| it == encoded)
}
