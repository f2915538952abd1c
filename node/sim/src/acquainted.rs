//! Meshes in which all members know each other before any of them starts.

use std::time::Duration;

use meshwork_membership::{Remembered, State};
use meshwork_sync::{Batch, Space};
use rand::Rng;

use super::world::World;

impl World {
    /// Writes the list of all machines to every disk, as if all had been members before. This suits
    /// meshes of hundreds of nodes, because it would take long until all members had learned of
    /// each other one by one.
    pub fn acquaint_all(&self) {
        self.acquaint(|_| true);
    }

    /// Writes the list of all machines to the disks of some of them.
    pub(crate) fn acquaint(&self, gets_list: impl Fn(usize) -> bool) {
        let (mut inner, mut batch) = (self.inner.borrow_mut(), Batch::default());
        for machine in 0..inner.machines.len() {
            // This is the instance of the process that starts next, so the start is no news to the
            // other members.
            let instance = inner.process_rng.next_u64();
            inner.machines[machine].instance = Some(instance);
            let id = inner.machines[machine].id;
            let member = Remembered {
                id,
                incarnation: 0,
                state: State::Alive,
                gone_for: Duration::ZERO,
                meta: inner.description(machine, instance),
            };
            batch.put(Space::Members, *id.as_bytes(), member.encode());
        }
        let machines = inner.machines.iter().enumerate();
        for (_, machine) in machines.filter(|(number, _)| gets_list(*number)) {
            machine.disk.write(&batch);
            // A node with a stored record of itself starts with a higher incarnation, which would
            // be news.
            let mut own = Batch::default();
            own.delete(Space::Members, *machine.id.as_bytes());
            machine.disk.write(&own);
        }
    }
}
