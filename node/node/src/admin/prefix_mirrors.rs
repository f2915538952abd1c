//! Prefixes that a node mirrors. It reads all keys once, and the engine then pulls their changes.
//!
//! Beside members of earlier releases, the node reads each key when it changes, and all keys after
//! an absence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use meshwork_crdt::CausalContext;
use meshwork_sync::{KeepNamespace, Key, Level, Prefix};

use crate::driver::Since;
use crate::keys::names::Names;
use crate::mesh::{Mesh, Options, RequestError};

const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(300);

impl Mesh {
    /// Mirrors the keys under a prefix, as [`keep`](Self::keep) does with a namespace.
    ///
    /// A limited member needs only the right to read these keys.
    ///
    /// # Errors
    /// [`KeepNamespace`]. Nothing has changed then.
    pub async fn keep_prefix(&self, prefix: Prefix) -> Result<(), RequestError<KeepNamespace>> {
        let keep = self.call(move |node, _| node.replication_mut().keep_prefix(prefix));
        Ok(keep.await.ok_or(RequestError::Stopped)??)
    }

    /// Stops mirroring a prefix. Returns whether it was mirrored, or `None` if the node has stopped.
    pub async fn let_prefix_go(&self, prefix: Prefix) -> Option<bool> {
        self.call(move |node, _| node.replication_mut().let_prefix_go(&prefix))
            .await
    }

    /// Returns the mirrored prefixes, and whether all keys of each have arrived once.
    pub async fn kept_prefixes(&self) -> Option<BTreeMap<Prefix, bool>> {
        self.call(|node, _| node.replication().kept_prefixes().clone())
            .await
    }

    /// Keeps the mirrors up to date until the node stops.
    pub(crate) async fn mirror_prefixes(&self) -> Option<()> {
        let mut settings = self.setting_changes().await?;
        loop {
            let requests = self.prefix_requests().await?;
            let kept = self.kept_prefixes().await?;
            let changed = async {
                while self.kept_prefixes().await?.keys().eq(kept.keys())
                    && self.prefix_requests().await? == requests
                {
                    settings.changed().await.ok()?;
                }
                Some(())
            };
            tokio::select! {
                changed = changed => changed?,
                _ = join_all(kept.keys().map(|it| self.mirror(it))), if !kept.is_empty() => {}
            }
        }
    }

    async fn prefix_requests(&self) -> Option<u64> {
        self.call(|node, _| node.replication().prefix_requests())
            .await
    }

    async fn mirror(&self, prefix: &Prefix) {
        let mut pause = RETRY_MIN;
        loop {
            let begun = tokio::time::Instant::now();
            self.mirror_until_lapse(prefix).await;
            pause = if begun.elapsed() > RETRY_MAX {
                RETRY_MIN
            } else {
                RETRY_MAX.min(2 * pause)
            };
            tokio::time::sleep(pause).await;
            self.connected().await;
        }
    }

    /// Returns `None` if the engine keeps the prefix up to date, or the node has stopped.
    async fn unless_pulled(&self, prefix: &Prefix) -> Option<()> {
        let prefix = prefix.clone();
        let is_pulled = self.call(move |node, _| node.replication().pulls_prefix(&prefix));
        (!is_pulled.await?).then_some(())
    }

    async fn mirror_until_lapse(&self, prefix: &Prefix) -> Option<()> {
        self.unless_pulled(prefix).await?;
        let requests = self.prefix_requests().await?;
        let mut cursor = self.changed_since(prefix, Since::Now).await?.ok()?.upto;
        let (mut keys, mut missing) = (BTreeSet::new(), 0);
        // A key that only this node lists may have been deleted. A stale listing may come from
        // this mirror alone, which the last level rules out.
        for level in [Level::Local, Level::Any, Level::One] {
            let mut names = Names::new(
                self.clone(),
                &prefix.namespace,
                prefix.name.clone(),
                Options::level(level),
            );
            while let Some(key) = names.next().await.ok()? {
                keys.insert(key);
            }
            missing = names.missing();
            if level == Level::Any && !names.stale() {
                break;
            }
        }
        self.read_all(keys).await.filter(|()| missing == 0)?;
        let complete = prefix.clone();
        self.call(move |node, _| {
            if node.replication().prefix_requests() == requests {
                node.replication_mut().complete_prefix(&complete);
            }
        })
        .await?;
        loop {
            self.unless_pulled(prefix).await?;
            let changed = self
                .changed_since(prefix, Since::Next(cursor))
                .await?
                .ok()?;
            cursor = changed.upto;
            self.read_all(changed.keys.into_iter().map(|(key, _)| key).collect())
                .await?;
        }
    }

    async fn read_all(&self, keys: BTreeSet<Key>) -> Option<()> {
        let read = |key: Key| async move {
            self.read(&key, CausalContext::new(), Options::level(Level::One))
                .await
                .ok()
                .map(drop)
        };
        let at_once = self.reads_at_once(32).await;
        let reads = stream::iter(keys).map(read).buffer_unordered(at_once);
        reads
            .fold(Some(()), |all, one| async move { all.and(one) })
            .await
    }
}
