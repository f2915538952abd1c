//! Anti-entropy for the members that are down.
//!
//! A member that is down keeps its partitions, so all nodes need the same record of it. Digests
//! cover only live members, and a dead member cannot correct its own record. Therefore:
//!
//! * With each probe of a dead member, a node sends the hash of this member's metadata to a random
//!   peer. If the hashes differ, the metadata with the higher incarnation win on both nodes. At the
//!   same incarnation, the greater hash wins. The two nodes also agree on the member's deadline
//!   (`expiry.rs`). A peer that does not know the member asks for its record.
//! * A member that returns receives the members that went down during its absence, because some of
//!   them may have joined in this time too.

use core::time::Duration;

use crate::claims::Via;
use crate::message::{Claim, Message, Purpose};
use crate::table::{Held, Record};
use crate::{Event, Membership, Meta, NodeId, State, Time};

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
    pub(crate) fn compare_dead(&mut self, now: Time, from: NodeId, claim: Claim, via: Via) {
        let Some(record) = self.table.get(claim.id) else {
            return;
        };
        if claim.expires() && claim.incarnation >= record.described_at {
            return self.expire(now, claim.id);
        }
        let described = claim.meta.as_ref().map_or(claim.described, Meta::hash);
        // Reports of a new death and the claims of release 0.1.0 contain no hash.
        if described == 0 {
            return;
        }
        let gone_secs = self.gone_secs(record);
        let (theirs, mine) = (
            (claim.incarnation, described),
            (record.described_at, record.described),
        );
        if theirs == mine && claim.gone_secs.abs_diff(gone_secs) <= AGES_DIFFER_SECS {
            return;
        }
        let is_newer = (theirs, claim.gone_secs) > (mine, gone_secs);
        let answer = match (is_newer, described == record.described) {
            // The peer answers the older hash with its metadata.
            (true, false) if claim.meta.is_none() => self.hashed_claim(record),
            (true, _) => return self.adopt_dead(now, claim, via),
            (false, true) => self.hashed_claim(record),
            (false, false) => self.full_claim(record),
        };
        self.tell_about(now, from, Purpose::ExchangePart, answer);
    }

    /// Takes over the metadata and the deadline from a peer's record of a dead member.
    fn adopt_dead(&mut self, now: Time, claim: Claim, via: Via) {
        let Some(known) = self.member(claim.id) else {
            return;
        };
        let meta = claim.meta.unwrap_or_else(|| known.meta.clone());
        let (held, is_changed) = (Held::from(known), meta != known.meta);
        let gone_for = Duration::from_secs(claim.gone_secs.into());
        let left = self.kept_for(&meta, State::Down).saturating_sub(gone_for);
        self.put(now, held.member(claim.id, meta), Some(now + left));
        if let Some(record) = self.table.get_mut(claim.id) {
            record.describe_dead(claim.incarnation);
        }
        if is_changed {
            self.emit(Event::Changed(claim.id));
        }
        if via == Via::Gossip {
            self.spread_dead(now, claim.id);
        }
    }

    /// Spreads this node's record of a dead member by gossip.
    pub(crate) fn spread_dead(&mut self, now: Time, id: NodeId) {
        if let Some(claim) = self.table.get(id).map(|record| self.hashed_claim(record)) {
            self.tell_all(now, claim);
        }
    }

    /// Asks for the record of an unknown dead member, if a peer has offered its hash. Returns whether
    /// it has.
    pub(crate) fn ask_about_dead(&mut self, to: NodeId, claim: &Claim) -> bool {
        let is_offer =
            claim.state == State::Down && claim.meta.is_none() && claim.described > UNKNOWN;
        if is_offer {
            let claims = vec![Claim {
                described: UNKNOWN,
                ..Claim::down(claim.id, 0)
            }];
            self.send(
                to,
                &Message {
                    purpose: Purpose::ExchangePart,
                    claims,
                },
            );
        }
        is_offer
    }

    /// Sends a member that has returned the members that went down after it, which was at `since`.
    pub(crate) fn tell_missed_deaths(&mut self, to: NodeId, since: Time) {
        let down = self.table.down().iter();
        let missed = down
            .filter_map(|id| self.table.get(*id))
            .filter(|record| record.member.since > since);
        let claims: Vec<Claim> = missed.map(|record| self.full_claim(record)).collect();
        self.send_claims(to, Purpose::ExchangePart, claims);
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

/// The lowest hash. It loses every comparison, so a peer of any release answers with its metadata.
const UNKNOWN: u32 = 1;
/// Ages that differ by no more than this count as equal, because messages and rounding add errors.
const AGES_DIFFER_SECS: u32 = 2;
