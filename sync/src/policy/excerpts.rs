//! Excerpts of the records, for members with a partial list.
//!
//! Such a member cannot compare digests with others, because it has fewer records. It sends a hash of
//! each record to an administrator instead, which answers with the [visible](super::visibility)
//! records that differ, and names those that the member must drop.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_membership::NodeId;
use serde::{Deserialize, Serialize};

use crate::io::tasks::Task;
use crate::message::policy::{Policy, is_sound};
use crate::policy::rights::{is_of_member, node_of, record_of};
use crate::policy::tokens::is_token;
use crate::policy::visibility::{Viewer, Visibility, revocation_of};
use crate::policy::{Administration, Policies};
use crate::records;

/// The hash of each record that a member has, under the hash of its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordHashes(BTreeMap<u64, u64>);

/// The hashes of the names of some records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordNames(BTreeSet<u64>);

/// The changes that bring the records of a member up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordExcerpt {
    /// The records to drop before the others are merged.
    dropped: RecordNames,
    records: Vec<(String, Policy)>,
    /// Whether further records did not fit.
    pub is_cut: bool,
}

/// The size from which an excerpt takes no further record.
const EXCERPT_BYTES: usize = 256 << 10;

impl RecordHashes {
    /// Hashes all records of this node.
    #[must_use]
    pub fn of(policies: &Policies) -> Self {
        let all = policies.namespaces.records.iter();
        let hashes = all.map(|(name, it)| (hash(name.as_bytes()), hash(&records::encode(it))));
        Self(hashes.collect())
    }
}

impl RecordExcerpt {
    /// Returns the changes for a member that has the `known` records and lists the `listed` members,
    /// and the names of all records that it then has.
    #[must_use]
    pub fn new(
        policies: &Policies,
        member: NodeId,
        listed: &BTreeSet<NodeId>,
        known: &RecordHashes,
    ) -> (Self, RecordNames) {
        let viewer = Viewer::new(policies, member);
        let mut excerpt = Self::default();
        let mut shown = BTreeSet::new();
        let mut bytes = 0;

        for (name, record) in &policies.namespaces.records {
            let visibility = match node_of(name) {
                Some(node) if listed.contains(&node) => Visibility::Whole,
                Some(node) => viewer.member_visibility(&node, record),
                None => viewer.visibility(name, record),
            };
            let name_hash = || hash(name.as_bytes());
            let record = match visibility {
                Visibility::Whole => record.clone(),
                Visibility::IfKnown if known.0.contains_key(&name_hash()) => record.clone(),
                Visibility::Revocation => revocation_of(record),
                Visibility::IfKnown | Visibility::Hidden => continue,
            };
            shown.insert(name_hash());

            let encoded = records::encode(&record);
            if known.0.get(&name_hash()) == Some(&hash(&encoded)) {
                continue;
            }
            excerpt.is_cut |= bytes >= EXCERPT_BYTES;
            if excerpt.is_cut {
                continue;
            }

            // A merge would keep the grants that the member had before.
            if visibility == Visibility::Revocation {
                excerpt.dropped.0.insert(name_hash());
            }
            bytes += name.len() + encoded.len();
            excerpt.add(name, record);
        }

        let hidden = known.0.keys().filter(|name| !shown.contains(name));
        excerpt.dropped.0.extend(hidden);
        (excerpt, RecordNames(shown))
    }

    /// Returns the records of some members.
    #[must_use]
    pub fn of_members(policies: &Policies, members: &BTreeSet<NodeId>) -> Self {
        let mut excerpt = Self::default();
        for name in members.iter().map(record_of) {
            if let Some(record) = policies.namespaces.records.get(&name) {
                excerpt.add(&name, record.clone());
            }
        }
        excerpt
    }

    fn add(&mut self, name: &str, record: Policy) {
        let parts = record.into_parts().into_iter();
        self.records.extend(parts.map(|it| (name.to_owned(), it)));
    }

    /// Whether the records from a peer keep to their limits.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.records.iter().all(is_sound)
    }

    /// Applies the sound excerpt of an administrator.
    pub fn apply(self, mut admin: Administration<'_>) {
        admin.drop_records(&self.dropped);

        let Administration { policies, io } = admin;
        for (name, record) in self.records {
            if policies.make_room(&name, Some(&record), io) {
                policies.learn_policy(name, record, io);
            }
        }
    }
}

/// Returns the names of the records that have changed since the last call. They are collected only
/// in a mesh with partial lists.
pub fn take_changed_records(admin: Administration<'_>) -> BTreeSet<String> {
    core::mem::take(&mut admin.policies.changed)
}

/// Whether a change of some records concerns a member that has the `known` ones.
#[must_use]
pub fn concerns_member(
    policies: &Policies,
    changed: &BTreeSet<String>,
    member: NodeId,
    known: &RecordNames,
) -> bool {
    let viewer = Viewer::new(policies, member);
    changed.iter().any(|name| {
        let visibility = policies.namespaces.records.get(name);
        let visibility = visibility.map(|record| match node_of(name) {
            Some(node) => viewer.member_visibility(&node, record),
            None => viewer.visibility(name, record),
        });

        matches!(visibility, Some(Visibility::Whole | Visibility::Revocation))
            || known.0.contains(&hash(name.as_bytes()))
    })
}

impl Administration<'_> {
    fn drop_records(&mut self, dropped: &RecordNames) {
        if dropped.0.is_empty() {
            return;
        }
        let viewer = Viewer::new(self.policies, self.io.me);
        let own = record_of(&self.io.me);

        // The administrator may not have heard of a record yet. Without the record of a member or a
        // token, this node only refuses more. Any other record stays as long as it is visible.
        let may_go = |name: &str, record: &Policy| match is_of_member(name) || is_token(name) {
            true => name != own,
            false => viewer.visibility(name, record) == Visibility::Hidden,
        };
        let all = self.policies.namespaces.records.iter();
        let named = all.filter(|(name, _)| dropped.0.contains(&hash(name.as_bytes())));
        let gone = named.filter(|(name, record)| may_go(name, record));
        let gone = Vec::from_iter(gone.map(|(name, _)| name.clone()));

        for name in &gone {
            self.policies.forget_record(name, self.io);
            if let Some(node) = node_of(name) {
                self.policies.rights.forget(&node);
            }
        }
        if !gone.is_empty() {
            self.policies.namespaces.reread_erasures();
            self.policies.namespaces.views_revision += 1;
            self.policies.rights.revision += 1;
            self.io.add_task(Task::Erase);
        }
    }
}

fn hash(bytes: &[u8]) -> u64 {
    let hash = blake3::hash(bytes);
    let first = hash.as_bytes().first_chunk().copied();
    first.map_or(0, u64::from_le_bytes)
}
