//! Anti-entropy for the members that are down.
//!
//! A member that is down keeps its partitions, so all nodes need the same record of it. Digests
//! cover only live members, and a dead member cannot correct its own record. Therefore:
//!
//! * With each probe of a dead member, a node sends the hash of this member's metadata to a random
//!   peer. If the hashes differ, the metadata with the higher incarnation win on both nodes. At the
//!   same incarnation, the greater hash wins.
//! * A member that returns receives the members that went down during its absence, because some of
//!   them may have joined in this time too. Older ones are not sent, so that a member that has
//!   expired elsewhere does not return.

use crate::message::{Claim, Message, Purpose};
use crate::table::{Held, Record};
use crate::{Event, Membership, Meta, NodeId, Time};

impl Membership {
    /// Asks a random peer to check this node's record of a dead member. The peer also reports if
    /// the member has left or was removed: a node on battery receives no such news.
    pub(crate) fn offer_dead(&mut self, id: NodeId) {
        if let Some(peer) = self.pick(1, id).into_iter().next()
            && let Some(record) = self.table.get(id)
        {
            let (purpose, claims) = (Purpose::ExchangePart, vec![self.hashed_claim(record)]);
            self.send(peer, &Message { purpose, claims });
        }
    }

    /// Handles a peer's record of a member that both nodes consider to be down.
    pub(crate) fn compare_dead(&mut self, now: Time, from: NodeId, claim: Claim) {
        let Some(record) = self.table.get(claim.id) else {
            return;
        };
        let described = claim.meta.as_ref().map_or(claim.described, Meta::hash);
        // Gossip and the claims of release 0.1.0 contain no hash.
        if described == 0 || described == record.described {
            return;
        }
        let is_newer = (claim.incarnation, described) > (record.described_at, record.described);
        let answer = match claim.meta {
            Some(meta) if is_newer => {
                let held = Held {
                    incarnation: claim.incarnation,
                    ..Held::from(&record.member)
                };
                self.put(now, held.member(claim.id, meta), record.deadline);
                self.remember(now, claim.id);
                return self.emit(Event::Changed(claim.id));
            }
            // The peer answers the older hash with its metadata.
            None if is_newer => self.hashed_claim(record),
            Some(_) | None => self.full_claim(record),
        };
        self.tell_about(now, from, Purpose::ExchangePart, answer);
    }

    /// Sends a member that has returned the members that went down after it, which was at `since`.
    pub(crate) fn tell_missed_deaths(&mut self, to: NodeId, since: Time) {
        let down = self.table.down().iter();
        let missed = down
            .filter_map(|id| self.table.get(*id))
            .filter(|record| record.member.since > since);
        let claims: Vec<Claim> = missed.map(|record| self.full_claim(record)).collect();
        if !claims.is_empty() {
            self.send_claims(to, Purpose::ExchangePart, claims);
        }
    }

    /// Returns this node's view of a member, with a hash in place of the metadata.
    fn hashed_claim(&self, record: &Record) -> Claim {
        Claim {
            incarnation: record.incarnation_with_meta(),
            described: record.described,
            ..self.brief_claim(record)
        }
    }
}
