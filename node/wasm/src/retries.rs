//! The retries of a tab. An author has seen its own earlier writes, so successive retries of a key
//! replace each other, although each is computed on an old state.

use std::collections::BTreeMap;

use meshwork_leaf_core::internals::WriteOrigin;
use meshwork_leaf_core::{QueuedChange, Record};
use meshwork_sync::Key;

#[derive(Default)]
pub(crate) struct Retries {
    /// The state of each key after its last stored retry, with the time of this retry.
    stored: BTreeMap<Key, WriteOrigin>,
    /// The origins of the retries that are being stored. If that fails, their dots are used again.
    prepared: BTreeMap<u64, (Key, WriteOrigin)>,
}

/// The retry of a forgotten key only leaves a further conflict.
const KEYS_MAX: usize = 1_024;

impl Retries {
    /// Adds the earlier retries of a key to an origin.
    pub(crate) fn complete(&self, key: &Key, origin: &mut WriteOrigin) {
        if let Some(earlier) = self.stored.get(key).filter(|it| it.hlc <= origin.hlc) {
            origin.seen.join(&earlier.seen);
        }
    }

    pub(crate) fn note(&mut self, origin: WriteOrigin, change: &QueuedChange) {
        self.prepared
            .insert(change.number(), (change.key().clone(), origin));
    }

    pub(crate) fn handle_stored(&mut self, record: &Record) {
        if let Record::Queued(change) = record
            && let Some((key, mut origin)) = self.prepared.remove(&change.number())
            && key == *change.key()
        {
            if self.stored.len() >= KEYS_MAX {
                self.stored.pop_first();
            }

            origin.seen.join(change.delta());
            self.stored.insert(key, origin);
        }
    }
}
