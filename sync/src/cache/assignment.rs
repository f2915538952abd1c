//! The assignment of mirrors to members, which follows the settings of namespaces and the member
//! list.

use std::collections::BTreeSet;

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::{NodeId, Time};

use crate::cache::Cache;
use crate::cache::assigned::{GatheredNamespace, Gathering};
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::policy::settings::GATHERED_MAX;

impl Cache {
    pub(crate) fn handle_exempt(
        &mut self,
        now: Time,
        exempt: BTreeSet<NodeId>,
        node: &mut LocalNode,
    ) {
        node.io.now = now;
        if self.assigned.exempt != exempt {
            self.assigned.exempt = exempt;
            self.assign_mirrors(node);
        }
    }

    pub(crate) fn gathered(&self, node: &LocalNode) -> Vec<GatheredNamespace> {
        let placement = node.holdings.placement();
        let copies_least = |of: &Gathering| {
            let all = Partition::all().map(|partition| {
                let replicas = placement.replicas(partition);
                replicas.len() + self.assigned.beside(of, partition, replicas).len()
            });
            all.min().unwrap_or_default()
        };
        let settings = self.assigned.settings.iter();
        let gathered = settings.map(|(name, of)| GatheredNamespace {
            name: name.clone(),
            keepers: of.keepers.clone(),
            copies: of.copies,
            copies_least: copies_least(of),
        });
        gathered.collect()
    }

    /// The mirrors of a key, as far as this node knows them. It does not know which namespaces
    /// other nodes mirror at the request of their users.
    pub(crate) fn mirrors_of(&self, key: &Key, node: &LocalNode) -> Vec<NodeId> {
        let partition = key.position().partition();
        let replicas = node.holdings.placement().replicas(partition);
        let of = self.assigned.settings.get(key.namespace());
        let keepers = of.map(|of| self.assigned.beside(of, partition, replicas));
        let mut keepers = keepers.unwrap_or_default();
        let is_named = replicas.contains(&node.io.me) || keepers.contains(&node.io.me);
        if self.mirrors.keeps(key) && !is_named {
            keepers.push(node.io.me);
        }
        keepers
    }

    /// A connected member that should mirror the whole namespace.
    pub(crate) fn mirror_in_reach(&self, namespace: &str, node: &LocalNode) -> Option<NodeId> {
        let of = self.assigned.settings.get(namespace)?;
        let mut reached = of.keepers.iter().filter(|peer| node.io.is_connected(peer));
        // A member whose link rests would have to be woken.
        let near = reached.clone().find(|peer| node.io.peers.is_near(peer));
        near.or_else(|| reached.next()).copied()
    }

    /// Mirrors the partitions that the present members and settings assign to this node, and ends
    /// all earlier assignments.
    pub(crate) fn assign_mirrors(&mut self, node: &mut LocalNode) {
        let settings = node.policies.gathered().take(GATHERED_MAX);
        let settings =
            settings.map(|(name, policy)| (name, (policy.is_together(), policy.copies())));
        let servers = node.holdings.placement().servers();
        let factor = node.io.config.replication_factor;
        self.assigned
            .reckon((node.holdings.view(), servers, factor), settings);
        // A node that knows no other member has everything that exists, or has yet to learn of the
        // others.
        if node.holdings.view().nodes.len() <= 1 {
            return;
        }
        let mut chosen = self.mirrors.chosen();
        for (name, of) in &self.assigned.settings {
            let placement = node.holdings.placement();
            let is_mine = |partition: &Partition| {
                let replicas = placement.replicas(*partition);
                let beside = self.assigned.beside(of, *partition, replicas);
                // A mirror that becomes a replica may have last copies, which must not be evicted.
                beside.contains(&node.io.me)
                    || (replicas.contains(&node.io.me)
                        && !self.copies.root(name, *partition).is_empty())
            };
            // A mirror of the whole namespace also mirrors the partitions of which it is a replica,
            // so that it loses nothing when they move.
            let mine: Partitions = match of.keepers.contains(&node.io.me) {
                true => Partitions::all(),
                false => Partition::all().filter(is_mine).collect(),
            };
            chosen.insert(name.clone(), mine);
        }
        for (name, partitions) in chosen {
            self.mirror_assigned(&name, partitions, node);
        }
    }
}
