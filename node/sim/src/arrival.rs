//! Checks that a node is right when it reports its writes as delivered.

use meshwork_crdt::Dot;
use meshwork_membership::Time;
use meshwork_sync::{Key, Level, Written, stored_version};

use super::machine::AskedWrite;
use super::violation::Violation;
use super::world::Inner;

/// An acknowledged write that its node has not reported as delivered yet.
#[derive(Debug)]
pub(crate) struct Underway {
    key: Key,
    dot: Dot,
    /// When the write was requested. A replica's confirmation may arrive after the disk of that
    /// replica was lost.
    since: Time,
    /// The number of disks that must hold the write once it is reported as delivered.
    needed: usize,
}

impl Inner {
    pub(crate) fn note_underway(&mut self, machine: usize, asked: &AskedWrite, written: &Written) {
        let placed = self.replicas(machine, &asked.key).len();
        self.machines[machine].underway.push(Underway {
            key: asked.key.clone(),
            dot: written.dot,
            since: asked.since,
            needed: Level::Quorum.needed(placed.min(asked.replicas)),
        });
    }

    /// Returns the writes that a node reports as delivered, with all others or for their key.
    fn take_arrived(&mut self, machine: usize) -> Vec<Underway> {
        let machine = &mut self.machines[machine];
        let Some(node) = machine.process.as_ref().map(|process| &process.node) else {
            return Vec::new();
        };
        let have_all_arrived = node.has_arrived(None);
        let has_arrived = |it: &mut Underway| have_all_arrived || node.has_key_arrived(&it.key);
        machine.underway.extract_if(.., has_arrived).collect()
    }

    /// The machine of the only server that a node knows.
    fn only_server(&self, machine: usize) -> Option<usize> {
        let servers = self.machines[machine]
            .process
            .as_ref()?
            .node
            .placement()
            .servers();
        self.number(*servers.first().filter(|_| servers.len() == 1)?)
    }

    /// Asks every running node whether its writes are delivered, and compares the answer with the
    /// disks.
    pub(crate) fn judge_arrivals(&mut self) {
        for machine in 0..self.machines.len() {
            for underway in self.take_arrived(machine) {
                let Underway {
                    key, dot, needed, ..
                } = underway;
                let holds = |other: &usize| {
                    let found = stored_version(&*self.store(*other), &key.position());
                    found.is_ok_and(|version| version.contains(dot))
                };
                let durable: Vec<usize> = (0..self.machines.len()).filter(holds).collect();
                let is_safe = durable.len() >= needed
                    || self
                        .only_server(machine)
                        .is_some_and(|it| durable.contains(&it));
                // A disk that held the write may have been lost since.
                if !is_safe && underway.since > self.disk_lost {
                    self.note_custody(&key, dot);
                    self.violate(Violation::NotArrived {
                        machine,
                        key,
                        dot,
                        durable,
                    });
                }
            }
        }
    }
}
