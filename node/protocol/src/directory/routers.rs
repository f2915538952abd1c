//! Fills the buckets from the member list, and applies the grants to the answers of a router.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_base::splitmix::mix;
use meshwork_dht::kademlia::{Mode, PeerRules, RecordKey};
use meshwork_membership::{Member, MemberRole, Membership, NodeId, Time};
use meshwork_sync::internals::may_know;
use meshwork_sync::{Policies, Terms};

use crate::battery::{is_metered, is_on_battery};
use crate::links::spoken_version;
use crate::node::Node;

/// The routers that the Kademlia core has heard of.
///
/// They are compared with the member list only when the directory is used, so that a change of the
/// members costs an idle node nothing.
#[derive(Debug, Default)]
pub(super) struct KnownRouters {
    /// The process of each router. Records live in memory, so a restart loses them.
    instances: BTreeMap<NodeId, u64>,
    /// When the member list is read next. `None` if it has not changed.
    pub(super) due_at: Option<Time>,
    read_at: Option<Time>,
}

/// The least time between two passes over the member list.
const READ_APART: Duration = Duration::from_secs(1);

/// The knowledge about members that the Kademlia core needs.
pub(super) struct MemberRules<'a> {
    pub(super) membership: &'a Membership,
    pub(super) policies: &'a Policies,
    /// The record to which a limited asker has shown its right.
    pub(super) readable: Option<RecordKey>,
}

impl KnownRouters {
    pub(super) fn note_change(&mut self, now: Time) {
        let earliest = self.read_at.map_or(now, |at| now.max(at + READ_APART));
        self.due_at.get_or_insert(earliest);
    }
}

impl PeerRules for MemberRules<'_> {
    fn may_route(&self, id: NodeId) -> bool {
        let member = self.membership.member(id);
        member.is_some_and(|it| is_router(it, self.policies))
    }

    fn is_running(&self, id: NodeId) -> bool {
        let member = self.membership.member(id);
        id == self.membership.me().id || member.is_some_and(|it| it.state.is_live())
    }

    fn may_learn(&self, asker: NodeId, provider: NodeId, key: RecordKey) -> bool {
        let is_own_lookup = asker == self.membership.me().id;
        let is_unlimited = self.policies.grants_of(&asker).is_none();
        let has_right = is_own_lookup || is_unlimited || self.readable == Some(key);

        // A member on a metered network sends no contents.
        let sends = !self.membership.member(provider).is_some_and(is_metered);
        has_right && sends && may_know(self.policies, &asker, &provider)
    }
}

/// Whether a member stores the records of others. A limited member could withhold them, a worker
/// soon leaves with them, and each request would wake a machine on battery.
pub(crate) fn is_router(member: &Member, policies: &Policies) -> bool {
    member.state.is_live()
        && has_directory(member)
        && member.meta.role() != MemberRole::Ephemeral
        && !is_on_battery(member)
        && policies.grants_of(&member.id).is_none()
}

/// Whether a member runs a release that announces itself and answers lookups.
pub(crate) fn has_directory(member: &Member) -> bool {
    spoken_version(&member.meta) >= Terms::V7
}

impl Node {
    /// Brings the buckets up to date with the member list, if this is due.
    pub(super) fn read_routers(&mut self, now: Time) {
        let known = &mut self.directory.routers;
        if known.due_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        known.read_at = Some(now);

        let policies = self.replication.policies();
        let mode = match is_router(self.membership.me(), policies) {
            true => Mode::Router,
            false => Mode::Client,
        };
        let routers = self.members().filter(|it| is_router(it, policies));
        let present = BTreeMap::from_iter(routers.map(|it| (it.id, it.meta.instance)));

        self.directory.core.set_mode(mode);
        self.replace_routers(now, present);
        self.directory.is_used = self.needs_directory();
        self.follow_offers(now);
    }

    fn replace_routers(&mut self, now: Time, present: BTreeMap<NodeId, u64>) {
        let before = core::mem::take(&mut self.directory.routers.instances);

        let mut emptied = BTreeSet::new();
        for (id, instance) in &before {
            if present.get(id) != Some(instance) {
                self.directory.core.remove_contact(now, *id);
                emptied.insert(self.bucket_of(*id));
            }
        }

        // A full bucket keeps its first contacts. These should be steady, and should differ from
        // member to member, so that no router is in the buckets of all.
        let steady = self.steady();
        let is_wanted =
            |id: &NodeId| !before.contains_key(id) || emptied.contains(&self.bucket_of(*id));
        let mut offered = Vec::from_iter(present.keys().copied().filter(is_wanted));
        offered.sort_by_key(|id| (!steady.contains(id), mix(self.distance_to(*id))));

        for id in offered {
            self.directory.core.add_contact(now, id);
        }
        self.directory.routers.instances = present;
    }

    /// Returns the first 64 bits of the XOR distance to a member.
    fn distance_to(&self, id: NodeId) -> u64 {
        let distance = self.me.distance(&id);
        distance
            .first_chunk()
            .copied()
            .map_or(0, u64::from_be_bytes)
    }

    fn bucket_of(&self, id: NodeId) -> u32 {
        self.distance_to(id).leading_zeros()
    }
}
