//! A machine that dies, is removed from the mesh by an operator, and returns later.

use std::time::Duration;

use meshwork_crdt::ReplicaId;
use meshwork_membership::NodeId;
use meshwork_sync::Origin;
use rand::{Rng, RngExt};

use crate::custody::Claims;
use crate::machine::Machine;
use crate::queue::secs;
use crate::world::Inner;

/// How often the operator checks whether the machine is known to be down.
const LOOK_EVERY: Duration = secs(1);

impl Inner {
    /// Kills a machine, if no acknowledged write is lost with it and the mesh can spare it.
    pub(super) fn die_for_good(&mut self, machine: usize, back_after: Duration) {
        // All nodes know the founder by its first id.
        let founder = machine == 0;
        if founder || !self.can_spare(machine) || !self.may_lose_disk(machine) {
            return self.note(format_args!(
                "n{machine} lives on: it has what no other has, or cannot be spared"
            ));
        }
        self.kill(machine);
        self.disk_lost = self.now;
        self.later(LOOK_EVERY, move |inner| inner.remove(machine, back_after));
    }

    /// Removes a dead machine through the first running node, as soon as that node considers it
    /// down.
    fn remove(&mut self, machine: usize, back_after: Duration) {
        if self.machines[machine].is_up() {
            return self.note(format_args!("n{machine} is back before it was removed"));
        }
        if self.is_removed_by_hand(machine) {
            self.start_after(back_after, machine);
        } else {
            self.later(LOOK_EVERY, move |inner| inner.remove(machine, back_after));
        }
    }

    /// Removes the machine that went away for good without having left, as an operator does.
    /// Returns whether there was one.
    pub(super) fn remove_gone(&mut self) -> bool {
        let gone = self.gone;
        if gone.is_some_and(|gone| self.is_removed_by_hand(gone)) {
            self.gone = None;
        }
        gone.is_some()
    }

    /// Removes a machine through the first running node. This fails while that node considers the
    /// machine alive.
    fn is_removed_by_hand(&mut self, machine: usize) -> bool {
        let id = self.machines[machine].id;
        let by = self.machines.iter().position(Machine::is_up);
        let removed = by.and_then(|by| {
            let clock = self.clock(by);
            self.on(by, |process| process.node.remove_member(clock, id))
        });
        let is_removed = removed.is_some_and(|removed| removed.is_ok());
        if is_removed {
            self.note(format_args!("n{machine} is removed"));
        }
        is_removed
    }

    /// Starts a removed machine with a ticket: as a new member with a new identity and its old
    /// store.
    pub(crate) fn come_back_anew(&mut self, machine: usize) {
        let mut id = [0; NodeId::BYTES];
        self.process_rng.fill_bytes(&mut id);
        let replica = ReplicaId::from_bytes(self.process_rng.random());
        let target = &mut self.machines[machine];
        target.id = NodeId::from_bytes(id);
        target.replica = replica;
        target.origin = Origin::Restored;
        target.disk.inherit();
        target.claims = Claims::none(self.now);
        self.note(format_args!(
            "n{machine} has a ticket, and comes back as a new member"
        ));
        self.start(machine);
    }
}
