//! Projections: a state that a function computes from the entries of a stream.

use std::collections::BTreeSet;
use std::fmt;

use meshwork_crdt::{CausalContext, Op};
use meshwork_sync::{Cursor, EntryId, Expires, Key};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::entry::LogEntry;
use super::error::LogError;
use super::handle::EventLog;
use super::read::{ListedIds, PAGE_MAX};
use super::snapshots::{EntryTally, Snapshots};
use crate::keys::Watch;
use crate::planted::{NodeBug, planted};

/// A state that a function computes from all entries of an [`EventLog`], in their order.
///
/// After a late or deleted entry, the projection goes back to a snapshot before it, and applies the
/// function again from there. The function must therefore depend on its arguments alone, and have no
/// other effects.
///
/// The snapshots are a key beside the entries. They contain the state together with its place in the
/// stream, so each entry counts once, even if the program is killed. The same projection on another
/// node continues from them.
///
/// Entries that expire stay in the state, if the projection is [saved](Self::save) at least once in
/// each half of their lifetime. An entry that arrives later than half a lifetime may be left out.
///
/// ```no_run
/// # use meshwork_node as meshwork;
/// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let add = |sum: &mut u64, entry: &meshwork::LogEntry| *sum += entry.value().unwrap_or(0_u64);
/// let mut paid = mesh.log("orders/7")?.project("paid", 0, add).await?;
/// loop {
///     println!("paid so far: {}", paid.next().await?);
/// }
/// # }
/// ```
pub struct Projection<S, F> {
    log: EventLog,
    key: Key,
    function: F,
    snapshots: Snapshots<S>,
    /// The place in the order of changes of this node up to which the snapshots were checked. `None`
    /// if all of them have to be checked.
    checked: Option<Cursor>,
    watch: Watch,
    /// Whether the state may lack changes that the watch has reported.
    is_behind: bool,
    /// Whether the state may differ from the last one that [`Self::next`] has returned.
    is_new: bool,
    /// The number of changes of the state since it was saved.
    unsaved: usize,
    /// When the state was saved, in milliseconds since 1970.
    saved_ms: u64,
    expired_since_ms: Option<u64>,
}

/// The snapshots are saved after so many entries, or with the first change after so much time.
const SAVE_AFTER: usize = 256;
const SAVE_AFTER_MS: u64 = 10_000;

impl EventLog {
    /// Opens a projection by its name, from its stored snapshots or else from the initial state.
    ///
    /// A projection with another function or another type of state needs another name. To use it
    /// without a network, [mirror](crate::Mesh::keep) the namespace.
    ///
    /// # Errors
    /// [`LogError`] if the snapshots cannot be read, or are of another type.
    pub async fn project<S, F>(
        &self,
        name: &str,
        initial: S,
        function: F,
    ) -> Result<Projection<S, F>, LogError>
    where
        S: Clone + Serialize + DeserializeOwned,
        F: FnMut(&mut S, &LogEntry),
    {
        let key = self.key(format_args!("snapshots/{name}.json"))?;
        let watch = self.watch().await?;
        let stored = self.stored(&key).await?;
        Ok(Projection {
            log: self.clone(),
            key,
            function,
            snapshots: stored.unwrap_or_else(|| Snapshots::new(initial)),
            checked: None,
            watch,
            is_behind: true,
            is_new: true,
            unsaved: 0,
            saved_ms: 0,
            expired_since_ms: None,
        })
    }

    /// Reads stored snapshots. Of concurrent ones, it returns those that reach furthest.
    async fn stored<S: Clone + DeserializeOwned>(
        &self,
        key: &Key,
    ) -> Result<Option<Snapshots<S>>, LogError> {
        let found = self.mesh.read(key, CausalContext::new(), self.options);
        let object = found.await?.object;
        let values = object
            .as_register()
            .into_iter()
            .flat_map(|it| it.siblings());
        let all = values.map(|(_, _, value)| serde_json::from_slice::<Snapshots<S>>(value));
        let all = all.collect::<Result<Vec<_>, _>>();
        let all = all.map_err(|error| LogError::Snapshot {
            key: key.to_string(),
            reason: error.to_string(),
        })?;
        Ok(all.into_iter().max_by_key(|it| (it.base_upto(), it.upto())))
    }

    /// Lists ids like [`Self::list`], but only if no entry can be missing.
    async fn list_all(&self, after: Option<EntryId>) -> Result<ListedIds, LogError> {
        let listed = self.list(after, PAGE_MAX).await?;
        match listed.missing {
            0 => Ok(listed),
            missing => Err(LogError::Incomplete { missing }),
        }
    }
}

impl<S, F> Projection<S, F>
where
    S: Clone + Serialize + DeserializeOwned,
    F: FnMut(&mut S, &LogEntry),
{
    /// Applies the entries that the state lacks, and returns it.
    ///
    /// Dropping the future is safe: the next call continues the work.
    ///
    /// # Errors
    /// [`LogError`] if the entries cannot be read, or the snapshots cannot be written. The call can
    /// be repeated.
    pub async fn catch_up(&mut self) -> Result<&S, LogError> {
        let day_ms = self.log.mesh.call(|node, _| node.replication().day_ms());
        let day_ms = day_ms.await.ok_or(LogError::STOPPED)?;
        self.settle(day_ms).await?;
        self.check(day_ms).await?;
        let mut after = self.snapshots.upto();
        loop {
            let listed = self.log.list_all(after).await?;
            let entries = self.log.entries(&listed.ids).await?;
            for entry in &entries {
                self.snapshots.apply(entry, &mut self.function);
            }
            self.note_changes(entries.len());
            after = listed.ids.last().copied();
            if !listed.more {
                break;
            }
        }
        self.snapshots.caught_up_ms = Some(day_ms);
        if self.unsaved >= SAVE_AFTER || self.is_due(day_ms) {
            self.save().await?;
            self.saved_ms = day_ms;
        }
        Ok(self.snapshots.state())
    }

    /// Returns the present state at first, and then waits until entries have changed it.
    ///
    /// Dropping the future loses no change.
    ///
    /// # Errors
    /// The same as for [`catch_up`](Self::catch_up).
    pub async fn next(&mut self) -> Result<&S, LogError> {
        loop {
            if !self.is_behind {
                self.watch.next().await.ok_or(LogError::STOPPED)?;
                self.is_behind = true;
            }
            self.watch.skip_queued();
            self.catch_up().await?;
            self.is_behind = false;
            if std::mem::take(&mut self.is_new) {
                return Ok(self.snapshots.state());
            }
        }
    }

    /// Returns the time from which the state may lack entries, because the projection did not run for
    /// longer than their lifetime. In milliseconds since 1970. The node also logs a warning.
    #[must_use]
    pub const fn expired_since_ms(&self) -> Option<u64> {
        self.expired_since_ms
    }

    /// Stores the snapshots if they have changed. The other methods do this after 256 entries, or
    /// ten seconds after the last time.
    ///
    /// # Errors
    /// [`LogError`] if the snapshots cannot be written. Up to nine copies of the state have to fit
    /// into one value.
    pub async fn save(&mut self) -> Result<(), LogError> {
        if self.unsaved == 0 {
            return Ok(());
        }
        let json = serde_json::to_vec(&self.snapshots).map_err(LogError::json)?;
        let EventLog { mesh, options, .. } = &self.log;
        let written = mesh.write_until(&self.key, Op::Put(json), Expires::Never, *options);
        written.await?;
        self.unsaved = 0;
        Ok(())
    }

    /// Moves the base behind the entries that expire soon. If this projection has not run for some
    /// time, the stored snapshots of another node may contain entries that have expired meanwhile.
    async fn settle(&mut self, day_ms: u64) -> Result<(), LogError> {
        if self.is_due(day_ms) && self.checked.is_some() {
            let mut stored = self.log.stored::<S>(&self.key).await?;
            if let Some(stored) = &mut stored {
                stored.settle(day_ms);
            }
            let upto = self.snapshots.upto();
            if let Some(stored) = stored.filter(|stored| stored.base_upto() > upto) {
                (self.snapshots, self.checked, self.is_new) = (stored, None, true);
            }
        }
        self.snapshots.settle(day_ms);
        Ok(())
    }

    /// Goes back to the last snapshot that has exactly the present entries up to its place.
    async fn check(&mut self, day_ms: u64) -> Result<(), LogError> {
        let (doubted, place) = self.doubted(day_ms).await?;
        self.note_expired(&doubted, day_ms);

        let ranges = self.snapshots.ranges().into_iter();
        for range in ranges.filter(|range| doubted.covers(range.after, range.upto)) {
            let (mut tally, mut after) = (EntryTally::default(), range.after);
            loop {
                let listed = self.log.list_all(after).await?;
                let within = listed.ids.iter().filter(|id| **id <= range.upto);
                within.for_each(|id| tally.add(*id));
                after = listed.ids.last().copied();
                if !listed.more || after >= Some(range.upto) {
                    break;
                }
            }
            if tally != range.tally {
                self.snapshots.rewind(&range);
                self.note_changes(1);
                break;
            }
        }
        self.checked = place;
        Ok(())
    }

    /// Reports entries that may have expired before the function has seen them.
    fn note_expired(&mut self, doubted: &DoubtedIds, day_ms: u64) {
        let caught_up_ms = self.snapshots.caught_up_ms;
        let Some(since_ms) = caught_up_ms.filter(|it| self.snapshots.has_expired(*it, day_ms))
        else {
            return;
        };

        // The changes of this node show whether the stream was only idle.
        let may_lack_entries = match doubted {
            DoubtedIds::All => true,
            DoubtedIds::Some(ids) => {
                let mut unseen = ids.iter().filter(|it| Some(**it) > self.snapshots.upto());
                unseen.any(|it| self.snapshots.has_expired(it.at_ms(), day_ms))
            }
        };
        if may_lack_entries && self.expired_since_ms.is_none() {
            tracing::warn!(key = %self.key, since_ms, "entries may have expired before a projection has read them");
            self.expired_since_ms = Some(since_ms);
        }
    }

    /// Returns the ids that may have changed since the last check, and the place behind them.
    async fn doubted(&mut self, day_ms: u64) -> Result<(DoubtedIds, Option<Cursor>), LogError> {
        if self.log.is_strong().await.ok_or(LogError::STOPPED)? {
            // No entry is late there. Deleted ones are looked for from time to time.
            return Ok(match self.is_due(day_ms) {
                true => (DoubtedIds::All, None),
                false => (DoubtedIds::Some(BTreeSet::new()), None),
            });
        }
        let Some(since) = self.checked else {
            let doubted = match planted(NodeBug::SnapshotsUnchecked) {
                true => DoubtedIds::Some(BTreeSet::new()),
                false => DoubtedIds::All,
            };
            let place = self.log.mesh.present_place(&self.log.keys).await?;
            return Ok((doubted, Some(place)));
        };
        let changed = self.log.changed(since, None, usize::MAX).await?;
        let doubted = match changed.lost {
            Some(_) => DoubtedIds::All,
            None if planted(NodeBug::LateEntriesIgnored) => DoubtedIds::Some(BTreeSet::new()),
            None => DoubtedIds::Some(changed.ids),
        };
        Ok((doubted, Some(changed.upto)))
    }

    /// Whether the periodic work is due.
    const fn is_due(&self, day_ms: u64) -> bool {
        day_ms.abs_diff(self.saved_ms) >= SAVE_AFTER_MS
    }

    const fn note_changes(&mut self, changes: usize) {
        self.unsaved += changes;
        self.is_new |= changes > 0;
    }
}

/// The ids of the entries that may have arrived or disappeared.
enum DoubtedIds {
    All,
    Some(BTreeSet<EntryId>),
}

impl DoubtedIds {
    /// Whether one of the ids is in a range.
    fn covers(&self, after: Option<EntryId>, upto: EntryId) -> bool {
        match self {
            Self::All => true,
            Self::Some(ids) => ids.range(..=upto).next_back().copied() > after,
        }
    }
}

impl<S, F> fmt::Debug for Projection<S, F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Projection")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}
