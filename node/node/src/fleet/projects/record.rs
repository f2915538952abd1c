//! The record of a project: its invitations, and the users that have accepted them.
//!
//! The record is an add-wins set of facts. An invitation is added once, and all other facts about it
//! count only while it exists. Its removal therefore wins over a concurrent acceptance or promotion,
//! without a clock or a lasting tombstone.

use std::collections::BTreeMap;

use meshwork_crdt::{CausalContext, Object, Op};
use meshwork_leaf_core::{decode, encode, printable};
use meshwork_sync::Right;
use serde::{Deserialize, Serialize};

/// An element of the set is the id of an invitation with one of these. The order is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum InvitationFact {
    Issued {
        expires_ms: u64,
    },
    MayWrite,
    Accepted {
        user: String,
        name: String,
    },
    /// The time of an acceptance. Release 0.2.0 neither writes nor reads it.
    Joined {
        at_ms: u64,
    },
}

/// The time in which an invitation can be accepted.
pub(super) const VALID_MS: u64 = 7 * 24 * 3_600_000;

/// An invitation, open or accepted.
#[derive(Clone, Debug)]
pub struct ProjectInvitation {
    /// The hash of its secret.
    pub id: String,
    facts: Vec<InvitationFact>,
}

#[derive(Debug)]
pub(super) struct ProjectRecord {
    /// Includes the remains of removed invitations.
    pub(super) invitations: Vec<ProjectInvitation>,
    pub(super) version: CausalContext,
}

impl InvitationFact {
    pub(super) fn about(&self, id: &str) -> Vec<u8> {
        encode(&(id, self))
    }
}

impl ProjectInvitation {
    /// Returns the deadline for its acceptance, or `None` if it was removed.
    pub fn expires_ms(&self) -> Option<u64> {
        self.facts.iter().find_map(|fact| match fact {
            InvitationFact::Issued { expires_ms } => Some(*expires_ms),
            InvitationFact::MayWrite
            | InvitationFact::Accepted { .. }
            | InvitationFact::Joined { .. } => None,
        })
    }

    pub fn right(&self) -> Right {
        match self.facts.contains(&InvitationFact::MayWrite) {
            true => Right::Write,
            false => Right::Read,
        }
    }

    /// Returns the id and name of its user. Concurrent acceptances at several nodes all count.
    pub fn members(&self) -> impl Iterator<Item = (&str, &str)> {
        let facts = self.facts.iter().filter(|_| self.expires_ms().is_some());
        facts.filter_map(|fact| match fact {
            InvitationFact::Accepted { user, name } => Some((user.as_str(), name.as_str())),
            InvitationFact::Issued { .. }
            | InvitationFact::MayWrite
            | InvitationFact::Joined { .. } => None,
        })
    }

    /// Returns the time of the acceptance, or of the invitation if 0.2.0 has accepted it.
    fn joined_ms(&self) -> Option<u64> {
        let times = self.facts.iter().filter_map(|fact| match fact {
            InvitationFact::Joined { at_ms } => Some(*at_ms),
            InvitationFact::Issued { .. }
            | InvitationFact::MayWrite
            | InvitationFact::Accepted { .. } => None,
        });
        times
            .max()
            .or(self.expires_ms().map(|it| it.saturating_sub(VALID_MS)))
    }

    pub fn is_accepted(&self) -> bool {
        self.members().next().is_some()
    }

    pub(super) fn is_open(&self, wall_ms: u64) -> bool {
        !self.is_accepted() && self.expires_ms().is_some_and(|it| wall_ms < it)
    }

    pub(super) fn admits(&self, user: &str) -> bool {
        self.members().any(|(id, _)| id == user)
    }

    pub(super) fn removal(&self) -> impl Iterator<Item = Op> {
        self.facts.iter().map(|it| Op::Remove(it.about(&self.id)))
    }
}

impl ProjectRecord {
    pub(super) fn of(object: &Object) -> Self {
        let mut by_id = BTreeMap::<String, Vec<InvitationFact>>::new();
        let elements = object.as_set().into_iter().flat_map(|it| it.iter());
        for (id, fact) in elements.filter_map(|it| decode(it)) {
            by_id.entry(id).or_default().push(fact);
        }
        let invitations = by_id
            .into_iter()
            .map(|(id, facts)| ProjectInvitation { id, facts });
        Self {
            invitations: invitations.collect(),
            version: object.version().clone(),
        }
    }

    pub(super) fn accepted_by(&self, user: &str) -> impl Iterator<Item = &ProjectInvitation> {
        self.invitations.iter().filter(move |it| it.admits(user))
    }

    pub(super) fn joined_ms(&self, user: &str) -> Option<u64> {
        self.accepted_by(user)
            .filter_map(ProjectInvitation::joined_ms)
            .min()
    }

    /// Returns the operations that make a user a writer. A user that is no member gets an accepted
    /// invitation with the id `unused`.
    pub(super) fn promotion(&self, user: &str, unused: &str, at_ms: u64) -> Vec<Op> {
        let accepted = self.accepted_by(user);
        let promoted = accepted.map(|it| Op::Insert(InvitationFact::MayWrite.about(&it.id)));
        let promoted = Vec::from_iter(promoted);
        if !promoted.is_empty() {
            return promoted;
        }

        let facts = [
            InvitationFact::Issued { expires_ms: at_ms },
            InvitationFact::MayWrite,
            InvitationFact::Accepted {
                user: user.into(),
                name: printable(user),
            },
            InvitationFact::Joined { at_ms },
        ];
        facts.map(|it| Op::Insert(it.about(unused))).into()
    }

    pub(super) fn right_of(&self, user: &str) -> Option<Right> {
        self.accepted_by(user).map(ProjectInvitation::right).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_format_of_facts_never_changes() {
        let (user, name) = ("u".into(), "n".into());
        assert_eq!(
            InvitationFact::Issued { expires_ms: 7 }.about("i"),
            b"\x01i\0\x07"
        );
        assert_eq!(
            InvitationFact::Joined { at_ms: 7 }.about("i"),
            b"\x01i\x03\x07"
        );
        assert_eq!(InvitationFact::MayWrite.about("i"), b"\x01i\x01");
        assert_eq!(
            InvitationFact::Accepted { user, name }.about("i"),
            b"\x01i\x02\x01u\x01n"
        );
    }
}
