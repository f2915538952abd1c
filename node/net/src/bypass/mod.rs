//! The bypass: a TCP connection beside the link of two near members, for the content of files.
//!
//! On a fast line, the processor limits a transfer. QUIC encrypts and acknowledges each packet,
//! yamux cuts streams into frames of 16 KiB, and libp2p chooses ChaCha20 for both. The bypass writes
//! whole frames into [TLS with AES-GCM](tls).
//!
//! Streams, requests and their limits stay on the link, and its window paces the bypass. Only the
//! answers of a stream move, after its receiver has [allowed](crate::internals::allow_bypass) it.
//! A control stream on the link authenticates the bypass, and ends it on both sides.

mod choice;
mod tls;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::Stream;
use libp2p::swarm::ConnectionId;
use meshwork_base::internals::piece_buffer;
use meshwork_base::locked::Locked;
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep, timeout};

use self::choice::{BypassChoice, BypassWatch, TICK};
use self::tls::{Binding, BypassWire};
pub(crate) use self::tls::{BypassListener, FIRST_BYTE};
use crate::address::peer_id;
use crate::behaviour::Protocol;
use crate::driver::NetDriver;
use crate::flow::{Inflow, Outflow, StreamUse};
use crate::handshake::Framed;
use crate::lanes::Pulse;
use crate::link::LinkPeer;
use crate::shared::NetShared;
use crate::wire::{HANDSHAKE_BYTES_MAX, Kind};

/// The state of a link that outlasts each connection of its bypass.
#[derive(Debug, Default)]
pub(crate) struct Bypass {
    choice: Locked<BypassChoice>,
    /// The latest tag, and the queues of the streams that accept frames, by their tags.
    inboxes: Locked<(u64, BTreeMap<u64, mpsc::Sender<Bytes>>)>,
    outbox: Locked<Option<BypassOutbox>>,
    /// Held by the one connection of the link.
    turn: Mutex<()>,
}

/// The queue of one connection. A stream never moves to another one, so its frames have no gap.
#[derive(Clone, Debug)]
pub(crate) struct BypassOutbox(mpsc::Sender<Vec<u8>>);

impl Bypass {
    /// Counts a frame of content that took the link itself. Returns whether to open a bypass.
    pub(crate) fn count(&self, bytes: u64, round_trip: Duration) -> bool {
        self.outbox().is_none() && self.choice.lock().count(Instant::now(), bytes, round_trip)
    }

    /// Returns a new tag, and the frames that arrive with it.
    pub(crate) fn inbox(&self) -> (u64, mpsc::Receiver<Bytes>) {
        let (sender, frames) = mpsc::channel(INBOX_FRAMES_MAX);
        let (tag, inboxes) = &mut *self.inboxes.lock();
        *tag += 1;
        inboxes.retain(|_, it| !it.is_closed());
        inboxes.insert(*tag, sender);
        (*tag, frames)
    }

    pub(crate) fn outbox(&self) -> Option<BypassOutbox> {
        self.outbox.lock().clone().filter(|it| !it.0.is_closed())
    }
}

impl BypassOutbox {
    pub(crate) async fn send(&self, tag: u64, frame: &[u8]) -> io::Result<()> {
        let bytes = u32::try_from(frame.len()).map_err(io::Error::other)?;
        let place = self.0.reserve().await.map_err(io::Error::other)?;

        let parts = [&bytes.to_le_bytes()[..], &tag.to_le_bytes(), frame];
        let mut whole = piece_buffer(parts.iter().map(|it| it.len()).sum());
        parts.iter().for_each(|it| whole.extend_from_slice(it));
        place.send(whole);
        Ok(())
    }

    pub(crate) async fn closed(&self) {
        self.0.closed().await;
    }
}

impl NetDriver {
    /// Requests the control streams of the wanted bypasses.
    pub(crate) fn open_bypasses(&mut self) {
        let wanted = std::mem::take(&mut self.shared.desired.lock().bypasses);
        for conn in wanted {
            if let Some(peer) = self.conns.get(&conn).and_then(|it| peer_id(it.peer)) {
                let streams = &mut self.swarm.behaviour_mut().streams;
                streams.open(peer, conn, Protocol::Bypass);
            }
        }
    }

    /// Starts either end of a bypass.
    pub(crate) fn on_bypass(&mut self, id: ConnectionId, control: Stream) {
        let Some(link) = self.link_on(id) else {
            return self.drop_conn(id);
        };
        let task = BypassTask {
            peer: Arc::clone(&link.peer),
            pulse: Arc::clone(&link.pulse),
            shared: Arc::clone(&self.shared),
        };
        self.tasks.spawn(async move {
            let end = task.run(Framed::new(control, OPENS_WITHIN)).await;
            tracing::debug!(peer = %task.peer.id, ?end, "bypass closed");
        });
    }
}

/// One end of a connection.
struct BypassTask {
    peer: Arc<LinkPeer>,
    pulse: Arc<Pulse>,
    shared: Arc<NetShared>,
}

/// The only message of each side on the control stream: the binding of the TLS session, the number
/// of the paced stream, and the measured bytes per second of the link.
type Greeting = (Binding, u64, u64);

impl BypassTask {
    async fn run(&self, mut control: Framed) -> io::Result<()> {
        let bypass = &self.pulse.bypass;
        let _turn = bypass.turn.try_lock().map_err(io::Error::other)?;
        let (mut inflow, outflow) = self.pulse.flow.open(StreamUse::Content);
        let opened = timeout(OPENS_WITHIN, Box::pin(self.open(&mut control, outflow.id)));
        let (wire, (_, stream, link_rate)) = opened.await??;
        tracing::debug!(peer = %self.peer.id, link_rate, "bypass open");
        inflow.peer_id = Some(stream);
        let ((reader, writer), (outbox, frames)) = (wire.split(), mpsc::channel(1));
        *bypass.outbox.lock() = Some(BypassOutbox(outbox.clone()));
        let watch = async {
            let mut watch = BypassWatch::new(link_rate);
            while !(self.peer.dialed && bypass.choice.lock().rest_if_idle(Instant::now())) {
                sleep(TICK).await;
                if watch.is_slow(outflow.unreported(), 1 - outbox.capacity()) {
                    return Err(io::Error::other("the link itself was faster"));
                }
            }
            Ok(())
        };
        tokio::select! {
            end = self.read(reader, inflow) => end,
            end = self.write(writer, frames, &outflow) => end,
            end = watch => end,
            _ = control.reader.next(0) => Ok(()),
        }
    }

    /// Returns a connection whose binding the peer has confirmed over the link.
    async fn open(&self, control: &mut Framed, stream: u64) -> io::Result<(BypassWire, Greeting)> {
        if !self.peer.dialed {
            let theirs @ (binding, _, rate) = hear(control).await?;
            let wire = self.shared.bypasses.claim(binding).await;
            let wire = wire.map_err(io::Error::other)?;
            greet(control, (binding, stream, rate)).await?;
            return Ok((wire, theirs));
        }
        let rate = self.pulse.bypass.choice.lock().link_rate;
        let (wire, binding) = tls::connect(self.peer.path.address).await?;
        greet(control, (binding, stream, rate)).await?;
        Ok((wire, hear(control).await?))
    }

    async fn read(&self, mut wire: impl AsyncRead + Unpin, mut flow: Inflow) -> io::Result<()> {
        let (bypass, mut position) = (&self.pulse.bypass, 0);
        loop {
            let mut header = [0; 12];
            wire.read_exact(&mut header).await?;
            position += header.len() as u64;
            let [a, b, c, d, tag @ ..] = header;
            let bytes = u32::from_le_bytes([a, b, c, d]);
            if bytes > self.shared.limits.frame_bytes_max {
                return Err(io::ErrorKind::InvalidData.into());
            }
            let mut frame = piece_buffer(bytes as usize);
            frame.resize(bytes as usize, 0);
            let mut rest = frame.as_mut_slice();
            while !rest.is_empty() {
                let count = wire.read(rest).await?;
                if count == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                (rest, position) = (rest.split_at_mut(count).1, position + count as u64);
                // The window may be smaller than a frame.
                flow.note(position, rest.len());
            }
            bypass.choice.lock().used_at = Instant::now();
            let tag = u64::from_le_bytes(tag);
            let inbox = bypass.inboxes.lock().1.get(&tag).cloned();
            if let Some(inbox) = inbox {
                drop(inbox.send(frame.into()).await);
            }
            // Keys and probes need this thread, too.
            tokio::task::yield_now().await;
        }
    }

    async fn write(
        &self,
        mut wire: impl AsyncWrite + Unpin,
        mut frames: mpsc::Receiver<Vec<u8>>,
        flow: &Outflow,
    ) -> io::Result<()> {
        let patience = self.shared.limits.progress_timeout;
        while let Some(frame) = frames.recv().await {
            self.pulse.bypass.choice.lock().used_at = Instant::now();
            let mut rest = frame.as_slice();
            while !rest.is_empty() {
                let (admitted, later) = rest.split_at(flow.admit(rest.len(), patience).await);
                wire.write_all(admitted).await?;
                wire.flush().await?;
                rest = later;
            }
        }
        Ok(())
    }
}

async fn greet(control: &mut Framed, greeting: Greeting) -> io::Result<()> {
    let frame = postcard::to_vec(&greeting).map_err(io::Error::other)?;
    let sent = control.send(Kind::Hello, &frame).await;
    sent.map_err(io::Error::other)
}

async fn hear(control: &mut Framed) -> io::Result<Greeting> {
    let frame = control.expect(Kind::Hello, HANDSHAKE_BYTES_MAX).await;
    postcard::from_bytes(&frame.map_err(io::Error::other)?).map_err(io::Error::other)
}

/// The time for the handshakes. Content takes the link meanwhile.
const OPENS_WITHIN: Duration = Duration::from_secs(3);
/// Maximum number of unread frames of a stream. At the limit, the bypass waits.
const INBOX_FRAMES_MAX: usize = 8;
