//! Takes the unchanged parts of a content from an earlier version of its file.

use std::sync::Arc;

use meshwork_base::platform::blocking;
use meshwork_crdt::{Limits, Object};
use meshwork_membership::NodeId;
use meshwork_store::content::{ContentId, ContentReuse, StoredContent};
use meshwork_sync::Key;

use super::message::{ContentAnswer, ContentRequest};
use super::{Contents, LOST_AFTER};
use crate::files::files_in;
use crate::mesh::{Mesh, Options};

/// The length from which a content is worth a query for the history of its file.
const HISTORY_BYTES_MIN: u64 = 512 << 10;
/// Maximum number of files with remembered versions.
const REMEMBERED_MAX: usize = 4_096;

impl Contents {
    /// Remembers a version of a file that this node has or fetches, and the one before it.
    pub fn note_version(&self, file: &Key, id: ContentId) {
        let mut versions = self.0.versions.lock();
        if versions.len() >= REMEMBERED_MAX {
            versions.clear();
        }
        let [latest, before] = versions.entry(file.clone()).or_insert([id; 2]);
        if *latest != id {
            *before = std::mem::replace(latest, id);
        }
    }

    /// Whether an earlier version may shorten a transfer.
    pub(crate) fn may_reuse(&self) -> bool {
        let mut peers = self.0.net.connected().into_iter();
        peers.any(|peer| self.is_worth_reuse(peer))
    }

    /// Returns an earlier version of a file, if possible one that this node has.
    pub(crate) async fn earlier(
        &self,
        mesh: &Mesh,
        file: &Key,
        id: ContentId,
    ) -> Option<ContentId> {
        let remembered = self.0.versions.lock().get(file).copied();
        self.note_version(file, id);
        self.may_reuse().then_some(())?;
        let here = self
            .first_here(remembered.into_iter().flatten().collect())
            .await;
        if here.is_some() || id.bytes < HISTORY_BYTES_MIN {
            return here;
        }
        let history = mesh.history(file, None, Options::default().timeout).await;
        let past = history.ok()?.versions.into_iter();
        let past = past.filter_map(|it| Object::decode(&it.object, &Limits::DEFAULT).ok());
        let past = past
            .flat_map(|it| files_in(file, &it))
            .map(|it| it.content_id());
        let past = Vec::from_iter(past.filter(|it| *it != id && it.is_valid()));
        let latest = past.first().copied();
        self.first_here(past).await.or(latest)
    }

    async fn first_here(&self, contents: Vec<ContentId>) -> Option<ContentId> {
        let store = Arc::clone(self.store());
        let found = blocking(move || contents.into_iter().find(|id| store.has_whole(*id)));
        found.await.ok()?
    }

    /// Whether a much better source than this member has a whole content.
    pub(crate) async fn is_nearer(&self, id: ContentId, other: NodeId) -> bool {
        let holders = self.likely_holders(id).await.into_iter();
        for peer in holders.filter(|peer| self.prefers(*peer, other)) {
            let held = self.held_by(peer, &[id]).await.unwrap_or_default();
            if held.iter().any(|it| it.covers(&(0..id.shape().groups()))) {
                return true;
            }
        }
        false
    }

    /// Fills a section of a content from an earlier version, by the sums of a member. After a
    /// failure, the fetch asks for the missing groups as usual.
    pub(super) async fn reuse(
        self,
        peer: NodeId,
        content: Arc<StoredContent>,
        (earlier, section): (ContentId, u64),
    ) -> Option<()> {
        let (store, id) = (Arc::clone(self.store()), content.id());
        let earlier = blocking(move || store.find(earlier)).await.ok()?.ok()?;
        let earlier = earlier.filter(|it| it.has_all())?;
        let _slot = self.0.reuses.acquire().await.ok()?;
        let mut reuse = ContentReuse::new(Arc::clone(&content), earlier, section);
        let page = |page| ContentRequest::Page(id, page);
        let sums = |page| ContentRequest::Sums(id, page);
        let mut requests = Vec::from_iter(reuse.upper_pages().into_iter().map(page));
        requests.extend(reuse.open_pages().into_iter().map(sums));
        self.exchange(peer, requests, &content, &mut reuse).await?;
        let (pages, mut reuse) = blocking(move || (reuse.search(), reuse)).await.ok()?;
        let requests = pages.ok()?.into_iter().map(page).collect();
        self.exchange(peer, requests, &content, &mut reuse).await?;
        blocking(move || reuse.copy()).await.ok()?.ok()
    }

    /// Fetches pages and sums in one round trip.
    async fn exchange(
        &self,
        peer: NodeId,
        requests: Vec<ContentRequest>,
        content: &Arc<StoredContent>,
        reuse: &mut ContentReuse,
    ) -> Option<()> {
        let mut stream = self.stream_to(peer).await?;
        for request in &requests {
            stream.sender.send(&request.encode()).await.ok()?;
        }
        for request in requests {
            let frame = stream.receiver.next_within(self.patience(peer, LOST_AFTER));
            let frame = frame.await.ok()??;
            match (request, ContentAnswer::decode(&frame).ok()?) {
                (ContentRequest::Sums(_, page), ContentAnswer::Sums(sums)) => {
                    reuse.add_sums(page, &sums)
                }
                (ContentRequest::Page(_, page), ContentAnswer::Page(bytes)) => {
                    let (content, bytes) = (Arc::clone(content), bytes.into_owned());
                    let added = blocking(move || content.add_page(page, &bytes));
                    added.await.ok()?.ok()?;
                }
                _ => return None,
            }
        }
        Some(())
    }
}
