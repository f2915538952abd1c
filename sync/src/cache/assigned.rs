//! Namespaces with further copies, because a setting asks for them.
//!
//! The placement of a key depends on its name alone, so that any node can write the key without
//! asking another one. Further copies do not change this. The members that are selected *mirror*
//! the namespace, or some partitions of it, as if a user had requested this on them
//! ([`keeping`](crate::cache::mirrors)). Their copies do not count towards any consistency level.
//!
//! * A namespace that is *together* is mirrored as a whole by the members that would be the
//!   replicas of a key with the name of the namespace. If the setting asks for fewer copies than a
//!   key has replicas, only the first of these members are selected.
//! * If the setting asks for more copies, a partition is also mirrored by the members that come
//!   next in its placement, until it has this number of copies.
//!
//! All nodes compute this from the same member list, and therefore know which members to ask.

use core::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshwork_dht::{Partition, Placement, Position, View};
use meshwork_membership::NodeId;

/// The mirrors that result from the settings of the namespaces and the member list.
#[derive(Debug, Default)]
pub(super) struct AssignedMirrors {
    /// Members that are never selected.
    pub(super) exempt: BTreeSet<NodeId>,
    /// The placement of keys on all other members, by the number of copies.
    placements: BTreeMap<usize, Arc<Placement>>,
    pub(super) settings: BTreeMap<String, Gathering>,
}

#[derive(Debug)]
pub(super) struct Gathering {
    /// The members that mirror the whole namespace, in the order of placement.
    pub(super) keepers: Vec<NodeId>,
    pub(super) copies: Option<u8>,
}

/// A namespace with further copies, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatheredNamespace {
    /// The name of the namespace.
    pub name: String,
    /// The members that should mirror the whole namespace. Empty unless the namespace is together.
    pub keepers: Vec<NodeId>,
    /// The number of members that should have each key, if the setting names one.
    pub copies: Option<u8>,
    /// The number of copies of the key that has the fewest.
    pub copies_least: usize,
}

impl AssignedMirrors {
    /// Computes all mirrors again.
    pub(super) fn reckon<'a>(
        &mut self,
        (view, servers, factor): (&View, &BTreeSet<NodeId>, usize),
        settings: impl Iterator<Item = (&'a String, (bool, Option<u8>))>,
    ) {
        self.settings.clear();
        self.placements.clear();
        let view = LazyCell::new(|| {
            let mut view = view.clone();
            view.nodes.retain(|node, _| !self.exempt.contains(node));
            view
        });
        for (name, (is_together, copies)) in settings {
            let copies_max = copies.map_or(factor, usize::from);
            let factor = is_together.then_some(factor.min(copies_max));
            for copies in factor.into_iter().chain(copies.map(usize::from)) {
                let known = self.placements.entry(copies);
                known.or_insert_with(|| Placement::shared_with_servers(&view, servers, copies));
            }
            let at = Position::of(name, &[]).partition();
            let keepers = factor.and_then(|factor| self.placements.get(&factor));
            let keepers = keepers.map_or(&[][..], |placement| placement.replicas(at));
            let gathering = Gathering {
                keepers: keepers.to_vec(),
                copies,
            };
            self.settings.insert(name.clone(), gathering);
        }
    }

    /// The members that mirror a partition of a namespace in addition to its replicas.
    pub(super) fn beside(
        &self,
        of: &Gathering,
        partition: Partition,
        replicas: &[NodeId],
    ) -> Vec<NodeId> {
        let mut have = replicas.to_vec();
        let add = |have: &mut Vec<NodeId>, node: &NodeId| {
            if !have.contains(node) {
                have.push(*node);
            }
        };
        of.keepers.iter().for_each(|node| add(&mut have, node));
        let copies = usize::from(of.copies.unwrap_or_default());
        let next = self.placements.get(&copies);
        for node in next.map_or(&[][..], |next| next.replicas(partition)) {
            if have.len() < copies {
                add(&mut have, node);
            }
        }
        have.split_off(replicas.len())
    }
}
