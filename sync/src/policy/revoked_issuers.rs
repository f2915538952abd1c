//! Members that may no longer admit others, and the members that they had admitted before.
//!
//! A certificate proves that its issuer signed it, but not when. The holder of the key of a limited
//! or removed member could go on issuing certificates with any date. The record of such a member
//! therefore says since when it may admit no further members, and lists those that it had admitted
//! until then. A node that knew a further one in time adds it to the list. Lists for the same
//! moment are joined, so that no member is lost that any node knew.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::Hlc;
use meshwork_membership::NodeId;

use crate::message::admitted::{ShortNodeId, read};
use crate::message::policy::Policy;

/// The members that may no longer admit others.
#[derive(Debug, Default)]
pub(super) struct RevokedIssuers(pub(super) BTreeMap<NodeId, RevokedIssuer>);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct RevokedIssuer {
    pub(super) since: Hlc,
    pub(super) let_in: BTreeSet<ShortNodeId>,
}

impl Policy {
    /// The members that a member had admitted before it lost the right to admit others. Empty if it
    /// still has this right.
    pub(crate) const LET_IN: u16 = 8;

    /// The member was admitted in time, but the list of its issuer is full. Only the presence of
    /// the field counts.
    pub(super) const VOUCHED: u16 = 18;

    fn revoked_issuer(&self) -> Option<RevokedIssuer> {
        let since = self.said_at(Self::LET_IN)?;
        let said = self.said(Self::LET_IN).filter(|said| !said.is_empty())?;
        // An unknown format of a later release counts as an empty list, so that nodes of this
        // release accept no certificate of this issuer.
        let let_in = read(said).unwrap_or_default();
        Some(RevokedIssuer { since, let_in })
    }
}

impl RevokedIssuers {
    /// Takes over the record of a member. Returns whether anything has changed.
    pub(super) fn learn(&mut self, node: NodeId, policy: &Policy) -> bool {
        let door = policy.revoked_issuer();
        if self.0.get(&node) == door.as_ref() {
            return false;
        }
        match door {
            Some(door) => drop(self.0.insert(node, door)),
            None => drop(self.0.remove(&node)),
        }
        true
    }
}
