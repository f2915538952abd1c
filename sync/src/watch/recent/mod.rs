//! The order of the latest changes in this store.
//!
//! It tells a client that was away which keys have changed since.
//!
//! The order contains the last change of each key, up to a limit for all namespaces together. When
//! the limit is reached, changes of the namespace that takes most space are dropped, so that a busy
//! namespace does not displace the others. The order is stored when the node is stopped, and the
//! next run deletes this record with its first batch. A run that crashes therefore leaves no order,
//! and its cursors are no longer valid.

pub(crate) mod changes;

use core::fmt;
use core::str::FromStr;
use std::collections::{BTreeMap, VecDeque};

use meshwork_crdt::ReplicaId;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::io::journal::Journal;
use crate::key::Key;
use crate::records;
use crate::records::meta;
use crate::storage::names::Names;
use crate::store::{ReadStore, Space, Store};
use crate::watch::recent::changes::Changes;

/// A place in the order of changes of one store.
///
/// Its text form can be stored anywhere, and remains valid after a clean restart of the node.
///
/// ```
/// let text = "00000000000000ff-1-2a";
/// let cursor: meshwork_sync::Cursor = text.parse()?;
/// assert_eq!(cursor.to_string(), text);
/// # Ok::<(), meshwork_sync::ParseCursor>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub(super) replica: ReplicaId,
    pub(super) run: u64,
    pub(super) change: u64,
}

/// The text is not a [`Cursor`].
///
/// The caller is at fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not a cursor; cursors look like 00000000000000ff-1-2a")]
pub struct ParseCursor;

/// The keys under a prefix that have changed since a cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedSince {
    /// The changed keys in the order of their latest changes, each with the cursor behind it. If
    /// there are many, this is only the first part.
    pub keys: Vec<(Key, Cursor)>,
    /// The cursor up to which `keys` contains all changes.
    pub upto: Cursor,
}

/// The reason why the changes since a cursor are unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LostPlace {
    /// The cursor belongs to another store.
    #[error(
        "this cursor is not valid here: it belongs to another node or mesh, or to a store that was replaced, or was mistyped"
    )]
    Elsewhere,
    /// The cursor belongs to an earlier run that crashed.
    #[error("the node crashed since then, and no longer knows earlier changes")]
    Ended,
    /// Too many keys have changed.
    #[error("too many keys have changed since then")]
    Forgotten,
    /// Some of the keys are placed on other members, and these were not reachable all the time.
    #[error(
        "this node stores only some of these keys, so it may have missed changes; a node that mirrors the namespace (`meshwork keep`) gets all of them"
    )]
    NotHere,
}

/// The order of changes.
#[derive(Debug)]
pub(super) struct Recent {
    pub(super) replica: ReplicaId,
    /// The number of the run. It increases if the order of the previous run is unknown.
    pub(super) run: u64,
    pub(super) last: u64,
    /// Batches that are not durable yet, each with the number of its first change.
    unsettled: VecDeque<(u64, u64)>,
    /// The last change that was dropped in namespaces without a log of their own.
    pub(super) forgotten: u64,
    /// The last change before which other nodes may have changed keys without reporting it.
    pub(super) lapsed: u64,
    pub(super) logs: BTreeMap<String, Changes>,
    bytes: usize,
    is_recorded: bool,
}

/// The record that a run leaves for the next one.
#[derive(Debug, Serialize, Deserialize)]
struct RecentRecord {
    run: u64,
    /// The order of changes. `None` while the run continues.
    order: Option<OrderRecord>,
}

#[derive(Debug, Serialize, Deserialize)]
struct OrderRecord {
    last: u64,
    forgotten: u64,
    logs: Vec<NamespaceRecord>,
}

#[derive(Debug, Serialize, Deserialize)]
struct NamespaceRecord {
    namespace: String,
    forgotten: u64,
    /// The number and the name of each change.
    changes: Vec<(u64, ByteBuf)>,
}

/// Maximum size in bytes of all changes together, which is enough for some 20,000 of them.
const BYTES_MAX: usize = 1 << 20;

const NAMESPACES_MAX: usize = 1_000;

impl Cursor {
    /// Whether this is the same place in the order of changes as another one, or a later one.
    ///
    /// Places of different stores, and of runs that were not stopped cleanly, are not comparable.
    #[must_use]
    pub fn has_reached(&self, other: &Self) -> bool {
        (self.replica, self.run) == (other.replica, other.run) && self.change >= other.change
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:x}-{:x}", self.replica, self.run, self.change)
    }
}

impl FromStr for Cursor {
    type Err = ParseCursor;

    fn from_str(text: &str) -> Result<Self, ParseCursor> {
        let (replica, place) = text.split_once('-').ok_or(ParseCursor)?;
        let (run, change) = place.split_once('-').ok_or(ParseCursor)?;
        let number = |text| u64::from_str_radix(text, 16).ok().ok_or(ParseCursor);
        Ok(Self {
            replica: replica.parse().ok().ok_or(ParseCursor)?,
            run: number(run)?,
            change: number(change)?,
        })
    }
}

impl Recent {
    /// Continues the order of the previous run, if that run was stopped cleanly. A release that
    /// does not know this order does not write name records either. The order is therefore only
    /// used if these are complete.
    pub(super) fn restore(
        store: &dyn Store,
        replica: ReplicaId,
        names: &Names,
        last_dot: u64,
    ) -> Result<Self, ReadStore> {
        let recorded = match store.get(Space::Meta, meta::RECENT) {
            Err(ReadStore::Damaged { .. }) => None,
            recorded => recorded?,
        };
        let recorded = recorded.and_then(|bytes| records::decode::<RecentRecord>(&bytes).ok());
        let mut recent = Self {
            replica,
            run: recorded.as_ref().map_or(last_dot, |record| record.run) + 1,
            last: 0,
            unsettled: VecDeque::new(),
            forgotten: 0,
            lapsed: 0,
            logs: BTreeMap::new(),
            bytes: 0,
            is_recorded: true,
        };
        if let Some(RecentRecord {
            run,
            order: Some(order),
        }) = recorded.filter(|_| *names == Names::Whole)
        {
            recent.run = run;
            recent.last = order.last;
            recent.forgotten = order.forgotten;
            for record in order.logs {
                let NamespaceRecord {
                    namespace,
                    forgotten,
                    changes,
                } = record;
                let mut log = Changes::new(forgotten);
                for (change, name) in changes {
                    if let Ok(key) = Key::new(&namespace, &name) {
                        log.add(change, &key);
                    }
                }
                recent.bytes += log.bytes();
                recent.logs.insert(namespace, log);
            }
        }
        Ok(recent)
    }

    /// Adds a place to the order. The first one after a start deletes the stored order, which is no
    /// longer complete.
    fn advance(&mut self, journal: &mut Journal) -> u64 {
        if self.is_recorded {
            self.is_recorded = false;
            self.record(journal, None);
        }
        self.last += 1;
        let batch = journal.latest();
        let is_new = self
            .unsettled
            .back()
            .is_none_or(|(before, _)| *before < batch);
        if is_new && !journal.is_durable(batch) {
            self.unsettled.push_back((batch, self.last));
        }
        self.last
    }

    fn record(&self, journal: &mut Journal, order: Option<OrderRecord>) {
        let run = self.run;
        let record = records::encode(&RecentRecord { run, order });
        journal.put(Space::Meta, meta::RECENT.to_vec(), record);
    }

    /// Adds the change of a key that is part of the journal's latest batch.
    pub(super) fn add(&mut self, journal: &mut Journal, key: &Key) {
        let change = self.advance(journal);
        if !self.logs.contains_key(key.namespace()) {
            self.begin_log(key.namespace(), self.forgotten);
        }
        if let Some(log) = self.logs.get_mut(key.namespace()) {
            self.bytes -= log.bytes();
            log.add(change, key);
            self.bytes += log.bytes();
        }
        while self.bytes > BYTES_MAX
            && let Some(log) = self.logs.values_mut().max_by_key(|log| log.bytes())
        {
            self.bytes -= log.bytes();
            log.make_room();
            self.bytes += log.bytes();
        }
    }

    fn begin_log(&mut self, namespace: &str, forgotten: u64) {
        if self.logs.len() >= NAMESPACES_MAX {
            let quiet = self.logs.iter().min_by_key(|(_, log)| log.last());
            let quiet = quiet.map(|(name, log)| (name.clone(), log.last()));
            if let Some((name, last)) = quiet {
                self.forgotten = self.forgotten.max(last);
                self.end_log(&name);
            }
        }
        self.logs
            .insert(namespace.to_owned(), Changes::new(forgotten));
    }

    fn end_log(&mut self, namespace: &str) {
        let ended = self.logs.remove(namespace);
        self.bytes -= ended.map_or(0, |log| log.bytes());
    }

    /// Invalidates earlier cursors for a namespace, because changes after them may be missing.
    pub(super) fn begin_anew(&mut self, journal: &mut Journal, namespace: &str) {
        let change = self.advance(journal);
        self.end_log(namespace);
        self.begin_log(namespace, change);
    }

    /// Invalidates earlier cursors for all namespaces.
    pub(super) fn begin_all_anew(&mut self, journal: &mut Journal) {
        self.forgotten = self.advance(journal);
        self.logs.clear();
        self.bytes = 0;
    }

    /// Adds a place that separates earlier changes from later ones, and returns it.
    pub(super) fn pass(&mut self, journal: &mut Journal) -> u64 {
        self.advance(journal)
    }

    /// Records that other nodes may have changed keys without reporting it to this node.
    pub(super) fn lapse(&mut self, journal: &mut Journal) {
        self.lapsed = self.advance(journal);
    }

    /// Handles a batch that has become durable.
    pub(super) fn stored(&mut self, journal: &Journal) {
        let is_durable = |(batch, _): &mut (u64, u64)| journal.is_durable(*batch);
        while self.unsettled.pop_front_if(is_durable).is_some() {}
    }

    /// The last change that is durable together with all earlier ones.
    pub(super) fn settled(&self) -> u64 {
        let first = self.unsettled.front();
        first.map_or(self.last, |(_, change)| change - 1)
    }

    pub(super) fn at(&self, change: u64) -> Cursor {
        Cursor {
            replica: self.replica,
            run: self.run,
            change,
        }
    }

    /// Stores the order for the next run.
    pub(super) fn write_down(&mut self, journal: &mut Journal) {
        let logs = self.logs.iter().map(|(namespace, log)| {
            let changes = log.since(0).into_iter();
            let changes = changes.map(|(change, name)| (change, ByteBuf::from(name)));
            NamespaceRecord {
                namespace: namespace.clone(),
                forgotten: log.forgotten,
                changes: changes.collect(),
            }
        });
        let order = OrderRecord {
            last: self.last,
            forgotten: self.forgotten,
            logs: logs.collect(),
        };
        self.record(journal, Some(order));
        self.is_recorded = true;
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    recent_changes,
    crate::records::RECORD_VERSION,
    [RecentRecord]
);

#[cfg(test)]
mod tests {
    use super::changes::CHANGE_BYTES;
    use super::*;
    use crate::store::memory::MemoryStore;

    const ME: ReplicaId = ReplicaId::from_bytes([1; 8]);

    fn restored(record: Option<Vec<u8>>, names: &Names) -> Recent {
        let record = record.map(|value| (meta::RECENT.to_vec(), value));
        Recent::restore(&MemoryStore::with(Space::Meta, record), ME, names, 0).unwrap()
    }

    /// Makes the open batch durable. Returns the stored order of changes.
    fn store(recent: &mut Recent, journal: &mut Journal) -> Option<Vec<u8>> {
        let Some(crate::output::Output::Store { id, batch }) = journal.next_batch() else {
            return None;
        };
        journal.stored(id);
        recent.stored(journal);
        let last = batch.changes.last()?;
        match last {
            crate::store::Change::Put { value, .. } => Some(value.clone()),
            crate::store::Change::Delete { .. } => None,
        }
    }

    fn key(namespace: &str, n: usize) -> Key {
        Key::new(namespace, format!("{n:08}").as_bytes()).unwrap()
    }

    #[test]
    fn a_cursor_is_read_as_it_is_written() {
        let cursor = restored(None, &Names::Whole).at(77);
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
        for wrong in ["", "1-2-3", "0101010101010101-1", "0101010101010101-1-x"] {
            assert_eq!(wrong.parse::<Cursor>(), Err(ParseCursor), "{wrong}");
        }
    }

    #[test]
    fn a_busy_namespace_takes_no_place_of_a_quiet_one() {
        let (mut recent, mut journal) = (restored(None, &Names::Whole), Journal::new());
        recent.add(&mut journal, &key("quiet", 0));
        for n in 0..BYTES_MAX / CHANGE_BYTES {
            recent.add(&mut journal, &key("busy", n));
            recent.add(&mut journal, &key("busy", n));
        }
        assert_eq!(recent.logs["quiet"].since(0).len(), 1);
        let busy = &recent.logs["busy"];
        assert!(busy.forgotten > 0 && busy.since(0).len() > 10_000);
        let bytes: usize = recent.logs.values().map(Changes::bytes).sum();
        assert!(recent.bytes == bytes && bytes <= BYTES_MAX);
        for n in 0..2 * NAMESPACES_MAX {
            recent.add(&mut journal, &key(&format!("n{n}"), n));
        }
        assert_eq!(recent.logs.len(), NAMESPACES_MAX);
        assert!(recent.forgotten > 0 && !recent.logs.contains_key("quiet"));
    }

    #[test]
    fn nothing_is_settled_before_the_disk_has_it() {
        let (mut recent, mut journal) = (restored(None, &Names::Whole), Journal::new());
        journal.put(Space::Meta, vec![1], vec![1]);
        recent.add(&mut journal, &key("a", 1));
        recent.add(&mut journal, &key("a", 2));
        assert_eq!(recent.settled(), 0);
        store(&mut recent, &mut journal);
        assert_eq!(recent.settled(), 2);
    }

    #[test]
    fn the_order_outlives_a_stop_and_nothing_else() {
        let (mut recent, mut journal) = (restored(None, &Names::Whole), Journal::new());
        recent.add(&mut journal, &key("a", 1));
        let running = store(&mut recent, &mut journal);
        recent.write_down(&mut journal);
        let stopped = store(&mut recent, &mut journal);
        let again = restored(stopped.clone(), &Names::Whole);
        assert_eq!(again.at(again.last), recent.at(recent.last));
        assert_eq!(again.logs["a"].since(0), recent.logs["a"].since(0));
        // An earlier release does not record its changes.
        let downgraded = restored(stopped, &Names::Writing);
        for other in [restored(running, &Names::Whole), downgraded] {
            assert!(other.run > recent.run && other.logs.is_empty());
        }
        recent.add(&mut journal, &key("a", 2));
        let changed = store(&mut recent, &mut journal);
        assert!(restored(changed, &Names::Whole).run > recent.run);
    }
}
