//! Limited members.
//!
//! A member may do everything unless a record limits it. All nodes know these records, like those
//! of [tokens](crate::policy::tokens). The other members enforce the limits, whatever program the
//! limited member runs. They merge no change that it may not write, and send it no data that it may
//! not read. It holds no replicas. The others also ignore its statements about existing data,
//! deletions, and the rights of members. Only a gateway may report which of its writes it has
//! handed off.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::BASE32_NOPAD;
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};

use crate::key::{Key, Prefix};
use crate::message::history::HistoryOf;
use crate::message::policy::Policy;
use crate::policy::namespaces::Namespaces;
use crate::policy::removed_members::RemovedMembers;
use crate::policy::revoked_issuers::RevokedIssuers;
use crate::policy::tenure::{Enrolment, Tenure};
use crate::policy::tokens::{Grant, Right};
use crate::records;

/// The limited members and their rights.
#[derive(Debug, Default)]
pub(crate) struct Rights {
    pub(super) limited: BTreeMap<NodeId, Vec<Grant>>,
    /// The number of changes of each member that this node has refused.
    pub(super) refused: BTreeMap<NodeId, u64>,
    pub(super) doors: RevokedIssuers,
    pub(super) shut_out: RemovedMembers,
    /// The members with the field [`Policy::VOUCHED`].
    pub(super) vouched: BTreeSet<NodeId>,
    pub(super) enrolments: BTreeMap<NodeId, Enrolment>,
    /// The ids with the field [`Policy::MESH_KEY`], and its values.
    pub(super) mesh_keys: BTreeMap<NodeId, Option<u64>>,
    /// The enrolments that the node has not asked for yet, as members with their issuers.
    pub(super) new_enrolments: BTreeMap<NodeId, NodeId>,
    /// Whether the rights have changed since the node last asked for them.
    pub(super) are_new: bool,
    /// See [`Policies::access_revision`](crate::policy::Policies::access_revision).
    pub(super) revision: u64,
}

/// The prefix of the records' names.
pub(super) const MEMBER_RECORD: &str = "meshwork.m.";

impl Policy {
    /// The rights of a member. The value is empty if it may do everything.
    pub(super) const GRANTS: u16 = 5;

    /// The record belongs to a mesh key. The value is the time of its confirmation: milliseconds in
    /// eight bytes, big-endian. It is empty until then.
    pub(super) const MESH_KEY: u16 = 19;

    /// The rights of a member, or `None` if it may do everything. Rights in the format of a later
    /// release allow nothing on this node.
    fn grants(&self) -> Option<Vec<Grant>> {
        let said = self.said(Self::GRANTS).filter(|said| !said.is_empty())?;
        Some(records::decode(said).unwrap_or_default())
    }
}

pub(super) fn record_of(node: &NodeId) -> String {
    let id = BASE32_NOPAD.encode(node.as_bytes());
    format!("{MEMBER_RECORD}{}", id.to_lowercase())
}

/// Whether a record with this name belongs to a member.
pub(super) fn is_of_member(record: &str) -> bool {
    record.starts_with(MEMBER_RECORD)
}

pub(super) fn node_of(record: &str) -> Option<NodeId> {
    let id = record.strip_prefix(MEMBER_RECORD)?.to_uppercase();
    let id = BASE32_NOPAD.decode(id.as_bytes()).ok()?;
    Some(NodeId::from_bytes(id.try_into().ok()?))
}

/// Describes grants in words.
fn in_words(grants: &[Grant]) -> String {
    let words: Vec<String> = grants.iter().map(Grant::to_string).collect();
    match words.is_empty() {
        true => "do nothing".to_owned(),
        false => words.join(", "),
    }
}

impl Rights {
    pub(super) fn of_records(namespaces: &Namespaces) -> Self {
        let mut rights = Self::default();
        for (name, policy) in namespaces.named("") {
            rights.learn(name, policy);
        }
        rights
    }

    /// Reads a record of any kind. Returns the member to which it belongs, if the rights of this
    /// member have changed.
    pub(super) fn learn(&mut self, name: &str, policy: &Policy) -> Option<NodeId> {
        self.are_new |= self.shut_out.learn_list(name, policy);
        let node = node_of(name)?;
        if let Some(enrolment) = policy.enrolment() {
            self.enrolments.insert(node, enrolment);
            if enrolment.tenure != Tenure::Ended {
                self.new_enrolments.insert(node, enrolment.issuer);
            }
        }
        if let Some(said) = policy.said(Policy::MESH_KEY) {
            let confirmed_ms = said.first_chunk().copied().map(u64::from_be_bytes);
            self.mesh_keys.insert(node, confirmed_ms);
        }
        self.are_new |= policy.said(Policy::VOUCHED).is_some() && self.vouched.insert(node);
        self.are_new |= self.doors.learn(node, policy);
        self.are_new |= self.shut_out.learn(node, policy);
        self.are_new |= policy.said(Policy::ROLE).is_some() || policy.said(Policy::TIER).is_some();
        let grants = policy.grants();
        if self.limited.get(&node) == grants.as_ref() {
            return None;
        }
        match grants {
            Some(grants) => drop(self.limited.insert(node, grants)),
            None => drop(self.limited.remove(&node)),
        }
        self.are_new = true;
        self.revision += 1;
        Some(node)
    }

    /// Handles the deletion of the record of a member.
    pub(super) fn forget(&mut self, node: &NodeId) {
        self.limited.remove(node);
        self.refused.remove(node);
        self.doors.0.remove(node);
        self.shut_out.recorded.remove(node);
        self.vouched.remove(node);
        self.mesh_keys.remove(node);
        self.enrolments.remove(node);
        self.new_enrolments.remove(node);
        self.are_new = true;
    }

    /// Handles a new or revoked token. Open streams check their tokens again.
    pub(super) fn note_token(&mut self) {
        if !planted(Bug::StreamOutlivesToken) {
            self.revision += 1;
        }
    }

    pub(crate) fn are_limited(&self, node: &NodeId) -> bool {
        self.limited.contains_key(node)
    }

    /// Whether a member has a right to a key.
    pub(crate) fn allow(&self, node: &NodeId, right: Right, key: &Key) -> bool {
        let grants = self.limited.get(node);
        grants.is_none_or(|grants| grants.iter().any(|grant| grant.allows_key(right, key)))
    }

    /// Whether a member has a right to all keys under a prefix. `None` stands for all keys.
    pub(crate) fn allow_all(&self, node: &NodeId, right: Right, keys: Option<&Prefix>) -> bool {
        let grants = self.limited.get(node);
        grants.is_none_or(|grants| grants.iter().any(|grant| grant.allows(right, keys)))
    }

    /// Like [`allow`](Self::allow). The error describes the rights of the member in words.
    pub(crate) fn check(&self, node: &NodeId, right: Right, key: &Key) -> Result<(), String> {
        let allowed = self.allow(node, right, key).then_some(());
        allowed.ok_or_else(|| self.in_words(node))
    }

    /// Like [`allow_all`](Self::allow_all). The error describes the rights of the member in words.
    pub(crate) fn check_all(
        &self,
        node: &NodeId,
        right: Right,
        keys: Option<&Prefix>,
    ) -> Result<(), String> {
        let allowed = self.allow_all(node, right, keys).then_some(());
        allowed.ok_or_else(|| self.in_words(node))
    }

    /// Checks that a member is an administrator. The error describes its rights in words.
    pub(crate) fn check_unlimited(&self, node: &NodeId) -> Result<(), String> {
        self.limited
            .get(node)
            .map_or(Ok(()), |it| Err(in_words(it)))
    }

    /// Describes the rights of a limited member in words.
    pub(crate) fn in_words(&self, node: &NodeId) -> String {
        self.limited
            .get(node)
            .map_or_else(String::new, |grants| in_words(grants))
    }

    /// Counts a refused change of a member.
    pub(crate) fn note_refused(&mut self, node: NodeId) {
        *self.refused.entry(node).or_default() += 1;
    }
}

impl HistoryOf {
    /// The right that the query requires.
    pub(super) const fn right(&self) -> Right {
        match self {
            Self::Purge { .. } => Right::Write,
            Self::Key { .. } | Self::Version { .. } | Self::Deleted { .. } => Right::Read,
        }
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Hlc;

    use super::*;

    #[test]
    fn a_record_names_its_member_and_may_be_taken_back() {
        let node = NodeId::from_bytes([0xab; 32]);
        let name = record_of(&node);
        assert!(Key::new(&name, b"*").is_ok());
        assert_eq!(node_of(&name), Some(node));
        assert_eq!(node_of("notes"), None);
        let notes = Prefix::parse("notes/").unwrap();
        let grants = vec![Grant {
            right: Right::Write,
            within: Some(notes),
        }];
        let limited =
            Policy::default().with(Policy::GRANTS, Hlc::default(), records::encode(&grants));
        let mut rights = Rights::default();
        assert_eq!(rights.learn(&name, &limited), Some(node));
        assert_eq!(rights.learn(&name, &limited), None, "it is no news");
        let (note, bank) = (
            Key::parse("notes/a").unwrap(),
            Key::parse("bank/a").unwrap(),
        );
        assert!(
            rights.allow(&node, Right::Read, &note) && !rights.allow(&node, Right::Read, &bank)
        );
        assert!(!rights.allow_all(&node, Right::Read, None));
        assert_eq!(rights.in_words(&node), "write notes/");
        let strange = limited.with(Policy::GRANTS, Hlc::default(), vec![9, 9, 9]);
        rights.learn(&name, &strange);
        assert!(
            !rights.allow(&node, Right::Read, &note),
            "a later release's words allow nothing"
        );
        rights.learn(
            &name,
            &strange.with(Policy::GRANTS, Hlc::default(), Vec::new()),
        );
        assert!(rights.allow(&node, Right::Write, &bank) && !rights.are_limited(&node));
    }
}
