//! Reads objects on other threads before the core needs them, while the disk is slow.
//!
//! The core reads an object from the store when it misses its cache, and the driver waits for that
//! read. If the store is larger than the memory, a node would thus answer one request per disk
//! access. The driver therefore holds back a burst of requests, reads their records in parallel,
//! and passes the requests to the core in their order. The core then finds the records in the
//! caches of the engine and the system. It uses no result of the earlier read, so a write in
//! between does no harm.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use meshwork_base::internals::tasks::JoinSet;
use meshwork_net::NetEvent;
use meshwork_sync::{Exchange, Key, Message, ReadStore, Record, Space, Store};
use tokio::time::timeout;

use super::{Command, NodeRequest};

/// An event or a command for the core.
#[derive(Debug)]
pub(super) enum DriverInput {
    Event(NetEvent),
    Command(Command),
}

/// A store that notices when its objects come from a slow disk.
pub(crate) struct TimedStore {
    store: Arc<dyn Store + Send + Sync>,
    /// Rises with each slow read of an object, and falls with each fast one.
    slowness: AtomicU32,
}

/// The parallel reads of a driver.
#[derive(Debug)]
pub(super) struct ReadAhead {
    store: Arc<TimedStore>,
    readers: JoinSet<()>,
}

/// The duration from which a read counts as slow. A read from the caches takes a fraction of it.
const SLOW_READ: Duration = Duration::from_micros(100);
/// The number of fast reads that make up for a slow one.
const SLOW_WEIGHT: u32 = 16;
/// The slowness from which objects are read ahead. A single read that the system has interrupted
/// does not reach it.
const SLOW_FROM: u32 = 4 * SLOW_WEIGHT;
const SLOWNESS_MAX: u32 = 64 * SLOW_WEIGHT;
/// Maximum number of threads that read at the same time.
const READERS_MAX: usize = 16;
/// Maximum number of records that are read for one burst.
const RECORDS_MAX: usize = 4_096;
/// Maximum time for which the driver waits for the readers. They may not even have begun, if the
/// application occupies all blocking threads of the runtime.
const PATIENCE: Duration = Duration::from_millis(250);

impl DriverInput {
    /// Returns the keys whose objects the core will look up for this input.
    pub(super) fn keys(&self) -> Vec<Key> {
        match self {
            Self::Event(NetEvent::Frame { bytes, .. }) => keys_of_frame(bytes),
            Self::Command(Command::Request(request, _)) => {
                request_key(request).into_iter().cloned().collect()
            }
            Self::Event(_) | Self::Command(_) => Vec::new(),
        }
    }
}

fn request_key(request: &NodeRequest) -> Option<&Key> {
    match request {
        NodeRequest::Write { change, .. } => Some(&change.key),
        NodeRequest::Read { read, .. } => Some(&read.key),
        NodeRequest::Locate { key, .. } => Some(key),
        NodeRequest::List { .. }
        | NodeRequest::Export { .. }
        | NodeRequest::History { .. }
        | NodeRequest::Claim { .. }
        | NodeRequest::Strong { .. }
        | NodeRequest::OpenSession { .. } => None,
    }
}

fn keys_of_frame(frame: &[u8]) -> Vec<Key> {
    let Some(Exchange::Push(_) | Exchange::Get(_)) = Message::exchange(frame) else {
        return Vec::new();
    };
    match Message::decode(frame) {
        Ok(Message::Push { items, .. }) => items.into_iter().map(|item| item.key).collect(),
        Ok(Message::Get { key, .. }) => vec![key],
        Ok(_) | Err(_) => Vec::new(),
    }
}

impl TimedStore {
    pub(crate) fn new(store: Arc<dyn Store + Send + Sync>) -> Self {
        let slowness = AtomicU32::new(0);
        Self { store, slowness }
    }

    /// Records the duration of a read. Concurrent reads may overwrite each other's result, which
    /// only delays a change of the estimate.
    fn note(&self, took: Duration) {
        let before = self.slowness.load(Ordering::Relaxed);
        let slowness = match took >= SLOW_READ {
            true => SLOWNESS_MAX.min(before + SLOW_WEIGHT),
            false => before.saturating_sub(1),
        };
        self.slowness.store(slowness, Ordering::Relaxed);
    }

    fn is_slow(&self) -> bool {
        self.slowness.load(Ordering::Relaxed) >= SLOW_FROM
    }
}

impl Store for TimedStore {
    fn bytes_free(&self) -> u64 {
        self.store.bytes_free()
    }

    fn bytes_free_for_deletions(&self) -> u64 {
        self.store.bytes_free_for_deletions()
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadStore> {
        let began = (space == Space::Objects).then(Instant::now);
        let found = self.store.get(space, key);
        if let Some(began) = began {
            self.note(began.elapsed());
        }
        found
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadStore> {
        self.store.scan(space, prefix, after, records_max)
    }
}

impl fmt::Debug for TimedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TimedStore(slowness {:?})", self.slowness)
    }
}

impl ReadAhead {
    pub(super) fn new(store: Arc<TimedStore>) -> Self {
        let readers = JoinSet::new();
        Self { store, readers }
    }

    /// Whether enough of the latest reads were slow that it pays to read ahead.
    pub(super) fn pays(&self) -> bool {
        self.store.is_slow()
    }

    /// Reads these records of objects in parallel. This reads nothing for a single record, or while
    /// the readers of an earlier burst have not ended.
    pub(super) async fn read(&mut self, records: BTreeSet<Vec<u8>>) {
        while self.readers.try_join_next().is_some() {}
        if records.is_empty() {
            // A burst that needs no disk counts as a fast read, so that reading ahead ends once all
            // used objects are cached.
            self.store.note(Duration::ZERO);
        }
        if records.len() < 2 || !self.readers.is_empty() {
            return;
        }
        let records: Vec<Vec<u8>> = records.into_iter().take(RECORDS_MAX).collect();
        for share in records.chunks(records.len().div_ceil(READERS_MAX)) {
            let (store, share) = (Arc::clone(&self.store), share.to_vec());
            self.readers.spawn_blocking(move || {
                for record in share {
                    // The core reads the record again, and handles any error.
                    drop(store.get(Space::Objects, &record));
                }
            });
        }
        let all = async { while self.readers.join_next().await.is_some() {} };
        if timeout(PATIENCE, all).await.is_err() {
            tracing::debug!("the reads of a burst take long, and the core reads the rest itself");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Condvar, Mutex};

    use meshwork_sync::Item;

    use super::*;

    /// A disk on which no read ends until it is opened.
    #[derive(Default)]
    struct GatedDisk {
        /// The keys of all reads that have begun, and whether they may end.
        state: Mutex<(Vec<Vec<u8>>, bool)>,
        changed: Condvar,
    }

    const LIMIT: Duration = Duration::from_secs(30);

    impl GatedDisk {
        fn begun(&self, count: usize) -> usize {
            let state = self.state.lock().unwrap();
            let waited = (self.changed).wait_timeout_while(state, LIMIT, |it| it.0.len() < count);
            waited.unwrap().0.0.len()
        }

        fn open(&self) {
            self.state.lock().unwrap().1 = true;
            self.changed.notify_all();
        }
    }

    impl Store for GatedDisk {
        fn get(&self, _: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadStore> {
            let mut state = self.state.lock().unwrap();
            state.0.push(key.to_vec());
            self.changed.notify_all();
            drop(self.changed.wait_timeout_while(state, LIMIT, |it| !it.1));
            Ok(None)
        }

        fn scan(
            &self,
            _: Space,
            _: &[u8],
            _: Option<&[u8]>,
            _: usize,
        ) -> Result<Vec<Record>, ReadStore> {
            Ok(Vec::new())
        }
    }

    #[tokio::test]
    async fn reads_overlap_and_a_hanging_disk_gets_no_further_readers() {
        let disk = Arc::new(GatedDisk::default());
        let mut ahead = ReadAhead::new(Arc::new(TimedStore::new(disk.clone())));
        let records = || (0..64).map(|number| vec![number]);
        for _ in 0..2 {
            ahead.read(records().collect()).await;
            assert_eq!(disk.begun(READERS_MAX), READERS_MAX);
            assert_eq!(ahead.readers.len(), READERS_MAX);
        }
        disk.open();
        std::mem::take(&mut *ahead.readers).join_all().await;
        let mut read = disk.state.lock().unwrap().0.clone();
        read.sort();
        assert_eq!(read, records().collect::<Vec<_>>());
        assert!(ahead.store.is_slow());
    }

    #[tokio::test]
    async fn reading_ahead_ends_once_bursts_need_no_disk() {
        let mut ahead = ReadAhead::new(Arc::new(TimedStore::new(Arc::new(GatedDisk::default()))));
        (0..1_000).for_each(|_| ahead.store.note(SLOW_READ));
        assert!(ahead.pays());
        for _ in 0..SLOWNESS_MAX {
            ahead.read(BTreeSet::new()).await;
        }
        assert!(!ahead.pays());
    }

    #[test]
    fn a_store_is_slow_while_a_part_of_its_reads_is_slow() {
        let store = TimedStore::new(Arc::new(GatedDisk::default()));
        let is_slow_after = |slow_one_in: u32| {
            for number in 0..10_000 {
                store.note(SLOW_READ * u32::from(number % slow_one_in == 0));
            }
            store.is_slow()
        };
        let found = [100, 10, 1, 100].map(is_slow_after);
        assert_eq!(found, [false, true, true, false]);
    }

    #[test]
    fn pushes_and_reads_of_peers_name_their_keys() {
        let keys = ["a/1", "a/2"].map(|key| Key::parse(key).unwrap());
        let item = |key| Item {
            key,
            object: vec![1],
        };
        let (id, items) = (1, keys.clone().map(item).into());
        let push = Message::Push { id, items }.encode();
        assert_eq!(keys_of_frame(&push), keys);
        assert_eq!(keys_of_frame(&push[..push.len() - 1]), []);
        let (key, have) = (keys[0].clone(), Vec::new());
        let get = Message::Get { id, key, have }.encode();
        assert_eq!(keys_of_frame(&get), keys[..1]);
    }
}
