//! The expiry of members that are gone.
//!
//! A dead member expires after [`Config::forget_after`](crate::Config::forget_after). Its data are
//! then placed elsewhere, so all nodes have to drop it at about the same time:
//!
//! * Nodes compare the age of their records (`down.rs`). The record with the higher incarnation
//!   wins. At the same incarnation the greater age wins, because a node counts only while it runs.
//! * A node that still needs the member *renews* the record shortly before its end. This raises the
//!   incarnation, so the later deadline wins on all nodes.
//! * An expired member leaves a tombstone with its last incarnation. A peer that still reports the
//!   member is told of the expiry. If the member is alive, it refutes this like any accusation.
//!   The tombstone also overrules a node that wants to keep the member: the other nodes did not need
//!   it, and a laptop with an old list must not bring it back.
//!
//! Ephemeral members hold no data. They expire within minutes and leave no tombstone.

use core::time::Duration;
use std::collections::BTreeSet;

use crate::message::{Claim, INCARNATION_MAX, Message, Purpose};
use crate::{Event, MemberRole, Membership, Meta, NodeId, State, Time};

/// The remains of an expired member.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tombstone {
    pub(crate) incarnation: u64,
    pub(crate) since: Time,
}

impl Membership {
    /// Returns how long before its expiry a member is [`expiring`](Self::expiring). This is enough
    /// for a renewal to reach all nodes: an hour by default.
    #[must_use]
    pub fn expiry_notice(&self) -> Duration {
        self.config.forget_after / (7 * 24)
    }

    /// Returns the dead members that are about to expire, each with its deadline.
    ///
    /// Call [`renew`](Self::renew) for those that may hold the last copy of some data.
    pub fn expiring(&self, now: Time) -> impl Iterator<Item = (NodeId, Time)> {
        let due = self.table.due_until(now + self.expiry_notice());
        due.filter(|(id, _)| {
            self.member(*id).is_some_and(|member| {
                member.state == State::Down && member.meta.role() != MemberRole::Ephemeral
            })
        })
    }

    /// Whether a member has been down for more than half of the time until its expiry.
    #[must_use]
    pub fn is_long_down(&self, now: Time, id: NodeId) -> bool {
        let record = self
            .table
            .get(id)
            .filter(|it| it.member.state == State::Down);
        let deadline = record.and_then(|record| record.deadline);
        deadline.is_some_and(|at| at <= now + self.config.forget_after / 2)
    }

    /// Delays the expiry of a dead member on this node alone, by a day with the default settings.
    ///
    /// This is for a node with an outdated list: its peers can still overrule it.
    pub fn postpone(&mut self, now: Time, id: NodeId) {
        if self.table.down().contains(&id) {
            self.table
                .set_deadline(id, now + self.config.forget_after / 7);
            self.remember(now, id);
        }
    }

    /// [Postpones](Self::postpone) the expiry of a dead member on all nodes.
    pub fn renew(&mut self, now: Time, id: NodeId) {
        self.clocks.now = now;
        let record = self.table.get_mut(id);
        if let Some(record) = record.filter(|it| it.member.state == State::Down) {
            record.describe_dead((record.member.incarnation + 1).min(INCARNATION_MAX));
            self.postpone(now, id);
            self.spread_dead(now, id);
        }
    }

    /// Lets a dead member expire on all nodes before its deadline.
    #[doc(hidden)]
    pub fn expire_early(&mut self, now: Time, id: NodeId) {
        let down = self.member(id).filter(|it| it.state == State::Down);
        if let Some(mut claim) = down.map(|it| Claim::down(id, it.incarnation)) {
            claim.gone_secs = Claim::FOR_GOOD;
            self.expire(now, id);
            self.tell_all(now, claim);
        }
    }

    /// Sets the dead members that stay in the list beyond
    /// [`Config::dead_remembered_max`](crate::Config::dead_remembered_max). The caller bounds their number.
    pub fn set_pinned(&mut self, members: BTreeSet<NodeId>) {
        self.pinned = members;
    }

    /// Returns for how long a member stays in the list after it has gone down or left.
    pub(crate) fn kept_for(&self, meta: &Meta, state: State) -> Duration {
        let limit = match (meta.role(), state) {
            (MemberRole::Ephemeral, State::Left) => EPHEMERAL_LEFT,
            (MemberRole::Ephemeral, _) => EPHEMERAL_DOWN,
            _ => Duration::MAX,
        };
        self.config.forget_after.min(limit)
    }

    /// Replaces the record of a dead member by a tombstone.
    pub(crate) fn expire(&mut self, now: Time, id: NodeId) {
        let lasting = self
            .member(id)
            .filter(|it| it.meta.role() != MemberRole::Ephemeral);
        if let Some(incarnation) = lasting.map(|member| member.incarnation) {
            self.add_tombstone(now, id, incarnation);
        }
        self.forget(now, id);
        self.emit(Event::Expired(id));
    }

    /// Adds a tombstone, and drops the oldest one if there are too many.
    pub(crate) fn add_tombstone(&mut self, now: Time, id: NodeId, incarnation: u64) {
        self.expired.insert(
            id,
            Tombstone {
                incarnation,
                since: now,
            },
        );
        if self.expired.len() > self.config.dead_remembered_max
            && let Some((&oldest, _)) = self.expired.iter().min_by_key(|(_, it)| it.since)
        {
            self.expired.remove(&oldest);
            self.remember(now, oldest);
        }
    }

    /// Corrects a peer's claim if it is older than the expiry of the member. Returns whether it is.
    pub(crate) fn report_expiry(&mut self, to: NodeId, claim: &Claim) -> bool {
        let tombstone = self.expired.get(&claim.id).filter(|_| claim.id != to);
        let Some(tombstone) = tombstone.filter(|it| claim.incarnation <= it.incarnation) else {
            return false;
        };
        if claim.state == State::Left || claim.expires() {
            return true;
        }
        let claims = vec![Claim {
            gone_secs: Claim::FOR_GOOD,
            ..Claim::down(claim.id, tombstone.incarnation)
        }];
        self.send(
            to,
            &Message {
                purpose: Purpose::Gossip,
                claims,
            },
        );
        true
    }
}

/// Time for which an ephemeral member stays in the list after it has left. Nodes on battery hear of
/// the departure within this time.
const EPHEMERAL_LEFT: Duration = Duration::from_secs(30);
/// The same after a crash. A member that was only cut off introduces itself again.
const EPHEMERAL_DOWN: Duration = Duration::from_secs(120);
