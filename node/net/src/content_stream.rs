//! Streams for the content of files and for queries, beside the three streams of a link.
//!
//! A node opens one while it fetches a content, or waits for the rows of a query. They have
//! protocols of their own, which members of earlier releases refuse without closing the link.
//! Their bytes count as activity of the link, so that a link does not rest during a copy.
//!
//! Two kinds of frames move answers to the [bypass](crate::bypass). [`Kind::Room`] offers a tag for
//! them, and [`Kind::Announce`] says that all further answers arrive there.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::OptionFuture;
use futures::io::{ReadHalf, WriteHalf};
use libp2p::Stream;
use libp2p::swarm::ConnectionId;
use meshwork_base::locked::Locked;
use meshwork_membership::NodeId;
use meshwork_sync::Terms;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::address::peer_id;
use super::behaviour::{Protocol, RequestKind};
use super::bypass::BypassOutbox;
use super::driver::{NetDriver, Stage};
use super::flow::StreamUse;
use super::frames::{FrameReader, FrameWriter, ReadFrame};
use super::fused::Fused;
use super::handshake::Framed;
use super::lanes::Pulse;
use super::link::{LinkHandle, LinkPeer};
use super::shared::NetShared;
use super::stats::add;
use super::wire::{Header, Kind};

/// A stream for content, or for the answers to a query, between two members.
#[derive(Debug)]
pub struct ContentStream {
    pub peer: NodeId,
    pub sender: ContentSender,
    pub receiver: ContentReceiver,
}

/// The sending half of a [`ContentStream`].
#[derive(Debug)]
pub struct ContentSender {
    writer: FrameWriter<WriteHalf<Fused<Stream>>>,
    link: Arc<ContentLink>,
}

/// The receiving half of a [`ContentStream`].
#[derive(Debug)]
pub struct ContentReceiver {
    reader: FrameReader<ReadHalf<Fused<Stream>>>,
    /// The frames from the bypass, before and after the peer has announced them.
    offered: Option<mpsc::Receiver<Bytes>>,
    inbox: Option<mpsc::Receiver<Bytes>>,
    link: Arc<ContentLink>,
}

/// The link to which a stream belongs.
#[derive(Debug)]
struct ContentLink {
    conn: ConnectionId,
    peer: Arc<LinkPeer>,
    /// The tag that the peer has offered, and the bypass once the stream sends on it.
    tag: OnceLock<u64>,
    outbox: OnceLock<BypassOutbox>,
    pulse: Arc<Pulse>,
    shared: Arc<NetShared>,
    /// Counts the streams that the peer has opened.
    _place: Option<Arc<()>>,
}

/// A request for a stream to a member. If it is not opened, the channel is closed.
#[derive(Debug)]
pub(super) struct WantedStream {
    pub(super) peer: NodeId,
    pub(super) kind: RequestKind,
    pub(super) answer: oneshot::Sender<ContentStream>,
}

/// The streams of one kind that members have opened.
#[derive(Debug)]
pub(super) struct RequestQueue {
    sender: mpsc::Sender<ContentStream>,
    /// The other end of the queue, until the part of the node that serves the requests takes it.
    requests: Locked<Option<mpsc::Receiver<ContentStream>>>,
}

impl RequestQueue {
    pub(super) fn take(&self) -> Option<mpsc::Receiver<ContentStream>> {
        self.requests.lock().take()
    }
}

impl Default for RequestQueue {
    fn default() -> Self {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        Self {
            sender,
            requests: Locked::new(Some(requests)),
        }
    }
}

/// The streams for requests that belong to the connections of a node.
#[derive(Debug, Default)]
pub(super) struct ContentStreams {
    /// The callers that wait for a stream of each kind on a connection.
    opening: BTreeMap<(ConnectionId, RequestKind), VecDeque<oneshot::Sender<ContentStream>>>,
    /// A counter for the streams of each kind that the peer of a connection has opened.
    of_peers: BTreeMap<(ConnectionId, RequestKind), Arc<()>>,
}

impl ContentStreams {
    /// Forgets a connection that was closed.
    pub(super) fn close(&mut self, id: ConnectionId) {
        self.opening.retain(|(conn, _), _| *conn != id);
        self.of_peers.retain(|(conn, _), _| *conn != id);
    }
}

impl NetDriver {
    /// Requests the streams for which callers wait.
    pub(super) fn open_content_streams(&mut self) {
        let wanted = std::mem::take(&mut self.shared.desired.lock().streams);
        for WantedStream { peer, kind, answer } in wanted {
            let link = self.peers.get(&peer).and_then(|peer| peer.link.as_ref());
            if let Some((peer, conn)) = peer_id(peer).zip(link.map(|link| link.conn)) {
                let streams = &mut self.swarm.behaviour_mut().streams;
                streams.open(peer, conn, Protocol::Request(kind));
                let opening = self.content_streams.opening.entry((conn, kind));
                opening.or_default().push_back(answer);
            }
        }
    }

    /// Passes an open stream to the caller that has waited longest, or refuses that caller if the
    /// peer does not support such streams.
    pub(super) fn on_request_stream(
        &mut self,
        id: ConnectionId,
        kind: RequestKind,
        stream: Option<Stream>,
    ) {
        let opening = self.content_streams.opening.get_mut(&(id, kind));
        let answer = opening.and_then(VecDeque::pop_front);
        if let Some((answer, stream)) = answer.zip(stream)
            && let Some(stream) = self.content_stream(id, stream, None)
            && answer.send(stream).is_err()
        {
            tracing::trace!("a stream for a request is not needed any more");
        }
    }

    /// Accepts a stream that a member has opened.
    pub(super) fn on_request(&mut self, id: ConnectionId, kind: RequestKind, stream: Stream) {
        let stage = self.conns.get(&id).map(|conn| &conn.stage);
        if !matches!(stage, Some(Stage::Member(_))) {
            return self.drop_conn(id);
        }
        let place = self.content_streams.of_peers.entry((id, kind));
        let place = Arc::clone(place.or_default());
        // The map and this function have one clone each.
        if Arc::strong_count(&place) > kind.streams_max() + 1 {
            tracing::debug!("a member has opened too many streams for requests");
            return;
        }
        if let Some(stream) = self.content_stream(id, stream, Some(place))
            && self.shared.requests(kind).sender.try_send(stream).is_err()
        {
            tracing::debug!(?kind, "a request was refused, because too many wait");
        }
    }

    /// Returns the link of a connection, unless it has ended.
    pub(super) fn link_on(&self, id: ConnectionId) -> Option<&LinkHandle> {
        let peer = self.peers.get(&self.conns.get(&id)?.peer)?;
        peer.link.as_ref().filter(|it| it.conn == id)
    }

    /// Adds the link of a connection to a stream, or returns `None` if the link has ended.
    fn content_stream(
        &self,
        id: ConnectionId,
        stream: Stream,
        place: Option<Arc<()>>,
    ) -> Option<ContentStream> {
        let link = self.link_on(id)?;
        let peer = link.peer.id;
        let Framed { mut reader, writer } =
            Framed::new(stream, self.shared.limits.progress_timeout)
                .paced(&link.pulse.flow, StreamUse::Content);
        reader.count_in(link.pulse.hearing());
        let link = Arc::new(ContentLink {
            conn: id,
            peer: Arc::clone(&link.peer),
            tag: OnceLock::new(),
            outbox: OnceLock::new(),
            pulse: Arc::clone(&link.pulse),
            shared: Arc::clone(&self.shared),
            _place: place,
        });
        Some(ContentStream {
            peer,
            sender: ContentSender {
                writer,
                link: Arc::clone(&link),
            },
            receiver: ContentReceiver {
                reader,
                offered: None,
                inbox: None,
                link,
            },
        })
    }
}

/// Lets the answers to the next requests of a stream take a bypass. The stream then ends with the
/// bypass, and its last answers may be missing, so the caller must be able to ask again.
pub async fn allow_bypass(stream: &mut ContentStream) -> io::Result<()> {
    let ContentLink { peer, pulse, .. } = &*stream.sender.link;
    if peer.version < Terms::V6 || peer.path.through.is_some() || peer.path.web {
        return Ok(());
    }
    let (tag, inbox) = pulse.bypass.inbox();
    stream.receiver.offered = Some(inbox);
    let offer = stream
        .sender
        .writer
        .put(Kind::Room, &tag.to_le_bytes())
        .await;
    offer.map_err(io::Error::other)
}

impl ContentLink {
    /// Counts a frame that a bypass could have carried. The side that dialled the link opens the
    /// bypass, because it knows an address that passes the firewalls.
    fn measure(&self, frame: &[u8]) {
        let Pulse { flow, bypass, .. } = &*self.pulse;
        let round_trip = flow.round_trip().unwrap_or(Duration::MAX);
        if self.peer.dialed && bypass.count(frame.len() as u64, round_trip) {
            self.shared.change(|it| it.bypasses.push(self.conn));
        }
    }
}

impl ContentSender {
    /// Lets other tasks run.
    #[deprecated(since = "0.2.0", note = "the link paces its streams")]
    pub async fn give_way(&self) {
        tokio::task::yield_now().await;
    }

    /// Sends a frame. If the future is dropped, the stream must not be used any more.
    pub async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        let link = Arc::clone(&self.link);
        if link.tag.get().is_some() && link.outbox.get().is_none() {
            link.measure(frame);
            if frame.len() >= BYPASS_BYTES_MIN
                && let Some(outbox) = link.pulse.bypass.outbox()
            {
                self.write(Kind::Announce, &[]).await?;
                link.outbox.get_or_init(|| outbox);
            }
        }
        match link.outbox.get().zip(link.tag.get()) {
            Some((outbox, tag)) => outbox.send(*tag, frame).await?,
            None => self.write(Kind::Payload, frame).await?,
        }
        let counters = &self.link.shared.counters;
        add(&counters.frames_out, 1);
        add(&counters.bytes_out, frame.len() + Header::BYTES);
        self.link.pulse.note_use();
        Ok(())
    }

    async fn write(&mut self, kind: Kind, frame: &[u8]) -> io::Result<()> {
        let put = self.writer.put(kind, frame).await;
        put.map_err(io::Error::other)?;
        self.writer.flush().await.map_err(io::Error::other)
    }
}

impl ContentReceiver {
    /// Returns the next frame, or `None` at the end of the stream. Dropping the future loses
    /// nothing.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        self.receive(None).await
    }

    /// Like [`Self::next`], but fails with `TimedOut` if no byte arrives for the time of `silence`.
    pub async fn next_within(&mut self, silence: Duration) -> io::Result<Option<Bytes>> {
        self.receive(Some(silence)).await
    }

    async fn receive(&mut self, silence: Option<Duration>) -> io::Result<Option<Bytes>> {
        let link = Arc::clone(&self.link);
        let frame = tokio::select! {
            frame = self.read(silence) => frame?,
            // Answers may have been lost. The end of the stream lets the peer ask again.
            Some(()) = OptionFuture::from(link.outbox.get().map(BypassOutbox::closed)) => None,
        };
        let Some(frame) = frame else { return Ok(None) };
        let counters = &self.link.shared.counters;
        add(&counters.frames_in, 1);
        add(&counters.bytes_in, frame.len() + Header::BYTES);
        self.link.pulse.note_use();
        Ok(Some(frame))
    }

    async fn read(&mut self, silence: Option<Duration>) -> io::Result<Option<Bytes>> {
        let bytes_max = self.link.shared.limits.frame_bytes_max;
        loop {
            if let Some(inbox) = &mut self.inbox {
                return tokio::select! {
                    biased;
                    frame = timeout(silence.unwrap_or(Duration::MAX), inbox.recv()) => Ok(frame?),
                    _ = self.reader.next(0) => Ok(None),
                };
            }
            match self.reader.next_within(bytes_max, silence).await {
                Ok(Some((Kind::Payload, frame))) => {
                    if self.offered.is_some() {
                        self.link.measure(&frame);
                    }
                    return Ok(Some(frame));
                }
                Ok(Some((Kind::Room, tag))) if self.link.tag.get().is_none() => {
                    let tag = tag.as_array().ok_or(io::ErrorKind::InvalidData)?;
                    self.link.tag.get_or_init(|| u64::from_le_bytes(*tag));
                }
                Ok(Some((Kind::Announce, _))) if self.offered.is_some() => {
                    self.inbox = self.offered.take();
                }
                Ok(Some(_)) => return Err(io::ErrorKind::InvalidData.into()),
                Ok(None) => return Ok(None),
                Err(ReadFrame::Io(error)) => return Err(error),
                Err(ReadFrame::Decode(error)) => return Err(io::Error::other(error)),
            }
        }
    }
}

impl RequestKind {
    /// The number of streams that a member may have open at the same time. A live query keeps its
    /// stream.
    const fn streams_max(self) -> usize {
        match self {
            // A member fetches 48 contents at once. It opens the next stream before this node has
            // seen the end of the last one, and also asks which contents this node keeps.
            Self::Content => 128,
            #[cfg(feature = "query")]
            Self::Query => 64,
        }
    }
}

/// The size of the frame with which a stream moves to the bypass.
const BYPASS_BYTES_MIN: usize = 16 << 10;
/// Maximum number of streams of one kind that wait to be served. Further ones are refused.
const REQUESTS_MAX: usize = 256;
