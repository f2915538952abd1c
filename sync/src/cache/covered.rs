//! Own writes that a replica had deleted before their arrival, perhaps by a [forgery](crate::forgery).

use meshwork_dht::Position;

use crate::cache::Cache;
use crate::forgery::{is_alias, live_dots};
use crate::key::Key;
use crate::local_node::LocalNode;

/// Returns the key at a position if its copy still shows a write of this store.
fn with_own_write(position: &Position, node: &mut LocalNode) -> Option<Key> {
    let own = node.storage.no_dot().replica;
    let entry = node.storage.entry(position, &node.io)?;
    let has_own = live_dots(&entry.object)
        .replicas()
        .any(|it| it == own || is_alias(it));
    has_own.then(|| entry.key.clone())
}

pub(crate) fn doubt_covered(position: &Position, node: &mut LocalNode) {
    if let Some(key) = with_own_write(position, node) {
        node.doubt_key(key);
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
