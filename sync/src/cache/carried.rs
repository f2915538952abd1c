//! Changes of neighbours that no replica is known to have.
//!
//! They stay out of the outbox until a replica is found to lack them. Otherwise each mirror of a
//! site would upload each change.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};

use crate::io::Io;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::records::{self, meta};
use crate::store::{ReadStore, Space, Store, all_slots};

/// The mirrored keys with such changes.
#[derive(Debug, Default)]
pub(super) struct Carried {
    pub(super) keys: BTreeMap<Key, Parcel>,
    /// When a replica last reported a carried key, so that another member is delivering.
    pub(super) reported_at: Time,
    pub(super) is_timed: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Parcel {
    /// The neighbour that brought the first undelivered change, unless this node has restarted.
    pub(super) giver: Option<NodeId>,
    since: Time,
}

/// The time that a connected giver gets without progress, and in total.
const PATIENCE: Duration = Duration::from_secs(10);
const PATIENCE_MAX: Duration = Duration::from_mins(10);

impl Carried {
    pub(super) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let mut carried = Self::default();
        for slot in all_slots(store, Space::Meta, meta::CARRIED, 1_000) {
            if let Some(Ok(key)) = slot?.1.map(|it| records::decode(&it)) {
                carried.keys.insert(key, Parcel::default());
            }
        }
        Ok(carried)
    }

    pub(super) fn begin(&mut self, key: &Key, giver: Option<NodeId>, io: &mut Io) {
        self.keys.entry(key.clone()).or_insert_with(|| {
            io.put_meta(record_key(key), records::encode(key));
            Parcel {
                giver,
                since: io.now,
            }
        });
    }

    pub(super) fn end(&mut self, key: &Key, io: &mut Io) {
        if self.keys.remove(key).is_some() {
            io.delete_meta(record_key(key));
        }
    }

    /// Whether it is this node's turn to deliver a key.
    pub(super) fn is_due(&self, key: &Key, parcel: Parcel, node: &LocalNode) -> bool {
        let replicas = node.holdings.replicas(&key.position()).iter();
        let links = replicas.filter_map(|it| node.io.peers.links.get(it));
        links
            .map(|it| it.since.max(parcel.since))
            .min()
            .is_some_and(|since| {
                let until = (since.max(self.reported_at) + PATIENCE).min(since + PATIENCE_MAX);
                !parcel.has_giver(&node.io) || until <= node.io.now
            })
    }
}

impl Parcel {
    pub(super) fn has_giver(&self, io: &Io) -> bool {
        self.giver.is_some_and(|it| io.is_connected(&it))
    }
}

fn record_key(key: &Key) -> Vec<u8> {
    [meta::CARRIED, key.position().as_bytes()].concat()
}
