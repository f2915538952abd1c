//! Reads the entries after a cursor, and those that have arrived late.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use meshwork_sync::{Cursor, EntryId, List, LostPlace, Prefix};

use super::cursor::LogCursor;
use super::entry::LogEntry;
use super::error::LogError;
use super::handle::EventLog;
use crate::driver::Since;
use crate::keys::Watch;
use crate::keys::bundles::EntryReader;
use crate::mesh::Mesh;

/// Some entries of a stream, and the cursor behind them.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogPage {
    /// The entries in the order of their ids. Late entries are therefore first.
    pub entries: Vec<LogEntry>,
    /// The cursor for the next read.
    pub cursor: LogCursor,
    /// Whether the next read may return further entries at once.
    pub more: bool,
    /// The reason why the node cannot tell which entries have arrived late since the cursor. A
    /// reader that needs all of them reads from the start again, and skips the ids that it has.
    pub late_unknown: Option<LostPlace>,
    /// The number of partitions, of 4,096, that no reachable node has completely. Their entries may
    /// be missing.
    pub missing: usize,
    /// Whether the entries may be outdated, because too few replicas are reachable.
    pub stale: bool,
}

/// Returns the entries of a stream as they arrive.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let mut follower = mesh.log("orders/7")?.follow(Default::default()).await?;
/// loop {
///     for entry in follower.next().await?.entries {
///         println!("{}: {}", entry.id, entry.json());
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct LogFollower {
    log: EventLog,
    cursor: LogCursor,
    watch: Watch,
    /// Whether there may be entries after the cursor.
    is_behind: bool,
}

/// The ids in one page of a listing.
#[derive(Debug, Default)]
pub(super) struct ListedIds {
    pub(super) ids: Vec<EntryId>,
    pub(super) more: bool,
    pub(super) missing: usize,
    pub(super) stale: bool,
}

/// The entries that were written or deleted on this node since a place in its order of changes.
#[derive(Debug)]
pub(super) struct ChangedIds {
    pub(super) ids: BTreeSet<EntryId>,
    /// The place behind these changes.
    pub(super) upto: Cursor,
    /// The reason why the changes are unknown.
    pub(super) lost: Option<LostPlace>,
}

/// The largest number of entries in a page.
pub const PAGE_MAX: usize = 200;
/// The number of entries that are read concurrently.
pub(super) const READ_AT_ONCE: usize = 32;

impl EventLog {
    /// Returns up to 200 entries after a cursor, and those before it that have arrived since.
    ///
    /// A reader that continues with the cursor of each page gets every entry, unless a page reports
    /// [`late_unknown`](LogPage::late_unknown). It may get an entry again as a late one, for example
    /// after the entry was restored. A [projection](Self::project) counts each entry exactly once.
    ///
    /// # Errors
    /// [`LogError::Read`] if too few replicas are reachable for the consistency level.
    pub async fn read(&self, from: LogCursor) -> Result<LogPage, LogError> {
        self.read_page(from, PAGE_MAX).await
    }

    /// The same as [`read`](Self::read), for up to `limit` entries.
    #[doc(hidden)]
    pub async fn read_page(&self, from: LogCursor, limit: usize) -> Result<LogPage, LogError> {
        let is_strong = self.is_strong().await.ok_or(LogError::STOPPED)?;
        let since = match from.changes {
            _ if is_strong => None,
            Some(since) => Some(since),
            None => Some(self.mesh.present_place(&self.keys).await?),
        };
        let listed = self.list(from.after, limit).await?;
        let mut ids: BTreeSet<EntryId> = listed.ids.iter().copied().collect();
        let (mut changes, mut late_unknown) = (None, None);
        if let Some(since) = since {
            // An entry that arrives during the listing belongs to this page, even if the listing
            // has missed it.
            let last = ids.last().copied().max(from.after);
            let changed = self.changed(since, from.after, limit).await?;
            ids.extend(changed.ids.into_iter().filter(|id| Some(*id) <= last));
            changes = Some(changed.upto);
            late_unknown = changed.lost.filter(|_| from.changes.is_some());
        }
        let more = listed.more || ids.len() >= limit;
        let ids: Vec<EntryId> = ids.into_iter().take(limit).collect();
        let mut entries = self.entries(&ids).await?;
        for entry in &mut entries {
            entry.late = Some(entry.id) <= from.after;
        }
        let after = ids.last().copied().max(from.after);
        Ok(LogPage {
            entries,
            cursor: LogCursor { after, changes },
            more,
            late_unknown,
            missing: listed.missing,
            stale: listed.stale,
        })
    }

    /// Returns a reader that waits for the entries after a cursor.
    ///
    /// # Errors
    /// [`LogError::Read`] if the node has stopped.
    pub async fn follow(&self, from: LogCursor) -> Result<LogFollower, LogError> {
        Ok(LogFollower {
            log: self.clone(),
            cursor: from,
            watch: self.watch().await?,
            is_behind: true,
        })
    }

    pub(super) async fn watch(&self) -> Result<Watch, LogError> {
        let watch = self.mesh.watch(self.keys.clone()).await;
        watch.ok_or(LogError::STOPPED)
    }

    /// Lists up to `limit` ids after one.
    pub(super) async fn list(
        &self,
        after: Option<EntryId>,
        limit: usize,
    ) -> Result<ListedIds, LogError> {
        let after = after.map(|id| self.key(id)).transpose()?;
        let mut after = after.map(|key| key.name().to_vec());
        let mut found = ListedIds::default();
        // A page may have no names, or only those of other keys.
        while found.ids.is_empty() {
            let listed = self.mesh.list(List {
                prefix: Some(self.keys.clone()),
                after,
                names_max: limit,
                level: self.options.level,
                timeout: self.options.timeout,
            });
            let listed = listed.await?;
            let names = listed.names.iter();
            found.ids = names.filter_map(|name| self.id_in(name)).collect();
            found.missing = found.missing.max(listed.missing);
            found.stale |= listed.stale;
            found.more = listed.next.is_some();
            after = listed.next;
            if !found.more {
                break;
            }
        }
        Ok(found)
    }

    /// Reads some entries, without those that were deleted.
    pub(super) async fn entries(&self, ids: &[EntryId]) -> Result<Vec<LogEntry>, LogError> {
        let at_once = self.mesh.reads_at_once(READ_AT_ONCE).await;
        let reader = &EntryReader::new(&self.mesh, self.options);
        let read = stream::iter(ids.to_vec()).map(|id| async move {
            let key = self.key(id)?;
            let found = reader.read(&key, usize::MAX);
            Ok::<_, LogError>(LogEntry::of(id, &found.await?.object))
        });
        let read: Vec<_> = read.buffered(at_once).try_collect().await?;
        Ok(read.into_iter().flatten().collect())
    }

    /// Returns the entries that have changed since a place. It stops early when `late_max` of them
    /// have an id up to `after`.
    pub(super) async fn changed(
        &self,
        since: Cursor,
        after: Option<EntryId>,
        late_max: usize,
    ) -> Result<ChangedIds, LogError> {
        let mut changed = ChangedIds {
            ids: BTreeSet::new(),
            upto: since,
            lost: None,
        };
        let (end, mut late) = (self.mesh.present_place(&self.keys).await?, 0);
        loop {
            let since = Since::Known(changed.upto);
            let part = self.mesh.changed_since(&self.keys, since).await;
            let part = match part.ok_or(LogError::STOPPED)? {
                Ok(part) => part,
                Err(lost) => {
                    (changed.upto, changed.lost) = (end, Some(lost));
                    return Ok(changed);
                }
            };
            for (key, behind) in &part.keys {
                let id = self.id_in(key.name());
                late += usize::from(id.is_some() && id <= after);
                changed.ids.extend(id);
                if late >= late_max {
                    changed.upto = *behind;
                    return Ok(changed);
                }
            }
            changed.upto = part.upto;
            // A busy stream always has further changes.
            if part.keys.is_empty() || part.upto.has_reached(&end) {
                return Ok(changed);
            }
        }
    }
}

impl Mesh {
    /// Returns the present place in the order of changes of this node.
    pub(super) async fn present_place(&self, keys: &Prefix) -> Result<Cursor, LogError> {
        match self.unwatched_place(keys).await? {
            Some(last) => Ok(last),
            None => self.watched_place(keys).await,
        }
    }

    /// Returns the last change of this node if it misses changes under a prefix. A node that lacks
    /// some partitions knows their changes only during a watch.
    pub(super) async fn unwatched_place(&self, keys: &Prefix) -> Result<Option<Cursor>, LogError> {
        let keys = keys.clone();
        let unwatched = self.call(move |node, _| {
            let last = node.replication().last_change();
            let changed = node.replication().changed_since(&keys, last);
            matches!(changed, Err(LostPlace::NotHere)).then_some(last)
        });
        unwatched.await.ok_or(LogError::STOPPED)
    }

    /// Waits for a place from which this node knows all changes under a prefix. A node with an
    /// [unwatched place](Self::unwatched_place) would wait for good.
    pub(super) async fn watched_place(&self, keys: &Prefix) -> Result<Cursor, LogError> {
        let now = self.changed_since(keys, Since::Now).await;
        Ok(now.and_then(Result::ok).ok_or(LogError::STOPPED)?.upto)
    }
}

impl LogFollower {
    /// Waits for a page that has entries, or that reports [`late_unknown`](LogPage::late_unknown).
    ///
    /// Dropping the future loses no entry.
    ///
    /// # Errors
    /// [`LogError::Read`]. Unless the node has stopped, the call can be repeated.
    pub async fn next(&mut self) -> Result<LogPage, LogError> {
        loop {
            if !self.is_behind {
                self.watch.next().await.ok_or(LogError::STOPPED)?;
                self.is_behind = true;
            }
            self.watch.skip_queued();
            let page = self.log.read(self.cursor).await?;
            (self.cursor, self.is_behind) = (page.cursor, page.more);
            if !page.entries.is_empty() || page.late_unknown.is_some() {
                return Ok(page);
            }
        }
    }
}
