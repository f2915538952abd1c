//! The excerpt of the member list for a guest, and the changes that bring it up to date.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{Member, MemberRole, Meta, NodeId, State, Time};
use meshwork_sync::MemberTier;
use meshwork_sync::internals::{RecordExcerpt, RecordHashes, RecordNames, may_know};
use serde::{Deserialize, Serialize};

use crate::config::roles;
use crate::directory::RejectDirectory;
use crate::kinds::MemberKind;
use crate::near::relays_of;
use crate::node::Node;
use crate::room::MemberRoom;
use crate::sites::MIRRORS_FIELD;
use crate::tiers::tier_of;

/// The present knowledge of a guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ExcerptRequest {
    /// The version of each entry in its list.
    pub(super) members: BTreeMap<NodeId, EntryVersion>,
    pub(super) records: RecordHashes,
    /// The hashes under which mirrors of its prefixes publish them.
    pub(super) sites: BTreeSet<String>,
}

/// The incarnation of a member, and whether it is down.
type EntryVersion = (u64, bool);

/// Changes of a partial list, with the records of its members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListExcerpt {
    records: RecordExcerpt,
    /// The entries, as the membership core encodes them.
    #[serde(with = "serde_bytes")]
    members: Vec<u8>,
    dropped: BTreeSet<NodeId>,
    /// Whether further changes did not fit.
    pub(super) is_cut: bool,
}

/// The members and records that a guest has after an excerpt, and whose changes concern it.
#[derive(Debug)]
pub(super) struct ExcerptScope {
    pub(super) members: BTreeSet<NodeId>,
    pub(super) records: RecordNames,
    pub(super) sites: BTreeSet<String>,
}

/// The rule that selects the members of a partial list. It gives the same result on a host and on its
/// guest, because it selects all members on which it depends.
pub(super) struct ListRule<'a> {
    node: &'a Node,
    /// Whether members besides the servers hold replicas or contents.
    needs_all_holders: bool,
}

/// Maximum number of entries in an excerpt. Even long ones then fit into a membership message.
const ENTRIES_MAX: usize = 256;

pub(super) fn version_of(member: &Member) -> EntryVersion {
    (member.incarnation, member.state == State::Down)
}

impl<'a> ListRule<'a> {
    pub(super) fn new(node: &'a Node) -> Self {
        let is_full = |it: &Member| MemberRoom::of(&it.meta).is_some_and(|room| room.is_full);
        let too_few = node.placement().servers().len() < node.replication.replication_factor();

        Self {
            node,
            needs_all_holders: too_few || node.members_of(MemberKind::Server).any(is_full),
        }
    }

    /// Whether a member belongs into the list of a guest that mirrors the prefixes of some sites.
    pub(super) fn selects(&self, member: &Member, guest: NodeId, sites: &BTreeSet<String>) -> bool {
        if !self.allows(member, guest) {
            return false;
        }
        let meta = &member.meta;
        let mirrors = || meta.field(MIRRORS_FIELD).unwrap_or_default().split('.');

        self.node.grants_of(member.id).is_some()
            || self.is_essential(meta)
            || mirrors().any(|code| sites.contains(code))
    }

    /// Whether a guest may have a member in its list.
    fn allows(&self, member: &Member, guest: NodeId) -> bool {
        let policies = self.node.replication.policies();
        member.state != State::Left
            && may_know(policies, &guest, &member.id)
            && !self.node.is_removed(member.id)
    }

    /// Whether an administrator may hold data or a vote.
    fn is_essential(&self, meta: &Meta) -> bool {
        meta.roles & roles::VOTER != 0
            || meta.roles & roles::STORAGE != 0 && self.needs_all_holders
            || meta.role() == MemberRole::Server
            || tier_of(meta) == MemberTier::Cold
    }
}

impl Node {
    /// Compares the knowledge of a guest with the whole list.
    pub(super) fn excerpt_for(
        &self,
        guest: NodeId,
        request: ExcerptRequest,
    ) -> (ListExcerpt, ExcerptScope) {
        let rule = ListRule::new(self);
        let others = || self.all_members().filter(|it| it.id != guest);
        let selected = others().filter(|it| rule.selects(it, guest, &request.sites));
        let selected = BTreeSet::from_iter(selected.map(|it| it.id).chain([self.me]));

        // The guest may keep the administrators that its lookups have found.
        let is_found = |it: &Member| request.members.contains_key(&it.id) && rule.allows(it, guest);
        let listed = others().filter(|it| selected.contains(&it.id) || is_found(it));
        let listed = BTreeMap::from_iter(listed.map(|it| (it.id, version_of(it))));

        let ids = listed.keys().copied().chain([guest]).collect();
        let policies = self.replication.policies();
        let (records, names) = RecordExcerpt::new(policies, guest, &ids, &request.records);

        // A member without its record would look like an administrator.
        let room = if records.is_cut { 0 } else { ENTRIES_MAX };
        let differs = |(id, version): &(&NodeId, _)| request.members.get(*id) != Some(*version);
        let changed = Vec::from_iter(listed.iter().filter(differs).map(|(id, _)| *id));
        let dropped = request.members.keys().filter(|id| !ids.contains(id));

        let excerpt = ListExcerpt {
            is_cut: records.is_cut || changed.len() > room,
            records,
            members: self.membership.excerpt(changed.into_iter().take(room)),
            dropped: dropped.copied().collect(),
        };
        let scope = ExcerptScope {
            members: selected,
            records: names,
            sites: request.sites,
        };
        (excerpt, scope)
    }

    /// Returns the entries of the members that an answer names to a guest, and those of their relays.
    pub(crate) fn introduce(&self, guest: NodeId, named: &[NodeId]) -> Option<ListExcerpt> {
        if named.is_empty() || !self.partial.members.contains(&guest) {
            return None;
        }
        let mut steady = self.steady();
        steady.retain(|id| !self.partial.members.contains(id));
        let relays = named.iter().flat_map(|id| relays_of(*id, &steady));

        let policies = self.replication.policies();
        let ids = named.iter().copied().chain(relays);
        let ids = ids.filter(|id| *id != guest && may_know(policies, &guest, id));
        let ids = BTreeSet::from_iter(ids);

        Some(ListExcerpt {
            records: RecordExcerpt::of_members(policies, &ids),
            members: self.membership.excerpt(ids),
            ..ListExcerpt::default()
        })
    }

    /// Applies an excerpt, if this node is a guest and the sender an administrator.
    pub(crate) fn apply_excerpt(
        &mut self,
        now: Time,
        from: NodeId,
        excerpt: ListExcerpt,
    ) -> Result<(), RejectDirectory> {
        if !self.has_partial_list() || self.grants_of(from).is_some() {
            return Err(RejectDirectory::NotAllowed);
        }
        if !excerpt.records.is_sound() {
            return Err(RejectDirectory::Malformed);
        }

        let entries = self.membership.handle_excerpt(now, from, &excerpt.members);
        entries.or(Err(RejectDirectory::Malformed))?;
        excerpt.records.apply(self.replication.administer());

        for id in excerpt.dropped {
            self.drop_from_list(now, id);
        }
        Ok(())
    }

    pub(super) fn drop_from_list(&mut self, now: Time, id: NodeId) {
        if self.member(id).is_some() {
            self.membership.drop_member(now, id);
            self.seeds.remove(&id);
            self.view_changed = true;
        }
    }
}
