//! Fetches the files of namespaces that are all stored on this node.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use futures::future::OptionFuture;
use futures::{FutureExt, StreamExt, stream};
use meshwork_base::internals::tasks::spawn;
use meshwork_sync::{Key, List, Listed, Prefix};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::tasks::HolderTools;
use crate::files::FileEntry;
use crate::mesh::Options;
use crate::{FileError, Watch, WatchEvent};

/// The number of files that are fetched at the same time for each namespace.
const FILES_AT_ONCE: usize = 16;
/// The number of keys in each part of a listing, and of changes that are handled together.
const KEYS_AT_ONCE: usize = 256;
/// The pause after which missing files are fetched again. It doubles up to the maximum.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_mins(1);
/// The pause after an incomplete listing. It doubles up to the maximum.
const LIST_AFTER: Duration = Duration::from_secs(1);
const LIST_AFTER_MAX: Duration = Duration::from_mins(10);

/// Fetches the files of the namespaces that a user has selected, until the node stops.
pub(super) async fn mirror_all(tools: HolderTools) {
    let stop = tools.contents.stopping();
    let mut names = tools.contents.kept().follow();
    // Dropping a guard ends the task of its namespace.
    let mut mirrors: BTreeMap<String, DropGuard> = BTreeMap::new();
    loop {
        let wanted: BTreeSet<String> = names.borrow_and_update().clone();
        mirrors.retain(|name, _| tools.contents.kept().is_complete(name) == Some(true));
        for namespace in wanted {
            mirrors.entry(namespace.clone()).or_insert_with(|| {
                let ends = stop.child_token();
                let mirror = mirror(tools.clone(), namespace);
                spawn(until(ends.clone(), mirror));
                ends.drop_guard()
            });
        }
        tokio::select! {
            () = stop.cancelled() => return,
            changed = names.changed() => match changed {
                Ok(()) => {}
                Err(_) => return,
            },
        }
    }
}

async fn until(ends: CancellationToken, mirror: impl Future<Output = ()>) {
    tokio::select! {
        () = ends.cancelled() => {}
        () = mirror => {}
    }
}

/// Fetches all files of a namespace, and then those that change.
async fn mirror(tools: HolderTools, namespace: String) {
    let prefix = Prefix {
        namespace: namespace.clone(),
        name: Vec::new(),
    };
    let mut pause = LIST_AFTER;
    loop {
        // The watch begins first, so that no change is missed during the listing.
        let Some(mesh) = tools.mesh.upgrade() else {
            return;
        };
        let watch = mesh.watch(prefix.clone()).await;
        drop(mesh);
        let Some(mut watch) = watch else {
            return;
        };
        let mut missing = BTreeSet::new();
        let is_listed = fetch_listed(&tools, &prefix, &mut missing).await.is_some();
        // Neighbours bring files while no replica can complete the listing.
        let list_at = (!is_listed).then(|| Instant::now() + pause);
        pause = list_at.map_or(LIST_AFTER, |_| (2 * pause).min(LIST_AFTER_MAX));
        let ended = follow(&tools, &namespace, &mut watch, missing, list_at).await;
        tools.contents.kept().note_missing(&namespace);
        if ended.is_break() {
            return;
        }
    }
}

/// Fetches all files of a namespace. Notes the missing files, and returns `None` if the listing
/// was incomplete, because too few replicas can be reached.
async fn fetch_listed(
    tools: &HolderTools,
    prefix: &Prefix,
    missing: &mut BTreeSet<Key>,
) -> Option<()> {
    let (mut after, mut is_complete) = (None, true);
    loop {
        let options = Options::default();
        let list = List {
            prefix: Some(prefix.clone()),
            after,
            names_max: KEYS_AT_ONCE,
            level: options.level,
            timeout: options.timeout,
        };
        let listed = tools.mesh.upgrade()?.list(list).await.ok()?;
        let Listed { names, next, .. } = listed;
        is_complete &= listed.missing == 0 && !listed.stale;
        let keys = names.iter().map(|name| Key::new(&prefix.namespace, name));
        missing.extend(fetch(tools, keys.flatten().collect()).await);
        after = next;
        if after.is_none() {
            return is_complete.then_some(());
        }
    }
}

/// Fetches the files that change. Ends if all have to be listed again, or with a break if the node
/// stops.
async fn follow(
    tools: &HolderTools,
    namespace: &str,
    watch: &mut Watch,
    mut missing: BTreeSet<Key>,
    list_at: Option<Instant>,
) -> ControlFlow<()> {
    let mut members = tools.contents.follow_members();
    let (mut pause, mut retry_at) = (RETRY_FIRST, Instant::now() + RETRY_FIRST);
    loop {
        match missing.is_empty() && list_at.is_none() {
            true => tools.contents.kept().note_complete(namespace),
            false => tools.contents.kept().note_missing(namespace),
        }
        let mut changed = BTreeSet::new();
        tokio::select! {
            event = watch.next() => match event {
                Some(WatchEvent::Changed(key)) => changed.extend([key]),
                Some(WatchEvent::Missed) => return ControlFlow::Continue(()),
                None => return ControlFlow::Break(()),
            },
            Some(()) = OptionFuture::from(list_at.map(sleep_until)) => return ControlFlow::Continue(()),
            Ok(()) = members.changed(), if !missing.is_empty() => {
                (pause, retry_at) = (RETRY_FIRST, retry_at.min(Instant::now() + RETRY_FIRST));
            }
            () = sleep_until(retry_at), if !missing.is_empty() => {
                missing = fetch(tools, missing).await.into_iter().collect();
                pause = (2 * pause).min(RETRY_MAX);
                retry_at = Instant::now() + pause;
            }
        }
        while changed.len() < KEYS_AT_ONCE
            && let Some(Some(event)) = watch.next().now_or_never()
        {
            let WatchEvent::Changed(key) = event else {
                return ControlFlow::Continue(());
            };
            changed.insert(key);
        }
        missing.retain(|key| !changed.contains(key));
        missing.extend(fetch(tools, changed).await);
    }
}

/// Fetches files that this node lacks. Returns those that are still missing.
pub(super) async fn fetch(tools: &HolderTools, files: BTreeSet<Key>) -> Vec<Key> {
    let fetched = stream::iter(files).map(|key| async move {
        match fetch_file(tools, &key).await {
            Ok(()) => None,
            Err(error) => {
                tracing::debug!(%key, %error, "a file of a mirrored namespace was not fetched");
                Some(key)
            }
        }
    });
    let missing = fetched.buffer_unordered(FILES_AT_ONCE);
    missing.filter_map(std::future::ready).collect().await
}

/// Fetches the content of all versions of a file.
async fn fetch_file(tools: &HolderTools, key: &Key) -> Result<(), FileError> {
    let Some(mesh) = tools.mesh.upgrade() else {
        return Ok(());
    };
    let entry = FileEntry::new(mesh, key.clone(), Options::default());
    let found = match entry.read().await {
        Err(FileError::NotAFile | FileError::LaterRelease) => None,
        found => found?,
    };
    let mut readers = Vec::new();
    for version in found.iter().flat_map(|found| found.versions()) {
        readers.push(entry.open(version).await?);
    }
    // A long transfer must not keep the node running.
    drop(entry);
    for reader in readers {
        let fetched = reader.unless_metered(reader.fetch(|_| ()));
        fetched.await.ok_or(FileError::Unreachable)??;
    }
    Ok(())
}
