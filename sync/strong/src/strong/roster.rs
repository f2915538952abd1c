//! The roster of the group, and the decision which node forms the group.

use std::collections::BTreeSet;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Batch, Origin, Space};

use super::participation::Participation;
use super::{ASK_TO_FORM, Ability, Stored, Strong, StrongOutput};
use crate::group::Group;
use crate::message::{Message, Roster};
use crate::records::{self, FORMED_BY, ROSTER};

/// Maximum distance between the known era and a reported one. A greater distance can only be
/// invented.
const ERAS_AHEAD_MAX: u64 = 1_024;

impl Strong {
    /// Reports the roster to other members if it has changed.
    pub(super) fn tell_roster(&mut self, now: Time, group: &Group) {
        let config = group.log().config();
        if config.nodes.is_empty() {
            return;
        }
        let known = self.roster.as_ref();
        // Namespaces of a lost group stay strong, even while the new group does not contain them.
        let mut namespaces = known.map_or_else(BTreeSet::new, |known| known.namespaces.clone());
        namespaces.extend(group.state().namespaces().iter().cloned());
        let mut roster = Roster {
            group: group.log().head.group,
            era: known.map_or(0, |known| known.era),
            index: known.map_or(0, |known| known.index),
            nodes: config.nodes.clone(),
            voters: &config.voters | &config.outgoing,
            namespaces,
        };
        let is_news = known.is_none_or(|known| {
            known.index < group.applied() && (*known != roster || !known.is_formed())
        });
        if is_news {
            roster.index = group.applied();
            self.set_roster(now, roster, None);
        }
    }

    /// Handles a roster from another member. If this node knows a group already, it believes only
    /// members of this group.
    pub(super) fn hear_roster(&mut self, now: Time, from: NodeId, roster: Roster) {
        let known_era = self.roster.as_ref().map_or(0, |known| known.era);
        if roster.era.saturating_sub(known_era) < ERAS_AHEAD_MAX {
            self.era_heard = self.era_heard.max(roster.era);
        }
        let believed = match &self.roster {
            None => !self.votes_elsewhere(&roster),
            Some(known) if known.group != roster.group => {
                let succeeds = self.succeeds(known, from, &roster);
                if !succeeds && roster.era > known.era && !self.stays(&roster) {
                    return self.hear_rumour(now, roster);
                }
                if !succeeds && roster.era >= known.era {
                    tracing::error!(peer = %from, "a member reports a second strong group, which this node ignores");
                    self.rivals = roster.nodes.values().copied().collect();
                }
                succeeds
            }
            Some(known) => {
                let is_news = known.index < roster.index;
                let belongs = known.nodes.values().any(|node| *node == from);
                if is_news && !belongs && !self.is_cut_off(known) {
                    return self.hear_rumour(now, roster);
                }
                is_news
            }
        };
        if believed && roster.is_sound() {
            self.set_roster(now, roster, Some(from));
        }
    }

    pub(super) fn set_roster(&mut self, now: Time, roster: Roster, from: Option<NodeId>) {
        let follows = |known: &Roster| known.group != roster.group;
        let takes_part = self.group().is_some() || self.participation.stopped().is_some();
        if self.roster.as_ref().is_some_and(follows) {
            if takes_part {
                self.leave_old_group();
            }
            self.client.doubt_sessions(now);
        }
        for peer in self.near_members() {
            if Some(peer) != from {
                self.send(peer, &Message::Roster(Box::new(roster.clone())));
            }
        }
        self.keep_roster(now, roster);
    }

    /// Returns whether this node votes in another group, which therefore cannot be lost.
    fn votes_elsewhere(&self, roster: &Roster) -> bool {
        self.group().is_some_and(|group| {
            let head = group.log().head;
            head.group != roster.group && group.log().config().voters.contains(&head.me)
        })
    }

    /// Returns whether this node keeps to its own group, no matter which roster members outside the
    /// group report.
    pub(super) fn stays(&self, roster: &Roster) -> bool {
        let known = self.roster.as_ref();
        let is_another = known.is_some_and(|known| known.group != roster.group);
        is_another && (self.participation.stopped().is_some() || self.votes_elsewhere(roster))
    }

    /// Stores a roster without reporting it to other members.
    pub(super) fn keep_roster(&mut self, now: Time, roster: Roster) {
        let mut batch = Batch::default();
        batch.put(Space::Strong, ROSTER, records::encode(&roster));
        self.store(batch, Stored::Roster);
        self.rumour.take_if(|rumour| rumour.is_settled_by(&roster));
        self.roster = Some(roster);
        self.follow_roster(now);
        self.ask_to_form = None;
    }

    /// Passes the members and namespaces of the group to the other parts of this node.
    pub(super) fn follow_roster(&mut self, now: Time) {
        if let Some(roster) = &self.roster {
            self.client.set_nodes(now, roster.nodes.values().copied());
            let namespaces = roster.namespaces.clone();
            self.outputs.push_back(StrongOutput::Namespaces(namespaces));
        }
    }

    pub(super) fn ask_to_form(&mut self, now: Time) {
        self.ask_to_form = Some(now + ASK_TO_FORM);
        if self.setup.origin == Origin::Founder && self.formed_by.is_none() {
            return self.asked_to_form(now, self.setup.me);
        }
        self.send(self.setup.founder, &Message::MayForm);
        self.propose_to_form(now);
    }

    /// Permits a node to form the group, if this node is the mesh's founder and has not permitted
    /// another one. The same node gets the same answer each time, because an answer may be lost.
    pub(super) fn asked_to_form(&mut self, now: Time, node: NodeId) {
        if self.setup.origin != Origin::Founder || self.roster.is_some() {
            return;
        }
        match self.formed_by {
            Some(by) if by == node => self.let_form(now, node),
            Some(_) => {}
            None if self.permit_under_way => {}
            None => {
                self.permit_under_way = true;
                let mut batch = Batch::default();
                batch.put(Space::Strong, FORMED_BY, records::encode(&node));
                self.store(batch, Stored::Permit(node));
            }
        }
    }

    pub(super) fn let_form(&mut self, now: Time, node: NodeId) {
        if node == self.setup.me {
            self.form(now);
        } else {
            self.send(node, &Message::Form);
        }
    }

    pub(super) fn form(&mut self, now: Time) {
        let may = self.setup.ability == Ability::Votes
            && self.setup.origin != Origin::Restored
            && matches!(self.participation, Participation::None);
        if may && self.roster.is_none() {
            let id = self.draw_group_id();
            self.begin(now, id);
        }
    }
}
