//! A new group for a mesh that has lost the old one, because the store of its only voter is gone or
//! was restored.
//!
//! No other node can have committed anything since. Members therefore believe the node of this
//! voter when it reports a group of a later era. The node begins such a group only when an operator
//! requests it, because only an operator knows that the old store will not return.

use std::collections::BTreeSet;
use std::sync::Arc;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Batch, ReadStore};
use rand::Rng;

use super::participation::Participation;
use super::{Ability, FoundingAuthority, Strong};
use crate::floor::{RESTORES, count_at, era_at};
use crate::group::Group;
use crate::message::Roster;
use crate::records::{self, GroupId};

/// No new strong group was begun.
///
/// Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ResetStrong {
    /// This node may not vote.
    #[error("this node was not set up to vote (`--voter`)")]
    Asks,
    /// The mesh has no strong group, or this node has not heard of it yet.
    #[error(
        "this node has no strong group to reset. The founder of the mesh decides about the first group; if it is lost for good, remove it: `meshwork members remove NAME`"
    )]
    NoGroup,
    /// This node takes part in the group.
    #[error(
        "this node is part of the strong group, which continues as soon as a majority of its voters answers. If those voters are lost for good: `meshwork strong recover`"
    )]
    Alive,
    /// Other nodes vote in the group.
    #[error(
        "other nodes vote in the strong group, which continues as soon as a majority of its voters answers. If those voters are lost for good, run `meshwork strong recover` on a remaining voter or learner; if none remains, remove them first: `meshwork members remove NAME`"
    )]
    Others,
    /// The disk is full or cannot be read, or records of this run may not be on the disk yet.
    #[error(
        "this node is not part of the strong group now, but may still have its state: see `meshwork strong status`, restart the node, and try again"
    )]
    Restart,
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] ReadStore),
}

impl Strong {
    /// Begins a new, empty group in place of one that has lost its only voter, which was on this
    /// node. In a mesh without a founder, it also begins the first group.
    ///
    /// # Errors
    /// [`ResetStrong`]. Nothing has changed in this case.
    pub fn reset(&mut self, now: Time) -> Result<(), ResetStrong> {
        if self.setup.ability != Ability::Votes {
            return Err(ResetStrong::Asks);
        }
        let lost = self.roster.as_ref();
        if lost.is_none() && self.founding.authority == FoundingAuthority::Founder {
            return Err(ResetStrong::NoGroup);
        }
        if self.group().is_some() {
            return Err(ResetStrong::Alive);
        }
        let stays = |node: &NodeId| *node != self.setup.me && self.growth.stays(*node);
        if lost.is_some_and(|lost| !lost.is_alone(self.setup.me) && lost.nodes.values().any(stays))
        {
            return Err(ResetStrong::Others);
        }
        if !self.participation.has_no_records() {
            return Err(ResetStrong::Restart);
        }
        // The numbers of a restored group follow the clock, and not its era. A takeover from a
        // backup without strong state shows only in the era.
        let was_restored =
            lost.is_some_and(|lost| lost.era > 0 || lost.namespaces.contains(RESTORES));
        let wall = self.wall.filter(|_| was_restored);
        let by_clock = wall.map_or(0, |wall| era_at(count_at(wall.ms)));
        let era = lost.map_or(self.era_heard, |lost| lost.era).max(by_clock) + 1;
        let namespaces = lost.map(|lost| lost.namespaces.clone()).unwrap_or_default();
        self.forget_group()?;
        tracing::warn!(era, "the strong group is lost, and a new one begins");
        self.begin_era(now, era, namespaces);
        Ok(())
    }

    pub(super) fn begin_era(&mut self, now: Time, era: u64, namespaces: BTreeSet<String>) {
        let group = self.draw_group_id();
        // The namespaces stay strong, even while the new group does not contain them. Otherwise
        // their keys could be written as ordinary keys.
        let roster = Roster {
            group,
            era,
            index: 0,
            nodes: [(self.voter(), self.setup.me)].into(),
            voters: [self.voter()].into(),
            namespaces,
        };
        // The new group reports the roster to other members once all of this is on disk.
        self.keep_roster(now, roster);
        self.begin(now, group);
    }

    /// Returns why the group cannot continue without an operator, if this node knows the reason.
    pub(super) fn lost(&self) -> Option<&'static str> {
        let roster = self.roster.as_ref()?;
        if !self.participation.has_no_records() || !roster.is_alone(self.setup.me) {
            return None;
        }
        if roster
            .nodes
            .values()
            .any(|node| *node != self.setup.me && self.growth.stays(*node))
        {
            return Some(
                "this node is the group's only voter, and its state is lost or set aside. A learner has a copy: `meshwork strong status` names it, and `meshwork strong recover` there continues the group",
            );
        }
        if self.participation.set_aside().is_some() {
            return Some(
                "this node is the group's only voter, and its state is set aside, because its folder looks like a copy or an older state. If this copy is the newest, and no other one runs, continue with it: `meshwork strong resume --yes`. If another copy is newer, use that one. If no copy can be used, `meshwork strong reset` begins a new group, and `meshwork restore` fills it from a backup",
            );
        }
        Some(
            "this node was the group's only voter, and its state is lost, so the group cannot continue. If no other copy of this node's folder has that state, `meshwork strong reset` begins a new group, and `meshwork restore` fills it from a backup",
        )
    }

    /// Returns whether the group in a reported roster replaces the known group.
    ///
    /// This node believes members of the known group, because one of them has begun the next group.
    /// It believes other members only if it is connected to no voter of the known group and does
    /// not vote, or if removals or a fork have left that group without a majority.
    pub(super) fn succeeds(&self, known: &Roster, from: NodeId, roster: &Roster) -> bool {
        let belongs = known.nodes.values().any(|node| *node == from);
        let believed = belongs || (self.is_cut_off(known) && !self.stays(roster));
        let is_dead = self.dead_group == Some(known.group) || self.fork().is_some();
        roster.era > known.era && (believed || is_dead)
    }

    /// Returns whether this node is connected to no voter of the group. After a long absence of
    /// this node, all voters may have been replaced.
    pub(super) fn is_cut_off(&self, known: &Roster) -> bool {
        let mut nodes = known.voters.iter().filter_map(|id| known.nodes.get(id));
        !nodes.any(|node| self.connected.contains(node))
    }

    /// Deletes this node's records of a lost group. This is allowed only before the node has taken
    /// part in a group in this run, because no batch with such records is being written then.
    pub(super) fn forget_group(&mut self) -> Result<(), ReadStore> {
        let mut batch = Batch::default();
        records::forget_group(&*self.store, &mut batch)?;
        self.store(batch, super::Stored::Roster);
        self.participation = Participation::None;
        Ok(())
    }

    /// Forms a group with this node as its only voter.
    pub(super) fn begin(&mut self, now: Time, id: GroupId) {
        let who = self.who(id);
        self.ask_to_form = None;
        self.take_part(Group::form(
            Arc::clone(&self.store),
            who,
            self.setup.me,
            now,
        ));
        self.touched = Some(now);
    }

    pub(super) fn draw_group_id(&mut self) -> GroupId {
        let mut id = [0; 16];
        self.rng.fill_bytes(&mut id);
        GroupId(id)
    }
}
