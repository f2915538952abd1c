//! The past yields to live files. An account without room for its history loses its deleted files,
//! the oldest first. Then it loses the earlier versions of the written file, and last those of others.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use meshwork_sync::internals::project_owners;
use meshwork_sync::{Key, List, OverQuota, PastVersion, Prefix, QuotaKind, WriteError};
use tokio::sync::Mutex;

use super::files_in;
use crate::mesh::{Mesh, Options};

/// The search in one account. Its writers take turns.
#[derive(Debug, Default)]
struct PastSearch {
    /// The deleted keys that have yet to be examined. The oldest deletion comes last.
    deleted: Vec<(u64, Key)>,
    /// When the last search has ended without any file. Tombstones or uploads then fill the room.
    fruitless_at: Option<Instant>,
}

/// The folders that count for an account, and the projects in them that belong to other users.
#[derive(Debug, Default)]
struct AccountFolders {
    counted: Vec<Prefix>,
    given: Vec<Prefix>,
}

impl AccountFolders {
    fn counts(&self, key: &Key) -> bool {
        !self.given.iter().any(|it| it.covers(key))
    }
}

/// Whether an account is the home of a project's creator. Other accounts keep counting the project.
fn is_below_home(account: &str, project: &str) -> bool {
    let id = project.strip_prefix(account).unwrap_or_default();
    id.matches('/').count() == 1
}

/// The pause after a fruitless search, which reads the history of each key.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);
/// The number of deleted keys, and of live keys, that a search examines.
const KEYS_MAX: usize = 20_000;

impl Mesh {
    /// Purges the past of one file, if the write of a key was refused for the room that the past of
    /// its account takes. Returns whether the write should be tried again.
    ///
    /// The future is boxed, because the purge itself writes.
    pub(crate) fn make_room<'a>(
        &'a self,
        key: &'a Key,
        error: &'a WriteError,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let WriteError::OverQuota(over) = error else {
                return false;
            };
            over.kind == QuotaKind::History && self.admitted().purge_some(key, over).await
        })
    }

    async fn purge_some(&self, written: &Key, over: &OverQuota) -> bool {
        let shared = self
            .running
            .extensions
            .get::<Mutex<PastSearch>>(&over.owner);
        let mut search = shared.lock().await;
        if self.purge_deleted(&mut search.deleted).await {
            return true;
        }
        if search
            .fruitless_at
            .is_some_and(|it| it.elapsed() < SEARCH_PAUSE)
        {
            return false;
        }

        let folders = self.folders_of(&over.owner).await;
        search.deleted = self.deleted_in(&folders).await;
        let has_purged = self.purge_deleted(&mut search.deleted).await
            || self.purge_contents(written).await
            || self.purge_live(&folders).await;
        search.fruitless_at = (!has_purged).then(Instant::now);
        has_purged
    }

    /// Takes keys from the list up to the first file with a content, and purges this file.
    async fn purge_deleted(&self, keys: &mut Vec<(u64, Key)>) -> bool {
        while let Some((at_ms, key)) = keys.pop() {
            // The list may be old, and the user may have restored the file since.
            if self.is_deleted_since(&key, at_ms).await && self.purge_contents(&key).await {
                return true;
            }
        }
        false
    }

    /// Purges the earlier versions of the first live file that has any.
    async fn purge_live(&self, folders: &AccountFolders) -> bool {
        let Options { level, timeout } = Options::default();
        let mut left = KEYS_MAX;
        for prefix in &folders.counted {
            let mut after = None;
            while left > 0 {
                let list = List {
                    prefix: Some(prefix.clone()),
                    after,
                    names_max: left.min(1_000),
                    level,
                    timeout,
                };
                let listed = self.list(list).await.unwrap_or_default();
                left = left.saturating_sub(listed.names.len().max(1));

                let names = listed.names.iter();
                let keys = names.filter_map(|it| Key::new(&prefix.namespace, it).ok());
                for key in Vec::from_iter(keys.filter(|it| folders.counts(it))) {
                    if self.purge_contents(&key).await {
                        return true;
                    }
                }
                after = listed.next;
                if after.is_none() {
                    break;
                }
            }
        }
        false
    }

    /// Purges the history of a key if it has a file with a content. Other values take little room.
    async fn purge_contents(&self, key: &Key) -> bool {
        let timeout = Options::default().timeout;
        let page = self.history(key, None, timeout).await;
        let versions = page.map(|it| it.versions).unwrap_or_default();
        let objects = versions.iter().filter_map(PastVersion::object);
        let mut files = objects.flat_map(|it| files_in(key, &it));
        if !files.any(|it| it.reference().is_some()) {
            return false;
        }

        tracing::debug!(%key, "the past of a file yields its room");
        let purged = self.drop_history(key, timeout).await;
        purged.is_ok_and(|it| it.purged > 0)
    }

    async fn is_deleted_since(&self, key: &Key, at_ms: u64) -> bool {
        let timeout = Options::default().timeout;
        let page = self.deleted_keys(key.into(), None, timeout).await;
        let mut deleted = page.into_iter().flat_map(|it| it.deleted);
        deleted.any(|it| it.name == key.name() && it.at_ms <= at_ms)
    }

    async fn folders_of(&self, account: &str) -> AccountFolders {
        let home = account.to_owned();
        let folders = self.call(move |node, _| {
            let owners = project_owners(node.replication().policies());
            let parse = |it: &String| Prefix::parse(it).ok();
            let counted = owners.received_by(&home).chain([&home]);
            let given = owners.given_by(&home).filter(|it| is_below_home(&home, it));
            AccountFolders {
                counted: counted.filter_map(parse).collect(),
                given: given.filter_map(parse).collect(),
            }
        });
        folders.await.unwrap_or_default()
    }

    /// Lists the deleted keys of an account, the oldest last.
    async fn deleted_in(&self, folders: &AccountFolders) -> Vec<(u64, Key)> {
        let mut keys = Vec::new();
        for prefix in &folders.counted {
            self.list_deleted(prefix, &mut keys).await;
        }

        keys.retain(|(_, key)| folders.counts(key));
        keys.sort_by(|one, other| other.cmp(one));
        keys
    }

    async fn list_deleted(&self, prefix: &Prefix, keys: &mut Vec<(u64, Key)>) {
        let (mut after, timeout) = (None, Options::default().timeout);
        while keys.len() < KEYS_MAX
            && let Ok(page) = self.deleted_keys(prefix.clone(), after, timeout).await
        {
            for deleted in page.deleted {
                let key = Key::new(&prefix.namespace, &deleted.name);
                keys.extend(key.map(|it| (deleted.at_ms, it)));
            }
            let Some(next) = page.after else {
                return;
            };
            after = Some(next.into_vec());
        }
    }
}
