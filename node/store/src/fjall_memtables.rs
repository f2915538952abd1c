//! Frees the memtables of `fjall` on a thread of their own.
//!
//! `fjall` 3.1 drops a memtable that was written to a table while it holds the lock of the
//! keyspace. Freeing the records one by one takes some 10 ms, during which all commits and reads of
//! this keyspace wait. The engine therefore keeps a reference to each memtable, so that `fjall`
//! never drops the last one.

use std::sync::Arc;
use std::thread;

use fjall::{AbstractTree, Keyspace};
use lsm_tree::Memtable;
use meshwork_base::locked::Locked;

/// The memtables that accept no more records, and that `fjall` may still use.
#[derive(Default)]
pub(super) struct SealedMemtables(Locked<Vec<Arc<Memtable>>>);

impl SealedMemtables {
    /// Hands the memtable of a keyspace over for a table. Returns `false` if it is empty.
    pub(super) fn seal(&self, keyspace: &Keyspace) -> fjall::Result<bool> {
        let memtable = keyspace.tree.active_memtable();
        let is_sealed = keyspace.rotate_memtable()?;
        if is_sealed {
            self.0.lock().push(memtable);
        }
        self.free_unused();
        Ok(is_sealed)
    }

    /// Frees the memtables that `fjall` no longer uses.
    pub(super) fn free_unused(&self) {
        let is_unused = |memtable: &mut Arc<Memtable>| Arc::strong_count(memtable) == 1;
        let mut unused: Vec<_> = self.0.lock().extract_if(.., is_unused).collect();
        unused.retain(|memtable| memtable.len() > RECORDS_FREED_IN_PLACE);
        if !unused.is_empty() {
            // If the thread cannot be started, the memtables are dropped here.
            let thread = thread::Builder::new().name("meshwork-free".into());
            drop(thread.spawn(move || drop(unused)));
        }
    }
}

/// Maximum number of records in a memtable that is not worth a thread.
const RECORDS_FREED_IN_PLACE: usize = 1_000;

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use fjall::{Database, KeyspaceCreateOptions};

    use super::*;

    #[test]
    fn a_memtable_outlives_its_use_in_fjall_and_is_then_freed() {
        let folder = tempfile::tempdir().unwrap();
        let database = Database::builder(folder.path()).open().unwrap();
        let keyspace = database.keyspace("a", KeyspaceCreateOptions::default);
        let (keyspace, sealed) = (keyspace.unwrap(), SealedMemtables::default());
        assert!(!sealed.seal(&keyspace).unwrap());
        for number in 0..=RECORDS_FREED_IN_PLACE {
            keyspace.insert(number.to_be_bytes(), "value").unwrap();
        }
        let memtable = Arc::downgrade(&keyspace.tree.active_memtable());
        assert!(sealed.seal(&keyspace).unwrap());
        let deadline = Instant::now() + Duration::from_secs(60);
        // `fjall` releases a memtable during a later rotation.
        while memtable.strong_count() > 1 {
            assert!(Instant::now() < deadline, "`fjall` keeps the memtable");
            keyspace.insert("later", "value").unwrap();
            keyspace.rotate_memtable_and_wait().unwrap();
        }
        assert_eq!(memtable.strong_count(), 1);
        sealed.free_unused();
        while memtable.strong_count() > 0 {
            assert!(Instant::now() < deadline, "the memtable is not freed");
            thread::sleep(Duration::from_millis(1));
        }
    }
}
