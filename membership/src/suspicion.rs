//! Suspicions: the members that accuse a suspect, and the time that it has to refute.
//!
//! Source: Lifeguard (Dadgar, Phillips, Currey 2018), section IV-B. Rapid (Suresh and others, ATC
//! 2018) has shown that one observer is not enough evidence. Where we differ from both, and why:
//!
//! * A suspicion lists the members with failed probes as a set, which is merged while it spreads.
//!   Members that only forward the suspicion are not added.
//! * A few of the members that hear of a suspicion probe the suspect themselves. A real crash is
//!   thus confirmed within two periods, and a live suspect hears of the suspicion in several ways.
//! * If the suspect has answered a node a moment ago, this node does not believe the accusation.

use core::time::Duration;

use rand::RngExt;

use crate::message::Claim;
use crate::table::Held;
use crate::{Event, Membership, NodeId, State, Time};

impl Membership {
    /// Starts a suspicion because this node's own probe has failed.
    pub(crate) fn accuse(&mut self, now: Time, id: NodeId, incarnation: u64) {
        self.suspect(now, id, incarnation, &[self.me.id.tag()]);
        // The refutation may not reach this node, but other members will have it.
        self.unsettle(now, self.config.gossip_period.saturating_mul(10));
    }

    /// Handles the report that probes of other members have failed.
    pub(crate) fn handle_accusation(&mut self, now: Time, from: NodeId, claim: &Claim) {
        let Some(record) = self.table.get(claim.id) else {
            return;
        };
        let period = self.timing.base_period();
        let answered = record.dealings().and_then(|with| with.answered);
        let answered = answered.is_some_and(|at| at + period > now);
        if answered && record.member.state == State::Alive {
            // The suspect has answered a moment ago. If it has crashed since, the next probe shows
            // it.
            self.charge(now, claim.id);
            self.ring.hurry(claim.id);
            return;
        }
        let new = record.member.state == State::Alive;
        if claim.accusers.is_empty() {
            self.suspect(now, claim.id, claim.incarnation, &[from.tag()]);
        } else {
            self.suspect(now, claim.id, claim.incarnation, &claim.accusers);
        }
        if new {
            self.verify(claim.id);
        }
    }

    /// Probes a suspect soon, with a probability that makes a few of all informed members do so.
    /// This yields independent evidence at a cost that does not grow with the mesh.
    fn verify(&mut self, id: NodeId) {
        // The neighbours of the suspect need no dial, so a few of them are among the verifiers.
        let others = match self.near.as_ref().filter(|near| near.contains(&id)) {
            Some(near) => near.len(),
            None => self.size().saturating_sub(2).max(1),
        };
        if self.rng.random_range(0..others) < VERIFIERS && self.permit_probe(id) {
            self.ring.hurry(id);
        }
    }

    /// Starts a suspicion, or adds accusers to the current one at the same incarnation. The call
    /// has no effect if the member is down or has left.
    ///
    /// An accusation at a newer incarnation restarts the suspicion. A malicious member can thus
    /// keep a dead member among the suspects, but cannot evict a live one sooner.
    pub(crate) fn suspect(&mut self, now: Time, id: NodeId, incarnation: u64, accusers: &[u32]) {
        let Some(known) = self.member(id).map(Held::from) else {
            return;
        };
        let anew = match known.state {
            State::Alive => incarnation >= known.incarnation,
            State::Suspect => incarnation > known.incarnation,
            State::Down | State::Left => false,
        };
        if anew {
            let suspect = Held {
                incarnation,
                state: State::Suspect,
                since: now,
            };
            let longest = now + self.timing.suspicion(self.size(), 0);
            self.hold(now, id, suspect, Some(longest));
            if let Some(record) = self.table.get_mut(id) {
                record.case_mut().counts_from = now;
            }
            self.add_accusers(now, id, accusers);
            if known.state == State::Alive {
                self.emit(Event::Suspected(id));
            }
            self.spread_state_of(now, id);
            self.charge_if_linked(now, id);
        } else if known.state == State::Suspect
            && incarnation == known.incarnation
            && self.add_accusers(now, id, accusers)
        {
            self.spread_state_of(now, id);
        }
    }

    /// Records the accusers of a suspect and updates its deadline. Returns whether any accuser is
    /// new.
    fn add_accusers(&mut self, now: Time, id: NodeId, accusers: &[u32]) -> bool {
        let enough = self.config.confirmations.saturating_add(1);
        let enough = enough.min(Claim::ACCUSERS_MAX);
        let (size, timing) = (self.size(), self.timing);
        let Some(record) = self.table.get_mut(id) else {
            return false;
        };
        let latest = record.deadline;
        let case = record.case_mut();
        let before = case.accusers.len();
        for accuser in accusers {
            if case.accusers.len() < enough && !case.accusers.contains(accuser) {
                case.accusers.push(*accuser);
            }
        }
        let count = case.accusers.len();
        if count == before {
            return false;
        }
        let sooner = case.counts_from + timing.suspicion(size, count);
        // A deadline in the past would look as if this node had been paused.
        let deadline = latest.unwrap_or(sooner).min(sooner).max(now);
        self.table.set_deadline(id, deadline);
        true
    }

    pub(crate) fn handle_death(&mut self, now: Time, from: NodeId, claim: &Claim) {
        self.suspect(now, claim.id, claim.incarnation, &[from.tag()]);
        let enough = self.config.confirmations.max(1);
        let full = self.timing.suspicion(self.size(), usize::MAX);
        let Some(record) = self.table.get_mut(claim.id) else {
            return;
        };
        let (state, latest) = (record.member.state, record.deadline.unwrap_or(now));
        if state != State::Suspect {
            return;
        }
        let case = record.case_mut();
        if case.down_by.add(from, enough) >= enough {
            // As above, the deadline must not be in the past.
            let sooner = latest.min(case.counts_from + full / 2).max(now);
            self.table.set_deadline(claim.id, sooner);
        }
    }

    /// Restarts all suspicions after a pause of the process, such as that of a closed laptop. Many
    /// deadlines have passed at once, and answers may not have been read yet, so no member may be
    /// judged by missed messages.
    pub(crate) fn forgive_after_pause(&mut self, now: Time) {
        let late = self
            .poll_timeout()
            .map_or(Duration::ZERO, |due| now.since(due));
        if late <= self.timing.base_timeout() {
            return;
        }
        self.counters.pauses += 1;
        self.probe = None;
        self.clocks.indirect = None;
        self.clocks.repeat = None;
        let size = self.size();
        for id in self.table.suspects() {
            let Some(record) = self.table.get_mut(id) else {
                continue;
            };
            let case = record.case_mut();
            case.counts_from = now;
            let more = now + self.timing.suspicion(size, case.accusers.len());
            self.table.set_deadline(id, more);
        }
    }
}

/// Approximate number of verifiers, which are the members that probe a suspect themselves when they
/// hear of the suspicion.
const VERIFIERS: usize = 4;
