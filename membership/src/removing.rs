//! The removal of members for good by an operator.
//!
//! A removal is the leave message that a dead machine cannot send: the state `Left`, with
//! [`Claim::FOR_GOOD`] as its duration. Members that do not know this value treat it as a normal
//! leave. The removal outranks every incarnation. A removed id never returns, and its owner can
//! join only with a new one. The removal is stored on disk, and dropped last.
//!
//! If other members report a removal, the rules are the same as for a leave message, so that one
//! malicious member cannot remove a member that can still refute:
//!
//! * If the removed member is silent, the report of any member is enough. A member is silent if it
//!   is down, or if this node has just started, knows the member from its disk, and has not heard
//!   from it since.
//! * If the removed member is alive, as many members must report the removal as for a leave
//!   message.
//! * If this node never knew the removed member, it accepts the report from the issuers in its own
//!   certificate chain. It does so while it waits for its first member list, and for a minute
//!   afterwards.
//!
//! If only the node on which the operator has removed a member knows about the removal, and the
//! others still have the member among them, this node gives in after a while.
//!
//! A member that is alive is not removed, but asked to leave. It complies if the request comes from
//! an issuer in its certificate chain, and refutes all others.

use core::time::Duration;
use std::collections::BTreeSet;

use crate::claims::Via;
use crate::message::{Claim, INCARNATION_MAX, Message, Purpose};
use crate::table::{Held, Record, Witnesses};
use crate::{Event, Member, Membership, NodeId, State, Time};

/// A member was not removed.
///
/// Nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RemoveMember {
    /// The list contains no member with this id.
    #[error("there is no such member")]
    Unknown,
    /// The member answers, or did so until a moment ago. Stop it first, or [ask it to
    /// leave](Membership::ask_to_go).
    #[error("the member is alive")]
    Alive,
    /// The member is this node itself, which can [leave](Membership::leave).
    #[error("a node cannot remove itself: run `meshwork leave`")]
    Myself,
}

impl Membership {
    /// Sets the issuers in the certificate chain of this node.
    ///
    /// They may ask this node to leave.
    pub fn set_sponsors(&mut self, sponsors: BTreeSet<NodeId>) {
        self.sponsors = sponsors;
    }

    /// Removes a dead member for good.
    ///
    /// It loses its partitions at once on all nodes. Repeating the removal has no effect.
    ///
    /// # Errors
    /// [`RemoveMember`].
    pub fn remove(&mut self, now: Time, id: NodeId) -> Result<(), RemoveMember> {
        if id == self.me.id {
            return Err(RemoveMember::Myself);
        }
        let record = self.table.get(id).ok_or(RemoveMember::Unknown)?;
        if record.member.state.is_live() {
            return Err(RemoveMember::Alive);
        }
        if !record.removed {
            self.hold_for_removed(now, id);
        }
        Ok(())
    }

    /// Removes a member for good even if it is alive.
    ///
    /// The caller must have proof that an administrator has decided this.
    pub fn shut_out(&mut self, now: Time, id: NodeId) {
        if !self.is_removed(id) {
            self.hold_for_removed(now, id);
        }
    }

    /// Sets the limited members.
    ///
    /// They cannot remove others: if they report a removal, it counts as the report of a normal
    /// leave.
    pub fn set_limited(&mut self, limited: BTreeSet<NodeId>) {
        self.limited = limited;
    }

    /// Returns the limited members.
    #[must_use]
    pub const fn limited(&self) -> &BTreeSet<NodeId> {
        &self.limited
    }

    /// Asks a live member to leave for good.
    ///
    /// Its state shows whether it complies.
    pub fn ask_to_go(&mut self, id: NodeId) {
        if let Some(record) = self.table.get(id) {
            let claim = Claim {
                state: State::Left,
                gone_secs: Claim::FOR_GOOD,
                accusers: Vec::new(),
                ..self.brief_claim(record)
            };
            let (purpose, claims) = (Purpose::Gossip, vec![claim]);
            self.send(id, &Message { purpose, claims });
        }
    }

    /// Returns whether a member was removed for good.
    #[must_use]
    pub fn is_removed(&self, id: NodeId) -> bool {
        self.table.get(id).is_some_and(|record| record.removed)
    }

    /// Returns the members that were removed for good, in the order of their ids.
    pub fn removed(&self) -> impl Iterator<Item = NodeId> {
        self.table.removed().map(|record| record.member.id)
    }

    /// Marks a known member as removed, and spreads this.
    pub(crate) fn hold_for_removed(&mut self, now: Time, id: NodeId) {
        let Some(known) = self.member(id).map(Held::from) else {
            return;
        };
        let held = Held {
            // Members that know only normal leaves compare the incarnation.
            incarnation: known
                .incarnation
                .saturating_add(OUTBIDS)
                .min(INCARNATION_MAX),
            state: State::Left,
            since: now,
        };
        self.hold(now, id, held, None);
        self.note_removed(id);
        self.spread_state_of(now, id);
        self.bound_the_gone(now);
    }

    /// Records a removal, and stores it before anything depends on it. Other nodes take over the
    /// partitions at once. If a crash made this node forget the removal, the removed member would
    /// count as a replica again, without the writes that the others have acknowledged.
    fn note_removed(&mut self, id: NodeId) {
        if let Some(record) = self.table.get_mut(id) {
            record.removed = true;
            self.remember_at_once(id);
            self.emit(Event::Removed(id));
        }
    }

    /// Handles the report that a member was removed.
    pub(crate) fn handle_removal(&mut self, now: Time, from: NodeId, claim: &Claim) {
        let enough = self.config.confirmations.max(1);
        let Some(record) = self.table.get_mut(claim.id) else {
            return;
        };
        let away = now < self.catches_up_until && !record.was_heard();
        let silent = !record.member.state.is_live() || away;
        if silent || record.case_mut().removed_by.add(from, enough) >= enough {
            return self.hold_for_removed(now, claim.id);
        }
        // The member receives this report as a normal leave, because it must not look like a
        // request to leave.
        let hearsay = Claim {
            gone_secs: 0,
            ..claim.clone()
        };
        self.charge_with(now, hearsay);
        // Other members may have received the same report.
        self.unsettle(now, self.config.gossip_period);
    }

    /// Handles the report of a removal that happened before this node joined.
    pub(crate) fn learn_removal(&mut self, now: Time, from: NodeId, claim: Claim) {
        let learns = !self.has_list() || now < self.learns_until;
        if !learns || !self.sponsors.contains(&from) {
            return;
        }
        let Some(meta) = claim.meta else {
            return;
        };
        let member = Member {
            id: claim.id,
            incarnation: claim.incarnation,
            state: State::Left,
            meta,
            since: now,
        };
        self.put(now, member, None);
        self.note_removed(claim.id);
        self.bound_the_gone(now);
    }

    /// Handles a claim about a removed member. If the sender still considers it to be a member,
    /// this node reports the removal.
    pub(crate) fn insist_on_removal(&mut self, now: Time, from: NodeId, claim: &Claim) {
        // A witness no longer counts if it has left, or if it considers the removed member to be
        // alive again because it has lost its disk.
        let is_witness = |id: &NodeId| {
            let record = self.table.get(*id);
            let is_here = record.is_some_and(|record| record.member.state != State::Left);
            is_here && !(*id == from && claim.state.is_live())
        };
        let case = self.table.get(claim.id).and_then(Record::case);
        let mut witnesses =
            case.map_or_else(Witnesses::default, |case| case.removed_by.only(is_witness));
        if claim.removes() {
            // Another member knows about the removal too.
            witnesses.add(from, 1);
        }
        if let Some(record) = self.table.get_mut(claim.id) {
            record.case_mut().removed_by = witnesses;
        }
        if claim.state == State::Left || self.gives_in(now, from, claim) {
            return;
        }
        if let Some(record) = self.table.get_mut(claim.id) {
            // No index contains the incarnation, because the member is not live.
            let known = &mut record.member.incarnation;
            if claim.incarnation <= known.saturating_add(OUTBIDS) {
                *known = claim.incarnation.max(*known);
            }
        }
        self.tell_of_goodbye(now, from, claim.id);
    }

    /// Accepts a removed member again if the others have had it among them for a while, and no
    /// other node knows about the removal. The member had then returned before the report could
    /// spread, and a single report removes no member that is alive.
    fn gives_in(&mut self, now: Time, from: NodeId, claim: &Claim) -> bool {
        let others = self.table.live().len().max(1);
        let enough = self.config.confirmations.clamp(1, others);
        let Some(record) = self.table.get_mut(claim.id) else {
            return false;
        };
        let insisted = record.member.since + INSISTS_FOR <= now;
        let case = record.case_mut();
        if claim.state != State::Alive || from == claim.id || !case.removed_by.is_empty() {
            return false;
        }
        if case.alive_by.add(from, enough) < enough || !insisted {
            return false;
        }
        // The member may have changed its metadata since. The claim is therefore handled like one
        // about an unknown member.
        self.forget(now, claim.id);
        self.handle_claim(now, from, claim.clone(), Via::Exchange);
        true
    }

    /// Reports all removed members to a node that asks for the list, because it must not admit
    /// them.
    pub(crate) fn tell_removals(&mut self, to: NodeId) {
        let removed = self.table.removed().filter(|record| record.member.id != to);
        let claims: Vec<Claim> = removed.map(|record| self.full_claim(record)).collect();
        self.send_claims(to, Purpose::ExchangePart, claims);
    }

    /// Handles the request of an issuer that this node should leave.
    pub(crate) fn handle_dismissal(&mut self, by: NodeId) {
        if !core::mem::replace(&mut self.dismissed, true) && self.me.state != State::Left {
            self.emit(Event::Dismissed { by });
        }
    }
}

/// Time for which this node insists on a removal that no other member knows. It is much longer than
/// news takes to spread.
const INSISTS_FOR: Duration = Duration::from_secs(30);

/// The distance by which a removal exceeds the known incarnation of a member, because other members
/// may know a newer one. It is less than the increase that one claim may cause.
const OUTBIDS: u64 = 1 << 10;
