//! The log of the group on this node: completely in memory, with a copy in the store.

mod checksums;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use meshwork_sync::{Batch, ReadStore, Space, Store};
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::position::Checksum;
use super::records::{
    BASE, Base, Blob, Body, CONFIG, Config, ENTRIES, HARD, HEAD, Hard, Head, LogEntry, OpenGroup,
    PARTS, SNAPSHOT, SnapshotHead, VoterId, damaged, decode, encode, entry_key, part_key, read,
    required, unreadable,
};

/// The log, vote, voters and snapshot of this node. Each change is also added to a [`Batch`].
#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) head: Head,
    hard: Hard,
    config: Config,
    snapshot: SnapshotHead,
    base: Base,
    entries: VecDeque<Entry>,
    /// The [`Checksum::origin`] of `sums`.
    origin: u64,
    /// The checksums at the base and at each entry.
    sums: VecDeque<u64>,
    /// The latest terms of compacted entries, each with their indexes.
    compacted: Vec<(u64, core::ops::Range<u64>)>,
    bytes: usize,
    /// The keys of records from earlier runs that do not belong to the log.
    leftovers: Vec<Vec<u8>>,
}

impl Log {
    /// Creates a log that begins at a snapshot, for a new group or for a node that has received the
    /// snapshot.
    pub(crate) fn begin(head: Head, hard: Hard, snapshot: SnapshotHead, batch: &mut Batch) -> Self {
        let log = Self {
            head,
            hard,
            config: snapshot.config.clone(),
            base: Base {
                index: snapshot.index,
                term: snapshot.term,
            },
            origin: snapshot.index,
            sums: [0].into(),
            compacted: Vec::new(),
            snapshot,
            entries: VecDeque::new(),
            bytes: 0,
            leftovers: Vec::new(),
        };
        batch.put(Space::Strong, HEAD, encode(&log.head));
        batch.put(Space::Strong, HARD, encode(&log.hard));
        batch.put(Space::Strong, CONFIG, encode(&log.config));
        batch.put(Space::Strong, BASE, encode(&log.base));
        batch.put(Space::Strong, SNAPSHOT, encode(&log.snapshot));
        log
    }

    /// Reads the log of an earlier run. Returns `None` if this store belongs to no group.
    ///
    /// # Errors
    /// [`OpenGroup`] if a record is damaged or missing. Damaged records are not skipped, because
    /// they may contain a promise of this voter.
    pub(crate) fn open(store: &Arc<dyn Store + Send + Sync>) -> Result<Option<Self>, OpenGroup> {
        let store = &**store;
        let Some(head) = read(store, HEAD)? else {
            return Ok(None);
        };
        let mut log = Self {
            head,
            hard: required(store, HARD)?,
            config: required(store, CONFIG)?,
            snapshot: required(store, SNAPSHOT)?,
            base: required(store, BASE)?,
            origin: 0,
            sums: VecDeque::new(),
            compacted: Vec::new(),
            entries: VecDeque::new(),
            bytes: 0,
            leftovers: Vec::new(),
        };
        let checksum = log.read_checksum(store);
        log.begin_sums(checksum);
        log.read_entries(store)?;
        log.find_idle_parts(store)?;
        let last = log.last();
        let blank = log.snapshot.index == 0;
        if !(blank || log.config.is_sound()) || log.hard.commit > last || log.snapshot.index > last
        {
            return Err(damaged(HARD));
        }
        Ok(Some(log))
    }

    /// Reads the entries up to the end of the log.
    ///
    /// Terms never decrease along a log. If the term of an entry is lower than that of the previous
    /// one, a full disk had refused the entry, and it became visible later. The same applies to all
    /// entries after it.
    fn read_entries(&mut self, store: &dyn Store) -> Result<(), OpenGroup> {
        let mut after = entry_key(self.base.index);
        let mut term = self.base.term;
        loop {
            let page = store.scan(Space::Strong, ENTRIES, Some(&after), 256);
            let page = page.map_err(unreadable)?;
            let Some((key, _)) = page.last() else {
                return Ok(());
            };
            after.clone_from(key);
            for (key, bytes) in &page {
                if !self.leftovers.is_empty() {
                    self.leftovers.push(key.clone());
                    continue;
                }
                let index = self.last() + 1;
                let entry: Option<LogEntry> = decode(bytes);
                let entry = entry.filter(|_| *key == entry_key(index));
                let entry = entry.ok_or_else(|| damaged(&entry_key(index)))?;
                if entry.term < term {
                    self.leftovers.push(key.clone());
                    continue;
                }
                term = entry.term;
                self.push(to_raft(index, entry));
            }
        }
    }

    /// Finds the parts of snapshots that were not complete when an earlier run ended.
    fn find_idle_parts(&mut self, store: &dyn Store) -> Result<(), OpenGroup> {
        let counts = part_key(self.snapshot.index, u32::MAX);
        let of_snapshot = counts.len() - size_of::<u32>();
        let mut after = PARTS.to_vec();
        loop {
            // The records are read one by one, because a damaged record makes its whole page
            // unreadable.
            let found = match store.scan(Space::Strong, PARTS, Some(&after), 1) {
                Ok(page) => page.into_iter().next().map(|(key, _)| key),
                Err(ReadStore::Damaged { key, .. }) => Some(key),
                Err(error) => return Err(error.into()),
            };
            let Some(key) = found else {
                return Ok(());
            };
            if key.get(..of_snapshot) == counts.get(..of_snapshot) {
                after.clone_from(&counts);
            } else {
                after.clone_from(&key);
                self.leftovers.push(key);
            }
        }
    }

    /// Deletes the records of earlier runs that do not belong to the log.
    pub(crate) fn tidy_up(&mut self, batch: &mut Batch) {
        for key in self.leftovers.drain(..) {
            batch.delete(Space::Strong, key);
        }
    }

    pub(crate) const fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) const fn snapshot(&self) -> &SnapshotHead {
        &self.snapshot
    }

    /// Returns the index of the last entry.
    pub(crate) fn last(&self) -> u64 {
        self.base.index + self.entries.len() as u64
    }

    /// Returns the greatest term that this voter knows.
    pub(crate) fn last_term(&self) -> u64 {
        let last = self.entries.back().map_or(self.base.term, |last| last.term);
        last.max(self.hard.term)
    }

    /// Returns the entry after which the log begins.
    pub(crate) const fn base(&self) -> Base {
        self.base
    }

    /// Returns the size of the entries after the snapshot, in bytes.
    pub(crate) fn bytes_behind_snapshot(&self) -> usize {
        let skipped = usize::try_from(self.snapshot.index - self.base.index).unwrap_or(usize::MAX);
        self.entries.iter().skip(skipped).map(bytes_of).sum()
    }

    /// Returns the size of all entries in the log, in bytes.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends entries. They replace the existing entries from the first new index on.
    pub(crate) fn append(&mut self, entries: Vec<Entry>, batch: &mut Batch) {
        if let Some(first) = entries.first() {
            self.replace_from(first.index, entries, batch);
        }
    }

    /// Replaces all entries from an index on.
    pub(crate) fn replace_from(&mut self, first: u64, entries: Vec<Entry>, batch: &mut Batch) {
        let last = self.last();
        while self.last() >= first
            && let Some(old) = self.entries.pop_back()
        {
            self.bytes -= bytes_of(&old);
            self.sums.pop_back();
        }
        for entry in entries {
            let index = entry.index;
            batch.put(Space::Strong, entry_key(index), encode(&from_raft(&entry)));
            self.push(entry);
        }
        for index in self.last() + 1..=last {
            batch.delete(Space::Strong, entry_key(index));
        }
    }

    pub(crate) fn set_hard(&mut self, hard: &HardState, batch: &mut Batch) {
        self.hard = Hard {
            term: hard.term,
            vote: hard.vote,
            commit: hard.commit,
        };
        batch.put(Space::Strong, HARD, encode(&self.hard));
    }

    /// Stores the commit index, so that a restarted voter knows it without the others.
    pub(crate) fn set_commit(&mut self, commit: u64, batch: &mut Batch) {
        if self.hard.commit < commit {
            self.hard.commit = commit;
            batch.put(Space::Strong, HARD, encode(&self.hard));
        }
    }

    /// Stores the voters as of an applied entry, and the fact that this entry is committed. A voter
    /// that forgot either could mistake an old majority for the current one.
    pub(crate) fn set_config(&mut self, config: Config, batch: &mut Batch) {
        self.hard.commit = self.hard.commit.max(config.index);
        self.config = config;
        batch.put(Space::Strong, HARD, encode(&self.hard));
        batch.put(Space::Strong, CONFIG, encode(&self.config));
    }

    /// Activates a newer snapshot. The log still contains the entries since the previous snapshot,
    /// for followers that lag slightly.
    pub(crate) fn compact(&mut self, snapshot: SnapshotHead, batch: &mut Batch) {
        let (old, before) = (core::mem::replace(&mut self.snapshot, snapshot), self.bytes);
        batch.put(Space::Strong, SNAPSHOT, encode(&self.snapshot));
        for part in 0..old.parts {
            batch.delete(Space::Strong, part_key(old.index, part));
        }
        for index in self.base.index + 1..=old.index {
            batch.delete(Space::Strong, entry_key(index));
            if let Some(entry) = self.entries.pop_front() {
                self.bytes -= bytes_of(&entry);
                self.sums.pop_front();
                self.note_compacted(&entry);
            }
        }
        let freed = old.bytes + (before - self.bytes) as u64;
        if freed >= 1 << 20 {
            batch.frees(Space::Strong, freed);
        }
        self.base = Base {
            index: old.index,
            term: old.term,
        };
        batch.put(Space::Strong, BASE, encode(&self.base));
        self.store_checksum(batch);
    }

    /// Continues from a snapshot of the leader, and deletes the old log.
    pub(crate) fn install(
        &mut self,
        snapshot: SnapshotHead,
        checksum: Option<Checksum>,
        batch: &mut Batch,
    ) {
        self.delete_all(batch);
        let hard = Hard {
            commit: self.hard.commit.max(snapshot.index),
            ..self.hard
        };
        *self = Self::begin(self.head, hard, snapshot, batch);
        self.begin_sums(checksum);
        self.store_checksum(batch);
    }

    /// Deletes the entries and the snapshot. Another log replaces them in the same batch.
    pub(crate) fn delete_all(&self, batch: &mut Batch) {
        for index in self.base.index + 1..=self.last() {
            batch.delete(Space::Strong, entry_key(index));
        }
        for part in 0..self.snapshot.parts {
            batch.delete(Space::Strong, part_key(self.snapshot.index, part));
        }
        let entries = self.leftovers.iter().filter(|key| key.starts_with(ENTRIES));
        for key in entries {
            batch.delete(Space::Strong, key.as_slice());
        }
    }

    fn push(&mut self, entry: Entry) {
        self.bytes += bytes_of(&entry);
        self.push_sum(&entry);
        self.entries.push_back(entry);
    }

    fn entry(&self, index: u64) -> Option<&Entry> {
        let place = index.checked_sub(self.base.index + 1)?;
        self.entries.get(usize::try_from(place).ok()?)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let mut hard = HardState::default();
        hard.term = self.hard.term;
        hard.vote = self.hard.vote;
        hard.commit = self.hard.commit.max(self.snapshot.index);
        Ok(RaftState::new(hard, conf_state(&self.config)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base.index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        let mut room = max_size.into().unwrap_or(u64::MAX);
        let mut entries = Vec::new();
        for index in low..high {
            let Some(entry) = self.entry(index) else {
                return Err(raft::Error::Store(StorageError::Unavailable));
            };
            let bytes = bytes_of(entry) as u64;
            if bytes > room && !entries.is_empty() {
                break;
            }
            room = room.saturating_sub(bytes);
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.index {
            return Ok(self.base.term);
        }
        // After the installation of a snapshot, only the term of its last entry is known.
        if index < self.base.index {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        let entry = self.entry(index);
        entry
            .map(|entry| entry.term)
            .ok_or(raft::Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        // A member does not accept a snapshot that does not list it. The group then creates a new
        // one.
        let known = self.snapshot.config.members().contains(&to);
        if self.snapshot.index < request_index || !known {
            let wait = StorageError::SnapshotTemporarilyUnavailable;
            return Err(raft::Error::Store(wait));
        }
        Ok(snapshot_of(&self.snapshot))
    }
}

/// Returns the description of a snapshot for raft. The parts of the snapshot are transferred
/// separately.
pub(crate) fn snapshot_of(head: &SnapshotHead) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = head.index;
    metadata.term = head.term;
    metadata.set_conf_state(conf_state(&head.config));
    snapshot
}

pub(crate) fn conf_state(config: &Config) -> ConfState {
    let ids = |ids: &BTreeSet<VoterId>| ids.iter().copied().collect();
    ConfState {
        voters: ids(&config.voters),
        voters_outgoing: ids(&config.outgoing),
        learners: ids(&config.learners),
        learners_next: ids(&config.learners_next),
        auto_leave: config.auto_leave,
        ..ConfState::default()
    }
}

pub(crate) fn from_raft(entry: &Entry) -> LogEntry {
    let body = match entry.entry_type {
        EntryType::EntryNormal => Body::Commands(Blob(entry.data.clone())),
        // `data` contains the change as protobuf, which only raft reads. `context` contains it in
        // our own encoding.
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
            Body::Config(Blob(entry.context.clone()))
        }
    };
    LogEntry {
        term: entry.term,
        body,
    }
}

pub(crate) fn to_raft(index: u64, entry: LogEntry) -> Entry {
    let mut raft = Entry {
        index,
        term: entry.term,
        ..Entry::default()
    };
    match entry.body {
        Body::Commands(Blob(data)) => raft.data = data,
        Body::Config(Blob(context)) => {
            raft.set_entry_type(EntryType::EntryConfChangeV2);
            raft.context = context;
        }
    }
    raft
}

/// Returns the approximate size of an entry in memory.
fn bytes_of(entry: &Entry) -> usize {
    entry.data.len() + entry.context.len() + ENTRY_BYTES
}

const ENTRY_BYTES: usize = 64;
