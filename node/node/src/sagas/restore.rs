//! The sagas in a backup. Each is restored as a whole, because runners rely on all of its records.

use std::collections::BTreeMap;

use meshwork_sync::Key;

use super::records::{NAMESPACE, SagaId};
use crate::strong::records::{absent, change_if, put};
use crate::strong::{Backup, Owner, Transaction};

/// A saga in a backup.
#[derive(Debug)]
pub(crate) struct SavedSaga {
    /// The key of the definition.
    pub(crate) key: Key,
    /// The revision at which the saga began.
    pub(crate) begun: u64,
    /// Writes all records, unless a saga with the same name exists.
    pub(crate) change: Transaction,
}

/// Returns the sagas in the order in which they began.
pub(crate) fn saved_sagas(backup: &Backup) -> Vec<SavedSaga> {
    let mut sagas = BTreeMap::new();
    for (key, found) in backup
        .keys
        .iter()
        .filter(|(key, _)| key.namespace() == NAMESPACE)
    {
        let Some(id) = SagaId::of_key(key) else {
            continue;
        };
        let saga = sagas.entry(id).or_insert_with_key(|id| SavedSaga {
            key: id.begun_key(),
            begun: 0,
            change: change_if(vec![absent(id.begun_key())], Vec::new()),
        });
        if *key == saga.key {
            saga.begun = found.revision.0;
        }
        saga.change
            .then
            .push(put(key, found.value.clone(), Owner::Nobody));
    }
    let mut sagas: Vec<_> = sagas.into_values().collect();
    sagas.sort_by_key(|saga| saga.begun);
    sagas
}
