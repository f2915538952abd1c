//! Asks one member for parts of a content, verifies them and stores them.

use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use meshwork_base::platform::briefly;
use meshwork_membership::NodeId;
use meshwork_net::internals::allow_bypass;
use meshwork_net::{ContentReceiver, ContentSender, ContentStream};
use meshwork_store::content::{
    AddContent, ContentPart, GroupRanges, PageId, StoredContent, Urgency,
};
use meshwork_sync::Key;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::links::{FetchCredit, HolderLink};
use super::message::{ContentAnswer, ContentRequest, PIECE_GROUPS, PREFERRED_MAX};
use super::{Contents, LOST_AFTER};

/// The stream to a member that may have a content.
#[derive(Debug)]
pub(super) struct HolderTask {
    pub(super) peer: NodeId,
    pub(super) contents: Contents,
    pub(super) content: Arc<StoredContent>,
    pub(super) file: Option<Key>,
    pub(super) urgency: Urgency,
    /// Whether the member is presumed to have all groups, until it answers that it lacks some.
    pub(super) is_presumed: bool,
    pub(super) events: mpsc::Sender<(NodeId, HolderEvent)>,
}

pub(super) type AskedPart = (ContentPart, FetchCredit);
type AddedPart = BoxFuture<'static, io::Result<Result<HolderEvent, HolderEnd>>>;

/// A report about a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HolderEvent {
    /// The member has these groups.
    Holds(GroupRanges),
    /// A page was verified and stored.
    Page(PageId),
    /// Groups were verified and stored.
    Groups(Range<u64>),
    /// The member has no more of its first request.
    Lacks,
    /// The member is silent, or far too slow.
    Stuck,
    /// The member sends the content to a preferred member first.
    Busy,
}

/// The reason for the end of a stream.
#[derive(Debug)]
pub(super) enum HolderEnd {
    /// The member has nothing of the content, or the stream broke.
    Gone,
    /// The preferred member has ended its fetch.
    Waited,
    /// The member has sent wrong bytes, or violated the protocol.
    Wrong,
    /// This node cannot store the content.
    Disk(io::Error),
}

/// Parts that arrived and were asked, in their order.
#[derive(Debug, Default)]
struct HolderFrames {
    asked: VecDeque<AskedPart>,
    /// Frames that wait for the disk. They are read from the stream without delay, because unread
    /// bytes would slow down the other streams of the link.
    frames: VecDeque<Bytes>,
}

/// The time without a byte, and without a whole frame, after which other members are asked, too.
const STUCK_AFTER: Duration = Duration::from_secs(2);
const SLOW_AFTER: Duration = Duration::from_mins(1);
/// Maximum number of frames that wait for the disk.
const FRAMES_MAX: usize = 32;

impl HolderTask {
    /// Fetches parts until the queue of parts is closed or the stream ends.
    pub(super) async fn run(
        self,
        link: Arc<HolderLink>,
        mut parts: mpsc::Receiver<AskedPart>,
    ) -> HolderEnd {
        let open = async {
            let background = match self.urgency {
                Urgency::Later => Some(link.background.acquire().await),
                Urgency::Now => None,
            };
            (
                (background, link.fetches.acquire().await),
                self.open().await,
            )
        };
        let (_permit, opened) = tokio::select! {
            opened = open => opened,
            _closed = parts.recv() => return HolderEnd::Gone,
        };
        let (stream, held) = match opened {
            Some(Ok(opened)) => opened,
            Some(Err(end)) => return end,
            None => return HolderEnd::Gone,
        };
        if held.is_empty() || !self.tell(HolderEvent::Holds(held)).await {
            return HolderEnd::Gone;
        }
        match self.fetch(stream, parts).await {
            Ok(()) => HolderEnd::Gone,
            Err(end) => end,
        }
    }

    /// Opens a stream, and returns it with the groups that the member has.
    async fn open(&self) -> Option<Result<(ContentStream, GroupRanges), HolderEnd>> {
        let (contents, id) = (&self.contents, self.content.id());
        let mut stream = contents.stream_for(self.peer, self.file.clone()).await?;
        if self.is_presumed {
            return Some(Ok((stream, GroupRanges::of(0..id.shape().groups()))));
        }
        // Other members must not wait for a node that is slow or passes nothing on.
        let takes_turn = self.urgency == Urgency::Later && contents.traffic().is_unlimited();
        let preferred = contents.preferred_to(self.peer).take(PREFERRED_MAX);
        let request = match takes_turn {
            true => ContentRequest::Turn(id, preferred.collect()),
            false => ContentRequest::Held(vec![id]),
        };
        stream.sender.send(&request.encode()).await.ok()?;
        let mut frame = self.next(&mut stream.receiver).await?;
        let may_wait = matches!(request, ContentRequest::Turn(..));
        while may_wait && ContentAnswer::decode(&frame) == Ok(ContentAnswer::Wait) {
            self.tell(HolderEvent::Busy).await;
            let silence = contents.patience(self.peer, LOST_AFTER);
            frame = stream.receiver.next_within(silence).await.ok()??;
            if ContentAnswer::decode(&frame) == Ok(ContentAnswer::Lacks) {
                return Some(Err(HolderEnd::Waited));
            }
        }
        let Ok(ContentAnswer::Held(held)) = ContentAnswer::decode(&frame) else {
            return None;
        };
        let held = GroupRanges::of_untrusted(held.into_iter().next()?, id.shape().groups());
        Some(Ok((stream, held)))
    }

    /// Returns a frame that the member owes, or `None` if the member is lost.
    async fn next(&self, receiver: &mut ContentReceiver) -> Option<Bytes> {
        let silence = self.contents.patience(self.peer, STUCK_AFTER);
        match timeout(SLOW_AFTER, receiver.next_within(silence)).await {
            Ok(Ok(frame)) => return frame,
            Ok(Err(error)) if error.kind() != io::ErrorKind::TimedOut => return None,
            Ok(Err(_)) | Err(_) => self.tell(HolderEvent::Stuck).await,
        };
        receiver.next_within(LOST_AFTER - STUCK_AFTER).await.ok()?
    }

    async fn fetch(
        &self,
        mut stream: ContentStream,
        mut parts: mpsc::Receiver<AskedPart>,
    ) -> Result<(), HolderEnd> {
        let allowed = allow_bypass(&mut stream).await;
        allowed.map_err(|_broken| HolderEnd::Gone)?;
        let ContentStream {
            mut sender,
            mut receiver,
            ..
        } = stream;
        let (mut arrivals, mut adding) = (HolderFrames::default(), None);
        loop {
            if adding.is_none()
                && let Some(frame) = arrivals.frames.pop_front()
            {
                adding = Some(self.add(&frame, &mut arrivals.asked)?);
            }
            let is_owed = adding.is_none() && !arrivals.asked.is_empty();
            let next = async {
                match is_owed {
                    true => self.next(&mut receiver).await,
                    false => receiver.next().await.ok()?,
                }
            };
            tokio::select! {
                part = parts.recv() => match part {
                    Some(part) => self.ask(part, &mut arrivals, &mut sender).await?,
                    None => return Ok(()),
                },
                frame = next, if arrivals.frames.len() < FRAMES_MAX => match frame {
                    Some(frame) => arrivals.frames.push_back(frame),
                    None => return Ok(()),
                },
                added = ended(&mut adding) => {
                    adding = None;
                    let event = added?;
                    if !self.tell(event).await {
                        return Ok(());
                    }
                }
            }
        }
    }

    async fn ask(
        &self,
        (part, credit): AskedPart,
        arrivals: &mut HolderFrames,
        sender: &mut ContentSender,
    ) -> Result<(), HolderEnd> {
        if let ContentPart::Page(page) = part {
            // An earlier fetch may have stored the page.
            let content = Arc::clone(&self.content);
            let stored = if content.is_in_store() {
                briefly(move || content.read_page(page))
                    .await
                    .ok()
                    .flatten()
            } else {
                content.read_page(page)
            };
            if stored.is_some() {
                let is_told = self.tell(HolderEvent::Page(page)).await;
                return is_told.then_some(()).ok_or(HolderEnd::Gone);
            }
        }
        arrivals.asked.push_back((part, credit));
        let request = ContentRequest::of(self.content.id(), part);
        let sent = sender.send(&request.encode()).await;
        sent.map_err(|_broken| HolderEnd::Gone)
    }

    /// Begins to verify and store the next part of the first request.
    fn add(&self, frame: &Bytes, asked: &mut VecDeque<AskedPart>) -> Result<AddedPart, HolderEnd> {
        let answer = ContentAnswer::decode(frame).map_err(|_malformed| HolderEnd::Wrong)?;
        let (first, mut credit) = asked.pop_front().ok_or(HolderEnd::Wrong)?;
        let content = Arc::clone(&self.content);
        Ok(match (answer, first) {
            (ContentAnswer::Lacks, _) => async { Ok(Ok(HolderEvent::Lacks)) }.boxed(),
            (ContentAnswer::Page(bytes), ContentPart::Page(page)) => {
                let bytes = bytes.into_owned();
                Box::pin(briefly(move || {
                    content.add_page(page, &bytes)?;
                    Ok(HolderEvent::Page(page))
                }))
            }
            (ContentAnswer::Groups(bytes), ContentPart::Groups { first, count }) => {
                let groups = first..first + count.min(PIECE_GROUPS);
                if bytes.len() as u64 != content.shape().bytes_of(&groups) {
                    return Err(HolderEnd::Wrong);
                }
                credit.spend(groups.end - groups.start);
                let left = first + count - groups.end;
                if left > 0 {
                    let (first, count) = (groups.end, left);
                    asked.push_front((ContentPart::Groups { first, count }, credit));
                }
                let bytes = match bytes {
                    std::borrow::Cow::Borrowed(bytes) => frame.slice_ref(bytes),
                    std::borrow::Cow::Owned(bytes) => bytes.into(),
                };
                Box::pin(briefly(move || {
                    content.add_groups(groups.start, &bytes)?;
                    Ok(HolderEvent::Groups(groups))
                }))
            }
            (
                ContentAnswer::Held(_)
                | ContentAnswer::Page(_)
                | ContentAnswer::Groups(_)
                | ContentAnswer::Keep(_)
                | ContentAnswer::Needed(_)
                | ContentAnswer::Referred(_)
                | ContentAnswer::Copies(_)
                | ContentAnswer::Wait
                | ContentAnswer::Described(_)
                | ContentAnswer::Usage(_)
                | ContentAnswer::Received(_)
                | ContentAnswer::Stored(_)
                | ContentAnswer::Records(_)
                | ContentAnswer::Account(_)
                | ContentAnswer::Sums(_),
                _,
            ) => return Err(HolderEnd::Wrong),
        })
    }

    /// Reports an event. Returns `false` if the fetch has ended.
    async fn tell(&self, event: HolderEvent) -> bool {
        self.events.send((self.peer, event)).await.is_ok()
    }
}

/// Waits until a part is stored. Dropping the future loses nothing.
async fn ended(adding: &mut Option<AddedPart>) -> Result<HolderEvent, HolderEnd> {
    match adding {
        Some(adding) => adding.await.map_err(HolderEnd::Disk)?,
        None => pending().await,
    }
}

impl From<AddContent> for HolderEnd {
    fn from(error: AddContent) -> Self {
        match error {
            AddContent::Wrong => Self::Wrong,
            AddContent::Io(error) => Self::Disk(error),
        }
    }
}
