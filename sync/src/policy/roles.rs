//! The roles and tiers that administrators have assigned to members.
//!
//! Only the member itself reads its record, and publishes the role in its metadata. The placement
//! thus follows from the member list alone.

use meshwork_membership::{MemberRole, NodeId};

use crate::message::policy::Policy;
use crate::policy::members::LimitMember;
use crate::policy::rights::record_of;
use crate::policy::{Administration, Policies};

/// The way in which a member stores the contents of files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberTier {
    /// The member gets contents according to its role and its room.
    #[default]
    Ordinary,
    /// The member is cold storage, and gets every content first. It may sleep.
    Cold,
}

const COLD: &[u8] = b"cold";

impl Policies {
    /// Returns the tier that an administrator has assigned to a member, if there is one.
    #[must_use]
    pub fn assigned_tier(&self, node: &NodeId) -> Option<MemberTier> {
        let record = self.namespaces.records.get(&record_of(node))?;
        match record.said(Policy::TIER)? {
            COLD => Some(MemberTier::Cold),
            _ => Some(MemberTier::Ordinary),
        }
    }

    /// Returns the role that an administrator has assigned to a member, if there is one.
    #[must_use]
    pub fn assigned_role(&self, node: &NodeId) -> Option<MemberRole> {
        let record = self.namespaces.records.get(&record_of(node))?;
        MemberRole::named(str::from_utf8(record.said(Policy::ROLE)?).ok()?)
    }
}

impl Administration<'_> {
    /// Assigns a role to a member.
    ///
    /// # Errors
    /// [`LimitMember`] if this node is limited, or has no room for the record.
    pub fn assign_role(
        &mut self,
        wall_ms: u64,
        node: NodeId,
        role: MemberRole,
    ) -> Result<(), LimitMember> {
        self.assign(wall_ms, node, Policy::ROLE, role.name().as_bytes())
    }

    /// Assigns a tier to a member.
    ///
    /// # Errors
    /// [`LimitMember`] if this node is limited, or has no room for the record.
    pub fn assign_tier(
        &mut self,
        wall_ms: u64,
        node: NodeId,
        tier: MemberTier,
    ) -> Result<(), LimitMember> {
        let value = match tier {
            MemberTier::Ordinary => &b"ordinary"[..],
            MemberTier::Cold => COLD,
        };
        self.assign(wall_ms, node, Policy::TIER, value)
    }

    /// Sets a field in the record of a member.
    fn assign(
        &mut self,
        wall_ms: u64,
        node: NodeId,
        field: u16,
        value: &[u8],
    ) -> Result<(), LimitMember> {
        let allowed = self.policies.rights.check_unlimited(&self.io.me);
        allowed.map_err(|may| LimitMember::NotAllowed { may })?;
        let name = record_of(&node);
        if !self.policies.make_room(&name, None, self.io) {
            return Err(LimitMember::Full);
        }
        self.io.check_room(0)?;

        let now = self.io.stamp(wall_ms);
        let record = self.policies.policy(&name).with(field, now, value.into());
        self.policies.say(name, record, self.io);
        Ok(())
    }
}
