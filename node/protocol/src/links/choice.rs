//! Selects the members with which a node stays connected.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::{Member, NodeId, Spared, State, Time};

use super::{Links, WIDENS_AFTER};
use crate::near::{Beside, RELAYS, administrators_beside, beside, relays_of};
use crate::node::Node;

impl Node {
    /// Selects the members with which this node stays connected. Returns those that have to wait
    /// for their turn to be dialled.
    pub(super) fn choose_links(&mut self, now: Time) -> BTreeMap<NodeId, State> {
        self.follow_batteries();
        let count = self.others();
        let links = &mut self.links;
        let before = links.near.clone();
        // A node without any connection may wrongly believe that all other members are dead.
        let alone = links.up.is_empty();
        let sleeps = |member: &&Member| links.spared.speaks_first(&member.id);
        let partial = &self.partial.members;
        let members = self.membership.members();
        let members = members.filter(|it| it.state != State::Left && (alone || it.state.is_live()));
        let members = members.filter(|member| !sleeps(member) && !partial.contains(&member.id));
        let members: BTreeSet<NodeId> = members.map(|member| member.id).collect();
        let unconnected = members.len() - links.connected_among(&members).len();
        links.pacer.count_members(now, count, unconnected);
        // A mesh that grows quickly may be large in a moment.
        let is_few = count < links.config.all_connected_max && !links.pacer.is_surge();
        // A member with a partial list must not be connected with all others.
        let is_small = is_few && partial.is_empty();
        links.is_paced = !is_small && !alone && !links.spared.is_everybody();
        if is_small && links.spared == Spared::default() {
            links.keep_to_all();
            self.tell_near(now, before.as_ref());
            return BTreeMap::new();
        }
        let steady = &self.steady() & &members;
        let relays = if steady.len() < RELAYS {
            &members
        } else {
            &steady
        };
        let hosts = self.possible_guest_hosts();
        let is_hosted = self.links.spared.is_everybody() || self.has_partial_list();
        let mut own = match steady.contains(&self.me) || is_hosted {
            true => BTreeSet::new(),
            false => relays_of(self.me, relays),
        };
        let links = &self.links;
        let (rings, reach) = (links.config.rings, links.reach);
        let (mut waiting, mut suspects) = (BTreeMap::new(), BTreeSet::new());
        let mut beside = if self.has_partial_list() {
            self.own_hosts(&hosts)
        } else if is_small || links.spared.is_everybody() {
            self.beside_batteries()
        } else if alone {
            beside(self.me, &members, rings, reach, |_| false)
        } else {
            suspects = self.unconnected_suspects();
            let limited = self.membership.limited();
            if !limited.is_empty() {
                let may_answer = |id: &NodeId| !links.missed.contains(id) && !suspects.contains(id);
                own.extend(administrators_beside(
                    self.me,
                    [&members, limited, &steady],
                    may_answer,
                ));
            }
            let beside;
            (beside, waiting) = self.paced_neighbours(&members, &own, &suspects);
            beside
        };
        let own = own.into_iter().filter(|it| !waiting.contains_key(it));
        let guests = self.guests().into_iter().chain(self.hosted_guests(&hosts));
        beside
            .near
            .extend(own.chain(guests).chain(self.site_links()));
        self.links.set_near(now, beside, members.len());

        let relays_for = |peer| match self.partial.members.contains(&peer) {
            true => relays_of(peer, &hosts),
            false => relays_of(peer, relays),
        };
        self.links.choose_helpers(relays_for, &suspects);
        self.tell_near(now, before.as_ref());
        waiting
    }

    fn unconnected_suspects(&self) -> BTreeSet<NodeId> {
        let suspects = self.members().filter(|it| it.state == State::Suspect);
        let unconnected = suspects.filter(|it| !self.links.is_up(it.id));
        unconnected.map(|member| member.id).collect()
    }

    /// Returns the neighbours of a connected node in a large mesh, and the members to dial in turn.
    ///
    /// A neighbour is not probed before it was dialled. Until then, the next connected member on
    /// the ring takes its place.
    fn paced_neighbours(
        &self,
        members: &BTreeSet<NodeId>,
        relays: &BTreeSet<NodeId>,
        suspects: &BTreeSet<NodeId>,
    ) -> (Beside, BTreeMap<NodeId, State>) {
        let (links, rings) = (&self.links, self.links.config.rings);
        let may_answer = |id: &NodeId| !links.missed.contains(id) && !suspects.contains(id);
        let mut wanted = beside(self.me, members, rings, members.len(), may_answer).near;
        wanted.extend(relays);
        let mut beside = beside(self.me, &links.connected_among(members), rings, 1, |_| true);
        beside.lacks = false;
        beside.near.extend(wanted.intersection(&links.missed));
        let waits = |id: &NodeId| match suspects.contains(id) {
            true => Some((*id, State::Suspect)),
            false => (may_answer(id) && !links.is_up(*id)).then_some((*id, State::Alive)),
        };
        let waiting = wanted.union(&links.missed).filter_map(waits).collect();
        (beside, waiting)
    }

    /// Informs the parts of this node when the set of permanently connected members has changed.
    fn tell_near(&mut self, now: Time, before: Option<&BTreeSet<NodeId>>) {
        let near = &self.links.near;
        if near.as_ref() != before {
            self.membership.keep_to(near.clone());
            self.replication.keep_to(near.clone());
            self.strong.keep_to(now, near.clone());
        }
    }
}

impl Links {
    fn keep_to_all(&mut self) {
        (self.near, self.widen_at, self.reach) = (None, None, 1);
        self.helpers.clear();
    }

    /// Stores the selected neighbours of this node.
    fn set_near(&mut self, now: Time, beside: Beside, members: usize) {
        let Beside {
            near,
            lacks,
            deepest,
        } = beside;
        self.near = Some(near);
        if !lacks {
            (self.widen_at, self.reach) = (None, deepest);
        } else if self.reach < members {
            self.widen_at.get_or_insert(now + WIDENS_AFTER);
        }
    }

    /// Selects the relays through which this node seeks the members that it has not reached.
    fn choose_helpers(
        &mut self,
        relays_for: impl Fn(NodeId) -> BTreeSet<NodeId>,
        suspects: &BTreeSet<NodeId>,
    ) {
        let near = self.near.iter().flatten();
        let near = near.filter(|peer| !self.is_up(**peer) && self.widen_at.is_some());
        let unreached = near.chain(self.missed.difference(suspects));
        let mut helpers: BTreeSet<NodeId> = unreached.flat_map(|peer| relays_for(*peer)).collect();
        for (peer, link) in &self.resting {
            let Some(waking) = link.waking.as_ref().filter(|waking| waking.is_slow) else {
                continue;
            };
            let mut relays = relays_for(*peer);
            if !waking.is_urgent {
                // A single relay is tried, if possible without a further dial.
                let fits = |relay: &NodeId| !suspects.contains(peer) && !suspects.contains(relay);
                let best = relays.into_iter().filter(fits);
                relays = best.max_by_key(|it| self.is_up(*it)).into_iter().collect();
            }
            helpers.extend(relays);
        }
        self.helpers = &helpers - suspects;
    }
}
