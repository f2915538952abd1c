//! Serves contents to other members.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_base::platform::briefly;
use meshwork_membership::NodeId;
use meshwork_net::{ContentSender, ContentStream};
use meshwork_store::content::{
    ContentId, ContentStore, GroupRanges, PageId, ReadContent, StoredContent,
};
use meshwork_store::internals::{CACHED_BYTES, read_original};
use meshwork_sync::Key;
use tokio::sync::{Semaphore, broadcast, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

use super::AccountErrand;
use super::errand::{ContentClaim, HolderErrand, run_errand};
use super::figures::ContentFigures;
use super::loans::ContentLoans;
use super::message::{ContentAnswer, ContentRequest, PIECE_GROUPS, UploadToken, relayed_name};
use super::traffic::ContentTraffic;
use super::{LOST_AFTER, held_here};

/// Answers the requests on one stream.
#[derive(Clone, Debug)]
pub(super) struct ContentServer {
    served: Arc<ServedContents>,
    /// Permits for reads from the disk, which all streams share.
    reads: Arc<Semaphore>,
    /// The same for descriptions of files, which also wait for other members.
    listings: Arc<Semaphore>,
    /// The last content that the stream has asked for, so that its file stays open.
    last: Option<Arc<StoredContent>>,
    /// A file in a synced folder with the same content.
    original: Option<Arc<File>>,
    /// The file that the stream has named.
    file: Option<Key>,
    /// The last content that the member was allowed to fetch, and the time of this check.
    permit: Option<(ContentId, ContentClaim, Instant)>,
    turns: Arc<Locked<FetchTurns>>,
    /// Closes its entry in `turns` when the stream ends.
    turn: Option<watch::Receiver<()>>,
    sending: Option<Arc<()>>,
}

/// The members that fetch whole contents from this node.
type FetchTurns = BTreeMap<(ContentId, NodeId), watch::Sender<()>>;

/// The parts of a node that serve contents to members.
#[derive(Debug)]
pub(super) struct ServedContents {
    pub(super) store: Arc<ContentStore>,
    pub(super) loans: Arc<ContentLoans>,
    pub(super) errands: mpsc::Sender<HolderErrand>,
    pub(super) missed: broadcast::Sender<(Key, ContentId)>,
    pub(super) figures: Arc<ContentFigures>,
    pub(super) traffic: Arc<ContentTraffic>,
}

/// Maximum number of pieces that are read for other members at the same time. It leaves the disk to
/// the node itself.
const READS_MAX: usize = 8;
/// The time without a request after which a stream is closed.
const IDLE_MAX: Duration = Duration::from_mins(2);
/// The time after which the rights of a member are checked again.
const PERMIT_LASTS: Duration = Duration::from_millis(200);

impl ServedContents {
    /// Returns the groups of some contents. Only a stored content is reported as complete, because
    /// members count these answers as copies. This blocks.
    fn held(&self, contents: &[ContentId]) -> Vec<GroupRanges> {
        let mut held = held_here(&self.store, contents, |id| self.traffic.may_send(id));
        for (groups, id) in held.iter_mut().zip(contents) {
            if groups.is_empty() && self.traffic.may_send(*id) {
                *groups = self.loans.progress(*id).unwrap_or_default();
            }
        }
        held
    }
}

impl ContentServer {
    pub(super) fn new(served: ServedContents) -> Self {
        Self {
            served: Arc::new(served),
            reads: Arc::new(Semaphore::new(READS_MAX)),
            listings: Arc::new(Semaphore::new(READS_MAX)),
            last: None,
            original: None,
            file: None,
            permit: None,
            turns: Arc::default(),
            turn: None,
            sending: None,
        }
    }

    pub(super) fn store(&self) -> &Arc<ContentStore> {
        &self.served.store
    }

    /// Answers the requests of a stream until it ends.
    pub(super) async fn serve(mut self, mut stream: ContentStream) {
        let peer = stream.peer;
        while let Ok(Some(frame)) = stream.receiver.next_within(IDLE_MAX).await {
            let request = match ContentRequest::decode(&frame) {
                Ok(ContentRequest::Upload(offer)) => {
                    let errand = HolderErrand::Relayed(offer, Box::new(stream));
                    return drop(self.served.errands.send(errand).await);
                }
                Ok(request) => request,
                Err(error) => return tracing::debug!(%peer, %error, "a stream was closed"),
            };
            let answered = self.answer(peer, request, &mut stream.sender).await;
            if let Err(error) = answered {
                return tracing::debug!(%peer, %error, "a content was not sent");
            }
        }
    }

    async fn answer(
        &mut self,
        from: NodeId,
        request: ContentRequest,
        sender: &mut ContentSender,
    ) -> io::Result<()> {
        match request {
            ContentRequest::File(file) => {
                self.file = Some(file);
                Ok(())
            }
            ContentRequest::Held(contents) => self.send_held(from, contents, sender).await,
            ContentRequest::Turn(id, preferred) => {
                self.give_turn((id, from), &preferred, sender).await
            }
            ContentRequest::Sums(id, page) => self.send_sums((id, from), page, sender).await,
            ContentRequest::Page(id, page) => self.send_page((id, from), page, sender).await,
            ContentRequest::Groups(id, first, count) => {
                self.send_groups((id, from), first..first + count, sender)
                    .await
            }
            ContentRequest::Keep(wishes) => {
                let errand = |answer| HolderErrand::Keep {
                    from,
                    wishes,
                    answer,
                };
                self.pass_on(errand, ContentAnswer::Keep, sender).await
            }
            ContentRequest::Needed(references) => {
                let errand = |answer| HolderErrand::Needed { references, answer };
                self.pass_on(errand, ContentAnswer::Needed, sender).await
            }
            ContentRequest::Refer(file, reference) => {
                let errand = |answer| HolderErrand::Refer {
                    from,
                    file,
                    reference,
                    answer,
                };
                self.pass_on(errand, ContentAnswer::Referred, sender).await
            }
            ContentRequest::Purged(id) => {
                drop(self.served.errands.try_send(HolderErrand::Purged(id)));
                sender.send(&ContentAnswer::Lacks.encode()).await
            }
            ContentRequest::Describe(keys) => self.describe(from, keys, sender).await,
            ContentRequest::Copies(roots) => {
                let errand = |answer| HolderErrand::Copies { roots, answer };
                self.pass_on(errand, ContentAnswer::Copies, sender).await
            }
            ContentRequest::Records(roots) => {
                let errand = |answer| HolderErrand::Records(roots, answer);
                self.pass_on(errand, ContentAnswer::Records, sender).await
            }
            ContentRequest::Account(query) => {
                let errand = |answer| {
                    HolderErrand::Account(AccountErrand {
                        from,
                        query,
                        answer,
                    })
                };
                self.pass_on(errand, ContentAnswer::Account, sender).await
            }
            ContentRequest::Usage => {
                let usage = ContentAnswer::Usage(self.served.figures.usage());
                sender.send(&usage.encode()).await
            }
            ContentRequest::Received(token) => self.send_received(from, token, sender).await,
            ContentRequest::Upload(_) | ContentRequest::Append(_) | ContentRequest::Finish(_) => {
                Err(io::Error::other("the stream has no upload"))
            }
        }
    }

    async fn send_sums(
        &mut self,
        (id, from): (ContentId, NodeId),
        page: u64,
        sender: &mut ContentSender,
    ) -> io::Result<()> {
        let sums = match self.find(id, from).await? {
            Some(content) => self.read(move || content.sums(page).ok()).await?,
            None => None,
        };
        let answer = sums.map_or(ContentAnswer::Lacks, |it| ContentAnswer::Sums(it.into()));
        sender.send(&answer.encode()).await
    }

    async fn send_page(
        &mut self,
        (id, from): (ContentId, NodeId),
        page: PageId,
        sender: &mut ContentSender,
    ) -> io::Result<()> {
        let found = match self.find(id, from).await? {
            // The tree of a lent content is in memory.
            Some(content) if !content.is_in_store() => content.read_page(page),
            Some(content) => self.read(move || content.read_page(page)).await?,
            None => None,
        };
        let answer = found.map_or(ContentAnswer::Lacks, |it| ContentAnswer::Page(it.into()));
        sender.send(&answer.encode()).await
    }

    /// Sends the length of an interrupted upload, or `Lacks` while another stream continues it.
    async fn send_received(
        &self,
        from: NodeId,
        token: UploadToken,
        sender: &mut ContentSender,
    ) -> io::Result<()> {
        let store = Arc::clone(self.store());
        let name = relayed_name(from, token);
        let received = self.read(move || store.received(&name)).await?;

        let answer = received.map_or(ContentAnswer::Lacks, ContentAnswer::Received);
        sender.send(&answer.encode()).await
    }

    async fn send_held(
        &mut self,
        from: NodeId,
        contents: Vec<ContentId>,
        sender: &mut ContentSender,
    ) -> io::Result<()> {
        let it = Arc::clone(&self.served);
        let held = match (&self.file, contents.as_slice()) {
            (Some(_), &[id]) => vec![
                self.find(id, from)
                    .await?
                    .map(|it| it.present())
                    .unwrap_or_default(),
            ],
            _ => self.read(move || it.held(&contents)).await?,
        };
        sender
            .send(&ContentAnswer::held(held.iter()).encode())
            .await
    }

    async fn describe(
        &self,
        from: NodeId,
        keys: Vec<Key>,
        sender: &mut ContentSender,
    ) -> io::Result<()> {
        let turn = self.listings.acquire().await;
        let errand = |answer| HolderErrand::Describe(from, keys, answer);
        let files = run_errand(&self.served.errands, errand).await;
        drop(turn);
        sender
            .send(&ContentAnswer::Described(files.unwrap_or_default()).encode())
            .await
    }

    /// Lets a member fetch a content, or wait for a preferred member that is fetching it. Waiting
    /// members have no turn, so they never wait for each other.
    async fn give_turn(
        &mut self,
        (id, from): (ContentId, NodeId),
        preferred: &[NodeId],
        sender: &mut ContentSender,
    ) -> io::Result<()> {
        let held = self
            .find(id, from)
            .await?
            .map(|it| it.present())
            .unwrap_or_default();
        self.turn = None;
        let earlier = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| !turn.is_closed());
            let earlier = preferred
                .iter()
                .find_map(|it| turns.get(&(id, *it)))
                .cloned();
            if earlier.is_none() && !held.is_empty() {
                self.turn = Some(turns.entry((id, from)).or_default().subscribe());
            }
            earlier
        };
        let Some(earlier) = earlier else {
            return sender
                .send(&ContentAnswer::held([held].iter()).encode())
                .await;
        };
        loop {
            sender.send(&ContentAnswer::Wait.encode()).await?;
            if timeout(LOST_AFTER / 2, earlier.closed()).await.is_ok() {
                return sender.send(&ContentAnswer::Lacks.encode()).await;
            }
        }
    }

    async fn send_groups(
        &mut self,
        (id, from): (ContentId, NodeId),
        groups: Range<u64>,
        sender: &mut ContentSender,
    ) -> io::Result<()> {
        self.sending = Some(Arc::clone(&self.served.figures.sending));
        let mut next = groups.start;
        while next < groups.end {
            let piece = next..groups.end.min(next + PIECE_GROUPS);
            next = piece.end;
            let content = self.find(id, from).await?;
            let content = content.filter(|content| content.has(&piece));
            let Some(content) = content else {
                return sender.send(&ContentAnswer::Lacks.encode()).await;
            };
            // The receiver verifies the bytes, too. But only this check makes a holder notice that
            // its copy is damaged, so that it stops counting as a copy and is repaired. A copy that
            // is not read, because a synced folder has the original, is left to the periodic check.
            let bytes = id.shape().bytes_of(&piece);
            let original = self.original_of(&content).await;
            // The reading thread encodes the piece, which is still in the cache of its processor.
            let read = move || {
                original
                    .and_then(|file| read_original(&content, &file, piece.clone()))
                    .map_or_else(|| content.read(piece), Ok)
                    .map(|it| ContentAnswer::Groups(it.into()).encode())
            };
            let answer = match self.read(read).await? {
                Ok(answer) => answer,
                Err(ReadContent::Missing | ReadContent::Damaged) => {
                    return sender.send(&ContentAnswer::Lacks.encode()).await;
                }
                Err(ReadContent::Io(error)) => return Err(error),
            };
            self.served.traffic.sent.wait_for(bytes).await;
            self.served.figures.note_sent(bytes);
            sender.send(&answer).await?;
        }
        Ok(())
    }

    /// Passes on a request that is not about the bytes of contents, and sends the answer.
    async fn pass_on<T>(
        &self,
        errand: impl FnOnce(oneshot::Sender<T>) -> HolderErrand,
        as_answer: fn(T) -> ContentAnswer<'static>,
        sender: &mut ContentSender,
    ) -> io::Result<()> {
        let answer = run_errand(&self.served.errands, errand).await;
        let answer = answer.map_or(ContentAnswer::Lacks, as_answer);
        sender.send(&answer.encode()).await
    }

    /// Returns a content if this node has any of it, and may send it to this member.
    async fn find(
        &mut self,
        id: ContentId,
        from: NodeId,
    ) -> io::Result<Option<Arc<StoredContent>>> {
        if !self.served.traffic.may_send(id) {
            return Ok(None);
        }
        if self.last.as_ref().is_none_or(|last| last.id() != id) {
            let store = Arc::clone(self.store());
            self.original = None;
            self.last = self.read(move || store.find(id)).await??;
            // Each failed fetch of this node leaves a partial content, which may be empty.
            if !self.last.as_ref().is_some_and(|it| it.has_all()) {
                match self.find_lent(id, from).await {
                    Some(lent) => self.last = Some(lent),
                    None => drop(self.note_missed(id, from).await),
                }
            }
        }
        if self.last.is_none() {
            return Ok(None);
        }
        Ok(self.permit(id, from).await.and(self.last.clone()))
    }

    /// Opens the file of a long content in a synced folder. The stored copy has left the page cache,
    /// so reading it would need the disk, and as many fresh pages.
    async fn original_of(&mut self, content: &StoredContent) -> Option<Arc<File>> {
        let (id, loans) = (content.id(), Arc::clone(&self.served.loans));
        let is_uncached = id.bytes > CACHED_BYTES && content.is_whole();

        if self.original.is_none() && is_uncached && loans.has(id) {
            let opened = self.read(move || loans.open_file(id)).await;
            self.original = opened.ok()?.map(Arc::new);
        }
        self.original.clone()
    }

    async fn find_lent(&mut self, id: ContentId, from: NodeId) -> Option<Arc<StoredContent>> {
        let loans = Arc::clone(&self.served.loans);
        (loans.has(id) || loans.is_arriving(id)).then_some(())?;
        self.permit(id, from).await?;
        let _turn = self.reads.acquire().await;
        let lent = Arc::clone(loans.lend_soon(id).await?.content());
        let stored = self.last.as_ref().map_or(0, |it| it.present().count());
        (lent.present().count() > stored).then_some(lent)
    }

    /// Lets synced folders supply a content that the store lacks. The member asks again.
    async fn note_missed(&mut self, id: ContentId, from: NodeId) -> Option<usize> {
        let file = self
            .file
            .clone()
            .filter(|_| self.served.missed.receiver_count() > 0)?;
        self.permit(id, from).await?;
        self.served.missed.send((file, id)).ok()
    }

    /// Returns `None` unless a member may fetch a content.
    async fn permit(&mut self, id: ContentId, from: NodeId) -> Option<()> {
        let claim = match self.permit.as_ref().filter(|(known, ..)| *known == id) {
            Some((.., at)) if at.elapsed() < PERMIT_LASTS => return Some(()),
            Some((_, claim, _)) => claim.clone(),
            None => self
                .file
                .clone()
                .map_or(ContentClaim::None, ContentClaim::Named),
        };
        let errand = |answer| HolderErrand::Permit((id, from), claim, answer);
        let claim = run_errand(&self.served.errands, errand).await??;
        self.permit = Some((id, claim, Instant::now()));
        Some(())
    }

    /// Reads from the disk when it is this stream's turn.
    async fn read<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let _turn = self.reads.acquire().await.map_err(io::Error::other)?;
        briefly(work).await
    }
}
