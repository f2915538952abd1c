//! Access of simulated clients to the node on a machine, across restarts of its process.

use std::time::Duration;

use meshwork_crdt::CausalContext;
use meshwork_node::Mesh;
use meshwork_node::internals::access::DeadlineClock;
use meshwork_sync::Key;

use super::workload::{Host, MeshClient};
use super::world::World;

/// One machine of a world, across restarts of its process.
#[derive(Debug)]
pub(crate) struct Reach {
    world: World,
    machine: usize,
}

impl Reach {
    pub(crate) fn new(world: &World, machine: usize) -> Self {
        let world = world.clone();
        Self { world, machine }
    }

    /// A client of the node on a machine.
    pub(crate) fn client(world: &World, machine: usize) -> MeshClient<Self> {
        MeshClient::new(Self::new(world, machine))
    }
}

impl Host for Reach {
    fn mesh(&self) -> Option<Mesh> {
        self.world.mesh(self.machine)
    }

    fn forgotten(&self, key: &Key) -> Option<CausalContext> {
        Some(self.world.inner.borrow().forgotten_by_now(key))
    }

    async fn sleep(&self, time: Duration) {
        self.world.sleep(time).await;
    }

    fn now(&self) -> Duration {
        self.world.now()
    }
}

impl DeadlineClock for Reach {
    fn now_ms(&self) -> u64 {
        self.world.clock_ms(self.machine)
    }

    async fn sleep(&self, time: Duration) {
        self.world.sleep(time).await;
    }
}
