//! Runs the partial statement of a [split query](super::split) on this node's share of the keys.
//!
//! The node reads the keys from its store and keeps nothing, so a scan needs no view. Its time grows
//! with the number of keys, and its memory does not.

use std::sync::Arc;

use futures::future::try_join_all;
use meshwork_crdt::Object;
use meshwork_dht::{Partition, Partitions};
use meshwork_sync::internals::{bundle_depth, is_bundle};
use meshwork_sync::{EntryId, Key, Level, ReadError};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::answer::RowSet;
use super::cell::Cell;
use super::copies::{ReadCopies, read_copies, rows_of};
use super::definition::ViewDefinition;
use super::error::QueryError;
use super::file::RowChange;
use super::local::until;
use super::reader::ViewQuery;
use super::row::ViewRow;
use super::scratch::ScratchTables;
use crate::driver::limits::shares::SharedPool;
use crate::keys::bundles::EntryReader;
use crate::keys::names::Names;
use crate::mesh::session::SeenVersion;
use crate::mesh::{Mesh, Options, RequestError};

/// The part of a request that makes it one for a share. Its query is the partial statement.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct AskedShare {
    /// The partitions, one bit for each.
    #[serde(with = "serde_bytes")]
    pub(super) partitions: Vec<u8>,
    /// The encoded definition of the columns.
    #[serde(with = "serde_bytes")]
    pub(super) definition: Vec<u8>,
    pub(super) merge: String,
}

/// The partial result for some partitions.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ScannedShare {
    pub(super) rows: RowSet,
    /// Those of the requested partitions that the node has completely.
    pub(super) covered: Partitions,
}

/// The scans of a node.
#[derive(Debug)]
pub(super) struct Scanner {
    places: SharedPool,
}

/// One scan in progress.
struct RunningScan<'a> {
    mesh: &'a Mesh,
    tables: Arc<ScratchTables>,
    /// The partial statement and the merge.
    statements: Arc<(String, String)>,
    batch: Vec<RowChange>,
    batch_bytes: usize,
    merged: Option<RowSet>,
    /// Whether a value did not fit into its row.
    has_skipped: bool,
}

/// The number of scans at the same time. Further ones wait.
const SCANS_MAX: usize = 4;
/// The number of rows and of bytes after which a batch is reduced.
const BATCH_ROWS: usize = 8_192;
const BATCH_BYTES: usize = 16 << 20;
/// The number of keys that are converted to rows together.
const KEYS_AT_ONCE: usize = 256;

/// Returns the partition of a key that a client has seen.
pub(super) fn partition_of(seen: &SeenVersion) -> Option<Partition> {
    let number = seen.key >> (u64::BITS - Partition::COUNT.ilog2());
    Partition::new(u16::try_from(number).ok()?)
}

impl Scanner {
    pub(super) fn new() -> Self {
        let places = SharedPool::new(meshwork_sync::QuotaKind::Queries, SCANS_MAX, SCANS_MAX / 2);
        Self { places }
    }

    /// Scans those of the partitions that this node has completely, with the versions that the
    /// client has seen.
    pub(super) async fn scan(
        &self,
        mesh: &Mesh,
        query: &ViewQuery,
        share: &AskedShare,
        seen: Arc<[SeenVersion]>,
    ) -> Result<ScannedShare, QueryError> {
        let cancelled = CancellationToken::new();
        // If the caller is dropped, a running statement ends.
        let _guard = cancelled.clone().drop_guard();
        let definition = ViewDefinition::decode(&share.definition).unwrap_or_default();
        let tables = ScratchTables::new(query.clone(), definition, cancelled);
        let place = until(
            Instant::now() + query.timeout,
            self.places.take(Some(&query.scope.client), 1),
        );
        let _place = place.await.ok_or(QueryError::Busy)?;
        let wanted = Partitions::from_bits(&share.partitions);
        let (covered, stale) = held(mesh, wanted, seen).await?;
        let mut scan = RunningScan {
            mesh,
            tables: Arc::new(tables),
            statements: Arc::new((query.sql.clone(), share.merge.clone())),
            batch: Vec::new(),
            batch_bytes: 0,
            merged: None,
            has_skipped: false,
        };
        let mut rows = scan.run(query, &covered).await?;
        // A partition that was handed off during the scan may have lost keys.
        if held(mesh, covered.clone(), Arc::default()).await?.0 != covered {
            return Err(QueryError::Disconnected);
        }
        rows.age.stale = stale;
        rows.age.skipped = scan.has_skipped;
        Ok(ScannedShare { rows, covered })
    }
}

/// Returns the partitions that this node has completely, and whether any of them may be outdated.
async fn held(
    mesh: &Mesh,
    mut partitions: Partitions,
    seen: Arc<[SeenVersion]>,
) -> Result<(Partitions, bool), QueryError> {
    let held = mesh.call(move |node, _| {
        let replication = node.replication_mut();
        partitions.retain(|partition| replication.lists_all() && replication.is_whole(partition));
        for seen in seen.iter() {
            if let Some(partition) = partition_of(seen).filter(|it| partitions.contains(*it))
                && !replication.has_writes(seen.key, &seen.version)
            {
                partitions.remove(partition);
            }
        }
        let stale = partitions.iter().any(|it| !replication.is_current(it));
        (partitions, stale)
    });
    held.await.ok_or(QueryError::Stopped)
}

/// Returns the entries for which a bundle counts. A repeated upload can store an entry in two
/// places, and thus in two shares. The widest bundle counts then.
async fn entries_of(
    mesh: &Mesh,
    key: Key,
    query: &ViewQuery,
) -> Result<Vec<(Key, Object)>, RequestError<ReadError>> {
    let (reader, mut own) = (
        EntryReader::new(mesh, Options::level(Level::Local)),
        Vec::new(),
    );
    let (is_widest, bundle) = (
        bundle_depth(key.name()) == Some(0),
        reader.bundle(key).await?,
    );
    for (key, object) in bundle.entries(|_| true) {
        if query.scope.covers(key.name())
            && (is_widest
                || reader
                    .find(&key, 1)
                    .await?
                    .is_none_or(|it| it.0.key == bundle.key))
        {
            own.push((key, object));
        }
    }
    Ok(own)
}

async fn outside_bundles(
    mesh: &Mesh,
    mut keys: Vec<Key>,
) -> Result<Vec<Key>, RequestError<ReadError>> {
    let reader = EntryReader::new(mesh, Options::level(Level::Local));
    let entries = Vec::from_iter(keys.extract_if(.., |it| EntryId::of_key(it).is_some()));
    let searches = Vec::from_iter(entries.iter().map(|it| reader.find(it, 1)));
    let found = try_join_all(searches).await?;
    keys.extend(
        entries
            .into_iter()
            .zip(found)
            .filter(|it| it.1.is_none())
            .map(|it| it.0),
    );
    Ok(keys)
}

impl RunningScan<'_> {
    async fn run(&mut self, query: &ViewQuery, covered: &Partitions) -> Result<RowSet, QueryError> {
        let namespace = query.namespace.as_str();
        let stalled = |error: RequestError<ReadError>| QueryError::Stalled {
            namespace: namespace.to_owned(),
            reason: error.to_string(),
        };
        let mut names = Names::new(
            self.mesh.clone(),
            namespace,
            "",
            Options::level(Level::Local),
        )
        .stored();
        let (mut keys, mut is_over) = (Vec::new(), false);
        while !is_over {
            self.tables.left()?;
            let key = names.next().await.map_err(stalled)?;
            is_over = key.is_none();
            let mut key = key.filter(|key| covered.contains(key.position().partition()));
            if let Some(bundle) = key.take_if(|it| is_bundle(it)) {
                let entries = Box::pin(entries_of(self.mesh, bundle, query)).await;
                self.add(entries.map_err(stalled)?).await?;
            }
            keys.extend(key.filter(|key| query.scope.covers(key.name())));
            if is_over || keys.len() == KEYS_AT_ONCE {
                let keys = outside_bundles(self.mesh, std::mem::take(&mut keys)).await;
                let read = read_copies(self.mesh, keys.map_err(stalled)?).await;
                let ReadCopies { short, long } = read.map_err(stalled)?;
                self.add(short).await?;
                for key in long {
                    let (copy, _taken) = key.read(self.mesh).await.map_err(stalled)?;
                    self.add(vec![copy]).await?;
                }
            }
        }
        self.reduce().await?;
        Ok(self.merged.take().unwrap_or_default())
    }

    /// Adds the rows of some keys to the batch.
    async fn add(&mut self, copies: Vec<(Key, Object)>) -> Result<(), QueryError> {
        let mesh = self.mesh.clone();
        let rows = move |tables: &ScratchTables| Ok(rows_of(&mesh, &copies, tables.definition()));
        for change in self.tables.run(rows).await? {
            let row = change.row.iter();
            self.has_skipped |= row.clone().any(|it| it.value == Cell::Null);
            let siblings = |row: &ViewRow| row.siblings.as_ref().map_or(0, String::len);
            self.batch_bytes += row.map(|it| it.value.bytes() + siblings(it)).sum::<usize>();
            self.batch.push(change);
        }
        if self.batch.len() >= BATCH_ROWS || self.batch_bytes >= BATCH_BYTES {
            self.reduce().await?;
        }
        Ok(())
    }

    /// Runs the partial statement on the batch, and merges its result with the earlier ones.
    async fn reduce(&mut self) -> Result<(), QueryError> {
        let statements = Arc::clone(&self.statements);
        let (batch, merged) = (std::mem::take(&mut self.batch), self.merged.take());
        self.batch_bytes = 0;
        let reduced = self.tables.run(move |tables| {
            let (partial, merge) = &*statements;
            let rows = tables.of_keys(partial, &batch)?;
            let parts: Vec<RowSet> = merged.into_iter().chain([rows]).collect();
            tables.of_parts(merge, &parts)
        });
        self.merged = Some(reduced.await?);
        Ok(())
    }
}
