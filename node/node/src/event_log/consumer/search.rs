//! Finds the entries that a consumer has not confirmed.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use meshwork_sync::{Cursor, EntryId, Key, List, Prefix};

use super::LogConsumer;
use super::marks::{MarkGroup, StoredMarks};
use super::receipt::{SearchPlace, StoredCursor};
use crate::driver::Since;
use crate::event_log::LogError;
use crate::event_log::read::READ_AT_ONCE;

/// The key of an entry, with its two parts.
#[derive(Clone, Debug)]
pub(super) struct EntryKey {
    pub(super) key: Key,
    pub(super) log: Key,
    pub(super) id: EntryId,
}

/// The result of one step of the search.
#[derive(Debug)]
pub(super) struct SearchStep {
    pub(super) unconfirmed: Vec<EntryKey>,
    /// The place behind these entries.
    pub(super) place: SearchPlace,
    /// Whether the next step may find further entries at once.
    pub(super) more: bool,
    /// Whether the next search saves work if it begins at `place`.
    pub(super) has_advanced: bool,
    /// Whether the step has listed entries, and thus cannot see the expired ones.
    pub(super) has_scanned: bool,
    /// Whether the step has reached the last entry that this member had before it.
    pub(super) is_complete: bool,
    /// The number of partitions that no reachable member has completely.
    pub(super) missing: usize,
}

/// The number of names in a step of a scan.
const SCANNED_AT_ONCE: usize = 1_000;

impl EntryKey {
    /// Returns `None` for a key that is no entry of a log.
    fn of(key: Key) -> Option<Self> {
        let id = EntryId::of_key(&key)?;
        let ending = EntryId::SEPARATOR.len() + EntryId::BYTES;
        let name = key.name().get(..key.name().len().checked_sub(ending)?)?;
        let log = Key::new(key.namespace(), name).ok()?;
        Some(Self { key, log, id })
    }

    pub(super) fn group(&self) -> MarkGroup {
        MarkGroup::of(&self.log, self.id)
    }
}

impl LogConsumer {
    /// Looks for a batch of unconfirmed entries behind a place, without those before the start.
    pub(super) async fn search(
        &self,
        place: SearchPlace,
        start_ms: u64,
    ) -> Result<SearchStep, LogError> {
        match place {
            SearchPlace::Scan { after, then } => self.scan(after, then, start_ms).await,
            SearchPlace::Changes(cursor) => match self.follow(cursor.0, start_ms).await? {
                Some(step) => Ok(step),
                None => self.begin_scan(start_ms).await,
            },
            SearchPlace::Unknown => self.begin_scan(start_ms).await,
        }
    }

    /// Searches the changes of this member. Returns `None` if it no longer knows them.
    async fn follow(&self, cursor: Cursor, start_ms: u64) -> Result<Option<SearchStep>, LogError> {
        let end = self.mesh.present_place(&self.logs).await?;
        let changed = self.mesh.changed_since(&self.logs, Since::Known(cursor));
        let Ok(changed) = changed.await.ok_or(LogError::STOPPED)? else {
            return Ok(None);
        };

        // The consumer's own keys may lie under its prefix. If they counted as progress, each
        // stored place would cause another one.
        let own = Prefix::from(&self.position.key("")?);
        let has_advanced = changed.keys.iter().any(|(key, _)| !own.covers(key));
        let more = !changed.keys.is_empty();

        let behind = BTreeMap::from_iter(changed.keys.iter().cloned());
        let keys = changed.keys.into_iter().map(|(key, _)| key);
        let entries = keys.filter_map(EntryKey::of).collect();
        let (unconfirmed, cut_at) = self.unconfirmed(entries, start_ms).await?;
        let upto = cut_at.and_then(|key| behind.get(&key).copied());
        Ok(Some(SearchStep {
            unconfirmed,
            place: SearchPlace::Changes(StoredCursor(upto.unwrap_or(changed.upto))),
            more,
            has_advanced,
            has_scanned: false,
            is_complete: upto.is_none() && changed.upto.has_reached(&end),
            missing: 0,
        }))
    }

    /// Takes the cursor before the first listing, so that the changes report each entry that
    /// arrives behind the scan.
    async fn begin_scan(&self, start_ms: u64) -> Result<SearchStep, LogError> {
        let mut then = None;
        if self.mesh.unwatched_place(&self.logs).await?.is_none() {
            then = Some(StoredCursor(self.mesh.watched_place(&self.logs).await?));
        }

        self.scan(None, then, start_ms).await
    }

    async fn scan(
        &self,
        after: Option<Vec<u8>>,
        then: Option<StoredCursor>,
        start_ms: u64,
    ) -> Result<SearchStep, LogError> {
        let list = List {
            prefix: Some(self.logs.clone()),
            after,
            names_max: SCANNED_AT_ONCE,
            level: self.options.level,
            timeout: self.options.timeout,
        };
        let listed = self.mesh.list(list).await?;
        // No change reports the old entries of a partition that becomes reachable again.
        let then = then.filter(|_| listed.missing == 0);

        let names = listed.names.iter();
        let keys = names.flat_map(|name| Key::new(&self.logs.namespace, name));
        let entries = keys.filter_map(EntryKey::of).collect();
        let (unconfirmed, cut_at) = self.unconfirmed(entries, start_ms).await?;

        let after = cut_at.map(|key| key.name().to_vec()).or(listed.next);
        let is_complete = after.is_none() && listed.missing == 0;
        let place = match (after, then) {
            (after @ Some(_), then) => SearchPlace::Scan { after, then },
            (None, Some(cursor)) => SearchPlace::Changes(cursor),
            (None, None) => SearchPlace::Unknown,
        };
        Ok(SearchStep {
            unconfirmed,
            more: place != SearchPlace::Unknown,
            place,
            has_advanced: true,
            has_scanned: true,
            is_complete,
            missing: listed.missing,
        })
    }

    /// Returns the first batch of the entries without a mark. If there are further ones, it also
    /// returns the last returned key.
    async fn unconfirmed(
        &self,
        mut entries: Vec<EntryKey>,
        start_ms: u64,
    ) -> Result<(Vec<EntryKey>, Option<Key>), LogError> {
        entries.retain(|entry| entry.id.at_ms() >= start_ms);
        let groups = BTreeSet::from_iter(entries.iter().map(EntryKey::group));
        let reads = stream::iter(groups).map(|group| async move {
            let stored = self.read_own(&group.name()).await?;
            Ok::<_, LogError>((group, StoredMarks::read(&stored)))
        });
        let at_once = self.mesh.reads_at_once(READ_AT_ONCE).await;
        let marks: BTreeMap<_, _> = reads.buffered(at_once).try_collect().await?;

        entries.retain(|entry| {
            let marks = marks.get(&entry.group());
            marks.is_none_or(|it| !it.contains(entry.id))
        });

        let is_cut = entries.len() > self.limit;
        entries.truncate(self.limit);
        let last = entries.last().filter(|_| is_cut);
        let cut_at = last.map(|entry| entry.key.clone());
        Ok((entries, cut_at))
    }
}
