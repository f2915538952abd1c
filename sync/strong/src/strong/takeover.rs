//! The group of a node that takes over a mesh from a backup, and its acceptance by old members.

use std::collections::BTreeSet;

use meshwork_membership::{NodeId, Time};

use super::Strong;
use crate::message::{Message, Roster};

impl Strong {
    /// Begins an empty group that replaces a lost one of this era, unless this node has a group.
    #[doc(hidden)]
    pub fn take_over(&mut self, now: Time, lost_era: u64) {
        if self.participation.may_join() && !self.roster.as_ref().is_some_and(Roster::is_formed) {
            self.begin_era(now, lost_era.saturating_add(1), BTreeSet::new());
        }
    }

    /// Handles the removal of members. A group without a majority can never commit again, so even
    /// its remaining voters believe a later group.
    #[doc(hidden)]
    pub fn handle_removals(&mut self, now: Time, removed: &BTreeSet<NodeId>) {
        let voters = self.voter_nodes();
        let remaining = voters.values().filter(|it| !removed.contains(it)).count();
        let dead = self
            .roster
            .as_ref()
            .filter(|_| 2 * remaining <= voters.len());
        self.dead_group = dead.map(|roster| roster.group);
        if dead.is_some_and(|roster| roster.era < self.era_heard) {
            // The later roster has arrived before the removals.
            for peer in self.near_members() {
                self.send(peer, &Message::AskRoster);
            }
            self.touched = Some(now);
        }
    }

    /// Returns the nodes of another group that a member prefers to the one of this node.
    #[doc(hidden)]
    pub const fn rivals(&self) -> &BTreeSet<NodeId> {
        &self.rivals
    }

    /// Continues the group in an era after that of the [rivals](Self::rivals), if this node is its
    /// only voter. The caller knows that their group is lost.
    #[doc(hidden)]
    pub fn outbid_rivals(&mut self, now: Time) {
        self.rivals.clear();
        let me = self.setup.me;
        let is_alone = self.roster.as_ref().is_some_and(|it| it.is_alone(me));
        if is_alone
            && self.group().is_some()
            && let Err(error) = self.continue_copy(now, None, &[])
        {
            tracing::warn!(%error, "the strong group could not replace a lost one");
        }
    }
}
