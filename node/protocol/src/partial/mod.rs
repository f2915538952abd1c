//! Partial member lists, with which a limited member learns nothing about other customers.
//!
//! Such a member is the *guest* of two *hosts*, which are administrators that stay on. It takes no
//! part in the rings. A [host] tells it when its [excerpt] of the list and of the records has
//! changed, and the [guest] then asks for the changes. It finds all other members by lookups.
//!
//! **Invariants**
//!
//! * A partial list has all replicas before `has_list` holds.
//! * A member that a partial list lacks never counts as gone.
//! * A guest refuses each peer that it cannot tell from an administrator: see [`Node::lacks_grants`].

mod excerpt;
mod guest;
mod host;

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{Member, MemberRole, NodeId, State, Time};
use meshwork_sync::internals::{
    has_grants_record, has_partial_list, may_know, partial_members, set_partial_members,
};
use meshwork_sync::{ReadStore, Space, Store, readable_records};

pub(crate) use self::excerpt::{ExcerptRequest, ListExcerpt};
use self::guest::GuestState;
use self::host::HostState;
use crate::battery::is_on_battery;
use crate::config::roles;
use crate::kinds::MemberKind;
use crate::near::{Beside, hosts_of};
use crate::node::Node;

/// The state of a node with respect to partial lists, its own and those of others.
#[derive(Debug, Default)]
pub(crate) struct PartialLists {
    extent: ListExtent,
    /// The present members with a partial list. This node may be one of them.
    pub(crate) members: BTreeSet<NodeId>,
    /// The members that are treated like these. A peer with limits is among them until its grants
    /// have arrived.
    withheld: BTreeSet<NodeId>,
    guest: GuestState,
    host: HostState,
}

/// The extent of this node's own list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ListExtent {
    #[default]
    Whole,
    Partial,
    /// The list may be whole again, but has not arrived yet.
    Growing,
}

/// The key of the record that is stored while the list is not whole. It has no value.
const RECORD: &[u8] = b"partial-list";

impl PartialLists {
    pub(crate) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let extent = match readable_records(store, Space::Meta, RECORD)?.is_empty() {
            true => ListExtent::Whole,
            false => ListExtent::Partial,
        };
        Ok(Self {
            extent,
            ..Self::default()
        })
    }

    pub(crate) fn poll_timeout(&self) -> Option<Time> {
        let times = [self.guest.poll_timeout(), self.host.poll_timeout()];
        times.into_iter().flatten().min()
    }

    /// Handles a connection that has begun or ended. Excerpts in transit may be lost.
    pub(crate) fn note_link(&mut self, now: Time, peer: NodeId) {
        self.host.forget(peer);
        if self.extent == ListExtent::Partial {
            self.guest.note_link(now, peer);
        }
    }

    /// Handles a change of a member's entry.
    pub(crate) fn note_member(&mut self, now: Time, id: NodeId) {
        self.host.note_member(now, id);
    }

    /// Handles a change of the prefixes that this node mirrors.
    pub(crate) fn note_mirrors(&mut self, now: Time) {
        if self.extent == ListExtent::Partial {
            self.guest.ask_soon(now);
        }
    }
}

impl Node {
    /// Whether this node's list may lack members of the mesh by design.
    pub(crate) fn has_partial_list(&self) -> bool {
        self.partial.extent == ListExtent::Partial
    }

    /// Whether a peer whose certificate shows limits must be refused, because this node has no record
    /// of them. A guest has the records of all members that it may know.
    pub(crate) fn lacks_grants(&self, peer: &NodeId) -> bool {
        let policies = self.replication.policies();
        policies.lacks_grants(peer) || self.has_partial_list() && !has_grants_record(policies, peer)
    }

    /// Whether a member with a partial list must not learn of this node.
    pub(crate) fn is_hidden_from(&self, peer: &NodeId) -> bool {
        self.partial.members.contains(peer)
            && !may_know(self.replication.policies(), peer, &self.me)
    }

    /// Informs the parts of this node which members have a partial list.
    pub(crate) fn follow_partial(&mut self, now: Time) {
        self.follow_own_extent(now);

        let policies = self.replication.policies();
        let mut withheld = BTreeSet::from_iter(partial_members(policies));
        let is_present = |id: &&NodeId| {
            **id == self.me || self.member(**id).is_some_and(|it| it.state != State::Left)
        };
        let members = withheld.iter().filter(is_present).copied().collect();

        let unknown = self.peers_with_limits();
        let unknown = unknown.filter(|id| policies.grants_of(id).is_none());
        withheld.extend(unknown.filter(|id| !has_grants_record(policies, id)));

        set_partial_members(&mut self.replication, &withheld);
        if withheld != self.partial.withheld {
            self.membership.set_partial(withheld.clone());
            self.strong.set_partial(withheld.clone());
            self.partial.withheld = withheld;
        }
        self.partial.members = members;
    }

    fn follow_own_extent(&mut self, now: Time) {
        let is_partial = has_partial_list(self.replication.policies(), &self.me);
        let extent = match self.partial.extent {
            ListExtent::Whole | ListExtent::Growing if is_partial => {
                let record = Some(Vec::new());
                self.replication
                    .put_record(Space::Meta, RECORD.to_vec(), record);
                ListExtent::Partial
            }
            ListExtent::Partial if !is_partial => {
                // Without the whole list, this node would place data wrongly.
                self.membership.await_list();
                ListExtent::Growing
            }
            ListExtent::Growing if self.membership.has_list() => {
                self.replication
                    .put_record(Space::Meta, RECORD.to_vec(), None);
                ListExtent::Whole
            }
            same @ (ListExtent::Whole | ListExtent::Partial | ListExtent::Growing) => same,
        };

        self.partial.extent = extent;
        match extent {
            ListExtent::Partial => self.partial.guest.begin(now),
            ListExtent::Whole | ListExtent::Growing => self.partial.guest = GuestState::default(),
        }
    }

    /// Performs the due work of a host or a guest.
    pub(crate) fn handle_partial_timeout(&mut self, now: Time) {
        self.tell_guests(now);
        self.ask_host(now);
        self.prune_list(now);
    }

    /// Returns the members that can be hosts. Each guest knows all of them, so that a guest and its
    /// hosts come to the same result.
    pub(crate) fn possible_guest_hosts(&self) -> BTreeSet<NodeId> {
        if self.partial.members.is_empty() {
            return BTreeSet::new();
        }
        let is_administrator = |it: &&Member| self.grants_of(it.id).is_none();
        let all = Vec::from_iter(self.present_members().filter(is_administrator));

        // A guest that reaches none of them may wrongly believe that all are down.
        let is_cut_off = self.has_partial_list() && !all.iter().any(|it| self.links.is_up(it.id));
        let running = all.iter().filter(|it| is_cut_off || it.state.is_live());

        let servers = BTreeSet::from_iter(self.members_of(MemberKind::Server).map(|it| it.id));
        let mut by_rank: BTreeMap<(bool, bool), BTreeSet<NodeId>> = BTreeMap::new();
        for member in running.filter(|it| it.meta.role() != MemberRole::Ephemeral) {
            let stays_on = servers.contains(&member.id) || member.meta.roles & roles::VOTER != 0;
            let rank = (!stays_on, is_on_battery(member));
            by_rank.entry(rank).or_default().insert(member.id);
        }
        by_rank.into_values().next().unwrap_or_default()
    }

    /// Returns the hosts with which a guest stays connected.
    pub(crate) fn own_hosts(&self, possible: &BTreeSet<NodeId>) -> Beside {
        let is_up = |id: &NodeId| self.links.is_up(*id);
        hosts_of(self.me, possible, self.links.reach, is_up)
    }

    /// Returns the running guests of this node.
    pub(crate) fn hosted_guests(&self, possible: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        if !possible.contains(&self.me) {
            return BTreeSet::new();
        }
        let is_live = |id: &NodeId| self.member(*id).is_some_and(|it| it.state.is_live());
        let is_hosted = |id: &NodeId| hosts_of(*id, possible, 1, |_| true).near.contains(&self.me);

        let guests = self.partial.members.iter().copied();
        guests.filter(|id| is_live(id) && is_hosted(id)).collect()
    }
}
