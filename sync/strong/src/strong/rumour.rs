//! Rosters from members that do not belong to the group.
//!
//! In a large mesh, rosters travel between neighbours, most of which do not belong to the group. A
//! newer roster from such a member is a *rumour*. It only causes this node to ask a known member of
//! the group. The node believes a rumour when it is connected to none of its voters any more.

use std::time::Duration;

use meshwork_membership::{NodeId, Time};
use rand::seq::IteratorRandom;

use super::Strong;
use crate::message::{Message, Roster};

/// A newer roster than the known one, from a member that may have invented it.
#[derive(Debug)]
pub(super) struct Rumour {
    roster: Roster,
    /// When to ask the next member of the group.
    ask: Time,
    wait: Duration,
}

/// Time before another member is asked. It doubles each time, because the first one may only have
/// heard of the change a moment later.
const ASK_ANOTHER: Duration = Duration::from_secs(1);
const ASK_ANOTHER_MAX: Duration = Duration::from_mins(10);

impl Rumour {
    pub(super) const fn poll_timeout(&self) -> Time {
        self.ask
    }

    /// Returns whether the known roster is at least as new as the rumour.
    pub(super) fn is_settled_by(&self, known: &Roster) -> bool {
        match self.roster.group == known.group {
            true => self.roster.index <= known.index,
            false => self.roster.era <= known.era,
        }
    }
}

impl Strong {
    pub(super) fn hear_rumour(&mut self, now: Time, roster: Roster) {
        let heard = self.rumour.as_ref();
        let place = |roster: &Roster| (roster.era, roster.index);
        let is_news = heard.is_none_or(|heard| place(&heard.roster) < place(&roster));
        if is_news && roster.is_sound() {
            self.rumour = Some(Rumour {
                roster,
                ask: now,
                wait: ASK_ANOTHER,
            });
            self.follow_rumour(now);
        }
    }

    /// Asks a member of the group whether the rumour is true, if this is due. Believes the rumour
    /// if no voter of the group is connected.
    pub(super) fn follow_rumour(&mut self, now: Time) {
        let cut_off = self
            .roster
            .as_ref()
            .is_some_and(|known| self.is_cut_off(known));
        let believed = |rumour: &Rumour| !self.stays(&rumour.roster);
        if cut_off
            && self.rumour.as_ref().is_some_and(believed)
            && let Some(rumour) = self.rumour.take()
        {
            return self.set_roster(now, rumour.roster, None);
        }
        let (Some(known), Some(rumour)) = (&self.roster, &mut self.rumour) else {
            return;
        };
        if rumour.ask > now {
            return;
        }
        rumour.ask = now + rumour.wait;
        rumour.wait = (rumour.wait * 2).min(ASK_ANOTHER_MAX);
        let can_say = |node: &&NodeId| self.connected.contains(node);
        let asked = known.nodes.values().filter(can_say).choose(&mut self.rng);
        if let Some(asked) = asked.copied() {
            self.send(asked, &Message::AskRoster);
        }
    }

    /// Sends the roster to a member that asks for it.
    pub(super) fn answer_roster(&mut self, to: NodeId) {
        if let Some(roster) = self.roster.clone().filter(Roster::is_formed) {
            self.send(to, &Message::Roster(Box::new(roster)));
        }
    }
}
