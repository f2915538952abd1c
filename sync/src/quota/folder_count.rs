//! The count of one folder that has become an account. It follows the names of the folder's keys.
//!
//! Tombstones have no names, so they count only after the next count of the whole store. The history
//! counts after its next hourly walk.

use std::collections::BTreeSet;

use crate::key::Key;

#[derive(Debug)]
pub(crate) struct FolderCount {
    /// The batch with which the store has the names of all keys from before the count.
    pub(crate) batch: u64,
    /// The last name that was counted.
    pub(crate) reached: Option<Vec<u8>>,
    /// The keys behind it that have changed meanwhile. The store may lack their names.
    changed: BTreeSet<Key>,
}

impl FolderCount {
    pub(super) const fn new(batch: u64) -> Self {
        Self {
            batch,
            reached: None,
            changed: BTreeSet::new(),
        }
    }

    /// Handles the change of a key. Returns whether the count has yet to read this key.
    pub(super) fn defers(&mut self, key: &Key) -> bool {
        let is_ahead = self.reached.as_deref() < Some(key.name());
        if is_ahead {
            self.changed.insert(key.clone());
        }
        is_ahead
    }

    /// Moves to a name, or with `None` to the end. Returns the changed keys on the way.
    pub(crate) fn advance(&mut self, upto: Option<Vec<u8>>) -> BTreeSet<Key> {
        let is_passed = |key: &Key| upto.as_deref().is_none_or(|it| key.name() <= it);
        let passed = self.changed.extract_if(.., is_passed).collect();
        self.reached = upto;
        passed
    }
}
