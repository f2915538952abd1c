//! Members with a partial list, which must not learn of all other members.
//!
//! Such a member takes part in probes, but not in gossip: a message to or from it contains only
//! claims about its sender and its receiver, and it compares no lists. It learns of further members
//! from *excerpts*. The driver selects their members, and carries them from a node with the whole list.

use std::collections::BTreeSet;

use crate::claims::Via;
use crate::message::{Claim, Message, Purpose};
use crate::{Membership, NodeId, RejectMessage, State, Time};

impl Membership {
    /// Sets the members with a partial list. This node may be one of them.
    pub fn set_partial(&mut self, partial: BTreeSet<NodeId>) {
        self.partial = partial;
    }

    /// Encodes the entries of some members, which may include this node, as an excerpt.
    #[must_use]
    pub fn excerpt(&self, members: impl IntoIterator<Item = NodeId>) -> Vec<u8> {
        let claim_about = |id: NodeId| {
            if id == self.me.id {
                return Some(self.full_claim_about_me());
            }
            let mut claim = self.full_claim(self.table.get(id)?);

            // The receiver would not hear the refutation in time.
            if claim.state == State::Suspect {
                claim.state = State::Alive;
                claim.accusers.clear();
            }
            Some(claim)
        };

        let message = Message {
            purpose: Purpose::ExchangePart,
            claims: members.into_iter().filter_map(claim_about).collect(),
        };
        message.encode()
    }

    /// Handles an [excerpt](Self::excerpt) of the list of a member that may be trusted with it.
    ///
    /// # Errors
    /// [`RejectMessage::Decode`] if the excerpt is malformed. Nothing has changed in this case.
    pub fn handle_excerpt(
        &mut self,
        now: Time,
        from: NodeId,
        excerpt: &[u8],
    ) -> Result<(), RejectMessage> {
        let Message { claims, .. } = Message::decode(excerpt)?;
        self.clocks.now = now;

        for claim in claims {
            // This node probes only a few members, so it has to suspect the others on hearsay.
            let via = match claim.state {
                State::Down => Via::Gossip,
                State::Alive | State::Suspect | State::Left => Via::Exchange,
            };
            self.handle_claim(now, from, claim, via);
        }
        Ok(())
    }

    /// Records that excerpts have brought all members that a partial list needs.
    pub fn complete_partial_list(&mut self) {
        self.take_list();
    }

    /// Drops a member from a partial list. It has not left the mesh, so no event reports this.
    pub fn drop_member(&mut self, now: Time, id: NodeId) {
        self.clocks.now = now;
        self.forget(now, id);
        self.save();
    }

    pub(crate) fn has_partial_list(&self) -> bool {
        self.partial.contains(&self.me.id)
    }

    /// Whether the messages between this node and a peer may concern third members.
    pub(crate) fn gossips_with(&self, peer: NodeId) -> bool {
        !self.has_partial_list() && !self.partial.contains(&peer)
    }

    /// Returns the part of a message that concerns only this node and a peer, if anything remains.
    pub(crate) fn confine(&self, peer: NodeId, message: &Message) -> Option<Message> {
        let is_mutual = |claim: &&Claim| claim.id == peer || claim.id == self.me.id;
        let claims = Vec::from_iter(message.claims.iter().filter(is_mutual).cloned());

        let purpose = match &message.purpose {
            Purpose::Digest { .. } | Purpose::Have { .. } => Purpose::Gossip,
            // The peer must not take these claims for the whole list.
            Purpose::Sums { .. } | Purpose::Want { .. } | Purpose::ExchangeAnswer => {
                Purpose::ExchangePart
            }
            Purpose::PingReq { .. } if self.partial.contains(&peer) => Purpose::Gossip,
            purpose @ (Purpose::Ping { .. }
            | Purpose::Ack { .. }
            | Purpose::PingReq { .. }
            | Purpose::PingReqAck { .. }
            | Purpose::PingReqNack { .. }
            | Purpose::Gossip
            | Purpose::ExchangePart
            | Purpose::ExchangeAsk { .. }) => purpose.clone(),
        };

        let carries_only_claims = matches!(purpose, Purpose::Gossip | Purpose::ExchangePart);
        (!carries_only_claims || !claims.is_empty()).then_some(Message { purpose, claims })
    }
}
