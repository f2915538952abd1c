//! At the end, each node lists every key that has a value, and no other key.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use meshwork_crdt::Object;
use meshwork_node::Options;
use meshwork_sync::internals::{bundled_entries, bundled_key, is_bundle};
use meshwork_sync::{
    Key, List, ReadStore, Store, is_kept_by_nodes, stored_names, stored_object, stored_positions,
};

use super::expiring::EXPIRING;
use crate::queue::secs;
use crate::violation::Violation;
use crate::world::World;

/// The longest time for one page of a list.
const PATIENCE: Duration = secs(5);

impl World {
    pub(super) async fn reckon_names(&self, members: &[usize]) -> Result<(), Violation> {
        let mut expected = self.keys_with_values(members)?;
        // Expired keys are hidden before they are deleted, and have a check of their own.
        // Namespaces that nodes keep for their own use appear in no list.
        let is_hidden = |name: &str| name == EXPIRING || is_kept_by_nodes(name);
        expected.retain(|key| !is_hidden(key.namespace()));
        self.reckon_kept(members, &expected).await?;
        let shown = expected.into_iter().map(|it| self.names_in(members, it));
        let expected: BTreeSet<Key> = shown.flatten().collect();
        for &machine in members {
            let (listed, is_whole) = self.listed(machine).await?;
            let mut wrong = expected.symmetric_difference(&listed);
            // A list may be outdated if the replicas could not be asked.
            if let Some(key) = wrong.next().filter(|_| is_whole) {
                let key = key.clone();
                let is_listed = listed.contains(&key);
                return Err(Violation::WrongNames {
                    machine,
                    key,
                    is_listed,
                });
            }
        }
        Ok(())
    }

    /// The names under which a stored key is listed: its own, or those of the entries of a bundle.
    fn names_in(&self, members: &[usize], key: Key) -> Vec<Key> {
        if !is_bundle(&key) {
            return vec![key];
        }
        let (inner, mut bundle) = (self.inner.borrow(), Object::new());
        for &machine in members {
            if let Ok(Some((_, copy))) = stored_object(&*inner.store(machine), &key.position()) {
                bundle.join(&copy);
            }
        }
        let entries = bundled_entries(&bundle, |_| true);
        let live = entries.iter().filter(|it| !it.json.is_empty());
        live.filter_map(|it| bundled_key(&key, it.id)).collect()
    }

    /// The keys with a value on any disk. Each disk must have name records of exactly the keys that
    /// it holds.
    fn keys_with_values(&self, members: &[usize]) -> Result<BTreeSet<Key>, Violation> {
        let inner = self.inner.borrow();
        let mut all = BTreeSet::new();
        for &machine in members {
            let store = inner.store(machine);
            let unreadable = |error: ReadStore| Violation::Client(error.to_string());
            let held = held(&*store).map_err(unreadable)?;
            let named = stored_names(&*store).map_err(unreadable)?;
            // A copy on a node that is not a replica may be older than those of the replicas.
            let id = inner.machines[machine].id;
            let placement = inner.machines[machine].process.as_ref();
            let placement = placement.map(|process| process.node.placement());
            let is_placed = |key: &Key| {
                placement.is_some_and(|placement| placement.holds(id, key.position().partition()))
            };
            let mut wrong = held.symmetric_difference(&named);
            // If a copy was damaged when the node dropped it, its name record remains.
            if let Some(key) = wrong.find(|key| held.contains(key) || is_placed(key)) {
                let (key, is_listed) = (key.clone(), named.contains(key));
                return Err(Violation::WrongNames {
                    machine,
                    key,
                    is_listed,
                });
            }
            all.extend(held.into_iter().filter(is_placed));
        }
        Ok(all)
    }

    /// The keys that a node lists, and whether it reports the list as complete.
    async fn listed(&self, machine: usize) -> Result<(BTreeSet<Key>, bool), Violation> {
        let failed =
            |what: &dyn Display| Violation::Client(format!("n{machine} lists nothing: {what}"));
        let stopped = || failed(&"it does not run");
        let mesh = self.mesh(machine).ok_or_else(stopped)?;
        let options = Options {
            timeout: PATIENCE,
            ..Options::default()
        };
        let namespaces = mesh.list(List {
            prefix: None,
            after: None,
            names_max: usize::MAX,
            level: options.level,
            timeout: options.timeout,
        });
        let namespaces = namespaces.await.map_err(|error| failed(&error))?;
        let status = mesh.status().await.ok_or_else(stopped)?;
        let (mut listed, mut is_whole) = (BTreeSet::new(), namespaces.missing == 0);
        for namespace in namespaces.names {
            let namespace = String::from_utf8_lossy(&namespace).into_owned();
            if namespace == EXPIRING || status.strong.namespaces.contains(&namespace) {
                continue;
            }
            let namespace = mesh.namespace(&namespace).map_err(|error| failed(&error))?;
            let mut names = namespace.with(options).names("");
            while let Some(key) = names.next().await.map_err(|error| failed(&error))? {
                listed.insert(key);
            }
            is_whole &= names.missing() == 0;
        }
        Ok((listed, is_whole))
    }
}

/// The keys with a value in a store. A damaged record on a node that is not a replica remains until
/// the rest of its partition is dropped.
fn held(store: &dyn Store) -> Result<BTreeSet<Key>, ReadStore> {
    let mut held = BTreeSet::new();
    for position in stored_positions(store)? {
        let found = match stored_object(store, &position) {
            Err(ReadStore::Damaged { .. }) => None,
            found => found?,
        };
        let found = found.filter(|(_, object)| object.shows_value());
        held.extend(found.map(|(key, _)| key));
    }
    Ok(held)
}
