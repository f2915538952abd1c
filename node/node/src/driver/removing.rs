//! The removal of members.
//!
//! A dead member is removed at once. A live one is asked to hand over its data and to leave.

use std::time::Duration;

use meshwork_membership::{NodeId, RemoveMember, State, Time};
use meshwork_protocol::{Clock, Node, ShutOutMember};
use tokio::sync::oneshot;

use super::reply;

/// A member was not removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RemoveError {
    /// This node knows no present or former member with that id. Nothing changed.
    #[error("there is no such member")]
    Unknown,
    /// The member answers, or did until a moment ago. Stop it and try again, or ask it to leave.
    /// Nothing changed.
    #[error(
        "the member is still running. To save its data, run `meshwork leave` there. If you have just stopped it, wait until `meshwork members` shows it as down"
    )]
    Alive,
    /// The id is that of this node. Let the node leave instead.
    #[error("this is the node itself: to leave the mesh for good, run `meshwork leave`")]
    Myself,
    /// The member is alive and stays. It leaves only at the request of a member of its certificate
    /// chain. Run the removal there, or stop the member first.
    #[error(
        "while the member runs, it can be removed only by the member that admitted it, or by the founder of the mesh. Run this command there, or stop the member first"
    )]
    Stays,
    /// The member was asked to leave and is still handing over its data. It continues with that.
    /// Check again later, and then remove it.
    #[error("the member is still handing over its data")]
    Going,
    /// This node is a limited member, which cannot remove others. Run the removal on an
    /// administrator.
    #[error("this node is limited, and cannot remove members: run this on another member")]
    NotAllowed,
    /// The number of members with a record has reached its limit.
    #[error("there are already too many limited and removed members")]
    Full,
    /// No other member is known to have the content of some files. Nothing changed.
    #[error("the member has the only known copy of {files} files: start it, and let it leave")]
    LastCopies {
        /// The number of files and earlier versions.
        files: u64,
    },
    /// No up-to-date replica has reported where the files are. Nothing changed.
    #[error("the member may have the only copy of some files: start it, and let it leave")]
    UnknownCopies,
}

impl From<ShutOutMember> for RemoveError {
    fn from(error: ShutOutMember) -> Self {
        match error {
            ShutOutMember::Unknown => Self::Unknown,
            ShutOutMember::Myself => Self::Myself,
            ShutOutMember::NotAllowed => Self::NotAllowed,
            ShutOutMember::Full => Self::Full,
            _ => unreachable!("the layers have the same version"),
        }
    }
}

impl From<RemoveMember> for RemoveError {
    fn from(error: RemoveMember) -> Self {
        match error {
            RemoveMember::Alive => Self::Alive,
            RemoveMember::Myself => Self::Myself,
            // The remaining errors are about unknown members.
            RemoveMember::Unknown | _ => Self::Unknown,
        }
    }
}

/// A request to remove a member.
#[derive(Debug)]
pub struct Removal {
    pub(crate) id: NodeId,
    /// How long to wait until a live member has left, or `None` if it must not be asked to leave.
    pub(crate) patience: Option<Duration>,
    pub(crate) answer: oneshot::Sender<Result<(), RemoveError>>,
}

/// The members that were asked to leave, and the callers that wait for this.
#[derive(Debug, Default)]
pub(super) struct Removing(Vec<Dismissal>);

#[derive(Debug)]
struct Dismissal {
    id: NodeId,
    /// The incarnation of the member when it was first asked.
    incarnation: u64,
    roles: u32,
    deadline: Time,
    look_at: Time,
    answer: oneshot::Sender<Result<(), RemoveError>>,
}

impl Removing {
    /// Removes a member. If there is patience for it, a live member is asked to leave first.
    pub(super) fn begin(&mut self, node: &mut Node, clock: Clock, removal: Removal) {
        let Removal {
            id,
            patience,
            answer,
        } = removal;
        if node.is_limited() {
            return reply(answer, Err(RemoveError::NotAllowed));
        }
        match (node.remove_member(clock, id), patience) {
            (Err(RemoveMember::Alive), Some(patience)) => {
                let Some(member) = node.member(id) else {
                    return reply(answer, Err(RemoveError::Unknown));
                };
                self.0.push(Dismissal {
                    id,
                    incarnation: member.incarnation,
                    roles: member.meta.roles,
                    deadline: clock.now + patience,
                    look_at: clock.now + POLL,
                    answer,
                });
                node.ask_to_go(clock.now, id);
            }
            (result, _) => reply(answer, result.map_err(RemoveError::from)),
        }
    }

    /// Returns when to check again whether the members have left.
    pub(super) fn poll_timeout(&self) -> Option<Time> {
        self.0.iter().map(|asked| asked.look_at).min()
    }

    pub(super) fn handle_timeout(&mut self, node: &mut Node, clock: Clock) {
        for mut asked in std::mem::take(&mut self.0) {
            if clock.now < asked.look_at {
                self.0.push(asked);
                continue;
            }
            match asked.look(node, clock) {
                Some(result) => reply(asked.answer, result),
                None => {
                    // The first request may have been lost.
                    node.ask_to_go(clock.now, asked.id);
                    asked.look_at = clock.now + POLL;
                    self.0.push(asked);
                }
            }
        }
    }
}

impl Dismissal {
    /// Returns the result if it is known.
    fn look(&self, node: &mut Node, clock: Clock) -> Option<Result<(), RemoveError>> {
        match node.remove_member(clock, self.id) {
            Err(RemoveMember::Alive) => {}
            result => return Some(result.map_err(RemoveError::from)),
        }
        let member = node.member(self.id)?;
        debug_assert!(
            member.state != State::Left,
            "a member that has left is removed"
        );
        // A member that leaves first gives up its partitions. A member that stays refutes each
        // request.
        let refuted = member.incarnation >= self.incarnation.saturating_add(REFUTATIONS);
        if refuted && member.meta.roles == self.roles && self.roles != 0 {
            return Some(Err(RemoveError::Stays));
        }
        (clock.now >= self.deadline).then_some(Err(RemoveError::Going))
    }
}

/// How often a member is asked.
const POLL: Duration = Duration::from_millis(500);
/// The number of refutations after which it is certain that a member stays.
const REFUTATIONS: u64 = 3;
