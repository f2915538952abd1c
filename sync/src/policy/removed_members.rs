//! Members that an administrator has removed from the mesh for good.
//!
//! Gossip cannot remove a member that is alive, because a single hostile member could then remove
//! all others. A record can do so, since nodes accept records about members only from
//! administrators, which are members without [limits](crate::policy::rights) of their own. The
//! record reaches every node, even after a network partition, and is never revoked. The machine can
//! return only with a new ticket, and under a new id.
//!
//! Old removals move from the records of their members to 256 revocation lists, in which each takes
//! 12 bytes. The lists merge by union, so a node that was offline cannot undo a removal.

use std::collections::BTreeSet;

use meshwork_membership::NodeId;

use crate::message::admitted::{ShortNodeId, read, short};
use crate::message::policy::Policy;

/// The removed members.
#[derive(Debug, Default)]
pub(super) struct RemovedMembers {
    /// The members that still have a record.
    pub(super) recorded: BTreeSet<NodeId>,
    /// The contents of the revocation lists.
    pub(super) revoked: BTreeSet<ShortNodeId>,
}

/// The prefix of the names of the revocation lists. The first byte of the listed ids follows.
pub(super) const LIST_RECORD: &str = "meshwork.x.";

impl Policy {
    /// The field that says that a member was removed. Only its presence counts, not its time and
    /// value.
    pub(super) const SHUT_OUT: u16 = 16;
}

impl RemovedMembers {
    /// Reads the record of a member. Returns whether the member has just been removed.
    pub(super) fn learn(&mut self, node: NodeId, policy: &Policy) -> bool {
        policy.said(Policy::SHUT_OUT).is_some() && self.recorded.insert(node)
    }

    pub(super) fn contain(&self, node: &NodeId) -> bool {
        self.recorded.contains(node) || self.is_revoked(node)
    }

    /// Reads a record if its name begins with [`LIST_RECORD`]. Returns whether it does.
    pub(super) fn learn_list(&mut self, name: &str, policy: &Policy) -> bool {
        let is_list = name.starts_with(LIST_RECORD);
        if is_list {
            self.revoked.extend(listed_in(policy));
        }
        is_list
    }

    /// Whether a member is on a revocation list.
    pub(super) fn is_revoked(&self, node: &NodeId) -> bool {
        self.revoked.contains(&short(node))
    }
}

/// Decodes a revocation list. It uses the one field that earlier releases also merge by union.
pub(super) fn listed_in(record: &Policy) -> BTreeSet<ShortNodeId> {
    let list = record.said(Policy::LET_IN).and_then(read);
    list.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Hlc;

    use super::*;

    #[test]
    fn nothing_that_is_said_later_lets_a_member_in_again() {
        let node = NodeId::from_bytes([7; 32]);
        let record = Policy::saying(Policy::SHUT_OUT, Hlc::default(), Vec::new());
        let later = record.with(Policy::SHUT_OUT, Hlc::new(9_000, 0), Vec::new());
        for record in [record, later] {
            let mut members = RemovedMembers::default();
            assert!(members.learn(node, &record) && members.contain(&node));
            assert!(!members.learn(node, &record), "it is no news");
            assert!(!members.learn(node, &Policy::default()) && members.contain(&node));
        }
    }
}
