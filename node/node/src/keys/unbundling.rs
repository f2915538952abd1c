//! Moves entries from [bundles](super::bundles) to their own keys: before a write, so that the
//! history and the rules of keys apply, and for members and linked meshes of release 0.2.0.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use meshwork_crdt::{CausalContext, Hlc, Object};
use meshwork_sync::internals::{
    BundledEntry, add_to_bundle, bundle_values, bundles_around, is_bundle, is_first_reader,
    remove_from_bundle, take_new_bundles,
};
use meshwork_sync::{
    EntryId, Expires, Key, Level, List, ReadError, StoreFailure, Terms, WorkFunction, WriteError,
};
use tokio::time::{sleep, timeout};

use super::change_of;
use super::names::Names;
use crate::mesh::{Mesh, Options, RequestError};

type MoveResult = Result<(), RequestError<WriteError>>;

/// The time for which a tombstone keeps a repeated upload from restoring its entry.
const TOMBSTONE_MS: u64 = 7 * 86_400_000;
/// The time in which the other members learn of an old one, and stop writing bundles.
const NEWS_SPREAD: Duration = Duration::from_secs(3);

impl Mesh {
    /// Moves an entry out of all bundles. After a timeout, this node has stored the whole move.
    pub(super) async fn unbundle_entry(
        &self,
        key: &Key,
        id: EntryId,
        options: Options,
    ) -> MoveResult {
        let around = bundles_around(key.namespace(), key.name());
        let reads = Vec::from_iter(around.map(|it| self.read_bundle(it, options)));
        let mut result = Ok(());
        for bundle in join_all(reads).await {
            let bundle = bundle.map_err(|error| match error {
                RequestError::Refused(ReadError::Unavailable { reachable, needed }) => {
                    WriteError::Unavailable { reachable, needed }.into()
                }
                RequestError::Refused(_) | RequestError::Group(_) => WriteError::NotHere.into(),
                RequestError::Stopped => RequestError::Stopped,
            })?;
            let Some((_, entry)) = bundle.entries(|it| it == id).pop() else {
                continue;
            };
            let expires_ms = entry.expires_ms().or(Some(bundle.day_ms + TOMBSTONE_MS));
            let tombstone = BundledEntry {
                id,
                expires_ms,
                json: &[],
                written: Hlc::default(),
            };
            let bury = WorkFunction::new(move |draft| {
                add_to_bundle(draft, [tombstone].into_iter()).map(drop)
            });
            let buried = match self.copy_entry(key.clone(), entry, options).await {
                Ok(()) | Err(RequestError::Refused(WriteError::Timeout { .. })) => {
                    self.write_moved(&bundle.key, bury, options).await
                }
                failed => failed,
            };
            match buried {
                Err(RequestError::Refused(WriteError::Timeout { .. })) => result = buried,
                buried => buried?,
            }
        }
        result
    }

    /// Deletes an entry on a disk that has no room for its copy or its tombstone.
    pub(super) async fn drop_entry(
        &self,
        key: &Key,
        id: EntryId,
        options: Options,
    ) -> Option<Result<meshwork_sync::Written, WriteError>> {
        let mut result = Err(WriteError::Store(StoreFailure::Full));
        for bundle in Vec::from_iter(bundles_around(key.namespace(), key.name())) {
            let remove = WorkFunction::new(move |draft| {
                let values = bundle_values(draft.object()).filter(|it| it.1.id == id);
                let dots = Some(CausalContext::from_dots(values.map(|it| it.0)));
                dots.filter(|it| !it.is_empty())
                    .map_or(Ok(()), |it| remove_from_bundle(draft, &it))
            });
            let change = change_of(&bundle, remove.into(), Expires::Never, options);
            match self.admitted().write_stored(change).await? {
                Ok(written) if written.is_nothing() => {}
                Err(WriteError::NotHere) => {}
                written => result = written,
            }
        }
        Some(result)
    }

    /// Moves all entries out of a bundle.
    pub(crate) async fn unbundle(&self, key: Key) -> Option<()> {
        let options = Options::default();
        let bundle = self.read_bundle(key, options).await.ok()?;
        if !bundle.found.object.has_value() {
            return (!bundle.found.stale).then_some(());
        }
        let entries = bundle.entries(|_| true).into_iter();
        let copies = Vec::from_iter(entries.map(|it| self.copy_entry(it.0, it.1, options)));
        try_join_all(copies).await.ok()?;
        let copied = bundle.found.object.version().clone();
        let remove = WorkFunction::new(move |draft| remove_from_bundle(draft, &copied));
        self.write_moved(&bundle.key, remove, options).await.ok()
    }

    async fn copy_entry(&self, key: Key, entry: Object, options: Options) -> MoveResult {
        let id = EntryId::of_key(&key);
        let copy = WorkFunction::new(move |draft| {
            let (value, expires_ms) = (
                entry.as_register().and_then(|it| it.siblings().next()),
                entry.expires_ms(),
            );
            match id.zip(value).filter(|_| !draft.object().has_value()) {
                Some((id, (_, written, json))) => BundledEntry {
                    id,
                    expires_ms,
                    json,
                    written,
                }
                .write_alone(draft),
                None => Ok(()),
            }
        });
        self.write_moved(&key, copy, options).await
    }

    async fn write_moved(&self, key: &Key, work: WorkFunction, options: Options) -> MoveResult {
        let change = change_of(key, work.into(), Expires::Never, options);
        let written = Box::pin(self.admitted().write_stored(change)).await;
        Ok(written.ok_or(RequestError::Stopped)?.map(drop)?)
    }

    pub(crate) async fn all_read_bundles(&self) -> Option<bool> {
        self.call(|node, _| node.replication().common_terms().speaks(Terms::V6))
            .await
    }

    /// Dissolves the bundles of this node while a member cannot read them, until the node stops.
    pub(crate) async fn unbundle_for_old_members(&self) -> Option<()> {
        let Some(mut members) = self.running.contents.as_ref().map(|it| it.follow_members()) else {
            return std::future::pending().await;
        };
        let mut is_due = true;
        loop {
            while self.all_read_bundles().await? {
                members.changed().await.ok()?;
            }
            sleep(NEWS_SPREAD).await;
            // Members that were offline, and restores, may bring further bundles.
            let has_new = self
                .call(|node, _| take_new_bundles(node.replication_mut()))
                .await?;
            let found = match is_due || has_new {
                true => Box::pin(self.unbundle_all()).await,
                false => Some(0),
            };
            // A listing lacks the bundles that are not durable yet.
            is_due = has_new || found != Some(0);
            let minutes = found.map_or(1, |_| 30);
            let upgraded = async {
                while self.all_read_bundles().await == Some(false)
                    && members.changed().await.is_ok()
                {}
            };
            timeout(Duration::from_mins(minutes), upgraded).await.ok();
        }
    }

    /// Returns the number of bundles that this node had.
    async fn unbundle_all(&self) -> Option<usize> {
        let options @ Options { level, timeout } = Options::level(Level::Local);
        let (mut after, mut result, mut found) = (None, Some(()), 0);
        loop {
            let list = List {
                prefix: None,
                after,
                names_max: usize::MAX,
                level,
                timeout,
            };
            let page = self.list(list).await.ok()?;
            for namespace in page.names {
                let namespace = String::from_utf8(namespace).ok()?;
                let is_strong = self.policy(&namespace).await?.is_strong();
                let mut names = Names::new(self.clone(), &namespace, "", options).stored();
                while !is_strong && let Some(key) = names.next().await.ok()? {
                    let asked = key.clone();
                    found += usize::from(is_bundle(&key));
                    if is_bundle(&key)
                        && !self.all_read_bundles().await?
                        && self
                            .call(move |node, _| is_first_reader(node.replication(), &asked))
                            .await?
                    {
                        result = result.and(self.unbundle(key).await);
                    }
                }
            }
            after = page.next;
            if after.is_none() {
                return result.map(|()| found);
            }
        }
    }
}
