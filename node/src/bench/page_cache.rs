//! Keeps the tables of stores out of the system's page cache, as if they were much larger than the
//! memory.

use std::convert::Infallible;
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use meshwork::internals::uncache;

use crate::cli::output;

/// The time between two evictions. A disk reads only a small part of a large store in this time.
const EVERY: Duration = Duration::from_millis(100);

/// The least size of the tables of six nodes at which their engines miss their own caches with most
/// reads. This is four times the size of these caches.
const COLD_BYTES: u64 = 6 * 4 * (16 << 20);

/// Warns if the stores below a folder are so small that many reads do not reach the disk.
pub(super) fn warn_if_small(folder: &Path, keys: usize) {
    if evict(folder) < COLD_BYTES {
        output::note(format_args!(
            "with {keys} keys, the storage engine answers many reads from memory: use --keys 1000000"
        ));
    }
}

/// Evicts the tables of all stores below a folder repeatedly, until the future is dropped.
pub(super) async fn keep_evicted(folder: &Path) -> Infallible {
    loop {
        evict(folder);
        tokio::time::sleep(EVERY).await;
    }
}

/// Evicts the tables of all stores below a folder, and returns their size in bytes. Journals stay
/// cached, because a node only appends to them. A table that a node has just deleted is skipped.
fn evict(folder: &Path) -> u64 {
    let mut evicted = 0;
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let Ok(found) = entry.metadata() else {
            continue;
        };
        if found.is_dir() {
            evicted += evict(&entry.path());
        } else if folder.ends_with("tables")
            && let Ok(table) = File::open(entry.path())
        {
            uncache(&table, found.len());
            evicted += found.len();
        }
    }
    evicted
}

#[cfg(test)]
mod tests {
    use meshwork::internals::store::{OpenStore, StoreConfig};
    use meshwork_sync::{Batch, Space};

    use super::*;

    #[test]
    fn the_tables_of_a_store_are_found() {
        let folder = tempfile::tempdir().unwrap();
        let config = StoreConfig {
            memtable_bytes: 1 << 10,
            ..StoreConfig::default()
        };
        let (stored, outcomes) = std::sync::mpsc::sync_channel(1);
        let on_outcome = move |outcome| stored.send(outcome).unwrap();
        let (_store, committer) = OpenStore::open(folder.path(), config, on_outcome).unwrap();
        let before = evict(folder.path());
        let written = (0..1_000_u64).any(|id| {
            let mut batch = Batch::default();
            batch.put(Space::Objects, id.to_be_bytes(), vec![1; 1 << 10]);
            committer.submit(id, batch).unwrap();
            outcomes.recv().unwrap();
            evict(folder.path()) > before
        });
        assert!(written);
    }
}
