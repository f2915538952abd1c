//! Consumers: readers of many logs whose position is stored in the mesh.
//!
//! 1. The position consists of a mark for each confirmed entry (`marks`). A greatest id would miss
//!    late entries, and a place in the changes of a member ends with its crash.
//! 2. A member finds unconfirmed entries among its changes. If it does not know these, it scans the
//!    ids of all entries (`search`). Its place in this search only saves work (`receipt`).
//! 3. A consumer can begin at a time (`start`), and learns of entries that it has lost (`expiry`).
//!
//! **Invariant:** a stored place has passed only entries that were confirmed, are gone, or lie before
//! the start.

mod expiry;
mod marks;
mod position;
mod receipt;
mod search;
mod start;

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use meshwork_crdt::Object;
use meshwork_sync::{EntryId, InvalidKey, Key, Lifetime, Prefix, ReadError};

use self::expiry::{ExpiryRecord, ReadFindings};
use self::marks::{MarkHash, NewMarks, mark_hash};
pub use self::position::ConsumerPosition;
use self::position::{EXPIRY, PLACE, own_name};
pub use self::receipt::{BatchReceipt, ParseBatchReceipt};
use self::receipt::{ReceiptOwner, SearchPlace};
use self::search::{EntryKey, SearchStep};
use super::read::{PAGE_MAX, READ_AT_ONCE};
use super::{LogEntry, LogError};
use crate::keys::Watch;
use crate::keys::bundles::EntryReader;
use crate::keys::resume::is_stale_server;
use crate::mesh::{Mesh, Options};

/// A reader of all logs under a prefix, whose position is stored in the mesh.
///
/// A consumer gets each entry, also a late one, until it confirms the entry. It continues at any
/// member, and after a crash of its program or of the members.
///
/// ```
/// # use meshwork_node as meshwork;
/// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
/// # let folder = tempfile::tempdir()?;
/// # let mesh = meshwork::Mesh::builder(folder.path()).or_found("home").listen_on("127.0.0.1:0").start().await?;
/// mesh.log("readings/till-7/air")?.append(21.5).await?;
///
/// let mut consumer = mesh.consumer("collectors/billing", "readings/")?;
/// let batch = consumer.next().await?;
/// for (log, entry) in &batch.entries {
///     println!("{log}: {}", entry.json());
/// }
/// consumer.confirm(&batch.receipt).await?;
///
/// assert!(consumer.read().await?.entries.is_empty());
/// # mesh.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Debug)]
pub struct LogConsumer {
    mesh: Mesh,
    position: ConsumerPosition,
    logs: Prefix,
    options: Options,
    limit: usize,
    since_ms: Option<u64>,
    /// Wakes [`next`](Self::next), and makes other members report their changes of the logs.
    watch: Option<Watch>,
}

/// Some entries that a [`LogConsumer`] has not confirmed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsumedBatch {
    /// The entries with the names of their logs, ordered by log and id.
    pub entries: Vec<(Key, LogEntry)>,
    /// The receipt that confirms these entries.
    pub receipt: BatchReceipt,
    /// Whether the next read may return further entries at once.
    pub more: bool,
    /// The number of partitions, of 4,096, that no reachable member has completely. A later read
    /// returns their entries.
    pub missing: usize,
    /// Whether the member may miss entries, because it reaches too few replicas or its disk is full. A
    /// later read returns them.
    pub stale: bool,
    /// The time before which the consumer [skips](LogConsumer::since) entries, or 0.
    pub since_ms: u64,
    /// Reports a gap: entries that arrived after this time may have expired, or were deleted, before
    /// the consumer read them. Each batch has the report until one of them is confirmed.
    pub expired_since_ms: Option<u64>,
}

/// The steps after which a read without entries returns, so that a long scan shows progress.
const STEPS_MAX: usize = 32;

impl Mesh {
    /// Returns the consumer with a name, such as `"collectors/billing"`, for the logs under a
    /// prefix, such as `"readings/"`. This sends no request.
    ///
    /// The position is stored in ordinary keys under the name. A new consumer begins with the oldest
    /// entries.
    ///
    /// # Errors
    /// [`InvalidKey`] if the name is no key or is too long, or if the prefix is invalid.
    pub fn consumer(&self, name: &str, logs: &str) -> Result<LogConsumer, InvalidKey> {
        log_consumer(self.clone(), Key::parse(name)?, Prefix::parse(logs)?)
    }
}

/// Like [`Mesh::consumer`], for parsed names.
///
/// # Errors
/// [`InvalidKey`] if the name is too long.
pub fn log_consumer(mesh: Mesh, name: Key, logs: Prefix) -> Result<LogConsumer, InvalidKey> {
    Ok(LogConsumer {
        mesh,
        position: ConsumerPosition::new(name)?,
        logs,
        options: Options::default(),
        limit: PAGE_MAX,
        since_ms: None,
        watch: None,
    })
}

impl LogConsumer {
    /// Returns the same consumer with another consistency level and timeout.
    #[must_use]
    pub const fn with(mut self, options: Options) -> Self {
        self.options = options;
        self
    }

    /// Returns the same consumer with smaller batches, of 1 to 200 entries.
    #[must_use]
    pub fn limit(mut self, entries: usize) -> Self {
        self.limit = entries.clamp(1, PAGE_MAX);
        self
    }

    /// Makes a new consumer skip the entries before a time, in milliseconds since 1970.
    ///
    /// The first read stores this start, which then also applies without this call. A consumer that
    /// has run before skips nothing further, so a program can pass "an hour ago" at each start. The
    /// skipped entries are not confirmed: an earlier time delivers them.
    #[must_use]
    pub const fn since(mut self, at_ms: u64) -> Self {
        self.since_ms = Some(at_ms);
        self
    }

    /// Returns the next unconfirmed entries without waiting for new ones. Until they are confirmed,
    /// each read returns them again.
    ///
    /// During a long scan, a batch may have no entries, and report [`more`](ConsumedBatch::more).
    ///
    /// # Errors
    /// [`LogError::Read`] if too few replicas are reachable for the consistency level, and for a
    /// strong namespace, whose logs have no late entries. [`LogError::Write`] if the position cannot
    /// be stored. [`LogError::Incomplete`] if the position that [`since`](Self::since) needs is
    /// unreachable.
    pub async fn read(&self) -> Result<ConsumedBatch, LogError> {
        self.refuse_strong().await?;
        let now_ms = self.mesh.call(|node, _| node.replication().day_ms());
        let now_ms = now_ms.await.ok_or(LogError::STOPPED)?;
        let policy = self.mesh.policy(&self.logs.namespace).await;
        let lifetime = policy.ok_or(LogError::STOPPED)?.lifetime();

        let since_ms = self.start_ms(now_ms).await?;
        let (known, stale) = self.expiry_record(now_ms).await?;
        let stale = stale || is_stale_server(&self.mesh, &self.logs).await;
        let step = self.search_on(since_ms).await?;
        let (entries, vanished) = self.entries(step.unconfirmed).await?;

        let findings = ReadFindings {
            now_ms,
            namespace_lifetime_ms: lifetime.map(Lifetime::ms),
            is_blind: step.has_scanned || stale,
            is_complete: step.is_complete && !stale,
            vanished: &vanished,
        };
        let mut record = known.after(&findings, entries.iter().map(|(_, entry)| entry));
        if record.gap_since_ms != known.gap_since_ms {
            let (consumer, logs) = (self.position.name(), &self.logs);
            tracing::warn!(%consumer, %logs, "entries may have expired before a consumer has read them");
        }

        // The caller has no entry to confirm, but the next read must not repeat this search.
        let mut place = step
            .has_advanced
            .then_some((self.place_id(since_ms), step.place));
        if entries.is_empty() && (place.is_some() || known.is_due(&findings)) {
            self.confirm(&self.receipt(place.take(), Some(record)))
                .await?;
        }

        let expired_since_ms = record.gap_since_ms.take();
        let has_news = !entries.is_empty() || expired_since_ms.is_some();
        let mut receipt = self.receipt(place, has_news.then_some(record));
        for (key, entry) in &entries {
            let marks = receipt.marks.entry(key.group());
            marks.or_insert_with(NewMarks::new).add(entry);
        }

        let entries = entries.into_iter().map(|(key, entry)| (key.log, entry));
        Ok(ConsumedBatch {
            entries: entries.collect(),
            receipt,
            more: step.more,
            missing: step.missing,
            stale,
            since_ms,
            expired_since_ms,
        })
    }

    /// Waits for a batch that has entries. Dropping the future loses no entry.
    ///
    /// # Errors
    /// As [`read`](Self::read). Unless the node has stopped, the call can be repeated.
    pub async fn next(&mut self) -> Result<ConsumedBatch, LogError> {
        if self.watch.is_none() {
            self.watch = self.mesh.watch(self.logs.clone()).await;
        }

        loop {
            self.watch.as_mut().ok_or(LogError::STOPPED)?.skip_queued();
            let batch = self.read().await?;
            if !batch.entries.is_empty() {
                return Ok(batch);
            }

            if !batch.more {
                let watch = self.watch.as_mut().ok_or(LogError::STOPPED)?;
                watch.next().await.ok_or(LogError::STOPPED)?;
            }
        }
    }

    /// Records that the program has processed a batch, so that no read returns its entries again.
    ///
    /// # Errors
    /// [`LogError::ForeignReceipt`] if the batch was read under another name or prefix.
    /// [`LogError::Write`], after which the call can be repeated.
    pub async fn confirm(&self, receipt: &BatchReceipt) -> Result<(), LogError> {
        if receipt
            .owner
            .is_some_and(|it| it.prefix != self.prefix_id())
        {
            return Err(LogError::ForeignReceipt);
        }

        self.position
            .confirm(&self.mesh, receipt, self.options)
            .await
    }

    async fn refuse_strong(&self) -> Result<(), LogError> {
        for namespace in [
            self.logs.namespace.as_str(),
            self.position.name().namespace(),
        ] {
            let policy = self.mesh.policy(namespace).await;
            if policy.ok_or(LogError::STOPPED)?.is_strong() {
                let namespace = namespace.to_owned();
                return Err(LogError::Read(ReadError::Strong { namespace }.into()));
            }
        }
        Ok(())
    }

    /// Returns a receipt without marks.
    fn receipt(
        &self,
        place: Option<(MarkHash, SearchPlace)>,
        expiry: Option<ExpiryRecord>,
    ) -> BatchReceipt {
        let owner = ReceiptOwner {
            consumer: self.position.id(),
            prefix: self.prefix_id(),
            expiry,
        };
        BatchReceipt {
            marks: BTreeMap::new(),
            place,
            owner: Some(owner),
        }
    }

    /// The first read stores a record, because its batch may stay unconfirmed until it expires.
    /// Also returns whether this member reaches too few replicas.
    async fn expiry_record(&self, now_ms: u64) -> Result<(ExpiryRecord, bool), LogError> {
        let name = own_name(EXPIRY, self.prefix_id());
        let (stored, stale) = self.position.read(&self.mesh, &name, self.options).await?;
        if let Some(record) = ExpiryRecord::read(&stored) {
            return Ok((record, stale));
        }

        let record = ExpiryRecord::new(now_ms);
        self.confirm(&self.receipt(None, Some(record))).await?;
        Ok((record, stale))
    }

    /// Searches from the stored place of this member until a step finds entries.
    async fn search_on(&self, start_ms: u64) -> Result<SearchStep, LogError> {
        let stored = self
            .read_own(&own_name(PLACE, self.place_id(start_ms)))
            .await?;
        let stored = stored.as_register().and_then(|register| register.latest());
        let place = stored.map(|bytes| SearchPlace::decode(bytes));

        let mut step = self.search(place.unwrap_or_default(), start_ms).await?;
        for _ in 1..STEPS_MAX {
            if !step.more || !step.unconfirmed.is_empty() {
                break;
            }

            let next = self.search(step.place, start_ms).await?;
            step = SearchStep {
                has_advanced: step.has_advanced || next.has_advanced,
                has_scanned: step.has_scanned || next.has_scanned,
                is_complete: next.is_complete && step.missing == 0,
                missing: step.missing.max(next.missing),
                ..next
            };
        }
        Ok(step)
    }

    /// Reads entries. Also returns the ids of those that have expired or were deleted.
    async fn entries(
        &self,
        keys: Vec<EntryKey>,
    ) -> Result<(Vec<(EntryKey, LogEntry)>, Vec<EntryId>), LogError> {
        let sorted = BTreeMap::from_iter(keys.into_iter().map(|it| ((it.log.clone(), it.id), it)));
        let reader = &EntryReader::new(&self.mesh, self.options);
        let reads = stream::iter(sorted.into_values()).map(|key| async move {
            let found = reader.read(&key.key, usize::MAX).await?;
            let entry = LogEntry::of(key.id, &found.object);
            Ok::<_, LogError>((key, entry))
        });

        let at_once = self.mesh.reads_at_once(READ_AT_ONCE).await;
        let read: Vec<_> = reads.buffered(at_once).try_collect().await?;

        let (mut entries, mut vanished) = (Vec::new(), Vec::new());
        for (key, entry) in read {
            match entry {
                Some(entry) => entries.push((key, entry)),
                None => vanished.push(key.id),
            }
        }
        Ok((entries, vanished))
    }

    fn prefix_id(&self) -> MarkHash {
        mark_hash(&[self.logs.namespace.as_bytes(), &self.logs.name])
    }

    /// Each member has its own order of changes, so it has its own place for each prefix. A place
    /// has passed the entries before its start, so an earlier start has another place.
    fn place_id(&self, start_ms: u64) -> MarkHash {
        let (member, start) = (self.mesh.id(), start_ms.to_be_bytes());
        let mut parts = vec![
            &member.as_bytes()[..],
            self.logs.namespace.as_bytes(),
            &self.logs.name,
        ];
        if start_ms > 0 {
            parts.push(&start);
        }
        mark_hash(&parts)
    }

    async fn read_own(&self, name: &str) -> Result<Object, LogError> {
        let (object, _stale) = self.position.read(&self.mesh, name, self.options).await?;
        Ok(object)
    }
}
