//! Keeps the shared enrolments in step with the member list, and collects the records of machines
//! that are gone.

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_membership::{Member, MemberRole, NodeId, State, Time};
use meshwork_strong::{Electorate, FoundingAuthority};
use meshwork_sync::MemberRetention;

use super::clock::Clock;
use super::config::roles;
use super::kinds::MemberKind;
use super::lineage::CHAIN_MAX;
use super::node::Node;

/// The members whose records change when the member list forgets them.
#[derive(Debug)]
pub(super) struct Departures {
    pub(super) founder: NodeId,
    /// Members that will not return.
    passing: BTreeSet<NodeId>,
    /// Members that the list marks as removed.
    removed: BTreeSet<NodeId>,
    collect_at: Time,
}

const COLLECT_EVERY: Duration = Duration::from_secs(60);

const RETENTION: MemberRetention = MemberRetention {
    issuers_max: CHAIN_MAX,
    absent_max: 16_384,
    removed_max: 1_024,
};

/// Number of member records from which machines are not enrolled while an earlier release is in the
/// mesh. Further records would take the room for tokens on its nodes.
const MIXED_RECORDS_MAX: usize = 1_024;

impl Departures {
    pub(super) fn new(founder: NodeId, now: Time) -> Self {
        Self {
            founder,
            passing: BTreeSet::new(),
            removed: BTreeSet::new(),
            collect_at: now + COLLECT_EVERY,
        }
    }
}

impl Node {
    /// Announces a machine that this node admits. Its limits must be set before.
    pub fn enrol_member(&mut self, clock: Clock, id: NodeId) {
        self.replication.look_at_clock(clock.now, clock.wall_ms);
        self.note_lineage(clock.wall_ms, [(id, self.me)].iter());
        if self.replication.grants_of(&id).is_some() {
            self.replication.administer().enrol_limited(id, self.me);
        }
        self.enrol_chains([id]);
        self.after(clock.now);
    }

    /// Enrols these members and their issuers, which earlier releases have not done.
    fn enrol_chains(&mut self, members: impl IntoIterator<Item = NodeId>) {
        let has_room = self.replication.policies().member_records() < MIXED_RECORDS_MAX;
        if has_room || self.all_collect() {
            for (subject, issuer) in members.into_iter().flat_map(|id| self.lineages.of(id)) {
                self.replication.administer().enrol(subject, issuer);
            }
        }
    }

    /// Whether a running member has a release before protocol version 4. Such a member refuses long
    /// certificate chains, and renews no dead member.
    #[must_use]
    pub fn runs_earlier_release(&self) -> bool {
        self.without_roles().any(|member| member.state.is_live())
    }

    /// Returns the members with records that can go once the list has forgotten them. A limited worker
    /// that is only cut off needs its record to return.
    fn passing(&self) -> BTreeSet<NodeId> {
        let left = self.members().filter(|it| it.state == State::Left);
        let workers = self.others_of(MemberKind::Ephemeral);
        let unlimited = workers.filter(|it| self.grants_of(it.id).is_none());
        left.chain(unlimited).map(|member| member.id).collect()
    }

    fn has_departed(&self, id: &NodeId) -> bool {
        let policies = self.replication.policies();
        policies.issuer_of(id).is_some() && !policies.is_present(id)
    }

    fn all_collect(&self) -> bool {
        self.membership.has_list() && self.without_roles().next().is_none()
    }

    /// Records the departures that the member list shows.
    pub(super) fn follow_departures(&mut self, now: Time) {
        // A laptop that slept through a departure brings the member back as a dead one.
        let down = self
            .members()
            .filter(|it| it.state == State::Down && it.meta.role() != MemberRole::Ephemeral);
        let departed: Vec<NodeId> = down
            .map(|it| it.id)
            .filter(|id| self.has_departed(id))
            .collect();
        for id in departed {
            self.membership.note_departure(now, id);
        }
        if self.is_limited() {
            return;
        }
        let passing = self.passing();
        let passed = core::mem::replace(&mut self.departures.passing, passing);
        for id in &passed | &self.departures.passing {
            // A limited member cannot return without its record, so it gets the most time to refute
            // a false report.
            let has_left = |it: &Member| it.state == State::Left && self.grants_of(id).is_none();
            if self.member(id).is_none_or(has_left) {
                self.replication.administer().note_departure(id);
            }
        }
        let removed = self.membership.removed().collect();
        for id in core::mem::replace(&mut self.departures.removed, removed) {
            // A removal by an operator must outlast its entry in the list.
            let by_operator = self.replication.policies().door_closed_ms(&id).is_some();
            if by_operator && self.member(id).is_none() {
                self.replication.administer().shut_out(id);
            }
        }
    }

    /// Renews the enrolments of members and collects those of departed machines, if this is due.
    pub(super) fn collect_departed(&mut self, now: Time) {
        if now < self.departures.collect_at {
            return;
        }
        self.departures.collect_at = now + COLLECT_EVERY;
        // The list reports no event when it forgets a member that has left.
        self.follow_departures(now);
        let mut listed: BTreeSet<NodeId> = self.present_members().map(|member| member.id).collect();
        if !self.is_limited() && self.membership.has_list() {
            listed.extend(self.renew_mesh_keys());
            self.enrol_chains(listed.iter().copied());
            let running = self.present_members().filter(|it| it.state == State::Alive);
            for id in running.map(|member| member.id).collect::<Vec<_>>() {
                self.replication.administer().renew_enrolment(id);
            }
            if self.all_collect() {
                let mut records = self.replication.administer();
                records.end_member_records(&listed, RETENTION);
            }
        }
        let mut records = self.replication.administer();
        records.collect_member_records(&listed);
        self.collect_lineages();
    }

    /// Tells the strong group which authority decides about its first voter.
    pub(super) fn follow_founder(&mut self, now: Time) {
        let authority = self.founding_authority();
        self.strong.handle_founding_authority(now, authority);
    }

    fn founding_authority(&self) -> FoundingAuthority {
        let (founder, policies) = (self.departures.founder, self.replication.policies());
        if founder == self.me || !self.membership.has_list() || self.is_limited() {
            return FoundingAuthority::Founder;
        }

        match self.member(founder) {
            _ if founder == self.lineages.mesh => return FoundingAuthority::Operator,
            _ if policies.door_closed_ms(&founder).is_some() => {}
            Some(member) if member.state != State::Left => return FoundingAuthority::Founder,
            None if !self.has_departed(&founder) => return FoundingAuthority::Operator,
            Some(_) | None => {}
        }
        let members = || {
            self.present_members()
                .filter(|it| self.grants_of(it.id).is_none())
        };
        let voters = members().filter(|member| member.meta.roles & roles::VOTER != 0);
        FoundingAuthority::Administrators(Electorate {
            members: members().map(|member| member.id).collect(),
            voters: voters.map(|member| member.id).collect(),
        })
    }
}
