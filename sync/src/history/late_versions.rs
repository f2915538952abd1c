//! Versions of files that reach a replica only after their successors.
//!
//! A neighbour may edit a file and reach the replicas before its author does. The original then
//! changes nothing in the merge, but it is a version of the file, and joins the history.
//! Its place there depends on states that the store may not return yet, so it first waits in a record
//! of its own. That record is in the batch of its arrival.

use std::collections::{BTreeSet, VecDeque};

use meshwork_crdt::internals::live_dots;
use meshwork_crdt::{CausalContext, Object};
use serde::{Deserialize, Serialize};

use crate::io::Io;
use crate::key::Key;
use crate::records::{self, meta};
use crate::store::{ReadStore, Space, Store, all_slots};

/// The versions that wait until the store returns all earlier states of their keys.
#[derive(Debug, Default)]
pub(super) struct LateVersions {
    /// The versions in the order of their arrival, each with the number of its record.
    waiting: VecDeque<(u64, LateVersion)>,
    next_number: u64,
    bytes: usize,
    /// The batch with the records of these versions, and with the latest states of their keys.
    pub(super) batch: u64,
}

/// A delta with a version that was superseded before its arrival.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LateVersion {
    pub(super) key: Key,
    #[serde(with = "serde_bytes")]
    pub(super) delta: Vec<u8>,
    /// Whether the key had no value at the arrival.
    pub(super) is_key_deleted: bool,
}

/// The relation of a kept state to a late version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VersionOrder {
    Earlier,
    /// The state contains the version, so the delta is a repetition.
    Same,
    Later,
}

/// The size of all waiting versions. Further versions are not kept.
const BYTES_MAX: usize = 32 << 20;

/// The number of records that a start reads at once.
const READ_AT_ONCE: usize = 64;

impl LateVersions {
    pub(super) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let mut versions = Self::default();
        for slot in all_slots(store, Space::Meta, meta::LATE_VERSION, READ_AT_ONCE) {
            let (record, value) = slot?;
            let number = record.last_chunk().map(|it| u64::from_be_bytes(*it));
            let late = value.and_then(|it| records::decode(&it).ok());

            // A damaged record loses only its own version.
            if let Some((number, late)) = number.zip(late) {
                versions.push(number, late);
            }
        }
        Ok(versions)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds a delta whose version `object` has superseded, with the open batch.
    pub(super) fn add(&mut self, key: &Key, delta: &Object, object: &Object, io: &mut Io) {
        let late = LateVersion {
            key: key.clone(),
            delta: delta.encode(),
            is_key_deleted: !object.has_value(),
        };
        if self.bytes >= BYTES_MAX || io.check_room(2 * late.bytes()).is_err() {
            return;
        }

        io.put_meta(record_key(self.next_number), records::encode(&late));
        self.batch = io.journal.latest();
        self.push(self.next_number, late);
    }

    fn push(&mut self, number: u64, late: LateVersion) {
        self.next_number = number.saturating_add(1);
        self.bytes += late.bytes();
        self.waiting.push_back((number, late));
    }

    /// Takes up to `count` versions of different keys. Each further version of a key has to find
    /// the previous one in the store.
    pub(super) fn take_next(&mut self, count: usize, io: &mut Io) -> Vec<LateVersion> {
        let mut keys = BTreeSet::new();
        self.take_if(|key| keys.len() < count && keys.insert(key.clone()), io)
    }

    /// Takes the versions whose keys are meant, and deletes their records with the open batch.
    pub(super) fn take_if(
        &mut self,
        mut is_meant: impl FnMut(&Key) -> bool,
        io: &mut Io,
    ) -> Vec<LateVersion> {
        let mut taken = Vec::new();
        for (number, late) in core::mem::take(&mut self.waiting) {
            if is_meant(&late.key) {
                io.delete_meta(record_key(number));
                self.bytes -= late.bytes();
                taken.push(late);
            } else {
                self.waiting.push_back((number, late));
            }
        }
        taken
    }
}

impl LateVersion {
    fn bytes(&self) -> usize {
        self.key.name().len() + self.delta.len()
    }
}

fn record_key(number: u64) -> Vec<u8> {
    [meta::LATE_VERSION, &number.to_be_bytes()].concat()
}

/// Returns the relation of a state to the versions in a delta.
pub(super) fn order(state: &Object, delta: &Object) -> VersionOrder {
    let versions = live_dots(delta);
    if !versions.is_disjoint(&live_dots(state)) {
        return VersionOrder::Same;
    }

    let mut known: CausalContext = state.version().clone();
    known.join(state.removed());
    match known.is_superset(&versions) {
        true => VersionOrder::Later,
        false => VersionOrder::Earlier,
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(late_versions, records::RECORD_VERSION, [LateVersion]);
