//! Reports changes to the sessions of leaves. A change is read once, however many leaves it reaches.
#![allow(missing_docs, reason = "internal")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock, Weak};

use futures::{StreamExt, stream};
use meshwork_base::locked::Locked;
use meshwork_crdt::CausalContext;
use meshwork_leaf_core::{KEYS_MAX, LeafId, Update};
use meshwork_membership::Time;
use meshwork_protocol::internals::slowest_flow;
use meshwork_sync::{Cursor, Key, LinkFlow, Prefix};
use tokio::sync::{Mutex, Notify, Semaphore, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::device::RecentRevocations;
use super::manifests::{RecentManifests, TransactionManifest, manifest_topic};
use super::quotas::NewReplicas;
use super::records::{NAMESPACE, REVOKED, key_of};
use crate::driver::Since;
use crate::keys::Watch;
use crate::keys::names::Names;
use crate::mesh::{Mesh, Options};
use crate::planted::{NodeBug, planted};

/// The state that the sessions of a member share.
#[derive(Debug)]
pub struct LeafHub {
    pub(super) mesh: Mesh,
    pub(super) counts: Arc<LeafCounts>,
    /// Permits for requests in progress, so that leaves leave room for other clients.
    pub(super) turns: Semaphore,
    pub(super) new_replicas: Locked<NewReplicas>,
    pub(super) revocations: Arc<RecentRevocations>,
    /// Held while a session reserves namespaces.
    pub(super) reserving: Mutex<()>,
    pub(super) manifests: Locked<RecentManifests>,
    feeds: Locked<Feeds>,
    /// Held while a watch begins.
    watches: Mutex<mpsc::Sender<BegunWatch>>,
}

type BegunWatch = (Prefix, Watch, Cursor, CancellationToken);

/// The figures of a member about its leaves.
#[derive(Debug, Default)]
pub struct LeafCounts {
    pub connected: AtomicU64,
    pub sessions: AtomicU64,
    pub denied: AtomicU64,
    pub overloaded: AtomicU64,
    pub merged: AtomicU64,
    pub refused: AtomicU64,
    pub throttled: AtomicU64,
    pub forked: AtomicU64,
    pub readings: AtomicU64,
}

#[derive(Debug, Default)]
struct Feeds {
    by_prefix: BTreeMap<Prefix, PrefixFeed>,
    /// The lengths of the names in the prefixes.
    lengths: BTreeSet<usize>,
    /// The watch of each [root](root_of), with the cursor up to which its changes are in the inboxes.
    /// A watch for each prefix would slow down every write.
    watched: BTreeMap<Prefix, (Cursor, DropGuard)>,
}

#[derive(Debug, Default)]
struct PrefixFeed {
    inboxes: BTreeMap<u64, Arc<Inbox>>,
    /// The present versions, while a leaf compares them or several leaves share them.
    index: Option<Arc<VersionIndex>>,
    lock: Arc<Mutex<()>>,
}

#[derive(Debug, Default)]
struct VersionIndex {
    /// It stays locked while the index is built.
    is_complete: Mutex<bool>,
    versions: Locked<Versions>,
}

pub(super) type Versions = BTreeMap<Key, Arc<Update>>;

/// The reason why an index lacks keys. The later variant is the more lasting one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum IndexGap {
    Unreachable,
    TooManyKeys,
}

/// The changes that a session has yet to send.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// The latest version of each key, and whether some changes were skipped.
    pub(super) news: Locked<(Versions, bool)>,
    pub(super) arrived: Notify,
    /// Whether another copy of the leaf has connected.
    pub(super) must_check_in: AtomicBool,
}

impl Inbox {
    pub(super) fn ask_to_check_in(&self) {
        self.must_check_in.store(true, Relaxed);
        self.arrived.notify_one();
    }
}

/// The connections of one leaf at one member. Broken ones take up to four minutes to end.
pub(super) const SESSIONS_OF_LEAF_MAX: usize = 8;
/// Further objects of an index are only announced.
const INLINE_BYTES_MAX: usize = 32 << 20;
const INBOX_KEYS_MAX: usize = 1_024;
pub(super) const READS_AT_ONCE: usize = 32;

impl LeafHub {
    /// Returns the hub of a member, and the work that has to run beside its sessions.
    pub fn new(mesh: &Mesh) -> (Arc<Self>, impl Future<Output = ()> + use<>) {
        let (watches, begun) = mpsc::channel(1);
        let hub = Arc::new(Self {
            mesh: mesh.in_background(),
            counts: mesh.running.extensions.get(""),
            turns: Semaphore::new(64),
            manifests: Locked::default(),
            feeds: Locked::default(),
            new_replicas: Locked::default(),
            revocations: Arc::default(),
            reserving: Mutex::default(),
            watches: Mutex::new(watches),
        });
        (Arc::clone(&hub), async move {
            // A manifest is taken before the reports that have arrived with it.
            futures::join!(hub.follow_manifests(), hub.follow_watches(begun));
        })
    }

    async fn follow_watches(&self, mut begun: mpsc::Receiver<BegunWatch>) {
        stream::poll_fn(|context| begun.poll_recv(context))
            .for_each_concurrent(None, |(root, reports, cursor, end)| async move {
                end.run_until_cancelled(self.follow(&root, cursor)).await;
                drop(reports);
            })
            .await;
    }

    async fn follow_manifests(&self) -> Option<()> {
        let mut published = self.mesh.subscribe((&manifest_topic()).into()).await?;
        let arrived = Notify::new();
        let adding = async {
            while let Some(message) = published.next().await {
                if message.origin != self.mesh.id() {
                    self.manifests.lock().add(&message.bytes);
                }
                arrived.notify_one();
            }
        };
        // The next manifest must not wait for the clock.
        let expiring = async {
            while self.expire_manifests().await.is_some() {
                arrived.notified().await;
            }
        };
        futures::join!(adding, expiring);
        None
    }

    /// Drops the old manifests. Returns the time, and the state of the links that carry their parts.
    pub(super) async fn expire_manifests(&self) -> Option<(Time, LinkFlow)> {
        let looked = self
            .mesh
            .call(|node, clock| (clock.now, slowest_flow(node)));
        let (now, flow) = looked.await?;

        self.manifests.lock().expire(now);
        Some((now, flow))
    }

    /// Tells the sessions of all members which keys a transaction is about to write.
    pub(super) async fn announce(&self, manifest: TransactionManifest) {
        for message in manifest.messages() {
            self.manifests.lock().add(&message);
            if !planted(NodeBug::LeafManifestUnpublished)
                && let Err(error) = self.mesh.publish(&manifest_topic(), &message).await
            {
                tracing::debug!(%error, "the leaves of other members may show a transaction in parts");
            }
        }
    }

    /// Returns the hub of a node with a network, until the node stops.
    pub fn of(mesh: &Mesh) -> Option<Arc<Self>> {
        Self::slot(mesh).get()?.upgrade()
    }

    pub(super) fn slot(mesh: &Mesh) -> Arc<OnceLock<Weak<Self>>> {
        mesh.running.extensions.get("")
    }

    /// Reports all later changes under a prefix to an inbox. Returns the number of its inboxes,
    /// and a lock that their sessions share.
    pub(super) async fn subscribe(
        &self,
        prefix: &Prefix,
        session: u64,
        inbox: &Arc<Inbox>,
    ) -> Option<(usize, Arc<Mutex<()>>)> {
        // The feed comes first, so that the end of another session does not end the watch.
        let shared = {
            let mut feeds = self.feeds.lock();
            feeds.lengths.insert(prefix.name.len());
            let feed = feeds.by_prefix.entry(prefix.clone()).or_default();
            feed.inboxes.insert(session, Arc::clone(inbox));
            (feed.inboxes.len(), Arc::clone(&feed.lock))
        };
        let watches = self.watches.lock().await;
        let root = root_of(prefix);
        if self.reported(&root).is_none() {
            let reports = self.mesh.watch(root.clone()).await?;
            // A namespace that has become a strong one has no cursor.
            if let Some(Ok(now)) = self.mesh.changed_since(&root, Since::Now).await {
                let (permit, end) = (watches.reserve().await.ok()?, CancellationToken::new());
                let watch = (now.upto, end.clone().drop_guard());
                self.feeds.lock().watched.insert(root.clone(), watch);
                permit.send((root, reports, now.upto, end));
            }
        }
        Some(shared)
    }

    /// Returns the inboxes of the other sessions of a leaf, each of which watches its revocation.
    pub(super) fn other_sessions(&self, id: LeafId, session: u64) -> Vec<Arc<Inbox>> {
        let feeds = self.feeds.lock();
        let feed = feeds.by_prefix.get(&Prefix::from(&key_of(REVOKED, id)));
        let all = feed.into_iter().flat_map(|it| &it.inboxes);
        Vec::from_iter(all.filter(|it| *it.0 != session).map(|it| Arc::clone(it.1)))
    }

    /// Ends a subscription. The watch of a namespace ends with its last subscription.
    pub(super) fn unsubscribe(&self, prefix: &Prefix, session: u64) {
        let mut feeds = self.feeds.lock();
        if let Some(feed) = feeds.by_prefix.get_mut(prefix) {
            feed.inboxes.remove(&session);
            if feed.inboxes.is_empty() {
                feeds.by_prefix.remove(prefix);
            }
        }
        let first = feeds
            .by_prefix
            .range(Prefix::whole(&prefix.namespace)..)
            .next();
        // Every session needs the watches of revocations and names.
        if prefix.namespace != NAMESPACE
            && first.is_none_or(|it| it.0.namespace != prefix.namespace)
        {
            feeds.watched.remove(&root_of(prefix));
        }
    }

    async fn follow(&self, root: &Prefix, mut cursor: Cursor) -> Option<()> {
        loop {
            self.feeds.lock().watched.get_mut(root)?.0 = cursor;
            let Ok(changed) = self.mesh.changed_since(root, Since::Next(cursor)).await? else {
                cursor = self.mesh.changed_since(root, Since::Now).await?.ok()?.upto;
                let feeds = &mut self.feeds.lock().by_prefix;
                feeds
                    .iter_mut()
                    .filter(|it| it.0.namespace == root.namespace)
                    .for_each(|it| it.1.lapse());
                continue;
            };
            cursor = changed.upto;
            stream::iter(changed.keys)
                .for_each_concurrent(READS_AT_ONCE, |(key, _)| async move {
                    if self.feeds.lock().each_of(&key, |_| {}) {
                        let update = self.read(key.clone()).await;
                        self.feeds.lock().each_of(&key, |feed| feed.report(&update));
                    }
                })
                .await;
        }
    }

    pub(super) fn reported(&self, root: &Prefix) -> Option<Cursor> {
        self.feeds.lock().watched.get(root).map(|it| it.0)
    }

    pub(super) async fn read(&self, key: Key) -> Arc<Update> {
        Arc::new(match self.mesh.read_any(&key, CausalContext::new()).await {
            Ok(found) => Update::new(key, &found),
            Err(_) => unknown_version(key),
        })
    }

    /// Adds the versions under a subscribed prefix, and returns the reason if some are missing.
    pub(super) async fn versions(
        &self,
        prefix: &Prefix,
        all: &mut BTreeMap<u64, Arc<Update>>,
    ) -> Option<IndexGap> {
        let index = self
            .feeds
            .lock()
            .by_prefix
            .get_mut(prefix)
            .map(|it| Arc::clone(it.index.get_or_insert_default()));
        let index = index.unwrap_or_default();
        let mut is_complete = index.is_complete.lock().await;
        let mut gap = None;
        if !*is_complete {
            gap = self.build(prefix, &index).await.err();
            *is_complete = gap.is_none();
        }

        let mut versions = index.versions.lock();
        versions.retain(|_, it| it.id.is_some());
        all.extend(
            versions
                .values()
                .filter_map(|it| Some((it.id?, Arc::clone(it)))),
        );
        gap.max((all.len() > KEYS_MAX).then_some(IndexGap::TooManyKeys))
    }

    async fn build(&self, prefix: &Prefix, index: &VersionIndex) -> Result<(), IndexGap> {
        let mut names = Names::new(
            self.mesh.clone(),
            &prefix.namespace,
            prefix.name.clone(),
            Options::default(),
        );
        let mut keys = Vec::new();
        while let Some(key) = names.next().await.or(Err(IndexGap::Unreachable))? {
            (keys.len() < KEYS_MAX).ok_or(IndexGap::TooManyKeys)?;
            keys.push(key);
        }
        let inline = AtomicUsize::new(0);
        stream::iter(keys)
            .for_each_concurrent(READS_AT_ONCE, |key| async {
                let mut update = self.read(key.clone()).await;
                let bytes = update.object.as_ref().map_or(0, |it| it.len());
                if inline.fetch_add(bytes, Relaxed) >= INLINE_BYTES_MAX {
                    Arc::make_mut(&mut update).object = None;
                }
                // A reported version is either newer, or another report follows it.
                index.versions.lock().entry(key).or_insert(update);
            })
            .await;
        (names.missing() == 0).ok_or(IndexGap::Unreachable)
    }

    /// Frees the index of a prefix, unless several leaves share it.
    pub(super) fn release(&self, prefix: &Prefix) {
        if let Some(feed) = self.feeds.lock().by_prefix.get_mut(prefix) {
            feed.index
                .take_if(|_| feed.inboxes.len() <= SESSIONS_OF_LEAF_MAX);
        }
    }
}

/// Announces a version that no leaf has, so that each of them asks for the key.
pub(super) fn unknown_version(key: Key) -> Update {
    Update {
        id: Some(key.position().short()),
        key,
        object: None,
    }
}

/// Returns the watched prefix that covers a subscription: its namespace, or its kind of record.
fn root_of(prefix: &Prefix) -> Prefix {
    let mut root = Prefix::whole(&prefix.namespace);
    if root.namespace == NAMESPACE {
        let kind = prefix.name.split_inclusive(|it| *it == b'/').next();
        root.name = kind.unwrap_or_default().into();
    }
    root
}

impl Feeds {
    /// Visits the feeds that cover a key, and returns whether there are any.
    fn each_of(&mut self, key: &Key, mut visit: impl FnMut(&mut PrefixFeed)) -> bool {
        let (mut prefix, mut is_any) = (Prefix::from(key), false);
        for length in self.lengths.range(..=key.name().len()).rev() {
            prefix.name.truncate(*length);
            is_any |= self.by_prefix.get_mut(&prefix).map(&mut visit).is_some();
        }
        is_any
    }
}

impl PrefixFeed {
    fn report(&mut self, update: &Arc<Update>) {
        self.index.take_if(|index| {
            let mut versions = index.versions.lock();
            versions.insert(update.key.clone(), Arc::clone(update));
            versions.len() > KEYS_MAX
        });
        for inbox in self.inboxes.values() {
            let mut news = inbox.news.lock();
            news.0.insert(update.key.clone(), Arc::clone(update));
            if news.0.len() > INBOX_KEYS_MAX {
                *news = (Versions::new(), true);
            }
            drop(news);
            inbox.arrived.notify_one();
        }
    }

    fn lapse(&mut self) {
        self.index = None;
        for inbox in self.inboxes.values() {
            *inbox.news.lock() = (Versions::new(), true);
            inbox.arrived.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_watch_ends_with_its_last_subscription_and_begins_again() {
        let folder = tempfile::tempdir().unwrap();
        let builder = Mesh::builder(folder.path()).or_found("home");
        let mesh = builder.listen_on("127.0.0.1:0").start().await.unwrap();
        let (hub, notes) = (
            LeafHub::of(&mesh).unwrap(),
            mesh.namespace("notes").unwrap(),
        );
        let [one, other] = ["notes/a", "notes/b"].map(|it| Prefix::parse(it).unwrap());
        for session in 0..2 {
            let inbox = Arc::default();
            hub.subscribe(&one, session, &inbox).await.unwrap();
            hub.subscribe(&other, session, &inbox).await.unwrap();
            hub.unsubscribe(&one, session);
            notes.register("b").put(vec![1]).await.unwrap();
            tokio::time::timeout(Duration::from_secs(30), inbox.arrived.notified())
                .await
                .unwrap();
            hub.unsubscribe(&other, session);
            assert_eq!(hub.reported(&Prefix::whole("notes")), None);
        }
    }
}
