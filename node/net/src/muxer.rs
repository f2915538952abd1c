//! Limits the streams that a peer can open on connections by TCP, by WebSocket, or through a relay.
//!
//! A relay needs one stream on the connection with each end of a link that it carries. yamux closes
//! a connection that reaches its limit of streams, so this limit is as high as the maximum number
//! of links that a relay carries. Each stream can buffer 256 KiB of unread data. Until a peer has
//! proved membership, it can therefore open only the few streams that a handshake needs.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use libp2p::PeerId;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};

/// Returns whether a peer has proved membership.
pub(super) type IsMember = Arc<dyn Fn(&PeerId) -> bool + Send + Sync>;

/// A yamux connection that is closed if a peer opens too many streams before it has proved
/// membership.
pub(super) struct BoundedMuxer<M: StreamMuxer> {
    muxer: M,
    peer: PeerId,
    is_member: IsMember,
    /// Whether the peer has proved membership on this connection.
    is_admitted: bool,
    /// Number of streams that the peer opened before that.
    early: usize,
    /// Early streams that were not passed on yet.
    opened: VecDeque<M::Substream>,
}

impl<M: StreamMuxer> BoundedMuxer<M> {
    pub(super) fn new(muxer: M, peer: PeerId, is_member: IsMember) -> Self {
        Self {
            muxer,
            peer,
            is_member,
            is_admitted: false,
            early: 0,
            opened: VecDeque::new(),
        }
    }

    /// Counts a stream that the peer has opened.
    fn count(&mut self) -> io::Result<()> {
        self.is_admitted = self.is_admitted || (self.is_member)(&self.peer);
        self.early += usize::from(!self.is_admitted);
        match self.early > EARLY_STREAMS_MAX {
            true => Err(io::Error::other(
                "the peer opened too many streams before it proved membership",
            )),
            false => Ok(()),
        }
    }
}

impl<M> StreamMuxer for BoundedMuxer<M>
where
    M: StreamMuxer<Substream: Unpin, Error: Into<io::Error>> + Unpin,
{
    type Substream = M::Substream;
    type Error = io::Error;

    fn poll_inbound(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Self::Substream>> {
        let this = self.get_mut();
        if let Some(stream) = this.opened.pop_front() {
            return Poll::Ready(Ok(stream));
        }
        let stream = ready!(Pin::new(&mut this.muxer).poll_inbound(cx)).map_err(Into::into)?;
        Poll::Ready(this.count().map(|()| stream))
    }

    fn poll_outbound(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Self::Substream>> {
        let muxer = Pin::new(&mut self.get_mut().muxer);
        muxer.poll_outbound(cx).map_err(Into::into)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let muxer = Pin::new(&mut self.get_mut().muxer);
        muxer.poll_close(cx).map_err(Into::into)
    }

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<StreamMuxerEvent>> {
        let this = self.get_mut();
        if this.is_admitted {
            return Pin::new(&mut this.muxer).poll(cx).map_err(Into::into);
        }
        // `poll` of the inner muxer would buffer up to 256 streams without counting them.
        let stream = ready!(Pin::new(&mut this.muxer).poll_inbound(cx)).map_err(Into::into)?;
        this.count()?;
        this.opened.push_back(stream);
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Maximum number of early streams. A link needs three, and joining needs one.
const EARLY_STREAMS_MAX: usize = 8;
