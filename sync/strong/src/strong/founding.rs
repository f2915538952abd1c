//! The first group of a mesh whose founder is gone.
//!
//! The voter with the lowest id forms the group after all other voters and a majority of the
//! administrators have consented. A member consents only if it knows no group and lists the same
//! voters. Two majorities overlap, so the later of two candidates knows the earlier one and needs
//! its consent. The earlier one refuses if it has formed a group, and otherwise has stopped being a
//! candidate.

use std::collections::BTreeSet;

use meshwork_membership::{NodeId, Time};

use super::Strong;
use super::participation::Participation;
use crate::message::Message;

/// The authority that decides which node forms the first group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FoundingAuthority {
    /// The founder of the mesh, which is a member as far as this node knows.
    Founder,
    /// The administrators, because the founder has left, or was removed or limited.
    Administrators(Electorate),
    /// An operator, through [`Strong::reset`], because the fate of the founder is unknown.
    Operator,
}

/// The members without limits, including this node and those that are down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Electorate {
    /// All of these members.
    pub members: BTreeSet<NodeId>,
    /// The members that may vote in the group.
    pub voters: BTreeSet<NodeId>,
}

/// The state of the decision on this node.
#[derive(Debug)]
pub(super) struct Founding {
    pub(super) authority: FoundingAuthority,
    consents: BTreeSet<NodeId>,
}

impl Founding {
    pub(super) const fn new() -> Self {
        Self {
            authority: FoundingAuthority::Founder,
            consents: BTreeSet::new(),
        }
    }

    pub(super) const fn is_election(&self) -> bool {
        matches!(self.authority, FoundingAuthority::Administrators(_))
    }

    /// Returns the electorate if `node` is its candidate.
    fn electorate_of(&self, node: NodeId) -> Option<&Electorate> {
        let FoundingAuthority::Administrators(electorate) = &self.authority else {
            return None;
        };
        (electorate.voters.first() == Some(&node)).then_some(electorate)
    }
}

impl Strong {
    /// Sets the authority that decides about the first group.
    pub fn handle_founding_authority(&mut self, now: Time, authority: FoundingAuthority) {
        if self.founding.authority != authority {
            self.founding.authority = authority;
            self.founding.consents.clear();
            self.ask_to_form = self.ask_to_form.map(|_| now);
        }
    }

    /// Asks for the missing consents if this node is the candidate.
    pub(super) fn propose_to_form(&mut self, now: Time) {
        let Some(electorate) = self.founding.electorate_of(self.setup.me) else {
            return;
        };
        let voters = electorate.voters.clone();
        let asked = &self.connected & &electorate.members;
        for peer in &asked - &self.founding.consents {
            self.send(peer, &Message::ProposeToForm(voters.clone()));
        }
        self.hear_consent(now, self.setup.me, &voters);
    }

    pub(super) fn hear_proposal(&mut self, from: NodeId, voters: BTreeSet<NodeId>) {
        let electorate = self.founding.electorate_of(from);
        let agrees = electorate.is_some_and(|known| known.voters == voters);
        if agrees && self.roster.is_none() && matches!(self.participation, Participation::None) {
            self.send(from, &Message::ConsentToForm(voters));
        } else {
            self.answer_roster(from);
        }
    }

    pub(super) fn hear_consent(&mut self, now: Time, from: NodeId, voters: &BTreeSet<NodeId>) {
        let electorate = self.founding.electorate_of(self.setup.me);
        let counts = |known: &&Electorate| known.voters == *voters && known.members.contains(&from);
        let Some(members) = electorate.filter(counts).map(|known| known.members.len()) else {
            return;
        };
        let consents = &mut self.founding.consents;
        consents.insert(from);
        if consents.is_superset(voters) && 2 * consents.len() > members {
            self.form(now);
        }
    }
}
