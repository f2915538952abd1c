//! The roles that administrators have assigned to members.
//!
//! Only the member itself reads its record, and publishes the role in its metadata. The placement
//! thus follows from the member list alone.

use meshwork_membership::{MemberRole, NodeId};

use crate::message::policy::Policy;
use crate::policy::members::LimitMember;
use crate::policy::rights::record_of;
use crate::policy::{Administration, Policies};

impl Policies {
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
        let allowed = self.policies.rights.check_unlimited(&self.io.me);
        allowed.map_err(|may| LimitMember::NotAllowed { may })?;
        let name = record_of(&node);
        if !self.policies.make_room(&name, None, self.io) {
            return Err(LimitMember::Full);
        }
        self.io.check_room(0)?;
        let (now, value) = (self.io.stamp(wall_ms), role.name());
        let record = self
            .policies
            .policy(&name)
            .with(Policy::ROLE, now, value.into());
        self.policies.say(name, record, self.io);
        Ok(())
    }
}
