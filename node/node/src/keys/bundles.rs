//! Shows the entries in bundles as keys of their own. `sync/src/bundle.rs` has the format.
//!
//! Reads and listings look into the bundles, and a write first moves its entry out of them. The
//! engine reports changes by entry. Only replication, backups and links handle whole bundles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use meshwork_base::locked::Locked;
use meshwork_crdt::internals::replica_ids::BUNDLED_ENTRIES;
use meshwork_crdt::{CausalContext, Dot, Object};
use meshwork_sync::internals::{bundle_depth, bundled_entries, bundled_key, bundles_around};
use meshwork_sync::{EntryId, Found, Key, List, Listed, Prefix, ReadError};
use tokio::sync::OnceCell;

use crate::mesh::{Mesh, Options, RequestError};

type ReadResult<T> = Result<T, RequestError<ReadError>>;
type SharedRead = Arc<OnceCell<ReadResult<Arc<FoundBundle>>>>;

/// Reads keys, and each of their bundles only once.
pub(crate) struct EntryReader<'a> {
    mesh: &'a Mesh,
    options: Options,
    bundles: Locked<BTreeMap<Key, SharedRead>>,
}

pub(crate) struct FoundBundle {
    pub(crate) key: Key,
    pub(super) found: Found,
    pub(super) day_ms: u64,
}

const BUNDLES_AT_ONCE: usize = 6;
/// The number of names up to which bundles fill a page.
const NAMES_MAX: usize = 1_000;

impl FoundBundle {
    /// Returns the selected entries that are neither deleted nor expired.
    pub(crate) fn entries(&self, is_meant: impl Fn(EntryId) -> bool) -> Vec<(Key, Object)> {
        let all = bundled_entries(&self.found.object, is_meant).into_iter();
        all.filter(|it| it.is_shown_at(self.day_ms))
            .filter_map(|it| Some((bundled_key(&self.key, it.id)?, it.object())))
            .collect()
    }
}

impl<'a> EntryReader<'a> {
    pub(crate) fn new(mesh: &'a Mesh, options: Options) -> Self {
        Self {
            mesh,
            options,
            bundles: Locked::default(),
        }
    }

    pub(crate) async fn read(&self, key: &Key, bytes_max: usize) -> ReadResult<Found> {
        self.read_since(key, CausalContext::new(), bytes_max).await
    }

    pub(super) async fn read_since(
        &self,
        key: &Key,
        since: CausalContext,
        bytes_max: usize,
    ) -> ReadResult<Found> {
        // No replica has these dots, so a session must not wait for them.
        let shown = since.common(&CausalContext::from_dots(
            [1, 2].map(|it| Dot::new(BUNDLED_ENTRIES, it)),
        ));
        let mut stored = since.clone();
        stored.subtract(&shown);
        let mut bundled = self.find(key, 1).await;
        if !matches!(bundled, Ok(Some(_))) {
            let mut own = self
                .mesh
                .read_stored(key, stored, self.options, bytes_max)
                .await;
            bundled = match &own {
                Ok(found) if found.object.has_value() => Ok(None),
                Err(RequestError::Refused(ReadError::TooLong { .. })) => Ok(None),
                Ok(_) | Err(_) => self.find(key, usize::MAX).await,
            };
            if let (Ok(None), Ok(found)) = (&bundled, &mut own) {
                let is_stale = !found.object.has_value() && self.is_stale();
                found.stale |= is_stale;
                if !is_stale {
                    found.object.has_seen(&shown);
                }
            }
            if matches!(bundled, Ok(None)) {
                return own;
            }
        }
        let (bundle, object) = bundled?.ok_or(ReadError::NotHere)?;
        let object = object.delta_since(&since).unwrap_or_default();
        Ok(Found {
            object,
            ..bundle.found
        })
    }

    /// Returns an entry from the widest bundle that has it. The search ends after some absent
    /// bundles: narrow ones exist without a wider one only after its expiry, or during a sync.
    pub(crate) async fn find(
        &self,
        key: &Key,
        mut absent_max: usize,
    ) -> ReadResult<Option<(Arc<FoundBundle>, Object)>> {
        let id = EntryId::of_key(key);
        let mut around = bundles_around(key.namespace(), key.name());
        while id.is_some()
            && absent_max > 0
            && let Some(bundle) = around.next()
        {
            let bundle = self.bundle(bundle).await?;
            if let Some((_, object)) = bundle.entries(|it| Some(it) == id).pop() {
                return Ok(Some((bundle, object)));
            }
            absent_max -= usize::from(!bundle.found.object.has_value());
        }
        Ok(None)
    }

    pub(crate) async fn bundle(&self, key: Key) -> ReadResult<Arc<FoundBundle>> {
        let cell = Arc::clone(self.bundles.lock().entry(key.clone()).or_default());
        let read = || Box::pin(self.mesh.read_bundle(key, self.options));
        cell.get_or_init(read).await.clone()
    }

    fn is_stale(&self) -> bool {
        self.bundles
            .lock()
            .values()
            .any(|it| matches!(it.get(), Some(Ok(it)) if it.found.stale))
    }
}

impl Mesh {
    pub(super) async fn read_bundle(
        &self,
        key: Key,
        options: Options,
    ) -> ReadResult<Arc<FoundBundle>> {
        let absent = |stale| Found {
            object: Object::new(),
            answered: 0,
            stale,
        };
        let is_strong = self
            .policy(key.namespace())
            .await
            .is_some_and(|it| it.is_strong());
        let read = match is_strong {
            true => Ok(absent(false)),
            false => {
                self.read_stored(&key, CausalContext::new(), options, usize::MAX)
                    .await
            }
        };
        let found = match read {
            Err(RequestError::Refused(ReadError::NotHere)) => absent(true),
            Err(RequestError::Refused(ReadError::NotAllowed { .. })) => absent(false),
            found => found?,
        };
        let day_ms = self.call(|node, _| node.replication().day_ms()).await;
        let day_ms = day_ms.ok_or(RequestError::Stopped)?;
        Ok(Arc::new(FoundBundle { key, found, day_ms }))
    }

    /// Replaces the bundles in a page by their entries, and adds those of bundles before the page.
    pub(super) async fn expand_page(
        &self,
        list: &List,
        prefix: &Prefix,
        page: &mut Listed,
    ) -> ReadResult<()> {
        let names_max = list.names_max.clamp(1, page.names.len().max(NAMES_MAX));
        let listed = page.names.extract_if(.., |it| bundle_depth(it).is_some());
        let listed = BTreeSet::from_iter(listed.flat_map(|it| Key::new(&prefix.namespace, &it)));
        let begin = list
            .after
            .as_ref()
            .map_or(&prefix.name, |it| it.max(&prefix.name));
        let around = BTreeSet::from_iter(bundles_around(&prefix.namespace, begin));
        let options = Options {
            level: list.level,
            timeout: list.timeout,
        };
        let is_within =
            |name: &[u8], page: &Listed| page.next.as_deref().is_none_or(|end| name <= end);
        for some in Vec::from_iter(&listed | &around).chunks(BUNDLES_AT_ONCE) {
            let due = some.iter().filter(|it| is_within(it.name(), page));
            let reads = Vec::from_iter(due.map(|it| self.read_bundle(it.clone(), options)));
            for bundle in join_all(reads).await {
                let FoundBundle { key, found, day_ms } = &*bundle?;
                page.stale |= found.stale && (listed.contains(key) || found.object.has_value());
                page.missing = page
                    .missing
                    .max((found.stale && found.object.is_empty() && listed.contains(key)).into());
                for entry in bundled_entries(&found.object, |_| is_within(key.name(), page)) {
                    if let Some(key) = bundled_key(key, entry.id)
                        && entry.is_shown_at(*day_ms)
                        && prefix.covers(&key)
                        && Some(key.name()) > list.after.as_deref()
                        && is_within(key.name(), page)
                    {
                        page.names.push(key.name().to_vec());
                    }
                }
                page.names.sort();
                page.names.dedup();
                if page.names.len() > names_max {
                    page.names.truncate(names_max);
                    page.next = page.names.last().cloned();
                }
            }
        }
        Ok(())
    }
}
