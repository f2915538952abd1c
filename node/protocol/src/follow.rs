//! Applies a change of the members: which nodes hold which data, and which can vote.
//! [`links`](super::links) does the same for connections.
//!
//! [`Node::follow_member`] runs for each member that has changed, and [`Node::follow_members`] once
//! after all of them. A step of the latter must not parse the fields of all members: it finds those
//! that concern it by their [kind](super::kinds).

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::ReplicaId;
use meshwork_membership::{Event, Member, NodeId, State, Time};
use meshwork_strong::{Able, MemberCondition, VoterId};
use meshwork_sync::Terms;

use super::config::roles;
use super::kinds::MemberKind;
use super::links::spoken_version;
use super::node::Node;
use super::writer::writer_of;

impl Node {
    /// Updates the entries of one member that has joined, has changed, or was dropped from the list.
    pub(super) fn follow_member(&mut self, now: Time, id: NodeId) {
        self.partial.note_member(now, id);
        self.kinds.update(id, self.membership.member(id));
    }

    /// Updates placement and connections after a change of the members.
    pub(super) fn follow_members(&mut self, now: Time) {
        debug_assert_eq!(self.outdated_kind(), None, "each change has an event");

        self.follow_shut_out(now);
        self.follow_partial(now);
        self.follow_role(now);
        self.follow_last_copies();
        self.give_back_place(now);
        let replaced = self.replaced();
        let places = self.places(&replaced);
        self.replication.handle_exempt(now, self.exempt());
        self.replication.set_servers(self.servers(&places));
        let had_no_replicas = self.placement().nodes().next().is_none();
        let finds_replicas =
            had_no_replicas && !places.nodes.is_empty() && !places.nodes.contains_key(&self.me);
        self.replication.handle_members(now, places, &replaced);
        if finds_replicas {
            // Writes from the time without any known replica are in no outbox.
            self.replication.hand_over(now);
        }
        // A list without any other member may be older than the mesh.
        if self.membership.has_list() && self.members().next().is_some() {
            meshwork_sync::internals::complete_if_alone(&mut self.replication);
        }
        self.pin_last_copies();
        self.replication.handle_steady(self.steady());
        let short_of_room = self.short_of_room();
        self.replication.handle_short_of_room(now, short_of_room);
        self.replication.handle_stores(self.stores());
        self.replication.handle_common_terms(self.common_terms());
        let left = self.membership.members();
        let left = left.filter(|member| member.state == State::Left);
        let gone = left.map(|member| member.id);
        let gone = gone.chain(self.membership.removed());
        self.replication.forget_displaced(gone);
        self.speak_for_known(now);
        self.follow_departures(now);
        self.follow_removals(now);
        self.follow_founder(now);
        self.tell_able(now);
        self.follow_sites(now);
        self.follow_links(now);
        self.follow_disks(now);
    }

    /// Returns the replica id of each member.
    fn stores(&self) -> BTreeMap<NodeId, ReplicaId> {
        let members = self.present_members();
        let stores = members.map(|it| (it.id, ReplicaId::from_bytes(it.meta.replica)));
        let mut stores = BTreeMap::from_iter(stores);

        for member in self.members_of(MemberKind::RolledBack) {
            let store = stores.entry(member.id);
            store.and_modify(|store| *store = writer_of(member));
        }
        stores
    }

    /// Returns the terms of the member with the oldest release.
    fn common_terms(&self) -> Terms {
        let older = self.members_of(MemberKind::OlderProtocol);
        let members = older.filter(|it| it.state != State::Left);
        let oldest = members.map(|it| spoken_version(&it.meta)).min();
        oldest.map_or(Terms::NEWEST, Terms::of_version)
    }

    /// Returns the members that are never selected as mirrors of a namespace. A node on battery
    /// would be woken by every change, and release 0.1.0 does not support such mirrors.
    fn exempt(&self) -> BTreeSet<NodeId> {
        let kinds = [MemberKind::WithoutRelease, MemberKind::OnBattery];
        let exempt = kinds.into_iter().flat_map(|kind| self.members_of(kind));
        exempt.map(|member| member.id).collect()
    }

    /// Informs the strong group which members can vote, and which of them may have failed.
    fn tell_able(&mut self, now: Time) {
        let able = self.all_members().map(|member| {
            let id = VoterId::from_be_bytes(member.meta.replica);
            let condition = match self.replication.policies().grants_of(&member.id) {
                None => condition(member),
                Some(_) => MemberCondition::Retired,
            };
            let able = Able {
                node: member.id,
                condition,
            };
            (id, able)
        });
        let able = able.collect();
        self.tell_zones();
        self.strong.handle_members(now, able);
        let suspects = self.membership.members();
        let suspects = suspects.filter(|member| member.state != State::Alive);
        let suspects = suspects.map(|member| member.id).collect();
        self.strong.handle_suspects(now, suspects);
    }
}

/// Returns the other member that an event is about.
pub(super) const fn subject_of(event: &Event) -> Option<NodeId> {
    match *event {
        Event::Joined(id)
        | Event::Changed(id)
        | Event::Suspected(id)
        | Event::Recovered(id)
        | Event::Down(id)
        | Event::Left(id)
        | Event::Expired(id)
        | Event::Removed(id) => Some(id),
        Event::Dismissed { .. }
        | Event::Listed
        | Event::Refuted { .. }
        | Event::Impostor { .. }
        | _ => None,
    }
}

fn condition(member: &Member) -> MemberCondition {
    match member.state {
        State::Left => MemberCondition::Retired,
        _ if member.meta.roles & roles::VOTER == 0 => MemberCondition::Retired,
        State::Down => MemberCondition::Down(member.since),
        State::Alive | State::Suspect => MemberCondition::Up,
    }
}

/// Returns the names of the members that do not speak a version of the protocol.
pub fn members_before(node: &Node, version: u16) -> Vec<String> {
    node.present_members()
        .filter(|it| spoken_version(&it.meta) < version)
        .map(|it| it.meta.name.clone())
        .collect()
}
