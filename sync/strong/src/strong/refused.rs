//! Memory of refused requests.
//!
//! A request may arrive twice, and this node may have become the leader before the second copy
//! arrives. It must refuse this copy too, because the client relies on the answer that the request
//! was not carried out.

use std::collections::BTreeMap;

use meshwork_membership::NodeId;

use super::Strong;
use crate::message::{Message, Reply};

/// The last refused request of each connected member. After a refusal, a member repeats its request
/// with a greater number.
#[derive(Debug, Default)]
pub(super) struct RefusedAsks(BTreeMap<NodeId, u64>);

impl RefusedAsks {
    pub(super) fn note(&mut self, (to, id): (NodeId, u64), reply: &Reply) {
        if matches!(reply, Reply::NotLeader(_) | Reply::Busy) {
            let last = self.0.entry(to).or_default();
            *last = id.max(*last);
        }
    }

    /// Returns whether a request may be a copy of a refused one.
    pub(super) fn covers(&self, from: &NodeId, id: u64) -> bool {
        self.0.get(from).is_some_and(|last| id <= *last)
    }

    /// Forgets the refused requests of a member that has disconnected. No message of the old
    /// connection can arrive any more, and a member that was restarted begins at another number.
    pub(super) fn forget(&mut self, peer: &NodeId) {
        self.0.remove(peer);
    }
}

impl Strong {
    pub(super) fn reply(&mut self, to: NodeId, id: u64, reply: Reply) {
        self.refused.note((to, id), &reply);
        self.send(to, &Message::Reply { id, reply });
    }

    /// Returns whether a request may be a copy of a refused one.
    pub(super) fn was_refused(&self, from: NodeId, id: u64) -> bool {
        self.refused.covers(&from, id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_what_was_refused_is_refused_until_the_member_connects_anew() {
        let [one, other] = [1, 2].map(|id| NodeId::from_bytes([id; 32]));
        let mut refused = RefusedAsks::default();
        refused.note((one, 7), &Reply::NotLeader(None));
        refused.note((one, 5), &Reply::Busy);
        refused.note((one, 9), &Reply::Lost(None));
        assert!(refused.covers(&one, 7) && !refused.covers(&one, 8) && !refused.covers(&other, 7));
        refused.forget(&one);
        assert!(!refused.covers(&one, 7));
    }
}
