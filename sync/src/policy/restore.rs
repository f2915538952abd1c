//! The records in a backup, and the list of the stores that a restored mesh has lost.
//!
//! The version of a key also covers dots of other keys. Tombstone collection counts them as seen if
//! their store is gone, because no write of that store can arrive any more. After a restore this is
//! wrong: a returning laptop can bring writes of a lost server that the backup lacks. Tombstones
//! with unseen dots of a lost store therefore stay. Only keys that this store wrote can have them.

use std::collections::BTreeSet;

use meshwork_crdt::{Hlc, ReplicaId};

use crate::key::Key;
use crate::message::admitted::{ShortNodeId, write};
use crate::message::policy::Policy;
use crate::policy::namespaces::{QUOTA_RECORD, SCHEMA_RECORD, handover_in};
use crate::policy::quotas::rule_in;
use crate::policy::settings::SetNamespace;
use crate::policy::{Administration, Policies};
use crate::quota::rules::{QuotaLimits, QuotaRule};

/// The record with the lost stores, in the one field that all releases merge by union.
const LOST_STORES: &str = "meshwork.lost";

/// The fields of a namespace that users set.
const SETTINGS: [u16; 6] = [
    Policy::LIFETIME,
    Policy::TOGETHER,
    Policy::COPIES,
    Policy::HISTORY,
    Policy::FILE_COPIES,
    Policy::VIEW,
];

/// The further fields that are valid in any mesh.
const PORTABLE: [u16; 6] = [
    Policy::RECALLS,
    Policy::LEAVES,
    Policy::SCHEMA,
    Policy::QUOTA,
    Policy::GRANTED,
    Policy::OWNER,
];

/// A rule for the keys below a pattern. A restore treats it like a setting of their namespace.
#[derive(Debug)]
pub enum SavedRule<'a> {
    /// The definition of a schema.
    Schema(&'a [u8]),
    /// The pattern of a quota.
    Quota(String),
    /// The prefix of a project that was handed over.
    Owner(String),
}

impl<'a> SavedRule<'a> {
    /// Returns the rule in a record, unless it was removed.
    #[must_use]
    pub fn of(name: &str, record: &'a Policy) -> Option<Self> {
        if name.starts_with(SCHEMA_RECORD) {
            let definition = record.said(Policy::SCHEMA);
            return definition.filter(|it| !it.is_empty()).map(Self::Schema);
        }
        if name.starts_with(QUOTA_RECORD) {
            let quota = rule_in(record).filter(QuotaRule::has_effect);
            return quota.map(|it| Self::Quota(it.pattern));
        }
        handover_in(name, record).map(|(project, _)| Self::Owner(project))
    }
}

/// Whether going back to a saved record would replace a setting of the known record.
#[must_use]
pub fn replaces_setting(saved: &Policy, known: &Policy) -> bool {
    differences(saved, known).any(|(field, _)| {
        // A saved time deletes data, also if it replaces the default.
        let is_time = matches!(field, Policy::LIFETIME | Policy::HISTORY);
        let present = known.said(field);
        present.is_some_and(|it| is_time || !it.is_empty())
    })
}

/// Returns the saved settings that differ from the known record. A restore removes no setting.
fn differences<'a>(saved: &'a Policy, known: &Policy) -> impl Iterator<Item = (u16, &'a [u8])> {
    let has_limits = rule_in(saved).is_some_and(|it| it.limits != QuotaLimits::default());
    let rules = [Some(Policy::SCHEMA), has_limits.then_some(Policy::QUOTA)];

    let fields = SETTINGS.into_iter().chain(rules.into_iter().flatten());
    fields
        .filter_map(move |field| Some((field, saved.said(field)?)))
        .filter(move |(field, value)| !value.is_empty() && known.said(*field) != Some(*value))
}

fn listed(store: &ReplicaId) -> ShortNodeId {
    let bytes = store.to_bytes();
    core::array::from_fn(|at| bytes.get(at).copied().unwrap_or_default())
}

impl Policies {
    /// Returns all records with their names.
    #[doc(hidden)]
    pub fn records(&self) -> impl Iterator<Item = (&String, &Policy)> {
        self.namespaces.records.iter()
    }

    /// Whether surviving copies may have writes of this store that no replica has seen.
    pub(crate) fn is_lost(&self, store: &ReplicaId) -> bool {
        let record = self.namespaces.records.get(LOST_STORES);
        let list = record.and_then(|it| it.said(Policy::LET_IN)?.get(1..));
        let (stores, _) = list.unwrap_or_default().as_chunks();
        stores.binary_search(&listed(store)).is_ok()
    }
}

#[doc(hidden)]
impl Administration<'_> {
    /// Adds stores to the list of lost ones.
    pub fn note_lost_stores(&mut self, stores: &BTreeSet<ReplicaId>) {
        let list = write(&stores.iter().map(listed).collect());
        let record = Policy::saying(Policy::LET_IN, Hlc::default(), list);
        if !stores.is_empty() {
            self.merge_record(LOST_STORES, record);
        }
    }

    /// Merges a record from a backup of this mesh, as if a member had returned with it.
    ///
    /// The restore of claims reserves their namespaces, once the voters are ready for them.
    pub fn merge_record(&mut self, name: &str, record: Policy) {
        let record = record.filtered(|field| field != Policy::CLAIMS);
        if Key::new(name, b"*").is_ok() && record != Policy::default() {
            let records = vec![(name.to_owned(), record)];
            self.policies.receive_policies(self.io.me, records, self.io);
        }
    }

    /// Merges only the settings in the record of a namespace or of a [`SavedRule`], which may stem
    /// from another mesh.
    pub fn merge_settings(&mut self, name: &str, saved: Policy) {
        let is_merged = |field| PORTABLE.contains(&field) || SETTINGS.contains(&field);
        self.merge_record(name, saved.filtered(is_merged));
    }

    /// Sets the saved settings, schema or quota of a record again, if they have changed since.
    pub fn revert_settings(&mut self, name: &str, saved: &Policy) -> Result<(), SetNamespace> {
        let known = self.policies.policy(name);
        for (field, value) in differences(saved, &known) {
            self.admit_settings(name)?;
            let record = known.with(field, self.io.next_stamp(), value.to_vec());
            self.policies.say(name.to_owned(), record, self.io);
        }
        Ok(())
    }
}
