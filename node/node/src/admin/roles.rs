//! The roles of members, and the availability that follows from them.

use meshwork_membership::{MemberRole, NodeId};
use meshwork_protocol::internals::set_tier;
use meshwork_protocol::{Availability, SetRole};
use meshwork_sync::MemberTier;

use crate::mesh::{Mesh, RequestError};

impl Mesh {
    /// Returns the roles of the members, and the share of the keys that running members hold; `None`
    /// if the node has stopped.
    pub async fn availability(&self) -> Option<Availability> {
        self.call(|node, clock| node.availability(clock.now)).await
    }

    /// Makes a member a server, or an ordinary member again.
    ///
    /// The role overrides the member's own settings. A member that is offline takes it on when it
    /// returns.
    ///
    /// # Errors
    /// [`SetRole`]. Nothing has changed then.
    pub async fn set_role(
        &self,
        member: NodeId,
        role: MemberRole,
    ) -> Result<(), RequestError<SetRole>> {
        let set = self.call(move |node, clock| node.set_role(clock, member, role));
        Ok(set.await.ok_or(RequestError::Stopped)??)
    }

    /// Makes a member cold storage, or an ordinary member again. Its role stays.
    ///
    /// The tier overrides the member's own settings. A member that is offline takes it on when it
    /// returns.
    ///
    /// # Errors
    /// [`SetRole`]. Nothing has changed then.
    pub async fn set_tier(
        &self,
        member: NodeId,
        tier: MemberTier,
    ) -> Result<(), RequestError<SetRole>> {
        let set = self.call(move |node, clock| set_tier(node, clock, member, tier));
        Ok(set.await.ok_or(RequestError::Stopped)??)
    }
}
