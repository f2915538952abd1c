//! Copies the content of files between members.
//!
//! Each node [serves](serve) the contents that it has to the other members. A node that lacks a
//! content, or a part that a reader needs, [fetches](fetch) it from several [sources] at once. The
//! [plan](meshwork_store::internals::TransferPlan) divides the work between them, and each piece is verified
//! before it is stored, so that a member cannot do more than waste time.
//!
//! A content comes to the disk only after its [admission]. Otherwise a read passes through a [window]
//! in memory, and an upload is [passed on](relay) to a member with room.
//!
//! A content is served only to members that may read a file with this content.
//!
//! Questions about the members that should keep a content, and about its references, are
//! [passed on](errand) to the part of the node that looks after contents.
//!
//! **Limits.** A node fetches 48 contents at the same time, each from up to eight members. All
//! fetches from one member share a [window](links) of at most 8 MiB. The node reads eight pieces for
//! others at the same time. Users can [limit the traffic](traffic).
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

mod admission;
pub(crate) mod asking;
mod earlier;
mod errand;
mod fetch;
pub(crate) mod figures;
mod holder;
mod links;
pub(crate) mod loans;
pub(crate) mod members;
pub(crate) mod message;
pub(crate) mod offers;
mod owed;
mod reader;
pub(crate) mod record;
mod relay;
mod serve;
mod sources;
pub(crate) mod traffic;
mod window;

pub(crate) use self::errand::AccountErrand;

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use admission::ArrivingBytes;
pub use admission::SpaceGrant;
pub use admission::{Admission, Newcomer};
pub(crate) use admission::{SpaceOutlook, SpaceWish};
use errand::ERRANDS_MAX;
pub(crate) use errand::{ContentClaim, HolderErrand, LeftContents, ReviewCause};
use fetch::{Fetch, FetchHandle};
use figures::ContentFigures;
pub(crate) use figures::{ContentTotals, DeletedContent};
use futures::future::join_all;
use links::HolderLink;
use loans::ContentLoans;
use members::KnownMembers;
use meshwork_base::internals::tasks::{JoinSet, current_node_span, spawn};
use meshwork_base::locked::Locked;
use meshwork_base::platform::blocking;
use meshwork_membership::{MemberRole, NodeId};
use meshwork_net::{ContentStream, Net};
use meshwork_store::content::{
    ContentId, ContentStore, GROUP_BYTES, GroupRanges, KeptNamespaces, NewContent, StoreContent,
    StoredContent,
};
use meshwork_store::encryption::DataFiles;
use meshwork_store::internals::{UnfinishedUpload, UnfinishedUploads};
use meshwork_sync::{Key, MemberTier, Prefix};
use message::{CONTENTS_MAX, ContentAnswer, ContentRequest};
pub(crate) use message::{DESCRIBED_MAX, KeepAnswer, KeepWish, WrittenReference};
use owed::OwedReferences;
pub(crate) use reader::{ContentReader, FetchContent, FetchProgress, FetchedFile, ReadPurpose};
use relay::RelayedUploads;
pub(crate) use relay::UploadRelay;
use serve::{ContentServer, ServedContents};
pub(crate) use sources::{ProviderScope, ProviderWish};
use tokio::sync::{Notify, Semaphore, broadcast, mpsc, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use traffic::ContentTraffic;

use crate::setup::settings::Settings;

/// The contents of a node, and the members from which it fetches others.
///
/// Clones refer to the same contents.
#[derive(Clone, Debug)]
pub struct Contents(Arc<ContentsState>);

#[derive(Debug)]
struct ContentsState {
    store: Arc<ContentStore>,
    uploads: UnfinishedUploads,
    loans: Arc<ContentLoans>,
    net: Net,
    /// The span of the node. A fetch runs within it, because it may outlive its first reader.
    span: tracing::Span,
    /// The fetches in progress, which end with their last reader.
    fetches: Locked<BTreeMap<ContentId, Weak<FetchHandle>>>,
    /// Permits for fetches.
    slots: Arc<Semaphore>,
    /// Permits for searches in earlier versions.
    reuses: Semaphore,
    /// The last two contents of files that were used on this node, the latest first.
    versions: Locked<BTreeMap<Key, [ContentId; 2]>>,
    links: Locked<BTreeMap<NodeId, Weak<HolderLink>>>,
    members: Locked<KnownMembers>,
    arriving: ArrivingBytes,
    /// Each window of a reader holds a clone.
    windows: Arc<()>,
    relayed: Locked<RelayedUploads>,
    errands: mpsc::Sender<HolderErrand>,
    /// The errands, until the part of the node that runs them has started.
    new_errands: Locked<Option<mpsc::Receiver<HolderErrand>>>,
    /// The contents to look after.
    reviews: Locked<BTreeMap<ContentId, ReviewCause>>,
    reviews_added: Notify,
    holder_changes: AtomicU64,
    /// Cancels the handover of a node that is about to leave the mesh.
    leaving: Locked<Option<CancellationToken>>,
    figures: Arc<ContentFigures>,
    traffic: Arc<ContentTraffic>,
    /// The namespaces whose files are all stored on this node.
    kept: KeptNamespaces,
    /// The prefixes of the synced folders.
    folders: watch::Sender<Vec<Prefix>>,
    owed: Arc<OwedReferences>,
    missed: broadcast::Sender<(Key, ContentId)>,
    /// Notified when the node has received news about a member.
    members_changed: Notify,
    own_duties: Locked<Option<(MemberRole, MemberTier, Option<String>)>>,
    /// The same news for any number of synced folders.
    member_news: watch::Sender<()>,
    stop: CancellationToken,
}

/// The parts of a content that can be fetched at present. They say nothing about its safety.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContentPlaces {
    /// The number of bytes on this node.
    pub here_bytes: u64,
    /// The number of connected members that have the whole content.
    pub others: usize,
    /// These members, and this node if it has the whole content.
    pub holders: Vec<NodeId>,
    /// The largest number of bytes that a connected member has.
    pub other_bytes: u64,
    /// The largest number of bytes on another member that takes deliveries.
    pub safe_bytes: u64,
}

/// Maximum number of contents that are fetched at the same time.
const FETCHES_MAX: usize = 48;
/// Maximum number of searches in earlier versions at the same time.
const REUSES_MAX: usize = 8;
/// The time without a byte after which a holder counts as lost.
const LOST_AFTER: Duration = Duration::from_secs(20);
/// Maximum number of members that are asked at the same time for the contents that they have.
const ASKED_AT_ONCE: usize = 64;
/// The time for a member to say which contents it has.
const ANSWERS_WITHIN: Duration = Duration::from_secs(3);

impl Contents {
    /// Opens the contents in a data folder, and serves them to other members until the network
    /// stops.
    pub(crate) fn start(files: &DataFiles, net: Net, settings: &Settings) -> Self {
        let stop = net.stopping();
        let store = Arc::new(ContentStore::of(files));
        let uploads = UnfinishedUploads::load(Arc::clone(&store));
        let loans = Arc::new(ContentLoans::new(Arc::clone(&store), stop.clone()));
        let (errands, new_errands) = mpsc::channel(ERRANDS_MAX);
        let figures = Arc::new(ContentFigures::default());
        let traffic = Arc::new(ContentTraffic::new(settings));
        let missed = broadcast::Sender::new(FETCHES_MAX);
        if let Some(requests) = net.take_content_requests() {
            let server = ContentServer::new(ServedContents {
                store: Arc::clone(&store),
                loans: Arc::clone(&loans),
                errands: errands.clone(),
                missed: missed.clone(),
                figures: Arc::clone(&figures),
                traffic: Arc::clone(&traffic),
            });
            spawn(serve_all(server, requests, stop.clone()));
        }
        Self(Arc::new(ContentsState {
            store,
            uploads,
            loans,
            net,
            span: current_node_span(),
            fetches: Locked::default(),
            slots: Arc::new(Semaphore::new(FETCHES_MAX)),
            reuses: Semaphore::new(REUSES_MAX),
            versions: Locked::default(),
            links: Locked::default(),
            members: Locked::default(),
            arriving: ArrivingBytes::default(),
            windows: Arc::default(),
            relayed: Locked::default(),
            errands,
            new_errands: Locked::new(Some(new_errands)),
            reviews: Locked::default(),
            reviews_added: Notify::new(),
            holder_changes: AtomicU64::default(),
            leaving: Locked::default(),
            figures,
            traffic,
            kept: KeptNamespaces::read(&files.folder),
            folders: watch::Sender::default(),
            owed: Arc::new(OwedReferences::read(files)),
            missed,
            members_changed: Notify::new(),
            own_duties: Locked::default(),
            member_news: watch::Sender::new(()),
            stop,
        }))
    }

    /// Returns the errands of this node and of other members, once.
    pub(crate) fn take_errands(&self) -> Option<mpsc::Receiver<HolderErrand>> {
        self.0.new_errands.lock().take()
    }

    pub fn store(&self) -> &Arc<ContentStore> {
        &self.0.store
    }

    pub(crate) fn figures(&self) -> &ContentFigures {
        &self.0.figures
    }

    pub fn traffic(&self) -> &ContentTraffic {
        &self.0.traffic
    }

    /// Returns the namespaces whose files are all stored on this node.
    pub fn kept(&self) -> &KeptNamespaces {
        &self.0.kept
    }

    pub(crate) fn owed(&self) -> &Arc<OwedReferences> {
        &self.0.owed
    }

    /// Reports the files that members have asked for, and of which the store lacks some content.
    pub fn follow_missed(&self) -> broadcast::Receiver<(Key, ContentId)> {
        self.0.missed.subscribe()
    }

    /// Notes that the node has received news about a member.
    pub(crate) fn note_member(&self) {
        self.0.members_changed.notify_one();
        self.wake_folders();
    }

    /// Lets synced folders retry the contents that were unreachable.
    pub(crate) fn wake_folders(&self) {
        self.0.member_news.send_replace(());
    }

    /// Returns a receiver that changes with all later news about members.
    pub fn follow_members(&self) -> watch::Receiver<()> {
        self.0.member_news.subscribe()
    }

    /// Waits for news about members.
    pub(crate) async fn members_changed(&self) {
        self.0.members_changed.notified().await;
    }

    /// Stores all files of a namespace on this node from now on.
    pub(crate) async fn keep_files(&self, namespace: String) -> io::Result<()> {
        let state = Arc::clone(&self.0);
        blocking(move || state.kept.add(&namespace)).await?
    }

    /// Ends this. Returns whether the node has stored them all.
    pub(crate) async fn let_files_go(&self, namespace: String) -> io::Result<bool> {
        let state = Arc::clone(&self.0);
        blocking(move || state.kept.remove(&namespace)).await?
    }

    /// Returns a token that is cancelled when the node stops.
    pub(crate) fn stopping(&self) -> CancellationToken {
        self.0.stop.clone()
    }

    pub fn uploads(&self) -> &UnfinishedUploads {
        &self.0.uploads
    }

    /// Deletes some unfinished uploads, and returns them.
    pub async fn discard_uploads(
        &self,
        is_unwanted: impl Fn(&UnfinishedUpload) -> bool + Send + 'static,
    ) -> Vec<UnfinishedUpload> {
        let uploads = self.0.uploads.clone();
        blocking(move || uploads.discard(is_unwanted))
            .await
            .unwrap_or_default()
    }

    /// Deletes the bytes that this node has of the unfinished upload with this name.
    pub(crate) async fn discard_upload(&self, name: Vec<u8>) {
        self.forget_relay(&name);

        let uploads = self.0.uploads.clone();
        // After a failure, the upload expires like any other.
        drop(blocking(move || uploads.discard_named(&name)).await);
    }

    /// Begins an upload, or continues the one with this name.
    pub(crate) async fn receive(
        &self,
        key: Option<Key>,
        upload: Option<Vec<u8>>,
    ) -> Result<NewContent, StoreContent> {
        let state = Arc::clone(&self.0);
        blocking(move || match key {
            Some(key) => state.uploads.receive(key, upload.as_deref()),
            None => state.store.receive(None),
        })
        .await?
    }

    /// Returns the number of bytes for which the disk has room.
    pub async fn free_bytes(&self) -> io::Result<u64> {
        let store = Arc::clone(&self.0.store);
        blocking(move || store.free_bytes()).await
    }

    /// Whether this node has a whole content. This cancels a removal that is under way.
    pub async fn keeps_here(&self, id: ContentId) -> bool {
        let store = Arc::clone(&self.0.store);
        let found = blocking(move || store.find(store.pin(id).id())).await;
        matches!(found, Ok(Ok(Some(it))) if it.has_all())
    }

    /// Reads a stored content, and returns whether it is whole. Damaged parts count as missing from then
    /// on. This blocks.
    pub fn verify(&self, id: ContentId) -> bool {
        let found = self.0.store.find(id).ok().flatten();
        found.is_some_and(|it| it.verify(0..id.shape().groups()).is_ok())
    }

    /// Returns a reader of a content, wherever it is.
    pub(crate) async fn open(&self, id: ContentId) -> io::Result<ContentReader> {
        let store = Arc::clone(&self.0.store);
        let found = blocking(move || store.find(id)).await??;
        Ok(ContentReader::new(self.clone(), id, found))
    }

    /// Returns the number of bytes of an upload that can be continued through this node.
    pub async fn received(&self, upload: Vec<u8>) -> Result<u64, StoreContent> {
        if let Some(relayed) = self.relayed_bytes(&upload).await {
            return relayed;
        }
        let store = Arc::clone(&self.0.store);
        blocking(move || store.received(&upload)).await?
    }

    /// Returns the places of some contents, in their order.
    pub async fn places(&self, contents: &[ContentId]) -> Vec<ContentPlaces> {
        let mut places = Vec::with_capacity(contents.len());
        for contents in contents.chunks(CONTENTS_MAX) {
            let store = Arc::clone(&self.0.store);
            let wanted = contents.to_vec();
            let here = blocking(move || held_here(&store, &wanted, |_| true)).await;
            let here = here.unwrap_or_else(|_| vec![GroupRanges::default(); contents.len()]);
            let mut found: Vec<ContentPlaces> = contents
                .iter()
                .zip(here)
                .map(|(id, held)| ContentPlaces {
                    here_bytes: held.iter().map(|groups| id.shape().bytes_of(&groups)).sum(),
                    ..ContentPlaces::default()
                })
                .collect();
            let me = self.0.members.lock().me;
            for (place, id) in found.iter_mut().zip(contents) {
                place
                    .holders
                    .extend(me.filter(|_| place.here_bytes == id.bytes));
            }

            let mut peers = Vec::from_iter(self.0.net.connected());
            peers.sort_by_key(|peer| !self.is_safe_on(*peer));
            peers.truncate(ASKED_AT_ONCE);
            let asked = peers.iter().map(|peer| self.held_by(*peer, contents));
            for (peer, answer) in peers.iter().zip(join_all(asked).await) {
                let is_safe = self.is_safe_on(*peer) || self.servers().is_empty();
                let answer = answer.unwrap_or_default();
                for ((place, id), held) in found.iter_mut().zip(contents).zip(answer) {
                    let all = 0..id.shape().groups();
                    if held.covers(&all) {
                        place.others += 1;
                        place.holders.push(*peer);
                    }
                    let bytes = id.bytes.min(held.count() * GROUP_BYTES);
                    place.other_bytes = place.other_bytes.max(bytes);
                    if is_safe {
                        place.safe_bytes = place.safe_bytes.max(bytes);
                    }
                }
            }
            places.append(&mut found);
        }
        places
    }

    /// Asks a member for the groups that it has of some contents.
    async fn held_by(&self, peer: NodeId, contents: &[ContentId]) -> Option<Vec<GroupRanges>> {
        let request = ContentRequest::Held(contents.to_vec());
        let silence = self.patience(peer, ANSWERS_WITHIN);
        let stream = timeout(silence, self.0.net.open_content_stream(peer));
        let mut stream = stream.await.ok()?.ok()?;
        stream.sender.send(&request.encode()).await.ok()?;
        let answer = stream.receiver.next_within(silence).await.ok()??;
        let Ok(ContentAnswer::Held(ranges)) = ContentAnswer::decode(&answer) else {
            return None;
        };
        let held = ranges.into_iter().zip(contents);
        let held = held.map(|(ranges, id)| GroupRanges::of_untrusted(ranges, id.shape().groups()));
        Some(held.collect())
    }

    /// Whether a content is being fetched into the store.
    fn is_fetching(&self, id: ContentId) -> bool {
        let fetches = self.0.fetches.lock();
        fetches.get(&id).is_some_and(|it| it.strong_count() > 0)
    }

    /// Returns the fetch of a content, and begins it if there is none.
    fn fetch(
        &self,
        content: &Arc<StoredContent>,
        file: Option<Arc<FetchedFile>>,
    ) -> Arc<FetchHandle> {
        let begin = || Fetch::begin(self.clone(), Arc::clone(content), file);
        if !content.is_in_store() {
            return begin();
        }
        let mut fetches = self.0.fetches.lock();
        fetches.retain(|_, fetch| fetch.strong_count() > 0);
        let id = content.id();
        if let Some(fetch) = fetches.get(&id).and_then(Weak::upgrade) {
            return fetch;
        }
        let fetch = begin();
        fetches.insert(id, Arc::downgrade(&fetch));
        fetch
    }
}

/// Serves each stream in a task of its own, until the network stops.
async fn serve_all(
    server: ContentServer,
    mut requests: mpsc::Receiver<ContentStream>,
    stop: CancellationToken,
) {
    let store = Arc::clone(server.store());
    let mut tasks = JoinSet::new();
    tasks.spawn_blocking(move || store.clean_parts());
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            Some(stream) = requests.recv() => {
                tasks.spawn(server.clone().serve(stream));
            }
            Some(ended) = tasks.join_next() => {
                if let Err(error) = ended {
                    tracing::error!(%error, "serving a content ended in a panic");
                }
            }
        }
    }
}

/// Returns the groups that this node has of some contents.
fn held_here(
    store: &ContentStore,
    contents: &[ContentId],
    is_shown: impl Fn(ContentId) -> bool,
) -> Vec<GroupRanges> {
    let held = contents.iter().map(|id| {
        let found = is_shown(*id).then(|| store.find(*id).ok()?).flatten();
        found.map_or_else(GroupRanges::default, |found| found.present())
    });
    held.collect()
}
