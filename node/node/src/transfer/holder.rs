//! Asks one member for parts of a content, verifies them and stores them.

use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meshwork_membership::NodeId;
use meshwork_net::{ContentSender, ContentStream, Net};
use meshwork_store::content::{AddContent, ContentPart, GroupRanges, PageId, StoredContent};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::ask_held;
use super::message::{ContentAnswer, ContentRequest, PIECE_GROUPS};

/// The stream to a member that may have a content.
#[derive(Debug)]
pub(super) struct HolderTask {
    pub(super) peer: NodeId,
    pub(super) content: Arc<StoredContent>,
    /// The parts to ask for. The task ends when this queue is closed.
    pub(super) parts: mpsc::Receiver<ContentPart>,
    pub(super) events: mpsc::Sender<(NodeId, HolderEvent)>,
}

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
}

/// The reason for the end of a stream.
#[derive(Debug)]
pub(super) enum HolderEnd {
    /// The member has nothing of the content, or the stream broke.
    Gone,
    /// The member has sent wrong bytes, or violated the protocol.
    Wrong,
    /// This node cannot store the content.
    Disk(io::Error),
}

/// Parts that arrived and were asked, in their order.
#[derive(Debug, Default)]
struct HolderFrames {
    asked: VecDeque<ContentPart>,
    /// Frames that wait for the disk. They are read from the stream without delay, because unread
    /// bytes would slow down the other streams of the link.
    frames: VecDeque<Bytes>,
}

/// The time for a member to open a stream and to say what it has.
const ANSWERS_WITHIN: Duration = Duration::from_secs(10);
/// Maximum number of frames that wait for the disk. All requests to a member together have fewer.
const FRAMES_MAX: usize = 32;

impl HolderTask {
    /// Fetches parts until the queue of parts is closed or the stream ends.
    pub(super) async fn run(mut self, net: Net) -> HolderEnd {
        let opened = timeout(ANSWERS_WITHIN, self.open(&net)).await;
        let Ok(Some((stream, held))) = opened else {
            return HolderEnd::Gone;
        };
        if held.is_empty() || !self.tell(HolderEvent::Holds(held)).await {
            return HolderEnd::Gone;
        }
        match self.fetch(stream).await {
            Ok(()) => HolderEnd::Gone,
            Err(end) => end,
        }
    }

    /// Opens a stream, and returns it with the groups that the member has.
    async fn open(&self, net: &Net) -> Option<(ContentStream, GroupRanges)> {
        let mut stream = net.open_content_stream(self.peer).await.ok()?;
        let request = ContentRequest::Held(vec![self.content.id()]);
        let held = ask_held(&mut stream, &request).await?;
        let ranges = held.into_iter().next()?;
        let groups = self.content.shape().groups();
        Some((stream, GroupRanges::of_untrusted(ranges, groups)))
    }

    async fn fetch(&mut self, stream: ContentStream) -> Result<(), HolderEnd> {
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
            tokio::select! {
                part = self.parts.recv() => match part {
                    Some(part) => self.ask(part, &mut arrivals, &mut sender).await?,
                    None => return Ok(()),
                },
                frame = receiver.next(), if arrivals.frames.len() < FRAMES_MAX => match frame {
                    Ok(Some(frame)) => arrivals.frames.push_back(frame),
                    Ok(None) | Err(_) => return Ok(()),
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
        part: ContentPart,
        arrivals: &mut HolderFrames,
        sender: &mut ContentSender,
    ) -> Result<(), HolderEnd> {
        if let ContentPart::Page(page) = part {
            // An earlier fetch may have stored the page.
            let content = Arc::clone(&self.content);
            let is_here = spawn_blocking(move || content.read_page(page).is_some()).await;
            if is_here.unwrap_or_default() {
                let is_told = self.tell(HolderEvent::Page(page)).await;
                return is_told.then_some(()).ok_or(HolderEnd::Gone);
            }
        }
        arrivals.asked.push_back(part);
        let request = ContentRequest::of(self.content.id(), part);
        let sent = sender.send(&request.encode()).await;
        sent.map_err(|_broken| HolderEnd::Gone)
    }

    /// Begins to verify and store the next part of the first request.
    fn add(
        &self,
        frame: &Bytes,
        asked: &mut VecDeque<ContentPart>,
    ) -> Result<JoinHandle<Result<HolderEvent, HolderEnd>>, HolderEnd> {
        let answer = ContentAnswer::decode(frame).map_err(|_malformed| HolderEnd::Wrong)?;
        let first = asked.pop_front().ok_or(HolderEnd::Wrong)?;
        let content = Arc::clone(&self.content);
        Ok(match (answer, first) {
            (ContentAnswer::Lacks, _) => spawn_blocking(|| Ok(HolderEvent::Lacks)),
            (ContentAnswer::Page(bytes), ContentPart::Page(page)) => {
                let bytes = bytes.into_owned();
                spawn_blocking(move || {
                    content.add_page(page, &bytes)?;
                    Ok(HolderEvent::Page(page))
                })
            }
            (ContentAnswer::Groups(bytes), ContentPart::Groups { first, count }) => {
                let groups = first..first + count.min(PIECE_GROUPS);
                if bytes.len() as u64 != content.shape().bytes_of(&groups) {
                    return Err(HolderEnd::Wrong);
                }
                let left = first + count - groups.end;
                if left > 0 {
                    let (first, count) = (groups.end, left);
                    asked.push_front(ContentPart::Groups { first, count });
                }
                let bytes = match bytes {
                    std::borrow::Cow::Borrowed(bytes) => frame.slice_ref(bytes),
                    std::borrow::Cow::Owned(bytes) => bytes.into(),
                };
                spawn_blocking(move || {
                    content.add_groups(groups.start, &bytes)?;
                    Ok(HolderEvent::Groups(groups))
                })
            }
            (
                ContentAnswer::Held(_)
                | ContentAnswer::Page(_)
                | ContentAnswer::Groups(_)
                | ContentAnswer::Keep(_)
                | ContentAnswer::Needed(_)
                | ContentAnswer::Referred(_)
                | ContentAnswer::Copies(_),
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
async fn ended(
    adding: &mut Option<JoinHandle<Result<HolderEvent, HolderEnd>>>,
) -> Result<HolderEvent, HolderEnd> {
    match adding {
        Some(adding) => adding
            .await
            .unwrap_or_else(|error| Err(HolderEnd::Disk(io::Error::other(error)))),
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
