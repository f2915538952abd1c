//! The roles of members, and the servers that follow from them.

use std::collections::BTreeSet;

use meshwork_dht::View;
use meshwork_membership::{Member, MemberRole, Meta, NodeId, State, Time};
use meshwork_sync::{LimitMember, Policies};

use super::clock::Clock;
use super::config::roles;
use super::kinds::MemberKind;
use super::node::Node;
use super::tiers::{publish_tier, tier_of};

/// The role of a member was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SetRole {
    /// The list has no such member, or the member has left.
    #[error("there is no such member")]
    Unknown,
    /// The member is ephemeral, or should become so. Only its ticket decides this.
    #[error(
        "only its ticket makes a member ephemeral or lasting: let the machine join with another ticket"
    )]
    Ephemeral,
    /// The member is limited, or has the weight 0.
    #[error(
        "this member holds no replicas, so it can be neither a server nor cold storage: lift its limits, or raise `weight` in its settings.toml"
    )]
    NoStorage,
    /// This node could not write the record.
    #[error(transparent)]
    Record(#[from] LimitMember),
}

impl Node {
    /// Assigns a role to a member, which takes it on as soon as it hears of this.
    pub fn set_role(&mut self, clock: Clock, id: NodeId, role: MemberRole) -> Result<(), SetRole> {
        self.check_assignable(id)?;
        if role == MemberRole::Ephemeral {
            return Err(SetRole::Ephemeral);
        }
        if role == MemberRole::Server {
            self.check_storage(id)?;
        }

        self.replication
            .administer()
            .assign_role(clock.wall_ms, id, role)?;
        self.after(clock.now);
        Ok(())
    }

    /// Refuses a member that can be given neither a role nor a tier.
    pub(super) fn check_assignable(&self, id: NodeId) -> Result<(), SetRole> {
        match self.present_meta(id)?.role() == MemberRole::Ephemeral {
            true => Err(SetRole::Ephemeral),
            false => Ok(()),
        }
    }

    /// Refuses a member that holds no replicas.
    pub(super) fn check_storage(&self, id: NodeId) -> Result<(), SetRole> {
        let stores = self.present_meta(id)?.roles & roles::STORAGE != 0;
        match stores && self.grants_of(id).is_none() {
            true => Ok(()),
            false => Err(SetRole::NoStorage),
        }
    }

    fn present_meta(&self, id: NodeId) -> Result<&Meta, SetRole> {
        let member = self.present_members().find(|member| member.id == id);
        Ok(&member.ok_or(SetRole::Unknown)?.meta)
    }

    pub fn is_ephemeral(&self) -> bool {
        self.meta().role() == MemberRole::Ephemeral
    }

    /// Whether the remaining servers have all data of a node that leaves. Its handoff to a sleeping
    /// laptop cannot end, and a server completes it later.
    pub fn is_on_servers(&self) -> bool {
        let servers = self.placement().servers();
        !servers.is_empty()
            && self.strong.is_handed_over()
            && self
                .undelivered(None)
                .is_some_and(|left| !left.waits_for.keys().any(|id| servers.contains(id)))
    }

    /// Returns the servers that may lack keys of this node, and continues to compare with them.
    pub fn unconfirmed_servers(&mut self, now: Time) -> BTreeSet<NodeId> {
        match self.placement().servers().is_empty() {
            true => self.all_servers(),
            false => self.replication.unconfirmed_servers(now),
        }
    }

    /// Returns the servers, including those whose replicas other members have taken over.
    pub(super) fn all_servers(&self) -> BTreeSet<NodeId> {
        self.servers(&self.places(&BTreeSet::new()))
    }

    /// Publishes the role that an administrator has assigned to this node.
    pub(super) fn follow_role(&mut self, now: Time) {
        if let Some(meta) = with_assigned_role(self.meta(), self.me, self.replication.policies())
            && let Err(error) = self.membership.set_meta(now, meta)
        {
            tracing::warn!(%error, "this node cannot announce its role to other members");
        }
    }

    /// Returns the members of a view that get replicas first. There are none while a member runs a
    /// release without roles, because all members must compute the same placement.
    pub(super) fn servers(&self, view: &View) -> BTreeSet<NodeId> {
        let servers = self.members_of(MemberKind::Server).map(|member| member.id);
        let mut servers = BTreeSet::from_iter(servers.filter(|id| view.nodes.contains_key(id)));
        if !servers.is_empty() && self.without_roles().next().is_some() {
            servers.clear();
        }
        servers
    }

    /// Returns the members that run a release without roles.
    pub(super) fn without_roles(&self) -> impl Iterator<Item = &Member> {
        let members = self.members_of(MemberKind::WithoutRoles);
        members.filter(|it| it.state != State::Left)
    }

    /// Returns this node and the other members, except those that have left.
    pub(super) fn present_members(&self) -> impl Iterator<Item = &Member> {
        self.all_members().filter(|it| it.state != State::Left)
    }
}

/// Returns a member's metadata with its assigned role and tier, if they contain other ones.
pub(super) fn with_assigned_role(meta: &Meta, id: NodeId, policies: &Policies) -> Option<Meta> {
    let role = policies.assigned_role(&id).filter(|it| *it != meta.role());
    let tier = policies
        .assigned_tier(&id)
        .filter(|it| *it != tier_of(meta));
    if role.is_none() && tier.is_none() {
        return None;
    }

    let mut meta = meta.clone();
    if let Some(role) = role {
        meta.set_role(role).ok()?;
    }
    if let Some(tier) = tier {
        publish_tier(&mut meta, tier);
    }
    Some(meta)
}
