//! Messages from other members.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use meshwork_membership::{NodeId, Time};

use super::participation::{AfterStop, Participation};
use super::{Ability, Strong};
use crate::group::Group;
use crate::message::{DecodeStrong, Message, Reply};
use crate::records::GroupId;
use crate::wire::{RaftMessage, RejectRaft};

/// A frame about the strong group was refused.
///
/// This is an error of the peer, and nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RejectStrong {
    /// The frame is malformed.
    #[error(transparent)]
    Decode(#[from] DecodeStrong),
    /// The message belongs to another group, or to one that this node does not know.
    #[error("the message belongs to another strong group")]
    Group,
    /// Only the mesh's founder may send this message.
    #[error("only the founder of the mesh can allow a node to form the strong group")]
    Founder,
    /// The sender is a limited member without the required rights.
    #[error("the rights of the member do not allow this message")]
    NotAllowed,
    /// The message would make the `raft` crate panic.
    #[error(transparent)]
    Raft(#[from] RejectRaft),
}

impl Strong {
    /// Handles a frame from a member.
    ///
    /// # Errors
    /// The first [`RejectStrong`]. The refused message has changed nothing; the other messages of
    /// the frame take effect.
    pub fn handle_frame(
        &mut self,
        now: Time,
        from: NodeId,
        frame: &[u8],
    ) -> Result<(), RejectStrong> {
        self.guests.listers.remove(&from);
        let mut taken = Ok(());
        for message in Message::decode(frame)? {
            taken = taken.and(self.handle_message(now, from, message));
        }
        self.touched = Some(now);
        taken
    }

    pub(super) fn handle_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: Message,
    ) -> Result<(), RejectStrong> {
        match message {
            Message::Raft(of, message) => self.hear_raft(now, from, of, *message)?,
            Message::Sealed(of, mut message, seal) => {
                message.seal = Some(seal);
                self.hear_raft(now, from, of, *message)?;
            }
            Message::Testimony(of, testimony) => self.hear_testimony(now, from, of, &testimony),
            Message::Forked(fork) => self.hear_fork(now, *fork),
            Message::Fetch {
                group: of,
                to,
                snapshot,
                part,
            } => {
                let group = self.group_of(of)?;
                if group.log().config().nodes.get(&to) != Some(&from) {
                    return Err(RejectRaft::Stranger.into());
                }
                if let Some(bytes) = group.part(now, to, snapshot, part) {
                    self.send(
                        from,
                        &Message::Part {
                            group: of,
                            snapshot,
                            part,
                            bytes,
                        },
                    );
                }
            }
            Message::Part {
                group: of,
                snapshot,
                part,
                bytes,
            } => {
                let group = self.group_of(of)?;
                group.handle_part(now, from, snapshot, part, &bytes);
            }
            Message::Roster(roster) => self.hear_roster(now, from, *roster),
            Message::MayForm => self.asked_to_form(now, from),
            Message::Form if from != self.setup.founder => return Err(RejectStrong::Founder),
            // A late permit must not compete with a candidate to which this node has consented.
            Message::Form if self.founding.is_election() => {}
            Message::Form => self.form(now),
            Message::ProposeToForm(voters) => self.hear_proposal(from, voters),
            Message::ConsentToForm(voters) => self.hear_consent(now, from, &voters),
            Message::Ask { id, .. } if self.was_refused(from, id) => {
                self.reply(from, id, Reply::NotLeader(None));
            }
            Message::Ask { id, ask } => self.ask_here(now, (from, id), ask),
            Message::Reply { id, reply } => self.client.handle_reply(now, from, id, reply),
            Message::Count { id, namespace } => self.count(now, from, id, &namespace),
            Message::Counted { id, keys } => self.counted(now, from, id, keys),
            Message::AskRoster => self.answer_roster(from),
            Message::Sleep(of, message) => self.hear_of_sleep(now, from, (of, message)),
        }
        Ok(())
    }

    fn hear_raft(
        &mut self,
        now: Time,
        from: NodeId,
        of: GroupId,
        message: RaftMessage,
    ) -> Result<(), RejectStrong> {
        if self.fork().is_some_and(|fork| fork.group == of) {
            self.report_fork(from);
            return Ok(());
        }
        let introduced = self.introduce(now, of, &message, from);
        introduced.inspect_err(|_| self.correct(of, from))?;
        let taken = self.guarded(|group| group.handle_message(now, from, message));
        Ok(taken.ok_or(RejectStrong::Group)??)
    }

    /// Calls the group, and ends this voter if the call panics.
    ///
    /// The `raft` crate panics when its protocol is violated. Because messages are checked first,
    /// only a voter that lies can cause this. The rest of the node continues.
    pub(super) fn guarded<T>(&mut self, call: impl FnOnce(&mut Group) -> T) -> Option<T> {
        let group = self.participation.group_mut()?;
        let called = catch_unwind(AssertUnwindSafe(|| call(group)));
        if called.is_err() {
            let reason = "another voter has violated the protocol".into();
            self.stop(reason, AfterStop::Restart);
        }
        called.ok()
    }

    fn group_of(&mut self, id: GroupId) -> Result<&mut Group, RejectStrong> {
        let group = self.participation.group_mut();
        let group = group.filter(|group| group.log().head.group == id);
        group.ok_or(RejectStrong::Group)
    }

    /// Accepts Raft messages only from members of the group, according to this voter's
    /// configuration or to the roster.
    fn introduce(
        &mut self,
        now: Time,
        of: GroupId,
        message: &RaftMessage,
        from: NodeId,
    ) -> Result<(), RejectStrong> {
        let able = self.setup.ability == Ability::Votes && message.to == self.voter();
        let listed = self.roster.as_ref().filter(|roster| roster.group == of);
        let listed = listed.is_some_and(|roster| roster.nodes.get(&message.from) == Some(&from));
        match &self.participation {
            Participation::Active(group) if group.log().head.group != of => {
                return Err(RejectStrong::Group);
            }
            Participation::Active(group) => {
                let known = group.log().config().nodes.get(&message.from) == Some(&from);
                if !known && !listed {
                    return Err(RejectRaft::Stranger.into());
                }
            }
            // The group has added this node as a new member.
            Participation::None | Participation::SetAside(_) if listed && able => {
                if self.participation.set_aside().is_some() && self.make_room(of).is_err() {
                    return Err(RejectStrong::Group);
                }
                let who = self.who(of);
                self.take_part(Group::follow(Arc::clone(&self.store), who, now));
            }
            Participation::None
            | Participation::SetAside(_)
            | Participation::Leaving
            | Participation::Stopped { .. } => return Err(RejectStrong::Group),
        }
        Ok(())
    }
}
