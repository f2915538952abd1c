//! Machines that mirror a namespace: at the end, they have the same data as the replicas.

use std::collections::BTreeSet;

use meshwork_sync::{Key, NamespaceSetting, ReadStore, Store, stored_copy, stored_object};

use crate::judge::CONVERGE_MAX;
use crate::queue::secs;
use crate::violation::Violation;
use crate::world::World;

/// The namespace that clients use at all consistency levels.
const NAMESPACE: &str = "mixed";

impl World {
    /// Makes a machine mirror the namespace for as long as it has its disk.
    pub(super) async fn begin_to_keep(&self, machine: usize) {
        if let Some(mesh) = self.mesh(machine) {
            let kept = mesh.keep(NAMESPACE).await;
            self.note(format_args!("n{machine} keeps {NAMESPACE}: {kept:?}"));
        }
    }

    /// Changes the settings of the namespace. Some machines then mirror all of it, and others as
    /// much as is needed for more copies of each key.
    pub(super) async fn gather(&self, machine: usize) {
        let settings = [
            NamespaceSetting::Together(true),
            NamespaceSetting::Copies(Some(5)),
        ];
        if let Some(mesh) = self.mesh(machine) {
            let set = mesh.set_namespace(NAMESPACE, &settings).await;
            self.note(format_args!("{NAMESPACE} is to be together: {set:?}"));
        }
    }

    /// Checks the mirrors. The latest changes of the replicas may still be on their way to a
    /// mirror, so the check is repeated for a while.
    pub(super) async fn reckon_kept(
        &self,
        members: &[usize],
        keys: &BTreeSet<Key>,
    ) -> Result<(), Violation> {
        let until = self.now() + CONVERGE_MAX;
        while self.judge_kept(members, keys).is_err() && self.now() < until {
            self.sleep(secs(1)).await;
        }
        self.judge_kept(members, keys)
    }

    fn judge_kept(&self, members: &[usize], keys: &BTreeSet<Key>) -> Result<(), Violation> {
        let inner = self.inner.borrow();
        let keeps = |machine: usize, key: &Key| {
            let process = inner.machines[machine].process.as_ref();
            process.is_some_and(|process| process.node.replication().keeps(key))
        };
        for key in keys.iter().filter(|key| key.namespace() == NAMESPACE) {
            let keepers = members.iter().copied();
            for machine in keepers.filter(|machine| keeps(*machine, key)) {
                let mut replicas = inner.replicas(machine, key);
                if replicas.contains(&machine) {
                    continue;
                }
                // A node on battery may not have learned yet that a replica was removed.
                replicas.retain(|replica| members.contains(replica));
                let has = digest(&*inner.store(machine), key);
                // All replicas show the same values, but some remember more deletions until their
                // next sync.
                let is_that = |replica: &usize| has == digest(&*inner.store(*replica), key);
                if has.is_ok() && !replicas.is_empty() && !replicas.iter().any(is_that) {
                    let key = key.clone();
                    return Err(Violation::NotKept { machine, key });
                }
            }
        }
        Ok(())
    }
}

/// The digest of a key with a value in a store, as the object of a replica or as a cached copy.
pub(super) fn digest(store: &dyn Store, key: &Key) -> Result<Option<[u8; 32]>, ReadStore> {
    let position = key.position();
    if let Some((_, object)) = stored_object(store, &position)? {
        return Ok(object.has_value().then(|| object.digest()));
    }
    let copy = stored_copy(store, &position)?;
    let copy = copy.filter(|(_, object)| object.has_value());
    Ok(copy.map(|(_, object)| object.digest()))
}
