//! The kind of member list that a limited member gets.

use meshwork_membership::NodeId;
use meshwork_sync::Grant;

use super::old_members::EnforcedSetting;
use crate::driver::InviteError;
use crate::mesh::Mesh;

impl Mesh {
    /// Returns a handle whose tickets and limits give a limited member the whole member list.
    ///
    /// By default, such a member gets a [partial list](Grant::PARTIAL_LIST), and learns nothing about
    /// the limited members with which it shares no key.
    #[must_use]
    pub fn with_whole_member_lists(&self) -> Self {
        let mut mesh = self.clone();
        mesh.gives_whole_lists = true;
        mesh
    }

    /// Adds the default kind of list to the grants in a ticket.
    pub(crate) async fn with_list(
        &self,
        mut grants: Vec<Grant>,
    ) -> Result<Vec<Grant>, InviteError> {
        if self.gives_whole_lists || grants.contains(&Grant::PARTIAL_LIST) {
            return Ok(grants);
        }
        if EnforcedSetting::PARTIAL_LISTS.warning(self).await.is_some() {
            return Err(InviteError::Terms(
                "members before release 0.4.0 would tell the new machine about all others: upgrade them, or choose the whole member list",
            ));
        }

        grants.push(Grant::PARTIAL_LIST);
        Ok(grants)
    }

    /// Adds the default kind of list to new limits. A member that is limited already keeps its kind.
    pub(crate) async fn with_list_for(
        &self,
        member: NodeId,
        limits: Option<Vec<Grant>>,
    ) -> Option<Vec<Grant>> {
        let mut grants = limits?;
        if self.gives_whole_lists || grants.contains(&Grant::PARTIAL_LIST) {
            return Some(grants);
        }

        let present =
            self.call(move |node, _| Some(node.grants_of(member)?.contains(&Grant::PARTIAL_LIST)));
        let is_partial = match present.await.flatten() {
            Some(is_partial) => is_partial,
            // Old members must not delay the limits of a stolen machine, which has the list anyway.
            None => EnforcedSetting::PARTIAL_LISTS.warning(self).await.is_none(),
        };
        grants.extend(is_partial.then_some(Grant::PARTIAL_LIST));
        Some(grants)
    }
}
