//! Requests of operators about members: removing and limiting them, and finding them by address.

use std::collections::BTreeSet;

use meshwork_membership::{Member, Meta, NodeId, RemoveMember, State, Time};
use meshwork_sync::{Grant, LimitMember};

use super::clock::Clock;
use super::node::{Node, Output};

/// A member was not removed.
///
/// Nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ShutOutMember {
    /// The list has no member with this id.
    #[error("there is no such member")]
    Unknown,
    /// The member is this node itself.
    #[error("a node cannot exclude itself")]
    Myself,
    /// This node is a limited member.
    #[error("this node is limited itself: run this on another member")]
    NotAllowed,
    /// The maximum number of records about members is reached.
    #[error("there are already too many limited and removed members")]
    Full,
}

impl Node {
    /// Sets the issuers in this node's own certificate chain, which may ask the node to leave.
    pub fn set_sponsors(&mut self, sponsors: BTreeSet<NodeId>) {
        self.membership.set_sponsors(sponsors);
    }

    /// Removes a dead member for good.
    ///
    /// It no longer counts as a replica, and must not be admitted again ([`Output::Barred`]).
    ///
    /// # Errors
    /// [`RemoveMember`]. Nothing has changed then.
    pub fn remove_member(&mut self, clock: Clock, id: NodeId) -> Result<(), RemoveMember> {
        let removed = self.membership.remove(clock.now, id);
        if removed.is_ok() {
            self.close_door(clock.wall_ms, id);
        }
        self.after(clock.now);
        removed
    }

    /// Removes a member for good, whether or not it is alive.
    ///
    /// Each node closes its connections to the member as soon as it hears of this.
    ///
    /// # Errors
    /// [`ShutOutMember`]. Nothing has changed then.
    pub fn shut_out_member(&mut self, clock: Clock, id: NodeId) -> Result<(), ShutOutMember> {
        self.links.now = clock.now;
        if id == self.me {
            return Err(ShutOutMember::Myself);
        }
        if self.is_limited() {
            return Err(ShutOutMember::NotAllowed);
        }
        if self.membership.member(id).is_none() {
            if self.issuer() != Some(id) {
                return Err(ShutOutMember::Unknown);
            }
            // The issuer was lost before it could send the list, so the other new members have to do.
            if !self.membership.has_list() {
                self.membership.seek_list();
            }
        }
        // The admission record comes first, so that it covers all certificates that the member
        // signs from now on.
        self.close_door(clock.wall_ms, id);
        let has_room = self.replication.administer().shut_out(id);
        self.after(clock.now);
        has_room.then_some(()).ok_or(ShutOutMember::Full)
    }

    /// Returns the member that has admitted this node.
    pub(super) fn issuer(&self) -> Option<NodeId> {
        let (_, by) = self.lineages.of(self.me).next()?;
        (by != self.lineages.mesh && !self.is_issued_mesh_key(by)).then_some(by)
    }

    /// Asks a live member to hand over its data and leave for good.
    ///
    /// The state of the member shows whether it does.
    pub fn ask_to_go(&mut self, now: Time, id: NodeId) {
        self.membership.ask_to_go(id);
        self.after(now);
    }

    /// Returns another member, as this node sees it.
    #[must_use]
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.membership.member(id)
    }

    /// Returns all other members, including those that are down or have left.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.membership.members()
    }

    /// Returns this node, and then the other members by id.
    pub(super) fn all_members(&self) -> impl Iterator<Item = &Member> {
        core::iter::once(self.membership.me()).chain(self.membership.members())
    }

    /// Whether a member was removed for good.
    #[must_use]
    pub fn is_removed(&self, id: NodeId) -> bool {
        self.membership.is_removed(id) || self.replication.policies().is_shut_out(&id)
    }

    /// Returns the number of other members, reachable or not.
    #[must_use]
    pub fn others(&self) -> usize {
        let members = self.membership.members();
        members.filter(|member| member.state != State::Left).count()
    }

    /// Returns the grants of a member, or `None` if it has no limits.
    #[must_use]
    pub fn grants_of(&self, id: NodeId) -> Option<&[Grant]> {
        // The grants of a refused node may have been collected.
        let refused = || self.lineages.unadmitted.contains(&id).then_some(&[][..]);
        self.replication.policies().grants_of(&id).or_else(refused)
    }

    /// Returns the grants of this node, or `None` if it has no limits.
    #[must_use]
    pub fn own_grants(&self) -> Option<Vec<Grant>> {
        self.grants_of(self.me).map(<[Grant]>::to_vec)
    }

    /// Whether this node is a limited member.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.grants_of(self.me).is_some()
    }

    /// Restricts a member to these grants on all nodes, or lifts the restriction.
    ///
    /// # Errors
    /// [`LimitMember`].
    pub fn limit_member(
        &mut self,
        clock: Clock,
        id: NodeId,
        grants: Option<&[Grant]>,
    ) -> Result<(), LimitMember> {
        self.links.now = clock.now;
        let limited = self
            .replication
            .administer()
            .limit_member(clock.wall_ms, id, grants);
        if limited.is_ok() {
            match grants {
                Some(_) => self.close_door(clock.wall_ms, id),
                None => self.open_door(clock.wall_ms, id),
            }
        }
        self.after(clock.now);
        limited
    }

    /// Handles a member that was found by its address.
    ///
    /// The two nodes exchange their member lists, as with a contact from a ticket.
    pub fn handle_found(&mut self, now: Time, peer: NodeId) {
        if self.links.is_up(peer) {
            self.membership.join(now, peer);
        } else {
            self.seeds.insert(peer);
        }
        self.after(now);
    }

    /// Handles the attempt of a removed member to return, which was refused.
    pub fn handle_knock(&mut self, now: Time, peer: NodeId) {
        if self.barred.contains(&peer) {
            self.knocks.insert(peer, now);
        }
    }

    /// Removes members with a removal record from the member list, even if other members still
    /// report them.
    pub(super) fn follow_shut_out(&mut self, now: Time) {
        let limited: BTreeSet<NodeId> = self.replication.policies().limited_members().collect();
        if limited != *self.membership.limited() {
            self.strong.handle_limits(now, &limited);
            self.membership.set_limited(limited);
        }
        let listed = self.membership.members().map(|member| member.id);
        let policies = self.replication.policies();
        let shut_out: Vec<NodeId> = listed.filter(|id| policies.is_shut_out(id)).collect();
        for id in shut_out {
            self.membership.shut_out(now, id);
        }
    }

    /// Informs the driver when the set of removed members has changed.
    pub(super) fn follow_removals(&mut self, now: Time) {
        let shut_out = self.replication.policies().shut_out_members();
        let shut_out = shut_out.filter(|id| *id != self.me);
        let barred: BTreeSet<NodeId> = self.membership.removed().chain(shut_out).collect();
        if barred != self.barred {
            self.knocks.retain(|peer, _| barred.contains(peer));
            self.strong.handle_removals(now, &barred);
            self.barred.clone_from(&barred);
            self.outputs.push_back(Output::Barred(barred));
        }
    }
}

/// Whether a member runs a later release than 0.1.0, which publishes no release.
pub(super) fn publishes_release(member: &Member) -> bool {
    member.meta.field(Meta::RELEASE).is_some()
}
