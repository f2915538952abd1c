//! Tells whether a mirror has all writes from before the latest request for it.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_crdt::CausalContext;
use meshwork_dht::Partitions;

use crate::cache::Cache;
use crate::key::{Key, Prefix};
use crate::local_node::LocalNode;

/// The work that a mirror has left since it was last requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorProgress {
    /// The number of partitions, of 4,096, that may lack writes from before the request.
    pub partitions: usize,
    /// The size of the values that have arrived since the request. It is 0 for a prefix.
    pub bytes: u64,
    /// The estimated size of the values that are known to be missing.
    pub bytes_left: u64,
}

impl Cache {
    /// Compares a mirror with the replicas anew. Answers to earlier surveys do not count.
    pub(crate) fn refresh_mirror(&mut self, namespace: &str, node: &mut LocalNode) {
        if let Some(kept) = self.mirrors.namespaces.get_mut(namespace) {
            (kept.unconfirmed, kept.fetched) = (kept.scope(), (0, 0));
            kept.awaited.clear();
            self.mirrors
                .surveys
                .retain(|_, it| it.namespace != namespace);
            self.survey_in(Duration::ZERO, node);
        }
    }

    /// Counts the answer to a fetch, after it was merged.
    pub(crate) fn count_fetched(
        &mut self,
        key: &Key,
        bytes: usize,
        version: &CausalContext,
        node: &mut LocalNode,
    ) {
        let is_overtaken = self.mirrors.wanted.contains_key(key)
            && self.version_here(key, node).is_superset(version);
        if let Some(kept) = self.mirrors.namespaces.get_mut(key.namespace()) {
            kept.fetched = (kept.fetched.0 + 1, kept.fetched.1 + bytes as u64);
            // A key that changes all the time never arrives in the expected version.
            if kept.awaited.get(key) == Some(&true) && is_overtaken {
                kept.awaited.remove(key);
                kept.batch = node.io.journal.latest();
            }
        }
    }

    /// Whether the mirrors lack more than the latest few changes.
    pub(crate) fn has_backlog(&self) -> bool {
        const FEW_KEYS: usize = 32;
        self.mirrors.fetching.len() + self.mirrors.wanted.len() > FEW_KEYS
    }

    /// The progress of a mirror that has its values, and still learns the deletions.
    pub(crate) fn last_step(&self, prefix: &Prefix) -> MirrorProgress {
        let kept = self.mirrors.namespaces.get(&prefix.namespace);
        MirrorProgress {
            partitions: 1,
            bytes: kept.map_or(0, |it| it.fetched.1),
            bytes_left: 0,
        }
    }

    pub(crate) fn mirrors_behind(&self, node: &LocalNode) -> BTreeMap<Prefix, MirrorProgress> {
        let unknown = MirrorProgress {
            partitions: Partitions::all().len(),
            bytes: 0,
            bytes_left: 0,
        };
        let prefixes = self.mirrors.unconfirmed_prefixes.iter();
        let mut behind: BTreeMap<_, _> = prefixes.map(|it| (it.clone(), unknown)).collect();
        for (name, kept) in self.mirrors.namespaces.iter().filter(|(_, it)| it.is_asked) {
            let mut left: Partitions = kept
                .awaited
                .keys()
                .map(|it| it.position().partition())
                .collect();
            left.extend(&kept.unconfirmed);
            left.retain(|partition| !node.is_current(partition));
            let is_storing = !node.io.journal.is_durable(kept.batch);
            let (partitions, (keys, bytes)) = (left.len().max(is_storing.into()), kept.fetched);
            let bytes_left = bytes / keys.max(1) * kept.awaited.len() as u64;
            if partitions > 0 {
                behind.insert(
                    Prefix::whole(name),
                    MirrorProgress {
                        partitions,
                        bytes,
                        bytes_left,
                    },
                );
            }
        }
        behind
    }
}
