//! Totals the records that this node has as a replica, so that a report need not read them.
//!
//! Contents with equal locations form a class. The totals by class do not depend on the member list, so
//! the asking node can judge them for the present mesh, or for the mesh after a removal.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use meshwork_dht::{Partition, Partitions};
use meshwork_membership::NodeId;
use meshwork_sync::internals::changed_here;
use meshwork_sync::{ChangedSince, Cursor, Key, Level, Prefix};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::tasks::HolderTools;
use super::uses::ShortHash;
use crate::copies::record::{RecordClass, read_uses};
use crate::copies::uses::CONTENT;
use crate::driver::reply;
use crate::keys::names::Names;
use crate::mesh::{Mesh, Options};
use crate::transfer::AccountErrand;
use crate::transfer::message::{AccountPage, AccountQuery, NAMED_MAX};
use crate::transfer::record::ContentRecord;

/// The classes of the contents whose records are on this node.
#[derive(Debug, Default)]
struct ContentAccount {
    classes: BTreeMap<ShortHash, Arc<RecordClass>>,
    totals: BTreeMap<Arc<RecordClass>, BTreeMap<Partition, u64>>,
    /// The place in the order of changes, or `None` if all records have to be read.
    cursor: Option<Cursor>,
    /// The partitions that this node held when it read all records.
    held: Partitions,
}

/// The interval at which the account follows the changes while reports are wanted. The node remembers
/// only its last 20,000 changes.
const FOLLOW_EVERY: Duration = Duration::from_secs(2);
/// The number of records up to which reading them all again costs less than following them.
const FEW_CONTENTS: usize = 2_000;
const READ_AT_ONCE: usize = 64;
/// Maximum number of classes in an answer.
const CLASSES_MAX: usize = 8_192;

/// Answers questions until the node stops.
pub(super) async fn keep_account(tools: HolderTools, mut errands: mpsc::Receiver<AccountErrand>) {
    let mut account = ContentAccount::default();
    let work = async {
        loop {
            let errand = tokio::select! {
                errand = errands.recv() => Some(errand?),
                () = sleep(FOLLOW_EVERY), if account.classes.len() > FEW_CONTENTS => None,
            };

            let mesh = tools.mesh.upgrade()?.without_session();
            if account.follow(&mesh).await.is_none() {
                account.cursor = None;
            } else if let Some(AccountErrand {
                from,
                query,
                answer,
            }) = errand
            {
                reply(answer, account.answer(&mesh, from, query).await);
            }
        }
    };
    let _: Option<Option<()>> = tools.contents.stopping().run_until_cancelled(work).await;
}

impl ContentAccount {
    /// Takes in the changes since the last call. Returns `None` if a record cannot be read.
    async fn follow(&mut self, mesh: &Mesh) -> Option<()> {
        let me = mesh.id();
        let held = mesh.call(move |node, _| node.placement().held_by(me).clone());
        let held = held.await?;
        // The records of a partition leave a node without a change.
        if held != self.held {
            self.cursor = None;
        }

        loop {
            let cursor = self.cursor;
            let changed = mesh.call(move |node, _| {
                changed_here(node.replication(), &Prefix::whole(CONTENT), cursor).ok()
            });
            let Some(ChangedSince { keys, upto }) = changed.await? else {
                self.cursor.take()?;
                continue;
            };

            if cursor.is_none() {
                *self = Self::default();
                self.held = held.clone();
                self.read_all(mesh).await?;
            }
            self.cursor = Some(upto);
            if keys.is_empty() && cursor.is_some() {
                return Some(());
            }
            self.read(mesh, keys.into_iter().map(|it| it.0).collect())
                .await?;
        }
    }

    async fn read_all(&mut self, mesh: &Mesh) -> Option<()> {
        let mut names = local_names(mesh, Vec::new());
        while let Some(first) = names.next().await.ok()? {
            let page = std::iter::successors(Some(first), |_| names.next_fetched()).collect();
            self.read(mesh, page).await?;
        }
        Some(())
    }

    async fn read(&mut self, mesh: &Mesh, mut keys: Vec<Key>) -> Option<()> {
        keys.retain(|it| self.held.contains(it.position().partition()) && root_of(it).is_some());
        let reads = stream::iter(keys).map(|key| async move {
            let root = root_of(&key)?;
            let uses = read_uses(mesh, &root, Level::Local).await?;
            Some((root, key.position().partition(), RecordClass::of(&uses)))
        });

        let mut reads = reads.buffer_unordered(READ_AT_ONCE);
        while let Some(read) = reads.next().await {
            let (root, partition, class) = read?;
            self.set(
                ShortHash::from_be_bytes(*root.first_chunk()?),
                partition,
                class,
            );
        }
        Some(())
    }

    fn set(&mut self, hash: ShortHash, partition: Partition, class: RecordClass) {
        if let Some(old) = self.classes.remove(&hash)
            && let Some(counts) = self.totals.get_mut(&old)
        {
            let count = counts.entry(partition).or_default();
            *count = count.saturating_sub(1);
            if *count == 0 {
                counts.remove(&partition);
            }
            if counts.is_empty() {
                self.totals.remove(&old);
            }
        }
        if !class.is_used() {
            return;
        }

        let shared = self.totals.get_key_value(&class).map(|it| Arc::clone(it.0));
        let class = shared.unwrap_or_else(|| Arc::new(class));
        let counts = self.totals.entry(Arc::clone(&class)).or_default();
        *counts.entry(partition).or_default() += 1;
        self.classes.insert(hash, class);
    }

    async fn answer(&self, mesh: &Mesh, from: NodeId, query: AccountQuery) -> Option<AccountPage> {
        let mut counted = &Partitions::from_bits(&query.partitions) & &self.held;
        let counted = mesh.call(move |node, _| {
            let may_read = node.grants_of(from).is_none() && node.replication().lists_all();
            counted.retain(|it| node.replication().is_whole(it));
            may_read.then_some(counted)
        });
        let counted = counted.await??;

        let sums = self.totals.iter().map(|(class, counts)| {
            let counts = counts.iter().filter(|it| counted.contains(*it.0));
            (Arc::clone(class), counts.map(|it| *it.1).sum::<u64>())
        });
        let sums = Vec::from_iter(sums.filter(|it| it.1 > 0));
        if sums.len() > CLASSES_MAX {
            return None;
        }

        let classes = mesh.call(move |node, _| {
            Vec::from_iter(
                sums.into_iter()
                    .map(|(class, count)| (class.record(node), class, count)),
            )
        });
        let classes = classes.await?;

        let is_named = |it: &&(ContentRecord, Arc<RecordClass>, u64)| query.named.contains(&it.0);
        let named = Vec::from_iter(classes.iter().filter(is_named).map(|it| Arc::clone(&it.1)));
        Some(AccountPage {
            files: self.name_files(mesh, &named, &counted).await,
            counted: counted.to_bits(),
            classes: classes.into_iter().map(|it| (it.0, it.2)).collect(),
        })
    }

    /// Returns some files of these classes.
    async fn name_files(
        &self,
        mesh: &Mesh,
        named: &[Arc<RecordClass>],
        counted: &Partitions,
    ) -> Vec<Key> {
        if named.is_empty() {
            return Vec::new();
        }
        let found = self
            .classes
            .iter()
            .filter(|it| named.iter().any(|class| Arc::ptr_eq(class, it.1)));
        let hashes = Vec::from_iter(found.take(8 * NAMED_MAX).map(|it| *it.0));

        let mut files = Vec::new();
        for hash in hashes {
            let key = local_names(mesh, hash.to_be_bytes().into()).next().await;
            let key = key
                .ok()
                .flatten()
                .filter(|it| counted.contains(it.position().partition()));
            if let Some(root) = key
                .as_ref()
                .and_then(root_of)
                .filter(|_| files.len() < NAMED_MAX)
            {
                let referring = mesh.referring_files(&root, Level::Local).await;
                files.extend(referring.into_iter().flatten().take(1));
            }
        }
        files
    }
}

fn local_names(mesh: &Mesh, begin: Vec<u8>) -> Names {
    Names::new(mesh.clone(), CONTENT, begin, Options::level(Level::Local))
}

fn root_of(key: &Key) -> Option<[u8; 32]> {
    key.name().try_into().ok()
}
