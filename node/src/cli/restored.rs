//! The results of commands that restore many keys.

use std::thread;

use meshwork_base::locked::Locked;
use meshwork_sync::Key;
use serde::Serialize;

use super::exit::{Exit, Failure};
use super::output;

/// The results for all keys.
#[derive(Debug, Default)]
pub(crate) struct RestoredKeys {
    pub(crate) restored: usize,
    /// The number of keys that had the right value already.
    pub(crate) same: usize,
    /// The names of the restored keys, if they are to be listed.
    pub(crate) names: Option<Vec<String>>,
    pub(crate) left_out: Vec<LeftOutKey>,
    /// The failure after which the remaining keys are not tried.
    ended: Option<Failure>,
    /// The number of keys in a row that have failed for another reason than a refusal.
    failed_in_a_row: usize,
    /// The exit code of the last such failure.
    exit: Option<Exit>,
}

/// A key that was not restored, with the reason.
#[derive(Debug, Serialize)]
pub(crate) struct LeftOutKey {
    pub(crate) key: String,
    pub(crate) why: String,
}

/// The number of keys that are restored in parallel.
const WRITERS: usize = 8;
/// The output explains at most this many keys that were not restored.
const TOLD_MAX: usize = 10;

impl RestoredKeys {
    /// Calls `restore` in parallel for all items, which returns whether the key had another value.
    /// A key that fails is left out. If many fail in a row, because the node or the other members
    /// are unreachable, the remaining keys are not tried.
    pub(crate) fn restore<T: Sync>(
        &mut self,
        items: &[T],
        key: fn(&T) -> &Key,
        restore: impl Fn(&T) -> Result<bool, Failure> + Sync,
    ) -> Result<(), Failure> {
        let writers = WRITERS.min(items.len());
        let (left, all) = (Locked::new(items.iter()), Locked::new(&mut *self));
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
        match self.ended.take() {
            Some(failure) => {
                Err(failure.hint("restored keys stay. To continue, run the same command again"))
            }
            None => Ok(()),
        }
    }

    /// Counts the result for a key.
    pub(crate) fn note(&mut self, key: &Key, restored: Result<bool, Failure>) {
        match restored.as_ref().map_err(|failure| failure.exit) {
            Ok(_) | Err(Exit::Refused | Exit::NotFound) => self.failed_in_a_row = 0,
            Err(exit) => (self.failed_in_a_row, self.exit) = (self.failed_in_a_row + 1, Some(exit)),
        }
        match restored {
            Ok(true) => {
                self.restored += 1;
                self.names
                    .iter_mut()
                    .for_each(|it| it.push(key.to_string()));
            }
            Ok(false) => self.same += 1,
            Err(failure) if failure.exit != Exit::NoNode && self.failed_in_a_row <= WRITERS => {
                let (key, why) = (key.to_string(), failure.message);
                self.left_out.push(LeftOutKey { key, why });
            }
            Err(failure) => self.ended = Some(failure),
        }
    }

    /// Explains on standard error why keys were not restored.
    pub(crate) fn tell_left_out(&self) {
        for LeftOutKey { key, why } in self.left_out.iter().take(TOLD_MAX) {
            let (key, why) = (output::one_line(key), output::one_line(why));
            output::note(format_args!("# not restored: {key}: {why}"));
        }
    }

    /// Fails if keys were left out.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.left_out.is_empty() {
            return Ok(());
        }
        let count = output::counted(self.left_out.len(), "key");
        Err(Failure::new(
            self.exit.unwrap_or(Exit::Refused),
            format!("not restored: {count}"),
        ))
    }
}
