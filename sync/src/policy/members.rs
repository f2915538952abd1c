//! The administration of members: limits, removal, and the right to admit others.

use std::collections::BTreeSet;

use meshwork_crdt::Hlc;
use meshwork_membership::NodeId;

use crate::key::Prefix;
use crate::message::admitted::{LET_IN_MAX, short, write};
use crate::message::history::HistoryOf;
use crate::message::policy::{Policy, is_own};
use crate::message::{Message, RejectMessage};
use crate::policy::rights::record_of;
use crate::policy::tokens::{Grant, Right, WildcardGrant, are_sound};
use crate::policy::{Administration, Policies};
use crate::records;
use crate::request::StoreFailure;

/// The reason why the rights of a member were not changed.
///
/// The caller is at fault, or there are too many records.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LimitMember {
    /// A node cannot limit itself. Otherwise there might be no member left that could lift the
    /// limits.
    #[error("a node cannot limit itself: run this on another member")]
    Itself,
    /// This node is itself a limited member.
    #[error("this node is limited itself: it may only {may}. Run this on another member")]
    NotAllowed {
        /// The rights of this node.
        may: String,
    },
    /// There are too many grants, or they are too long.
    #[error(
        "a member can have at most {} prefixes, of {} bytes in total",
        crate::policy::tokens::TokenRecord::GRANTS_MAX,
        crate::policy::tokens::PREFIX_BYTES_MAX
    )]
    TooLong,
    /// The maximum number of records is reached.
    #[error(
        "too many machines have a record: remove unused members, or wait a day for the records of departed ones to expire"
    )]
    Full,
    /// The disk accepts no writes. Nothing has changed.
    #[error(transparent)]
    Store(#[from] StoreFailure),
    /// A prefix has a `*`.
    #[error(transparent)]
    Wildcard(#[from] WildcardGrant),
}

impl Policies {
    /// Whether a member may send this query. The right to read a key includes its history.
    pub(crate) fn may_ask_history(&self, node: &NodeId, of: &HistoryOf) -> bool {
        match of {
            HistoryOf::Key { key, .. }
            | HistoryOf::Version { key, .. }
            | HistoryOf::Purge { key } => self.rights.allow(node, of.right(), key),
            HistoryOf::Deleted { prefix, .. } => {
                self.rights.allow_all(node, of.right(), Some(prefix))
            }
        }
    }

    /// The rights of a member.
    ///
    /// `None` if it may do everything.
    #[must_use]
    pub fn grants_of(&self, node: &NodeId) -> Option<&[Grant]> {
        self.rights.limited.get(node).map(Vec::as_slice)
    }

    /// The parts of a prefix to which a member has a right.
    #[must_use]
    pub fn granted_within(&self, node: &NodeId, right: Right, keys: &Prefix) -> Vec<Prefix> {
        let all = [keys.clone()];
        let grants = self.grants_of(node).into_iter().flatten();
        let parts = grants.filter_map(|it| it.within.as_ref()?.overlap(keys));
        let allowed = parts
            .chain(all)
            .filter(|it| self.rights.allow_all(node, right, Some(it)));
        allowed.collect()
    }

    /// Describes the rights of a member in words.
    ///
    /// The text is empty if it may do everything.
    #[must_use]
    pub fn may_in_words(&self, node: &NodeId) -> String {
        self.rights.in_words(node)
    }

    /// The number of changes of a limited member that this node has refused since its start.
    #[must_use]
    pub fn refused_of(&self, node: &NodeId) -> u64 {
        self.rights.refused.get(node).copied().unwrap_or_default()
    }

    /// A number that grows with every change of a token, a member's rights or an erasure.
    ///
    /// It tells open streams when to check their own rights again.
    #[must_use]
    pub const fn access_revision(&self) -> u64 {
        self.rights.revision
    }

    /// Whether to process a message from a member, according to the kind of the message. `false`
    /// means that the message is ignored.
    ///
    /// # Errors
    /// [`RejectMessage::NotAllowed`] if the member asks for data that it may not read, or publishes
    /// a message that it may not write.
    pub(crate) fn heeds(&self, from: &NodeId, message: &Message) -> Result<bool, RejectMessage> {
        if !self.rights.are_limited(from) {
            return Ok(true);
        }
        let reads = |keys: Option<&Prefix>| self.rights.allow_all(from, Right::Read, keys);
        let may = match message {
            // The items in these messages are checked one by one, or the messages can do no harm.
            Message::Push { .. }
            | Message::Abridged(_)
            | Message::AskOriginal { .. }
            | Message::PushAck { .. }
            | Message::AskNeighbors
            | Message::Mirror(_)
            | Message::Witness(_)
            | Message::Testimony(_)
            | Message::AskTestimony
            | Message::Forward { .. }
            | Message::Reconcile { .. }
            | Message::Held { .. }
            | Message::Changed { .. }
            | Message::Expired { .. }
            | Message::DisplacementKnown
            | Message::Subscribe { .. }
            | Message::Subscribed { .. }
            | Message::SubscriptionLost
            | Message::SameNamespaces { .. }
            | Message::Namespaces { .. } => true,
            Message::Get { key, .. } => self.rights.allow(from, Right::Read, key),
            Message::Published(published) => {
                self.rights.allow(from, Right::Write, &published.topic)
            }
            Message::List(question) => reads(question.prefix.as_ref()),
            Message::AskHistory(question) => self.may_ask_history(from, &question.of),
            Message::AskExport { .. } => false,
            Message::Survey(question) => reads(Some(&Prefix::whole(&question.namespace))),
            // Statements of a limited member about its copies are ignored. They are not an error,
            // because an unmodified program sends them, too.
            Message::Got { .. }
            | Message::Names(_)
            | Message::Surveyed(_)
            | Message::Neighbors(_)
            | Message::Forwarded { .. }
            | Message::NotForwarded { .. }
            | Message::Forgotten { .. }
            | Message::Outdated { .. }
            | Message::AllKnowDeleted(_)
            | Message::History(_)
            | Message::DeletedKeys { .. }
            | Message::Exported { .. }
            | Message::Audit(_)
            | Message::Usage(_)
            | Message::Displaced { .. } => return Ok(false),
        };
        may.then_some(true).ok_or(RejectMessage::NotAllowed)
    }

    /// Returns the part of a record that a member may change.
    ///
    /// A limited member may only mark a namespace in which it writes documents of `automerge-repo`,
    /// as the client of a token does. The mark has the earliest time, so it replaces no other value.
    pub(super) fn accepted_from(
        &self,
        from: &NodeId,
        name: &str,
        policy: Policy,
    ) -> Option<Policy> {
        if !self.rights.are_limited(from) {
            return Some(policy);
        }
        let written = || self.granted_within(from, Right::Write, &Prefix::whole(name));
        (policy.recalls_deleted() && !is_own(name) && !written().is_empty())
            .then(|| Policy::saying(Policy::RECALLS, Hlc::default(), Vec::new()))
    }
}

impl Policies {
    /// When a member lost the right to admit others, in milliseconds since 1970.
    ///
    /// `None` if it still has this right.
    #[must_use]
    pub fn door_closed_ms(&self, node: &NodeId) -> Option<u64> {
        let door = self.rights.doors.0.get(node);
        door.map(|door| door.since.wall_ms())
    }

    /// The members that may no longer admit others.
    pub fn closed_doors(&self) -> impl Iterator<Item = NodeId> {
        self.rights.doors.0.keys().copied()
    }

    /// Whether a certificate from `issuer` for `subject` counts.
    ///
    /// It does if `issuer` may admit others, or had admitted `subject` before it lost this right.
    #[must_use]
    pub fn has_let_in(&self, issuer: &NodeId, subject: &NodeId) -> bool {
        let door = self.rights.doors.0.get(issuer);
        let is_listed = door.is_none_or(|door| door.let_in.contains(&short(subject)));
        (is_listed || self.rights.vouched.contains(subject))
            && !self.rights.shut_out.is_revoked(issuer)
    }
}

impl Policies {
    /// The removed members, except those that have moved to the revocation lists.
    ///
    /// They include this node if it was removed.
    pub fn shut_out_members(&self) -> impl Iterator<Item = NodeId> {
        self.rights.shut_out.recorded.iter().copied()
    }

    /// Whether a member was removed.
    #[must_use]
    pub fn is_shut_out(&self, node: &NodeId) -> bool {
        self.rights.shut_out.contain(node)
    }

    /// The beginnings of the ids that a leaf needs to check certificates: those of the removed
    /// members, of the keys that may no longer admit others, and of the machines admitted in time.
    #[doc(hidden)]
    #[must_use]
    pub fn revocations(&self) -> [BTreeSet<[u8; 12]>; 3] {
        let rights = &self.rights;
        let removed = rights.shut_out.recorded.iter().map(short);
        let in_time = rights.doors.0.values().flat_map(|it| &it.let_in).copied();
        [
            removed.chain(rights.shut_out.revoked.clone()).collect(),
            rights.doors.0.keys().map(short).collect(),
            in_time.chain(rights.vouched.iter().map(short)).collect(),
        ]
    }

    /// The limited members.
    pub fn limited_members(&self) -> impl Iterator<Item = NodeId> {
        self.rights.limited.keys().copied()
    }
}

impl Administration<'_> {
    /// Whether the rights of any member have changed since the last call.
    ///
    /// The member may have gained or lost its place among the replicas.
    pub fn take_new_rights(&mut self) -> bool {
        core::mem::take(&mut self.policies.rights.are_new)
    }

    /// Removes a member on every node for good.
    ///
    /// Returns whether there was room for the record.
    pub fn shut_out(&mut self, node: NodeId) -> bool {
        let (name, has_room) = (
            record_of(&node),
            self.policies.make_room(&record_of(&node), None, self.io),
        );
        if has_room {
            let record = Policy::saying(Policy::SHUT_OUT, Hlc::default(), Vec::new());
            self.policies.say(name, record, self.io);
        }
        has_room
    }

    /// Ends a member's right to admit others, on every node.
    ///
    /// The members in `let_in`, which it has admitted so far, stay.
    pub fn close_door(&mut self, wall_ms: u64, node: NodeId, let_in: &BTreeSet<NodeId>) {
        let name = record_of(&node);
        if self.policies.door_closed_ms(&node).is_none()
            && self.policies.make_room(&name, None, self.io)
        {
            let listed = let_in.iter().map(short).collect();
            let now = self.io.stamp(wall_ms);
            let closed = self
                .policies
                .policy(&name)
                .with(Policy::LET_IN, now, write(&listed));
            self.policies.say(name, closed, self.io);
            self.vouch_singly(&node, let_in);
        }
    }

    /// Restores a member's right to admit others, on every node.
    pub fn open_door(&mut self, wall_ms: u64, node: NodeId) {
        if self.policies.door_closed_ms(&node).is_some() {
            let (name, now) = (record_of(&node), self.io.stamp(wall_ms));
            let open = self
                .policies
                .policy(&name)
                .with(Policy::LET_IN, now, Vec::new());
            self.policies.say(name, open, self.io);
        }
    }

    /// Records that `issuer` had admitted these members before it lost the right to admit others.
    pub fn vouch(&mut self, issuer: &NodeId, subjects: &BTreeSet<NodeId>) {
        let Some(door) = self.policies.rights.doors.0.get(issuer) else {
            return;
        };
        let room = LET_IN_MAX.saturating_sub(door.let_in.len());
        let let_in = subjects.iter().take(room).map(short).collect();
        let more = Policy::saying(Policy::LET_IN, door.since, write(&let_in));
        self.policies.say(record_of(issuer), more, self.io);
        self.vouch_singly(issuer, subjects);
    }

    /// Marks the records of the subjects for which the list of `issuer` had no room.
    fn vouch_singly(&mut self, issuer: &NodeId, subjects: &BTreeSet<NodeId>) {
        for subject in subjects {
            let name = record_of(subject);
            if !self.policies.has_let_in(issuer, subject)
                && self.policies.make_room(&name, None, self.io)
            {
                let vouched = Policy::saying(Policy::VOUCHED, Hlc::default(), Vec::new());
                self.policies.say(name, vouched, self.io);
            }
        }
    }

    /// Restricts a member to these grants on every node.
    ///
    /// `None` lifts the restriction. Earlier writes of the member remain.
    ///
    /// # Errors
    /// [`LimitMember`] if the rights were not changed.
    pub fn limit_member(
        &mut self,
        wall_ms: u64,
        node: NodeId,
        grants: Option<&[Grant]>,
    ) -> Result<(), LimitMember> {
        if node == self.io.me {
            return Err(LimitMember::Itself);
        }
        let allowed = self.policies.rights.check_unlimited(&self.io.me);
        allowed.map_err(|may| LimitMember::NotAllowed { may })?;
        if !grants.is_none_or(are_sound) {
            return Err(LimitMember::TooLong);
        }
        let name = record_of(&node);
        let known = self.policies.policy(&name);
        if known == Policy::default() && grants.is_none() {
            return Ok(());
        }
        if known == Policy::default() && !self.policies.has_room_to_enrol() {
            return Err(LimitMember::Full);
        }
        self.io.check_room(0)?;
        let now = self.io.stamp(wall_ms);
        let grants = grants.map(|grants| records::encode(&grants.to_vec()));
        self.policies.say(
            name,
            known.with(Policy::GRANTS, now, grants.unwrap_or_default()),
            self.io,
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{TestNode, WALL_MS, id};

    fn administer(here: &mut TestNode) -> Administration<'_> {
        Administration {
            policies: &mut here.node.policies,
            io: &mut here.node.io,
        }
    }

    #[test]
    fn only_the_grants_of_a_ticket_show_which_keys_a_member_never_wrote() {
        let mut here = TestNode::new(1, 1..=4);
        let written = |here: &TestNode| {
            ["a/x", "b/x"].map(|it| {
                here.node
                    .policies
                    .had_limited_writers(&crate::key::Key::parse(it).unwrap())
            })
        };
        assert_eq!(written(&here), [false, false]);
        let grants = [Grant {
            right: Right::Write,
            within: "a/".parse().ok(),
        }];
        administer(&mut here)
            .limit_member(WALL_MS, id(3), Some(&grants))
            .unwrap();
        administer(&mut here).enrol_limited(id(3), id(1));
        assert!(administer(&mut here).shut_out(id(3)));
        assert_eq!(written(&here), [true, false]);
        administer(&mut here)
            .limit_member(WALL_MS, id(3), Some(&[]))
            .unwrap();
        assert_eq!(written(&here), [true, true]);
    }

    #[test]
    fn all_nodes_learn_the_same_in_any_order_and_nothing_from_a_limited_member() {
        let [mut one, mut other] = [1, 2].map(|n| TestNode::new(n, 1..=4));
        one.connect(2);
        let reads = Grant {
            right: Right::Read,
            within: None,
        };
        let limited = administer(&mut one).limit_member(WALL_MS, id(3), Some(&[reads]));
        assert_eq!(limited, Ok(()));
        assert!(administer(&mut one).shut_out(id(4)));
        let told = one.sent_to(2);
        assert_eq!(told.len(), 2);
        for message in told.iter().rev().chain(&told) {
            let Message::Namespaces { records } = message.clone() else {
                panic!("{message:?}");
            };
            let io = &mut other.node.io;
            other.node.policies.receive_policies(id(1), records, io);
        }
        let policies = &mut other.node.policies;
        assert!(policies.is_shut_out(&id(4)) && policies.grants_of(&id(3)).is_some());
        let digest = policies.namespaces.digest();
        assert_eq!(digest, one.node.policies.namespaces.digest());
        let lifted = policies.policy(&record_of(&id(3)));
        let lifted = lifted.with(Policy::GRANTS, Hlc::new(u64::MAX >> 20, 0), Vec::new());
        let records = vec![(record_of(&id(3)), lifted)];
        policies.receive_policies(id(3), records, &mut other.node.io);
        assert_eq!(other.node.policies.namespaces.digest(), digest);
    }
}
