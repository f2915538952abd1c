//! Measurements and transactions for meshes that outlive their machines.

use std::collections::BTreeMap;

use meshwork_crdt::Op;
use meshwork_node::internals::sagas::{HeldSaga, NewSaga, TransactionParts};
use meshwork_node::strong::Transaction;
use meshwork_sync::{Key, Space, stored_object};
use serde_json::Value;

use crate::queue::secs;
use crate::world::World;

impl World {
    /// The size in bytes of each table on a machine's disk. The records in the space `meta` form
    /// one table for each prefix.
    #[doc(hidden)]
    #[must_use]
    pub fn table_bytes(&self, machine: usize) -> BTreeMap<String, usize> {
        let store = self.inner.borrow().store(machine);
        let mut tables = BTreeMap::new();
        for space in Space::ALL {
            for (key, value) in store.scan(space, &[], None, usize::MAX).unwrap_or_default() {
                let prefix = key.split(|byte| *byte == b'/').next();
                let prefix = prefix.filter(|_| space == Space::Meta);
                let name = prefix.map_or(space.name().into(), String::from_utf8_lossy);
                *tables.entry(name.into_owned()).or_default() += key.len() + value.len();
            }
        }
        tables
    }

    /// The size in bytes of an object on a machine's disk, or 0 if there is none.
    #[doc(hidden)]
    #[must_use]
    pub fn object_bytes(&self, machine: usize, key: &Key) -> usize {
        let store = self.inner.borrow().store(machine);
        let found = stored_object(&*store, &key.position()).ok().flatten();
        found.map_or(0, |(_, object)| object.encode().len())
    }

    /// Runs a transaction on a machine. Its writes to ordinary keys wait for `decided`. Returns
    /// `None` if it could not begin.
    #[doc(hidden)]
    pub async fn transact(
        &self,
        machine: usize,
        strong: Transaction,
        writes: Vec<(Key, Op)>,
        decided: impl AsyncFn(),
    ) -> Option<()> {
        let parts = TransactionParts {
            participants: Vec::new(),
            strong,
            writes,
        };
        let (mesh, definition) = (self.mesh(machine)?, parts.definition("writes", None).ok()?);
        let run = self.random().to_string();
        let new = NewSaga::new(definition.clone(), &Value::Null, Some(&run)).ok()?;
        let sagas = mesh.sagas();
        sagas.begin_with(&new, None, self.true_ms()).await.ok()?;
        let carry = async |mut held: HeldSaga| {
            while let Ok(orders) = held.advance(self.true_ms(), &|_, _| true).await
                && let Some(run) = orders.steps.first()
            {
                decided().await;
                let end = held.write_decided().await;
                held.note(run, end);
            }
        };
        self.work_on(&mesh, &definition, self.now() + secs(1), carry)
            .await;
        Some(())
    }
}
