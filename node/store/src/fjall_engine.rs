//! The default engine: `fjall` 3, a log-structured merge tree with a journal that is flushed on
//! every commit.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, TryLockError};
use std::time::Duration;
use std::{io, thread};

use fjall::config::{CompressionPolicy, PartitioningPolicy};
use fjall::{
    AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions, LsmError,
    OwnedWriteBatch, PersistMode,
};
use lsm_tree::SeqNo;
use meshwork_base::locked::Locked;
use meshwork_base::platform::allocated;
use meshwork_sync::{Record, Space};

use super::committer::KEY_BYTES_MAX;
use super::engine::{CommitGroup, Engine, EngineLoad, ReadEngine, Settled, catch_panic};
use super::fjall_brake::{Brake, Due};
use super::fjall_freed::FreedRecords;
use super::fjall_lookup::MemtableFilter;
use super::fjall_memtables::SealedMemtables;
use super::fjall_prefill::JournalPrefill;
use super::fjall_reclaim::{RUNS_UNAIDED_MAX, TableSurvey, evacuate, may_add_table};
use super::free_space::FreeSpace;
use super::group::Group;
use super::open::StoreConfig;
use super::{fjall_creation, fjall_journal, fjall_remains, fjall_settling, fjall_sums, spare};

/// `fjall` in a folder of its own, with one keyspace for each space.
///
/// A group is one journal batch and one `fdatasync`, after which it becomes visible. After any
/// failed write, the engine refuses all further ones until it is opened again. [`Engine::recover`]
/// does this after a full disk, while a lock blocks all reads.
#[derive(Debug)]
pub struct FjallEngine {
    folder: PathBuf,
    config: StoreConfig,
    open: RwLock<Option<OpenDatabase>>,
    brake: Locked<Brake>,
    due: Arc<Due>,
    freed: FreedRecords,
    growth: spare::SpareGrowth,
    /// A merge holds this lock, because it writes to the journal from another thread.
    prefill: Mutex<JournalPrefill>,
}

/// The open database. The field `database` comes last, so that it is dropped after its keyspaces.
pub(super) struct OpenDatabase {
    background: Background,
    spaces: BTreeMap<Space, Keyspace>,
    objects_filter: MemtableFilter,
    pub(super) memtables: SealedMemtables,
    pub(super) database: Database,
}

/// The background work of an open engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Background {
    /// The engine writes tables and merges them.
    Works,
    /// The engine does no background work, so only its journal grows.
    Rests,
}

impl FjallEngine {
    /// Opens or creates the database in `folder`.
    pub(super) fn open(folder: &Path, config: &StoreConfig) -> Result<Self, String> {
        spare::give_if_short(folder);
        let open = OpenDatabase::new(folder, config, Background::Works)?;
        spare::keep(folder);
        let due = Arc::new(Due::default());
        Ok(Self {
            folder: folder.to_path_buf(),
            config: config.clone(),
            open: RwLock::new(Some(open)),
            brake: Locked::new(Brake::new(config.memtable_sizes(), due.clone())),
            due,
            freed: FreedRecords::open(folder),
            growth: spare::SpareGrowth::default(),
            prefill: Mutex::default(),
        })
    }

    /// Opens the engine again, which removes unfinished tables.
    fn reopen(&self, background: Background) -> Result<(), String> {
        let mut guard = self.open.write().unwrap_or_else(PoisonError::into_inner);
        let spare_bytes = spare::length(&self.folder);
        self.replace(&mut guard, || {
            spare::give(&self.folder);
            OpenDatabase::new(&self.folder, &self.config, background)
        })?;
        spare::extend(&self.folder, spare_bytes.max(spare::BYTES));
        // While the node is running, this file can only record a loss since its start, and the node
        // still considers its store complete.
        if self.folder.join(fjall_journal::LOST).exists() {
            return Err(
                "the store has lost acknowledged records: restart the node, which then fetches them from other members".into(),
            );
        }
        Ok(())
    }

    /// Opens the engine with a new journal, and releases the previous one and the caches. `fjall`
    /// keeps a journal until it contains 64 MB.
    fn renew(&self) -> Result<(), CommitGroup> {
        let mut guard = self.open.write().unwrap_or_else(PoisonError::into_inner);
        let Some(open) = guard.as_ref() else {
            return Ok(());
        };
        unless_halted(|| open.database.persist(PersistMode::SyncAll))?;
        let renewed = self.replace(&mut guard, || {
            let begun = fjall_journal::begin_next(&self.folder);
            let begun = begun.map_err(|error| error.to_string());
            // This process has synced all contents of the journals, so they need no repair.
            let open = || OpenDatabase::open_engine(&self.folder, &self.config, Background::Works);
            let opened = begun.and_then(|()| catch_panic(open)?.map_err(|error| error.to_string()));
            opened.or_else(|reason| {
                tracing::warn!(%reason, "opening the store failed, and is tried again");
                OpenDatabase::new(&self.folder, &self.config, Background::Works)
            })
        });
        let open = renewed.map_err(|reason| CommitGroup::Halted { reason })?;
        unless_halted(|| open.write_out())
    }

    /// Writes the records in memory to tables, and deletes the journals and all replaced tables.
    fn empty_journals(&self) -> Result<(), String> {
        let mut guard = self.open.write().unwrap_or_else(PoisonError::into_inner);
        let open = guard.as_ref().ok_or("the store is closed")?;
        // The lock excludes all readers, so no earlier version of a record or table is in use.
        as_text(|| {
            for space in open.spaces.values() {
                space
                    .tree
                    .get_version_history_lock()
                    .maintenance(space.path(), SeqNo::MAX)?;
            }
            Ok(open
                .spaces
                .values()
                .try_for_each(|it| it.tree.flush_active_memtable(SeqNo::MAX))?)
        })?;
        self.replace(&mut guard, || {
            fjall_journal::discard_all(&self.folder).map_err(|error| error.to_string())?;
            as_text(|| OpenDatabase::open_engine(&self.folder, &self.config, Background::Rests))
        })?;
        Ok(())
    }

    /// Merges the tables of a space if this is worthwhile and possible, and returns whether it was.
    fn reclaim_space(&self, space: Space, room: impl Fn() -> u64) -> Result<bool, String> {
        let (bytes, runs) = self.with_open(|it| {
            Ok((
                it.space(space).disk_space(),
                it.space(space).tree.l0_run_count(),
            ))
        })?;
        if bytes > SURVEYED_BYTES && self.freed.due(space, bytes).is_none() {
            return Ok(false);
        }
        let mut survey = self.with_open(|open| TableSurvey::of(open.space(space)))?;
        if survey.stale_bytes() <= bytes / 50 && runs < RUNS_MERGED {
            return Ok(false);
        }
        while self.with_open(|open| Ok(open.takes_unaided()))?
            && let Some(keys) = survey.next_evacuation(room())
        {
            self.with_open(|open| evacuate(open, open.space(space), &keys))?;
            self.empty_journals()?;
        }
        if !survey.can_merge(room()) {
            return Ok(false);
        }
        self.with_open(|open| open.space(space).major_compact())?;
        self.freed.merged(space);
        self.empty_journals().map(|()| true)
    }

    fn with_open<T>(
        &self,
        call: impl FnOnce(&OpenDatabase) -> fjall::Result<T>,
    ) -> Result<T, String> {
        let guard = self.read();
        let open = guard.as_ref().ok_or("the store is closed")?;
        as_text(|| call(open))
    }

    /// Closes the database, and then opens it again.
    fn replace<'a>(
        &self,
        place: &'a mut Option<OpenDatabase>,
        open: impl FnOnce() -> Result<OpenDatabase, String>,
    ) -> Result<&'a OpenDatabase, String> {
        let closed = place.take();
        // The folder is locked until the old handles are dropped.
        catch_panic(|| drop(closed))?;
        let open = place.insert(open()?);
        *self.brake.lock() = Brake::new(self.config.memtable_sizes(), self.due.clone());
        Ok(open)
    }

    fn read(&self) -> RwLockReadGuard<'_, Option<OpenDatabase>> {
        self.open.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Engine for FjallEngine {
    fn commit(&self, group: &Group) -> Result<(), CommitGroup> {
        // This returns at once if the caller has waited before.
        while let Some(wait) = self.wait_for(group)? {
            thread::sleep(wait);
        }
        let guard = self.read();
        let open = guard.as_ref().ok_or_else(CommitGroup::closed)?;
        // The filter of the memtable relies on this lock, too.
        let mut brake = self.brake.lock();
        match catch_panic(|| open.commit(group)) {
            Ok(Ok(())) => {
                brake.committed(open, group);
                self.freed.note(group);
                self.growth.note(&self.folder, group);
                if let Ok(mut prefill) = self.prefill.try_lock() {
                    prefill.committed(&self.folder, group);
                }
                open.memtables.free_unused();
                Ok(())
            }
            Ok(Err(error)) if is_full(&error) => Err(CommitGroup::Full),
            Ok(Err(error @ fjall::Error::Poisoned)) => Err(CommitGroup::Halted {
                reason: error.to_string(),
            }),
            Ok(Err(error)) => Err(CommitGroup::Fatal {
                reason: error.to_string(),
            }),
            Err(reason) => Err(CommitGroup::Fatal { reason }),
        }
    }

    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadEngine> {
        let guard = self.read();
        let open = guard.as_ref().ok_or_else(ReadEngine::closed)?;
        let get = || match space == Space::Objects {
            true => open.objects_filter.get(open.space(space), key),
            false => open.space(space).get(key),
        };
        catch_panic(get)
            .map_err(|reason| ReadEngine::Failed { reason })?
            .map(|value| value.map(|bytes| bytes.to_vec()))
            .map_err(|error| read_failure(&error))
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> Result<Vec<Record>, ReadEngine> {
        let guard = self.read();
        let open = guard.as_ref().ok_or_else(ReadEngine::closed)?;
        catch_panic(|| open.scan(space, prefix, after, records_max))
            .map_err(|reason| ReadEngine::Failed { reason })?
            .map_err(|error| read_failure(&error))
    }

    fn wait_for(&self, group: &Group) -> Result<Option<Duration>, CommitGroup> {
        let guard = self.read();
        let Some(open) = guard.as_ref() else {
            return Ok(None);
        };
        if open.background == Background::Rests {
            return open
                .takes_unaided()
                .then_some(None)
                .ok_or(CommitGroup::Full);
        }
        let mut brake = self.brake.lock();
        match unless_halted(|| brake.wait_for(open, group))? {
            None => Ok(None),
            // If the engine has stopped, waiting is futile.
            Some(wait) => open.check().map(|()| Some(wait)),
        }
    }

    fn check(&self) -> Result<(), CommitGroup> {
        let guard = self.read();
        let open = guard.as_ref().ok_or_else(CommitGroup::closed)?;
        open.memtables.free_unused();
        open.check()
    }

    fn rest(&self) -> Result<(), String> {
        self.reopen(Background::Rests)
    }

    fn settle(&self) -> Result<Settled, CommitGroup> {
        let guard = self.read();
        let Some(open) = guard.as_ref() else {
            return Ok(Settled::Rests);
        };
        spare::keep(&self.folder);
        let settled = unless_halted(|| fjall_settling::settle(open, &self.freed))?;
        drop(guard);
        if settled == Settled::Rests
            && journal_bytes(&self.folder) > JOURNAL_MEMTABLES * self.config.memtable_bytes
        {
            self.renew()?;
        }
        Ok(settled)
    }

    fn merge(&self, bytes_free: u64) -> Result<(), String> {
        let guard = self.read();
        let Some(open) = guard.as_ref() else {
            return Ok(());
        };
        let _journal = self.prefill.lock();
        catch_panic(|| fjall_settling::merge(open, &self.freed, bytes_free))?
            .map_err(|error| error.to_string())
    }

    fn spare_bytes(&self) -> Option<u64> {
        Some(spare::for_deletions(&self.folder))
    }

    fn release_spare(&self, bytes: u64) {
        spare::release(&self.folder, bytes);
    }

    fn reclaim(&self, free_space: &dyn FreeSpace) -> Result<bool, String> {
        self.rest()?;
        let spare_bytes = spare::length(&self.folder);
        spare::release(&self.folder, spare_bytes);
        let room = || free_space.bytes_free().unwrap_or_default();
        let reclaim = || -> Result<bool, String> {
            // The smaller spaces make room for the larger spaces.
            let mut spaces =
                self.with_open(|open| Ok(Space::ALL.map(|it| (open.space(it).disk_space(), it))))?;
            spaces.sort_unstable();
            for space in Space::ALL {
                if !self.with_open(|open| may_add_table(open.space(space), room()))? {
                    return Ok(false);
                }
            }
            self.empty_journals()?;
            spaces.into_iter().try_fold(false, |merged, (_, space)| {
                Ok(self.reclaim_space(space, room)? || merged)
            })
        };
        let merged = reclaim().or_else(|reason| self.rest().and(Err(reason)));
        spare::extend(&self.folder, spare_bytes);
        merged
    }

    fn load(&self) -> EngineLoad {
        let guard = match self.open.try_read() {
            Ok(guard) => guard,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return EngineLoad::default(),
        };
        let Some(open) = guard.as_ref() else {
            return EngineLoad::default();
        };
        let memory = open.database.write_buffer_size() + open.database.cache_size();
        EngineLoad {
            memory_bytes: memory,
            journal_bytes: journal_bytes(&self.folder),
            flush_age: self.due.age(open),
        }
    }

    fn recover(&self) -> Result<(), String> {
        self.reopen(Background::Works)
    }

    fn close(&self) -> Result<(), String> {
        let mut guard = self.open.write().unwrap_or_else(PoisonError::into_inner);
        let Some(open) = guard.take() else {
            return Ok(());
        };
        catch_panic(|| {
            let synced = open.database.persist(PersistMode::SyncAll);
            drop(open);
            synced
        })?
        .map_err(|error| error.to_string())?;
        let given = fjall_sums::give(&self.folder).map_err(|error| error.to_string());
        spare::keep(&self.folder);
        given
    }
}

impl OpenDatabase {
    fn new(folder: &Path, config: &StoreConfig, background: Background) -> Result<Self, String> {
        let prepared = fjall_creation::prepare(folder)
            .and_then(|()| fjall_remains::check_manifests(folder))
            .and_then(|()| fjall_journal::repair(folder));
        prepared.map_err(|error| error.to_string())?;
        let open = catch_panic(|| Self::open_engine(folder, config, background))?
            .map_err(|error| error.to_string())?;
        fjall_creation::sync_names(folder).map_err(|error| error.to_string())?;
        Ok(open)
    }

    fn open_engine(
        folder: &Path,
        config: &StoreConfig,
        background: Background,
    ) -> fjall::Result<Self> {
        let database = Database::builder(folder)
            .cache_size(config.cache_bytes)
            .worker_threads_unchecked(match background {
                Background::Works => WORKERS,
                Background::Rests => 0,
            })
            .max_cached_files(Some(OPEN_FILES_MAX))
            // The brake limits the journals.
            .max_journaling_size(u64::MAX)
            // `fjall` verifies a compressed value by compressing it again, so another version of
            // the compressor could reject the values of this one.
            .journal_compression(CompressionType::None)
            .manual_journal_persist(true)
            .open()?;
        let keyspace =
            |space: Space| Ok((space, database.keyspace(space.name(), keyspace_options)?));
        let spaces: fjall::Result<_> = Space::ALL.into_iter().map(keyspace).collect();
        Ok(Self {
            background,
            spaces: spaces?,
            objects_filter: MemtableFilter::default(),
            memtables: SealedMemtables::default(),
            database,
        })
    }

    /// Checks whether the engine has stopped.
    fn check(&self) -> Result<(), CommitGroup> {
        // This writes nothing new, but fails if writes are no longer possible.
        let checked = self.database.persist(PersistMode::Buffer);
        checked.map_err(|error| halted(&error))
    }

    pub(super) fn space(&self, space: Space) -> &Keyspace {
        let keyspace = self.spaces.get(&space);
        keyspace.expect("a store has a keyspace for each space")
    }

    /// Writes all records in memory to tables, which frees the journals.
    ///
    /// A journal is removed once all of its records are in tables of their spaces. A space with
    /// rare writes would keep journals forever, and so would a space whose latest records were
    /// removals that a merge has dropped. Each space therefore gets the removal of an unused key,
    /// and then all of them are written out.
    pub(super) fn write_out(&self) -> fjall::Result<()> {
        self.touch_all()?;
        for space in self.spaces.values() {
            self.memtables.seal(space)?;
        }
        Ok(())
    }

    /// Whether a commit returns without workers. Beyond these limits, `fjall` waits for them.
    fn takes_unaided(&self) -> bool {
        self.spaces
            .values()
            .all(|it| it.tree.l0_run_count() < RUNS_UNAIDED_MAX && it.sealed_memtable_count() < 4)
    }

    /// Whether any records are waiting for their table.
    pub(super) fn is_writing_out(&self) -> bool {
        let mut spaces = self.spaces.values();
        spaces.any(|space| space.sealed_memtable_count() > 0)
    }

    /// Writes a record to every space that is newer than its records in all journals: the removal
    /// of an unused key.
    fn touch_all(&self) -> fjall::Result<()> {
        let mut batch = self.durable_batch();
        for space in self.spaces.values() {
            batch.remove(space, NO_KEY);
        }
        batch.commit()
    }

    pub(super) fn durable_batch(&self) -> OwnedWriteBatch {
        let batch = self.database.batch();
        batch.durability(Some(PersistMode::SyncData))
    }

    fn commit(&self, group: &Group) -> fjall::Result<()> {
        // A resting engine has no filter, because its evacuations bypass this function.
        if self.background == Background::Works {
            let objects = group.changes().filter(|it| it.0 == Space::Objects);
            self.objects_filter
                .add(self.space(Space::Objects), objects.map(|it| it.1));
        }
        let mut batch = self.durable_batch();
        for (space, key, value) in group.changes() {
            match value {
                Some(value) => batch.insert(self.space(space), key, value),
                None => batch.remove(self.space(space), key),
            }
        }
        batch.commit()
    }

    fn scan(
        &self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        records_max: usize,
    ) -> fjall::Result<Vec<Record>> {
        let start = match after {
            Some(after) if after.starts_with(prefix) => Bound::Excluded(after),
            Some(after) if after > prefix => return Ok(Vec::new()),
            Some(_) | None => Bound::Included(prefix),
        };
        let end = end_of(prefix);
        let end = end.as_ref().map(Vec::as_slice);
        let mut records = Vec::new();
        let range = self.space(space).range::<&[u8], _>((start, end));
        for guard in range.take(records_max) {
            let (key, value) = guard.into_inner()?;
            records.push((key.to_vec(), value.to_vec()));
        }
        Ok(records)
    }
}

impl std::fmt::Debug for OpenDatabase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Open").finish_non_exhaustive()
    }
}

/// The options of a new keyspace, which `fjall` stores with it.
///
/// Merged tables have partitioned indexes and filters. A whole index can exceed its shard of the
/// block cache, of which there are four for each processor, and is then loaded for every read.
pub(super) fn keyspace_options() -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .max_memtable_size(MEMTABLE_BYTES_MAX)
        .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
        .manual_journal_persist(true)
        .index_block_partitioning_policy(PartitioningPolicy::new([false, true]))
        .filter_block_partitioning_policy(PartitioningPolicy::new([false, true]))
}

/// Returns the end of the keys with a prefix. Searching for the next existing key instead would
/// have to skip all removed ones, which takes long after the deletion of a million keys.
fn end_of(prefix: &[u8]) -> Bound<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if let Some(next) = last.checked_add(1) {
            end.push(next);
            return Bound::Excluded(end);
        }
    }
    Bound::Unbounded
}

/// Runs an operation that precedes the writing of a group. Any error means that the engine has
/// stopped.
fn unless_halted<T>(call: impl FnOnce() -> fjall::Result<T>) -> Result<T, CommitGroup> {
    match catch_panic(call) {
        Ok(done) => done.map_err(|error| halted(&error)),
        Err(reason) => Err(CommitGroup::Halted { reason }),
    }
}

fn as_text<T>(call: impl FnOnce() -> fjall::Result<T>) -> Result<T, String> {
    catch_panic(call)?.map_err(|error| error.to_string())
}

fn halted(error: &fjall::Error) -> CommitGroup {
    CommitGroup::Halted {
        reason: error.to_string(),
    }
}

fn journal_bytes(folder: &Path) -> u64 {
    let journals = fjall_journal::journals(folder).unwrap_or_default();
    let found = journals.iter().filter_map(|path| path.metadata().ok());
    found.map(|journal| allocated(&journal)).sum()
}

fn is_full(error: &fjall::Error) -> bool {
    let (fjall::Error::Io(cause) | fjall::Error::Storage(LsmError::Io(cause))) = error else {
        return false;
    };
    is_full_disk(cause)
}

/// Whether the disk or the quota of this user is exhausted.
pub(super) fn is_full_disk(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a foreign enum that grows; what is new is no known damage"
)]
fn read_failure(error: &fjall::Error) -> ReadEngine {
    let reason = error.to_string();
    match error {
        fjall::Error::Storage(
            LsmError::ChecksumMismatch { .. }
            | LsmError::Decompress(_)
            | LsmError::InvalidTag(_)
            | LsmError::InvalidTrailer
            | LsmError::InvalidHeader(_),
        )
        | fjall::Error::Decompress(_) => ReadEngine::Damaged { reason },
        _ => ReadEngine::Failed { reason },
    }
}

/// Maximum number of cached file handles. A small node has tens of tables, and a large one opens
/// some of them repeatedly.
const OPEN_FILES_MAX: usize = 256;

/// Number of workers. The first one only writes tables, so that no merge can delay it. With a
/// single worker, `fjall` 3.1 blocks forever on its own queue after a merge has lasted for 1,000
/// commits. While all other workers merge, the first one spins, which is rare with three others.
const WORKERS: usize = 4;

/// The size of a space's records in memory at which `fjall` itself asks a worker to write them,
/// which can block. The brake triggers this earlier. The value is stored when a store is created.
const MEMTABLE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// A journal that is longer than this many full memtables is replaced by a new one when there are
/// few writes.
const JOURNAL_MEMTABLES: u64 = 2;

/// On a full disk, a larger space is read only if much of it is known to be deleted.
const SURVEYED_BYTES: u64 = 256 << 20;
/// The number of unmerged tables at which `fjall` begins a merge.
const RUNS_MERGED: usize = 4;

/// Longer than any key in the store.
const NO_KEY: [u8; KEY_BYTES_MAX + 1] = [0xff; KEY_BYTES_MAX + 1];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_a_prefix_end_before_the_next_one() {
        assert_eq!(end_of(b"ab"), Bound::Excluded(b"ac".to_vec()));
        assert_eq!(end_of(&[7, 255, 255]), Bound::Excluded(vec![8]));
        assert_eq!(end_of(&[255]), Bound::Unbounded);
        assert_eq!(end_of(&[]), Bound::Unbounded);
    }
}
