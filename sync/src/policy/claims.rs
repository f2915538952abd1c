//! The namespaces whose keys are claims.

use meshwork_crdt::Hlc;
use meshwork_membership::NodeId;

use crate::key::Key;
use crate::message::policy::Policy;
use crate::policy::settings::SetNamespace;
use crate::policy::tokens::Right;
use crate::policy::{Administration, Policies};

impl Policies {
    /// Whether a namespace was created for claims.
    #[must_use]
    pub fn has_claims(&self, namespace: &str) -> bool {
        self.namespaces
            .records
            .get(namespace)
            .is_some_and(Policy::has_claims)
    }

    /// Returns all such namespaces.
    pub fn claim_namespaces(&self) -> impl Iterator<Item = &str> {
        self.namespaces
            .records
            .iter()
            .filter(|(_, policy)| policy.has_claims())
            .map(|(name, _)| name.as_str())
    }

    /// Whether a key is a claim that a member may write.
    #[must_use]
    pub fn may_claim(&self, member: &NodeId, key: &Key) -> bool {
        self.has_claims(key.namespace()) && self.rights.allow(member, Right::Write, key)
    }
}

impl Administration<'_> {
    /// Reserves a namespace for claims, on all nodes and for good.
    ///
    /// # Errors
    /// [`SetNamespace`].
    pub fn reserve_for_claims(&mut self, namespace: &str) -> Result<(), SetNamespace> {
        self.admit_settings(namespace)?;
        let claims = Policy::saying(Policy::CLAIMS, Hlc::default(), Vec::new());
        self.policies.say(namespace.to_owned(), claims, self.io);
        Ok(())
    }
}
