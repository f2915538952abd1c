//! Finds the files that this node carries for its neighbours, and [owes](super::owed) their references.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use meshwork_crdt::CausalContext;
use meshwork_store::file_value::FileValue;
use meshwork_sync::{Key, Level, Prefix, ReadError, Right, is_own};
use tokio::time::{Instant, sleep, sleep_until};

use super::mirror::fetch;
use super::tasks::HolderTools;
use crate::driver::Since;
use crate::files::entry::VALUE_BYTES_MAX;
use crate::files::files_in;
use crate::keys::names::Names;
use crate::mesh::serving::member_may;
use crate::mesh::{Mesh, Options, RequestError};
use crate::transfer::WrittenReference;

/// The least time between two searches of a whole mirror.
const SEARCH_AGAIN: Duration = Duration::from_secs(1);

/// The pause before contents are fetched. It doubles up to the maximum while no file is added.
const FETCH_AFTER: Duration = Duration::from_secs(1);
const FETCH_AFTER_MAX: Duration = Duration::from_secs(30);

/// Fetches the contents of carried files while their replicas are silent, until the node stops.
/// A name without its content would hide the readable version, if the author is lost.
pub(super) async fn fetch_carried(tools: HolderTools) -> Option<()> {
    let owed = tools.contents.owed();
    let (mut fetched, mut pause) = (BTreeSet::new(), FETCH_AFTER);
    let work = async {
        loop {
            // A synced folder goes first, because it can reuse its earlier version of a file.
            sleep(FETCH_AFTER).await;
            let (mut due, own) = (owed.list(), tools.mesh.upgrade()?.replica());
            fetched = &fetched & &due.iter().map(|it| it.reference.root).collect();
            due.retain(|it| {
                it.reference.id.replica() != own && !fetched.contains(&it.reference.root)
            });
            for some in due.chunks(256) {
                let mut some = some.to_vec();
                let stalled = tools
                    .mesh
                    .upgrade()?
                    .call(move |node, _| {
                        some.retain(|it| node.replication().is_stalled(&it.file));
                        some
                    })
                    .await?;
                let missing =
                    fetch(&tools, stalled.iter().map(|it| it.file.clone()).collect()).await;
                let here = stalled.iter().filter(|it| !missing.contains(&it.file));
                fetched.extend(here.map(|it| it.reference.root));
            }
            pause = tokio::select! {
                () = owed.to_fetch.notified() => FETCH_AFTER,
                () = sleep(pause), if !due.is_empty() => FETCH_AFTER_MAX.min(2 * pause),
            };
        }
    };
    tools.contents.stopping().run_until_cancelled(work).await?
}

impl Mesh {
    /// Follows all mirrors until the node stops.
    pub(crate) async fn carry_files(&self) -> Option<()> {
        let mut settings = self.setting_changes().await?;
        loop {
            let mirrors = self.mirrors_of_users().await?;
            let changed = async {
                while self.mirrors_of_users().await? == mirrors {
                    settings.changed().await.ok()?;
                }
                Some(())
            };
            tokio::select! {
                changed = changed => changed?,
                _ = join_all(mirrors.iter().map(|it| self.carry_under(it))), if !mirrors.is_empty() => {}
            }
        }
    }

    async fn mirrors_of_users(&self) -> Option<BTreeSet<Prefix>> {
        let whole = self
            .kept()
            .await?
            .into_iter()
            .map(|it| Prefix::whole(&it.name));
        let all = whole.chain(self.kept_prefixes().await?.into_keys());
        Some(all.filter(|it| !is_own(&it.namespace)).collect())
    }

    async fn carry_under(&self, prefix: &Prefix) {
        loop {
            let next = Instant::now() + SEARCH_AGAIN;
            self.carry_until_lapse(prefix).await;
            sleep_until(next).await;
        }
    }

    async fn carry_until_lapse(&self, prefix: &Prefix) -> Option<()> {
        let mut cursor = self.changed_since(prefix, Since::Now).await?.ok()?.upto;
        if self
            .call(|node, _| node.replication().unreplicated())
            .await?
            > 0
        {
            let (begin, options) = (prefix.name.clone(), Options::level(Level::Local));
            let mut names = Names::new(self.clone(), &prefix.namespace, begin, options);
            while let Some(first) = names.next().await.ok()? {
                let page = std::iter::successors(Some(first), |_| names.next_fetched()).collect();
                self.owe_carried(page).await?;
            }
        }
        loop {
            let changed = self
                .changed_since(prefix, Since::Next(cursor))
                .await?
                .ok()?;
            cursor = changed.upto;
            self.owe_carried(changed.keys.into_iter().map(|(key, _)| key).collect())
                .await?;
        }
    }

    async fn owe_carried(&self, mut keys: Vec<Key>) -> Option<()> {
        let (me, mut owed) = (self.id(), Vec::new());
        let carried = self.call(move |node, _| {
            // A change moves to the outbox at once if this node is one of its replicas.
            let has_neighbours = !node.replication().neighbours().is_empty();
            keys.retain(|key| {
                node.replication().carries(key) || has_neighbours && !node.has_key_arrived(key)
            });
            keys.retain(|key| member_may(node, me, Right::Write, key));
            keys
        });
        for file in carried.await? {
            let (since, options) = (CausalContext::new(), Options::level(Level::Local));
            let versions = match self
                .read_up_to(&file, since, options, VALUE_BYTES_MAX)
                .await
            {
                Err(RequestError::Refused(ReadError::TooLong { .. } | ReadError::Damaged)) => {
                    continue;
                }
                found => files_in(&file, &found.ok()?.object),
            };
            let references = versions.iter().filter_map(FileValue::reference);
            let foreign = references.filter(|it| it.id.replica() != self.replica());
            owed.extend(foreign.map(|it| WrittenReference::new(&file, it)));
        }
        match owed.is_empty() {
            true => Some(()),
            false => self.running.contents.as_ref()?.owed().add(owed).await.ok(),
        }
    }
}
