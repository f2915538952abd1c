//! The clients of the load that are still at work. The final checks wait for them.

use std::cell::Cell;
use std::rc::Rc;

use crate::world::World;

#[derive(Default)]
pub(super) struct OpenClients(Rc<Cell<u32>>);

impl OpenClients {
    /// Starts a client, and counts it until it ends.
    pub(super) fn spawn(&self, world: &World, client: impl Future<Output = ()> + 'static) {
        let count = Rc::clone(&self.0);
        count.update(|it| it + 1);

        world.spawn(async move {
            client.await;
            count.update(|it| it - 1);
        });
    }

    pub(super) fn count(&self) -> u32 {
        self.0.get()
    }
}
