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
use crate::policy::settings::SetNamespace;
use crate::policy::{Administration, Policies};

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

    /// Merges only the settings in the record of a namespace, which may be that of another mesh.
    pub fn merge_settings(&mut self, namespace: &str, saved: Policy) {
        let is_merged =
            |field| matches!(field, Policy::RECALLS | Policy::LEAVES) || SETTINGS.contains(&field);
        self.merge_record(namespace, saved.filtered(is_merged));
    }

    /// Sets the saved settings of a namespace again, if they have changed since.
    pub fn revert_settings(&mut self, namespace: &str, saved: &Policy) -> Result<(), SetNamespace> {
        for field in SETTINGS {
            let known = self.policies.policy(namespace);
            let value = saved.said(field).filter(|it| !it.is_empty());
            if let Some(value) = value.filter(|it| Some(*it) != known.said(field)) {
                self.admit_settings(namespace)?;
                let record = known.with(field, self.io.next_stamp(), value.to_vec());
                self.policies.say(namespace.to_owned(), record, self.io);
            }
        }
        Ok(())
    }
}
