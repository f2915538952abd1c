//! Writes that a replica had deleted before their arrival, perhaps by a [forgery](crate::forgery).

use meshwork_crdt::internals::live_dots;
use meshwork_crdt::internals::replica_ids::is_alias;
use meshwork_dht::Position;

use crate::cache::Cache;
use crate::key::Key;
use crate::local_node::LocalNode;

/// Returns the key at a position if its copy still shows a write of this store.
fn with_own_write(position: &Position, node: &mut LocalNode) -> Option<Key> {
    let own = node.storage.replica_id();
    let entry = node.storage.entry(position, &node.io)?;
    let has_own = live_dots(&entry.object)
        .replicas()
        .any(|it| it == own || is_alias(it));
    has_own.then(|| entry.key.clone())
}

/// Warns of an own write. Carriers and links also deliver writes that are simply outdated.
pub(crate) fn doubt_covered(position: &Position, node: &mut LocalNode) {
    match with_own_write(position, node).filter(|it| node.policies.had_limited_writers(it)) {
        Some(key) => node.doubt_key(key),
        None => keep_covered(position, node),
    }
}

/// Keeps the state of a copy in the history. A replica does so when it merges the deletion.
pub(crate) fn keep_covered(position: &Position, node: &mut LocalNode) {
    if !node.holdings.is_replica(position.partition())
        && let Some(key) = node
            .storage
            .entry(position, &node.io)
            .map(|it| it.key.clone())
    {
        node.keep_in_history(&key);
    }
}

impl Cache {
    /// Asks all replicas, because a single one may have the forged version.
    pub(crate) fn fetch_covered(&mut self, position: &Position, node: &mut LocalNode) {
        if with_own_write(position, node).is_some() {
            let others = node.holdings.others(position.partition());
            let connected = others.iter().filter(|it| node.io.is_connected(it));
            self.fetch_from(connected.count().max(1), position, node);
        }
    }
}
