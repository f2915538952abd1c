//! Determines which members have a place among the replicas.
//!
//! A machine that is down keeps its place for a week, since most machines return and moving data
//! costs more than waiting. A node that joins during this time changes that: it must be given data
//! in any case, and probably replaces the lost machine. As soon as it has received its partitions,
//! it therefore announces the place that it has taken, and the dead member no longer counts as a
//! replica. When the lost machine returns, both have a place, and the machine is first informed of
//! the partitions that it has lost (`Displaced` in the crate `sync`).

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_crdt::ReplicaId;
use meshwork_dht::{Seat, View};
use meshwork_membership::{Member, Meta, NodeId, State, Time};

use super::config::roles;
use super::kinds::MemberKind;
use super::node::Node;

/// The state of a node in its first minutes in the mesh.
#[derive(Debug)]
pub(super) struct Newcomer {
    /// The members that the node has reached. They were alive when it joined.
    met: BTreeSet<NodeId>,
    /// The end of the search for a vacant place. It is postponed as long as partitions are being
    /// backfilled.
    until: Time,
}

/// Longer than it takes to detect that a machine is dead, and to try all of its addresses.
const LOOKS_FOR: Duration = Duration::from_secs(10 * 60);

impl Newcomer {
    pub(super) fn new(now: Time) -> Self {
        Self {
            met: BTreeSet::new(),
            until: now + LOOKS_FOR,
        }
    }

    pub(super) fn meet(&mut self, peer: NodeId) {
        self.met.insert(peer);
    }
}

impl Node {
    /// Returns the members that have a place, as far as this node knows.
    pub(super) fn places(&self, replaced: &BTreeSet<NodeId>) -> View {
        let seats = self.storing();
        let seats = seats.filter(|member| !replaced.contains(&member.id));
        let seat = |member: &Member| {
            let seat = Seat::new(member.meta.zone.clone(), member.meta.weight);
            (member.id, seat)
        };
        View {
            nodes: seats.map(seat).collect(),
        }
    }

    /// Returns the members that store partitions, reachable or not.
    fn storing(&self) -> impl Iterator<Item = &Member> {
        self.all_members().filter(|member| self.is_storing(member))
    }

    /// Whether a member stores partitions. A node without the complete list counts only itself.
    /// Otherwise it would find no other node with more data than its own, and would treat its own
    /// copies as complete.
    fn is_storing(&self, member: &Member) -> bool {
        let counts = self.membership.has_list() || member.id == self.me;
        let stores = member.meta.roles & roles::STORAGE != 0 && member.state != State::Left;
        // The copies of a limited member never count as replicas.
        counts && stores && self.replication.policies().grants_of(&member.id).is_none()
    }

    /// Returns the members that are down and whose places were taken by others. The result is empty
    /// if fewer members would remain than a partition has replicas.
    pub(super) fn replaced(&self) -> BTreeSet<NodeId> {
        let members = || self.storing();
        let storing_of = |kind| self.members_of(kind).filter(|it| self.is_storing(it));
        // All members must compute the same placement, and release 0.1.0 does not know this field.
        if storing_of(MemberKind::WithoutRelease).any(|member| member.state.is_live()) {
            return BTreeSet::new();
        }
        let taken: BTreeSet<&str> = storing_of(MemberKind::Successor)
            .filter_map(|member| member.meta.field(Meta::INSTEAD_OF))
            .collect();
        if taken.is_empty() {
            return BTreeSet::new();
        }
        let replaced: BTreeSet<NodeId> = members()
            .filter(|member| member.state == State::Down)
            .filter(|member| taken.contains(store_of(member).as_str()))
            .map(|member| member.id)
            .collect();
        let left = members().count() - replaced.len();
        if left < self.replication.replication_factor() {
            return BTreeSet::new();
        }
        replaced
    }

    /// Returns the name of the member that has taken the place of a member that is down.
    pub(super) fn successor(&self, member: &Member) -> Option<&str> {
        let placed = self.replication.placement().knows(member.id);
        let place = (member.state == State::Down && !placed).then(|| store_of(member))?;
        let mut members = self.storing();
        let successor = members.find(|other| other.meta.field(Meta::INSTEAD_OF) == Some(&place));
        successor.map(|successor| successor.meta.name.as_str())
    }

    /// Takes the place of a machine that was already down when this node joined.
    pub(super) fn take_place(&mut self, now: Time) {
        if let Some(store) = self.vacant_place(now) {
            self.publish_field(now, Meta::INSTEAD_OF, &store);
        }
    }

    /// Gives the place back once the other machine has returned.
    pub(super) fn give_back_place(&mut self, now: Time) {
        let taken = self.meta().field(Meta::INSTEAD_OF);
        if taken.is_some_and(|store| self.is_back(store)) {
            self.publish_field(now, Meta::INSTEAD_OF, "");
        }
    }

    fn is_back(&self, store: &str) -> bool {
        let mut down = self.storing().filter(|member| member.state == State::Down);
        self.membership.has_list() && !down.any(|member| store_of(member) == store)
    }

    fn vacant_place(&mut self, now: Time) -> Option<String> {
        if self.meta().field(Meta::INSTEAD_OF).is_some() {
            return None;
        }
        let (filling, _) = self.replication.moving();
        let newcomer = self.newcomer.as_mut()?;
        if filling > 0 {
            newcomer.until = now + LOOKS_FOR;
            return None;
        }
        if now >= newcomer.until {
            self.newcomer = None;
            return None;
        }
        let newcomer = self.newcomer.as_ref()?;
        let placed = self.replication.placement();
        let holds = |id| !placed.held_by(id).is_empty();
        // This runs at each timeout, and most members of a large mesh have no place.
        let mut down = placed
            .nodes()
            .filter_map(|id| self.membership.member(id))
            .filter(|member| member.state == State::Down && holds(member.id));
        let first = down.next()?;
        // If more members are down than a quorum tolerates, the remaining ones may lack some of
        // their data.
        let factor = self.replication.replication_factor();
        let spare = factor - (factor / 2 + 1).min(factor);
        let is_one = spare > 0 && down.count() < spare;
        let is_stranger = !newcomer.met.contains(&first.id);
        let enough = placed.nodes().count() > factor;
        // A laptop does not replace a server.
        let fits = placed.servers().contains(&self.me) || !placed.servers().contains(&first.id);
        (is_one && is_stranger && enough && fits).then(|| store_of(first))
    }
}

/// Returns the identifier of a member's place. Another store on the same machine has another place.
fn store_of(member: &Member) -> String {
    ReplicaId::from_bytes(member.meta.replica).to_string()
}
