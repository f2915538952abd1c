//! Reports the changes of [bundles](crate::bundle) as changes of their entries.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use meshwork_membership::NodeId;

use crate::bundle::{bundle_depth, bundled_key, bundles_around};
use crate::entry_id::EntryId;
use crate::key::Key;
use crate::message::Message;
use crate::replication::Replication;
use crate::request::WriteError;
use crate::terms::Terms;

/// The digest in the report of an entry begins with this mark. The depth of its bundle follows, and
/// whether the entry exists.
pub(super) const BUNDLED: [u8; 30] = [0xfe; 30];

impl Replication {
    /// Replicas and mirrors report their own copy. Other nodes report their own writes, and hear of
    /// the rest from the replicas.
    pub(super) fn report_entries(
        &mut self,
        bundle: &Key,
        [before, after]: [Vec<EntryId>; 2],
        written: Option<u64>,
    ) {
        let node = &mut self.node;
        let replicas = node.holdings.replicas(&bundle.position());
        let is_replica = replicas.contains(&node.io.me);
        let has_all = is_replica || self.cache.keeps(bundle);
        if !has_all && written.is_none() {
            return;
        }
        let depth = bundle_depth(bundle.name()).and_then(|it| u8::try_from(it).ok());
        let same = before
            .iter()
            .zip(&after)
            .take_while(|it| it.0 == it.1)
            .count();
        for (exists, ids, others) in [(0, &before, &after), (1, &after, &before)] {
            let mut digest = [BUNDLED[0]; 32];
            (digest[30], digest[31]) = (depth.unwrap_or_default(), exists);
            let changed = ids
                .iter()
                .skip(same)
                .filter(|it| others.binary_search(it).is_err());
            for key in changed.filter_map(|it| bundled_key(bundle, *it)) {
                node.watch.report_here(&key, digest, &mut node.io);
                if !has_all {
                    node.watch.is_news(&key, digest, node.io.me);
                }
                for peer in node.watch.subscribed_readers(&key, &node.policies) {
                    if is_replica
                        && !replicas.contains(&peer)
                        && node.io.peers.speaks(peer, Terms::V6)
                    {
                        let key = key.clone();
                        node.io.send_durable(peer, Message::Changed { key, digest });
                    }
                }
            }
        }
    }

    pub(super) fn receive_entry(&mut self, from: NodeId, key: &Key, digest: [u8; 32]) {
        let bundle = bundles_around(key.namespace(), key.name()).nth(digest[30].into());
        if bundle.is_some_and(|it| !self.cache.keeps(&it))
            && self.node.watch.is_news(key, digest, from)
        {
            self.node.watch.report_here(key, digest, &mut self.node.io);
        }
    }
}

/// Whether all members, and all targets of links, read the bundles of a namespace.
pub fn may_bundle(Replication { node, .. }: &Replication, namespace: &str) -> bool {
    node.io.peers.common.speaks(Terms::V6)
        && !node.policies.has_old_target(namespace, node.io.day_ms())
}

/// Whether this node is the first reachable replica of a bundle that can read it.
pub fn is_first_reader(Replication { node, .. }: &Replication, bundle: &Key) -> bool {
    let mut replicas = node.holdings.replicas(&bundle.position()).iter();
    replicas.find(|it| **it == node.io.me || node.io.peers.speaks(**it, Terms::V6))
        == Some(&node.io.me)
}

/// Whether a listing may name bundles that it lacked at the last call.
pub fn take_new_bundles(Replication { node, .. }: &mut Replication) -> bool {
    core::mem::take(&mut node.has_new_bundles) || !node.storage.is_named()
}

/// Returns the deadline that a key would get now from its namespace.
pub fn deadline_of_new(engine: &Replication, key: &Key) -> Result<Option<u64>, WriteError> {
    let io = &engine.node.io;
    match engine.node.policies.lifetime(key.namespace()) {
        Some(_) if io.awaits_clock() && engine.node.reaches_any(&key.position()) => {
            Err(WriteError::NoClock)
        }
        lifetime => Ok(lifetime
            .zip(io.at_most_ms())
            .map(|it| it.1.saturating_add(it.0.ms()))),
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{Dot, Draft, Hlc, Merges, Object, ReplicaId, Stamp};

    use super::*;
    use crate::bundle::{BundledEntry, add_to_bundle};
    use crate::merge::arrival::{Arrival, DeltaOrigin};
    use crate::store::Space;
    use crate::tests::{TestNode, key};

    #[test]
    fn a_reading_every_ten_seconds_takes_at_most_100_bytes() {
        let (mut here, merges) = (TestNode::new(1, 1..=1), Merges::default());
        let (writer, mut bundles) = (
            ReplicaId::from_bytes([2; 8]),
            std::collections::BTreeMap::new(),
        );
        for number in 0..1_000 {
            let written = Hlc::new(1_800_000_000_000 + number * 10_000, 0);
            let (id, expires_ms) = (EntryId::new(written, writer), Some(written.wall_ms() << 1));
            let entry = id.key_in(&key("readings/sensor-123/air")).unwrap();
            let bundle = bundles_around("readings", entry.name()).next().unwrap();
            let object: &mut Object = bundles.entry(bundle.clone()).or_default();
            // A thousand other sensors draw dots meanwhile.
            let claim_after = Some(object.version().max_of(writer));
            let first = Stamp {
                dot: Dot::new(writer, (number + 1) * 3_000),
                claim_after,
                hlc: written,
            };
            let mut draft = Draft::new(object, first, &merges);
            let new = [BundledEntry {
                id,
                expires_ms,
                json: &[b'1'; 44],
                written,
            }];
            assert_eq!(add_to_bundle(&mut draft, new.into_iter()), Ok(vec![]));
            let delta = draft.into_delta();
            object.join(&delta);
            assert_eq!(object.expires_ms(), expires_ms);
            here.node
                .merge(Arrival::new(&bundle, &delta, DeltaOrigin::Submission))
                .unwrap();
            here.outputs();
        }
        let records = [Space::Objects, Space::Meta]
            .map(|it| here.node.io.store().scan(it, &[], None, 9_999).unwrap());
        let bytes: usize = records
            .iter()
            .flatten()
            .map(|it| it.0.len() + it.1.len())
            .sum();
        assert!((44_000..=100_000).contains(&bytes), "{bytes}");
    }
}
