//! The results of commands that restore many keys.

use std::thread;

use meshwork_base::locked::Locked;
use meshwork_sync::Key;
use serde::Serialize;

use crate::error::{BackupError, FailureKind};
use crate::observer::counted_keys;

/// The results for all keys.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RestoredKeys {
    /// The number of keys that have changed.
    pub restored: usize,
    /// The number of keys that had the right value already.
    pub same: usize,
    /// The names of the restored keys, if they are to be listed.
    pub names: Option<Vec<String>>,
    /// The keys and other parts that were not restored.
    pub left_out: Vec<LeftOutKey>,
    /// The failure after which the remaining keys are not tried.
    ended: Option<BackupError>,
    /// The number of keys in a row that have failed for another reason than a refusal.
    failed_in_a_row: usize,
    /// The kind of the last such failure.
    kind: Option<FailureKind>,
}

/// A key that was not restored, with the reason.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct LeftOutKey {
    /// The name of the key.
    pub key: String,
    /// The reason.
    pub why: String,
}

/// The number of keys that are restored in parallel.
const WRITERS: usize = 8;

/// Calls `restore` in parallel for all items, which returns whether the key had another value.
/// A key that fails is left out. If many fail in a row, because the node or the other members
/// are unreachable, the remaining keys are not tried.
pub fn restore_each<T: Sync>(
    keys: &mut RestoredKeys,
    items: &[T],
    key: fn(&T) -> &Key,
    restore: impl Fn(&T) -> Result<bool, BackupError> + Sync,
) -> Result<(), BackupError> {
    let writers = WRITERS.min(items.len());
    let (left, all) = (Locked::new(items.iter()), Locked::new(&mut *keys));
    let next = || left.lock().next();
    let work = || {
        while let Some(item) = next() {
            let restored = restore(item);
            let mut all = all.lock();
            all.note(key(item), restored);
            if all.ended.is_some() {
                return;
            }
        }
    };
    thread::scope(|scope| (0..writers).for_each(|_| drop(scope.spawn(work))));
    match keys.ended.take() {
        Some(failure) => {
            Err(failure.hint("restored keys stay. To continue, run the same command again"))
        }
        None => Ok(()),
    }
}

impl RestoredKeys {
    /// Counts the result for a key.
    pub(crate) fn note(&mut self, key: &Key, restored: Result<bool, BackupError>) {
        match restored.as_ref().map_err(|failure| failure.kind) {
            Ok(_) | Err(FailureKind::Refused | FailureKind::NotFound) => self.failed_in_a_row = 0,
            Err(kind) => (self.failed_in_a_row, self.kind) = (self.failed_in_a_row + 1, Some(kind)),
        }
        match restored {
            Ok(true) => {
                self.restored += 1;
                self.names
                    .iter_mut()
                    .for_each(|it| it.push(key.to_string()));
            }
            Ok(false) => self.same += 1,
            Err(failure)
                if failure.kind != FailureKind::NoNode && self.failed_in_a_row <= WRITERS =>
            {
                let (key, why) = (key.to_string(), failure.message);
                self.left_out.push(LeftOutKey { key, why });
            }
            Err(failure) => self.ended = Some(failure),
        }
    }

    /// Fails if keys were left out.
    pub fn check(&self) -> Result<(), BackupError> {
        if self.left_out.is_empty() {
            return Ok(());
        }
        let count = counted_keys(self.left_out.len());
        Err(BackupError::new(
            self.kind.unwrap_or(FailureKind::Refused),
            format!("not restored: {count}"),
        ))
    }
}
