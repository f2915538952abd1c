//! The rules by which a node accepts claims about members.
//!
//! A claim about a member wins by a higher incarnation, or by a graver state at the same
//! incarnation (SWIM, section 4.2). Where we differ, so that one malicious member cannot evict a
//! member that can still refute:
//!
//! * `Down` from a peer is an accusation, not a verdict. It starts this node's own suspicion. When
//!   [`Config::confirmations`](crate::Config::confirmations) distinct peers report it, half of the
//!   minimum time of a suspicion is enough.
//! * `Left` is accepted from the leaving member itself, or from the same number of distinct peers.
//!   From one peer, it only means that the member has left rather than failed if it stops
//!   answering. If the member is down already, one peer is enough. So is one administrator for a
//!   member with a partial list, whose goodbye may reach only a single host.
//! * A claim by another member may raise an incarnation by at most [`JUMP_MAX`]; the owner may
//!   raise it to any value. If an incarnation is so far above the owner's own claims that it cannot
//!   be the owner's, it was forged, and this node believes the owner.
//! * Claims that a member was removed for good have rules of their own, in `removing.rs`. So do
//!   claims about a member that is down on both nodes, in `down.rs`.
//! * If this node considers a member to be anything but `Alive`, it tells this member, so that the
//!   member can refute. In a large mesh, only its neighbours do so (`far.rs`).
//! * A refutation contains a hash of the metadata instead of the metadata. A node that knows other
//!   metadata asks the member itself.
//! * Claims from comparing lists are not spread as news. They are new only to this node, and other
//!   nodes find them in the same way.
//! * If a peer reports `Down` in an exchange of lists and this node knows the member as `Alive`, it
//!   probes the member instead of suspecting it. Otherwise, one half of a mesh would suspect the
//!   other after a split has healed.

use core::time::Duration;

use crate::message::{Claim, Message, Purpose};
use crate::myself::RAISE_MAX;
use crate::table::{Held, Record};
use crate::{Event, Member, Membership, NodeId, State, Time};

/// The way in which a claim arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    /// As news of a recent event.
    Gossip,
    /// In a member list, which may be outdated.
    Exchange,
}

impl Membership {
    pub(crate) fn handle_claim(&mut self, now: Time, from: NodeId, mut claim: Claim, via: Via) {
        if claim.removes() && self.limited.contains(&from) {
            claim.gone_secs = 0;
        }
        if claim.id == self.me.id {
            return self.handle_claim_about_me(now, from, &claim);
        }
        let Some(record) = self.table.get(claim.id) else {
            return self.handle_unknown(now, from, claim, via);
        };
        if record.removed {
            return self.insist_on_removal(now, from, &claim);
        }
        if claim.removes() {
            return self.handle_removal(now, from, &claim);
        }
        let (incarnation, state) = (record.member.incarnation, record.member.state);
        let first_hand = claim.id == from;
        if !first_hand && claim.incarnation > incarnation.saturating_add(JUMP_MAX) {
            self.counters.jumps_refused += 1;
            return;
        }
        let departed = state == State::Left && claim.incarnation <= incarnation;
        if departed && !first_hand && claim.state != State::Left {
            return self.tell_of_goodbye(now, from, claim.id);
        }
        if state == State::Down && claim.state == State::Down && !first_hand {
            return self.compare_dead(now, from, claim, via);
        }
        if claim.incarnation < incarnation {
            if first_hand && incarnation - claim.incarnation > RAISE_MAX {
                self.revive(now, from, claim, via);
            } else if first_hand {
                self.charge(now, claim.id);
            }
            return;
        }
        match claim.state {
            State::Alive if claim.incarnation > incarnation => self.revive(now, from, claim, via),
            State::Alive if first_hand || via == Via::Exchange => self.doubt(now, from, &claim),
            State::Alive => {}
            State::Suspect => self.handle_accusation(now, from, &claim),
            State::Down if via == Via::Exchange && state == State::Alive => {
                self.ring.hurry(claim.id);
            }
            State::Down => self.handle_death(now, from, &claim),
            State::Left => self.handle_goodbye(now, from, &claim),
        }
    }

    /// Handles a claim about a member that is not in the list. Only members with known metadata can
    /// be reached and placed.
    fn handle_unknown(&mut self, now: Time, from: NodeId, claim: Claim, via: Via) {
        if claim.removes() {
            return self.learn_removal(now, from, claim);
        }
        if self.report_expiry(from, &claim) || self.ask_about_dead(from, &claim) {
            return;
        }
        let Some(meta) = claim.meta.clone() else {
            // The other members seem to know this one, so lists are compared soon.
            let soon = self.timing.base_period();
            return self.unsettle(now, soon);
        };
        let deadline = if claim.state.is_live() {
            if !self.make_room_for(now, from, &claim) {
                self.counters.members_refused += 1;
                return;
            }
            None
        } else {
            let gone_for = Duration::from_secs(claim.gone_secs.into());
            let left = self.kept_for(&meta, claim.state).saturating_sub(gone_for);
            // An expired member must not return by hearsay, and a node has no use for a departed
            // member that it never knew.
            if left.is_zero() || claim.state == State::Left {
                return;
            }
            Some(now + left)
        };
        let state = if claim.state.is_live() {
            State::Alive
        } else {
            State::Down
        };
        self.put(
            now,
            Member {
                id: claim.id,
                incarnation: claim.incarnation,
                state,
                meta,
                since: now,
            },
            deadline,
        );
        self.remember_at_once(claim.id);
        if state == State::Alive {
            if via == Via::Gossip || claim.id == from {
                let accusers = Vec::new();
                let told = claim.clone();
                self.tell_all(
                    now,
                    Claim {
                        state,
                        accusers,
                        ..told
                    },
                );
            }
            self.emit(Event::Joined(claim.id));
            if claim.state == State::Suspect {
                self.suspect(now, claim.id, claim.incarnation, &claim.accusers);
            }
        } else {
            self.emit(Event::Down(claim.id));
            self.bound_the_gone(now);
        }
    }

    /// Makes room for another live member, and returns whether there is any. In a full list, a
    /// member that speaks for itself replaces one that has never sent a message to this node.
    fn make_room_for(&mut self, now: Time, from: NodeId, claim: &Claim) -> bool {
        if self.table.live().len() < self.config.members_max {
            return true;
        }
        let made_up = if claim.id == from {
            self.table.unheard()
        } else {
            None
        };
        made_up.is_some_and(|id| {
            self.forget(now, id);
            self.emit(Event::Expired(id));
            true
        })
    }

    /// Handles a claim that a member is alive at a newer incarnation. Only the member itself can
    /// have raised its incarnation, regardless of how the claim has arrived.
    fn revive(&mut self, now: Time, from: NodeId, claim: Claim, via: Via) {
        let Some(record) = self.table.get(claim.id) else {
            return;
        };
        let known = Held::from(&record.member);
        let changed = match &claim.meta {
            Some(meta) => *meta != record.member.meta,
            None if claim.described == record.described => false,
            // The member has changed its metadata, and this node has missed that. Only the member
            // itself may report them.
            None => return self.charge_if_linked(now, claim.id),
        };
        if !known.state.is_live() && !self.make_room_for(now, from, &claim) {
            self.counters.members_refused += 1;
            return;
        }
        let held = Held {
            incarnation: claim.incarnation,
            state: State::Alive,
            since: match known.state {
                State::Alive => known.since,
                State::Suspect | State::Down | State::Left => now,
            },
        };
        if let Some(meta) = claim.meta.clone().filter(|_| changed) {
            self.put(now, held.member(claim.id, meta), None);
        } else {
            self.hold(now, claim.id, held, None);
        }
        match known.state {
            State::Alive => {}
            State::Suspect | State::Down => self.emit(Event::Recovered(claim.id)),
            State::Left => self.emit(Event::Joined(claim.id)),
        }
        if changed {
            self.emit(Event::Changed(claim.id));
        }
        let id = claim.id;
        if via == Via::Gossip || id == from {
            self.tell_all(now, claim);
        }
        if !known.state.is_live() && id == from {
            self.tell_missed_deaths(id, known.since);
            self.compare_with_returned(now, id);
        }
    }

    /// Handles `Alive` at the known incarnation. If this node knows another state or other
    /// metadata, the member should correct this itself.
    fn doubt(&mut self, now: Time, from: NodeId, claim: &Claim) {
        let differs = self.table.get(claim.id).is_some_and(|record| {
            let known = &record.member;
            let described = match &claim.meta {
                Some(meta) => *meta == known.meta,
                None => claim.described == record.described,
            };
            known.state != State::Alive || (claim.id == from && !described)
        });
        // A member that is down has no neighbours on this side of a split that would tell it.
        if differs && (self.table.down().contains(&claim.id) || self.is_linked(claim.id)) {
            self.charge(now, claim.id);
        }
    }

    fn handle_goodbye(&mut self, now: Time, from: NodeId, claim: &Claim) {
        let enough = match self.partial.contains(&claim.id) && !self.limited.contains(&from) {
            true => 1,
            false => self.config.confirmations.max(1),
        };
        let Some(record) = self.table.get_mut(claim.id) else {
            return;
        };
        if record.member.state == State::Left {
            // The member has returned and left again. Late news of its return must not revive it.
            if claim.id == from && claim.incarnation > record.member.incarnation {
                let (mut held, deadline) = (Held::from(&record.member), record.deadline);
                held.incarnation = claim.incarnation;
                self.hold(now, claim.id, held, deadline);
            }
            return;
        }
        // A member that is down cannot contradict.
        let silent = record.member.state == State::Down;
        if claim.id == from || silent || record.case_mut().left_by.add(from, enough) >= enough {
            self.bury(now, claim.id, claim.incarnation, State::Left);
        } else {
            if self.is_linked(claim.id) {
                self.charge_with(now, claim.clone());
            }
            // Other members may have received the same claim.
            self.unsettle(now, self.config.gossip_period);
        }
    }

    /// Records that a member which is down has left the mesh. Use this if the caller knows of a
    /// departure that all member lists have dropped.
    pub fn note_departure(&mut self, now: Time, id: NodeId) {
        self.clocks.now = now;
        let down = self.member(id).filter(|it| it.state == State::Down);
        if let Some(incarnation) = down.map(|it| it.incarnation) {
            self.bury(now, id, incarnation, State::Left);
            self.save();
        }
    }

    /// Reports a departure to a member that still claims anything else about the departed member.
    /// It may have been offline at the time, and lists contain only present members.
    pub(crate) fn tell_of_goodbye(&mut self, now: Time, to: NodeId, id: NodeId) {
        if let Some(claim) = self.table.get(id).map(|record| self.brief_claim(record)) {
            self.tell_about(now, to, Purpose::Gossip, claim);
        }
    }

    /// Handles the end of a suspicion, or of the time for which a node that is gone is remembered.
    pub(crate) fn handle_deadline(&mut self, now: Time, id: NodeId) {
        let Some(record) = self.table.get(id) else {
            return;
        };
        let incarnation = record.member.incarnation;
        match record.member.state {
            State::Suspect
                if record
                    .case()
                    .is_some_and(|case| !case.removed_by.is_empty()) =>
            {
                self.hold_for_removed(now, id);
            }
            State::Suspect if record.case().is_none_or(|case| case.left_by.is_empty()) => {
                self.bury(now, id, incarnation, State::Down);
            }
            State::Suspect => self.bury(now, id, incarnation, State::Left),
            State::Down => self.expire(now, id),
            State::Left | State::Alive => self.forget(now, id),
        }
    }

    /// Changes the state of a member to `Down` or `Left`, and spreads this.
    fn bury(&mut self, now: Time, id: NodeId, incarnation: u64, state: State) {
        let deadline = self
            .member(id)
            .map(|it| now + self.kept_for(&it.meta, state));
        let held = Held {
            incarnation,
            state,
            since: now,
        };
        self.hold(now, id, held, deadline);
        self.emit(if state == State::Left {
            Event::Left(id)
        } else {
            Event::Down(id)
        });
        self.spread_state_of(now, id);
        self.bound_the_gone(now);
    }

    pub(crate) fn bound_the_gone(&mut self, now: Time) {
        while self.table.gone() > self.config.dead_remembered_max {
            // Members that are down may return, so removed members must leave room for them.
            let removed_max = self.config.dead_remembered_max / 2;
            let Some(id) = self
                .table
                .least_worth_remembering(removed_max, &self.pinned)
            else {
                return;
            };
            match self.table.down().contains(&id) {
                true => self.expire(now, id),
                false => self.forget(now, id),
            }
            self.counters.gone_forgotten += 1;
        }
    }

    pub(crate) fn put(&mut self, now: Time, member: Member, deadline: Option<Time>) {
        let id = member.id;
        let old = self.member(id).map(Held::from);
        self.expired.remove(&id);
        self.table.put(member, deadline);
        self.indexed(now, id, old);
    }

    /// Updates a member without changing its metadata.
    pub(crate) fn hold(&mut self, now: Time, id: NodeId, held: Held, deadline: Option<Time>) {
        let Some(old) = self.member(id).map(Held::from) else {
            return;
        };
        self.table.hold(id, held, deadline);
        self.indexed(now, id, Some(old));
    }

    /// Updates everything that depends on the list after a change.
    fn indexed(&mut self, now: Time, id: NodeId, old: Option<Held>) {
        let Some(held) = self.member(id).map(Held::from) else {
            return;
        };
        let was_live = old.is_some_and(|old| old.state.is_live());
        if !was_live && held.state.is_live() {
            self.ring.insert(id, &mut self.rng);
            if self.table.live().len() == 1 {
                let soon = now + self.timing.base_period();
                self.clocks.probe = self.clocks.probe.min(soon);
            }
            if !self.gossip.is_empty() {
                self.clocks.gossip.get_or_insert(now);
            }
        }
        // A suspicion is not worth a write to disk.
        let same = old.is_some_and(|old| old.incarnation == held.incarnation);
        if !(same && was_live && held.state.is_live()) {
            self.remember(now, id);
        }
    }

    pub(crate) fn forget(&mut self, now: Time, id: NodeId) {
        self.table.remove(id);
        self.gossip.remove(id);
        self.remember(now, id);
    }

    pub(crate) fn spread_state_of(&mut self, now: Time, id: NodeId) {
        if let Some(claim) = self.table.get(id).map(|record| self.brief_claim(record)) {
            self.tell_all(now, claim);
        }
    }

    /// Returns the claim that a member must receive first in each message because this node does
    /// not consider it `Alive` (SWIM, section 4.2; Lifeguard's buddy system).
    pub(crate) fn charge_against(&self, id: NodeId) -> Option<Claim> {
        self.table
            .get(id)
            .filter(|record| record.member.state != State::Alive)
            .map(|record| self.brief_claim(record))
    }

    /// Tells a member this node's view of it, so that the member can correct it. This happens at
    /// most once in each gossip period.
    pub(crate) fn charge(&mut self, now: Time, id: NodeId) {
        if let Some(record) = self.table.get(id) {
            // The member must outbid the incarnation of the record, not that of the metadata.
            let claim = Claim {
                meta: Some(record.member.meta.clone()),
                ..self.brief_claim(record)
            };
            self.charge_with(now, claim);
        }
    }

    pub(crate) fn charge_with(&mut self, now: Time, claim: Claim) {
        self.tell_about(now, claim.id, Purpose::Gossip, claim);
    }

    /// Sends a single claim, unless one about the same member was sent within the gossip period.
    pub(crate) fn tell_about(&mut self, now: Time, to: NodeId, purpose: Purpose, claim: Claim) {
        let pause = self.config.gossip_period;
        let Some(record) = self.table.get_mut(claim.id) else {
            return;
        };
        let dealings = record.dealings_mut();
        if dealings.told.is_none_or(|told| told + pause <= now) {
            dealings.told = Some(now);
            let claims = vec![claim];
            self.send(to, &Message { purpose, claims });
        }
    }

    /// Returns this node's view of a member, without the metadata.
    pub(crate) fn brief_claim(&self, record: &Record) -> Claim {
        Claim {
            id: record.member.id,
            incarnation: record.member.incarnation,
            state: record.member.state,
            gone_secs: self.gone_secs(record),
            accusers: match record.case() {
                Some(case) if record.member.state == State::Suspect => case.accusers.clone(),
                Some(_) | None => Vec::new(),
            },
            described: 0,
            meta: None,
        }
    }

    pub(crate) fn full_claim(&self, record: &Record) -> Claim {
        Claim {
            incarnation: record.incarnation_with_meta(),
            meta: Some(record.member.meta.clone()),
            ..self.brief_claim(record)
        }
    }

    /// Returns for how many seconds a member has been gone. This time counts towards
    /// [`Config::forget_after`](crate::Config::forget_after).
    pub(crate) fn gone_secs(&self, record: &Record) -> u32 {
        if record.removed {
            return Claim::FOR_GOOD;
        }
        let gone = match (record.member.state, record.deadline) {
            (state @ (State::Down | State::Left), Some(at)) => {
                let kept_for = self.kept_for(&record.member.meta, state);
                kept_for.saturating_sub(at.since(self.clocks.now))
            }
            _ => Duration::ZERO,
        };
        u32::try_from(gone.as_secs())
            .unwrap_or(u32::MAX)
            .min(Claim::FOR_GOOD - 1)
    }
}

/// Maximum increase of a member's incarnation in one claim of another member. A member raises its
/// own incarnation by one at a time. Only a node that has missed this many changes therefore needs
/// to hear the incarnation from the member itself.
const JUMP_MAX: u64 = 1 << 16;
