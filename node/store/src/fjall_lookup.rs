//! Point reads that skip the memtable, by a Bloom filter of its keys.
//!
//! An object is read from the store after it has left the cache, so it is rarely in the memtable.
//! `fjall` 3.1 has filters only for tables, and searches the skip list for each read.

use fjall::{AbstractTree, Keyspace};
use lsm_tree::table::filter::standard_bloom::Builder;
use lsm_tree::{SeqNo, UserValue};
use meshwork_base::locked::Locked;

/// The id of a memtable, and the filter of its keys.
#[derive(Default)]
pub(super) struct MemtableFilter(Locked<Option<(u64, Vec<u64>)>>);

impl MemtableFilter {
    /// Adds the keys of the next commit. After the first call, each commit to the keyspace needs
    /// such a call, and must end before the next call.
    pub(super) fn add<'a>(&self, keyspace: &Keyspace, keys: impl Iterator<Item = &'a [u8]>) {
        let memtable = keyspace.tree.active_memtable();
        // Meanwhile, reads search the memtable instead of waiting for the lock.
        let mut filter = self.0.lock().take().filter(|it| it.0 == memtable.id());
        if filter.is_none() && memtable.len() >= RECORDS_MIN {
            let mut words = vec![0; WORDS];
            memtable
                .iter()
                .for_each(|it| insert(&mut words, &it.key.user_key));
            filter = Some((memtable.id(), words));
        }
        if let Some((_, words)) = &mut filter {
            keys.for_each(|key| insert(words, key));
        }
        *self.0.lock() = filter;
    }

    /// Returns the same value as [`Keyspace::get`].
    pub(super) fn get(&self, keyspace: &Keyspace, key: &[u8]) -> fjall::Result<Option<UserValue>> {
        let hash = Builder::get_hash(key);
        // A record moves from the active memtable to a sealed memtable, and then to a table. The
        // checks have the same order, so they cannot miss a moving record.
        if !self.excludes(keyspace, hash) || keyspace.sealed_memtable_count() > 0 {
            return keyspace.get(key);
        }
        let version = keyspace.tree.current_version();
        let runs = version.iter_levels().flat_map(|level| level.iter());
        for table in runs.filter_map(|run| run.get_for_key(key)) {
            if let Some(record) = table.get(key, SeqNo::MAX, hash)? {
                return Ok((!record.is_tombstone()).then_some(record.value));
            }
        }
        Ok(None)
    }

    fn excludes(&self, keyspace: &Keyspace, hash: u64) -> bool {
        let (active, (word, bits)) = (keyspace.tree.active_memtable().id(), bits_of(hash));
        let filter = self.0.lock();
        filter.as_ref().is_some_and(|(id, words)| {
            *id == active && words.get(word).is_some_and(|it| it & bits != bits)
        })
    }
}

fn insert(words: &mut [u64], key: &[u8]) {
    let (word, bits) = bits_of(Builder::get_hash(key));
    *words.get_mut(word).expect("a filter has `WORDS` words") |= bits;
}

fn bits_of(hash: u64) -> (usize, u64) {
    let [a, b, c, d, e, ..] = hash.to_le_bytes();
    let [c, d, e] = [c, d, e].map(|byte| 1_u64 << (byte % 64));
    (usize::from(u16::from_le_bytes([a, b])) % WORDS, c | d | e)
}

/// 256 KiB: ten bits for each small object in the largest memtable.
const WORDS: usize = 1 << 15;
/// A shorter memtable is searched as fast as a filter.
const RECORDS_MIN: usize = 64;

#[cfg(test)]
mod tests {
    use fjall::Database;

    use super::*;
    use crate::fjall_engine::keyspace_options;

    #[test]
    fn filtered_reads_equal_plain_reads_across_rotations_and_merges() {
        let folder = tempfile::tempdir().unwrap();
        let database = Database::builder(folder.path()).open().unwrap();
        let space = database.keyspace("a", keyspace_options).unwrap();
        let (filter, mut skipped) = (MemtableFilter::default(), 0);
        for round in 0..24_u32 {
            let keys =
                Vec::from_iter((0..70).map(|it| ((round * 97 + it * 7) % 500).to_be_bytes()));
            filter.add(&space, keys.iter().map(|it| it.as_slice()));
            match round % 12 {
                3 => space.rotate_memtable_and_wait().unwrap(),
                7 => assert!(space.rotate_memtable().unwrap()),
                9 => space.major_compact().unwrap(),
                _ => {}
            }
            for key in keys {
                match round % 5 {
                    4 => space.remove(key).unwrap(),
                    _ => space.insert(key, round.to_be_bytes()).unwrap(),
                }
            }
            for key in (0..500).map(u32::to_be_bytes) {
                assert_eq!(filter.get(&space, &key).unwrap(), space.get(key).unwrap());
                skipped += u32::from(filter.excludes(&space, Builder::get_hash(&key)));
            }
        }
        assert!(skipped > 2_000, "{skipped}");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_read_loads_only_a_part_of_an_index_that_exceeds_the_cache() {
        let bytes_read = || -> u64 {
            let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap();
            counts.split_whitespace().nth(1).unwrap().parse().unwrap()
        };
        let folder = tempfile::tempdir().unwrap();
        let open = || {
            Database::builder(folder.path())
                .cache_size(1 << 16)
                .open()
                .unwrap()
        };
        let (database, key) = (open(), |number: u32| number.to_be_bytes().repeat(50));
        let space = database.keyspace("a", keyspace_options).unwrap();
        (0..500).for_each(|it| space.insert(key(it), vec![1; 4_000]).unwrap());
        // Only a usual merge depends on the options: a major compaction always partitions.
        let is_merged = || {
            space
                .tree
                .current_version()
                .iter_tables()
                .any(|it| it.metadata.item_count > 500)
        };
        for number in 500..600 {
            if !is_merged() {
                space.rotate_memtable_and_wait().unwrap();
                [0, number]
                    .into_iter()
                    .for_each(|it| space.insert(key(it), "").unwrap());
            }
        }
        assert!(is_merged());
        drop((space, database));
        let database = open();
        let version = database
            .keyspace("a", keyspace_options)
            .unwrap()
            .tree
            .current_version();
        let (table, key, before) = (
            version.iter_tables().last().unwrap(),
            key(250),
            bytes_read(),
        );
        assert!(
            table
                .get(&key, SeqNo::MAX, Builder::get_hash(&key))
                .unwrap()
                .is_some()
        );
        // The whole index has over 100 kB.
        assert!(bytes_read() - before < 30_000);
    }
}
