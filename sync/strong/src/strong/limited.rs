//! Frames from limited members.

use std::collections::BTreeSet;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::Grant;

use super::{RejectStrong, Strong};
use crate::guests::GuestQuestion;
use crate::message::{Ask, Message, Query, SleepMessage};

impl Strong {
    /// Handles a frame from a member that has only these grants.
    ///
    /// All messages except requests and calls to wake are ignored.
    ///
    /// # Errors
    /// The same as [`Strong::handle_frame`].
    pub fn handle_limited_frame(
        &mut self,
        now: Time,
        (from, grants): (NodeId, &[Grant]),
        frame: &[u8],
    ) -> Result<(), RejectStrong> {
        let mut taken = Ok(());
        for message in Message::decode(frame)? {
            let Message::Ask { id, ask } = message else {
                if let Message::Sleep(of, SleepMessage::Wake) = message {
                    self.hear_of_sleep(now, from, (of, SleepMessage::Wake));
                }
                continue;
            };
            if !ask.is_within(grants) {
                taken = Err(RejectStrong::NotAllowed);
                continue;
            }
            if matches!(ask, Ask::Read(Query::List { .. })) {
                self.guests.listers.insert(from, grants.to_vec());
            }
            // A limited member must not be able to end sessions of others.
            let ask = ask.without_progress();
            let (group, leader) = (self.participation.group(), &self.leader);
            let leads = || group.is_some_and(|group| leader.leads(group));
            match self.guests.question((from, id), ask, leads) {
                GuestQuestion::Ask(ask) => {
                    taken = taken.and(self.handle_message(now, from, Message::Ask { id, ask }));
                }
                GuestQuestion::Answered(reply) => self.send(from, &Message::Reply { id, reply }),
            }
        }
        self.touched = Some(now);
        taken
    }

    /// Sets the members with a partial list, which must not learn the names of all strong namespaces.
    pub fn set_partial(&mut self, partial: BTreeSet<NodeId>) {
        self.partial = partial;
    }

    /// Returns a roster without its namespaces, if it goes to a member with a partial list. The member
    /// finds its own strong namespaces among their settings.
    pub(super) fn redact(&self, to: NodeId, message: &Message) -> Option<Message> {
        let Message::Roster(roster) = message else {
            return None;
        };
        let mut roster = self.partial.contains(&to).then(|| roster.clone())?;
        roster.namespaces.clear();
        Some(Message::Roster(roster))
    }

    /// Handles new limits of members.
    ///
    /// Their waiting requests are checked again.
    pub fn handle_limits(&mut self, now: Time, limited: &BTreeSet<NodeId>) {
        self.leader.check_again(limited);
        self.touched = Some(now);
    }
}
