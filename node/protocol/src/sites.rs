//! Sites: the members that mirror the same keys, and therefore sync as neighbours.
//!
//! Each member publishes short hashes of its mirrored prefixes. A member finds those with the same
//! prefix or a shorter one, and they learn of it when it contacts them.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{Member, NodeId, State, Time};
use meshwork_sync::{Key, Prefix, Right};

use crate::kinds::MemberKind;
use crate::near::beside;
use crate::node::Node;

#[derive(Debug, Default)]
pub(super) struct Sites {
    /// The facts of the replication engine from which the rest follows.
    prefixes: BTreeSet<Prefix>,
    is_cut_off: bool,
    /// The hashes of each mirrored prefix and of all shorter ones, with that mirrored prefix.
    codes: BTreeMap<String, Vec<Prefix>>,
    /// The members that have published each of these hashes.
    members: BTreeMap<String, BTreeSet<NodeId>>,
}

pub(super) const MIRRORS_FIELD: &str = "mirrors";
/// Maximum number of published hashes. A member with more prefixes publishes their namespaces.
const CODES_MAX: usize = 16;
/// Stands for all keys.
const EVERYTHING: &str = "+";
/// The size up to which the members of a site stay connected while they reach the replicas.
const SITE_MAX: usize = 32;

impl Node {
    /// Publishes the mirrored prefixes when they have changed.
    pub(super) fn follow_mirrors(&mut self, now: Time) {
        let (sites, prefixes) = (&mut self.sites, self.replication.shared_prefixes());
        let was_cut_off = core::mem::replace(&mut sites.is_cut_off, self.replication.is_cut_off());
        self.view_changed |= was_cut_off != sites.is_cut_off && !sites.members.is_empty();
        if sites.prefixes == *prefixes {
            return;
        }
        sites.prefixes.clone_from(prefixes);
        self.partial.note_mirrors(now);
        sites.codes.clear();
        for prefix in prefixes {
            let shorter = (0..=prefix.name.len()).map(|length| code(prefix, length));
            for code in shorter.chain([EVERYTHING.to_owned()]) {
                sites.codes.entry(code).or_default().push(prefix.clone());
            }
        }
        let mut meta = self.membership.me().meta.clone();
        if !announce_mirrors(&mut meta, prefixes)
            || meta != *self.meta() && self.membership.set_meta(now, meta).is_err()
        {
            tracing::warn!("this node cannot announce its mirrors to its neighbours");
        }
        self.view_changed = true;
    }

    /// Finds the members of this node's sites.
    pub(super) fn follow_sites(&mut self, now: Time) {
        let mut members: BTreeMap<String, BTreeSet<NodeId>> = BTreeMap::new();
        let mut mirrors = BTreeSet::new();
        for member in self
            .others_of(MemberKind::Mirror)
            .filter(|it| it.state != State::Left)
        {
            let Some(codes) = member.meta.field(MIRRORS_FIELD) else {
                continue;
            };
            mirrors.insert(member.id);
            for code in codes.split('.') {
                let mut prefixes = self.sites.codes.get(code).into_iter().flatten();
                if prefixes.any(|it| {
                    self.can_give(self.me, member.id, it) || self.can_give(member.id, self.me, it)
                }) {
                    members
                        .entry(code.to_owned())
                        .or_default()
                        .insert(member.id);
                }
            }
        }
        self.replication
            .handle_site(now, members.values().flatten().copied().collect());
        self.replication.handle_mirrors(&mirrors);
        self.sites.members = members;
    }

    /// Returns the hashes under which the mirrors of this node's prefixes publish them.
    pub(super) fn site_codes(&self) -> impl Iterator<Item = &String> {
        self.sites.codes.keys()
    }

    /// Returns the running members that publish a mirror of a key.
    pub(super) fn mirrors_of(&self, key: &Key) -> impl Iterator<Item = &Member> + use<'_> {
        let prefix = Prefix::from(key);
        let covering = (0..=prefix.name.len()).map(|length| code(&prefix, length));
        let covering = BTreeSet::from_iter(covering.chain([EVERYTHING.to_owned()]));

        let live = self.members().filter(|it| it.state.is_live());
        live.filter(move |it| {
            let published = it.meta.field(MIRRORS_FIELD).unwrap_or_default();
            published.split('.').any(|code| covering.contains(code))
        })
    }

    /// Whether one member may write a key under a prefix that another member may read.
    fn can_give(&self, writer: NodeId, reader: NodeId, prefix: &Prefix) -> bool {
        let policies = self.replication.policies();
        let written = policies.granted_within(&writer, Right::Write, prefix);
        written
            .iter()
            .any(|it| !policies.granted_within(&reader, Right::Read, it).is_empty())
    }

    /// Returns the members of this node's sites with which it stays connected.
    pub(super) fn site_links(&self) -> BTreeSet<NodeId> {
        let (spared, is_cut_off) = (&self.links.spared, self.sites.is_cut_off);
        let is_awake = |id: &NodeId| !spared.is_everybody() && !spared.speaks_first(id);
        let is_live = |id: &NodeId| {
            self.member(*id)
                .is_some_and(|it: &Member| it.state.is_live())
        };
        let mut links = BTreeSet::new();
        for (published, site) in &self.sites.members {
            // Without the replicas, no gossip tells this node that a neighbour has returned.
            let is_sought = |id: &&NodeId| match site.len() < SITE_MAX {
                true => is_cut_off || (is_awake(id) && is_live(id)),
                false => is_cut_off && is_live(id),
            };
            // Only a member with the same prefix and rights can pass on all changes of another.
            let prefix = self
                .sites
                .prefixes
                .iter()
                .find(|it| code(it, it.name.len()) == *published);
            let written = |id: &NodeId| {
                prefix.map(|it| {
                    self.replication
                        .policies()
                        .granted_within(id, Right::Write, it)
                })
            };
            let is_alike = |id: &&NodeId| prefix.is_some() && written(id) == written(&self.me);
            let (sought, others): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
                site.iter().filter(is_sought).partition(is_alike);
            links.extend(
                others
                    .into_iter()
                    .take(if is_cut_off { SITE_MAX } else { 0 }),
            );
            let reach = if is_cut_off { SITE_MAX / 2 } else { 1 };
            links.extend(beside(self.me, &sought, 2, reach, |id| self.links.is_up(*id)).near);
        }
        links
    }
}

/// Whether the mesh has members with which this node keeps no connection.
pub fn has_unconnected_members(node: &Node) -> bool {
    node.links.keeps_to_few()
}

/// Adds mirrored prefixes to the description of a member. Returns whether it has room for them.
pub fn announce_mirrors(meta: &mut meshwork_membership::Meta, prefixes: &BTreeSet<Prefix>) -> bool {
    meta.set_field(MIRRORS_FIELD, &announcement(prefixes))
        .is_ok()
}

fn announcement(prefixes: &BTreeSet<Prefix>) -> String {
    let length = |it: &Prefix| {
        if prefixes.len() <= CODES_MAX {
            it.name.len()
        } else {
            0
        }
    };
    let mut codes = Vec::from_iter(prefixes.iter().map(|it| code(it, length(it))));
    codes.dedup();
    if codes.len() <= CODES_MAX {
        codes.join(".")
    } else {
        EVERYTHING.to_owned()
    }
}

/// Returns a short hash of the beginning of a prefix. A collision costs one needless contact.
fn code(prefix: &Prefix, length: usize) -> String {
    let name = prefix.name.get(..length).unwrap_or_default();
    let hash = blake3::hash(&[prefix.namespace.as_bytes(), b"/", name].concat());
    hash.to_hex().chars().take(6).collect()
}
